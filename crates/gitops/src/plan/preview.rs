//! Plans a commit before it is merged: for `mainstay plan` and `diff`, and for the notes on
//! branches.

use std::collections::BTreeSet;

use controllers::{forecast, preview::vet};
use delivery::{admit, admit::Candidate, freeze, siblings};
use git::Merged;
use k8s_openapi::api::core::v1::Service;
use kinds::GitSource;
use model::{CommitId, Key, Problem, Timestamp};
use report::{ObjectLine, PlacedPods, PlanReport, UnplacedPods};
use state::View;

use crate::{clock, error::Error, source::SourceSync, validate::candidate::ReadPurpose};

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
        let base = self.applied_commit(view);
        let (what, scope) = match base.clone().filter(|_| mode == PlanMode::Merged) {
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
        let plan = if self.spec.is_by_unit() {
            self.plan_units(&commit, base, view).await?
        } else {
            self.plan_whole(&commit, view, scope, false).await?
        };
        Ok(Preview::Plan(Box::new(plan)))
    }

    /// The applied commit; for a source with units, the latest commit that all of them have
    /// checked.
    pub(crate) fn applied_commit(&self, view: &View) -> Option<CommitId> {
        if self.spec.is_by_unit() {
            return CommitId::parse(
                view.get::<GitSource>("", &self.name)?.status.admitted_commit.as_deref()?,
            );
        }
        view.head_of(&self.name).map(|head| head.commit.clone())
    }

    /// Plans a commit of a source without units, or of one unit. What its `has_changed_siblings`
    /// may provide is only a warning.
    pub(crate) async fn plan_whole(
        &self,
        commit: &CommitId,
        view: &View,
        purpose: ReadPurpose,
        has_changed_siblings: bool,
    ) -> Result<PlanReport, Error> {
        let now = clock::now();
        let mut candidate = self.build_candidate(commit, view, now, purpose).await?;
        let (view, namespaces) = (view.clone(), self.spec.namespaces.clone());
        let plan = move || {
            candidate.problems.extend(allocation_problems(&view, &candidate));
            let solvable = candidate
                .problems
                .extract_if(.., |one| has_changed_siblings && siblings::may_solve(one));
            candidate.warnings.extend(solvable.map(|problem| Problem {
                message: format!(
                    "unless another unit of this commit solves it: {}",
                    problem.message
                ),
                ..problem
            }));
            plan_of(&view, candidate, &namespaces, now)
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
/// be read would look like deletions. `namespaces` are those to which its source is restricted.
pub(crate) fn plan_of(
    view: &View,
    mut candidate: Candidate,
    namespaces: &[String],
    now: Timestamp,
) -> PlanReport {
    let additional_pods = delivery::canaries::additional_pods(view, &candidate);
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
    found.add_canaries(view, &wanted, &additional_pods, now);
    // A team may read this plan, so it names no pods outside the source's namespaces.
    let is_shown =
        |key: &Key| namespaces.is_empty() || namespaces.iter().any(|one| key.namespace == *one);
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
