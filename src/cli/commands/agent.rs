//! `mainstay agent`: one node.

use std::{
    ffi::OsString,
    fs,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::{dev::Endpoints, token::JoinParts};
use crate::{
    agent,
    agent::Agent,
    agent_core::{node_status::preflight::Finding, pod::shutdown::PriorityGroup},
    cli::{
        Error,
        daemon::{background, background::PidFile, docker_wait, machine},
        output,
        output::progress::Progress,
    },
    config::{AgentConfig, ShutdownGroup, read_yaml},
    daemon::{
        agent_options::{
            CONFIG, docker_socket, moved_address, node_name, options, own_address, preflight,
        },
        host,
        join::{self, JoinCredentials},
        metrics, renewal,
    },
    pki::KeyFiles,
    server::PKI,
};

/// The default agent directory.
pub(super) const DIR: &str = "/var/lib/mainstay/agent";

const PID: &str = "agent.pid";

/// Run the agent on this node
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Agent directory: keys, desired state from the servers, and pod files
    #[arg(long, default_value = DIR, global = true)]
    dir: PathBuf,
    /// Run in the background, and return once the agent is ready
    #[arg(long, global = true)]
    detach: bool,
    #[command(subcommand)]
    subcommand: Option<AgentSubcommand>,
}

#[derive(clap::Subcommand, Debug)]
enum AgentSubcommand {
    /// Join a cluster as a node and run the agent; a node of a lost cluster keeps its containers
    Join {
        /// Address and port of any server in the cluster
        server: String,
        /// Join token from `mainstay init` or `mainstay token create`
        #[arg(long, required_unless_present = "check")]
        token: Option<String>,
        /// Hash of the CA key, printed with the token
        #[arg(
            long,
            visible_alias = "discovery-token-ca-cert-hash",
            required_unless_present = "check"
        )]
        ca_hash: Option<String>,
        /// Name of the node. Defaults to the hostname
        #[arg(long)]
        node: Option<String>,
        /// Replace the existing node with this name, after its host was lost or reinstalled
        #[arg(long)]
        replace: bool,
        /// IP address of the node
        #[arg(long)]
        address: Option<IpAddr>,
        /// Path of the Docker socket
        #[arg(long)]
        docker: Option<PathBuf>,
        /// Configuration file; flags override it
        #[arg(long)]
        config: Option<PathBuf>,
        /// Only run the preflight checks and report what to fix
        #[arg(long)]
        check: bool,
        /// Join even if the preflight checks fail, for example while Docker is still being
        /// installed
        #[arg(long, conflicts_with = "check")]
        ignore_preflight_errors: bool,
    },
    /// Stop the agent running in the directory; its containers keep running unless --clean is given
    Stop {
        /// Also remove the containers, network, rules and directory, except for the data of PVCs
        #[arg(long)]
        clean: bool,
    },
}

pub(crate) fn run(command: &Command) -> Result<(), Error> {
    let dir = std::path::absolute(&command.dir).map_err(|e| Error::yours(e.to_string()))?;
    match &command.subcommand {
        Some(AgentSubcommand::Stop { clean }) => return stop(&dir, *clean),
        Some(AgentSubcommand::Join {
            server,
            token,
            ca_hash,
            node,
            replace,
            address,
            docker,
            config,
            check,
            ignore_preflight_errors,
        }) => {
            let (token, ca_hash) =
                (token.as_deref().unwrap_or_default(), ca_hash.as_deref().unwrap_or_default());
            let before = if *check { None } else { PreviousNode::find(&dir, ca_hash)? };
            let mut own = match (config, &before) {
                (Some(path), _) => read_config(path)?,
                (None, Some(before)) => before.config()?,
                (None, None) => AgentConfig::default(),
            };
            own.node = node.clone().or(own.node);
            before.iter().try_for_each(|before| before.check_name(&own))?;
            own.address = address.or(own.address);
            own.docker = docker.clone().or(own.docker);
            if own.servers.is_empty() {
                own.servers = vec![server.clone()];
            }
            if *check {
                return machine::runtime()?.block_on(super::preflight::report(&dir, server, &own));
            }
            if !ignore_preflight_errors {
                super::preflight::require(&dir, &own)?;
            }
            let credentials = JoinCredentials { server, token, ca_hash };
            machine::runtime()?.block_on(join_cluster(&dir, credentials, *replace, own))?;
        }
        None => {}
    }
    if command.detach {
        return detach(&dir);
    }
    crate::cli::daemon::log::start();
    machine::runtime()?.block_on(serve(&dir))
}

/// Joins the cluster that was just created on this host, and starts the agent in the background.
/// At `loopback`, it reaches the server even after the host's address has changed.
pub(super) fn join_locally(
    dir: &Path,
    config: AgentConfig,
    parts: &JoinParts,
    loopback: Option<std::net::SocketAddr>,
) -> Result<(), Error> {
    let JoinParts { server, token, ca_hash, .. } = parts;
    let servers =
        std::iter::once(server.clone()).chain(loopback.map(|at| at.to_string())).collect();
    let config = AgentConfig { servers, ..config };
    let credentials = JoinCredentials { server, token, ca_hash };
    machine::runtime()?.block_on(join_cluster(dir, credentials, false, config))?;
    detach(dir)
}

fn detach(dir: &Path) -> Result<(), Error> {
    // The agent itself reports a configuration that cannot be read.
    if let Ok(config) = read_config(&dir.join(CONFIG)) {
        let _progress = Progress::begin("waiting for Docker");
        docker_wait::wait(&docker_socket(&config), docker_wait::PATIENCE)?;
    }
    let args: Vec<OsString> = vec!["agent".into(), "--dir".into(), dir.into()];
    background::detach(dir, "agent.log", &args)
}

async fn serve(dir: &Path) -> Result<(), Error> {
    let config = read_config(&dir.join(CONFIG))?;
    host::create_private_dir(dir)?;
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
    let (options, moved) = (options(dir, &config, address)?, moved_address(&config, address));
    // The agent keeps running while pods terminate during host shutdown.
    let agent = tokio::select! {
        started = Agent::start(options, metrics::kubelet::pages, CancellationToken::new()) => started,
        () = terminated.cancelled() => return Ok(()),
    };
    let agent = agent.map_err(|error| Error::ours(format!("{:#}", anyhow::Error::from(error))))?;
    for Finding { says, fix, .. } in preflight(dir, &config, Vec::new(), None).await {
        tracing::warn!(event = "machine", fix, "{says}");
    }
    let address = listener.local_addr().unwrap_or(config.metrics);
    let serving = supervisor::spawn(metrics::agent::serve(listener, agent.vitals(), stop.clone()));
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
        () = renewal::run(dir, &agent) => {}
        address = moved => {
            tracing::warn!(event = "address changed", %address, "restarting the agent");
            agent.stop().await;
            return Err(background::restart("agent", dir));
        }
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

async fn join_cluster(
    dir: &Path,
    credentials: JoinCredentials<'_>,
    replace: bool,
    config: AgentConfig,
) -> Result<(), Error> {
    let progress = Progress::begin(&format!("joining the cluster at {}", credentials.server));
    let node = join::node::join(dir, credentials, replace, config).await?;
    drop(progress);
    output::say(&format!(
        "this host has joined the cluster as node {node}; on a server, `kubectl get nodes` shows when it is ready"
    ));
    Ok(())
}

/// A machine that is a node of another cluster and may join a new one. Its containers stay until
/// the new cluster has decided which of them to keep.
struct PreviousNode {
    dir: PathBuf,
    /// Held until the machine has joined the new cluster.
    _pid: PidFile,
}

impl PreviousNode {
    /// Finds a node of another cluster in a directory, if there is one. Fails if the node already
    /// belongs to the requested cluster or its agent is running.
    fn find(dir: &Path, ca_hash: &str) -> Result<Option<Self>, Error> {
        let keys = KeyFiles::new(dir.join(PKI));
        if !keys.has("node") {
            return Ok(None);
        }
        if keys.accepts(ca_hash).unwrap_or_default() {
            let text = format!("{} already belongs to this cluster", dir.display());
            return Err(Error::yours(text).hint("start its agent with `mainstay agent`"));
        }
        let pid = PidFile::take(dir, PID).map_err(|e| {
            e.hint("stop it with `mainstay agent stop`; its containers keep running")
        })?;
        Ok(Some(Self { dir: dir.to_owned(), _pid: pid }))
    }

    /// The configuration of the node, without the old cluster's servers.
    fn config(&self) -> Result<AgentConfig, Error> {
        Ok(AgentConfig { servers: Vec::new(), ..read_config(&self.dir.join(CONFIG))? })
    }

    /// The containers belong to the pods of one node, so the machine must keep the name of that
    /// node.
    fn check_name(&self, config: &AgentConfig) -> Result<(), Error> {
        let (was, is) = (node_name(&self.config()?)?, node_name(config)?);
        if was == is {
            return Ok(());
        }
        let text = format!("{} belongs to node {was} and cannot join as {is}", self.dir.display());
        let hint = format!(
            "join with --node {was}, or first remove its containers with `mainstay agent stop --clean`"
        );
        Err(Error::yours(text).hint(hint))
    }
}

fn stop(dir: &Path, clean: bool) -> Result<(), Error> {
    let ran = background::stop(dir, PID)?;
    if !clean {
        let none = || Error::no(format!("no agent is running in {}", dir.display()));
        return if ran { Ok(()) } else { Err(none()) };
    }
    // A directory with a missing or invalid configuration is cleaned using the default
    // configuration.
    let config = read_config(&dir.join(CONFIG)).unwrap_or_default();
    // Nothing that is removed depends on the address.
    let options = options(dir, &config, Ipv4Addr::LOCALHOST.into())?;
    let problems = machine::runtime()?.block_on(agent::clean(&options, agent::ClaimData::Keep));
    if options.replication_logs().exists() {
        let logs = options.replication_logs();
        eprintln!(
            "{} still contains the logs of replicated Services; delete it if they are no longer needed",
            logs.display()
        );
    }
    let kept = options.claim_count().unwrap_or_default();
    if kept > 0 {
        eprintln!(
            "{} still contains the data of {} PVCs, which a cluster will find again when this host joins it; \
             delete the directory if the data is no longer needed",
            dir.join("volumes").display(),
            kept
        );
    }
    match problems.is_empty() {
        true => Ok(()),
        false => Err(Error::ours(format!("cleanup failed:\n{}", problems.join("\n")))),
    }
}

/// Reads an agent's configuration; an unknown field is an error with its line.
pub(super) fn read_config(path: &Path) -> Result<AgentConfig, Error> {
    let wrong = |e: String| Error::yours(format!("{}: {e}", path.display()));
    let bytes = fs::read(path).map_err(|e| {
        wrong(e.to_string()).hint("run `mainstay agent join` to join this host to a cluster")
    })?;
    read_yaml(&bytes).map_err(wrong)
}
