//! Which rollout a workload belongs to.
//!
//! The [`Origin`] of a workload lists the commits that changed its pod template since it was last
//! ready; that of a ConfigMap or Secret lists the commits that changed its data. The workload
//! determines the health of the latest of these commits, and its failure is attributed to all of
//! them.

use std::collections::BTreeSet;

use canary::Release;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kinds::{Commit, CommitPurpose, CommitStatus, RevertState, RolloutState};
use model::{CommitId, CommitName, Key};
use state::{DesiredObject, Origin, View};

use crate::{health, revert_hooks, stopped, template};

/// Maximum number of commits that an object lists; older ones are not reverted with it.
const COMMITS_MAX: usize = 16;

/// The list for the [`Origin`] of an object that a commit with this purpose writes.
pub fn assign(view: &View, desired: &DesiredObject, purpose: CommitPurpose) -> Box<[CommitId]> {
    let (key, new) = (desired.object.key(), &desired.origin);
    let before = view.origin_in(&new.source, key);
    let earlier = before.map(|origin| &*origin.rollouts).unwrap_or_default();
    if !is_rolled_out(view, desired, before) {
        return earlier.into();
    }
    let is_unfinished = |id: &&CommitId| {
        view.commit_of(&new.source, id).is_some_and(|commit| is_unfinished(&commit.status))
    };
    let is_stopped = || {
        view.object(key).is_some_and(stopped::has_no_replicas)
            && stopped::all(view, &new.source).contains(key)
    };
    let is_ready = || kinds::is_workload(key) && health::is_current(view, key) && !is_stopped();
    let mut commits: Vec<CommitId> = match purpose {
        CommitPurpose::Rollback => Vec::new(),
        _ if earlier.is_empty() || is_ready() => Vec::new(),
        _ => {
            earlier.iter().rev().take_while(is_unfinished).take(COMMITS_MAX - 1).cloned().collect()
        }
    };
    commits.retain(|id| *id != new.commit);
    commits.reverse();
    // A restart does not take a workload out of the rollout that it is in.
    if purpose != CommitPurpose::Operation || commits.is_empty() {
        commits.push(new.commit.clone());
    }
    commits.into()
}

/// Whether writing an object starts a rollout.
fn is_rolled_out(view: &View, desired: &DesiredObject, before: Option<&Origin>) -> bool {
    let key = desired.object.key();
    let live = view.object(key).filter(|live| !live.is_terminating());
    if kinds::order(&desired.object).hook.is_some() {
        return desired.origin.ended.is_none();
    }
    if live.is_some() && before.is_some_and(|origin| origin.has_same_manifest(&desired.origin)) {
        return false;
    }
    if kinds::is_workload(key) {
        return live.is_none_or(|live| template::starts_rollout(live, &desired.object));
    }
    // All workloads of a first commit are in its rollout anyway.
    let is_configuration = key.is::<ConfigMap>() || key.is::<Secret>();
    if !is_configuration || view.head_of(&desired.origin.source).is_none() {
        return false;
    }
    live.is_none_or(|live| template::changes_data(live, &desired.object))
}

/// Whether the changes of a commit have neither been rolled out successfully nor rolled back.
fn is_unfinished(status: &CommitStatus) -> bool {
    let is_rolled_back = status.failure.is_some() && !awaits_rollback(status);
    let rollout = status.rollout.as_ref().filter(|_| !is_rolled_back);
    rollout.is_some_and(|r| r.purpose == CommitPurpose::Change && r.state != RolloutState::Complete)
}

/// Whether the rollout of a commit failed, and its rollback has not been applied yet.
pub(crate) fn awaits_rollback(status: &CommitStatus) -> bool {
    status.failure.as_ref().is_some_and(|failure| {
        let is_open = match failure.revert {
            RevertState::Due => true,
            RevertState::Held => failure.why.is_empty() && status.rollout.is_some(),
            _ => false,
        };
        is_open && failure.commit.is_none()
    })
}

/// Whether a commit was accepted as an operational write.
pub(crate) fn is_operation(commit: &Commit) -> bool {
    commit.status.rollout.as_ref().is_some_and(|r| r.purpose == CommitPurpose::Operation)
}

/// Whether the rollout of a commit has no result yet.
pub(crate) fn is_open(status: &CommitStatus) -> bool {
    status.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Progressing)
}

/// The rollout that a workload belongs to.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    /// The commit whose health the workload determines.
    pub(crate) owner: CommitId,
    /// All commits that changed the workload or its configuration since it was last ready.
    pub(crate) commits: BTreeSet<CommitId>,
    /// Whether these commits changed only the configuration, and started no pods with it.
    pub(crate) is_by_configuration: bool,
}

/// The rollout in progress that a workload of a source belongs to, or the failed one that is about
/// to be rolled back.
pub(crate) fn membership(view: &View, source: &str, key: &Key) -> Option<Membership> {
    let active = |key: &Key| {
        let commits = &view.origin_in(source, key)?.rollouts;
        let status = &view.commit_of(source, commits.last()?)?.status;
        (is_open(status) || awaits_rollback(status))
            .then_some((status.timings.admitted_at, commits))
    };
    let own = active(key);
    let configuration = view.object(key).map(template::configuration).unwrap_or_default();
    let lists: Vec<_> = own.into_iter().chain(configuration.iter().filter_map(active)).collect();
    let Some((_, newest)) = lists.iter().max_by_key(|(admitted_at, _)| *admitted_at) else {
        return resumed_by(view, source, key).map(|owner| Membership {
            owner: owner.clone(),
            commits: [owner.clone()].into(),
            is_by_configuration: false,
        });
    };
    let unreleased =
        configuration.iter().chain([key]).flat_map(|one| since_stable(view, source, key, one));
    let promoted_at = last_promotion(view, source, key);
    let is_untested = |id: &&CommitId| {
        promoted_at.is_none()
            || view
                .commit_of(source, id)
                .is_some_and(|commit| commit.status.timings.admitted_at > promoted_at)
    };
    Some(Membership {
        owner: newest.last()?.clone(),
        commits: lists
            .iter()
            .flat_map(|(_, commits)| commits.iter())
            .chain(unreleased)
            .filter(is_untested)
            .cloned()
            .collect(),
        is_by_configuration: own.is_none() && canary::of_deployment(view, key).is_none(),
    })
}

/// For a Deployment in an unfinished release: when the commit of its last promotion was applied. It
/// is not at fault, even if its rolling update was interrupted.
fn last_promotion(view: &View, source: &str, key: &Key) -> Option<i64> {
    let (_, member) = canary::of_deployment(view, key).filter(|(one, _)| one.is_unfinished())?;
    let name = member.name();
    let promoted = view.commits_of(source).map(|(.., commit)| &commit.status).filter(|status| {
        status
            .canary
            .iter()
            .any(|one| one.phase == canary::Phase::Promoted && one.deployments.contains(&name))
    });
    promoted.filter_map(|status| status.timings.admitted_at).max()
}

/// The open rollout that continues a failed one without changing its workload: the retry of a
/// release, or the rollback that skips a hook.
fn resumed_by<'a>(view: &'a View, source: &str, key: &Key) -> Option<&'a CommitId> {
    if let Some((Release { commit, .. }, _)) = canary::of_deployment(view, key)
        && commit.source == source
        && is_open(&view.commit(commit)?.status)
    {
        return Some(&commit.id);
    }
    let head = &view.head_of(source)?.commit;
    let status = &view.commit_of(source, head)?.status;
    let failed = CommitName::new(source, view.origin_in(source, key)?.rollouts.last()?);
    let skips_hook = status.rollout.as_ref()?.purpose == CommitPurpose::Rollback
        && revert_hooks::is_advised(&failed, &view.commit(&failed)?.status);
    (skips_hook && is_open(status) && !status.is_earlier_fault(key)).then_some(head)
}

/// For a Deployment in a release: the superseded commits that changed an object since its stable
/// version. An abort returns to that version, so their changes must be reverted too.
fn since_stable<'a>(
    view: &'a View,
    source: &str,
    deployment: &Key,
    key: &Key,
) -> Vec<&'a CommitId> {
    let status = |id: &CommitId| view.commit_of(source, id).map(|commit| &commit.status);
    let member = canary::of_deployment(view, deployment);
    let Some(stable) = member.and_then(|(_, member)| status(&member.stable_commit)) else {
        return Vec::new();
    };
    let is_later = |one: &CommitStatus| {
        one.timings.admitted_at > stable.timings.admitted_at
            && one.rollout.as_ref().is_some_and(|r| r.state == RolloutState::Superseded)
    };
    let commits = view.origin_in(source, key).into_iter().flat_map(|origin| &origin.rollouts);
    commits.filter(|id| status(id).is_some_and(is_later)).collect()
}

/// What the order of a workload depends on in its rollout.
pub(crate) struct RolloutOrder<'a> {
    admitted_at: Option<i64>,
    /// The hooks that have succeeded for the rollout.
    succeeded: &'a [String],
}

impl RolloutOrder<'_> {
    /// Whether the rollout waits for a hook: not when it has succeeded for this rollout, and not
    /// when it runs only for later commits.
    pub(crate) fn awaits(&self, view: &View, hook: &Key) -> bool {
        let first = view.origin(hook).and_then(|o| view.commit_of(&o.source, o.rollouts.first()?));
        let is_later = first.is_some_and(|c| c.status.timings.admitted_at > self.admitted_at);
        !is_later && !self.succeeded.contains(&hook.to_path())
    }
}

/// The rollout whose order a workload must follow: its hooks, waves and dependencies. `None` once
/// that rollout is over, so that the order never delays scaling, a rollback or a replaced pod.
pub(crate) fn ordering<'a>(view: &'a View, origin: &Origin) -> Option<RolloutOrder<'a>> {
    let has_been_healthy = |status: &CommitStatus| {
        let mut all = view.commits_of(&origin.source).map(|(.., commit)| &commit.status.timings);
        status.timings.healthy_at.is_some()
            || all.any(|timings| timings.healthy_at > status.timings.admitted_at)
    };
    origin.rollouts.last().into_iter().chain([&origin.commit]).find_map(|id| {
        let status = &view.commit_of(&origin.source, id)?.status;
        let order = |succeeded| RolloutOrder { admitted_at: status.timings.admitted_at, succeeded };
        let Some(rollout) = &status.rollout else {
            // An earlier release accepted the commit.
            return (!has_been_healthy(status)).then(|| order(&[]));
        };
        let is_ordered = match rollout.state {
            RolloutState::Progressing => true,
            RolloutState::Failed => is_unfinished(status) && !has_been_healthy(status),
            RolloutState::Complete | RolloutState::Superseded => false,
        };
        (is_ordered && rollout.purpose == CommitPurpose::Change).then(|| order(&rollout.hooks))
    })
}
