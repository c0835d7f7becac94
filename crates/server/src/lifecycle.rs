//! Starts and stops a server.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use axum::Router;
use config::ServerConfig;
use controllers::cluster::server_node::ServerMachine;
use futures_util::future::BoxFuture;
use pki::KeyFiles;
use state::Command;
use supervisor::CriticalTasks;
use tokio::{net::TcpListener, sync::watch};
use tokio_util::sync::CancellationToken;

use crate::{
    Error, PKI, Store, backup, certificates::renew::Keyring, components::Components,
    configuration::log::advertised, http, leader_tasks, leader_tasks::presence::NodePages,
    membership,
};

/// Seconds that loops get to stop.
const STOP_SECONDS_MAX: u64 = 10;

/// Seconds for which a stopping server tries to transfer leadership: longer than a transfer takes,
/// but no longer than the other servers need to detect a lost leader.
const HAND_OVER_SECONDS_MAX: u64 = 2;

/// A running server.
pub struct Server {
    store: Store,
    /// The address of the API.
    pub api: SocketAddr,
    /// The address of the metrics.
    pub metrics: SocketAddr,
    stop: CancellationToken,
    loops: CriticalTasks,
    /// The reason why this server must no longer serve its state, if any.
    wrong: watch::Receiver<Option<String>>,
    pages: NodePages,
    renewals: watch::Receiver<Arc<rustls::ServerConfig>>,
}

/// The first objects and settings of a new cluster.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Setup {
    /// The commands to propose when the log has a leader: ranges, tokens.
    pub commands: Vec<Command>,
}

impl Server {
    /// Starts the server whose keys and log are in `dir`. If the log has no cluster yet, `setup`
    /// creates one.
    ///
    /// The body of an `async fn` is compiled where it is awaited, with all that it awaits. Behind a
    /// box, the server is compiled once, in this crate.
    #[inline(never)]
    pub fn start<'a>(
        dir: &'a Path,
        config: &'a ServerConfig,
        setup: Option<Setup>,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(Self::open(dir, config, setup))
    }

    async fn open(dir: &Path, config: &ServerConfig, setup: Option<Setup>) -> Result<Self, Error> {
        backup::resume::finish(dir)?;
        let host = config.advertise.map(|address| address.ip().to_string());
        let names = config.names.iter().cloned().chain(host).collect();
        let keyring = Keyring::open(KeyFiles::new(dir.join(PKI)), names)?;
        let listener = bind(config.listen).await?;
        let metrics_listener = bind(config.metrics).await?;
        let api = local(&listener, config.listen)?;
        let metrics = local(&metrics_listener, config.metrics)?;
        let address = advertised(config, api);

        let stop = CancellationToken::new();
        let parts = Components::open(dir, config, &keyring, address, &stop).await?;
        let (store, pages) = (parts.backend.store.clone(), parts.backend.pages.clone());
        let (services, plain_router) = parts.routes(config)?;
        let renewals = keyring.listener();

        // The other servers must reach this one before the cluster can be set up.
        let mut loops = CriticalTasks::default();
        loops.spawn(http::listen::serve(listener, keyring.listener(), services, stop.clone()));
        loops.spawn(keyring.run(store.views(), stop.clone()));
        loops.spawn(plain(metrics_listener, plain_router, stop.clone()));
        set_up(&store, config, setup).await?;
        parts.spawn(&mut loops, config, address, &stop);
        let (diverged, wrong) = watch::channel(None);
        loops.spawn(membership::consistency::run(store.node().clone(), diverged, stop.clone()));
        Ok(Self { store, api, metrics, stop, loops, wrong, pages, renewals })
    }

    /// The Raft log and the Views.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Lists this server as a node while it runs, and its components as pods. `pages` are the
    /// endpoints that an agent on this host would serve.
    pub fn show(&mut self, machine: ServerMachine, pages: Router) {
        self.pages.get_or_init(|| pages);
        self.loops.spawn(leader_tasks::presence::run(
            self.store.clone(),
            machine,
            self.stop.clone(),
        ));
    }

    /// Changes whenever keys or certificates in the server's data directory are replaced.
    pub fn renewals(&self) -> watch::Receiver<Arc<rustls::ServerConfig>> {
        self.renewals.clone()
    }

    /// Waits until the server must stop serving, such as after a disk error or when its state
    /// diverges from the others, and returns the reason; the process should then exit.
    pub async fn failed(&self) -> String {
        let mut wrong = self.wrong.clone();
        let differs = async {
            match wrong.wait_for(Option::is_some).await {
                Ok(why) => why.clone().unwrap_or_default(),
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            why = self.store.node().stopped() => format!("the Raft log has stopped: {why}"),
            why = differs => why,
        }
    }

    /// Transfers leadership, stops every loop and closes the Raft log. No acknowledged write is
    /// lost.
    pub async fn stop(mut self) {
        self.hand_over().await;
        self.stop.cancel();
        let ended = self.loops.join_all();
        if tokio::time::timeout(Duration::from_secs(STOP_SECONDS_MAX), ended).await.is_err() {
            tracing::warn!(
                event = "loops did not end",
                seconds = STOP_SECONDS_MAX,
                "background tasks did not stop in time; aborting them"
            );
            self.loops.abort_all();
        }
        if let Err(error) = self.store.node().shutdown().await {
            tracing::warn!(
                event = "log not closed", %error,
                "cannot close the Raft log cleanly; continuing the shutdown"
            );
        }
    }

    async fn hand_over(&self) {
        let limit = Duration::from_secs(HAND_OVER_SECONDS_MAX);
        match tokio::time::timeout(limit, self.store.node().step_down()).await {
            Ok(Ok(None)) => {}
            Ok(Ok(Some(to))) => tracing::info!(
                event = "lead handed over",
                to,
                "transferred leadership to another server"
            ),
            Ok(Err(error)) => tracing::warn!(
                event = "lead not handed over", %error,
                "cannot transfer leadership; the remaining servers must elect a leader"
            ),
            Err(_) => tracing::warn!(
                event = "lead not handed over in time",
                "the leadership transfer timed out; the remaining servers must elect a leader"
            ),
        }
    }
}

/// Creates a cluster when `setup` asks for one, or completes an interrupted creation, where the log
/// exists but has no settings of the cluster yet.
async fn set_up(store: &Store, config: &ServerConfig, setup: Option<Setup>) -> Result<(), Error> {
    let node = store.node();
    let has_started_here = node.is_initialized().await?;
    if store.view().config().is_some() || !has_started_here && setup.is_none() {
        return Ok(());
    }
    if !has_started_here {
        node.init_single().await?;
    } else if store.members().len() > 1 {
        // The other servers have the settings.
        return Ok(());
    }
    // The entries of the log are visible once the log has a leader.
    if let Err(error) = store.barrier().await {
        tracing::warn!(
            event = "cluster not set up yet", %error,
            "cannot initialize the cluster without a Raft leader; check earlier errors"
        );
        return setup.map_or(Ok(()), |_| Err(raft::ProposeError::Uncertain.into()));
    }
    if store.view().config().is_some() {
        return Ok(());
    }
    let commands = match setup {
        Some(setup) => setup.commands,
        None => {
            let id = format!("{:016x}", rand::random::<u64>());
            vec![Command::Configure(config.network.cluster(&id).map_err(Error::Config)?)]
        }
    };
    if has_started_here {
        tracing::warn!(event = "cluster set up", "the first start had been interrupted");
    }
    store.propose(commands).await?;
    Ok(())
}

async fn bind(address: SocketAddr) -> Result<TcpListener, Error> {
    TcpListener::bind(address).await.map_err(|cause| Error::Listen { address, cause })
}

fn local(listener: &TcpListener, address: SocketAddr) -> Result<SocketAddr, Error> {
    listener.local_addr().map_err(|cause| Error::Listen { address, cause })
}

/// Serves HTTP without TLS until `stop`, for metrics on loopback.
async fn plain(listener: TcpListener, router: axum::Router, stop: CancellationToken) {
    let served = axum::serve(listener, router).with_graceful_shutdown(stop.cancelled_owned());
    if let Err(error) = served.await {
        tracing::warn!(
            event = "metrics listener ended", %error,
            "the metrics listener exited; restart the process to serve metrics again"
        );
    }
}
