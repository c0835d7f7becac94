//! One pod of a replicated Service.
//!
//! In: what the agent does to the pod's containers. Out: a proxy in the pod's network, and one
//! `feed` of requests for each run of the containers. Called by the manager. No container starts
//! before its port is intercepted.

mod feed;
pub(crate) mod state;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use replication_core::delivery::Position;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::{
    feed::Feed,
    state::{History, ReplicaState},
};
use crate::{Group, Phase, PodNetwork, proxy::Proxy};

/// The time between two attempts to intercept the port of a running pod.
const RETRY: Duration = Duration::from_secs(1);

/// One run of the containers.
#[derive(Clone, Default)]
struct Containers {
    /// Whether this agent has seen them start from the empty state.
    are_empty: bool,
    are_ready: bool,
    ended: CancellationToken,
}

/// The proxy in a sandbox.
struct Attachment {
    network: Arc<dyn PodNetwork>,
    proxy: AbortOnDropHandle<()>,
}

pub(crate) struct Replica {
    pub(crate) group: Arc<Group>,
    pub(crate) state: Arc<ReplicaState>,
    pub(crate) port: Option<u16>,
    /// Why the pod cannot be a replica.
    pub(crate) unfit: watch::Sender<Option<String>>,
    containers: watch::Sender<Containers>,
    must_erase: AtomicBool,
    attachment: tokio::sync::Mutex<Option<Attachment>>,
}

impl Replica {
    pub(crate) fn new(group: Arc<Group>, state: Arc<ReplicaState>, port: Option<u16>) -> Self {
        let (unfit, containers, must_erase, attachment) = Default::default();
        Self { group, state, port, unfit, containers, must_erase, attachment }
    }

    /// Notes that all containers are about to start again, or for the first time. Returns whether
    /// the agent must empty the pod's emptyDir volumes first.
    pub(crate) fn begin_run(&self, is_first: bool) -> io::Result<bool> {
        let history = self.state.update_history(|known| match known {
            _ if is_first => History::Ordered,
            known => intercepted(known),
        })?;
        let is_reported = self.group.desired().settings.sequence_path.is_some();
        let erases = history == History::Ordered
            && (!is_reported || self.must_erase.load(Ordering::Acquire));
        let next = Containers {
            are_empty: erases && !is_reported && self.unfit.borrow().is_none(),
            ..Containers::default()
        };
        self.containers.send_replace(next).ended.cancel();
        self.state.set_run(None);
        Ok(erases)
    }

    pub(crate) fn set_ready(&self, are_ready: bool) {
        self.containers
            .send_if_modified(|all| std::mem::replace(&mut all.are_ready, are_ready) != are_ready);
    }

    /// Intercepts the port in the pod's present sandbox, if it has one.
    pub(crate) async fn attach(&self) -> io::Result<Option<Arc<dyn PodNetwork>>> {
        let (mut attachment, pod) = (self.attachment.lock().await, self.state.pod());
        let Some((port, network)) = self.port.zip(self.group.node.host.network(pod.uid()).await?)
        else {
            return Ok(None);
        };
        if attachment.as_ref().is_none_or(|old| old.network.id() != network.id()) {
            self.state.update_history(intercepted)?;
            let listener = network.intercept(port).await?;
            let proxy = Proxy::new(self.group.clone(), self.state.clone(), network.clone(), port);
            let proxy = AbortOnDropHandle::new(supervisor::spawn(proxy.serve(listener)));
            *attachment = Some(Attachment { network: network.clone(), proxy });
        }
        Ok(Some(network))
    }

    /// Stops the proxy. The port stays intercepted.
    pub(crate) async fn detach(&self) {
        if let Some(Attachment { proxy, .. }) = self.attachment.lock().await.take() {
            proxy.abort();
            proxy.await.unwrap_or_default();
        }
    }

    /// Feeds each run of the containers. Never returns.
    pub(crate) async fn keep(&self) {
        loop {
            let containers = self.containers.borrow().clone();
            tokio::select! {
                biased;
                () = containers.ended.cancelled() => {}
                () = self.feed(&containers) => containers.ended.cancelled().await,
            }
        }
    }

    async fn feed(&self, containers: &Containers) {
        let (network, port) = self.wait_until_ready().await;
        let position = match self.state.history() {
            Some(History::Ordered) if containers.are_empty => Position::At(0),
            Some(History::Ordered) => Position::Unknown,
            Some(History::Modified | History::Released) => Position::Modified,
            Some(History::Unreplicated) | None => Position::Unreplicated,
        };
        self.must_erase.store(false, Ordering::Release);
        let restart =
            Feed::run(&self.group, &self.state, &network, port, &containers.ended, position).await;
        self.must_erase.store(restart.erases, Ordering::Release);
        self.state.show(false, Phase::Rebuilding, &restart.why);
        let (pod, host) = (self.state.pod(), &self.group.node.host);
        // A pod that is being deleted keeps its grace period.
        if pod.is_terminating() {
            return;
        }
        host.warn(
            &pod,
            "ReplicaRebuilding",
            &format!("Restarting the containers: {}", restart.why),
        );
        let approved = |known| if restart.erases { History::Ordered } else { intercepted(known) };
        while let Err(error) = async {
            self.state.update_history(approved)?;
            host.restart(pod.uid()).await
        }
        .await
        {
            tracing::warn!(event = "replica not restarted", pod = %pod.key(), %error);
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn wait_until_ready(&self) -> (Arc<dyn PodNetwork>, u16) {
        let (mut containers, mut unfit) = (self.containers.subscribe(), self.unfit.subscribe());
        self.state.show(false, Phase::Waiting, "waiting for the containers to be ready");
        loop {
            let (are_ready, why_unfit) =
                (containers.borrow_and_update().are_ready, unfit.borrow_and_update().clone());
            let attached = self.attach().await;
            match (&attached, self.port, why_unfit) {
                (_, _, Some(why)) => self.state.show(false, Phase::Blocked, &why),
                (Err(error), ..) => self.state.show(
                    false,
                    Phase::Blocked,
                    &format!("cannot intercept the port: {error}"),
                ),
                (Ok(Some(network)), Some(port), None) if are_ready => {
                    return (network.clone(), port);
                }
                _ => {
                    self.state.show(false, Phase::Waiting, "waiting for the containers to be ready")
                }
            };
            tokio::select! {
                _ = containers.changed() => {}
                _ = unfit.changed() => {}
                () = tokio::time::sleep(RETRY), if attached.is_err() => {}
            }
        }
    }
}

/// The history of a pod once its port is intercepted.
fn intercepted(known: Option<History>) -> History {
    match known {
        None => History::Unreplicated,
        Some(History::Released) => History::Modified,
        Some(known) => known,
    }
}
