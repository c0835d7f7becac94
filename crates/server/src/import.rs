//! Brings commits from Git into the log: fetches from the remote, renders new commits, and proposes
//! each one whole or records why it is refused.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt;
use git::{Keys, Mirror};
use kinds::{Commit, GitSourceSpec};
use lead::{Admission, AdmissionWork, KeepWork, Tip, Verdict, poll_after};
use model::{CommitId, CommitName, Problem, Timestamp};
use plan::{
    Timing,
    delivery::{
        intake::{self, Candidate, tell_source},
        recall::PreviousCluster,
        units,
    },
    survivors::Patience,
};
use seal::Keyring;
use state::{MAIN_SOURCE, Refusal, View};
use tokio::sync::Notify;

use super::{
    Store, clock, commit_webhooks, drift::Drift, recall::recalled, remote_bases::RemoteBases,
    rendered_commit::RenderedCommit, sealed::unopened, webhooks::Caller,
};
use crate::{
    import_error::{Error, again_if_head_moved, done, reason_of},
    read_commit::{Scope, SharedSignature, Trust, candidate, trust_of},
};

/// Seconds for one fetch from the remote, from connecting to the last byte.
const FETCH_SECONDS_MAX: u64 = 120;

/// The number of fetches after which the importer checks whether to pack the mirror: about every
/// hour without pushes, and before the objects of status commits outgrow one pack.
const LOOKS_TO_TIDY: u64 = 128;

/// Seconds between two fetches without a notification, unless the source sets an interval.
const INTERVAL_SECONDS: i64 = 30;

/// The counts of the importer, for metrics.
#[derive(Debug, Default)]
pub(super) struct ImportStats {
    /// The number of successful fetches.
    pub answers: AtomicU64,
    /// The number of failed fetches.
    pub failures: AtomicU64,
}

/// The importer of one source.
pub(super) struct Importer {
    pub(super) store: Store,
    pub(super) mirror: Arc<Mirror>,
    /// The name of the source.
    pub(super) name: String,
    pub(super) spec: GitSourceSpec,
    /// The keys whose signatures are accepted.
    pub(super) keys: Arc<Keys>,
    /// For a unit: the signature of the commit, which its source has checked for all units.
    vouched: Option<SharedSignature>,
    /// The keys that open sealed files.
    pub(super) keyring: Arc<Keyring>,
    /// Seconds for which the nodes of an earlier cluster are awaited.
    return_seconds: i64,
    /// The last commit that was read.
    pub(super) known: Arc<Mutex<Option<RenderedCommit>>>,
    nudge: Arc<Notify>,
    /// The lock for making, reading and proposing a new commit. A return to the last good commit
    /// does not take it, so it never waits for a push.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// The lock for writing all entries of a commit, or of a return. Without it, the entries of the
    /// two could alternate in the log, and State would refuse both.
    entries: tokio::sync::Mutex<()>,
    /// The numbers of restored objects.
    pub(super) drift: Arc<Drift>,
    /// The writes that wait for their turn.
    pub(super) writes: super::commit::Queue,
    /// The counts for metrics.
    pub stats: Arc<ImportStats>,
}

impl Importer {
    /// An importer of the source with this name, which uses `mirror`.
    pub(super) fn new(
        store: Store,
        mirror: Arc<Mirror>,
        (name, spec): (&str, GitSourceSpec),
        keys: Keys,
    ) -> Self {
        let name = name.to_owned();
        let (known, nudge, keys) = (Arc::default(), Arc::default(), Arc::new(keys));
        let (turn, entries) = Default::default();
        let writes = super::commit::Queue::default();
        let (stats, keyring, drift) = (Arc::default(), Arc::default(), Arc::default());
        let return_seconds = Timing::default().node_return_seconds;
        Self {
            store,
            mirror,
            name,
            spec,
            keys,
            vouched: None,
            keyring,
            return_seconds,
            known,
            nudge,
            turn,
            entries,
            drift,
            writes,
            stats,
        }
    }

    /// The importer of a unit of this source, with the same mirror and keys.
    pub(super) fn unit(&self, name: &str, spec: GitSourceSpec, vouched: SharedSignature) -> Self {
        let (store, mirror) = (self.store.clone(), self.mirror.clone());
        let unit = Self::new(store, mirror, (name, spec), Keys::default());
        Self { vouched: Some(vouched), keyring: self.keyring.clone(), ..unit }
    }

    /// The spec; that of the main source with the deadline of the cluster's settings.
    fn current_spec(&self) -> GitSourceSpec {
        let mut spec = self.spec.clone();
        if self.name == state::MAIN_SOURCE {
            spec.deadline_seconds = self.store.settings().config.timing.commit_deadline_seconds;
        }
        spec
    }

    /// Sets the keys that open sealed files.
    pub(super) fn opening(self, keyring: Arc<Keyring>) -> Self {
        Self { keyring, ..self }
    }

    /// Sets the seconds for which nodes are awaited.
    pub(super) fn awaiting(self, return_seconds: i64) -> Self {
        Self { return_seconds, ..self }
    }

    /// The handle that wakes the importer at once, for a hook or a person.
    pub(super) fn nudge(&self) -> Arc<Notify> {
        self.nudge.clone()
    }

    /// Holds the cluster at the running commit. Returns the commit from which the source cannot
    /// return.
    pub(super) async fn keep(&self, work: KeepWork) -> Option<CommitId> {
        match work {
            KeepWork::GoBack { bad, good } => {
                let is_done = self.go_back(&bad, &good).await;
                (!is_done).then_some(bad)
            }
            KeepWork::Restore(keys) => {
                self.put_back(&keys).await;
                None
            }
        }
    }

    /// Fetches the running commits of the source and its units into the mirror of a follower,
    /// without checking them, so that this server can return to them if it leads later while the
    /// remote is unreachable.
    pub(super) async fn keep_up(&self) {
        let view = self.store.view();
        let units = units::of(&view, &self.name).map(|(unit, _)| unit.key().name.as_str());
        let heads = units.chain([self.name.as_str()]).filter_map(|name| view.head_of(name));
        let heads: Vec<CommitId> = heads.map(|head| head.commit.clone()).collect();
        if heads.is_empty() {
            return;
        }
        let mirror = self.mirror.clone();
        let bases = bases_of(&mirror, &view, &self.name);
        let fetch = move || {
            let has_all = |reader: git::Reader| heads.iter().all(|id| reader.commit(id).is_ok());
            if !mirror.reader().is_ok_and(has_all) {
                mirror.fetch(Duration::from_secs(FETCH_SECONDS_MAX))?;
            }
            bases.keep_up()
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(fetch).await {
            tracing::debug!(event = "mirror not kept up", source = self.name, %error);
        }
    }

    /// Watches a ref of a remote on this machine, or all its refs.
    pub(super) fn watch(&self, reference: Option<&str>) -> Option<git::watch::Watch> {
        let path = self.mirror.remote().local_path()?;
        match git::watch::Watch::start(&path, reference) {
            Ok(watch) => Some(watch),
            Err(error) => {
                tracing::warn!(event = "no watch, polling only", %error);
                None
            }
        }
    }

    /// The time until the next fetch when nothing happens.
    pub(super) fn pause(&self, failures: u32) -> Duration {
        let every = self.spec.interval_seconds.unwrap_or(INTERVAL_SECONDS).max(1);
        let every = Duration::from_secs(every.unsigned_abs());
        poll_after(every, failures, rand::random())
    }

    /// Records the result of a fetch; returns whether it succeeded.
    pub(super) async fn note_look(&self, result: Result<CommitId, Error>) -> bool {
        let written = match &result {
            Ok(tip) => {
                let looks = self.stats.answers.fetch_add(1, Ordering::Relaxed);
                if looks.is_multiple_of(LOOKS_TO_TIDY) {
                    self.tidy().await;
                }
                self.tell(Some(tip), Ok(())).await
            }
            Err(error) => {
                self.stats.failures.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(event = "look failed", source = self.name, %error);
                self.tell(None, Err(error)).await
            }
        };
        if let Err(error) = written {
            tracing::warn!(event = "source status not written", %error);
        }
        result.is_ok()
    }

    /// Packs the mirror, and keeps every commit that State still knows.
    async fn tidy(&self) {
        let view = self.store.view();
        let known = view.list::<Commit>(None).map(|(object, _)| &object.key().name);
        let keep = known.filter_map(|name| Some(CommitName::parse(name)?.id));
        let keep: Vec<CommitId> = keep.collect();
        let mirror = self.mirror.clone();
        let bases = bases_of(&mirror, &view, &self.name);
        let tidy = move || {
            bases.tidy(&view)?;
            mirror.tidy(&keep)
        };
        match tokio::task::spawn_blocking(tidy).await {
            Ok(Ok(false)) => {}
            Ok(Ok(true)) => tracing::info!(event = "mirror packed", source = self.name),
            Ok(Err(error)) => {
                tracing::warn!(event = "mirror not packed", source = self.name, %error);
            }
            Err(error) => tracing::warn!(event = "mirror not packed", source = self.name, %error),
        }
    }

    /// Whether this importer follows the main source, which defines the other sources.
    fn is_main(&self) -> bool {
        self.name == MAIN_SOURCE
    }

    /// Returns the source to its last good commit; needs no remote. Returns whether the source has
    /// left the bad commit.
    async fn go_back(&self, bad: &CommitId, good: &CommitId) -> bool {
        let source = &self.name;
        match self.take_again(bad, good).await {
            Ok(()) => tracing::warn!(event = "went back", source, failed = %bad, commit = %good),
            Err(Error::Refused(Refusal::HeadMoved { .. })) => {
                tracing::info!(event = "a newer commit came first", source, failed = %bad);
            }
            Err(error) => {
                tracing::warn!(event = "cannot go back", source, failed = %bad, commit = %good, %error);
                return false;
            }
        }
        true
    }

    async fn take_again(&self, bad: &CommitId, good: &CommitId) -> Result<(), Error> {
        let view = self.store.view();
        // The commands replace the head of this View, which is newer than that of the decision.
        let found = view.head_of(&self.name).map(|head| head.commit.clone());
        if found.as_ref() != Some(bad) {
            return Err(Error::Refused(Refusal::HeadMoved { found }));
        }
        let candidate = self.read(good, &view, clock::now(), Scope::Again).await?;
        if let Some(problem) = candidate.problems.first() {
            return Err(Error::Back(problem.to_string()));
        }
        let _entries = self.entries.lock().await;
        for command in intake::go_back(&view, &candidate, bad)? {
            done(self.store.propose(vec![command]).await?)?;
        }
        if let Some(known) = self.known.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            known.admitted(good);
        }
        Ok(())
    }

    /// As [`look`](Self::look), but waits for its turn. Others have their turn during the fetch.
    pub(super) async fn look_in_turn(&self) -> Result<CommitId, Error> {
        let head = || self.store.view().head_of(&self.name).map(|head| head.commit.clone());
        let before = head();
        let fetched = self.fetch().await?;
        let _turn = self.turn.lock().await;
        // A write may have made a newer commit meanwhile, and the older one must not come back.
        if head() == before { self.take(fetched).await } else { self.look().await }
    }

    /// Fetches, and imports the newest commit, unless it is already the head or was refused. The
    /// caller has the turn.
    pub(super) async fn look(&self) -> Result<CommitId, Error> {
        let fetched = self.fetch().await?;
        self.take(fetched).await
    }

    async fn take(&self, fetched: git::Fetched) -> Result<CommitId, Error> {
        again_if_head_moved(|| self.take_once(&fetched)).await?;
        Ok(fetched.tip)
    }

    async fn take_once(&self, fetched: &git::Fetched) -> Result<(), Error> {
        let view = self.store.view();
        let (source, relation) = (&self.name, fetched.relation);
        match lead::tip(&view, (source, &self.spec), &fetched.tip, clock::now()) {
            Tip::Known => {}
            Tip::Waits(why) => tracing::info!(event = "commit waits", source, why),
            Tip::New => {
                tracing::info!(event = "commit seen", source, commit = %fetched.tip, ?relation);
                self.consider(&fetched.tip).await?;
            }
        }
        Ok(())
    }

    /// Fetches from the remote.
    pub(super) async fn fetch(&self) -> Result<git::Fetched, Error> {
        let mirror = self.mirror.clone();
        let fetch = move || mirror.fetch(Duration::from_secs(FETCH_SECONDS_MAX));
        Ok(tokio::task::spawn_blocking(fetch).await??)
    }

    /// Renders a commit and makes it the head, or records why it is refused.
    pub(super) async fn consider(&self, tip: &CommitId) -> Result<(), Error> {
        let seen_at = clock::now();
        let view = self.store.view();
        let mut candidate = self.candidate(tip, &view, seen_at).await?;
        let mut before = PreviousCluster::default();
        if let (None, Some(config)) = (view.head(), view.config())
            && self.is_main()
        {
            let mirror = self.mirror.clone();
            before = tokio::task::spawn_blocking(move || recalled(&mirror)).await??;
            let (services, nodes) = before.counts();
            tracing::info!(event = "cluster recalled", services, nodes);
            before.give(&mut candidate.wanted, config);
        }
        self.settle(&view, candidate, &before).await
    }

    /// Makes a rendered commit the head of its source, or records the freeze that holds it or the
    /// reason why it is refused. `before` has the addresses and nodes of an earlier cluster.
    pub(super) async fn settle(
        &self,
        view: &View,
        candidate: Candidate,
        before: &PreviousCluster,
    ) -> Result<(), Error> {
        let (source, commit) = (&self.name, candidate.commit.clone());
        let patience = Patience::new(clock::now(), self.return_seconds);
        let nodes = before.await_nodes(&self.store.view(), patience);
        let mut admission = Admission::new(view, candidate, nodes);
        let mut entries = None;
        while let Some(work) = admission.next(clock::now())? {
            match work {
                AdmissionWork::Review => {
                    let Candidate { wanted, deletes, .. } = admission.candidate();
                    let quota = self.store.quota();
                    if let Some(message) = quota.refusal_of_commit(view, wanted, deletes) {
                        admission.refuse(vec![Problem { message, ..Problem::default() }]);
                        continue;
                    }
                    let caller = Caller { store: self.store.clone() };
                    let review = commit_webhooks::review(&caller, view, admission.candidate());
                    let objections = review.boxed().await?;
                    admission.refuse(objections);
                }
                AdmissionWork::Propose(commands) => {
                    if entries.is_none() {
                        entries = Some(self.entries.lock().await);
                    }
                    let outcomes = self.store.propose(commands).await?;
                    let ended = admission.ended(outcomes, |problems| self.explained(problems));
                    ended.map_err(Error::Refused)?;
                }
            }
        }
        let Candidate { held, problems, .. } = admission.candidate();
        let (hold, problems) = (held.take(), problems.len());
        match admission.verdict() {
            Some(Verdict::Admitted) => {
                tracing::info!(event = "commit admitted", source, %commit);
                let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
                known.iter_mut().for_each(|known| known.admitted(&commit));
            }
            Some(Verdict::Held) => tracing::info!(event = "commit held", source, %commit, ?hold),
            _ => tracing::info!(event = "commit refused", source, %commit, problems),
        }
        Ok(())
    }

    /// Adds the causes to problems of the last commit that was read.
    fn explained(&self, problems: Vec<Problem>) -> Vec<Problem> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match (known, self.mirror.reader()) {
            (Some(known), Ok(reader)) => {
                problems.into_iter().map(|problem| known.explained(&reader, problem)).collect()
            }
            _ => problems,
        }
    }

    /// Reads and renders a commit against a View; keeps the result, so that the next commit only
    /// costs its changes.
    async fn candidate(
        &self,
        commit: &CommitId,
        view: &View,
        seen_at: Timestamp,
    ) -> Result<Candidate, Error> {
        self.read(commit, view, seen_at, Scope::Changed).await
    }

    /// Reads and renders a commit against a View, limited to the scope.
    pub(super) async fn read(
        &self,
        commit: &CommitId,
        view: &View,
        seen_at: Timestamp,
        scope: Scope,
    ) -> Result<Candidate, Error> {
        let (mirror, shared) = (self.mirror.clone(), self.known.clone());
        let (name, spec) = (self.name.clone(), self.current_spec());
        let (commit, view, keys) = (commit.clone(), view.clone(), self.keys.clone());
        let (keyring, vouched) = (self.keyring.clone(), self.vouched.clone());
        let read = move || {
            let before = shared.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let reader = mirror.reader()?;
            let trust = match (scope, vouched) {
                (Scope::Again | Scope::Unsigned, _) => Trust::default(),
                (_, Some(vouched)) => Trust {
                    signature: vouched.lock().unwrap_or_else(PoisonError::into_inner).clone(),
                    ..Trust::default()
                },
                (_, None) => {
                    let head = view.head_of(&name).map(|head| &head.commit);
                    trust_of(&reader, &keys, (head, &spec), &commit, seen_at)?
                }
            };
            let (open, bases) = (|| mirror.reader(), bases_of(&mirror, &view, &name));
            let with = (&*keyring, bases);
            let known = RenderedCommit::read_from(&open, &commit, &spec.path, before, with)?;
            if let Some(problem) = known.waits().filter(|_| scope == Scope::Changed) {
                return Err(Error::Base(problem.clone()));
            }
            let mut candidate =
                candidate(&reader, &known, &view, (&name, &spec), (trust, seen_at), scope)?;
            candidate.problems.extend(unopened(&candidate.wanted, &keyring));
            if matches!(scope, Scope::Changed | Scope::Again) {
                *shared.lock().unwrap_or_else(PoisonError::into_inner) = Some(known);
            }
            Ok(candidate)
        };
        tokio::task::spawn_blocking(read).await?
    }

    /// Writes the newest commit of the remote into the GitSource, when the GitSource has another
    /// one.
    async fn tell(&self, tip: Option<&CommitId>, look: Result<(), &Error>) -> Result<(), Error> {
        let look = look.map_err(|error| (reason_of(error), error.to_string()));
        let source = (self.name.as_str(), &self.current_spec());
        match tell_source(&self.store.view(), source, tip, look, clock::now())? {
            Some(write) => done(self.store.propose(vec![write]).await?),
            None => Ok(()),
        }
    }
}

/// The other repositories that the source's files refer to.
pub(super) fn bases_of(mirror: &Mirror, view: &View, source: &str) -> RemoteBases {
    RemoteBases::of(mirror.bases(source == MAIN_SOURCE), view, source)
}
