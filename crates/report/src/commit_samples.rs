//! The metrics of sources and their commits.

use std::collections::BTreeMap;

use kinds::{Commit, CommitState, CommitTally, GitSource};
use model::{CommitName, Timestamp};
use state::{MAIN_SOURCE, View};

use crate::{
    ApplicationState, Sample,
    cluster::{is_not_run, latest_of, running_of},
    history::state_word,
    sample::{flag, number},
    source_state,
};

/// The states that the latest commit of a source can have.
const STATES: [CommitState; 6] = [
    CommitState::Admitted,
    CommitState::Progressing,
    CommitState::Healthy,
    CommitState::Degraded,
    CommitState::Refused,
    CommitState::Held,
];

/// The name of a metric after its prefix, the values of its labels, and its value.
type Measure<'a> = (&'static str, Vec<&'a str>, f64);

/// The measures of one source or unit. Each is served as `mainstay_source_…` with the source as its
/// first label, and for `main` also as `mainstay_…`.
fn measures<'a>(view: &'a View, source: &str, now: Timestamp) -> Vec<Measure<'a>> {
    let latest = latest_of(view, source).map(|commit| &commit.status);
    let is_in = |state| flag(latest.is_some_and(|status| status.state == state));
    let mut all =
        Vec::from(STATES.map(|state| ("commit_state", vec![state_word(state)], is_in(state))));
    let problems =
        latest.filter(|status| !status.is_waiting()).map_or(0, |status| status.problems.len());
    all.push(("commit_problems", vec![], number(problems as u64)));
    all.extend(view.head_of(source).map(|head| ("commit_info", vec![head.commit.as_str()], 1.0)));
    all.extend(running_of(view, source).into_iter().flat_map(|commit| lag(commit, now)));
    all.push(("divergence_commits", vec![], number(divergence(view, source))));
    all
}

fn of_source(view: &View, name: &str, source: &GitSource, now: Timestamp, out: &mut Vec<Sample>) {
    let current = source_state(view, name);
    for state in ApplicationState::ALL {
        out.push(Sample::new(
            "mainstay_source_state",
            &[name, &state.to_string()],
            flag(state == current.state),
        ));
    }
    if current.state == ApplicationState::Waiting {
        let commit = crate::cluster::short(current.latest_commit.as_deref().unwrap_or_default());
        out.push(Sample::new(
            "mainstay_source_commit_waiting",
            &[name, commit, &current.reason],
            1.0,
        ));
    }
    if source.spec.is_by_unit() {
        return;
    }
    for (metric, mut labels, value) in measures(view, name, now) {
        labels.insert(0, name);
        out.push(Sample::new(&format!("mainstay_source_{metric}"), &labels, value));
    }
}

pub(super) fn add(view: &View, now: Timestamp, out: &mut Vec<Sample>) {
    for (metric, labels, value) in measures(view, MAIN_SOURCE, now) {
        out.push(Sample::new(&format!("mainstay_{metric}"), &labels, value));
    }
    for (object, source) in view.list::<GitSource>(None) {
        of_source(view, &object.key().name, source, now, out);
    }
    reverts(view, out);
    crate::canary_samples::samples(view, out);
    crate::deployments::samples(view, out);
    let lag = super::files::unexported(view);
    out.push(Sample::new("mainstay_export_lag_revisions", &[], number(lag)));
    let waiting = view.outbox().count() as u64;
    out.push(Sample::new("mainstay_export_outbox_items", &[], number(waiting)));
    for (source, head) in view.heads() {
        let head = view.commit_of(source, &head.commit);
        let unpushed = head.and_then(|head| head.status.unpushed.as_ref());
        let count = number(unpushed.map_or(0, |unpushed| unpushed.commits.len() as u64));
        out.push(Sample::new("mainstay_source_unpushed_commits", &[source], count));
    }
    for (name, blocked) in super::rollbacks::pending(view) {
        let labels = [name.source.as_str(), name.id.short(), &blocked.object];
        out.push(Sample::new("mainstay_rollback_blocked", &labels, flag(true)));
    }
    // Units have no remote of their own: their source shows whether the remote is reachable.
    let sources = view.list::<GitSource>(None).filter(|(_, source)| source.parent().is_none());
    for (object, source) in sources {
        let ready = source.status.conditions.iter().find(|c| c.type_ == "SourceReady");
        let ready = ready.is_some_and(|c| c.status == "True");
        out.push(Sample::new("mainstay_source_ready", &[&object.key().name], flag(ready)));
    }
    let main = view.get::<GitSource>("", MAIN_SOURCE).into_iter();
    let has_failed =
        main.flat_map(|one| &one.status.conditions).any(|c| c.type_ == "RecoveryRecordPushed");
    out.push(Sample::new("mainstay_recovery_record_push_failed", &[], flag(has_failed)));
}

/// The usual reasons for a rollback: reported as 0 before the first rollback, so that a rise is
/// seen.
const REVERT_REASONS: [&str; 2] = ["DeadlineExceeded", "ProgressDeadlineExceeded"];

/// How many commits were rolled back, for each reason, and which.
fn reverts(view: &View, out: &mut Vec<Sample>) {
    let mut counts = BTreeMap::from(REVERT_REASONS.map(|reason| (reason, 0)));
    let tally = tally(view.list::<Commit>(None).map(|(_, commit)| commit));
    counts.extend(tally.failed.iter().map(|(reason, count)| (reason.as_str(), *count)));
    for (reason, count) in counts {
        out.push(Sample::new("mainstay_reverts_total", &[reason], number(count)));
    }
    for (object, Commit { status, .. }) in view.list::<Commit>(None) {
        let failed_at = status.timings.failed_at.filter(|_| status.failure.is_some());
        if let Some((name, at)) = CommitName::parse(&object.key().name).zip(failed_at) {
            let labels = [name.source.as_str(), name.id.short(), &status.reason];
            out.push(Sample::new(
                "mainstay_commit_reverted_timestamp_seconds",
                &labels,
                at as f64 / 1000.0,
            ));
        }
    }
}

/// Counts finished commits, including older ones that are no longer in State.
pub(super) fn tally<'a>(commits: impl Iterator<Item = &'a Commit>) -> CommitTally {
    let mut tally = CommitTally::default();
    commits.for_each(|commit| tally.add(&commit.status));
    tally
}

/// The duration of each stage; for the stage that the commit is in, the duration so far.
fn lag<'a>(commit: &Commit, now: Timestamp) -> impl Iterator<Item = Measure<'a>> {
    let timings = &commit.status.timings;
    let committed = (commit.spec.committed_at > 0).then_some(commit.spec.committed_at);
    // Faults that are older than the commit are not a part of its rollout.
    let is_running = !commit.status.has_earlier_faults();
    let ended = timings.healthy_at.or(timings.failed_at).or(is_running.then_some(now.0));
    // A commit that was healthy before these times were recorded has no value for them.
    let so_far = |at: Option<i64>| at.or(ended.filter(|_| timings.healthy_at.is_none()));
    let stages = [
        ("seen", committed, timings.seen_at),
        ("admitted", timings.seen_at, timings.admitted_at),
        ("scheduled", timings.admitted_at, so_far(timings.scheduled_at)),
        ("running", timings.scheduled_at, so_far(timings.running_at)),
        ("healthy", timings.admitted_at, ended),
    ];
    stages.into_iter().filter_map(|(stage, start, end)| {
        let seconds = Timestamp(end?).since(Timestamp(start?)).as_secs_f64();
        Some(("commit_lag_seconds", vec![stage], seconds))
    })
}

/// How many commits were seen after the applied commit. These are rejected, held or failed, since
/// any other newer commit would be the head.
fn divergence(view: &View, source: &str) -> u64 {
    let Some(newest) = latest_of(view, source) else { return 0 };
    if !is_not_run(newest) {
        return 0;
    }
    let since = view.head_of(source).map_or(i64::MIN, |head| head.at.0);
    let commits = view.commits_of(source).filter(|(.., c)| {
        is_not_run(c)
            && c.status.timings.seen_at.or(c.status.timings.failed_at).is_some_and(|at| at > since)
    });
    (commits.count() as u64).max(1)
}
