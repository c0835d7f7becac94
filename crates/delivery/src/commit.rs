//! The state of an accepted commit: in progress, healthy, degraded, or superseded.
//!
//! The applied commit of a source shows the health of all its workloads, except for their
//! `earlier_faults`. Whether a commit is rolled
//! back depends only on its own rollout (`rollout_status`), which continues when a later commit
//! runs.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use kinds::{
    Commit, CommitState, CommitStatus, GitSource, RevertState, RolloutState, UnpushedCommits,
};
use model::{CommitId, CommitName, GroupKind, Key, Object, Timestamp};
use state::{Command, Head, OutboxItem, View};

use crate::{
    affected_commits, blocked, canaries, commit_conditions, commit_timings, earlier_faults,
    failure,
    failure::{PROBLEMS_MAX, RevertOutcome},
    health::{AWAY_SECONDS, NODE_FAULT, health_summary, is_current, unconfirmed},
    host_fault::FaultyNodes,
    key_of, restart, revert_hooks, rollout, rollout_status,
    rollout_status::{Unready, with_more},
    stopped, unpushed,
};

/// Maximum number of commits of the main source that State keeps, which limits what `history` and
/// `kubectl get commits` can show. Git keeps all of them.
const COMMITS_MAX: usize = 500;

/// Maximum number of commits of each other source that State keeps: there may be a hundred sources.
const GUEST_COMMITS_MAX: usize = 50;

/// Maximum number of commits of each unit that State keeps: there may be thousands of units.
const UNIT_COMMITS_MAX: usize = 10;

/// Updates the state of commits.
pub const CONTROLLER: Controller =
    Controller { name: "commit-controller", affected: affected_commits::by, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<Commit>(), None).map(|o| o.key().clone()).collect()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some((object, commit)) = view.object(key).and_then(|o| Some((o, o.view::<Commit>()?)))
    else {
        return ReconcileResult::default();
    };
    let Some(name) = CommitName::parse(&key.name) else { return ReconcileResult::default() };
    if !name.is_main() && view.get::<GitSource>("", &name.source).is_none() {
        return let_go(view, object, &name);
    }
    let Some(head) = view.head_of(&name.source) else { return ReconcileResult::default() };
    if head.commit == name.id {
        return plan_source(view, &name, head, inputs);
    }
    let mut status = commit.status.clone();
    if rollout::is_open(&status) || restart::is_watched(&status) {
        return ReconcileResult::default();
    }
    supersede(&mut status, &head.commit);
    ReconcileResult {
        commands: write(view, &name, status, inputs.now),
        ..ReconcileResult::default()
    }
}

/// Evaluates the applied commit of a source and all its rollouts in progress, which share the cost
/// of checking the workloads.
fn plan_source(
    view: &View,
    running: &CommitName,
    head: &Head,
    inputs: &Inputs<'_>,
) -> ReconcileResult {
    let source = running.source.as_str();
    let pending = unpushed::of(view, source);
    let mut judged: BTreeMap<CommitId, CommitStatus> = BTreeMap::new();
    let (mut commands, mut has_rollouts) = (Vec::new(), false);
    for (name, _, Commit { status, .. }) in view.commits_of(source) {
        has_rollouts |= rollout::is_open(status) || rollout::awaits_rollback(status);
        if name == *running
            || rollout::is_open(status)
            || restart::is_watched(status)
            || status.pending_rollback().is_some()
        {
            judged.insert(name.id, status.clone());
        } else if follows_head(&name, status, pending) {
            commands.extend(follow_revert(view, &name, status, head));
        }
    }
    let mut health = health_summary(view, source);
    let mut wake_at = Vec::new();
    let new_head = judged.get(&running.id).filter(|status| status.timings.healthy_at.is_none());
    let settling = new_head.into_iter().flat_map(|status| {
        restart::awaiting_reloader(view, status, inputs)
            .into_iter()
            .chain(unconfirmed(view, source, inputs))
    });
    for (waiting, until) in settling {
        health.waiting.push(waiting);
        wake_at.push(until);
    }
    let faulty_nodes = LazyCell::new(|| FaultyNodes::of(view));
    let unready = health.waiting.into_iter().map(|waiting| {
        let membership = (has_rollouts && waiting.reason != NODE_FAULT)
            .then(|| rollout::membership(view, source, &waiting.key));
        let waits_for_node =
            !waiting.is_aborted() && faulty_nodes.block(view, &waiting.key, inputs.now);
        Unready { membership: membership.flatten(), waits_for_node, by_restart: None, waiting }
    });
    let mut unfinished: Vec<Unready> = unready.collect();
    unfinished.iter_mut().for_each(|one| restart::attribute(view, &judged, one, inputs));
    let unready_count = unfinished.len();
    if has_rollouts {
        let stopped = stopped::all(view, source).into_iter().filter(|key| is_current(view, key));
        unfinished.extend(stopped.map(|key| Unready {
            membership: rollout::membership(view, source, &key),
            waits_for_node: false,
            by_restart: None,
            waiting: stopped::waiting(view, key),
        }));
    }
    // A workload that is scaled to zero is healthy, although its rollout has not finished.
    let unready = &unfinished[..unready_count];
    for (id, status) in &mut judged {
        let name = CommitName::new(source, id);
        if rollout::is_open(status) {
            wake_at.extend(rollout_status::update(view, &name, status, &unfinished, inputs));
        } else if restart::is_watched(status) {
            wake_at.extend(restart::update(view, &name, status, unready, inputs));
        }
        blocked::update(view, &name, status);
        // A rejected commit, and one that is rolled back, keeps its state.
        if name != *running {
            supersede(status, &head.commit);
        } else if status.state != CommitState::Refused && status.failure.is_none() {
            if status.timings.failed_at.is_none() {
                commit_timings::note(view, &name, &mut status.timings, inputs.now);
            }
            earlier_faults::update(view, source, status, unready);
            wake_at.extend(update_health(view, &name, head, status, unready, health.count, inputs));
        }
    }
    share_failures(view, source, &mut judged);
    for (id, status) in judged {
        commands.extend(write(view, &CommitName::new(source, &id), status, inputs.now));
    }
    let is_settled = |bad: &CommitName| {
        view.commit(bad).is_none_or(|commit| !rollout::awaits_rollback(&commit.status))
    };
    let settled = view.due_reverts().filter(|(_, bad)| bad.source == source && is_settled(bad));
    let mut batch = Batch::default();
    if commands.is_empty() {
        commands.extend(settled.map(|(id, _)| Command::Done(id)));
        forget(view, running, &mut batch);
        unpushed::unused_packs(view, source).for_each(|pack| batch.delete(pack));
    }
    commands.extend(batch.into_commands());
    ReconcileResult { commands, wake_at: wake_at.into_iter().min(), ..ReconcileResult::default() }
}

/// The commands that store the new status of a commit.
fn write(view: &View, name: &CommitName, mut status: CommitStatus, now: Timestamp) -> Vec<Command> {
    let object = view.object(&key_of(name));
    let Some((object, commit)) = object.and_then(|o| Some((o, o.view::<Commit>()?))) else {
        return Vec::new();
    };
    commit_conditions::note(&mut status, object, now);
    if status == commit.status {
        return Vec::new();
    }
    let mut commands = Vec::new();
    let mut batch = Batch::default();
    batch.status(object, &status);
    let has_failed = (rollout::is_open(&commit.status) || restart::is_watched(&commit.status))
        && status.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Failed);
    if has_failed {
        batch.warning(object, CONTROLLER.name, "RolloutFailed", status.message.clone());
    }
    if has_failed && status.failure.is_some() {
        // This command must come first: after the status is written, the rollback would not be
        // planned again.
        commands.push(Command::Enqueue(OutboxItem::Revert(name.clone())));
    }
    commands.extend(batch.into_commands());
    if has_failed || status.state != commit.status.state {
        commands.push(Command::Enqueue(OutboxItem::Note(name.clone())));
    }
    commands
}

/// Updates the status of a commit that is no longer the applied commit.
fn supersede(status: &mut CommitStatus, head: &CommitId) {
    status.unpushed = None;
    let has_result = status.timings.healthy_at.is_some() || status.timings.failed_at.is_some();
    let is_waiting = match status.state {
        CommitState::Admitted | CommitState::Progressing => true,
        CommitState::Degraded => !has_result,
        _ => false,
    };
    match &status.rollout {
        _ if !is_waiting => {}
        Some(rollout) if rollout.state == RolloutState::Progressing => {
            (status.state, status.reason) = (CommitState::Progressing, "Progressing".to_owned());
            status.message.clone_from(&rollout.message);
        }
        _ => {
            (status.state, status.reason) = (CommitState::Superseded, "Superseded".to_owned());
            status.message = format!("superseded by {}", head.short());
            status.problems = Vec::new();
        }
    }
}

/// Copies the result of a failed rollout to the rollouts that are rolled back with it.
fn share_failures(view: &View, source: &str, judged: &mut BTreeMap<CommitId, CommitStatus>) {
    let mut shared = Vec::new();
    for (bad, status) in judged.iter().filter(|(_, status)| rollout::awaits_rollback(status)) {
        let commits = status.failure.iter().flat_map(|failure| &failure.commits);
        let others = commits.filter_map(|id| CommitId::parse(id)).filter(|id| id != bad);
        shared.extend(others.map(|id| (id, bad.clone())));
    }
    for (id, bad) in shared {
        if let Some(rollout) = judged.get_mut(&id).and_then(|status| status.rollout.as_mut()) {
            rollout.not_restarted.clear();
        }
        // A rollout that has ended is superseded already.
        let Some(status) = judged.get_mut(&id).filter(|status| rollout::is_open(status)) else {
            continue;
        };
        if let Some(rollout) = &mut status.rollout {
            (rollout.state, rollout.message) = (RolloutState::Superseded, String::new());
            rollout.superseded_by = Some(bad.to_string());
        }
        if let Some(head) = view.head_of(source) {
            supersede(status, &head.commit);
        }
    }
}

/// Whether the state of a failed commit's revert depends on the applied commit.
fn follows_head(
    name: &CommitName,
    status: &CommitStatus,
    pending: Option<&UnpushedCommits>,
) -> bool {
    status.failure.as_ref().is_some_and(|failure| {
        failure.revert == RevertState::Due
            || rollout::awaits_rollback(status)
            || pending.is_some_and(|pending| RevertOutcome::of(pending, &name.id).is_some())
    })
}

/// The commands that record the outcome of a failed commit's revert.
fn follow_revert(
    view: &View,
    bad: &CommitName,
    status: &CommitStatus,
    head: &Head,
) -> Vec<Command> {
    let pending = unpushed::of(view, &bad.source);
    let outcome = match pending.and_then(|pending| RevertOutcome::of(pending, &bad.id)) {
        Some(outcome) => outcome,
        None if rollout::awaits_rollback(status) => return Vec::new(),
        None => RevertOutcome::overtaken(&head.commit),
    };
    let mut batch = Batch::default();
    let note = failure::settle(view, bad, outcome, &mut batch);
    batch.into_commands().into_iter().chain(note).collect()
}

/// Deletes a commit of a source that is no longer synced, and its revert.
fn let_go(view: &View, object: &Object, name: &CommitName) -> ReconcileResult {
    let due = view.due_reverts().filter(|(_, bad)| *bad == name);
    let mut commands: Vec<Command> = due.map(|(id, _)| Command::Done(id)).collect();
    let mut batch = Batch::default();
    batch.delete(object);
    unpushed::unused_packs(view, &name.source).for_each(|pack| batch.delete(pack));
    let mut plan = batch.into_result(None);
    commands.append(&mut plan.commands);
    ReconcileResult { commands, ..plan }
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
    let pending = unpushed::of(view, &head.source);
    let is_needed = |name: &CommitName, status: &CommitStatus| {
        name == head
            || rollout::is_open(status)
            || status.pending_rollback().is_some()
            || follows_head(name, status, pending)
    };
    let old = commits().filter(|(name, _, commit)| !is_needed(name, &commit.status));
    let mut old: Vec<&Object> = old.map(|(_, object, _)| object).collect();
    old.sort_by_key(|o| (o.meta().creation_timestamp.clone(), o.revision()));
    let (gone, stay) = old.split_at(surplus.min(old.len().saturating_sub(1)));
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

/// Updates the status of the applied commit from the health of all `count` workloads of its source;
/// returns the time of the next check.
fn update_health(
    view: &View,
    CommitName { source, id }: &CommitName,
    head: &Head,
    status: &mut CommitStatus,
    unready: &[Unready],
    count: usize,
    inputs: &Inputs<'_>,
) -> Option<Timestamp> {
    let (exempt, unready): (Vec<_>, Vec<_>) =
        unready.iter().partition(|one| earlier_faults::is_exempt(status, one));
    let Some(first) = unready.first() else {
        heal(status, count, &exempt, inputs.now);
        return None;
    };
    let was_healthy = status.timings.healthy_at.is_some() || status.has_earlier_faults();
    // The rollout of an earlier commit has its own deadline.
    let is_of_others = |one: &&Unready| {
        one.membership.as_ref().is_some_and(|member| member.owner != *id)
            && status.is_earlier_fault(&one.waiting.key)
    };
    let has_deadline = !was_healthy && !unready.iter().all(is_of_others);
    let deadline = (has_deadline && !canaries::is_in_progress(view, source))
        .then(|| rollout_status::deadline(view, source, status, head.at, inputs));
    let is_late = deadline.is_some_and(|deadline| deadline <= inputs.now);
    // A workload in a rollout uses that rollout's deadline, and its failure is attributed to that
    // commit.
    let settled = || unready.iter().filter(|u| u.membership.is_none()).map(|u| &u.waiting);
    let down_at = |since| inputs.after(since, AWAY_SECONDS);
    let down = settled().find(|w| w.away_since.is_some_and(|since| down_at(since) <= inputs.now));
    let failed = settled().find(|waiting| waiting.failed);
    let own = unready.iter().find(|u| u.membership.as_ref().is_some_and(|m| m.owner == *id));
    let cause = down.or(failed).unwrap_or(&own.unwrap_or(first).waiting);
    if down.is_some() || failed.is_some() || is_late || status.state == CommitState::Degraded {
        if status.state != CommitState::Degraded {
            status.reason = match failed {
                Some(failed) => failed.reason.clone(),
                None if down.is_some() => "Unavailable".to_owned(),
                None => "DeadlineExceeded".to_owned(),
            };
        }
        // The commit may still be the one that repairs a workload that is down.
        if failed.is_some() || is_late || was_healthy {
            status.timings.failed_at.get_or_insert(inputs.now.0);
        }
        status.state = CommitState::Degraded;
        status.message = with_more(&cause.problem.message, unready.len());
        let name = CommitName::new(source, id);
        if revert_hooks::is_advised(&name, status) {
            status.message += &format!("; {}", revert_hooks::command(&name));
        }
        let others = unready.iter().map(|u| &u.waiting).filter(|waiting| waiting.key != cause.key);
        let problems = [cause].into_iter().chain(others).map(|waiting| waiting.problem.clone());
        status.problems = problems.take(PROBLEMS_MAX).collect();
        return deadline.filter(|_| status.timings.failed_at.is_none());
    }
    if !was_healthy {
        (status.state, status.reason) = (CommitState::Progressing, "Progressing".to_owned());
        let ready = count.saturating_sub(unready.len() + exempt.len());
        status.message =
            format!("{ready} of {count} workloads are ready; {}", cause.problem.message);
    } else {
        // The state is kept for a while, but the count must be accurate.
        let unavailable = unready.iter().filter(|u| u.waiting.away_since.is_some()).count();
        status.message = ready_message(count.saturating_sub(unavailable + exempt.len()), count);
    }
    settled().filter_map(|waiting| waiting.away_since).map(down_at).chain(deadline).min()
}

fn ready_message(ready: usize, count: usize) -> String {
    match count {
        _ if ready < count => format!("{ready} of {count} workloads are ready"),
        1 => "1 workload is ready".to_owned(),
        _ => format!("{count} workloads are ready"),
    }
}

fn heal(status: &mut CommitStatus, count: usize, earlier_faults: &[&Unready], now: Timestamp) {
    status.state = CommitState::Healthy;
    status.message = ready_message(count.saturating_sub(earlier_faults.len()), count);
    status.problems = Vec::new();
    if let Some(first) = earlier_faults.first() {
        let which = with_more(&first.waiting.key.to_string(), earlier_faults.len());
        CommitStatus::OTHERS_NOT_READY.clone_into(&mut status.reason);
        status.message += &format!("; not ready since before this commit: {which}");
    } else {
        status.reason = "Healthy".to_owned();
        status.timings.healthy_at.get_or_insert(now.0);
    }
    if let Some(rollout) = &mut status.rollout {
        (rollout.state, rollout.message) = (RolloutState::Complete, String::new());
    }
}
