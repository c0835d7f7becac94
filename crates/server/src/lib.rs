#![expect(
    clippy::disallowed_methods,
    reason = "shell: reads the clock, draws ids, owns files and sockets"
)]
//! One control-plane replica: its loops pass values between the rooms.
//!
//! In: a configuration, and a folder with keys and a log. Out: a running [`Server`]. `import`
//! brings commits from Git into the log, `driver` the commands of controllers; `dispatch` exchanges
//! assignments and reports with agents; `export` writes status and reverts to Git; `join` admits
//! new machines. Only the leader's loops act; every server applies the log and serves Views.
//!
//! Never here: decisions. Each loop calls a pure room and carries out the result.

mod audit;
mod backend;
mod backup;
mod begin;
mod certificates;
mod clock;
mod extension_client;
mod github_app;
mod gitops_store;
mod http;
mod issuers;
mod leader_tasks;
mod membership;
#[cfg(test)]
mod mock_host;
mod notifications;
mod nudge;
mod password_file;
mod settings;
mod state_machine;
mod store;
mod webhooks;

use std::{
    net::SocketAddr,
    num::NonZero,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::Router;
use config::{
    AuditConfig, AuditLevelConfig, DecryptionConfig, ServerConfig, SourceConfig, WritesConfig,
};
use controllers::cluster::server_node::ServerMachine;
use extension_client::ExtensionClient;
use futures_util::future::BoxFuture;
use git::{Auth, Keys, Mirror, PrivateKey, Remote, SigningKey};
use kinds::{GitSourceSpec, PathDeadline};
use leader::PublishPolicy;
use leader_tasks::presence::NodePages;
use model::text;
use password_file::PasswordFile;
use pki::{KeyFiles, TrustAnchors};
use raft::{RaftNode, TlsDial};
use sops::Keyring;
use state::{Command, MAIN_SOURCE};
use supervisor::CriticalTasks;
use tokio::{net::TcpListener, sync::watch};
use tokio_util::sync::CancellationToken;

pub use backup::{
    Backup, BackupError, PATH as BACKUP_PATH,
    resume::{accept_loss, begin_from, view_of_folder},
};
pub use begin::{begin, own_branch};
pub use certificates::rotation::KeysRequest;
pub use gitops::{FirstCommit, OWN_BRANCH};
pub use membership::{
    join::{
        CERTIFICATE_DAYS, JoinAnswer, JoinRequest, JoinRole, LEADER_HEADER, RenewRequest,
        TokenAnswer, TokenRequest, join_path, node_leaf_of, server_leaf,
    },
    members::{MemberRequest, RemoveRequest},
};
pub use settings::{check_settings, join_settings, with_stored_settings};
pub use store::Store;

/// The group of servers in their certificates.
pub const SERVERS_GROUP: &str = "mainstay:servers";

/// The name of the folder with keys in a server's folder.
pub const PKI: &str = "pki";

/// Seconds in which loops must end.
const STOP_SECONDS_MAX: u64 = 10;

/// Seconds for which a stopping server tries to hand over the leadership: longer than this takes,
/// but not longer than the other servers need to notice that the leader is gone.
const HAND_OVER_SECONDS_MAX: u64 = 2;

/// The reason why a server does not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error of keys or certificates.
    #[error(transparent)]
    Trust(#[from] pki::Error),
    /// An error of the log.
    #[error(transparent)]
    Raft(#[from] raft::Error),
    /// An error of the mirror or the source's address.
    #[error(transparent)]
    Git(#[from] git::Error),
    /// The server cannot listen on an address.
    #[error("cannot listen on {address}; is another server running?")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        cause: std::io::Error,
    },
    /// A file named in the configuration cannot be read.
    #[error("{field}: {path}")]
    File {
        /// The field with the mistake.
        field: &'static str,
        /// The file.
        path: String,
        /// The cause.
        #[source]
        cause: std::io::Error,
    },
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// The first proposals of a new cluster failed.
    #[error("setting the cluster up")]
    Setup(#[from] raft::ProposeError),
    /// A worker thread ended.
    #[error("a thread ended while starting: {0}")]
    Thread(#[from] tokio::task::JoinError),
}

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
    /// box, the server is compiled once, in this room.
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
        let keys = KeyFiles::new(dir.join(PKI));
        let host = config.advertise.map(|address| address.ip().to_string());
        let names = config.names.iter().cloned().chain(host).collect();
        let keyring = certificates::renew::Keyring::open(keys, names)?;
        let keys = keyring.keys();
        let listener = bind(config.listen).await?;
        let metrics_listener = bind(config.metrics).await?;
        let api_address = local(&listener, config.listen)?;
        let metrics_address = local(&metrics_listener, config.metrics)?;

        let settings = Arc::new(settings::Settings::open(dir, config)?);
        // libgit2's first call reads all roots of trust of the machine; the log is read meanwhile.
        let checked = config.source.clone();
        let remote = tokio::task::spawn_blocking(move || remote(&checked));
        let (machine, views) = state_machine::StateMachine::new();
        let dial = keyring.servers();
        let raft_config = raft_config(dir, config, advertised(config, api_address));
        let node =
            RaftNode::start(raft_config, machine, Arc::new(TlsDial { config: dial })).await?;
        let store = Store::new(node.clone(), views, keyring.agents(), settings.subscribe());

        let mirror = open_mirror(dir, &config.source, remote.await??).await?;
        let stop = CancellationToken::new();
        let mut loops = CriticalTasks::default();
        let reports: leader_tasks::controller_manager::SharedAgents = Arc::default();
        let timing = controllers::Timing::from(&settings.active().config.timing);
        let opener = gitops::Opener::new(store.shared(), Arc::new(age_keys(&config.source)?));
        let importer = gitops::SourceSync::new(
            store.shared(),
            mirror.clone(),
            MAIN_SOURCE,
            source(&config.source),
            signers(&config.source)?,
        );
        let importer = importer
            .with_keyring(opener.keyring())
            .with_node_return_seconds(timing.node_return_seconds);
        let importer = Arc::new(importer.with_fetch_seconds(config.source.fetch_seconds));
        let agents = leader_tasks::dispatch::Dispatch::new(
            store.clone(),
            (reports.clone(), timing.node_return_seconds),
            (opener.clone(), keys.clone()),
            stop.clone(),
        );
        let sources = gitops::Sources::new(store.shared(), dir, mirror.remote(), opener.clone());
        let sources = Arc::new(sources);
        let branches = Arc::new(tokio::sync::Notify::new());
        let nudge = nudge::Nudge {
            store: store.clone(),
            main: importer.nudge(),
            branches: branches.clone(),
            sources: sources.clone(),
            telling: Arc::default(),
        };
        let pages = NodePages::default();
        let extensions = ExtensionClient { store: store.clone(), keys: keys.clone() };
        let catalog = watch::Sender::default();
        let backend = Arc::new(backend::Backend {
            extensions: extensions.clone(),
            catalog: catalog.subscribe(),
            pages: pages.clone(),
            nudge: nudge.clone(),
            store: store.clone(),
            leader_silence: membership::silence::LeaderSilence::default(),
            impaired: membership::silence::ImpairedServers::default(),
            importer: importer.clone(),
            mirror: mirror.clone(),
            agents: agents.clone(),
            opener,
            exports: Arc::default(),
            notices: Arc::default(),
            drives: Arc::default(),
            hook_secret: hook_secret(&config.source)?,
            agent_tls: keyring.agents(),
            audit: audit(&config.audit)?,
            settings: settings.clone(),
            keys: keys.clone(),
        });
        let source = config.source.clone();
        let agents_of_joins = agents.clone();
        let age_key = age_text(&source)?;
        let joins = membership::join::Joins {
            store: store.clone(),
            agents: agents_of_joins,
            keys: keys.clone(),
            source,
            age_key,
            settings: settings.clone(),
        };
        let apiserver::Routers { tls: front, plain: plain_router } =
            apiserver::routers(backend.clone());
        let forwards = http::forward::router(store.clone(), importer.clone(), nudge);
        let forwards = forwards.merge(http::forward::pages(pages.clone()));
        let forwards = forwards.merge(settings::sync::router(settings));
        let rotations = certificates::rotation::Rotations {
            store: store.clone(),
            agents: agents.clone(),
            keys: keys.clone(),
            latecomers: certificates::rotation::Latecomers::default(),
        };
        let recorded = membership::join::router(Arc::new(joins))
            .merge(certificates::rotation::router(rotations.clone()));
        let services = http::listen::Services {
            store: store.clone(),
            http: front.merge_recorded(recorded).merge(forwards),
            agents,
            servers: node.clone(),
            keys: keys.clone(),
            latecomers: rotations.latecomers.clone(),
        };
        loops.spawn(http::listen::serve(listener, keyring.listener(), services, stop.clone()));
        let renewals = keyring.listener();
        loops.spawn(keyring.run(store.views(), stop.clone()));
        loops.spawn(plain(metrics_listener, plain_router, stop.clone()));
        set_up(&store, config, setup).await?;
        match config.network.cluster("").map(|network| network.ipv6) {
            Ok(Some(ranges)) => {
                loops.spawn(leader_tasks::ipv6::run(store.clone(), ranges, stop.clone()))
            }
            Ok(None) => {}
            // The cluster has its settings, and goes on with them.
            Err(why) => tracing::warn!(event = "settings not used", why),
        }
        let address = advertised(config, api_address);
        if config.advertise.is_some() {
            let telling = membership::members::tell_address(store.clone(), address);
            let telling = stop.clone().run_until_cancelled_owned(telling);
            loops.spawn(async { telling.await.unwrap_or_default() });
        }
        settings::tasks::spawn(&mut loops, &backend, reports, address, &stop);
        loops.spawn(certificates::signer::run(store.clone(), keys, stop.clone()));
        loops.spawn(leader_tasks::aggregation::run(extensions, catalog, stop.clone()));
        loops.spawn(rotations.run(stop.clone()));
        loops.spawn(gitops::Previewer::new(importer.clone()).run(branches, stop.clone()));
        loops.spawn(importer.run(stop.clone()));
        loops.spawn({
            let stop = stop.clone();
            async move { sources.run(stop).await }
        });
        let (tell, wrong) = watch::channel(None);
        loops.spawn(membership::consistency::run(node, tell, stop.clone()));
        let (api, metrics) = (api_address, metrics_address);
        Ok(Self { store, api, metrics, stop, loops, wrong, pages, renewals })
    }

    /// The log and the Views.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Shows this server among the nodes of the cluster while it runs, and its parts among the
    /// pods. `pages` are the pages that an agent of the machine would serve.
    pub fn show(&mut self, machine: ServerMachine, pages: Router) {
        self.pages.get_or_init(|| pages);
        self.loops.spawn(leader_tasks::presence::run(
            self.store.clone(),
            machine,
            self.stop.clone(),
        ));
    }

    /// Changes whenever keys or certificates in the server's folder were replaced.
    pub fn renewals(&self) -> watch::Receiver<Arc<rustls::ServerConfig>> {
        self.renewals.clone()
    }

    /// Waits until the server must stop serving, such as after a disk error or when its state
    /// differs from that of the others, and returns the reason; the process should then end.
    pub async fn failed(&self) -> String {
        let mut wrong = self.wrong.clone();
        let differs = async {
            match wrong.wait_for(Option::is_some).await {
                Ok(why) => why.clone().unwrap_or_default(),
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            why = self.store.node().stopped() => format!("the log has stopped: {why}"),
            why = differs => why,
        }
    }

    /// Hands over the leadership, stops every loop and closes the log. No acknowledged write is
    /// lost.
    pub async fn stop(mut self) {
        self.hand_over().await;
        self.stop.cancel();
        let ended = self.loops.join_all();
        if tokio::time::timeout(Duration::from_secs(STOP_SECONDS_MAX), ended).await.is_err() {
            tracing::warn!(event = "loops did not end", seconds = STOP_SECONDS_MAX);
            self.loops.abort_all();
        }
        if let Err(error) = self.store.node().shutdown().await {
            tracing::warn!(event = "log not closed", %error);
        }
    }

    async fn hand_over(&self) {
        let limit = Duration::from_secs(HAND_OVER_SECONDS_MAX);
        match tokio::time::timeout(limit, self.store.node().step_down()).await {
            Ok(Ok(None)) => {}
            Ok(Ok(Some(to))) => tracing::info!(event = "lead handed over", to),
            Ok(Err(error)) => tracing::warn!(event = "lead not handed over", %error),
            Err(_) => tracing::warn!(event = "lead not handed over in time"),
        }
    }
}

/// Creates a cluster when `setup` asks for one, or completes an interrupted creation, where the log
/// exists but has no settings of the cluster yet.
async fn set_up(store: &Store, config: &ServerConfig, setup: Option<Setup>) -> Result<(), Error> {
    let node = store.node();
    let has_begun = node.is_initialized().await?;
    if store.view().config().is_some() || !has_begun && setup.is_none() {
        return Ok(());
    }
    if !has_begun {
        node.init_single().await?;
    } else if store.members().len() > 1 {
        // The other servers have the settings.
        return Ok(());
    }
    // The entries of the log are visible once the log has a leader.
    if let Err(error) = store.barrier().await {
        tracing::warn!(event = "cluster not set up yet", %error);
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
    if has_begun {
        tracing::warn!(event = "cluster set up", "its first start had broken off");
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

/// The address at which other servers reach this one: the configured address, or else the listening
/// one; loopback if that is a wildcard.
fn advertised(config: &ServerConfig, listening: SocketAddr) -> SocketAddr {
    match config.advertise {
        Some(address) if address.port() == 0 => SocketAddr::new(address.ip(), listening.port()),
        Some(address) => address,
        None if listening.ip().is_unspecified() => {
            SocketAddr::from(([127, 0, 0, 1], listening.port()))
        }
        None => listening,
    }
}

fn raft_config(dir: &Path, config: &ServerConfig, address: SocketAddr) -> raft::Config {
    raft::Config {
        heartbeat: Duration::from_millis(config.raft.heartbeat_ms),
        election_min: Duration::from_millis(config.raft.election_ms_min),
        election_max: Duration::from_millis(config.raft.election_ms_max),
        accept_loss: config.accept_loss,
        key_file: log_keys(dir, config),
        ..raft::Config::new(dir.join(backup::resume::LOG), address.to_string())
    }
}

/// The keys of the log are not beside the log: a copy of its folder alone can be read by nobody.
fn log_keys(dir: &Path, config: &ServerConfig) -> raft::KeyFile {
    match &config.raft.key_file {
        Some(path) => raft::KeyFile { path: path.clone(), is_own: false },
        None => raft::KeyFile { path: dir.join(PKI).join("log.key"), is_own: true },
    }
}

/// Refuses a source with which no server would start: hostile or malformed addresses and names,
/// unreadable key files. No other machine is contacted.
pub fn check_source(config: &SourceConfig) -> Result<(), Error> {
    remote(config)?;
    deadlines(config)?;
    limits(config)?;
    signers(config)?;
    age_keys(config)?;
    hook_secret(config).map(drop)
}

fn signing_key(config: &SourceConfig) -> Result<Option<SigningKey>, Error> {
    let read = |path: &PathBuf| {
        SigningKey::read(path).map_err(|e| Error::Config(format!("source.signingKeyFile: {e}")))
    };
    config.signing_key_file.as_ref().map(read).transpose()
}

/// The keys that open sealed files.
fn age_keys(config: &SourceConfig) -> Result<Keyring, Error> {
    let wrong = |field: &str, path: &Option<PathBuf>, why: String| {
        let path = path.clone().unwrap_or_default();
        Error::Config(format!("{field}: {}: {why}", path.display()))
    };
    let DecryptionConfig { age_key_file, sealed_secrets_key_file } = &config.decryption;
    let keyring = match age_text(config)? {
        Some(text) => {
            Keyring::parse(&text).map_err(|why| wrong(AGE_KEY_FILE, age_key_file, why))?
        }
        None => Keyring::default(),
    };
    let Some(path) = sealed_secrets_key_file else { return Ok(keyring) };
    let keyring = keyring.with_controller(&read(CONTROLLER_KEY_FILE, path)?);
    keyring.map_err(|why| wrong(CONTROLLER_KEY_FILE, sealed_secrets_key_file, why))
}

const CONTROLLER_KEY_FILE: &str = "source.decryption.sealedSecretsKeyFile";

/// The text of the file with the age keys.
fn age_text(config: &SourceConfig) -> Result<Option<String>, Error> {
    config.decryption.age_key_file.as_deref().map(|path| read(AGE_KEY_FILE, path)).transpose()
}

const AGE_KEY_FILE: &str = "source.decryption.ageKeyFile";

/// The keys whose signatures are accepted.
fn signers(config: &SourceConfig) -> Result<Keys, Error> {
    let ours = signing_key(config)?;
    let spec = config.verify.clone().unwrap_or_default();
    if let Some(why) = spec.problem(&config.reference) {
        return Err(Error::Config(format!("source.verify.mode: {why}")));
    }
    gitops::trusted_keys(&spec, ours.as_ref())
        .map_err(|e| Error::Config(format!("source.verify.{e}")))
}

fn deadlines(config: &SourceConfig) -> Result<(), Error> {
    let wrong = |deadline: &PathDeadline| deadline.problem();
    match config.deadlines.iter().find_map(wrong) {
        Some(why) => Err(Error::Config(format!("source.deadlines: {why}"))),
        None => Ok(()),
    }
}

/// Refuses limits with which the repository could not be used.
fn limits(config: &SourceConfig) -> Result<(), Error> {
    const FETCH_SECONDS_MAX: u64 = 86_400;
    if config.fetch_seconds.is_some_and(|seconds| !(1..=FETCH_SECONDS_MAX).contains(&seconds)) {
        let why = format!("write a number from 1 to {FETCH_SECONDS_MAX}");
        return Err(Error::Config(format!("source.fetchSeconds: {why}")));
    }
    if config.status_pushes_per_minute == Some(1) {
        let why = "a commit's result takes two pushes: write 2 or more, or 0 for no limit";
        return Err(Error::Config(format!("source.statusPushesPerMinute: {why}")));
    }
    Ok(())
}

fn remote(config: &SourceConfig) -> Result<Remote, Error> {
    let reference = gitops::reference(&config.reference).map_err(Error::Config)?;
    let remote = Remote::new(config.url.clone(), reference, auth(config)?)?;
    let anchors = TrustAnchors::file_or_system(config.ca_file.as_deref());
    if config.ca_file.is_some() {
        let wrong = |why: String| Error::Config(format!("source.caFile: {why}"));
        if !config.url.starts_with("https://") {
            return Err(wrong("it applies only to https://; remove it".to_owned()));
        }
        anchors.client().map_err(|error| wrong(error.to_string()))?;
    }
    Ok(Remote { anchors, ..remote })
}

async fn open_mirror(
    dir: &Path,
    config: &SourceConfig,
    remote: Remote,
) -> Result<Arc<Mirror>, Error> {
    deadlines(config)?;
    limits(config)?;
    let dir = dir.join("mirror.git");
    let key = signing_key(config)?;
    let open = move || Ok::<_, git::Error>(Mirror::open(dir, remote)?.signing(key));
    Ok(Arc::new(tokio::task::spawn_blocking(open).await??))
}

fn auth(config: &SourceConfig) -> Result<Auth, Error> {
    if let Some(app) = &config.github_app {
        return github_app::auth(config, app);
    }
    if let Some(key) = &config.ssh_key_file {
        let known_hosts = match &config.known_hosts_file {
            Some(path) => read("source.knownHostsFile", path)?,
            None => String::new(),
        };
        let private_key = PrivateKey::File(key.clone());
        return Ok(Auth::Key { private_key, passphrase: None, known_hosts });
    }
    Ok(match &config.password_file {
        Some(path) => Auth::Rotating {
            user: config.username.clone().unwrap_or_else(|| "git".to_owned()),
            password: Arc::new(PasswordFile::open(path)?),
        },
        None => Auth::None,
    })
}

fn hook_secret(config: &SourceConfig) -> Result<Option<Vec<u8>>, Error> {
    let Some(path) = &config.hook_secret_file else { return Ok(None) };
    let secret = read("source.hookSecretFile", path)?.trim_end().as_bytes().to_vec();
    if secret.is_empty() {
        return Err(Error::Config(format!("source.hookSecretFile: {} is empty", path.display())));
    }
    Ok(Some(secret))
}

fn read(field: &'static str, path: &Path) -> Result<String, Error> {
    let file = |cause| Error::File { field, path: path.display().to_string(), cause };
    let bytes = std::fs::read(path).map_err(file)?;
    text::decode_lines(&bytes)
        .map_err(|e| Error::Config(format!("{field}: {}: {e}", path.display())))
}

/// Opens the audit log that the configuration names.
fn audit(config: &AuditConfig) -> Result<apiserver::Audit, Error> {
    let Some(file) = config.file.clone() else { return Ok(apiserver::Audit::off()) };
    let path = file.display().to_string();
    let level = match config.level {
        AuditLevelConfig::Metadata => apiserver::AuditLevel::Metadata,
        AuditLevelConfig::Request => apiserver::AuditLevel::Request,
    };
    let file_bytes_max = u64::from(config.file_mebibytes_max) << 20;
    let files_kept = usize::from(config.files_kept);
    apiserver::Audit::open(apiserver::AuditSettings { file, level, file_bytes_max, files_kept })
        .map_err(|cause| Error::File { field: "audit.file", path, cause })
}

fn writes(config: WritesConfig) -> apiserver::Writes {
    match config {
        WritesConfig::Commit => apiserver::Writes::Commit,
        WritesConfig::Refuse => apiserver::Writes::Refuse,
        WritesConfig::Direct => apiserver::Writes::Direct,
    }
}

/// The configured source as the spec of a GitSource.
fn source(config: &SourceConfig) -> GitSourceSpec {
    GitSourceSpec {
        url: config.url.clone(),
        reference: config.reference.clone(),
        path: config.path.clone(),
        interval_seconds: config.interval_seconds.and_then(|s| i64::try_from(s).ok()),
        verify: config.verify.clone(),
        fast_forward_only: config.fast_forward_only,
        on_failure: config.on_failure,
        deadlines: config.deadlines.clone(),
        ..GitSourceSpec::default()
    }
}

/// Serves HTTP without TLS until `stop`, for metrics on loopback.
async fn plain(listener: TcpListener, router: axum::Router, stop: CancellationToken) {
    let served = axum::serve(listener, router).with_graceful_shutdown(stop.cancelled_owned());
    if let Err(error) = served.await {
        tracing::warn!(event = "metrics listener ended", %error);
    }
}
/// Most status pushes in a minute by default: what GitHub recommends for one repository.
const PUSHES_PER_MINUTE: usize = 6;

/// What the status writer may push to a remote.
pub(crate) fn publish_policy(source: &SourceConfig, remote: &git::Remote) -> PublishPolicy {
    let default = if remote.local_path().is_some() { 0 } else { PUSHES_PER_MINUTE };
    PublishPolicy {
        has_branch: source.status_branch.unwrap_or(true),
        pushes_per_minute: NonZero::new(source.status_pushes_per_minute.unwrap_or(default)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repository_on_this_machine_has_no_limit_by_default() {
        for (text, limit) in [
            ("url: https://git.test/a", Some(6)),
            ("url: ssh://git.test/a", Some(6)),
            ("url: /srv/a.git", None),
            ("{url: 'https://git.test/a', statusPushesPerMinute: 0}", None),
            ("{url: /srv/a.git, statusPushesPerMinute: 2}", Some(2)),
        ] {
            let source: SourceConfig = config::read_yaml(text.as_bytes()).unwrap();
            let policy = publish_policy(&source, &remote(&source).unwrap());
            assert_eq!(policy.pushes_per_minute.map(NonZero::get), limit, "{text}");
        }
        let source = config::read_yaml(b"{url: /a, statusPushesPerMinute: 1}").unwrap();
        assert!(check_source(&source).unwrap_err().to_string().contains("2 or more"));
    }
}
