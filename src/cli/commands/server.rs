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
        daemon::{background, background::PidFile, machine, server_pages},
        output,
        output::progress::Progress,
    },
    config::{ServerConfig, read_yaml},
    daemon::{
        address, host,
        join::{self, JoinCredentials},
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
    /// Folder of the server: keys, log, mirror
    #[arg(long, env = "MAINSTAY_DIR", global = true)]
    dir: Option<PathBuf>,
    /// Return when the server is ready and leave it running
    #[arg(long, global = true)]
    detach: bool,
    /// Start once on a damaged log that no other server can repair, without its lost entries:
    /// acknowledged writes may be gone
    #[arg(long)]
    accept_loss: bool,
    #[command(subcommand)]
    subcommand: Option<ServerSubcommand>,
}

#[derive(clap::Subcommand, Debug)]
enum ServerSubcommand {
    /// Join the servers of a cluster and run
    Join {
        /// Address and port of a server of the cluster
        server: String,
        /// Token that `mainstay token create --for server` printed
        #[arg(long)]
        token: String,
        /// Hash of the CA's key, printed with the token
        #[arg(long)]
        ca_hash: String,
        /// Address and port that others dial to reach this server
        #[arg(long)]
        advertise: Option<SocketAddr>,
        /// Configuration file; the source and the cluster-wide settings that it omits are taken
        /// from the cluster
        #[arg(long)]
        config: Option<PathBuf>,
        /// Take the place of this lost server: its address or id, as `mainstay server list` prints
        /// them
        #[arg(long, value_name = "SERVER")]
        replace: Option<String>,
    },
    /// Stop the server that runs in the folder
    Stop,
    /// List the servers with their states, and how many more may be lost
    List {
        /// Format of the output
        #[arg(short, long, value_enum, default_value = "text")]
        output: Format,
    },
    /// Remove a lost server from the cluster
    Remove {
        /// Address or id of the server, as `mainstay server list` prints them
        server: String,
        /// Format of the output
        #[arg(short, long, value_enum, default_value = "text")]
        output: Format,
    },
}

pub(crate) fn run(command: &Command) -> Result<(), Error> {
    let dir = crate::cli::cluster_dir(command.dir.as_deref())?;
    match &command.subcommand {
        Some(ServerSubcommand::Stop) => {
            return match background::stop(&dir, PID)? {
                true => Ok(()),
                false => Err(Error::no(format!("no server runs in {}", dir.display()))),
            };
        }
        Some(ServerSubcommand::List { output }) => {
            let common = Common { dir: Some(dir), output: *output };
            return machine::runtime()?.block_on(members::list(&common));
        }
        Some(ServerSubcommand::Remove { server, output }) => {
            let common = Common { dir: Some(dir), output: *output };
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

/// Runs the server of a folder until the process is asked to end.
pub(crate) fn foreground(dir: &Path) -> Result<(), Error> {
    crate::cli::daemon::log::start();
    machine::runtime()?.block_on(serve(dir, false))
}

async fn serve(dir: &Path, accept_loss: bool) -> Result<(), Error> {
    let mut config = read_config(&dir.join(CONFIG))?;
    host::create_private_dir(dir)?;
    config.accept_loss = accept_loss;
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
            Ok(Err(_)) => Err(Error::ours("the log has stopped; see the lines above")),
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
        let text = format!("{} belongs to a cluster already", dir.display());
        return Err(Error::yours(text).hint("start its server with `mainstay server`"));
    }
    // Before the token is used up.
    check_settings(&config).map_err(|e| Error::yours(format!("{:#}", anyhow::Error::from(e))))?;
    let progress = Progress::begin(&format!("joining at {}", credentials.server));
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
        "the server listens on port {} and says that it is reached at {at}: set `listen` in \
         {CONFIG} when nothing passes connections on",
        config.listen.port()
    ));
}

/// Reads a server's configuration; an unknown field is an error with its line.
pub(crate) fn read_config(path: &Path) -> Result<ServerConfig, Error> {
    let wrong = |e: String| Error::yours(format!("{}: {e}", path.display()));
    let bytes = fs::read(path).map_err(|e| {
        wrong(e.to_string())
            .hint("`mainstay init` begins a cluster, `mainstay server join` joins one")
    })?;
    read_yaml(&bytes).map_err(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What must not happen: a kubeconfig with a port on which no server listens.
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
