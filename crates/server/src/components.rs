//! Builds the components of a server, and connects them to its routes and background tasks.

use std::{net::SocketAddr, path::Path, sync::Arc};

use axum::Router;
use config::ServerConfig;
use git::Mirror;
use gitops::{Opener, Previewer, SourceSync, Sources};
use raft::{RaftNode, TlsDial};
use state::MAIN_SOURCE;
use supervisor::CriticalTasks;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    Error, Store,
    backend::Backend,
    certificates::{
        renew::Keyring,
        rotation::{self, Latecomers, Rotations},
        signer,
    },
    configuration::{api, controllers::timing, log::raft_config, source},
    extension_client::ExtensionClient,
    http::{forward, listen::Services},
    leader_tasks::{
        aggregation, canaries, controller_manager::SharedAgents, dispatch::Dispatch, ipv6,
        presence::NodePages,
    },
    membership::{
        join::{self, Joins},
        members,
        silence::{ImpairedServers, ReachabilityCache},
    },
    nudge::SyncTrigger,
    settings::{self, Settings},
    state_machine::StateMachine,
};

/// The components of a server whose background tasks have not started yet.
pub(crate) struct Components {
    pub(crate) backend: Arc<Backend>,
    rotations: Rotations,
    reports: SharedAgents,
    catalog: watch::Sender<Arc<apiserver::Catalog>>,
}

impl Components {
    /// Opens the settings, the Raft log and the mirror in `dir`. `address` is where other servers
    /// reach this one.
    pub(crate) async fn open(
        dir: &Path,
        config: &ServerConfig,
        keyring: &Keyring,
        address: SocketAddr,
        stop: &CancellationToken,
    ) -> Result<Self, Error> {
        let settings = Arc::new(Settings::open(dir, config)?);
        let (store, mirror) = open_storage(dir, config, keyring, &settings, address).await?;
        let timing = timing(&settings.active().config.timing);
        let (keys, reports) = (keyring.keys(), SharedAgents::default());
        let opener = Opener::new(store.shared(), Arc::new(source::age_keys(&config.source)?));
        let (spec, signers) = (source::spec(&config.source), source::signers(&config.source)?);
        let helm = gitops::Helm::new(config.source.helm_binary.clone());
        let main_source =
            SourceSync::new(store.shared(), mirror.clone(), MAIN_SOURCE, spec, signers)
                .with_keyring(opener.keyring())
                .with_helm(helm.clone())
                .with_recovery_record(
                    config.source.recovery_record.or(config.source.status_branch).unwrap_or(true),
                )
                .with_node_return_seconds(timing.node_return_seconds)
                .with_fetch_seconds(config.source.fetch_seconds);
        let agents = Dispatch::new(
            store.clone(),
            reports.clone(),
            timing.node_return_seconds,
            opener.clone(),
            keys.clone(),
            stop.clone(),
        );
        let nudge = SyncTrigger {
            store: store.clone(),
            main: main_source.nudge(),
            branches: Arc::default(),
            sources: Arc::new(Sources::new(
                store.shared(),
                dir,
                mirror.remote(),
                opener.clone(),
                helm,
            )),
            notification: Arc::default(),
        };
        let rotations = Rotations {
            store: store.clone(),
            agents: agents.clone(),
            keys: keys.clone(),
            latecomers: Latecomers::default(),
        };
        let catalog = watch::Sender::default();
        let backend = Arc::new(Backend {
            extensions: ExtensionClient { store: store.clone(), keys: keys.clone() },
            catalog: catalog.subscribe(),
            pages: NodePages::default(),
            history: Default::default(),
            nudge,
            store,
            leader_silence: ReachabilityCache::default(),
            impaired: ImpairedServers::default(),
            main_source: Arc::new(main_source),
            mirror,
            agents,
            opener,
            status_writes: Arc::default(),
            notices: Arc::default(),
            drives: Arc::default(),
            hook_secret: source::hook_secret(&config.source)?,
            agent_tls: keyring.agents(),
            audit: api::audit(&config.audit)?,
            settings,
            keys,
        });
        Ok(Self { backend, rotations, reports, catalog })
    }

    /// The services of the port with TLS, and the routes of the metrics port.
    pub(crate) fn routes(&self, config: &ServerConfig) -> Result<(Services, Router), Error> {
        let Backend { store, agents, keys, settings, main_source, nudge, pages, .. } =
            &*self.backend;
        let joins = Joins {
            store: store.clone(),
            agents: agents.clone(),
            keys: keys.clone(),
            source: config.source.clone(),
            age_key: source::age_text(&config.source)?,
            settings: settings.clone(),
            redeeming: tokio::sync::Mutex::default(),
        };
        let apiserver::Routers { tls, plain } = apiserver::routers(self.backend.clone());
        let forwarded = forward::router(store.clone(), main_source.clone(), nudge.clone())
            .merge(forward::pages(pages.clone()))
            .merge(crate::http::programmed::router(agents.clone()))
            .merge(settings::sync::router(settings.clone()));
        let audited = join::router(Arc::new(joins)).merge(rotation::router(self.rotations.clone()));
        let services = Services {
            store: store.clone(),
            http: tls.merge_recorded(audited).merge(forwarded),
            agents: agents.clone(),
            servers: store.node().clone(),
            keys: keys.clone(),
            latecomers: self.rotations.latecomers.clone(),
        };
        Ok((services, plain))
    }

    /// Spawns the background tasks that need a cluster.
    pub(crate) fn spawn(
        self,
        loops: &mut CriticalTasks,
        config: &ServerConfig,
        address: SocketAddr,
        stop: &CancellationToken,
    ) {
        let Backend { store, keys, extensions, main_source, nudge, .. } = &*self.backend;
        match config.network.cluster("").map(|network| network.ipv6) {
            Ok(Some(ranges)) => loops.spawn(ipv6::run(store.clone(), ranges, stop.clone())),
            Ok(None) => {}
            // The cluster keeps the ranges that it has.
            Err(why) => tracing::warn!(
                event = "settings not used",
                why,
                "invalid network settings; the cluster keeps its current address ranges"
            ),
        }
        if config.advertise.is_some() {
            let announce = members::announce_address(store.clone(), address);
            let announce = stop.clone().run_until_cancelled_owned(announce);
            loops.spawn(async { announce.await.unwrap_or_default() });
        }
        settings::tasks::spawn(loops, &self.backend, self.reports, address, stop);
        let recording =
            stop.clone().run_until_cancelled_owned(crate::graphs::record(self.backend.clone()));
        loops.spawn(async { recording.await.unwrap_or_default() });
        let observing = stop.clone().run_until_cancelled_owned(canaries::run(self.backend.clone()));
        loops.spawn(async { observing.await.unwrap_or_default() });
        loops.spawn(signer::run(store.clone(), keys.clone(), stop.clone()));
        loops.spawn(aggregation::run(extensions.clone(), self.catalog, stop.clone()));
        loops.spawn(self.rotations.run(stop.clone()));
        loops.spawn(Previewer::new(main_source.clone()).run(nudge.branches.clone(), stop.clone()));
        loops.spawn(main_source.clone().run(stop.clone()));
        let (sources, stop) = (nudge.sources.clone(), stop.clone());
        loops.spawn(async move { sources.run(stop).await });
    }
}

/// Starts the Raft node, and opens the mirror of the main source.
async fn open_storage(
    dir: &Path,
    config: &ServerConfig,
    keyring: &Keyring,
    settings: &Settings,
    address: SocketAddr,
) -> Result<(Store, Arc<Mirror>), Error> {
    // libgit2's first call loads all of the host's trust roots; the Raft log is read in the
    // meantime.
    let checked = config.source.clone();
    let remote = tokio::task::spawn_blocking(move || source::remote(&checked));
    let (machine, views) = StateMachine::new();
    let dial = Arc::new(TlsDial { config: keyring.servers() });
    let node = RaftNode::start(raft_config(dir, config, address), machine, dial).await?;
    let store = Store::new(node, views, keyring.agents(), settings.subscribe());
    let mirror = source::open_mirror(dir, &config.source, remote.await??).await?;
    Ok((store, mirror))
}
