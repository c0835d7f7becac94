//! `mainstay agent`: one node.

use std::{
    ffi::OsString,
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::dev::Endpoints;
use crate::{
    agent,
    agent::{Agent, preflight::Plans},
    agent_core::{
        network::{dns::Resolvers, paths::Tunnel, rules::ProxyMode},
        node_status::{
            image_gc::ImageRules,
            preflight::{Finding, Weight, findings},
            pressure::{EvictionRules, Signal, Threshold},
        },
        pod::shutdown::PriorityGroup,
    },
    cli::{
        Error,
        daemon::{
            address, agent_metrics, agent_pages, background, background::PidFile, docker_wait,
            joining::JoinClient, machine, renewal,
        },
        output,
        output::progress::Progress,
    },
    config,
    config::{AgentConfig, IngressConfig, ResolverAddress, ShutdownGroup, TunnelUse, read_yaml},
    model::NodeName,
    pki,
    pki::{CertifiedKey, KeyFiles, Request, private_dir},
    server::{JoinAnswer, JoinRequest, JoinRole, PKI, join_path},
};

/// The default folder of the agent.
const DIR: &str = "/var/lib/mainstay/agent";

/// The agent's configuration file in its folder.
const CONFIG: &str = "agent.yaml";

/// The time between two looks for a network when the agent starts.
const NETWORK_RETRY: Duration = Duration::from_secs(1);

const PID: &str = "agent.pid";

/// Run the agent of this node
#[derive(clap::Args, Debug)]
pub(crate) struct Verb {
    /// Folder of the agent: keys, the desired state from the servers, files of pods
    #[arg(long, default_value = DIR, global = true)]
    dir: PathBuf,
    /// Return when the agent is ready and leave it running
    #[arg(long, global = true)]
    detach: bool,
    #[command(subcommand)]
    verb: Option<AgentVerb>,
}

#[derive(clap::Subcommand, Debug)]
enum AgentVerb {
    /// Join a cluster as a node and run; a node of a cluster that is gone keeps its containers
    Join {
        /// Address and port of a server of the cluster
        server: String,
        /// Token that `mainstay init` or `mainstay token create` printed
        #[arg(long, required_unless_present = "check")]
        token: Option<String>,
        /// Hash of the CA's key, printed with the token
        #[arg(long, required_unless_present = "check")]
        ca_hash: Option<String>,
        /// Name of the node; the machine's host name when absent
        #[arg(long)]
        node: Option<String>,
        /// Replace the node of this name, whose machine is gone or was installed anew
        #[arg(long)]
        replace: bool,
        /// Address of the node
        #[arg(long)]
        address: Option<IpAddr>,
        /// Path of Docker's socket
        #[arg(long)]
        docker: Option<PathBuf>,
        /// Configuration file; flags override it
        #[arg(long)]
        config: Option<PathBuf>,
        /// Only look whether this machine can be a node, and say what to mend
        #[arg(long)]
        check: bool,
    },
    /// Stop the agent that runs in the folder; its containers keep running unless --clean is given
    Stop {
        /// Remove containers, network, rules and the folder too
        #[arg(long)]
        clean: bool,
    },
}

pub(crate) fn run(verb: &Verb) -> Result<(), Error> {
    let dir = std::path::absolute(&verb.dir).map_err(|e| Error::yours(e.to_string()))?;
    match &verb.verb {
        Some(AgentVerb::Stop { clean }) => return stop(&dir, *clean),
        Some(AgentVerb::Join {
            server,
            token,
            ca_hash,
            node,
            replace,
            address,
            docker,
            config,
            check,
        }) => {
            let (token, ca_hash) =
                (token.as_deref().unwrap_or_default(), ca_hash.as_deref().unwrap_or_default());
            let before = match check {
                true => None,
                false => Before::find(&dir, ca_hash)?,
            };
            let mut own = match (config, &before) {
                (Some(path), _) => read_config(path)?,
                (None, Some(before)) => before.config()?,
                (None, None) => AgentConfig::default(),
            };
            own.node = node.clone().or(own.node);
            before.iter().try_for_each(|before| before.agrees(&own))?;
            own.address = address.or(own.address);
            own.docker = docker.clone().or(own.docker);
            if own.servers.is_empty() {
                own.servers = vec![server.clone()];
            }
            if *check {
                return machine::runtime()?.block_on(check_machine(&dir, server, &own));
            }
            machine::runtime()?.block_on(join(&dir, (server, *replace), token, ca_hash, own))?;
        }
        None => {}
    }
    if verb.detach {
        // The agent itself reports a configuration that cannot be read.
        if let Ok(config) = read_config(&dir.join(CONFIG)) {
            let _progress = Progress::begin("waiting for Docker");
            docker_wait::wait(&docker_socket(&config), docker_wait::PATIENCE)?;
        }
        let args: Vec<OsString> = vec!["agent".into(), "--dir".into(), dir.clone().into()];
        return background::detach(&dir, "agent.log", &args);
    }
    crate::cli::daemon::log::start();
    machine::runtime()?.block_on(serve(&dir))
}

async fn serve(dir: &Path) -> Result<(), Error> {
    let config = read_config(&dir.join(CONFIG))?;
    private_dir(dir).map_err(|e| Error::ours(format!("{}: {e}", dir.display())))?;
    let _pid = PidFile::take(dir, PID)?;
    let terminated = machine::terminated().map_err(|e| Error::ours(e.to_string()))?;
    let stop = CancellationToken::new();
    let listener = TcpListener::bind(config.metrics)
        .await
        .map_err(|e| Error::yours(format!("metrics: cannot listen on {}: {e}", config.metrics)))?;
    let address = tokio::select! {
        address = own_address(&config) => address,
        () = terminated.cancelled() => return Ok(()),
    };
    let options = options(dir, &config, address)?;
    // The agent works on while the pods of a machine that shuts down end.
    let agent = tokio::select! {
        started = Agent::start(options, agent_pages::pages, CancellationToken::new()) => started,
        () = terminated.cancelled() => return Ok(()),
    };
    let agent = agent.map_err(|error| Error::ours(format!("{:#}", anyhow::Error::from(error))))?;
    for Finding { says, fix, .. } in survey(dir, &config, Vec::new(), None).await {
        tracing::warn!(event = "machine", fix, "{says}");
    }
    let address = listener.local_addr().unwrap_or(config.metrics);
    let serving = supervisor::spawn(agent_metrics::serve(listener, agent.vitals(), stop.clone()));
    let endpoints = Endpoints {
        api: format!("https://{}", config.servers.first().cloned().unwrap_or_default()),
        metrics: String::new(),
        agent_metrics: format!("http://{address}/metrics"),
        ..Endpoints::default()
    };
    let endpoints = endpoints.with_ingress(agent.ingress().await.as_ref());
    let text = serde_json::to_string(&endpoints).map_err(|e| Error::ours(e.to_string()))?;
    machine::write(&dir.join("endpoints.json"), text.as_bytes())?;
    output::write(format!("{text}\n").as_bytes())?;
    tokio::select! {
        () = terminated.cancelled_owned() => {}
        () = renewal::keep(dir, &agent) => {}
    }
    if !config.shutdown.is_empty() && machine::shuts_down().await {
        let group = |group: &ShutdownGroup| PriorityGroup {
            priority: group.priority,
            grace: Duration::from_secs(group.seconds),
        };
        agent.end_pods(&config.shutdown.iter().map(group).collect::<Vec<_>>()).await;
    }
    tracing::info!(event = "stopping");
    agent.stop().await;
    stop.cancel();
    serving.await.map_err(|e| Error::ours(format!("metrics: {e}")))
}

/// Says what keeps this machine from being a good node; changes nothing.
async fn check_machine(dir: &Path, server: &str, config: &AgentConfig) -> Result<(), Error> {
    let mut listens = vec![(config.listen, "listen"), (config.metrics, "metrics")];
    if config.ingress.enabled {
        let IngressConfig { http, https, .. } = config.ingress;
        listens.extend([(http, "ingress.http"), (https, "ingress.https")]);
    }
    let findings = survey(dir, config, listens, Some(server)).await;
    let word = |finding: &Finding| match finding.weight {
        Weight::Problem => "problem",
        Weight::Warning => "warning",
    };
    for finding in &findings {
        let text = format!("{}: {}\n  mend it: {}\n", word(finding), finding.says, finding.fix);
        output::write(text.as_bytes())?;
    }
    match findings.iter().filter(|finding| finding.weight == Weight::Problem).count() {
        0 => output::write(b"this machine can be a node\n"),
        1 => Err(Error::no("this machine cannot be a node yet: 1 problem")),
        more => Err(Error::no(format!("this machine cannot be a node yet: {more} problems"))),
    }
}

async fn survey(
    dir: &Path,
    config: &AgentConfig,
    listens: Vec<(SocketAddr, &'static str)>,
    server: Option<&str>,
) -> Vec<Finding> {
    let address = match config.address {
        Some(address) => Some(address),
        None => address::toward_servers(&config.servers).await,
    };
    let docker = docker_socket(config);
    let (encrypts, proxy) = (config.network.encryption, proxy_mode(config));
    let plans = Plans { folder: dir, docker: &docker, address, listens, encrypts, server, proxy };
    findings(&agent::preflight::look(&plans).await)
}

fn docker_socket(config: &AgentConfig) -> PathBuf {
    config.docker.clone().unwrap_or_else(|| "/var/run/docker.sock".into())
}

/// Gets a certificate for the node's key and writes the files that the agent needs to run.
async fn join(
    dir: &Path,
    (server, replace): (&str, bool),
    token: &str,
    ca_hash: &str,
    config: AgentConfig,
) -> Result<(), Error> {
    let keys = KeyFiles::new(dir.join(PKI));
    let ours = |e: pki::Error| Error::ours(e.to_string());
    let request = Request::new().map_err(ours)?;
    let node = node_of(&config)?;
    let body = JoinRequest {
        token: token.to_owned(),
        csr: request.csr.clone(),
        role: JoinRole::Node(node.clone()),
    };
    let path = join_path(&machine::machine_id(), replace);
    let progress = Progress::begin(&format!("joining at {server}"));
    let answer: JoinAnswer = JoinClient::pinned(server, ca_hash)?.post(&path, &body).await?;
    drop(progress);
    private_dir(dir).map_err(|e| Error::ours(format!("{}: {e}", dir.display())))?;
    let mut config = config;
    config.node = Some(node.to_string());
    for address in answer.servers {
        if !config.servers.contains(&address) {
            config.servers.push(address);
        }
    }
    let text = config.to_stored_yaml().map_err(|e| Error::ours(e.to_string()))?;
    machine::write(&dir.join(CONFIG), text.as_bytes())?;
    let issued = CertifiedKey { certificate: answer.certificate, key: request.key };
    keys.replace_issued("node", &issued).map_err(ours)?;
    // Written last: while the CA certificate of the old cluster is there, a join that broke off can
    // be repeated.
    keys.write_ca_certificate(&answer.ca_certificate).map_err(ours)?;
    output::say(&format!("this machine has joined the cluster as node {node}"));
    Ok(())
}

/// A machine that is a node of another cluster and may join a new one. Its containers stay until
/// the new cluster has decided which of them to keep.
struct Before {
    dir: PathBuf,
    /// Held until the machine has joined the new cluster.
    _pid: PidFile,
}

impl Before {
    /// Finds the node of another cluster in a folder, if there is one. It is an error when the node
    /// belongs to the requested cluster already, or when its agent runs.
    fn find(dir: &Path, ca_hash: &str) -> Result<Option<Self>, Error> {
        let keys = KeyFiles::new(dir.join(PKI));
        if !keys.has("node") {
            return Ok(None);
        }
        if keys.accepts(ca_hash).unwrap_or_default() {
            let text = format!("{} belongs to this cluster already", dir.display());
            return Err(Error::yours(text).hint("start its agent with `mainstay agent`"));
        }
        let pid = PidFile::take(dir, PID)
            .map_err(|e| e.hint("`mainstay agent stop` stops it; its containers keep running"))?;
        Ok(Some(Self { dir: dir.to_owned(), _pid: pid }))
    }

    /// The configuration of the node, without the old cluster's servers.
    fn config(&self) -> Result<AgentConfig, Error> {
        Ok(AgentConfig { servers: Vec::new(), ..read_config(&self.dir.join(CONFIG))? })
    }

    /// The containers belong to the pods of one node, so the machine must keep the name of that
    /// node.
    fn agrees(&self, config: &AgentConfig) -> Result<(), Error> {
        let (was, is) = (node_of(&self.config()?)?, node_of(config)?);
        if was == is {
            return Ok(());
        }
        let text = format!("{} is node {was}, and cannot join as {is}", self.dir.display());
        let hint = format!(
            "join as --node {was}, or remove what it runs with `mainstay agent stop --clean` first"
        );
        Err(Error::yours(text).hint(hint))
    }
}

fn node_of(config: &AgentConfig) -> Result<NodeName, Error> {
    match &config.node {
        Some(name) => Ok(NodeName::new(name)),
        None => machine::node_name().map_err(|e| Error::ours(e.to_string())),
    }
}

/// The configured address, or else the address from which the node reaches its servers. A machine
/// that starts may have no network yet; other nodes would not reach its pods at 127.0.0.1.
async fn own_address(config: &AgentConfig) -> IpAddr {
    let mut warned = false;
    loop {
        let found = match config.address {
            Some(address) => return address,
            None => address::toward_servers(&config.servers).await,
        };
        if let Some(address) = found {
            return address;
        }
        if !warned {
            warned = true;
            tracing::warn!(
                event = "waiting for a network",
                servers = config.servers.join(" "),
                "no link of this machine leads to the servers; `address` in {CONFIG} sets the \
                 node's address"
            );
        }
        tokio::time::sleep(NETWORK_RETRY).await;
    }
}

fn options(dir: &Path, config: &AgentConfig, address: IpAddr) -> Result<agent::Options, Error> {
    let node = node_of(config)?;
    Ok(agent::Options {
        dir: dir.to_owned(),
        memory: PathBuf::from("/run/mainstay").join(node.as_str()),
        node,
        address,
        servers: config.servers.clone(),
        docker: docker_socket(config),
        bridge: config.bridge.clone(),
        cluster_domain: config.cluster_domain.clone(),
        resolvers: resolvers(config).map_err(Error::yours)?,
        tunnel: match config.network.tunnel {
            TunnelUse::Auto => Tunnel::Auto,
            TunnelUse::Always => Tunnel::Always,
            TunnelUse::Never => Tunnel::Never,
        },
        proxy: proxy_mode(config),
        encryption: config.network.encryption,
        listen: address::listen_for(address, config.listen),
        labels: config.labels.clone(),
        static_pods: config.static_pods.clone(),
        upkeep: upkeep(config).map_err(Error::yours)?,
        ingress: config.ingress.enabled.then_some(ingress::Addresses {
            http: config.ingress.http,
            https: config.ingress.https,
        }),
        ingress_options: ingress::Options {
            trusted_proxies: config.ingress.trusted_ranges().map_err(Error::yours)?,
            proxy_protocol: config.ingress.proxy_protocol,
            hsts_seconds: config.ingress.hsts_seconds,
        },
    })
}

fn proxy_mode(config: &AgentConfig) -> ProxyMode {
    match config.network.proxy {
        config::ProxyMode::Iptables => ProxyMode::Iptables,
        config::ProxyMode::Nftables => ProxyMode::Nftables,
    }
}

/// The resolvers for names outside the cluster; a domain that cannot be one is an error.
fn resolvers(config: &AgentConfig) -> Result<Resolvers, String> {
    let addresses = |all: &[ResolverAddress]| all.iter().map(|address| address.0).collect();
    let general = config.upstream_resolvers.as_deref().unwrap_or_default();
    let mut resolvers = Resolvers::from(addresses(general));
    for (domain, own) in &config.stub_domains {
        resolvers = resolvers
            .with_domain(domain, addresses(own))
            .map_err(|why| format!("agent.yaml: stubDomains.{domain}: {why}"))?;
    }
    Ok(resolvers)
}

/// What the node may use up; a word that is not understood is an error with its field.
fn upkeep(config: &AgentConfig) -> Result<agent::eviction_manager::Rules, String> {
    let (eviction, images) = (&config.eviction, &config.images);
    let seconds = Duration::from_secs;
    let signal = |field: &str, name: &str| {
        let known = || Signal::ALL.map(Signal::name).join(", ");
        let found = Signal::ALL.into_iter().find(|signal| signal.name() == name);
        found.ok_or_else(|| format!("agent.yaml: {field}.{name}: use one of {}", known()))
    };
    let threshold = |field: &str, name: &str, text: &str| {
        Threshold::parse(text).map_err(|why| format!("agent.yaml: {field}.{name}: {why}"))
    };
    let mut rules = EvictionRules {
        soft_grace_max: seconds(eviction.soft_pod_grace_seconds),
        transition: seconds(eviction.pressure_transition_seconds),
        ..EvictionRules::default()
    };
    for (name, left) in &eviction.hard {
        let field = "eviction.hard";
        rules.hard.insert(signal(field, name)?, threshold(field, name, left)?);
    }
    for (name, soft) in &eviction.soft {
        let field = "eviction.soft";
        let threshold = threshold(field, name, &soft.left)?;
        rules.soft.insert(signal(field, name)?, (threshold, seconds(soft.seconds)));
    }
    if images.high_percent > 100 || images.low_percent > images.high_percent {
        return Err("agent.yaml: images.lowPercent: must not be above images.highPercent, which \
                    must not be above 100"
            .to_owned());
    }
    Ok(agent::eviction_manager::Rules {
        eviction: rules,
        images: ImageRules {
            high_percent: images.high_percent,
            low_percent: images.low_percent,
            age_min: seconds(images.age_seconds_min),
            unused_max: images.unused_seconds_max.map(seconds),
        },
        every_image: images.include_foreign,
        trash: crate::agent_core::storage::trash::Retention(seconds(
            config.volumes.trash_seconds.into(),
        )),
    })
}

fn stop(dir: &Path, clean: bool) -> Result<(), Error> {
    let ran = background::stop(dir, PID)?;
    if !clean {
        let none = || Error::no(format!("no agent runs in {}", dir.display()));
        return if ran { Ok(()) } else { Err(none()) };
    }
    // A folder whose configuration is gone or broken is cleaned with the default configuration.
    let config = read_config(&dir.join(CONFIG)).unwrap_or_default();
    // Nothing that is removed depends on the address.
    let options = options(dir, &config, Ipv4Addr::LOCALHOST.into())?;
    let problems = machine::runtime()?.block_on(agent::clean(&options, agent::ClaimData::Keep));
    let kept = options.claim_count().unwrap_or_default();
    if kept > 0 {
        eprintln!(
            "{} still has the data of {} claims: a cluster that this machine joins finds them again; \
             delete the folder when nobody needs them",
            dir.join("volumes").display(),
            kept
        );
    }
    match problems.is_empty() {
        true => Ok(()),
        false => Err(Error::ours(format!("could not be removed:\n{}", problems.join("\n")))),
    }
}

/// Reads an agent's configuration; an unknown field is an error with its line.
fn read_config(path: &Path) -> Result<AgentConfig, Error> {
    let wrong = |e: String| Error::yours(format!("{}: {e}", path.display()));
    let bytes = fs::read(path).map_err(|e| {
        wrong(e.to_string()).hint("`mainstay agent join` makes this machine a node")
    })?;
    read_yaml(&bytes).map_err(wrong)
}
