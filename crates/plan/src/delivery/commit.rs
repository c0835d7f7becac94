//! The state of an admitted commit: in progress, healthy, degraded, or superseded.
//!
//! The rules for the desired state of an object are those of kstatus
//! (github.com/kubernetes-sigs/cli-utils, pkg/kstatus).

use std::collections::BTreeSet;

use k8s_openapi::api::{
    coordination::v1::Lease,
    core::v1::{Event, Node},
};
use kinds::{Commit, CommitChanges, CommitState, CommitStatus, GitSource, RevertState};
use model::{CommitName, GroupKind, Key, Object, Timestamp};
use state::{Change, Command, Head, OutboxItem, View};

use super::{
    commit_conditions, commit_timings,
    failure::{self, FailedWorkload},
    hopeless::{self, Outlook},
};
use crate::{
    Controller, Inputs, Plan,
    batch::Batch,
    condition::WAITING,
    delivery::{
        health::{HealthSummary, Waiting, health_summary, version},
        key_of,
    },
};

/// Seconds for which a workload that ran may be unavailable before its commit counts as degraded. A
/// replaced pod is ready by then, so Git does not get a note for every restart.
const AWAY_SECONDS: i64 = 30;
/// Most problems that a commit's status lists; its message has the number of the others.
const PROBLEMS_MAX: usize = 20;

/// Most commits of the main source that State keeps, and so the most that `history` and `kubectl
/// get commits` can show. Git keeps all of them.
const COMMITS_MAX: usize = 500;

/// Most commits of each other source that State keeps: there may be a hundred sources.
const GUEST_COMMITS_MAX: usize = 50;

/// Most commits of each unit that State keeps: there may be thousands of units.
const UNIT_COMMITS_MAX: usize = 10;

/// Updates the state of commits.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "commit-controller", affected, all, plan };

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<Commit>(), None).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<Commit>() {
        // A new head supersedes the commits before it.
        let name = CommitName::parse(&change.key.name).filter(|_| crate::is_new(change));
        return match name {
            Some(name) => keys_of(view, &name.source),
            None => crate::still(&change.key, view),
        };
    }
    if change.key.is::<GitSource>() && change.new.is_none() {
        return keys_of(view, &change.key.name);
    }
    let silent = change.key.is::<Event>() || change.key.is::<Lease>() || change.key.is::<Node>();
    let heads = view.heads().filter(|_| !silent);
    let keys = heads.map(|(source, head)| key_of(&CommitName::new(source, &head.commit)));
    keys.filter(|key| view.object(key).is_some()).collect()
}

fn keys_of(view: &View, source: &str) -> BTreeSet<Key> {
    view.commits_of(source).map(|(_, object, _)| object.key().clone()).collect()
}

fn plan(view: &View, key: &Key, inputs: &Inputs<'_>) -> Plan {
    let Some((object, commit)) = view.object(key).and_then(|o| Some((o, o.view::<Commit>()?)))
    else {
        return Plan::default();
    };
    let Some(name) = CommitName::parse(&key.name) else { return Plan::default() };
    if !name.is_main() && view.get::<GitSource>("", &name.source).is_none() {
        return let_go(view, object, &name);
    }
    let Some(head) = view.head_of(&name.source) else { return Plan::default() };
    let runs = head.commit == name.id;
    let mut status = commit.status.clone();
    let mut wake_at = None;
    // A refused or failed commit keeps its state.
    let is_over = status.state == CommitState::Refused || status.failure.is_some();
    if runs && !is_over {
        wake_at = judge(view, &name, head, &mut status, inputs);
    } else if matches!(status.state, CommitState::Admitted | CommitState::Progressing) {
        status.state = CommitState::Superseded;
        status.reason = "Superseded".to_owned();
        status.message = format!("{} took its place", head.commit.short());
    }
    commit_conditions::note(&mut status, object, inputs.now);
    let mut batch = Batch::default();
    if runs {
        forget(view, &name, &mut batch);
    }
    if status == commit.status {
        return batch.into_plan(wake_at);
    }
    let is_new_state = status.state != commit.status.state;
    let due = status.failure.as_ref().is_some_and(|f| f.revert == RevertState::Due) && !is_over;
    batch.status(object, &status);
    if status.failure.is_some() && !is_over {
        batch.warning(object, CONTROLLER.name, "RolloutFailed", status.message.clone());
    }
    let mut plan = batch.into_plan(wake_at);
    if is_new_state {
        plan.commands.push(Command::Enqueue(OutboxItem::Note(name.clone())));
    }
    if due {
        // This command must come first: after the status is written, the revert would not be
        // planned again.
        plan.commands.insert(0, Command::Enqueue(OutboxItem::Revert(name)));
    }
    plan
}

/// Deletes a commit of a source that is no longer followed, and its revert.
fn let_go(view: &View, object: &Object, name: &CommitName) -> Plan {
    let due = view.due_reverts().filter(|(_, bad)| *bad == name);
    let mut commands: Vec<Command> = due.map(|(id, _)| Command::Done(id)).collect();
    let mut batch = Batch::default();
    batch.delete(object);
    let mut plan = batch.into_plan(None);
    commands.append(&mut plan.commands);
    Plan { commands, ..plan }
}

/// Deletes the oldest commits of a source above the limit; their notes in Git stay. The oldest
/// remaining commit keeps their counts for the metrics.
fn forget(view: &View, head: &CommitName, batch: &mut Batch) {
    let commits = || view.commits_of(&head.source);
    let source = view.get::<GitSource>("", &head.source);
    let most = match source.and_then(GitSource::parent) {
        _ if head.is_main() => COMMITS_MAX,
        Some(_) => UNIT_COMMITS_MAX,
        None => GUEST_COMMITS_MAX,
    };
    let surplus = commits().count().saturating_sub(most);
    if surplus == 0 {
        return;
    }
    let mut old: Vec<&Object> =
        commits().filter(|(name, ..)| name != head).map(|(_, o, _)| o).collect();
    old.sort_by_key(|o| (o.meta().creation_timestamp.clone(), o.revision()));
    let (gone, stay) = old.split_at(surplus.min(old.len()));
    gone.iter().for_each(|o| batch.delete(o));
    let Some((object, commit)) = stay.first().and_then(|o| Some((o, o.view::<Commit>()?))) else {
        return;
    };
    let mut status = commit.status.clone();
    let mut before = status.before.take().unwrap_or_default();
    let forgotten = gone.iter().filter_map(|o| o.view::<Commit>());
    forgotten.for_each(|commit| before.add(&commit.status));
    status.before = Some(before);
    batch.status(object, &status);
}

/// Updates the status of the running commit; returns the time of the next check.
fn judge(
    view: &View,
    name: &CommitName,
    head: &Head,
    status: &mut CommitStatus,
    inputs: &Inputs<'_>,
) -> Option<Timestamp> {
    let seconds = status.deadline_seconds.unwrap_or(inputs.timing.commit_deadline_seconds);
    let since = status.timings.admitted_at.map_or(head.at, Timestamp);
    let deadline = inputs.after_leader(since, seconds);
    let mut health = health_summary(view, &name.source);
    if status.timings.failed_at.is_none() {
        commit_timings::note(view, name, &mut status.timings, inputs.now);
    }
    let late = deadline <= inputs.now;
    let ran = status.timings.healthy_at.is_some();
    // A commit without changes cannot fail: a revert is as good as the commit that it restores.
    let may_fail = !ran && status.changes != CommitChanges::default();
    let again = match may_fail {
        true => give_up_early(view, &name.source, &mut health, inputs),
        false => None,
    };
    let failed = health.waiting.iter().any(|w| w.failed);
    let away_until = |since| inputs.after(since, AWAY_SECONDS);
    let away: Vec<Timestamp> =
        health.waiting.iter().filter_map(|w| w.away_since).map(away_until).collect();
    let broke = ran && away.iter().any(|at| *at <= inputs.now);
    if health.waiting.is_empty() {
        heal(status, health.count, inputs.now);
        return None;
    }
    let was = status.state;
    if failed || late && !ran || broke || was == CommitState::Degraded {
        degrade(status, &health, late && !ran, inputs.now);
        if may_fail && was != CommitState::Degraded {
            give_up(view, name, status, &health, late);
        }
        return None;
    }
    if ran {
        // A workload that ran before has some time to recover before the commit counts as degraded.
        return away.into_iter().min();
    }
    let first = &health.waiting[0];
    status.state = CommitState::Progressing;
    status.reason = "Progressing".to_owned();
    let ready = health.count - health.waiting.len();
    status.message =
        format!("{ready} of {} workloads are ready; {}", health.count, first.problem.message);
    Some(again.map_or(deadline, |at| at.min(deadline)))
}

/// Marks the workloads as failed that will not become ready by themselves; returns the time of the
/// next check of the others.
fn give_up_early(
    view: &View,
    source: &str,
    health: &mut HealthSummary,
    inputs: &Inputs<'_>,
) -> Option<Timestamp> {
    let mut again: Option<Timestamp> = None;
    let until = failure::good_until(view, source);
    let open =
        health.waiting.iter_mut().filter(|w| !w.failed && failure::is_guilty(view, &w.key, until));
    for waiting in open {
        let Some(object) = view.object(&waiting.key) else { continue };
        match hopeless::outlook(view, &version(view, object), inputs) {
            Outlook::Open(at) => again = again.into_iter().chain(at).min(),
            Outlook::Hopeless { reason, text } => {
                waiting.failed = true;
                waiting.reason = reason;
                waiting.problem.message += &format!("; {text}");
            }
        }
    }
    again
}

/// Returns the cluster to the last good commit when this rollout has failed.
fn give_up(
    view: &View,
    head: &CommitName,
    status: &mut CommitStatus,
    health: &HealthSummary,
    late: bool,
) {
    // A workload that only waits for others has not failed itself.
    let stuck = |w: &&Waiting| (late || w.failed) && w.reason != WAITING;
    let any = health.waiting.iter().any(|w| stuck(&w));
    let failed = health.waiting.iter().filter(|w| if any { stuck(w) } else { late });
    let failed: Vec<FailedWorkload<'_>> =
        failed.map(|w| FailedWorkload { key: &w.key, problem: &w.problem }).collect();
    status.failure = failure::of(view, head, &status.message, &failed);
    if let Some(failure) = &status.failure {
        status.message = failure::words(head, failure);
    }
}

fn heal(status: &mut CommitStatus, count: usize, now: Timestamp) {
    status.state = CommitState::Healthy;
    status.reason = "Healthy".to_owned();
    status.message = match count {
        1 => "1 workload is ready".to_owned(),
        n => format!("{n} workloads are ready"),
    };
    status.problems = Vec::new();
    status.timings.healthy_at.get_or_insert(now.0);
}

fn degrade(status: &mut CommitStatus, health: &HealthSummary, late: bool, now: Timestamp) {
    let failed = health.waiting.iter().find(|w| w.failed);
    let first = failed.unwrap_or(&health.waiting[0]);
    if status.state != CommitState::Degraded {
        status.reason = match (failed, late) {
            (Some(failed), _) => failed.reason.clone(),
            (None, true) => "DeadlineExceeded".to_owned(),
            (None, false) => "Unavailable".to_owned(),
        };
        status.timings.failed_at.get_or_insert(now.0);
    }
    status.state = CommitState::Degraded;
    let more = match health.waiting.len() - 1 {
        0 => String::new(),
        n => format!(" (and {n} more)"),
    };
    status.message = format!("{}{more}", first.problem.message);
    let problems = health.waiting.iter().map(|w| w.problem.clone());
    status.problems = problems.take(PROBLEMS_MAX).collect();
}
