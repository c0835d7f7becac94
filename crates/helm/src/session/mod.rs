//! Answers the releases of one commit.
//!
//! In: a release. Out: its output from memory, from its record, or from Helm, in this order. Called
//! by `gitops` while it renders a kustomization. Nothing is recorded here: the commit may still be
//! rejected.

mod error;
mod rendering;
mod runs;
mod settlement;
mod takeover;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use k8s_openapi::api::core::v1::Secret;
use kinds::helm::ReleaseRevision;
use model::Key;
use render::{
    Manifests,
    helm::{
        ChartManifest, Release, ReleaseFailure, ReleaseOptions, ReleaseResult, RenderedRelease,
    },
};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::{rendering::Rendering, takeover::Inheritance};
use crate::{
    Capabilities, Cluster, Credentials, Directories, Helm, Network, Store, chart,
    failure::Failure,
    fetch::{Client, Downloads, Indexes},
    record::{Ledger, Record, RecordNames, Revision},
    run::CommitObjects,
    support::{digest, remove_abandoned_directories},
    values,
};

/// Time for the releases of one commit. Those that were rendered stay in memory, so the next
/// attempt continues with the others.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(600);

/// Maximum size of the outputs that a source keeps in memory.
const CACHE_BYTES_MAX: usize = 64 << 20;

/// Maximum number of outputs of one release in memory.
const CACHED_REVISIONS_MAX: usize = 6;

/// Maximum number of Helm processes of one source, for its units together, and as many again for
/// its previews. Each may take a core and 1 GiB.
const PROCESSES_MAX: usize = 4;

/// Whether a commit is trusted with confidential values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The commit is on the branch, and is verified.
    Apply,
    /// Anyone may have written the templates, and will see their output. They get placeholders.
    Preview,
}

/// What one source needs in order to render charts. Sources share nothing.
pub struct Charts {
    helm: Helm,
    store: Store,
    network: Network,
    has_host_logins: bool,
    indexes: Indexes,
    /// The newest first.
    cache: Mutex<VecDeque<Arc<RenderedRelease>>>,
    apply_processes: Semaphore,
    preview_processes: Semaphore,
}

impl Charts {
    /// Starts with an empty cache.
    pub fn new(helm: Helm, store: Store, network: Network) -> Self {
        Self {
            helm,
            store,
            network,
            has_host_logins: false,
            indexes: Indexes::default(),
            cache: Mutex::default(),
            apply_processes: Semaphore::new(PROCESSES_MAX),
            preview_processes: Semaphore::new(PROCESSES_MAX),
        }
    }

    /// Lets the source use the registry logins and credential helpers of this host.
    #[must_use]
    pub fn with_host_logins(self) -> Self {
        Self { has_host_logins: true, ..self }
    }

    fn client(&self, mode: Mode) -> Client<'_> {
        let Self { helm, network, has_host_logins, indexes, .. } = self;
        Client::new(helm, self.processes(mode), indexes, *network, *has_host_logins)
    }

    /// The permits for Helm processes. Previews never take those of a commit that is applied.
    fn processes(&self, mode: Mode) -> &Semaphore {
        match mode {
            Mode::Apply => &self.apply_processes,
            Mode::Preview => &self.preview_processes,
        }
    }

    /// Removes old downloads that no revision refers to.
    pub fn prune(&self, cluster: Cluster<'_>) -> io::Result<()> {
        self.indexes.prune();
        remove_abandoned_directories();
        let records = Record::all(cluster.view, cluster.keyring, cluster.source);
        let revisions = records.flat_map(|record| record.index.revisions);
        self.store.prune(&revisions.flat_map(|revision| revision.downloads).collect())
    }

    /// Downloads what the recorded revisions use and this server lacks, because it may become the
    /// leader while a repository is down.
    pub fn prefetch(&self, cluster: Cluster<'_>, credentials: impl Fn() -> Vec<Credentials>) {
        let (mut client, store) = (self.client(Mode::Apply), &self.store);
        for record in Record::all(cluster.view, cluster.keyring, cluster.source) {
            let used = record.index.revisions.iter().flat_map(|revision| &revision.downloads);
            let missing = BTreeSet::from_iter(used.filter(|digest| !store.has(digest)));
            let Some(Ok(ledger)) = (!missing.is_empty()).then(|| record.ledger()) else { continue };
            client.credentials = credentials();
            let mut downloads =
                Downloads { client: &mut client, store, known: &ledger.pins, used: [].into() };
            for (name, _) in ledger.pins.iter().filter(|(_, pin)| missing.contains(&pin.digest)) {
                if let Err(why) = downloads.again(name) {
                    tracing::debug!(event = "chart not prefetched", name, ?why);
                }
            }
        }
    }

    fn find(&self, is_it: impl Fn(&RenderedRelease) -> bool) -> Option<Arc<RenderedRelease>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner).iter().find(|r| is_it(r)).cloned()
    }

    fn remember(&self, new: RenderedRelease) -> Arc<RenderedRelease> {
        let (new, mut bytes, mut revisions) = (Arc::new(new), 0, 0);
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        cache.push_front(new.clone());
        cache.retain(|one| {
            bytes += one.stored.len() + one.defaults.len() + size_of::<RenderedRelease>();
            bytes += one.manifests.iter().map(|manifest| manifest.json.len()).sum::<usize>();
            revisions += usize::from(one.id == new.id);
            bytes <= CACHE_BYTES_MAX && (one.id != new.id || revisions <= CACHED_REVISIONS_MAX)
        });
        new
    }
}

/// Renders the releases of one commit.
pub struct Session<'a> {
    charts: &'a Charts,
    cluster: Cluster<'a>,
    mode: Mode,
    /// The APIs that the cluster has with this commit, as far as they are known.
    pub capabilities: Capabilities,
    /// Ends the running Helm, and starts no other.
    pub cancellation: CancellationToken,
    client: Client<'a>,
    /// The objects of the commit, once they are known.
    commit: Option<Manifests>,
    /// What the releases looked up that Helm rejected, as in [`RenderedRelease::lookups`].
    failed_lookups: BTreeMap<String, BTreeMap<Key, u64>>,
    record_names: OnceLock<RecordNames>,
    start: Instant,
}

impl<'a> Session<'a> {
    /// A session without credentials.
    pub fn new(
        charts: &'a Charts,
        cluster: Cluster<'a>,
        mode: Mode,
        capabilities: Capabilities,
    ) -> Self {
        Self {
            charts,
            cluster,
            mode,
            capabilities,
            cancellation: CancellationToken::new(),
            client: charts.client(mode),
            commit: None,
            failed_lookups: BTreeMap::new(),
            record_names: OnceLock::new(),
            start: Instant::now(),
        }
    }

    /// Sets the source's credentials, and whether the commit has others that cannot be used.
    /// Returns whether that is a change.
    pub fn set_credentials(&mut self, credentials: Vec<Credentials>, has_others: bool) -> bool {
        let client = &mut self.client;
        let is_change =
            client.credentials != credentials || client.may_lack_credentials != has_others;
        (client.credentials, client.may_lack_credentials) = (credentials, has_others);
        is_change
    }

    /// Lets `lookup` see the objects of the commit. Returns whether a release that failed would now
    /// find others.
    pub fn set_commit(&mut self, commit: &Manifests) -> bool {
        self.commit = Some(commit.clone());
        let failed = std::mem::take(&mut self.failed_lookups);
        failed.iter().any(|(release, lookups)| !self.commit_objects(release).agree_with(lookups))
    }

    fn commit_objects<'s>(&'s self, release: &'s str) -> CommitObjects<'s> {
        CommitObjects { view: self.cluster.view, manifests: self.commit.as_ref(), release }
    }

    /// Whether an earlier output is still the answer to its release.
    pub fn is_current(&self, rendered: &RenderedRelease) -> bool {
        let record = self.record(&rendered.id);
        let is_recorded = record.has(&rendered.revision);
        let has_same_donor = |now: Inheritance| match is_recorded {
            true => now.donor.is_none(),
            false => {
                (now.donor_key(), &now.predecessor)
                    == (rendered.donor.as_ref(), &rendered.predecessor)
            }
        };
        (self.mode == Mode::Preview || !rendered.stored.is_empty())
            && self.capabilities.agrees_with(&rendered.revision.capabilities)
            && record.accepts(rendered)
            && (is_recorded || self.commit_objects(&rendered.id).agree_with(&rendered.lookups))
            && self.inheritance(&record).is_ok_and(has_same_donor)
    }

    fn inheritance(&self, record: &Record<'_>) -> Result<Inheritance, String> {
        let names = self.record_names.get_or_init(|| RecordNames::of(self.cluster.view));
        Inheritance::of(self.cluster, record, names)
    }

    /// The output of a release whose chart may be among `files`.
    pub fn render(&mut self, release: &Release, files: &mut dyn Directories) -> ReleaseResult {
        let invalid = |why: String| Failure::Invalid(why).of(release);
        self.check_namespace(release).map_err(invalid)?;
        let inputs = inputs(release, &chart::fingerprint(&release.chart, files).map_err(invalid)?);
        let is_it = |one: &RenderedRelease| one.id == release.id && one.revision.inputs == inputs;
        if let Some(found) = self.charts.find(|one| is_it(one) && self.is_current(one)) {
            return Ok(found);
        }
        let record = self.record(&release.id);
        let mut ledger = record.ledger().map_err(invalid)?;
        let Inheritance { donor, predecessor, warning } =
            self.inheritance(&record).map_err(invalid)?;
        let (donor, inherited) = donor.unzip();
        inherited.into_iter().for_each(|other| ledger.inherit(other));
        let recorded = self.recorded(&record, |entry| donor.is_none() && entry.inputs == inputs);
        if let Some((entry, revision, stored)) = recorded {
            let rendered = self.seal(&record, &ledger, entry, revision, Some(stored));
            return Ok(self.charts.remember(rendered.map_err(invalid)?));
        }
        self.check_limits().map_err(|failure| failure.of(release))?;
        self.client.cancellation = self.cancellation.clone();
        let mut lookups = BTreeMap::new();
        let rendering = Rendering { session: self, release, record: &record, ledger: &ledger };
        match rendering.run(files, &mut lookups) {
            Ok((entry, mut revision)) => {
                revision.warnings.extend(warning);
                let entry = ReleaseRevision { inputs, ..entry };
                let rendered =
                    self.seal(&record, &ledger, entry, revision, None).map_err(invalid)?;
                Ok(self.charts.remember(RenderedRelease {
                    donor,
                    predecessor,
                    lookups,
                    ..rendered
                }))
            }
            Err(error) => {
                self.failed_lookups.insert(release.id.clone(), lookups);
                self.assume_applied(&record, &ledger, error.into_failure(release))
            }
        }
    }

    fn record(&self, release: &str) -> Record<'a> {
        Record::of(self.cluster.view, self.cluster.keyring, self.cluster.source, release)
    }

    fn recorded(
        &self,
        record: &Record<'_>,
        is_wanted: impl Fn(&ReleaseRevision) -> bool,
    ) -> Option<(ReleaseRevision, Revision, Vec<u8>)> {
        let all = record.index.revisions.iter();
        let mut fitting =
            all.filter(|e| is_wanted(e) && self.capabilities.agrees_with(&e.capabilities));
        fitting.find_map(|entry| {
            record.load(entry).map(|(revision, stored)| (entry.clone(), revision, stored))
        })
    }

    /// Values are encrypted for a namespace, and a chart can put them into any other.
    fn check_namespace(&self, release: &Release) -> Result<(), String> {
        let namespace = &release.namespace;
        let is_allowed = || (self.cluster.may)("create", &Key::of::<Secret>(namespace, ""));
        match values::encrypted(release).next() {
            Some(file) if !is_allowed() => Err(format!(
                "cannot decrypt {}: this source is not allowed to create Secrets in namespace {namespace}",
                file.path
            )),
            _ => Ok(()),
        }
    }

    fn check_limits(&self) -> Result<(), Failure> {
        if self.cancellation.is_cancelled() {
            return Err(Failure::cancelled());
        }
        if self.start.elapsed() > COMMIT_TIME_MAX {
            let why = format!("rendering the commit's charts took more than {COMMIT_TIME_MAX:?}");
            return Err(Failure::Unavailable(why));
        }
        let missing = if self.charts.network == Network::Offline {
            Failure::Unchecked
        } else {
            Failure::Invalid
        };
        self.charts.helm.locate().map(drop).map_err(missing)
    }

    /// Stands in for a release that a preview could not check. Without its applied objects, the
    /// plan would delete them.
    fn assume_applied(
        &self,
        record: &Record<'_>,
        ledger: &Ledger,
        failure: ReleaseFailure,
    ) -> ReleaseResult {
        let ReleaseFailure::Unchecked(warning) = &failure else { return Err(failure) };
        let Some((entry, mut revision, _)) = self.recorded(record, |_| true) else {
            return Err(failure);
        };
        revision.warnings.push(format!("{}; its objects are shown as unchanged", warning.message));
        self.seal(record, ledger, entry, revision, None).map(Arc::new).map_err(|_| failure)
    }

    /// The form in which a revision leaves this crate.
    fn seal(
        &self,
        record: &Record<'_>,
        ledger: &Ledger,
        entry: ReleaseRevision,
        mut revision: Revision,
        stored: Option<Vec<u8>>,
    ) -> Result<RenderedRelease, String> {
        let key =
            record.has_key().then(|| self.cluster.keyring.object_key(&ledger.key)).transpose()?;
        revision.ledger.key = key.as_ref().map(|key| key.age.clone()).unwrap_or_default();
        let stored = match (stored, self.mode) {
            (Some(stored), _) => stored,
            (None, Mode::Apply) => record.store(&entry, &revision)?,
            // A preview must fail where the commit would: on the size.
            (None, Mode::Preview) => record.store(&entry, &revision).map(|_| Vec::new())?,
        };
        if let Some(key) = &key {
            for field in &revision.sealed {
                key.seal(&mut revision.documents[field.document].value, &field.pointer);
            }
        }
        let manifests = revision.documents.into_iter();
        Ok(RenderedRelease {
            id: record.index.release.clone(),
            manifests: manifests
                .map(|d| ChartManifest { json: d.value.to_string(), template: d.template })
                .collect(),
            seal: key.map(|key| key.annotation()),
            defaults: revision.defaults.to_string(),
            warnings: revision.warnings,
            revision: entry,
            base: record.applied().cloned(),
            recipients: record.index.recipients.clone(),
            stored,
            ..RenderedRelease::default()
        })
    }
}

/// A digest of everything in the commit that the output depends on. It is stored, so a change of
/// its form would render every release again.
fn inputs(release: &Release, chart: &str) -> String {
    let ReleaseOptions { include_crds, skip_hooks, prefers_defaults, kube_version, api_versions } =
        &release.options;
    let options = json!([include_crds, skip_hooks, prefers_defaults, kube_version, api_versions]);
    let values = Vec::from_iter(release.layers().map(|layer| &layer.value));
    digest(json!([chart, release.name, release.namespace, options, values]).to_string().as_bytes())
}
