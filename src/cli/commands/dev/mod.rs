//! `mainstay dev`: a whole cluster in one process, with a repository of its own.

mod url;

use std::{
    ffi::OsString,
    fs,
    io::IsTerminal,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::{kubeconfig, preflight, seal, server::reachable};
use crate::{
    agent,
    agent::Agent,
    agent_core::{
        network::{dns::Resolvers, paths::Tunnel, rules::ProxyMode},
        node_status::pressure::Signal,
    },
    cli::{
        Error, Format,
        client::Client,
        daemon::{background, background::PidFile, machine, server_pages},
        output,
    },
    config::{
        AGENT_METRICS_PORT, API_PORT, AgentConfig, NetworkConfig, SERVER_METRICS_PORT,
        ServerConfig, SourceConfig, WritesConfig,
    },
    daemon::{address, metrics, renewal, server_files::admin_leaf},
    git, ingress,
    ingress::PortState,
    model::NodeName,
    pki::{Ca, KeyFiles, write_private},
    server::{OWN_BRANCH, PKI, Server, Setup, node_leaf_of, own_branch, server_leaf},
    state::{ClusterConfig, Command as StateCommand},
};

/// Seconds that a start may take until server and agent are ready.
const READY_SECONDS_MAX: u64 = 60;

const PID: &str = "dev.pid";

/// The directory for data that must not survive a reboot: the Secrets of pods.
const RUN: &str = "/run/mainstay";

/// Run a complete cluster on this host, with an embedded repository
#[derive(Args, Debug)]
pub(crate) struct Command {
    /// Cluster directory: repository, keys, Raft log and data
    #[arg(long, env = "MAINSTAY_DIR", global = true)]
    dir: Option<PathBuf>,
    /// Run in the background, and return once the cluster is ready
    #[arg(long)]
    detach: bool,
    /// Path of the Docker socket
    #[arg(long, default_value = "/var/run/docker.sock", global = true)]
    docker: PathBuf,
    /// Follow this repository (its default branch) instead of the embedded one
    #[arg(long)]
    source: Option<String>,
    /// How to handle API writes: commit, refuse or direct
    #[arg(long, value_enum, default_value = "commit")]
    writes: Writes,
    /// How to handle a push to the embedded repository that the cluster would reject
    #[arg(long, value_enum, default_value = "refuse")]
    on_push: OnPush,
    /// HTTP port for Ingresses. Defaults to 80, or a free port if 80 is in use
    #[arg(long, value_name = "PORT")]
    ingress_http: Option<u16>,
    /// HTTPS port for Ingresses. Defaults to 443, or a free port if 443 is in use
    #[arg(long, value_name = "PORT")]
    ingress_https: Option<u16>,
    #[command(subcommand)]
    subcommand: Option<DevSubcommand>,
}

/// How to handle a push that the cluster would reject.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum OnPush {
    /// Reject the push and print its problems
    Refuse,
    /// Accept the push, and print its problems
    Warn,
    /// Accept the push
    Ignore,
}

impl OnPush {
    /// The shell command for the hook; `None` if pushes are not checked.
    fn command(self, dir: &Path) -> anyhow::Result<Option<String>> {
        let warn = match self {
            Self::Ignore => return Ok(None),
            Self::Warn => " --warn",
            Self::Refuse => "",
        };
        let program = std::env::current_exe()?;
        let quoted =
            |path: &Path| format!("'{}'", path.display().to_string().replace('\'', "'\\''"));
        let branch = git::embedded::BRANCH;
        let (program, dir) = (quoted(&program), quoted(dir));
        Ok(Some(format!("{program} receive --dir {dir} --branch {branch}{warn}")))
    }
}

/// The handling of writes through the API.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Writes {
    /// Turn writes into commits
    Commit,
    /// Reject writes, with a hint to commit the change instead
    Refuse,
    /// Change only the state of the cluster, without a commit
    Direct,
}

impl From<Writes> for WritesConfig {
    fn from(writes: Writes) -> Self {
        match writes {
            Writes::Commit => Self::Commit,
            Writes::Refuse => Self::Refuse,
            Writes::Direct => Self::Direct,
        }
    }
}

/// The subcommands of `mainstay dev`.
#[derive(Subcommand, Debug)]
enum DevSubcommand {
    /// Show whether the cluster is running, and its addresses; exit 1 if it is not running
    Status {
        /// Output format
        #[arg(short, long, value_enum, default_value = "text")]
        output: Format,
    },
    /// Print the URLs at which this host reaches a Service
    Url {
        /// Name of the Service
        service: String,
        /// Namespace of the Service
        #[arg(short, long, default_value = "default")]
        namespace: String,
    },
    /// Stop the cluster; its containers keep running unless --clean is given
    Stop {
        /// Also remove the containers, network, rules and directory
        #[arg(long)]
        clean: bool,
    },
}

/// `endpoints.json`: the addresses at which scripts reach the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Endpoints {
    /// The address of the API (`https://127.0.0.1:6443`).
    pub api: String,
    /// The address of the server's metrics (`http://127.0.0.1:9345/metrics`).
    pub metrics: String,
    /// The address of the agent's metrics (`http://127.0.0.1:9346/metrics`).
    pub agent_metrics: String,
    /// The address for HTTP to Ingresses (`http://127.0.0.1:80`).
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ingress: String,
    /// The address for HTTPS to Ingresses (`https://127.0.0.1:443`).
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ingress_tls: String,
}

impl Endpoints {
    /// Adds the addresses for Ingresses; the address of a port that is taken stays empty.
    pub(crate) fn with_ingress(self, report: Option<&ingress::Report>) -> Self {
        let url = |scheme: &str, state: Option<&PortState>| match state {
            Some(PortState::Open(at)) => format!("{scheme}://{}", reachable(*at)),
            _ => String::new(),
        };
        let http = url("http", report.map(|report| &report.http));
        let https = url("https", report.map(|report| &report.https));
        Self { ingress: http, ingress_tls: https, ..self }
    }
}

pub(crate) fn run(command: &Command) -> Result<(), Error> {
    let dir = crate::cli::directories::of_dev(command.dir.as_deref())?;
    if command.subcommand.is_none() {
        check_start(command, &dir)?;
    }
    match &command.subcommand {
        Some(DevSubcommand::Stop { clean }) => stop(command, &dir, *clean),
        Some(DevSubcommand::Status { output }) => status(&dir, *output),
        Some(DevSubcommand::Url { service, namespace }) => {
            let client = Client::in_directory(&dir)?;
            machine::runtime()?.block_on(url::print(&client, namespace, service))
        }
        None if command.detach => {
            let mut args: Vec<OsString> = vec!["dev".into(), "--dir".into(), dir.clone().into()];
            args.extend(["--docker".into(), command.docker.clone().into()]);
            if let Some(source) = &command.source {
                args.extend(["--source".into(), source.into()]);
            }
            if let Some(value) = clap::ValueEnum::to_possible_value(&command.writes) {
                args.extend(["--writes".into(), value.get_name().into()]);
            }
            if let Some(value) = clap::ValueEnum::to_possible_value(&command.on_push) {
                args.extend(["--on-push".into(), value.get_name().into()]);
            }
            let ports = [
                ("--ingress-http", command.ingress_http),
                ("--ingress-https", command.ingress_https),
            ];
            for (option, port) in ports {
                args.extend(port.iter().flat_map(|port| [option.into(), port.to_string().into()]));
            }
            background::detach(&dir, "dev.log", &args)?;
            output::say(&next_steps(&dir, command.source.as_deref()));
            Ok(())
        }
        None => {
            let ran = machine::runtime()?.block_on(foreground(command, &dir));
            ran.map_err(|e| Error::ours(format!("{e:#}")))
        }
    }
}

/// Fails if the cluster is already running, or if this host cannot run it.
fn check_start(command: &Command, dir: &Path) -> Result<(), Error> {
    if let Some(pid) = background::running(&dir.join(PID)) {
        let text = format!("a cluster is already running in {} (process {pid})", dir.display());
        return Err(
            Error::yours(text).hint("see `mainstay dev status`, or run `mainstay dev stop`")
        );
    }
    let dns = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, crate::kinds::DNS_LISTEN_PORT));
    let is_node = dns.is_err_and(|e| e.kind() == std::io::ErrorKind::AddrInUse);
    let (docker, address) = (Some(command.docker.clone()), Some(address::own_address()));
    preflight::require(dir, &AgentConfig { docker, address, ..AgentConfig::default() })?;
    if is_node {
        let port = crate::kinds::DNS_LISTEN_PORT;
        let text = format!("port {port} is in use: this host probably runs another cluster's pods");
        return Err(Error::yours(text)
            .hint("stop it with `mainstay dev stop --dir DIR` or `mainstay agent stop`"));
    }
    Ok(())
}

fn next_steps(dir: &Path, source: Option<&str>) -> String {
    let dir = dir.display();
    let repository = source.map_or_else(|| format!("{dir}/repo.git"), str::to_owned);
    format!(
        "The cluster is running. Next steps:\n  git clone {repository} site    # push manifests to deploy them\n  \
         export KUBECONFIG={dir}/kubeconfig\n  mainstay ui"
    )
}

fn status(dir: &Path, format: Format) -> Result<(), Error> {
    if background::running(&dir.join(PID)).is_none() {
        let text = format!("no cluster is running in {}", dir.display());
        return Err(Error::no(text).hint("start it with `mainstay dev --detach`"));
    }
    let bytes = fs::read(dir.join("endpoints.json")).unwrap_or_default();
    let endpoints: Endpoints = serde_json::from_slice(&bytes).map_err(|_| {
        Error::no("the cluster is starting").hint(format!("see {}", dir.join("dev.log").display()))
    })?;
    output::print(format, &endpoints, |Endpoints { api, ingress, metrics, .. }| {
        let dir = dir.display();
        format!(
            "cluster:     running\ndirectory:   {dir}\nkubeconfig:  {dir}/kubeconfig\nAPI:         {api}\n\
             Ingress:     {ingress}\nmetrics:     {metrics}\n"
        )
    })
}

async fn foreground(command: &Command, dir: &Path) -> anyhow::Result<()> {
    crate::cli::daemon::log::start();
    fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
    let repository = dir.join("repo.git");
    git::embedded::init(&repository)?;
    let guarded = git::embedded::guard(&repository, command.on_push.command(dir)?.as_deref())?;
    if guarded == git::embedded::HookResult::Foreign {
        tracing::warn!(
            event = "another pre-receive hook stays", repository = %repository.display(),
            "kept an existing pre-receive hook; mainstay does not validate on push"
        );
    }
    let node = machine::node_name()?;
    let address = address::own_address();
    let keys = KeyFiles::new(dir.join(PKI));
    let cluster = NetworkConfig::default().cluster(&machine::random_id());
    let cluster = cluster.map_err(anyhow::Error::msg)?;
    create_keys(&keys, &node, address, &cluster)?;

    let source = command.source.clone();
    let source = source.unwrap_or_else(|| format!("file://{}", repository.display()));
    let all = address::all_of(address);
    let mut config = server_config(source, all);
    if command.source.is_some() {
        let own = own_branch(&config.source).await;
        config.source.reference.branch = Some(own.unwrap_or_else(|_| OWN_BRANCH.to_owned()));
    }
    config.writes = command.writes.into();
    let key = seal::own_key(dir).map_err(|e| anyhow::anyhow!("{e}"))?;
    config.source.decryption.age_key_file = Some(key);
    // Pods reach the API by the machine's own address: each pod has a loopback of its own.
    config.advertise = Some(SocketAddr::new(address, 0));
    let setup = Setup { commands: vec![StateCommand::Configure(cluster)] };
    let _pid = PidFile::take(dir, PID)?;
    let mut server = Server::start(dir, &config, Some(setup)).await?;
    let stop = CancellationToken::new();
    let mut options = agent_options(dir, &command.docker, node, address);
    let api = reachable(server.api);
    options.servers = vec![api.to_string()];
    let listen = |port: Option<u16>, usual| match port {
        Some(port) => SocketAddr::new(all, port),
        None => free_or_any(all, usual),
    };
    let (http, https) = (listen(command.ingress_http, 80), listen(command.ingress_https, 443));
    options.ingress = Some(ingress::Addresses { http, https });
    let terminated = machine::terminated()?;
    let starting = Agent::start(options, metrics::kubelet::pages, stop.clone());
    let agent = tokio::select! {
        started = starting => started?,
        () = terminated.clone().cancelled_owned() => {
            server.stop().await;
            return Ok(());
        }
    };
    let listener = bind_or_any(AGENT_METRICS_PORT).await?;
    let endpoints = Endpoints {
        api: format!("https://{api}"),
        metrics: format!("http://{}/metrics", server.metrics),
        agent_metrics: format!("http://{}/metrics", listener.local_addr()?),
        ..Endpoints::default()
    };
    let endpoints = endpoints.with_ingress(agent.ingress().await.as_ref());
    let serving = supervisor::spawn(metrics::agent::serve(listener, agent.vitals(), stop.clone()));
    let ready =
        async { agent.health().wait_for(|h| h.session && h.programmed.0 > 0).await.map(drop) };
    tokio::select! {
        ready = tokio::time::timeout(Duration::from_secs(READY_SECONDS_MAX), ready) => {
            ready.context("timed out waiting for the agent to become ready; see the log above")??;
        }
        () = terminated.clone().cancelled_owned() => {}
    }
    // The agent has created the node by now.
    let facts = machine::facts(SocketAddr::new(address, server.api.port()))?;
    server.show(machine::of_server(&facts), server_pages::pages(&facts));
    let renewals = server.renewals();
    kubeconfig::write_admin(dir, &endpoints.api).map_err(|e| anyhow::anyhow!("{e}"))?;
    let text = serde_json::to_string(&endpoints)?;
    write_private(&dir.join("endpoints.json"), text.as_bytes())?;
    output::write(format!("{text}\n").as_bytes())?;
    if std::io::stderr().is_terminal() {
        output::say(&next_steps(dir, command.source.as_deref()));
    }
    tracing::info!(event = "ready", dir = %dir.display(), api = endpoints.api);

    let failed = tokio::select! {
        () = terminated.cancelled_owned() => None,
        why = server.failed() => Some(why),
        () = kubeconfig::renew_admin(dir, &endpoints.api, renewals) => None,
        () = renewal::run(dir, &agent) => None,
    };
    tracing::info!(event = "stopping");
    agent.stop().await;
    stop.cancel();
    serving.await?;
    server.stop().await;
    fs::remove_file(dir.join("endpoints.json"))?;
    failed.map_or(Ok(()), |why| Err(anyhow::Error::msg(why)))
}

/// Creates the CA and the token signing key once, and new certificates at each start, so that
/// nothing in a dev cluster expires.
fn create_keys(
    keys: &KeyFiles,
    node: &NodeName,
    address: IpAddr,
    cluster: &ClusterConfig,
) -> anyhow::Result<()> {
    let now = machine::now();
    let ca = match keys.ca() {
        Ok(ca) => ca,
        Err(_) => {
            let ca = Ca::generate("dev", now)?;
            keys.write_ca(&ca)?;
            ca
        }
    };
    keys.token_key()?;
    let names: Vec<String> = ["localhost", "127.0.0.1"]
        .into_iter()
        .map(str::to_owned)
        .chain([node.to_string(), address.to_string()])
        .collect();
    keys.write_issued("server", &ca.issue(&server_leaf(&names, Some(cluster)), now)?)?;
    keys.write_issued("node", &ca.issue(&node_leaf_of(node, vec![address.to_string()]), now)?)?;
    keys.write_issued("admin", &ca.issue(&admin_leaf(), now)?)?;
    Ok(())
}

/// The server listens at `all` addresses: pods cannot reach the loopback of this machine.
fn server_config(source: String, all: IpAddr) -> ServerConfig {
    ServerConfig {
        listen: free_or_any(all, API_PORT),
        metrics: free_or_any(Ipv4Addr::LOCALHOST.into(), SERVER_METRICS_PORT),
        source: SourceConfig { url: source, ..SourceConfig::default() },
        ..ServerConfig::default()
    }
}

fn agent_options(dir: &Path, docker: &Path, node: NodeName, address: IpAddr) -> agent::Options {
    agent::Options {
        dir: dir.to_owned(),
        memory: Path::new(RUN).join("dev"),
        node,
        address,
        servers: Vec::new(),
        docker: docker.to_owned(),
        bridge: "podbr0".to_owned(),
        cluster_domain: "cluster.local".to_owned(),
        resolvers: Resolvers::default(),
        // There is no other node.
        tunnel: Tunnel::Never,
        proxy: ProxyMode::default(),
        encryption: false,
        // The servers read logs at this address.
        listen: SocketAddr::from((address, 0)),
        labels: [("node-role.kubernetes.io/control-plane".to_owned(), String::new())].into(),
        static_pods: None,
        upkeep: upkeep(),
        ingress: None,
        // Browsers would insist on HTTPS for the developer's host names, at every port.
        ingress_options: ingress::Options::default(),
    }
}

/// A developer's disk is often nearly full and holds the developer's own images, so only memory
/// thresholds apply.
fn upkeep() -> agent::eviction_manager::Rules {
    let mut rules = agent::eviction_manager::Rules::default();
    rules.eviction.hard.retain(|signal, _| *signal == Signal::Memory);
    rules.images.high_percent = 100;
    rules
}

/// The usual port, or a free port when another program uses the usual one.
fn free_or_any(address: IpAddr, port: u16) -> SocketAddr {
    let usual = SocketAddr::from((address, port));
    match std::net::TcpListener::bind(usual) {
        Ok(_) => usual,
        Err(_) => SocketAddr::from((address, 0)),
    }
}

async fn bind_or_any(port: u16) -> std::io::Result<tokio::net::TcpListener> {
    tokio::net::TcpListener::bind(free_or_any(Ipv4Addr::LOCALHOST.into(), port)).await
}

/// Stops the process that runs the cluster in `dir`; with `clean`, also removes everything that the
/// cluster created.
fn stop(command: &Command, dir: &Path, clean: bool) -> Result<(), Error> {
    let ran = background::stop(dir, PID)?;
    if !clean {
        let none = || Error::no(format!("no cluster is running in {}", dir.display()));
        return if ran { Ok(()) } else { Err(none()) };
    }
    let node = machine::node_name().map_err(|e| Error::ours(e.to_string()))?;
    let options = agent_options(dir, &command.docker, node, address::own_address());
    let problems = machine::runtime()?.block_on(agent::clean(&options, agent::ClaimData::Delete));
    if let Err(error) = fs::remove_dir(RUN) {
        // Another cluster on this machine may have files there.
        tracing::debug!(event = "folder stays", path = RUN, %error);
    }
    match problems.is_empty() {
        true => Ok(()),
        false => Err(Error::ours(format!("cleanup failed:\n{}", problems.join("\n")))),
    }
}
