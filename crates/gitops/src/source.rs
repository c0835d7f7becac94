//! One Git source: its mirror, its keys and its caches, which all steps of the pipeline share.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use controllers::Timing;
use git::{Keys, Mirror};
use helm::{Charts, Helm, Network};
use kinds::GitSourceSpec;
use sops::Keyring;
use state::{MAIN_SOURCE, View};
use tokio::sync::Notify;

use crate::{
    render::{cache::RenderedCommit, context::RenderContext, remote_bases::RemoteBases},
    stats::{DriftStats, FetchStats},
    store::Store,
    verify::SharedSignature,
    write_back::{commit::queue::Queue, proposal::PushHistory},
};

/// Seconds for one fetch from the remote, from connecting to the last byte, by default.
const FETCH_SECONDS: u64 = 120;

/// Maximum number of concurrent blames of a source. Anyone who may read an object can start one,
/// and it can keep a core busy for seconds.
const BLAMES_MAX: usize = 1;

/// Syncs one source: each step of the pipeline adds its methods to this type.
pub struct SourceSync {
    pub(crate) store: Store,
    pub(crate) mirror: Arc<Mirror>,
    /// The name of the source.
    pub(crate) name: String,
    pub(crate) spec: GitSourceSpec,
    /// The keys whose signatures are accepted.
    pub(crate) keys: Arc<Keys>,
    /// For a unit: the signature of the commit, which its source has checked for all units.
    pub(crate) unit_signature: Option<SharedSignature>,
    /// The keys that decrypt sealed files.
    pub(crate) keyring: Arc<Keyring>,
    /// Helm, with the downloads and outputs of this source.
    charts: Arc<Charts>,
    /// Seconds to wait for the nodes of a previous cluster.
    pub(crate) return_seconds: i64,
    /// Whether the recovery record is pushed and restored.
    pub(crate) has_recovery_record: bool,
    /// The timeout for one fetch.
    pub(crate) fetch_time: Duration,
    /// The last commit that was read.
    pub(crate) render_cache: Arc<Mutex<Option<RenderedCommit>>>,
    /// Limits how many manifests are blamed at once, for the source and its units together.
    pub(crate) blame_permits: Arc<tokio::sync::Semaphore>,
    nudge: Arc<Notify>,
    /// The lock for making, reading and proposing a new commit. Without it, the entries of two
    /// commits could alternate in the Raft log, and State would reject both.
    pub(crate) commit_lock: tokio::sync::Mutex<()>,
    /// Held for reading while a unit has a commit in the shared mirror that State does not know,
    /// and that a repack would remove.
    pub(crate) unrecorded_commits: Arc<tokio::sync::RwLock<()>>,
    pub(crate) pushes: PushHistory,
    /// The numbers of restored objects.
    pub(crate) drift: Arc<DriftStats>,
    /// The writes that wait for their turn.
    pub(crate) writes: Queue,
    /// The counts for metrics.
    pub(crate) stats: Arc<FetchStats>,
}

impl SourceSync {
    /// A sync handle of the source with this name, which uses `mirror`.
    pub fn new(
        store: Store,
        mirror: Arc<Mirror>,
        name: &str,
        spec: GitSourceSpec,
        keys: Keys,
    ) -> Self {
        let name = name.to_owned();
        let (render_cache, nudge, keys) = (Arc::default(), Arc::default(), Arc::new(keys));
        let commit_lock = tokio::sync::Mutex::default();
        let writes = Queue::default();
        let (stats, keyring, drift) = (Arc::default(), Arc::default(), Arc::default());
        let return_seconds = Timing::default().node_return_seconds;
        Self {
            charts: charts_of(Helm::default(), &mirror, &name),
            store,
            mirror,
            name,
            spec,
            keys,
            unit_signature: None,
            keyring,
            return_seconds,
            has_recovery_record: false,
            fetch_time: Duration::from_secs(FETCH_SECONDS),
            render_cache,
            blame_permits: Arc::new(tokio::sync::Semaphore::new(BLAMES_MAX)),
            nudge,
            commit_lock,
            unrecorded_commits: Arc::default(),
            pushes: PushHistory::default(),
            drift,
            writes,
            stats,
        }
    }

    /// Sets whether the recovery record is pushed and restored.
    #[must_use]
    pub fn with_recovery_record(self, has_recovery_record: bool) -> Self {
        Self { has_recovery_record, ..self }
    }

    /// The sync handle of a unit of this source, with the same mirror and keys.
    pub(crate) fn unit(
        &self,
        name: &str,
        spec: GitSourceSpec,
        unit_signature: SharedSignature,
    ) -> Self {
        let (store, mirror) = (self.store.clone(), self.mirror.clone());
        let unit = Self::new(store, mirror, name, spec, Keys::default());
        Self {
            unit_signature: Some(unit_signature),
            keyring: self.keyring.clone(),
            charts: self.charts.clone(),
            blame_permits: self.blame_permits.clone(),
            unrecorded_commits: self.unrecorded_commits.clone(),
            ..unit
        }
    }

    /// The spec; that of the main source with the deadline of the cluster's settings.
    pub(crate) fn current_spec(&self) -> GitSourceSpec {
        let mut spec = self.spec.clone();
        if self.name == state::MAIN_SOURCE {
            spec.deadline_seconds = self.store.commit_deadline_seconds();
        }
        spec
    }

    /// Sets the keys that decrypt sealed files.
    pub fn with_keyring(self, keyring: Arc<Keyring>) -> Self {
        Self { keyring, ..self }
    }

    /// Sets the Helm that renders charts.
    pub fn with_helm(self, helm: Helm) -> Self {
        Self { charts: charts_of(helm, &self.mirror, &self.name), ..self }
    }

    /// The context in which the source's commits are rendered.
    pub(crate) fn render_context(&self, view: &View) -> RenderContext {
        let bases = RemoteBases::of(self.mirror.bases(self.is_main()), view, &self.name);
        let (keyring, charts) = (self.keyring.clone(), self.charts.clone());
        RenderContext::new(view, &self.name, self.current_spec(), keyring, bases, charts)
    }

    /// Sets the seconds to wait for nodes.
    pub fn with_node_return_seconds(self, return_seconds: i64) -> Self {
        Self { return_seconds, ..self }
    }

    /// Sets the seconds for one fetch, if they are configured.
    pub fn with_fetch_seconds(self, seconds: Option<u64>) -> Self {
        Self { fetch_time: seconds.map_or(self.fetch_time, Duration::from_secs), ..self }
    }

    /// The handle that triggers an immediate sync, for a hook or a user.
    pub fn nudge(&self) -> Arc<Notify> {
        self.nudge.clone()
    }

    /// The counts of fetches.
    pub fn stats(&self) -> &FetchStats {
        &self.stats
    }

    /// The number of restored objects of each kind.
    pub fn drift_corrections(&self) -> BTreeMap<String, u64> {
        self.drift.corrected()
    }

    /// Whether this sync handle follows the main source, which defines the other sources.
    pub(crate) fn is_main(&self) -> bool {
        self.name == MAIN_SOURCE
    }
}

/// The charts of a source. A team may use unencrypted HTTP only if its own repository, which an
/// administrator has chosen, is unencrypted too.
fn charts_of(helm: Helm, mirror: &Mirror, source: &str) -> Arc<Charts> {
    let remote = mirror.remote();
    let is_plain = remote.local_path().is_some() || remote.url.starts_with("http://");
    let network = if source == MAIN_SOURCE || is_plain { Network::Any } else { Network::TlsOnly };
    let charts = Charts::new(helm, helm::Store(mirror.charts_directory()), network);
    Arc::new(if source == MAIN_SOURCE { charts.with_host_logins() } else { charts })
}
