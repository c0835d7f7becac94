//! The part of the agent that acts on the machine.
//!
//! In: the desired state of this node. Out: reports of the node's state. This room carries values
//! between the pure `node` room and Docker, the disk and the network; it decides nothing that
//! `node` can decide. Never here: raft or Git.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: runs containers and tools, reads the clock and the host, writes volumes"
)]

mod clock;
pub mod command;
pub mod eviction_manager;
pub mod facts;
mod failpoint;
mod fencing;
pub mod network;
mod pod_certificate;
pub mod pod_workers;
pub mod preflight;
pub mod probes;
pub mod runtime;
pub mod serve;
pub mod session;
mod static_pods;
pub mod stats;
pub mod storage;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use agent_core::{
    DesiredState, MachineFacts,
    network::{
        dns::{LISTEN_PORT, Resolvers, SearchPath},
        encryption::Keyring,
        ipam::PodRange,
        paths::Tunnel,
        routes::REACH_CONDITION,
        rules,
        rules::{HostPort, LocalPod},
        services::is_of_service,
    },
    node_status::pressure::Condition,
    pod::{
        files::{PodDns, node_resolv_conf, search_domains},
        shutdown,
        shutdown::PriorityGroup,
        static_pod,
    },
    pod_manager::Settings,
};
use axum::Router;
use bollard::Docker;
use futures_util::future::BoxFuture;
use ingress::{Ingress, TlsWarnings};
use ingress_core::{INGRESS_CONDITION, Routes};
use k8s_openapi::api::{
    core::v1::{Node, NodeCondition, NodeStatus, Pod, PodStatus},
    networking::v1::NetworkPolicy,
};
use model::{
    Cidr, Key, NodeName, Object, Objects, Revision, SIZES_CONDITION, Timestamp,
    session::{Hello, ObservedEvent, ObservedPod, STATIC_PODS, ToAgent, ToServer, Welcome},
};
use pki::{ALPN_AGENT, ALPN_HTTP, KeyFiles};
use tokio::{
    net::TcpListener,
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::{
    command::Netns,
    eviction_manager::Upkeep,
    fencing::Fencing,
    network::{Network, proxy::Proxy, reach::Reach},
    pod_workers::{Observation, PodsHandle},
    runtime::docker::DockerRuntime,
    serve::authorization::Readers,
    session::{News, cache::Cache, servers::Servers},
    stats::usage::{Loads, Running, Vitals},
    storage::{
        claim_directories::{ClaimDirectories, VOLUMES},
        disk::Disk,
        inventory::Inventory,
    },
};

/// The time between two attempts to reach Docker when the agent starts.
const DOCKER_RETRY: Duration = Duration::from_secs(1);

/// The time between two reads of the files of pods that the node runs by itself (the kubelet's own
/// period).
const FILES_EVERY: Duration = Duration::from_secs(20);

/// The time between two reads of the list of the engine's images.
const IMAGES_EVERY: Duration = Duration::from_secs(60);

/// Most reports that wait for the session. When a report does not fit, the agent sends all reports
/// again later.
const REPORTS_MAX: usize = 64;

/// Longest time for which new pods wait for the rules of the node's first policies.
const POLICIES_TIME: Duration = Duration::from_secs(10);

/// Longest time until the agent sees the end of a killed pod.
const KILL_TIME: Duration = Duration::from_secs(5);

/// The time for sending the last reports of ended pods to a server.
const LAST_REPORTS: Duration = Duration::from_secs(1);

/// The agent's options.
#[derive(Clone, Debug)]
pub struct Options {
    /// The agent's folder: keys, the last desired state, volumes.
    pub dir: PathBuf,
    /// A folder on a tmpfs for secrets of pods.
    pub memory: PathBuf,
    /// The node's name.
    pub node: NodeName,
    /// The node's own address.
    pub address: IpAddr,
    /// Servers to dial, `host:port`.
    pub servers: Vec<String>,
    /// Docker's socket.
    pub docker: PathBuf,
    /// Name of the bridge and of the Docker network of the node's pods.
    pub bridge: String,
    /// Domain of service names.
    pub cluster_domain: String,
    /// Resolvers for names outside the cluster; without general ones, the machine's resolvers.
    pub resolvers: Resolvers,
    /// Whether packets of pods take the tunnel to other nodes.
    pub tunnel: Tunnel,
    /// Where the rules for Services are.
    pub proxy: rules::ProxyMode,
    /// Whether the node sends and accepts encrypted packets of pods alone.
    pub encryption: bool,
    /// Address and port at which the agent answers requests, such as for logs and metrics.
    pub listen: SocketAddr,
    /// Labels of the node, in addition to the labels that every node has.
    pub labels: BTreeMap<String, String>,
    /// The folder with the files of the pods that the node runs by itself.
    pub static_pods: Option<PathBuf>,
    /// The rules for evictions and for the removal of images.
    pub upkeep: eviction_manager::Rules,
    /// The addresses for requests to Ingresses; `None` switches the proxy for Ingresses off.
    pub ingress: Option<ingress::Addresses>,
    /// How that proxy treats its clients.
    pub ingress_options: ingress::Options,
}

impl Options {
    /// The servers of the options, and then the others that the cluster has.
    fn servers_with(&self, welcome: &Welcome) -> Vec<String> {
        let others = welcome.servers.iter().filter(|server| !self.servers.contains(server));
        self.servers.iter().chain(others).cloned().collect()
    }

    fn disk(&self) -> Disk {
        // Beside `memory`, which `agent stop --clean` of every release removes recursively. No name
        // of a node has an underscore.
        let mut sub_paths = self.memory.clone().into_os_string();
        sub_paths.push("_subpaths");
        Disk::new(self.dir.join("pods"), self.memory.join("pods"), self.claims())
            .with_sub_paths_in(sub_paths.into())
    }

    /// The folders with the data of claims.
    pub fn claims(&self) -> ClaimDirectories {
        ClaimDirectories::new(self.dir.join(VOLUMES))
    }

    /// The number of folders with data of claims, those in the trash included.
    pub fn claim_count(&self) -> std::io::Result<usize> {
        let claims = self.claims();
        Ok(claims.list()?.len() + claims.list_trash(self.upkeep.trash)?.len())
    }
}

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
    /// A folder cannot be made.
    #[error("{path}")]
    Folder {
        /// The folder.
        path: String,
        /// The cause.
        #[source]
        cause: std::io::Error,
    },
    /// The agent was stopped before Docker answered.
    #[error("stopped while waiting for Docker at {0}")]
    Stopped(String),
}

/// The state of an agent, for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Whether a session is open.
    pub session: bool,
    /// The newest generation that the agent has received.
    pub generation: Revision,
    /// The generation from which the node's rules, routes and names are made.
    pub programmed: Revision,
    /// The number of pods in each phase.
    pub pods: BTreeMap<String, u64>,
    /// The running containers.
    pub running: Vec<Running>,
    /// The paths of the pods' packets to the other nodes.
    pub reach: Reach,
}

/// A running agent. When it is dropped, the node's containers, rules and names stay.
pub struct Agent {
    stop: CancellationToken,
    tasks: supervisor::CriticalTasks,
    pods: PodsHandle<DockerRuntime>,
    /// Whether the machine shuts down.
    leaving: watch::Sender<bool>,
    vitals: Vitals,
    keys: KeyFiles,
    dial: watch::Sender<Arc<rustls::ClientConfig>>,
    ask: watch::Sender<Arc<rustls::ClientConfig>>,
    serve: watch::Sender<Arc<rustls::ServerConfig>>,
    roots: watch::Receiver<String>,
    servers: watch::Receiver<Vec<String>>,
    port_states: Option<watch::Receiver<ingress::Report>>,
}

impl Agent {
    /// Starts the agent of a node whose keys (`node.crt`, `node.key`, `ca.crt`) are in `dir`/pki.
    /// Waits for Docker. `pages` creates the metrics pages that the agent serves at its port to
    /// readers with the right to read them.
    ///
    /// Behind a box, the agent is compiled once, in this room, and not by each caller.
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
        for folder in [&options.dir, &options.memory] {
            pki::private_dir(folder).map_err(|cause| StartError::Folder {
                path: folder.display().to_string(),
                cause,
            })?;
        }
        let keys = KeyFiles::new(options.dir.join("pki"));
        let Tls { dial, ask, serve } = Tls::of(&keys)?;
        let (dial, dial_tls) = watch::channel(dial);
        let (ask, ask_tls) = watch::channel(ask);
        let (serve, serve_tls) = watch::channel(serve);
        let listener = TcpListener::bind(options.listen).await;
        let listener =
            listener.map_err(|cause| StartError::Listen { address: options.listen, cause })?;
        let port = listener.local_addr().map_or(options.listen.port(), |a| a.port());

        let (servers, known_servers) = watch::channel(options.servers.clone());
        let machine = wait_for_docker(&options, &stop).await?;
        let api_servers = Servers::new(ask_tls.clone(), known_servers.clone());
        let readers = Readers::new(api_servers.clone(), options.node.clone());
        let machine = machine.asking(api_servers);
        let (docker, calls, probes) = (machine.docker(), machine.calls(), machine.probes());
        let engine = docker.version().await.ok().and_then(|v| v.version).unwrap_or_default();
        let facts = facts::find(options.node.clone(), options.address, &engine, &options.dir, port);
        let settings = Settings { node: facts.node.clone(), dns: PodDns::default(), range: None };
        let (pods, observations, pods_task) = pod_workers::start(machine, settings);
        let (tell, health) = watch::channel(Health::default());
        let mut tasks = supervisor::CriticalTasks::default();
        let loads = Arc::<Loads>::default();
        let names = Arc::<network::dns::Context>::default();
        let start = |at| Ingress::start(at, options.ingress_options.clone(), stop.clone());
        let ingress = options.ingress.map(start).transpose()?;
        let port_states = ingress.as_ref().map(Ingress::report);
        let (dir, rules) = (options.dir.clone(), options.upkeep.clone());
        let volumes = Inventory::open(options.claims(), rules.trash);
        let upkeep = Upkeep::new(rules, dir, pods.clone());
        let (conditions, volumes_changed) = (upkeep.conditions(), upkeep.volumes_changed());
        let vitals = Vitals {
            docker: docker.clone(),
            health,
            calls,
            probes,
            loads: loads.clone(),
            names: names.clone(),
            last: Arc::default(),
            traffic: stats::traffic::Counter::new(docker.clone()),
            machine: Arc::new(facts.clone()),
            requests: ingress.as_ref().map(Ingress::counts),
            supplies: upkeep.supplies(),
            claims: options.claims(),
        };
        upkeep.start(&mut tasks, stop.clone());
        let fencing = Fencing::open(&options, pods.clone()).await;
        let (known_tell, known) = watch::channel(DesiredState::default());
        let polls = fencing.clone().poll_witnesses(known, ask_tls);
        let until_stop = stop.clone().run_until_cancelled_owned(polls);
        tasks.spawn(async move { until_stop.await.unwrap_or_default() });
        let router = serve::router(
            pods.clone(),
            &vitals,
            readers,
            pages(&vitals),
            storage::archive::router(options.claims(), pods.clone(), volumes_changed.clone()),
        );
        let router = router.merge(fencing.router());
        tasks.spawn(serve::run(listener, serve_tls, router, stop.clone()));
        let own_pods = pods.clone();
        let (leaving, is_leaving) = watch::channel(false);
        let (roots_tell, roots) = watch::channel(String::new());
        let cache = Cache::new(&options.dir, &options.memory);
        let main = Main {
            roots: roots_tell,
            saver: session::saver::Saver::new(cache.clone()),
            cache,
            known: DesiredState::default(),
            known_tell,
            fencing,
            facts,
            docker,
            loads,
            names,
            pod_dns: PodDns::default(),
            pods,
            proxy: None,
            ingress,
            tls_warnings: TlsWarnings::default(),
            port_states: (ingress::Report::default(), facts::started()),
            reach: (Reach::default(), facts::started()),
            keyring: None,
            static_pods: Vec::new(),
            file_problems: Vec::new(),
            mirrors: BTreeMap::new(),
            conditions,
            leaving: is_leaving,
            pressures: BTreeMap::new(),
            range: None,
            latest: BTreeMap::new(),
            pod_rules: Default::default(),
            images: Vec::new(),
            volumes,
            volumes_changed,
            started: facts::started(),
            open: false,
            programmed: None,
            repairs: 0,
            behind: false,
            brought: false,
            tell,
            options,
        };
        let stopped = stop.clone();
        tasks.spawn(async move {
            main.run(dial_tls, servers, observations, stopped).await;
            pods_task.abort();
        });
        Ok(Self {
            stop,
            tasks,
            pods: own_pods,
            leaving,
            vitals,
            keys,
            dial,
            ask,
            serve,
            roots,
            servers: known_servers,
            port_states,
        })
    }

    /// The certificates of the CAs that the cluster's machines must accept, PEM; the first one
    /// signs. Empty before a server of this release has sent them.
    pub fn roots(&self) -> watch::Receiver<String> {
        self.roots.clone()
    }

    /// The addresses of the servers: those of the options, and those that the cluster named last.
    pub fn servers(&self) -> Vec<String> {
        self.servers.borrow().clone()
    }

    /// Reads the node's key and certificate again after their renewal. Open connections keep the
    /// old certificate; new connections use the new certificate.
    pub fn reload_keys(&self) -> Result<(), pki::Error> {
        let Tls { dial, ask, serve } = Tls::of(&self.keys)?;
        self.dial.send_replace(dial);
        self.ask.send_replace(ask);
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

    /// Ends the node's pods, one priority group after the other, because the machine shuts down.
    /// Waits for each group no longer than its time allows.
    pub async fn end_pods(&self, groups: &[PriorityGroup]) {
        let Ok(described) = self.pods.described().await else { return };
        let pods: Vec<Pod> = described.iter().filter_map(|pod| model::read(pod).ok()).collect();
        let mut health = self.health();
        self.leaving.send_replace(true);
        for wave in shutdown::waves(&pods, groups) {
            tracing::info!(event = "pods end for the shutdown", pods = wave.pods.len());
            for uid in &wave.pods {
                if self.pods.evict(uid.clone(), wave.eviction()).await.is_err() {
                    tracing::error!(event = "the driver of pods has ended");
                }
            }
            let ended =
                |health: &Health| !health.running.iter().any(|one| wave.pods.contains(&one.uid));
            let all = tokio::time::timeout(wave.grace + KILL_TIME, health.wait_for(ended)).await;
            if all.is_err() {
                tracing::warn!(event = "some pods did not end in time");
            }
        }
        tokio::time::sleep(LAST_REPORTS).await;
    }

    /// Stops the agent's loops. Another node answers the names of pods from then on; everything
    /// else on the node stays as it is.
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
    ask: Arc<rustls::ClientConfig>,
    /// For requests from servers.
    serve: Arc<rustls::ServerConfig>,
}

impl Tls {
    fn of(keys: &KeyFiles) -> Result<Self, pki::Error> {
        let (ca, issued) = (keys.ca_certificate()?, keys.issued("node")?);
        Ok(Self {
            dial: pki::client(&ca, &issued, ALPN_AGENT)?,
            ask: pki::client(&ca, &issued, ALPN_HTTP[1])?,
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
        match DockerRuntime::connect(&socket, options.disk()).await {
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

/// The ports of the node's pods on the node itself, and the policies that isolate the pods.
type PodRules = (Vec<HostPort>, Option<Vec<LocalPod>>);

/// The loop between the session, the pods and the network.
struct Main {
    options: Options,
    /// The certificates of the CAs that the servers have sent.
    roots: watch::Sender<String>,
    facts: MachineFacts,
    docker: Docker,
    loads: Arc<Loads>,
    /// The search paths of the pods, for the name server.
    names: Arc<network::dns::Context>,
    pod_dns: PodDns,
    cache: Cache,
    saver: session::saver::Saver,
    known: DesiredState,
    /// The desired state for the polls of witnesses.
    known_tell: watch::Sender<DesiredState>,
    fencing: Fencing,
    pods: PodsHandle<DockerRuntime>,
    /// The proxy for Services; runs once the node's pod range is known.
    proxy: Option<Proxy>,
    /// The proxy for Ingresses; `None` when it is switched off.
    ingress: Option<Ingress>,
    /// The events about TLS Secrets that this proxy cannot use.
    tls_warnings: TlsWarnings,
    /// The last reported state of the ports for Ingresses, and the time of its last change.
    port_states: (ingress::Report, k8s_openapi::jiff::Timestamp),
    /// The last reported paths to the other nodes, and the time of their last change.
    reach: (Reach, k8s_openapi::jiff::Timestamp),
    /// The last reported keys for encryption.
    keyring: Option<Keyring>,
    /// The pods that the node runs by itself.
    static_pods: Vec<Object>,
    /// The problems in the files of these pods, as last logged.
    file_problems: Vec<String>,
    /// The uids of the mirror pods, which show these pods in the API, and whether each was last
    /// reported as gone.
    mirrors: BTreeMap<String, bool>,
    /// The pressure conditions of the node that hold, such as a lack of memory.
    conditions: watch::Receiver<eviction_manager::Conditions>,
    /// Whether the machine shuts down.
    leaving: watch::Receiver<bool>,
    /// Whether each pressure condition holds and since when, as last reported.
    pressures: BTreeMap<Condition, (bool, Timestamp)>,
    range: Option<(PodRange, Cidr, Option<Cidr<Ipv6Addr>>)>,
    /// The last report of each pod, by uid; sent again whenever a session opens.
    latest: BTreeMap<String, ObservedPod>,
    /// The ports of the node's pods on the node itself, and the policies that isolate the pods, as
    /// last sent to the proxy.
    pod_rules: PodRules,
    images: Vec<k8s_openapi::api::core::v1::ContainerImage>,
    /// The folders with the data of claims on the node.
    volumes: Inventory,
    /// Notified when other tasks may have changed these folders.
    volumes_changed: Arc<Notify>,
    started: k8s_openapi::jiff::Timestamp,
    open: bool,
    /// The generation that the proxy has programmed; sent again whenever a session opens, so that
    /// servers wait only for later generations.
    programmed: Option<Revision>,
    /// The number of reported repairs of changed rules.
    repairs: u64,
    /// Whether some reports did not fit into the session's queue.
    behind: bool,
    /// Whether the connected server has the report of the earlier cluster's survivors.
    brought: bool,
    tell: watch::Sender<Health>,
}

impl Main {
    async fn run(
        mut self,
        tls: watch::Receiver<Arc<rustls::ClientConfig>>,
        servers_tell: watch::Sender<Vec<String>>,
        mut observations: mpsc::Receiver<Observation>,
        stop: CancellationToken,
    ) {
        self.read_static_pods();
        self.load().await;
        if let Some(welcome) = &self.known.welcome {
            servers_tell.send_replace(self.options.servers_with(welcome));
        }
        self.look_at_images().await;
        let servers = servers_tell.subscribe();
        let (reports, to_send) = mpsc::channel(REPORTS_MAX);
        let (news_tell, mut news) = mpsc::channel(REPORTS_MAX);
        let (hello_tell, hello) = watch::channel(self.hello());
        let current_hello = move || hello.borrow().clone();
        let dialing =
            supervisor::spawn(session::run(tls, servers, current_hello, news_tell, to_send));
        let mut images_at = Instant::now() + IMAGES_EVERY;
        let mut files_at = Instant::now() + FILES_EVERY;
        loop {
            let mut proxy_report = self.proxy.as_ref().map(Proxy::report);
            let (port_states, known_states) =
                (self.ingress.as_ref().map(Ingress::report), &self.port_states.0);
            tokio::select! {
                () = stop.cancelled() => break,
                message = news.recv() => match message {
                    Some(message) => self.hear(message, &reports, &servers_tell).await,
                    None => break,
                },
                seen = observations.recv() => match seen {
                    Some(seen) => self.observe(seen, &reports),
                    None => break,
                },
                () = changed(
                    &mut proxy_report,
                    (self.programmed, self.repairs, &self.reach.0, self.keyring),
                ) => {
                    let report = proxy_report.map(|r| r.borrow().clone()).unwrap_or_default();
                    for change in &report.changes {
                        tracing::info!(event = "network", change);
                    }
                    for problem in &report.problems {
                        tracing::warn!(event = "network", problem);
                    }
                    if report.repairs != self.repairs {
                        self.repairs = report.repairs;
                        self.report_drift(&report.repaired, &reports);
                    }
                    let has_new_keys = report.keyring != self.keyring;
                    self.keyring = report.keyring;
                    let has_new_reach = report.reach != self.reach.0;
                    if has_new_reach {
                        self.reach = (report.reach, facts::started());
                    }
                    if has_new_reach || has_new_keys {
                        self.report_node(&reports);
                    }
                    self.programmed = report.programmed;
                    self.report_programmed(&reports);
                }
                port_states = differs(port_states, known_states) => {
                    self.port_states = (port_states, facts::started());
                    self.report_node(&reports);
                }
                Ok(()) = self.leaving.changed() => self.report_node(&reports),
                Ok(()) = self.conditions.changed() => self.report_node(&reports),
                () = self.volumes_changed.notified() => if self.volumes.read() {
                    self.report_node(&reports);
                },
                () = sleep_until(files_at), if self.options.static_pods.is_some() => {
                    files_at = Instant::now() + FILES_EVERY;
                    // Before the first desired state from a server, this would remove all other
                    // pods.
                    let has_orders = self.known.generation != Revision::default();
                    if self.read_static_pods() && has_orders {
                        self.act().await;
                    }
                    self.report_static_pods(&reports);
                }
                () = sleep_until(images_at) => {
                    images_at = Instant::now() + IMAGES_EVERY;
                    if self.look_at_images().await {
                        self.report_node(&reports);
                    }
                }
                () = self.saver.due() => self.saver.save(&self.known).await,
            }
            self.catch_up(&reports);
            self.bring_survivors(&reports);
            self.report_tls_warnings(&reports);
            hello_tell.send_replace(self.hello());
            self.tell_health();
        }
        self.saver.save(&self.known).await;
        self.saver.written().await;
        if let Some(proxy) = &self.proxy {
            proxy.hand_over_names().await;
        }
        if let Some(ingress) = self.ingress.take() {
            ingress.stopped().await;
        }
        dialing.abort();
    }

    /// Continues with the stored desired state, so that pods and Services work without any server.
    async fn load(&mut self) {
        match self.cache.load() {
            Ok(Some(found)) => {
                self.known = found.known;
                if found.has_secrets_on_disk {
                    self.saver.changed();
                }
                let waiting = self.known.without_secrets();
                if !waiting.is_empty() {
                    let pods = waiting.join(" ");
                    tracing::warn!(
                        event = "pods wait for their secrets until a server answers",
                        pods
                    );
                }
                self.act().await;
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(event = "cache unreadable, waiting for a server", %error),
        }
    }

    async fn hear(
        &mut self,
        news: News,
        reports: &mpsc::Sender<ToServer>,
        servers: &watch::Sender<Vec<String>>,
    ) {
        match news {
            News::Closed => {
                (self.open, self.brought) = (false, false);
                self.known.drop_coming();
            }
            News::Open => {
                self.open = true;
                self.report_all(reports);
            }
            News::Message(message) => match *message {
                ToAgent::Welcome(welcome) => {
                    servers.send_replace(self.options.servers_with(&welcome));
                    if !welcome.roots.is_empty() {
                        self.roots.send_replace(welcome.roots.clone());
                    }
                    self.fencing.greet(&welcome.cluster);
                    if self.known.greet(welcome) {
                        self.saver.changed();
                    }
                }
                ToAgent::Desired(desired) => {
                    let (was_elsewhere, before) =
                        (self.known.is_elsewhere(), self.known.objects.clone());
                    match self.known.take(desired) {
                        Ok(true) => {
                            self.note_change(&before);
                            // Before the pods, which may need a folder from the trash.
                            if self.volumes.follow(&self.known.objects).await {
                                self.report_node(reports);
                            }
                            self.act().await;
                            self.report_static_pods(reports);
                            self.volumes.limit(&self.known.objects);
                            // Earlier reports about survivors concerned pods that the new cluster
                            // did not know, so all are sent again.
                            self.behind |= was_elsewhere;
                        }
                        Ok(false) => {}
                        Err(error) => tracing::error!(event = "older generation refused", %error),
                    }
                }
                ToAgent::Heard(at) => self.fencing.hear(at, None).await,
                ToAgent::Lease(lease) => {
                    let ack = self.fencing.accept(lease).await;
                    self.report(ToServer::LeaseAck(ack), reports);
                }
                ToAgent::Goodbye(_) => {}
            },
        }
    }

    /// Lets the desired state be written to the disk.
    fn note_change(&mut self, before: &Objects) {
        match self.known.objects.changes_since(before).all(is_of_service) {
            true => self.saver.services_changed(&self.known),
            false => self.saver.changed(),
        }
    }

    /// Passes the desired state on to the pods and the network.
    async fn act(&mut self) {
        self.known_tell.send_replace(self.known.clone());
        self.find_range().await;
        let objects = self.known.with_static_pods(&self.static_pods);
        let uids: BTreeSet<&str> = objects.of_kind::<Pod>(None).map(Object::uid).collect();
        self.latest.retain(|uid, seen| !seen.gone || uids.contains(uid.as_str()));
        // Before the rules: when the rules are reported as programmed, servers conclude that
        // removed endpoints get no requests any more.
        if let Some(ingress) = &self.ingress {
            ingress.set_routes(Routes::of(&self.known.objects));
            self.tls_warnings.update(&self.known.objects);
        }
        let had_policies = self.pod_rules.1.is_some();
        self.pod_rules = self.find_pod_rules();
        self.set_search_paths();
        if !had_policies && self.pod_rules.1.is_some() {
            self.isolate_pods().await;
        }
        if self.pods.desired(objects).await.is_err() {
            tracing::error!(event = "the driver of pods has ended");
        }
        self.desire_network();
    }

    /// Waits until the node has the rules of its first policies: then a new pod is isolated from
    /// its first packet on, because an address without a known pod is refused.
    async fn isolate_pods(&self) {
        self.desire_network();
        let Some(proxy) = &self.proxy else { return };
        let mut report = proxy.report();
        let programmed = report.wait_for(|now| now.programmed >= Some(self.known.generation));
        if tokio::time::timeout(POLICIES_TIME, programmed).await.is_err() {
            tracing::error!(event = "pods start without the rules of their policies");
        }
    }

    /// Sends the proxy the cluster's network objects and the ports of this node's pods.
    fn desire_network(&self) {
        let Some(proxy) = &self.proxy else { return };
        proxy.desire(network::proxy::ProxyInput {
            generation: self.known.generation,
            objects: self.known.objects.clone(),
            host_ports: self.pod_rules.0.clone(),
            isolation: self.pod_rules.1.clone(),
            is_stopping: false,
        });
    }

    /// The ports of this node's pods on the node, and the policies that isolate the pods, by the
    /// last report of each pod. Until this agent has inspected a pod, the status from the servers
    /// counts, because the pod may be older than the agent.
    fn find_pod_rules(&self) -> PodRules {
        let policies = Vec::from_iter(self.known.objects.views::<NetworkPolicy>());
        let (mut host_ports, mut isolation) = (vec![], policies.first().map(|_| vec![]));
        for (pod, status) in self.pods_with_status() {
            host_ports.extend(rules::host_ports(pod, status));
            if let Some(pods) = &mut isolation {
                pods.extend(LocalPod::of(pod, status, policies.iter().copied()));
            }
        }
        isolation.iter_mut().for_each(|pods| pods.sort());
        (host_ports, isolation)
    }

    fn pods_with_status(&self) -> impl Iterator<Item = (&Pod, &PodStatus)> {
        self.known.objects.list::<Pod>().filter_map(|(object, pod)| {
            let status = match self.latest.get(object.uid()) {
                Some(seen) => Some(&*seen.status).filter(|_| !seen.gone),
                None => pod.status.as_ref(),
            };
            Some((pod, status?))
        })
    }

    /// Gives the name server the search path of each pod that has an address of its own.
    fn set_search_paths(&self) {
        let path = |(pod, status): (&Pod, &PodStatus)| {
            let spec = pod.spec.as_ref().filter(|spec| spec.host_network != Some(true))?;
            let address = status.pod_ip.as_ref()?.parse().ok()?;
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            let domains = search_domains(spec, namespace, &self.pod_dns);
            Some((address, SearchPath::new(domains.iter().map(String::as_str))))
        };
        self.names.set_search_paths(self.pods_with_status().filter_map(path).collect());
    }

    /// The node's pod range, which the servers assign, and the range of all pods' IPv6 addresses.
    fn pod_range(&self) -> Option<(String, Option<Cidr<Ipv6Addr>>)> {
        let key = Key::of::<Node>("", self.options.node.as_str());
        let spec = self.known.objects.get(&key)?.view::<Node>()?.spec.as_ref()?;
        let mut ranges = spec.pod_cidrs.iter().flatten().filter_map(|range| range.parse().ok());
        let own: Option<Cidr<Ipv6Addr>> = ranges.next();
        let all = own.map(|own| Cidr::around(own.base(), Cidr::EMBEDDING_PREFIX_MAX));
        Some((spec.pod_cidr.clone()?, all))
    }

    /// Creates the network and starts the proxy, once the servers have assigned a pod range to the
    /// node.
    async fn find_range(&mut self) {
        let Some((cidr, ipv6)) = self.pod_range() else { return };
        let cluster = self.known.welcome.as_ref().and_then(|w| w.cluster_cidr.parse().ok());
        let parsed = PodRange::parse(&cidr).zip(cidr.parse::<Cidr>().ok());
        let (Some((range, pods)), Some(cluster_cidr)) = (parsed, cluster) else { return };
        if self.range == Some((range, cluster_cidr, ipv6)) {
            return;
        }
        let (bridge, node) = (self.options.bridge.clone(), self.options.address);
        let network = Network { bridge, pods, ipv6, node };
        match self.pods.runtime().join_pods_to(network.clone()).await {
            Ok(changes) => {
                changes.iter().for_each(|change| tracing::info!(event = "network", change));
            }
            // The next change of the desired state tries again; new pods wait until then.
            Err(error) => return tracing::warn!(event = "network not made", %error),
        }
        self.range = Some((range, cluster_cidr, ipv6));
        if ipv6.is_some() && node.is_ipv4() {
            self.facts.node.second_ip = match network::ipv6_of_node(&Netns::own(), node).await {
                Ok(address) => address.map(IpAddr::V6),
                Err(error) => {
                    tracing::warn!(event = "no IPv6 address of the node", %error);
                    None
                }
            };
        }
        if let Some(ingress) = &self.ingress {
            let four = (cluster_cidr.into(), range.gateway().into());
            let six = ipv6.map(|all| (all.into(), all.embed(range.gateway()).into()));
            ingress.call_pods_from([four].into_iter().chain(six).collect());
        }
        let dns = SocketAddr::new(IpAddr::V4(range.gateway()), LISTEN_PORT);
        self.pod_dns = PodDns {
            nameserver: Some(dns.ip()),
            domain: self.options.cluster_domain.clone(),
            host: node_resolv_conf(
                std::fs::read_to_string(RESOLV_CONF).unwrap_or_default(),
                std::fs::read_to_string(RESOLVED_CONF).ok(),
            ),
        };
        self.set_search_paths();
        let settings = Settings {
            node: self.facts.node.clone(),
            dns: self.pod_dns.clone(),
            range: Some(range),
        };
        if self.pods.settings(settings).await.is_err() {
            tracing::error!(event = "the driver of pods has ended");
        }
        self.proxy = Some(Proxy::start(network::proxy::Config {
            facts: rules::Facts {
                mode: self.options.proxy,
                node: self.options.node.clone(),
                zone: None,
                pod_cidr: pods,
                cluster_cidr,
                node_port_addresses: Vec::new(),
                host_ports: Vec::new(),
                isolation: None,
                tunnel: None,
                encrypted: Vec::new(),
                name_servers: Default::default(),
            },
            netns: Netns::own(),
            network,
            dns,
            domain: self.options.cluster_domain.clone(),
            resolv_conf: RESOLV_CONF.into(),
            resolvers: self.options.resolvers.clone(),
            tunnel: self.options.tunnel,
            encryption: network::encryption::Settings {
                is_required: self.options.encryption,
                keys: self.options.dir.join("encryption.json"),
                clock: clock::now,
            },
            loads: self.loads.clone(),
            names: self.names.clone(),
        }));
    }

    fn observe(&mut self, seen: Observation, reports: &mpsc::Sender<ToServer>) {
        let report = match seen {
            Observation::Pod(pod) => {
                // The volumes are reported first: when servers get the report of a pod, they
                // already know its volumes on the node.
                if self.volumes.read_held() {
                    self.report_node(reports);
                }
                self.latest.insert(pod.uid.clone(), pod.clone());
                self.set_search_paths();
                let pod_rules = self.find_pod_rules();
                if pod_rules != self.pod_rules {
                    self.pod_rules = pod_rules;
                    self.desire_network();
                }
                if let Some(proxy) = &self.proxy {
                    proxy.look();
                }
                match self.as_shown(&pod) {
                    Some(pod) => ToServer::Pods(vec![pod]),
                    None => return,
                }
            }
            Observation::Event(event) => ToServer::Events(vec![event]),
        };
        self.report(report, reports);
    }

    /// Reads the files of the pods that the node runs by itself; returns whether the pods changed.
    fn read_static_pods(&mut self) -> bool {
        let Some(folder) = &self.options.static_pods else { return false };
        let (pods, problems) = static_pods::read(folder, &self.options.node);
        if problems != self.file_problems {
            problems.iter().for_each(|problem| tracing::warn!(event = "static pod", problem));
            self.file_problems = problems;
        }
        let changed = pods != self.static_pods;
        self.static_pods = pods;
        changed
    }

    /// A pod's report in the form for servers. The report of a pod that the node runs by itself
    /// gets the uid of its mirror pod; `None` while there is no mirror pod.
    fn as_shown(&self, seen: &ObservedPod) -> Option<ObservedPod> {
        match self.static_pods.iter().any(|pod| pod.uid() == seen.uid) {
            true => static_pod::as_mirror(seen, self.known.objects.get(&seen.key)),
            false => Some(seen.clone()),
        }
    }

    /// Reports the pods that the node runs by itself, and their status, so that the API shows them.
    fn report_static_pods(&mut self, reports: &mpsc::Sender<ToServer>) {
        let pods = self.known.objects.of_kind::<Pod>(None);
        let are_shown = static_pod::are_shown(&self.static_pods, pods);
        if !are_shown && self.known.is_read(STATIC_PODS) {
            self.report(ToServer::StaticPods(self.static_pods.clone()), reports);
        }
        let own = self.static_pods.iter().filter_map(|pod| self.latest.get(pod.uid()));
        let own: Vec<ObservedPod> = own.filter_map(|pod| self.as_shown(pod)).collect();
        let mirrors = own.iter().map(|seen| (seen.uid.clone(), seen.gone)).collect();
        if mirrors != self.mirrors {
            self.mirrors = mirrors;
            self.report(ToServer::Pods(own), reports);
        }
    }

    /// Reports that the node's rules were changed, as an event of the node.
    fn report_drift(&mut self, repaired: &[String], reports: &mpsc::Sender<ToServer>) {
        let key = Key::of::<Node>("", self.options.node.as_str());
        let uid = self.known.objects.get(&key).map(|node| node.uid().to_owned());
        let event = ObservedEvent {
            regarding: key,
            uid: uid.unwrap_or_default(),
            warning: true,
            reason: "DriftCorrected".to_owned(),
            message: repaired.join("; "),
            at: clock::now(),
        };
        self.report(ToServer::Events(vec![event]), reports);
    }

    /// Reports the TLS Secrets that the proxy cannot use, unless they are from another cluster.
    fn report_tls_warnings(&mut self, reports: &mpsc::Sender<ToServer>) {
        if self.open && !self.known.is_elsewhere() {
            let send = |events| reports.try_send(ToServer::Events(events)).is_ok();
            self.tls_warnings.report(clock::now(), send);
        }
    }

    /// Reports the programmed generation, unless it is from another cluster.
    fn report_programmed(&mut self, reports: &mpsc::Sender<ToServer>) {
        let known = self.known.generation;
        if let Some(generation) = self.programmed.filter(|programmed| *programmed <= known)
            && !self.known.is_elsewhere()
        {
            self.report(ToServer::Programmed(generation), reports);
        }
    }

    /// Sends a report while a session is open; when a session opens, all reports are sent anyway.
    /// Never waits, because the session may be waiting for this loop. When the queue is full, all
    /// reports are sent again later.
    fn report(&mut self, report: ToServer, reports: &mpsc::Sender<ToServer>) {
        if self.open && reports.try_send(report).is_err() {
            self.behind = true;
        }
    }

    /// Sends all reports again after some did not fit.
    fn catch_up(&mut self, reports: &mpsc::Sender<ToServer>) {
        if self.behind && reports.capacity() == reports.max_capacity() {
            self.behind = false;
            self.report_all(reports);
        }
    }

    /// Reports the survivors to a server of a new cluster, once the agent has inspected each pod.
    fn bring_survivors(&mut self, reports: &mpsc::Sender<ToServer>) {
        if self.brought || !self.open {
            return;
        }
        if let Some(survivors) = self.known.survivors(&self.latest) {
            tracing::info!(event = "survivors", pods = survivors.len());
            self.brought = reports.try_send(ToServer::Survivors(survivors)).is_ok();
        }
    }

    fn status(&mut self) -> Box<NodeStatus> {
        let mut status =
            self.facts.status(self.images.clone(), self.volumes.report(), self.started);
        status.addresses.get_or_insert_default().extend(self.keyring.map(|keys| keys.address()));
        let (holding, now) = (self.conditions.borrow().clone(), clock::now());
        let conditions = status.conditions.get_or_insert_default();
        if *self.leaving.borrow() {
            conditions.iter_mut().for_each(|ready| not_ready(ready, now));
        }
        for kind in Condition::ALL.into_iter().rev() {
            let holds = holding.contains(&kind);
            let before = self.pressures.get(&kind).filter(|(held, _)| *held == holds);
            let since = before.map_or(now, |(_, since)| *since);
            self.pressures.insert(kind, (holds, since));
            conditions.insert(0, kind.of_node(holds, since));
        }
        let conditions = status.conditions.get_or_insert_default();
        if self.proxy.is_some() {
            let (reach, since) = &self.reach;
            conditions.push(own_condition(REACH_CONDITION, reach.words(), *since));
        }
        if self.ingress.is_some() {
            let (port_states, since) = &self.port_states;
            conditions.push(own_condition(INGRESS_CONDITION, port_states.words(), *since));
        }
        let sizes = sizes_condition(self.volumes.why_unlimited(), self.started);
        conditions.push(sizes);
        Box::new(status)
    }

    fn report_node(&mut self, reports: &mpsc::Sender<ToServer>) {
        let status = self.status();
        self.report(ToServer::Node(status), reports);
    }

    fn report_all(&mut self, reports: &mpsc::Sender<ToServer>) {
        // The hello has the status from before the dial, and a full queue may have dropped one.
        self.report_node(reports);
        let pods: Vec<ObservedPod> =
            self.latest.values().filter_map(|pod| self.as_shown(pod)).collect();
        if !pods.is_empty() {
            self.report(ToServer::Pods(pods), reports);
        }
        self.report_programmed(reports);
    }

    /// Reads the list of the engine's images; returns whether it changed.
    async fn look_at_images(&mut self) -> bool {
        match facts::images(&self.docker).await {
            Ok(images) if images != self.images => {
                self.images = images;
                true
            }
            Ok(_) => false,
            Err(error) => {
                tracing::debug!(event = "images not listed", %error);
                false
            }
        }
    }

    fn hello(&mut self) -> Hello {
        let mut labels = self.options.labels.clone();
        labels.extend(self.facts.labels());
        Hello {
            node: self.options.node.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            generation: self.known.generation,
            cluster: self.known.cluster().to_owned(),
            // When the Node object was deleted, the node joins again with the range of its pods'
            // addresses.
            pod_range: self
                .pod_range()
                .map(|(range, _)| range)
                .or(self.range.map(|(range, ..)| range.to_string()))
                .unwrap_or_default(),
            reads_leases: true,
            labels,
            status: self.status(),
        }
    }

    fn tell_health(&self) {
        let mut pods = BTreeMap::new();
        for seen in self.latest.values().filter(|seen| !seen.gone) {
            let phase = seen.status.phase.clone().unwrap_or_default();
            *pods.entry(phase).or_insert(0) += 1;
        }
        let health = Health {
            session: self.open,
            generation: self.known.generation,
            programmed: self.programmed.unwrap_or_default(),
            pods,
            running: self.latest.values().filter(|seen| !seen.gone).flat_map(running).collect(),
            reach: self.reach.0.clone(),
        };
        self.tell.send_if_modified(|before| {
            let changed = *before != health;
            *before = health;
            changed
        });
    }
}

/// The running containers of a pod.
fn running(seen: &ObservedPod) -> impl Iterator<Item = Running> {
    Running::of((&seen.key.namespace, &seen.key.name, &seen.uid), &seen.status)
}

/// The file that names the node's own resolvers.
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The file in which systemd-resolved names the resolvers that it asks.
const RESOLVED_CONF: &str = "/run/systemd/resolve/resolv.conf";

/// Sets the condition Ready to false because the machine shuts down: the node gets no more pods.
fn not_ready(ready: &mut NodeCondition, now: Timestamp) {
    ready.status = "False".to_owned();
    ready.reason = Some("KubeletNotReady".to_owned());
    ready.message = Some("node is shutting down".to_owned());
    ready.last_transition_time = Some(now.to_time());
}

/// A condition of the node that Kubernetes does not have.
fn own_condition(
    kind: &str,
    (is_ready, reason, message): (bool, &str, String),
    since: k8s_openapi::jiff::Timestamp,
) -> NodeCondition {
    let since = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(since);
    NodeCondition {
        type_: kind.to_owned(),
        status: if is_ready { "True" } else { "False" }.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_transition_time: Some(since.clone()),
        last_heartbeat_time: Some(since),
    }
}

/// The node's condition about the sizes of claims.
fn sizes_condition(
    why_unlimited: Option<&str>,
    since: k8s_openapi::jiff::Timestamp,
) -> NodeCondition {
    let words = match why_unlimited {
        None => (true, "ProjectQuotas", "no claim can hold more than its size".to_owned()),
        Some(why) => (false, "NoProjectQuotas", why.to_owned()),
    };
    own_condition(SIZES_CONDITION, words, since)
}

/// Waits until the state of the ports differs from `known`; for ever without a proxy for Ingresses.
async fn differs(
    port_states: Option<watch::Receiver<ingress::Report>>,
    known: &ingress::Report,
) -> ingress::Report {
    if let Some(mut port_states) = port_states
        && let Ok(new) = port_states.wait_for(|new| new != known).await
    {
        return new.clone();
    }
    std::future::pending().await
}

/// Waits until the proxy reports another generation, number of repairs, reach or keyring; for ever
/// without a proxy.
async fn changed(
    report: &mut Option<watch::Receiver<network::proxy::Report>>,
    (programmed, repairs, reach, keyring): (Option<Revision>, u64, &Reach, Option<Keyring>),
) {
    let is_told = |report: &network::proxy::Report| {
        (report.programmed, report.repairs, report.keyring) == (programmed, repairs, keyring)
            && report.reach == *reach
    };
    match report {
        Some(report) => {
            while is_told(&report.borrow_and_update()) {
                if report.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
        }
        None => std::future::pending().await,
    }
}

/// Whether the data of claims are deleted when a node is cleaned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimData {
    /// The data stay in the agent's folder, where the node's next cluster finds them.
    Keep,
    /// The data are deleted.
    Delete,
}

/// Removes everything that this agent made on the node: containers, network, rules, routes, files.
/// Returns an error for each part that is left.
pub async fn clean(options: &Options, data: ClaimData) -> Vec<String> {
    let mut problems = Vec::new();
    let socket = options.docker.display().to_string();
    match DockerRuntime::connect(&socket, options.disk()).await {
        Ok(machine) => {
            problems.extend(machine.remove_everything().await);
            let (docker, bridge) = (machine.docker(), &options.bridge);
            if let Err(error) = network::remove(&docker, &Netns::own(), bridge).await {
                problems.push(format!("network {}: {error}", options.bridge));
            }
        }
        Err(error) => problems.push(format!("Docker at {socket}: {error}")),
    }
    if let Err(found) = network::proxy::remove_all(&Netns::own()).await {
        problems.extend(found);
    }
    if let Err(error) = options.disk().remove_all() {
        problems.push(format!("files of pods: {error}"));
    }
    problems.extend(remove_folder(&options.memory));
    let has_data = !options.claim_count().is_ok_and(|count| count == 0);
    match data == ClaimData::Keep && has_data {
        true => problems.extend(remove_all_but(&options.dir, VOLUMES)),
        false => problems.extend(remove_folder(&options.dir)),
    }
    problems
}

fn remove_all_but(folder: &Path, kept: &str) -> Vec<String> {
    let entries = match std::fs::read_dir(folder) {
        Ok(entries) => entries.flatten(),
        Err(e) => return vec![format!("{}: {e}", folder.display())],
    };
    let others = entries.filter(|entry| entry.file_name() != kept);
    let remove = |entry: std::fs::DirEntry| match entry.file_type().is_ok_and(|kind| kind.is_dir())
    {
        true => remove_folder(&entry.path()),
        false => std::fs::remove_file(entry.path()).err().map(|e| e.to_string()),
    };
    others.filter_map(remove).collect()
}

fn remove_folder(folder: &Path) -> Option<String> {
    match storage::descriptor::remove_tree(folder) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Some(format!("{}: {e}", folder.display()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod net_tests;
