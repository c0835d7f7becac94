//! The agent's main loop: waits for an event, applies it to the [`NodeManager`], and performs the
//! effects.

pub(crate) mod executor;
pub(crate) mod node_network;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use agent_core::node_manager::{Event, NodeManager};
use model::session::ToServer;
use rustls::ClientConfig;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use self::executor::Executor;
use crate::{
    clock,
    eviction_manager::Conditions,
    facts,
    health::Health,
    pod_workers::Observation,
    runtime::docker::DockerRuntime,
    session::{self, SessionEvent, cache::Cache},
    static_pods::StaticPodFiles,
};

/// The time between two reads of the manifests of static pods (as in the kubelet).
const STATIC_PODS_EVERY: Duration = Duration::from_secs(20);

/// The time between two listings of the runtime's images.
const IMAGES_EVERY: Duration = Duration::from_secs(60);

/// The time after which a listing of the images is abandoned.
const IMAGES_TIMEOUT: Duration = Duration::from_secs(10);

/// The capacity of the queues to and from the session. When a report does not fit, the agent sends
/// all reports again later.
pub(crate) const REPORTS_MAX: usize = 64;

/// The state machine, the sources of its events, and the executor of its effects.
pub(crate) struct MainLoop {
    pub(crate) manager: NodeManager,
    pub(crate) executor: Executor,
    pub(crate) cache: Cache,
    pub(crate) docker: DockerRuntime,
    /// `None` on a node without static pods.
    pub(crate) static_pods: Option<StaticPodFiles>,
    pub(crate) observations: mpsc::Receiver<Observation>,
    /// Notified when a session ends, or cannot be opened.
    pub(crate) session_failed: Arc<Notify>,
    /// The results of the checks of the host.
    pub(crate) host_checks: mpsc::Receiver<Event>,
    /// The pressure conditions that are true.
    pub(crate) pressure: watch::Receiver<Conditions>,
    /// Changes when the host begins to shut down.
    pub(crate) shutting_down: watch::Receiver<bool>,
    /// Notified when other tasks may have changed the PVC directories.
    pub(crate) volumes_changed: Arc<Notify>,
    pub(crate) health: watch::Sender<Health>,
}

impl MainLoop {
    /// Runs until `stop`. `outbox` is the receiving end of the executor's reports.
    pub(crate) async fn run(
        mut self,
        tls: watch::Receiver<Arc<ClientConfig>>,
        outbox: mpsc::Receiver<ToServer>,
        stop: CancellationToken,
    ) {
        self.read_static_pods().await;
        self.follow_replicas().await;
        self.load_cache().await;
        self.list_images().await;
        self.read_pressure().await;
        let servers = self.executor.servers.subscribe();
        let (session_tx, mut session_rx) = mpsc::channel(REPORTS_MAX);
        let (hello_tx, hello) = watch::channel(self.manager.hello(clock::now()));
        let hello = move || hello.borrow().clone();
        let session = supervisor::spawn(session::run(tls, servers, hello, session_tx, outbox));
        let mut images_at = Instant::now() + IMAGES_EVERY;
        let mut static_pods_at = Instant::now() + STATIC_PODS_EVERY;
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                event = session_rx.recv() => match event {
                    Some(SessionEvent::Opened) => self.dispatch(Event::SessionOpened).await,
                    Some(SessionEvent::Message(message)) => {
                        self.dispatch(Event::Message(message)).await;
                    }
                    Some(SessionEvent::Closed) => {
                        self.session_failed.notify_one();
                        self.dispatch(Event::SessionClosed).await;
                    }
                    None => break,
                },
                observation = self.observations.recv() => match observation {
                    Some(observation) => self.observe(observation).await,
                    None => break,
                },
                event = self.executor.network.next_event(self.manager.proxy()) => {
                    self.dispatch(event).await;
                }
                Some(event) = self.host_checks.recv() => self.dispatch(event).await,
                Ok(()) = self.shutting_down.changed() => self.dispatch(Event::ShuttingDown).await,
                () = self.executor.replicas.manager.changed() => self.follow_replicas().await,
                Ok(()) = self.pressure.changed() => self.read_pressure().await,
                () = self.volumes_changed.notified() => if self.executor.volumes.read() {
                    self.dispatch(Event::Volumes(self.executor.volumes.report())).await;
                },
                () = sleep_until(static_pods_at), if self.static_pods.is_some() => {
                    static_pods_at = Instant::now() + STATIC_PODS_EVERY;
                    self.read_static_pods().await;
                }
                () = sleep_until(images_at) => {
                    images_at = Instant::now() + IMAGES_EVERY;
                    self.list_images().await;
                }
                () = self.executor.saver.due() => {
                    self.executor.saver.save(self.manager.desired()).await;
                }
            }
            self.flush().await;
            hello_tx.send_replace(self.manager.hello(clock::now()));
            self.publish_health();
        }
        self.executor.saver.save(self.manager.desired()).await;
        self.executor.saver.written().await;
        self.executor.replicas.manager.stop().await;
        self.executor.network.stop().await;
        session.abort();
    }

    /// Applies an event and performs its effects, then does the same with their results.
    async fn dispatch(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            for effect in self.manager.apply(event, clock::now()) {
                events.extend(self.executor.perform(effect, self.manager.desired()).await);
            }
        }
    }

    /// Sends deferred reports.
    async fn flush(&mut self) {
        self.dispatch(Event::Flush { is_queue_empty: self.executor.is_queue_empty() }).await;
        if self.manager.is_connected_to_own_cluster() {
            self.executor.network.send_tls_warnings(&self.executor.reports);
        }
    }

    async fn observe(&mut self, observation: Observation) {
        match observation {
            Observation::Pod(pod) => {
                // When the servers get the status of a pod, they must already know its volumes.
                if self.executor.volumes.read_held() {
                    self.dispatch(Event::Volumes(self.executor.volumes.report())).await;
                }
                self.executor.replicas.observe(&pod);
                self.dispatch(Event::PodStatus(pod)).await;
            }
            Observation::Event(event) => self.dispatch(Event::PodEvent(event)).await,
        }
    }

    async fn follow_replicas(&mut self) {
        if let Some(event) = self.executor.follow_replicas().await {
            self.dispatch(event).await;
        }
    }

    async fn load_cache(&mut self) {
        match self.cache.load() {
            Ok(Some(found)) => {
                if found.has_secrets_on_disk {
                    self.executor.saver.changed();
                }
                let waiting = found.known.without_secrets();
                if !waiting.is_empty() {
                    let pods = waiting.join(" ");
                    tracing::warn!(
                        event = "pods wait for their secrets until a server answers",
                        pods
                    );
                }
                self.dispatch(Event::CacheLoaded(Box::new(found.known))).await;
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(event = "cache unreadable, waiting for a server", %error),
        }
    }

    async fn read_static_pods(&mut self) {
        if let Some(pods) = self.static_pods.as_mut().map(StaticPodFiles::read) {
            self.dispatch(Event::StaticPods(pods)).await;
        }
    }

    async fn read_pressure(&mut self) {
        let holding = self.pressure.borrow_and_update().clone();
        self.dispatch(Event::Pressure(holding)).await;
    }

    async fn list_images(&mut self) {
        // A Docker that hangs must not keep the loop from reporting just that.
        let Ok(listed) = timeout(IMAGES_TIMEOUT, facts::images(&self.docker)).await else { return };
        match listed {
            Ok(images) => self.dispatch(Event::Images(images)).await,
            Err(error) => tracing::debug!(event = "images not listed", %error),
        }
    }

    fn publish_health(&self) {
        let health = Health::of(&self.manager);
        self.health.send_if_modified(|before| {
            let has_changed = *before != health;
            *before = health;
            has_changed
        });
    }
}
