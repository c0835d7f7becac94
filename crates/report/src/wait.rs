//! Whether a commit, or a later commit, is healthy: the condition of `mainstay wait`.

use health::{Health, pod_state, pods_of};
use k8s_openapi::api::core::v1::Pod;
use kinds::{Commit, CommitState, RolloutState};
use model::{CommitId, CommitName, Key, Object, Problem, text::count_of};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

use super::{
    cluster::{running_of, short},
    commit_message::reason_beside,
    crashes::{self, Crash},
    deletions::PendingDeletion,
    history::state_word,
    unhealthy::{HealthLine, unhealthy},
};

/// Maximum lines about objects that are not healthy yet.
pub(super) const LINES_MAX: usize = 20;

/// The outcome of a wait so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WaitOutcome {
    /// The commit may still become healthy.
    #[default]
    Pending,
    /// The commit, or a later commit, is healthy.
    Healthy,
    /// The commit was rejected, failed or was reverted, or a later commit replaced it and failed.
    Failed,
}

/// The result of a wait for a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WaitReport {
    /// The full id of the commit that the wait is for.
    pub commit: String,
    /// The outcome of the wait so far.
    pub outcome: WaitOutcome,
    /// The full id of the commit that decided the outcome: the commit that the wait is for, or a
    /// later one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The state of that commit, in one sentence.
    pub message: String,
    /// The problems for which the commit was rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// The objects that are not healthy yet, a line for each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<String>,
    /// For a healthy commit: the removed objects that still wait for their finalizers or for other
    /// units, a line for each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deletions: Vec<String>,
    /// For a failed rollout: the containers that crashed, with their last output.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crashes: Vec<Crash>,
}

/// The state of a wait for `commit`. `carrier` is the later commit with which it was applied, if it
/// was pushed together with others: Git knows that, a View does not.
pub fn wait_on(view: &View, commit: &CommitName, carrier: Option<&CommitName>) -> WaitReport {
    let is_unapplied = |name: &&CommitName| {
        view.commit(name).is_some_and(|one| one.status.timings.admitted_at.is_none())
    };
    if let Some(latest) = carrier.filter(is_unapplied) {
        return WaitReport { commit: commit.id.to_string(), ..wait_on(view, latest, None) };
    }
    let wanted = view.commit(commit);
    let decisive = decisive(view, commit, carrier);
    let rollout = decisive.and_then(|decisive| decisive.status.rollout.as_ref()).map(|r| r.state);
    let head = running_of(view, &commit.source)
        .filter(|head| carrier.is_some() || wanted.is_some_and(|a| !is_before(head, a)));
    let mut report = match (wanted, head) {
        (Some(wanted), _) if has_failed(wanted) => report_of(wanted, WaitOutcome::Failed),
        (Some(wanted), _) if wanted.status.state == CommitState::Healthy => {
            report_of(wanted, WaitOutcome::Healthy)
        }
        (_, Some(head)) if head.status.state == CommitState::Healthy => {
            report_of(head, WaitOutcome::Healthy)
        }
        (_, Some(head)) if has_failed(head) => report_of(head, WaitOutcome::Failed),
        (_, Some(head)) => report_of(head, WaitOutcome::Pending),
        (Some(wanted), None) => report_of(wanted, WaitOutcome::Pending),
        (None, None) => WaitReport { message: why_unknown(view, commit), ..WaitReport::default() },
    };
    match (decisive, rollout) {
        _ if wanted.is_some_and(has_failed) => {}
        (Some(decisive), Some(RolloutState::Failed)) => {
            report = report_of(decisive, WaitOutcome::Failed);
        }
        _ if let Some(reverted) = reverted(view, commit, carrier) => report = reverted,
        (Some(decisive), Some(RolloutState::Progressing))
            if report.outcome == WaitOutcome::Healthy =>
        {
            report = report_of(decisive, WaitOutcome::Pending);
        }
        _ => {}
    }
    let is_by_head =
        || view.head_of(&commit.source).map(|head| head.commit.to_string()) == report.by;
    if report.outcome == WaitOutcome::Healthy
        && is_by_head()
        && let Some(down) = first_down(view, &commit.source)
    {
        // The commit is degraded only after a while, unless the workload recovers.
        (report.outcome, report.message) = (WaitOutcome::Pending, down.sentence());
    }
    if report.outcome == WaitOutcome::Healthy
        && let Some(found) = unfinished(view, carrier.unwrap_or(commit), !is_by_head())
    {
        (report.outcome, report.message) = found;
    }
    if report.outcome != WaitOutcome::Healthy && head.is_some() {
        report.waiting = unsettled(view, &commit.source);
    }
    if report.outcome == WaitOutcome::Failed {
        report.crashes = crashes_of(view, commit, &report);
    }
    if report.outcome == WaitOutcome::Healthy {
        report.deletions = crate::deletions::of_source(view, &commit.source);
        report.deletions.truncate(LINES_MAX);
        report.deletions.extend(crate::deletions::deferred(view, &commit.source));
    }
    report.commit = commit.id.to_string();
    report
}

/// The state of a wait for a commit of a source with units. `carrier` is the commit that all units
/// have evaluated, if it contains `commit`.
pub fn wait_on_units(view: &View, commit: &CommitName, carrier: Option<&CommitName>) -> WaitReport {
    let own = |outcome, message| WaitReport {
        commit: commit.id.to_string(),
        outcome,
        message,
        ..WaitReport::default()
    };
    let Some((source, carrier)) = view.get::<kinds::GitSource>("", &commit.source).zip(carrier)
    else {
        return own(WaitOutcome::Pending, why_unknown(view, commit));
    };
    let (id, problems) = (commit.id.short(), &source.status.problems);
    if let Some(first) = problems.first() {
        return WaitReport {
            problems: problems.clone(),
            ..own(WaitOutcome::Failed, format!("{id} is rejected: {first}"))
        };
    }
    let concerned = |id: &CommitId| {
        let all = crate::source_state::units_of(view, &commit.source)
            .map(|(unit, _)| CommitName::new(unit, id));
        Vec::from_iter(all.filter(|name| view.commit(name).is_some()))
    };
    let names = Some(concerned(&commit.id))
        .filter(|all| !all.is_empty())
        .unwrap_or_else(|| concerned(&carrier.id));
    let reports = names.iter().map(|name| (name, wait_on(view, name, None)));
    let open = reports.filter(|(_, report)| report.outcome != WaitOutcome::Healthy);
    match open.min_by_key(|(_, report)| report.outcome != WaitOutcome::Failed) {
        Some((name, report)) => WaitReport {
            commit: commit.id.to_string(),
            message: format!("unit {}: {}", name.source, report.message),
            ..report
        },
        None => WaitReport {
            deletions: names
                .iter()
                .filter_map(|name| crate::deletions::deferred(view, &name.source))
                .take(LINES_MAX)
                .collect(),
            ..own(
                WaitOutcome::Healthy,
                format!("{id} is healthy in {}", count_of(names.len(), "changed unit")),
            )
        },
    }
}

/// The crashes during the rollout of the commit that decided a report.
fn crashes_of(view: &View, commit: &CommitName, report: &WaitReport) -> Vec<Crash> {
    let by = report.by.as_deref().and_then(CommitId::parse);
    let crashes = |by| {
        Some(
            crashes::of_commit(
                view,
                &commit.source,
                &by,
                &view.commit_of(&commit.source, &by)?.status,
            )
            .0,
        )
    };
    by.and_then(crashes).unwrap_or_default()
}

/// A workload of a source that is down, and was not before the applied commit.
fn first_down(view: &View, source: &str) -> Option<HealthLine> {
    let head = running_of(view, source)?;
    let is_own = |object: &Object| {
        let key = object.key();
        view.origin_in(source, key).is_some()
            && !view.is_hook(key)
            && !head.status.is_earlier_fault(key)
    };
    unhealthy(view, is_own).into_iter().find(HealthLine::is_down)
}

/// The commit whose rollout decides that of `commit`: the one with which it was applied, or a later
/// one that changed its workloads again before they were ready.
fn decisive<'a>(
    view: &'a View,
    commit: &CommitName,
    carrier: Option<&CommitName>,
) -> Option<&'a Commit> {
    let successor = |earlier: &&Commit| {
        let rollout =
            earlier.status.rollout.as_ref().filter(|r| r.state == RolloutState::Superseded)?;
        let later =
            view.commit_of(&commit.source, &CommitId::parse(rollout.superseded_by.as_deref()?)?);
        later.filter(|later| is_before(earlier, later))
    };
    std::iter::successors(view.commit(carrier.unwrap_or(commit)), successor).last()
}

/// The report for a commit that was reverted since it was last applied, by itself or with its
/// merge.
pub(super) fn reverted(
    view: &View,
    commit: &CommitName,
    carrier: Option<&CommitName>,
) -> Option<WaitReport> {
    let applied = view.commit(carrier.unwrap_or(commit))?;
    let applied_at = applied.status.timings.admitted_at?;
    let merge = carrier.filter(|_| applied.spec.parents.len() > 1);
    let is_meant = |id: &String| {
        merge.into_iter().chain([commit]).any(|name| name.id.as_str().starts_with(id.as_str()))
    };
    let (name, ..) = view.commits_of(&commit.source).find(|(.., later)| {
        later.status.timings.admitted_at >= Some(applied_at)
            && later.status.rollout.iter().flat_map(|rollout| &rollout.reverts).any(is_meant)
    })?;
    Some(WaitReport {
        commit: commit.id.to_string(),
        outcome: WaitOutcome::Failed,
        message: format!("{} was reverted by {}", commit.id.short(), name.id.short()),
        by: Some(name.id.to_string()),
        ..WaitReport::default()
    })
}

/// The state of a wait for only the rollout of `commit`; `carrier` as for [`wait_on`].
pub fn wait_on_rollout(
    view: &View,
    commit: &CommitName,
    carrier: Option<&CommitName>,
) -> WaitReport {
    let decisive = decisive(view, commit, carrier);
    let Some((decisive, rollout)) = decisive.and_then(|c| Some((c, c.status.rollout.as_ref()?)))
    else {
        // The commit is unknown, rejected or held, or an earlier release applied it.
        return wait_on(view, commit, carrier);
    };
    if rollout.state != RolloutState::Failed
        && let Some(reverted) = reverted(view, commit, carrier)
    {
        return reverted;
    }
    let (outcome, text) = match rollout.state {
        RolloutState::Complete => match unfinished(view, carrier.unwrap_or(commit), true) {
            Some((WaitOutcome::Failed, why)) => (WaitOutcome::Failed, format!("failed: {why}")),
            Some((outcome, why)) => (outcome, format!("is waiting for {why}")),
            None => (WaitOutcome::Healthy, "is complete".to_owned()),
        },
        RolloutState::Progressing if rollout.message.is_empty() => {
            (WaitOutcome::Pending, "has started".to_owned())
        }
        RolloutState::Progressing => {
            (WaitOutcome::Pending, format!("is waiting for {}", rollout.message))
        }
        RolloutState::Failed if decisive.status.failure.is_some() => {
            (WaitOutcome::Failed, format!("failed: {}", decisive.status.message))
        }
        RolloutState::Failed => (WaitOutcome::Failed, format!("failed: {}", rollout.message)),
        RolloutState::Superseded => (WaitOutcome::Failed, "was superseded".to_owned()),
    };
    let mut report = report_of(decisive, outcome);
    let by = report.by.as_deref().map(short).unwrap_or_default();
    report.message = format!("the rollout of {by} {text}");
    if outcome != WaitOutcome::Failed {
        report.problems = Vec::new();
    }
    WaitReport {
        commit: commit.id.to_string(),
        crashes: crashes_of(view, commit, &report),
        ..report
    }
}

/// Whether a commit was rejected or did not become healthy within its deadline. A revert that
/// repairs the cluster does not change that: the user who deployed the commit must learn of the
/// failure. A commit that was healthy once may recover, so it has not failed.
fn has_failed(commit: &Commit) -> bool {
    let timings = &commit.status.timings;
    match commit.status.state {
        CommitState::Refused => true,
        CommitState::Degraded => timings.failed_at.is_some(),
        _ => false,
    }
}

/// Whether the cluster saw `commit` before `other`.
fn is_before(commit: &Commit, other: &Commit) -> bool {
    let seen = |c: &Commit| {
        let timings = &c.status.timings;
        (timings.seen_at.or(timings.admitted_at), timings.admitted_at, c.spec.committed_at)
    };
    commit.metadata.name != other.metadata.name && seen(commit) < seen(other)
}

fn report_of(commit: &Commit, outcome: WaitOutcome) -> WaitReport {
    let status = &commit.status;
    let name = commit.metadata.name.clone().unwrap_or_default();
    let id = CommitName::parse(&name).map_or(name, |name| name.id.to_string());
    let mut message = format!("{} is {}", short(&id), state_word(status.state).to_lowercase());
    message += &reason_beside(status.state, &status.reason);
    if !status.message.is_empty() {
        message += &format!(": {}", status.message);
    }
    if let Some(blocked) = status.pending_rollback().filter(|b| !message.ends_with(&b.message)) {
        message += &format!("; {}", blocked.message);
    }
    WaitReport {
        outcome,
        message,
        problems: status.problems.clone(),
        by: Some(id),
        ..WaitReport::default()
    }
}

fn health(view: &View, object: &Object) -> Health {
    if health::is_custom(&object.key().kind) {
        health::of(view, object)
    } else {
        health::of_status(object)
    }
}

/// What a commit that is or was healthy still waits for: a custom resource, or a workload that
/// restarts with its configuration. With `only_own`, other commits' custom resources do not count.
fn unfinished(view: &View, name: &CommitName, only_own: bool) -> Option<(WaitOutcome, String)> {
    let status = &view.commit(name)?.status;
    let restarting = status.rollout.iter().flat_map(|rollout| &rollout.not_restarted);
    let custom = view.origins_in(&name.source).filter(|(key, origin)| {
        health::is_custom(&key.kind)
            && !status.is_earlier_fault(key)
            && (!only_own || origin.commit == name.id)
    });
    let keys = restarting
        .filter_map(|path| Key::parse(path).ok())
        .chain(custom.map(|(key, _)| key.clone()));
    let found = keys.filter_map(|key| {
        let shortfall = health::shortfall(view, view.object(&key)?)?;
        let outcome = if shortfall.failed { WaitOutcome::Failed } else { WaitOutcome::Pending };
        Some((outcome, format!("{key}: {}", shortfall.text)))
    });
    found.min_by_key(|(outcome, _)| *outcome != WaitOutcome::Failed)
}

/// The objects of a source that are not healthy, each with the state of one failing pod.
fn unsettled(view: &View, source: &str) -> Vec<String> {
    let owned = view.origins_in(source).filter_map(|(key, _)| view.object(key));
    let unsettled = owned.filter(|o| !health(view, o).settled).take(LINES_MAX);
    unsettled.map(|object| unsettled_line(view, object)).collect()
}

pub(super) fn unsettled_line(view: &View, object: &Object) -> String {
    if let Some(deletion) = PendingDeletion::of(object) {
        return deletion.sentence();
    }
    let health = health(view, object);
    let mut line = format!("{} {} {}", object.key(), health.ratio(), health.reason);
    if !health.message.is_empty() {
        line += &format!(": {}", health.message);
    }
    let pods = pods_of(view, object);
    let pods = pods.iter().filter(|o| !health::of_status(o).settled && !o.is_terminating());
    let states = pods.filter_map(|o| Some((o, pod_state(o.view::<Pod>()?))));
    // A pod with a message helps more than a pod that merely runs and is not ready yet.
    if let Some((pod, (state, message))) = states.max_by_key(|(_, (_, message))| message.len()) {
        let not_ready = if state == "Running" { ", not ready" } else { "" };
        line += &format!("; pod {} {state}{not_ready}", pod.key().name);
        if !message.is_empty() && message != health.message {
            line += &format!(": {message}");
        }
    }
    line
}

/// Why a commit has no state yet.
fn why_unknown(view: &View, commit: &CommitName) -> String {
    let source = view.get::<kinds::GitSource>("", &commit.source);
    let mut conditions = source.iter().flat_map(|source| &source.status.conditions);
    let failing = conditions.find(|c| c.type_ == "SourceReady" && c.status == "False");
    let id = commit.id.short();
    match failing {
        Some(c) => format!(
            "{id} has not been seen at the source yet, which cannot be synced: {}",
            c.message
        ),
        None => format!("{id} has not been seen at the source yet"),
    }
}
