//! Brings commits from Git into the log: fetches from the remote, renders new commits, and proposes
//! each one whole or records why it is refused.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use controllers::{
    Timing,
    delivery::{
        intake::{Candidate, tell_source},
        recall::PreviousCluster,
        units, unpushed,
    },
    survivors::Patience,
};
use futures_util::FutureExt;
use git::{Keys, Mirror, watch::Watch};
use kinds::{Commit, GitSourceSpec};
use leader::{Admission, AdmissionWork, KeepWork, Tip, Verdict, poll_after};
use model::{CommitId, CommitName, Problem, Timestamp};
use sops::Keyring;
use state::{Command, MAIN_SOURCE, View};
use tokio::sync::Notify;

use super::{
    Store, clock, commit_webhooks, drift::Drift, recall::recalled, remote_bases::RemoteBases,
    rendered_commit::RenderedCommit, sealed::unopened, webhooks::Caller,
};
use crate::{
    import_error::{Error, again_if_head_moved, done, reason_of},
    read_commit::{Scope, SharedSignature, Trust, candidate, trust_of},
    repository::load_unpushed,
    unpushed::RebaseOutcome,
};

/// Seconds for one fetch from the remote, from connecting to the last byte, by default.
const FETCH_SECONDS: u64 = 120;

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

/// What an admission does when a webhook does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Webhooks {
    /// It fails, and is tried again.
    Required,
    /// It continues: the commit that is rolled back may have broken the webhook.
    IfReachable,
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
    /// The time for one fetch.
    fetch_time: Duration,
    /// The last commit that was read.
    pub(super) known: Arc<Mutex<Option<RenderedCommit>>>,
    nudge: Arc<Notify>,
    /// The lock for making, reading and proposing a new commit. Without it, the entries of two
    /// commits could alternate in the log, and State would refuse both.
    pub(super) turn: tokio::sync::Mutex<()>,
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
        let turn = tokio::sync::Mutex::default();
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
            fetch_time: Duration::from_secs(FETCH_SECONDS),
            known,
            nudge,
            turn,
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
    pub(super) fn current_spec(&self) -> GitSourceSpec {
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

    /// Sets the seconds for one fetch, if they are configured.
    pub(super) fn fetching_within(self, seconds: Option<u64>) -> Self {
        Self { fetch_time: seconds.map_or(self.fetch_time, Duration::from_secs), ..self }
    }

    /// The handle that wakes the importer at once, for a hook or a person.
    pub(super) fn nudge(&self) -> Arc<Notify> {
        self.nudge.clone()
    }

    /// Rolls back a failed commit or restores lost objects. Returns the commit whose rollback must
    /// be tried again.
    pub(super) async fn keep(&self, work: KeepWork) -> Option<CommitName> {
        match work {
            KeepWork::RollBack(bad) => (!self.roll_back(&bad).await).then_some(bad),
            KeepWork::Restore(keys) => {
                self.put_back(&keys).await;
                None
            }
        }
    }

    /// Fetches the running commits of the source and its units into the mirror of a follower,
    /// without checking them, so that this server can roll them back if it leads later while the
    /// remote is unreachable.
    pub(super) async fn keep_up(&self) {
        let view = self.store.view();
        let units = units::of(&view, &self.name).map(|(unit, _)| unit.key().name.as_str());
        let names: Vec<String> = units.chain([self.name.as_str()]).map(str::to_owned).collect();
        let heads: Vec<CommitId> = names.iter().filter_map(|n| unpushed::base(&view, n)).collect();
        if heads.is_empty() {
            return;
        }
        let (mirror, within) = (self.mirror.clone(), self.fetch_time);
        let bases = bases_of(&mirror, &view, &self.name);
        let fetch = move || {
            let has_all = |reader: git::Reader| heads.iter().all(|id| reader.commit(id).is_ok());
            if !mirror.reader().is_ok_and(has_all) {
                mirror.fetch(within)?;
            }
            names.iter().try_for_each(|name| load_unpushed(&mirror, &view, name))?;
            bases.keep_up()
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(fetch).await {
            tracing::debug!(event = "mirror not kept up", source = self.name, %error);
        }
    }

    /// Watches a ref of a remote on this machine, or all its refs, unless `watch` does so already.
    /// The repository may have been absent or replaced.
    pub(super) fn renew_watch(&self, watch: &mut Option<Watch>, reference: Option<&str>) {
        let Some(path) = self.mirror.remote().local_path() else { return };
        if watch.as_ref().is_none_or(Watch::is_stale) {
            let failed = |error: &_| tracing::warn!(event = "no watch, polling only", %error);
            *watch = Watch::start(&path, reference).inspect_err(failed).ok();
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
        // A commit that is being made is not known to State yet.
        let _turn = self.turn.lock().await;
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

    /// As [`look_within`](Self::look_within), but waits for its turn. Others have their turn during
    /// the fetch.
    pub(super) async fn look_in_turn(&self) -> Result<CommitId, Error> {
        let base = || unpushed::base(&self.store.view(), &self.name);
        let before = base();
        let fetched = self.fetch().await?;
        let _turn = self.turn.lock().await;
        // A newer commit may have been pushed meanwhile, and the older one must not come back.
        if base() == before {
            return self.take(fetched).await;
        }
        self.look_within(self.fetch_time).await
    }

    /// Fetches, and imports the newest commit, unless it is already the head or was refused. The
    /// caller has the turn.
    pub(super) async fn look_within(&self, within: Duration) -> Result<CommitId, Error> {
        let fetched = self.fetch_within(within).await?;
        self.take(fetched).await
    }

    async fn take(&self, fetched: git::Fetched) -> Result<CommitId, Error> {
        again_if_head_moved(|| self.take_once(&fetched)).await?;
        Ok(fetched.tip)
    }

    async fn take_once(&self, fetched: &git::Fetched) -> Result<(), Error> {
        self.confirm_pushed(&fetched.tip).await?;
        let view = self.store.view();
        let (source, relation) = (&self.name, fetched.relation);
        match leader::tip(&view, (source, &self.spec), &fetched.tip, clock::now()) {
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
        self.fetch_within(self.fetch_time).await
    }

    async fn fetch_within(&self, within: Duration) -> Result<git::Fetched, Error> {
        let mirror = self.mirror.clone();
        Ok(tokio::task::spawn_blocking(move || mirror.fetch(within)).await??)
    }

    /// Renders a commit and makes it the head, with the unpushed commits on top, or records why it
    /// is refused. The caller has the turn.
    pub(super) async fn consider(&self, tip: &CommitId) -> Result<(), Error> {
        let seen_at = clock::now();
        self.confirm_pushed(tip).await?;
        let RebaseOutcome::TipAlone(mut first) = self.rebase(tip).await? else { return Ok(()) };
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
        let patience = Patience::new(clock::now(), self.return_seconds);
        first.extend(before.await_nodes(&self.store.view(), patience));
        self.admit(&view, candidate, first, Webhooks::Required).await.map(drop)
    }

    /// Makes a rendered commit the head of its source after the commands of `first`, or records the
    /// freeze that holds it or the reason why it is refused. The caller has the turn.
    pub(super) async fn admit(
        &self,
        view: &View,
        candidate: Candidate,
        first: Vec<Command>,
        webhooks: Webhooks,
    ) -> Result<Verdict, Error> {
        let (source, commit) = (&self.name, candidate.commit.clone());
        let mut admission = Admission::new(view, candidate, first);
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
                    match review.boxed().await {
                        Err(Error::Webhook(problem)) if webhooks == Webhooks::IfReachable => {
                            admission.candidate().warnings.push(problem);
                        }
                        objections => admission.refuse(objections?),
                    }
                }
                AdmissionWork::Propose(commands) => {
                    let outcomes = self.store.propose(commands).await?;
                    let ended = admission.ended(outcomes, |problems| self.explained(problems));
                    ended.map_err(Error::Refused)?;
                }
            }
        }
        let Candidate { held, problems, .. } = admission.candidate();
        let (hold, problems) = (held.take(), problems.len());
        let verdict = admission.verdict().unwrap_or(Verdict::Refused);
        match verdict {
            Verdict::Admitted => {
                tracing::info!(event = "commit admitted", source, %commit);
                let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
                known.iter_mut().for_each(|known| known.admitted(&commit));
            }
            Verdict::Held => tracing::info!(event = "commit held", source, %commit, ?hold),
            Verdict::Refused => tracing::info!(event = "commit refused", source, %commit, problems),
        }
        Ok(verdict)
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
            load_unpushed(&mirror, &view, &name)?;
            let reader = mirror.reader()?;
            let trust = match (&scope, vouched) {
                (Scope::Again | Scope::Own | Scope::Unsigned, _) => Trust::default(),
                (_, Some(vouched)) => Trust {
                    signature: vouched.lock().unwrap_or_else(PoisonError::into_inner).clone(),
                    ..Trust::default()
                },
                (_, None) => {
                    let base = unpushed::base(&view, &name);
                    let tip = if let Scope::Rebased(tip) = &scope { tip } else { &commit };
                    trust_of(&reader, &keys, (base.as_ref(), &spec), tip, seen_at)?
                }
            };
            let (open, bases) = (|| mirror.reader(), bases_of(&mirror, &view, &name));
            let with = (&*keyring, bases);
            let is_kept = !matches!(scope, Scope::Plan | Scope::Unsigned);
            let known = RenderedCommit::read_from(&open, &commit, &spec.path, before, with)?;
            if let Some(problem) = known.waits().filter(|_| is_kept && scope != Scope::Again) {
                return Err(Error::Base(problem.clone()));
            }
            let mut candidate =
                candidate(&reader, &known, &view, (&name, &spec), (trust, seen_at), &scope)?;
            candidate.problems.extend(unopened(&candidate.wanted, &keyring));
            if is_kept {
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
