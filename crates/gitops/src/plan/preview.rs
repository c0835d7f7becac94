//! Plans of commits before they are merged: for `mainstay plan`, and as a note on the tip of every
//! branch other than the desired one (docs/adr/0022-plan-notes.md).
//!
//! A note follows from two commits, the tip and the applied commit, and names the applied commit.
//! So the server keeps no state: a leader that finds the right note writes none.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use controllers::{forecast, preview::vet};
use delivery::{admit, admit::Candidate, freeze};
use git::{Merged, Mirror, PLAN_NOTES_REFERENCE};
use k8s_openapi::api::core::v1::Service;
use model::{CommitId, Key, Problem, Timestamp};
use report::{ObjectLine, PlacedPods, PlanReport, UnplacedPods};
use state::View;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::{
    clock, error::Error, fetch::moved, source::SourceSync, status::status_writer,
    validate::candidate::ReadPurpose,
};

/// Maximum number of branches that are planned before their notes are pushed. A plan takes some 10
/// ms, so the first branch does not wait long for the others.
const BRANCHES_MAX: usize = 16;

/// Days after which the tip of a branch gets no plan anymore.
const TIP_DAYS_MAX: i64 = 30;

/// Milliseconds that a round waits for further changes: one push moves several refs.
const GATHER_MS: u64 = 100;

/// Seconds that one exchange with the remote may take.
const REMOTE_SECONDS_MAX: u64 = 60;

/// The prefix of branches that only mainstay writes.
const OURS: &str = "mainstay/";

/// The plan of a commit.
pub(crate) enum Preview {
    /// The applied commit contains this one.
    Contained,
    /// The commit must first be merged with the applied commit: both changed these files.
    Conflict(Vec<String>),
    /// The plan.
    Plan(Box<PlanReport>),
}

/// The form in which a commit is planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanMode {
    /// The commit itself, as it was pushed.
    Pushed,
    /// The commit itself, without a check of its signature: it is not signed yet.
    Drafted,
    /// The merge of the commit into the applied commit, also without a check of the signature.
    Merged,
}

impl SourceSync {
    /// Plans a commit.
    pub(crate) async fn preview(
        &self,
        commit: &CommitId,
        view: &View,
        mode: PlanMode,
    ) -> Result<Preview, Error> {
        let base = view.head_of(&self.name).map(|head| head.commit.clone());
        let (what, scope) = match base.filter(|_| mode == PlanMode::Merged) {
            None if mode == PlanMode::Pushed => (Merged::As(commit.clone()), ReadPurpose::Plan),
            None => (Merged::As(commit.clone()), ReadPurpose::Unsigned),
            Some(base) => {
                let tip = commit.clone();
                let merged = self.in_repository(view, move |r| r.mirror.merged(&base, &tip));
                (merged.await??, ReadPurpose::Unsigned)
            }
        };
        let commit = match what {
            Merged::Contained => return Ok(Preview::Contained),
            Merged::Conflict(files) => return Ok(Preview::Conflict(files)),
            Merged::As(commit) => commit,
        };
        let now = clock::now();
        let mut candidate = self.build_candidate(&commit, view, now, scope).await?;
        let view = view.clone();
        let plan = move || {
            candidate.problems.extend(allocation_problems(&view, &candidate));
            Preview::Plan(Box::new(plan_of(&view, candidate, now)))
        };
        Ok(tokio::task::spawn_blocking(plan).await?)
    }
}

/// Only a dry run shows whether the ClusterIPs and node ports of changed Services are available.
fn allocation_problems(view: &View, candidate: &Candidate) -> Vec<Problem> {
    let mut services =
        candidate.wanted.iter().filter(|desired| desired.object.key().is::<Service>());
    match candidate.problems.is_empty() && services.any(|desired| admit::differs(view, desired)) {
        true => admit::trial(view, candidate),
        false => Vec::new(),
    }
}

/// The plan of a candidate. A candidate with problems gets only the problems: files that could not
/// be read would look like deletions.
pub(crate) fn plan_of(view: &View, mut candidate: Candidate, now: Timestamp) -> PlanReport {
    let mut wanted = std::mem::take(&mut candidate.wanted);
    wanted.retain(|desired| !candidate.skips(desired));
    let commit = Some(candidate.commit.to_string());
    let source = candidate.spec.source.clone();
    let restored = delivery::storage::restoration::claims(view, &candidate);
    let Candidate { problems, mut warnings, deletes, held, .. } = candidate;
    warnings.extend(
        held.map(|hold| Problem { message: freeze::hold_message(&hold), ..Problem::default() }),
    );
    if !problems.is_empty() {
        return PlanReport { commit, problems, warnings, ..PlanReport::default() };
    }
    let clashes = controllers::clashes(view, &wanted, &deletes);
    // Without a cache, as after a restart, a candidate also lists the objects that it leaves alone.
    wanted.retain(|d| kinds::order(&d.object).hook.is_some() || admit::differs(view, d));
    let mut plan = report::diff(view, &wanted, &deletes);
    plan.hooks = report::hooks(&wanted);
    plan.commit = commit;
    plan.base = view.head_of(&source).map(|head| head.commit.to_string());
    let unbound = vet::unbound_claims(view, &wanted, &deletes, now);
    plan.warnings = [warnings, plan.warnings, clashes, unbound].concat();
    let mut found = forecast(view, &wanted, &deletes, now);
    // A team may read this plan, so it names no pods outside the source's namespaces.
    let allowed = view.get::<kinds::GitSource>("", &source).map(|source| &source.spec.namespaces);
    let is_shown = |key: &Key| {
        allowed.is_none_or(|all| all.is_empty() || all.iter().any(|one| key.namespace == *one))
    };
    found.ended.retain(is_shown);
    found.deleted.retain(is_shown);
    found.empty_claims.retain(is_shown);
    found.placed.retain(|(key, _), _| is_shown(key));
    found.unplaced.retain(|(key, _), _| is_shown(key));
    let names = |keys: &BTreeSet<Key>| {
        keys.iter().map(|key| format!("{}/{}", key.namespace, key.name)).collect()
    };
    plan.restarts = names(&found.ended);
    plan.deleted_pods = names(&found.deleted);
    plan.empty_claims = names(&(&found.empty_claims - &restored));
    plan.retained_claims = names(&found.retained_claims);
    let placed = |((key, node), pods): ((Key, _), u64)| PlacedPods {
        object: key.to_string(),
        node: format!("{node}"),
        pods,
    };
    plan.placed = found.placed.into_iter().map(placed).collect();
    let object_ref = |key: &Key| {
        let origin = wanted.iter().find(|desired| desired.object.key() == key).map(|d| &d.origin);
        ObjectLine {
            object: key.to_string(),
            file: origin.map(|origin| origin.file.clone()).unwrap_or_default(),
            line: origin.map(|origin| origin.line).unwrap_or_default(),
        }
    };
    let unplaced = |((key, reason), pods): ((Key, String), u64)| UnplacedPods {
        object: object_ref(&key),
        pods,
        reason,
    };
    plan.unplaced = found.unplaced.into_iter().map(unplaced).collect();
    plan
}

/// A conflict as problems of a plan.
pub(crate) fn conflict(files: Vec<String>) -> PlanReport {
    let problem = |file| {
        let message =
            "merge conflict with the applied commit: merge the two commits and resolve it"
                .to_owned();
        Problem { file, message, ..Problem::default() }
    };
    let problems = files.into_iter().map(problem).collect();
    PlanReport { problems, ..PlanReport::default() }
}

/// Writes plan notes.
pub struct Previewer {
    importer: Arc<SourceSync>,
    /// The planned tips, each with the applied commit of its plan; the notes of these plans are
    /// written.
    planned: BTreeMap<String, (CommitId, CommitId)>,
}

impl Previewer {
    /// Plans branches of the given source.
    pub fn new(importer: Arc<SourceSync>) -> Self {
        Self { importer, planned: BTreeMap::new() }
    }

    /// Plans whenever a branch may have moved, or the applied commit has changed, while this server
    /// leads, until `stop`.
    pub async fn run(mut self, nudge: Arc<Notify>, stop: CancellationToken) {
        let mut roles = self.importer.store.roles();
        let mut views = self.importer.store.views();
        let mut watch = None;
        let mut failures = 0;
        loop {
            let head = head(&views.borrow_and_update());
            let mut more = false;
            if self.importer.store.is_leader() {
                self.importer.renew_watch(&mut watch, None);
                match self.round().await {
                    Ok(left) => (more, failures) = (left, 0),
                    Err(error) => {
                        failures += 1;
                        tracing::warn!(
                            event = "branches not planned", %error, attempt = failures,
                            "cannot compute plans for Git branches; will retry"
                        );
                    }
                }
            } else {
                self.planned.clear();
            }
            let pause = self.importer.poll_delay(failures);
            tokio::select! {
                () = stop.cancelled() => return,
                () = std::future::ready(()), if more => {}
                () = nudge.notified() => {}
                () = moved(&mut watch) => {}
                moved = views.wait_for(|view| self::head(view) != head) => if moved.is_err() { return },
                changed = roles.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(Duration::from_millis(GATHER_MS)) => {}
            }
        }
    }

    /// Plans the due branches, at most [`BRANCHES_MAX`]; returns whether more are due.
    async fn round(&mut self) -> Result<bool, Error> {
        let view = self.importer.store.view();
        let (Some(base), Some(config)) = (head(&view), view.config()) else { return Ok(false) };
        let cluster = config.cluster_id.clone();
        let tips = self.tips(self.planned.is_empty()).await?;
        self.planned.retain(|name, _| tips.contains_key(name));
        let mut due = tips.into_iter().filter(|(name, tip)| {
            self.planned.get(name).is_none_or(|(t, b)| (t, b) != (tip, &base))
        });
        let now: Vec<(String, CommitId)> = due.by_ref().take(BRANCHES_MAX).collect();
        let more = due.next().is_some();
        let mut notes = BTreeMap::new();
        for (_, tip) in &now {
            notes.extend(
                self.note(tip, &view, &base, &cluster).await?.map(|text| (tip.clone(), text)),
            );
        }
        self.write(notes).await?;
        self.planned.extend(now.into_iter().map(|(name, tip)| (name, (tip, base.clone()))));
        Ok(more)
    }

    /// The branches that may be merged.
    async fn tips(&self, first: bool) -> Result<BTreeMap<String, CommitId>, Error> {
        let mirror = self.importer.mirror.clone();
        let oldest = clock::now().plus_seconds(-TIP_DAYS_MAX * 86_400);
        let fetch = move || {
            let within = Duration::from_secs(REMOTE_SECONDS_MAX);
            if first {
                mirror.fetch_notes(PLAN_NOTES_REFERENCE, within)?;
            }
            let mut tips = mirror.branches(&|name| is_planned(&mirror, name), within)?;
            let reader = mirror.reader()?;
            tips.retain(|_, tip| reader.commit(tip).is_ok_and(|c| c.committer.at >= oldest));
            Ok::<_, git::Error>(tips)
        };
        Ok(tokio::task::spawn_blocking(fetch).await??)
    }

    /// The note that is missing for a tip.
    async fn note(
        &self,
        tip: &CommitId,
        view: &View,
        base: &CommitId,
        cluster: &str,
    ) -> Result<Option<String>, Error> {
        let (mirror, on) = (self.importer.mirror.clone(), tip.clone());
        let there = move || mirror.note(PLAN_NOTES_REFERENCE, &on);
        let there = tokio::task::spawn_blocking(there).await??;
        if there.is_some_and(|note| report::is_note_of(&note, base, cluster)) {
            return Ok(None);
        }
        Ok(match self.importer.preview(tip, view, PlanMode::Merged).await? {
            Preview::Contained => None,
            Preview::Conflict(files) => Some(report::unmergeable(&files, base, cluster)),
            Preview::Plan(plan) => Some(report::plan_note(&plan, base, cluster)),
        })
    }

    async fn write(&self, notes: BTreeMap<CommitId, String>) -> Result<(), Error> {
        if notes.is_empty() {
            return Ok(());
        }
        let mirror = self.importer.mirror.clone();
        let count = notes.len();
        let write = move || {
            let within = Duration::from_secs(REMOTE_SECONDS_MAX);
            mirror.write_notes(PLAN_NOTES_REFERENCE, &notes, &status_writer::committer(), within)
        };
        tokio::task::spawn_blocking(write).await??;
        tracing::info!(
            event = "branches planned",
            notes = count,
            "wrote plans for branches to Git notes"
        );
        Ok(())
    }
}

fn head(view: &View) -> Option<CommitId> {
    view.head().map(|head| head.commit.clone())
}

/// Whether a branch gets plans: it is neither the desired branch nor one that mainstay writes.
pub(crate) fn is_planned(mirror: &Mirror, name: &str) -> bool {
    let desired = mirror.followed();
    desired.is_none_or(|followed| followed.strip_prefix("refs/heads/") != Some(name))
        && !name.starts_with(OURS)
}
