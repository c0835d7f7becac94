//! Starts the parts of an agent, and controls the running agent.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use agent_core::{
    DesiredState,
    node_manager::{NodeConfig, NodeManager},
    pod::{files::PodDns, shutdown, shutdown::PriorityGroup},
    pod_manager::Settings,
};
use axum::Router;
use futures_util::future::BoxFuture;
use ingress::Ingress;
use k8s_openapi::api::core::v1::Pod;
use pki::{ALPN_AGENT, ALPN_HTTP, KeyFiles};
use tokio::{
    net::TcpListener,
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    clock,
    counters::Loads,
    eviction_manager::EvictionManager,
    facts,
    fencing::Fencing,
    health::Health,
    main_loop::{
        MainLoop, REPORTS_MAX,
        executor::Executor,
        node_network::{NodeNetwork, ingress_condition},
    },
    network,
    options::Options,
    pod_workers::{self, PodsHandle},
    replicas::{Replicas, routes},
    runtime::{PodRuntime, docker::DockerRuntime, engine::ContainerService},
    serve::{self, authorization::Readers},
    session::{cache::Cache, obstacles, saver::Saver, servers::Servers},
    static_pods::StaticPodFiles,
    stats::{self, usage::Vitals},
    storage::{self, inventory::Inventory},
};

/// The time between two attempts to reach Docker when the agent starts.
const DOCKER_RETRY: Duration = Duration::from_secs(1);

/// Maximum time until the agent sees the end of a killed pod.
const KILL_TIME: Duration = Duration::from_secs(5);

/// The time for sending the last reports of ended pods to a server.
const LAST_REPORTS: Duration = Duration::from_secs(1);

/// The reason why an agent does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Keys or certificates cannot be used.
    #[error(transparent)]
    Trust(#[from] pki::Error),
    /// The proxy for Ingresses could not start.
    #[error(transparent)]
    Ingress(#[from] ingress::StartError),
    /// The agent cannot listen on an address.
    #[error("cannot listen on {address}; is another agent running?")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        cause: std::io::Error,
    },
    /// A directory cannot be created.
    #[error("{path}")]
    Directory {
        /// The directory.
        path: String,
        /// The cause.
        #[source]
        cause: std::io::Error,
    },
    /// The agent was stopped before Docker answered.
    #[error("stopped while waiting for Docker at {0}")]
    Stopped(String),
}

/// A running agent. When it is dropped, the node's containers, rules and DNS configuration stay.
pub struct Agent {
    stop: CancellationToken,
    tasks: supervisor::CriticalTasks,
    pods: PodsHandle<DockerRuntime>,
    /// Whether the host is shutting down.
    shutting_down: watch::Sender<bool>,
    vitals: Vitals,
    keys: KeyFiles,
    dial: watch::Sender<Arc<rustls::ClientConfig>>,
    api: watch::Sender<Arc<rustls::ClientConfig>>,
    serve: watch::Sender<Arc<rustls::ServerConfig>>,
    roots: watch::Receiver<String>,
    servers: watch::Receiver<Vec<String>>,
    port_states: Option<watch::Receiver<ingress::Report>>,
}

impl Agent {
    /// Starts the agent of a node whose keys (`node.crt`, `node.key`, `ca.crt`) are in `dir`/pki.
    /// Waits for Docker. `pages` creates the metrics pages that the agent serves at its port to
    /// readers with permission to read them.
    ///
    /// The future is boxed so that it is compiled once, in this crate, and not by each caller.
    #[inline(never)]
    pub fn start(
        options: Options,
        pages: fn(&Vitals) -> Router,
        stop: CancellationToken,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::open(options, pages, stop))
    }

    async fn open(
        options: Options,
        pages: fn(&Vitals) -> Router,
        stop: CancellationToken,
    ) -> Result<Self, StartError> {
        for directory in [&options.dir, &options.memory] {
            pki::private_dir(directory).map_err(|cause| StartError::Directory {
                path: directory.display().to_string(),
                cause,
            })?;
        }
        let keys = KeyFiles::new(options.dir.join("pki"));
        let Tls { dial, api, serve } = Tls::of(&keys)?;
        let (dial, dial_tls) = watch::channel(dial);
        let (api, api_tls) = watch::channel(api);
        let (serve, serve_tls) = watch::channel(serve);
        let listener = TcpListener::bind(options.listen).await;
        let listener =
            listener.map_err(|cause| StartError::Listen { address: options.listen, cause })?;
        let port = listener.local_addr().map_or(options.listen.port(), |a| a.port());

        let (servers, known_servers) = watch::channel(options.servers.clone());
        let api_servers = Servers::new(api_tls.clone(), known_servers.clone());
        let docker = tokio::select! {
            docker = wait_for_docker(&options, &stop) => docker?,
            never = obstacles::report_missing_runtime(&api_servers, &options) => match never {},
        };
        let readers = Readers::new(api_servers.clone(), options.node.clone());
        let (reports, outbox) = mpsc::channel(REPORTS_MAX);
        let path = options.replication_logs().display().to_string();
        let replicas = Replicas::open(&options, docker.clone(), api_tls.clone(), reports.clone())
            .map_err(|cause| StartError::Directory { path, cause })?;
        let replication = replicas.manager.clone();
        let machine = PodRuntime::new(docker.clone(), options.disk())
            .with_servers(api_servers.clone())
            .with_replication(replication.clone());
        let (calls, probes) = (docker.calls(), machine.probes());
        let engine = docker.version().await.unwrap_or_default();
        let facts = facts::find(options.node.clone(), options.address, &engine, &options.dir, port);
        let settings = Settings {
            node: facts.node.clone(),
            dns: PodDns::default(),
            range: None,
            awaits_policies: false,
        };
        let (pods, observations, pods_task) = pod_workers::start(machine, settings);
        let (health_tx, health) = watch::channel(Health::default());
        let mut tasks = supervisor::CriticalTasks::default();
        let loads = Arc::<Loads>::default();
        let names = Arc::<network::dns::Context>::default();
        let start = |at| Ingress::start(at, options.ingress_options.clone(), stop.clone());
        let ingress = options.ingress.map(start).transpose()?;
        let port_states = ingress.as_ref().map(Ingress::report);
        let (dir, rules) = (options.dir.clone(), options.upkeep.clone());
        let volumes = Inventory::open(options.claims(), rules.trash);
        let upkeep = EvictionManager::new(rules, dir, pods.clone());
        let (conditions, volumes_changed) = (upkeep.conditions(), upkeep.volumes_changed());
        let vitals = Vitals {
            engine: Arc::new(docker.clone()),
            health,
            calls,
            probes,
            loads: loads.clone(),
            names: names.clone(),
            last: Arc::default(),
            traffic: stats::traffic::Counter::new(Arc::new(docker.clone())),
            machine: Arc::new(facts.clone()),
            requests: ingress.as_ref().map(Ingress::counts),
            supplies: upkeep.supplies(),
            claims: options.claims(),
            replication: replication.clone(),
        };
        upkeep.start(&mut tasks, stop.clone());
        let fencing = Fencing::open(&options, pods.clone()).await;
        let (desired_tx, desired) = watch::channel(DesiredState::default());
        let polls = fencing.clone().poll_witnesses(desired, api_tls);
        let until_stop = stop.clone().run_until_cancelled_owned(polls);
        tasks.spawn(async move { until_stop.await.unwrap_or_default() });
        let session_failed = Arc::new(Notify::new());
        let reports_clock = obstacles::report_wrong_clock(
            api_servers,
            options.node.clone(),
            session_failed.clone(),
        );
        let until_stop = stop.clone().run_until_cancelled_owned(reports_clock);
        tasks.spawn(async move { until_stop.await.unwrap_or_default() });
        let router = serve::router(
            pods.clone(),
            &vitals,
            readers,
            pages(&vitals),
            storage::archive::router(options.claims(), pods.clone(), volumes_changed.clone())
                .merge(routes::for_operators(replication.clone())),
        );
        let router = router.merge(fencing.router()).merge(routes::for_nodes(replication));
        tasks.spawn(serve::run(listener, serve_tls, router, stop.clone()));
        let own_pods = pods.clone();
        let (shutting_down, is_shutting_down) = watch::channel(false);
        let (roots_tx, roots) = watch::channel(String::new());
        let config = NodeConfig {
            facts,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            labels: options.labels.clone(),
            servers: options.servers.clone(),
            cluster_domain: options.cluster_domain.clone(),
            volumes: volumes.report(),
            why_unlimited: volumes.why_unlimited().map(str::to_owned),
            ingress: ingress.as_ref().map(|_| ingress_condition(&ingress::Report::default())),
        };
        let cache = Cache::new(&options.dir, &options.memory);
        let executor = Executor {
            reports,
            servers,
            roots: roots_tx,
            desired: desired_tx,
            saver: Saver::new(cache.clone()),
            fencing,
            pods,
            volumes,
            network: NodeNetwork::new(options.clone(), ingress, loads, names),
            replicas,
        };
        let main = MainLoop {
            manager: NodeManager::new(config, clock::now()),
            executor,
            cache,
            host_checks: crate::host_checks::start(&options, &docker),
            docker,
            static_pods: options.static_pods.map(|dir| StaticPodFiles::new(dir, options.node)),
            observations,
            pressure: conditions,
            shutting_down: is_shutting_down,
            volumes_changed,
            health: health_tx,
            session_failed,
        };
        let stopped = stop.clone();
        tasks.spawn(async move {
            main.run(dial_tls, outbox, stopped).await;
            pods_task.abort();
        });
        Ok(Self {
            stop,
            tasks,
            pods: own_pods,
            shutting_down,
            vitals,
            keys,
            dial,
            api,
            serve,
            roots,
            servers: known_servers,
            port_states,
        })
    }

    /// The certificates of the CAs that the cluster's hosts must accept, PEM; the first one signs.
    /// Empty before a server of this release has sent them.
    pub fn roots(&self) -> watch::Receiver<String> {
        self.roots.clone()
    }

    /// The addresses of the servers: those from the options, and those that the cluster last
    /// reported.
    pub fn servers(&self) -> Vec<String> {
        self.servers.borrow().clone()
    }

    /// Reads the node's key and certificate again after their renewal. Open connections keep the
    /// old certificate; new connections use the new certificate.
    pub fn reload_keys(&self) -> Result<(), pki::Error> {
        let Tls { dial, api, serve } = Tls::of(&self.keys)?;
        self.dial.send_replace(dial);
        self.api.send_replace(api);
        self.serve.send_replace(serve);
        Ok(())
    }

    /// The agent's health, now and whenever it changes.
    pub fn health(&self) -> watch::Receiver<Health> {
        self.vitals.health.clone()
    }

    /// The state of the ports for Ingresses, after the first attempt to listen at each of them;
    /// `None` without a proxy for Ingresses.
    pub async fn ingress(&self) -> Option<ingress::Report> {
        let mut port_states = self.port_states.clone()?;
        let tried = port_states.wait_for(ingress::Report::is_tried).await.ok()?;
        Some(tried.clone())
    }

    /// Reads the state of the agent, its engine and its containers on request.
    pub fn vitals(&self) -> Vitals {
        self.vitals.clone()
    }

    /// Terminates the node's pods for a host shutdown, one priority group after the other. Waits
    /// for each group at most its grace period.
    pub async fn end_pods(&self, groups: &[PriorityGroup]) {
        let Ok(described) = self.pods.described().await else { return };
        let pods: Vec<Pod> = described.iter().filter_map(|pod| model::read(pod).ok()).collect();
        let mut health = self.health();
        self.shutting_down.send_replace(true);
        for wave in shutdown::waves(&pods, groups) {
            tracing::info!(
                event = "pods end for the shutdown",
                pods = wave.pods.len(),
                "terminating pods for graceful node shutdown"
            );
            for uid in &wave.pods {
                if self.pods.evict(uid.clone(), wave.eviction()).await.is_err() {
                    tracing::error!(
                        event = "the driver of pods has ended",
                        "the pod worker loop has exited; restart the agent unless it is stopping"
                    );
                }
            }
            let ended =
                |health: &Health| !health.running.iter().any(|one| wave.pods.contains(&one.uid));
            let all = tokio::time::timeout(wave.grace + KILL_TIME, health.wait_for(ended)).await;
            if all.is_err() {
                tracing::warn!(
                    event = "some pods did not end in time",
                    "some pods did not terminate within the grace period; continuing the shutdown"
                );
            }
        }
        tokio::time::sleep(LAST_REPORTS).await;
    }

    /// Stops the agent's loops. Another node serves DNS for the pods from then on; everything else
    /// on the node is left unchanged.
    pub async fn stop(mut self) {
        self.stop.cancel();
        self.tasks.join_all().await;
    }
}

/// The TLS configurations for connections between the node and servers.
struct Tls {
    /// For sessions with a server.
    dial: Arc<rustls::ClientConfig>,
    /// For requests to the API.
    api: Arc<rustls::ClientConfig>,
    /// For requests from servers.
    serve: Arc<rustls::ServerConfig>,
}

impl Tls {
    fn of(keys: &KeyFiles) -> Result<Self, pki::Error> {
        let (ca, issued) = (keys.ca_certificate()?, keys.issued("node")?);
        Ok(Self {
            dial: pki::client(&ca, &issued, ALPN_AGENT)?,
            api: pki::client(&ca, &issued, ALPN_HTTP[1])?,
            serve: pki::server(&ca, &issued, &[ALPN_HTTP[1]])?,
        })
    }
}

async fn wait_for_docker(
    options: &Options,
    stop: &CancellationToken,
) -> Result<DockerRuntime, StartError> {
    let socket = options.docker.display().to_string();
    let mut warned = false;
    loop {
        match DockerRuntime::connect(&socket).await {
            Ok(machine) => return Ok(machine),
            Err(error) if !warned => {
                warned = true;
                tracing::warn!(event = "waiting for Docker", socket, %error);
            }
            Err(_) => {}
        }
        tokio::select! {
            () = stop.cancelled() => return Err(StartError::Stopped(socket)),
            () = sleep_until(Instant::now() + DOCKER_RETRY) => {}
        }
    }
}
