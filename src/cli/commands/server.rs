//! `mainstay server`: one control-plane replica.

use std::{
    ffi::OsString,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{dev::Endpoints, kubeconfig, members};
use crate::{
    cli::{
        Common, Error, Format,
        client::access::{Access, KubeconfigArgs},
        daemon::{background, background::PidFile, machine, server_pages},
        output,
        output::progress::Progress,
    },
    config::{ServerConfig, read_yaml},
    daemon::{
        address, host,
        join::{self, JoinCredentials},
        server_address::ServerAddress,
        server_files::{CONFIG, SETUP, advertised, read_json, remove},
    },
    pki::KeyFiles,
    server::{PKI, Server, Setup, check_settings},
};

const PID: &str = "server.pid";

/// Seconds that a server may take until it knows a leader.
const READY_SECONDS_MAX: u64 = 60;

/// Run a control-plane server
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Server directory: keys, Raft log and Git mirror
    #[arg(long, env = "MAINSTAY_DIR", global = true)]
    dir: Option<PathBuf>,
    /// Run in the background, and return once the server is ready
    #[arg(long, global = true)]
    detach: bool,
    /// Start once from a damaged Raft log that no other server can repair, without its lost
    /// entries. Acknowledged writes may be lost
    #[arg(long)]
    accept_loss: bool,
    #[command(subcommand)]
    subcommand: Option<ServerSubcommand>,
}

#[derive(clap::Subcommand, Debug)]
enum ServerSubcommand {
    /// Join a cluster as a server and run it
    Join {
        /// Address and port of any server in the cluster
        server: String,
        /// Join token from `mainstay token create --for server`
        #[arg(long)]
        token: String,
        /// Hash of the CA key, printed with the token
        #[arg(long, visible_alias = "discovery-token-ca-cert-hash")]
        ca_hash: String,
        /// Address and port that other hosts use to reach this server
        #[arg(long)]
        advertise: Option<SocketAddr>,
        /// Configuration file. If it omits the source or cluster-wide settings, they are taken from
        /// the cluster
        #[arg(long)]
        config: Option<PathBuf>,
        /// Replace this lost server, given by its address or ID as shown by `mainstay server list`
        #[arg(long, value_name = "SERVER")]
        replace: Option<String>,
    },
    /// Stop the server running in the directory
    Stop,
    /// List the servers, their states, and how many more failures the cluster can tolerate
    List {
        #[command(flatten)]
        kubeconfig: KubeconfigArgs,
        /// Output format
        #[arg(short, long, value_enum, default_value = "text")]
        output: Format,
    },
    /// Remove a lost server from the cluster
    Remove {
        /// Address or ID of the server, as shown by `mainstay server list`
        server: String,
        #[command(flatten)]
        kubeconfig: KubeconfigArgs,
        /// Output format
        #[arg(short, long, value_enum, default_value = "text")]
        output: Format,
    },
}

pub(crate) fn run(command: &Command) -> Result<(), Error> {
    let dir = crate::cli::directories::of_server(command.dir.as_deref())?;
    match &command.subcommand {
        Some(ServerSubcommand::Stop) => {
            return match background::stop(&dir, PID)? {
                true => Ok(()),
                false => Err(Error::no(format!("no server is running in {}", dir.display()))),
            };
        }
        Some(ServerSubcommand::List { kubeconfig, output }) => {
            let access = Access { dir: command.dir.clone(), kubeconfig: kubeconfig.clone() };
            let common = Common { access, output: *output };
            return machine::runtime()?.block_on(members::list(&common));
        }
        Some(ServerSubcommand::Remove { server, kubeconfig, output }) => {
            let access = Access { dir: command.dir.clone(), kubeconfig: kubeconfig.clone() };
            let common = Common { access, output: *output };
            return machine::runtime()?.block_on(members::remove(&common, server));
        }
        Some(ServerSubcommand::Join { server, token, ca_hash, advertise, config, replace }) => {
            let mut own = match config {
                Some(path) => read_config(path)?,
                None => ServerConfig::default(),
            };
            advertise_at(&mut own, *advertise, config.is_some());
            let credentials = JoinCredentials { server, token, ca_hash };
            machine::runtime()?.block_on(join_cluster(&dir, credentials, replace.clone(), own))?;
        }
        None => {}
    }
    if command.detach {
        let mut args: Vec<OsString> = vec!["server".into(), "--dir".into(), dir.clone().into()];
        if command.accept_loss {
            args.push("--accept-loss".into());
        }
        return background::detach(&dir, "server.log", &args);
    }
    crate::cli::daemon::log::start();
    machine::runtime()?.block_on(serve(&dir, command.accept_loss))
}

/// Runs the server in a directory until the process receives a termination signal.
pub(crate) fn foreground(dir: &Path) -> Result<(), Error> {
    crate::cli::daemon::log::start();
    machine::runtime()?.block_on(serve(dir, false))
}

async fn serve(dir: &Path, accept_loss: bool) -> Result<(), Error> {
    let mut config = read_config(&dir.join(CONFIG))?;
    host::create_private_dir(dir)?;
    config.accept_loss = accept_loss;
    let address = ServerAddress::find(dir, advertised(&config));
    config.advertise = config.advertise.and(Some(address.current));
    config.listen = address::listen_for(advertised(&config).ip(), config.listen);
    let setup: Option<Setup> = read_json(&dir.join(SETUP))?;
    let _pid = PidFile::take(dir, PID)?;
    let terminated = machine::terminated().map_err(|e| Error::ours(e.to_string()))?;
    let ours = |e: crate::server::Error| Error::ours(format!("{:#}", anyhow::Error::from(e)));
    if accept_loss {
        crate::server::accept_loss(dir, &config).await.map_err(ours)?;
    }
    let mut server = Server::start(dir, &config, setup).await.map_err(ours)?;
    let facts = machine::facts(advertised(&config)).map_err(|e| Error::ours(format!("{e:#}")))?;
    server.show(machine::of_server(&facts), server_pages::pages(&facts));
    remove(&dir.join(SETUP))?;
    let ready = async {
        join::server::become_member(dir, &config, &server).await?;
        let mut roles = server.store().roles();
        let led = roles.wait_for(|role| role.leader.is_some());
        let limit = Duration::from_secs(READY_SECONDS_MAX);
        match tokio::time::timeout(limit, led).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::ours("Raft has stopped; see the log above")),
            Err(_) => {
                tracing::warn!(event = "no leader yet", seconds = READY_SECONDS_MAX);
                Ok(())
            }
        }
    };
    let ready = tokio::select! {
        ready = ready => ready,
        () = terminated.clone().cancelled_owned() => Ok(()),
    };
    if let Err(error) = ready {
        server.stop().await;
        return Err(error);
    }
    let endpoints = Endpoints {
        api: format!("https://{}", reachable(server.api)),
        metrics: format!("http://{}/metrics", server.metrics),
        ..Endpoints::default()
    };
    let (own, renewals) = (format!("https://{}", advertised(&config)), server.renewals());
    kubeconfig::write_admin(dir, &own)?;
    let text = serde_json::to_string(&endpoints).map_err(|e| Error::ours(e.to_string()))?;
    machine::write(&dir.join("endpoints.json"), text.as_bytes())?;
    output::write(format!("{text}\n").as_bytes())?;
    tokio::select! {
        () = terminated.cancelled_owned() => {}
        why = server.failed() => {
            server.stop().await;
            return Err(Error::ours(why));
        }
        () = kubeconfig::renew_admin(dir, &own, renewals) => {}
        () = address.moved() => {
            server.stop().await;
            return Err(background::restart("server", dir));
        }
    }
    tracing::info!(event = "stopping");
    server.stop().await;
    Ok(())
}

/// The address for clients on this machine: loopback instead of a wildcard.
pub(crate) fn reachable(address: SocketAddr) -> SocketAddr {
    match address.ip().is_unspecified() {
        true => SocketAddr::from(([127, 0, 0, 1], address.port())),
        false => address,
    }
}

async fn join_cluster(
    dir: &Path,
    credentials: JoinCredentials<'_>,
    replaces: Option<String>,
    config: ServerConfig,
) -> Result<(), Error> {
    let keys = KeyFiles::new(dir.join(PKI));
    if keys.has("server") {
        let text = format!("{} already belongs to a cluster", dir.display());
        return Err(Error::yours(text).hint("start its server with `mainstay server`"));
    }
    // Before the token is used up.
    check_settings(&config).map_err(|e| Error::yours(format!("{:#}", anyhow::Error::from(e))))?;
    let progress = Progress::begin(&format!("joining the cluster at {}", credentials.server));
    let warnings = join::server::join(dir, credentials, replaces, config).await?;
    drop(progress);
    warnings.iter().for_each(|warning| output::say(&format!("warning: {warning}")));
    Ok(())
}

/// Sets the address at which others reach the server. The server also listens on the port of this
/// address when no configuration file names another port.
///
/// An address that this machine does not have belongs to a proxy or router that forwards
/// connections: then only the user knows the port that the connections are forwarded to.
pub(crate) fn advertise_at(
    config: &mut ServerConfig,
    at: Option<SocketAddr>,
    has_config_file: bool,
) {
    let Some(at) = at else { return };
    config.advertise = Some(at);
    if at.port() == 0 || at.port() == config.listen.port() {
        return;
    }
    let is_ours = std::net::TcpListener::bind((at.ip(), 0)).is_ok();
    if is_ours && !has_config_file {
        config.listen.set_port(at.port());
        return;
    }
    output::say(&format!(
        "the server listens on port {} but advertises {at}; set `listen` in {CONFIG} unless a proxy forwards the \
         connections",
        config.listen.port()
    ));
}

/// Reads a server's configuration; an unknown field is an error with its line.
pub(crate) fn read_config(path: &Path) -> Result<ServerConfig, Error> {
    let wrong = |e: String| Error::yours(format!("{}: {e}", path.display()));
    let bytes = fs::read(path).map_err(|e| {
        wrong(e.to_string())
            .hint("create a cluster with `mainstay init`, or join one with `mainstay server join`")
    })?;
    read_yaml(&bytes).map_err(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A kubeconfig must not point to a port that no server listens on.
    #[test]
    fn listen_port_defaults_to_the_local_advertise_port() {
        let port = |at: &str, has_config_file: bool| {
            let mut config = ServerConfig::default();
            advertise_at(&mut config, Some(at.parse().unwrap()), has_config_file);
            assert_eq!(config.advertise.unwrap().to_string(), at);
            config.listen.port()
        };
        assert_eq!(port("127.0.0.1:17443", false), 17443);
        assert_eq!(port("127.0.0.1:17443", true), 6443, "the file says where it listens");
        assert_eq!(port("192.0.2.1:443", false), 6443, "somebody else passes connections on");
        assert_eq!(port("127.0.0.1:0", false), 6443);
    }
}
