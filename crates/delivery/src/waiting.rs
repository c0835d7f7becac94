//! A commit that lacks an input waits for it, where any other problem would reject the commit.
//!
//! It is recorded as `Held` without a freeze, so history, notes, notifications and `wait` show it
//! as pending, and it is evaluated again until the input arrives or another commit replaces it.

use std::{ops::RangeInclusive, time::Duration};

use kinds::{CommitState, CommitStatus, CommitTimings, GitSource};
use model::{CommitId, CommitName, ObjectError, Problem, ProblemReason};
use state::{Command, Expect, Op, OutboxItem, Part, View};

use crate::{
    candidate::{Candidate, first_seen, record, status_of},
    freeze, source_policy,
};

/// The delay between two attempts while the input is in the cluster: an attempt is cheap.
const CLUSTER_DELAY: RangeInclusive<Duration> =
    Duration::from_millis(250)..=Duration::from_secs(10);

/// The delay between two attempts that each ask another host.
const REMOTE_DELAY: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(30);

/// The reason in the status of a commit that waits because of a problem, and what it waits for.
fn describe(problem: &Problem) -> (&'static str, &'static str) {
    match problem.reason() {
        ProblemReason::DefinitionNotFound => ("WaitingForCRD", "a CustomResourceDefinition"),
        ProblemReason::CredentialMissing => ("WaitingForCredential", "credentials"),
        ProblemReason::RepositoryUnavailable => ("WaitingForRepository", "a repository"),
        ProblemReason::WebhookUnavailable => ("WaitingForWebhook", "a webhook"),
        ProblemReason::UnitPending => ("WaitingForUnit", "another unit"),
        ProblemReason::DependencyNotReady => ("DependencyNotReady", "a dependency"),
        _ => ("WaitingForChart", "a chart"),
    }
}

/// The first problem, if all of them are kinds that nothing defines yet.
pub(crate) fn missing_definition(problems: &[Problem]) -> Option<Problem> {
    let is_undefined = |one: &Problem| one.reason() == ProblemReason::DefinitionNotFound;
    problems.first().filter(|_| problems.iter().all(is_undefined)).cloned()
}

/// The latest commit of a source, if it waits for an input.
pub fn latest<'a>(view: &'a View, source: &str) -> Option<(CommitId, &'a CommitStatus)> {
    let observed = view.get::<GitSource>("", source)?.status.observed_commit.as_deref()?;
    let id = CommitId::parse(observed)?;
    let status = &view.commit_of(source, &id)?.status;
    status.is_waiting().then_some((id, status))
}

/// What a waiting commit lacks.
pub fn input(status: &CommitStatus) -> ProblemReason {
    status.problems.first().map_or(ProblemReason::Other, Problem::reason)
}

/// The shortest and the longest delay between two attempts at a waiting commit.
pub fn retry_delay(status: &CommitStatus) -> RangeInclusive<Duration> {
    use ProblemReason::{ChartUnavailable, CredentialMissing, RepositoryUnavailable};
    match input(status) {
        ChartUnavailable | CredentialMissing | RepositoryUnavailable => REMOTE_DELAY,
        _ => CLUSTER_DELAY,
    }
}

/// The commands that record a waiting commit; empty when it is recorded already. `None` for a
/// commit that does not wait, and for the applied commit, whose record keeps its outcome.
pub fn record_wait(
    view: &View,
    candidate: &Candidate,
) -> Result<Option<Vec<Command>>, ObjectError> {
    let Some(problem) = candidate.awaited.as_ref().filter(|_| !candidate.is_head(view)) else {
        return Ok(None);
    };
    let (reason, input) = describe(problem);
    let (name, message) = (candidate.name(), format!("waiting for {input}: {problem}"));
    let is_same = |status: &CommitStatus| status.is_waiting() && status.message == message;
    let source = view.get::<GitSource>("", &name.source);
    let is_known = source.is_some_and(|source| source_policy::is_validated(&name.source, source))
        && latest(view, &name.source)
            .is_some_and(|(id, status)| is_same(status) && (id == name.id || candidate.is_repeat));
    if is_known {
        return Ok(Some(Vec::new()));
    }
    let put = |object, part| Op::Put { object, expect: Expect::Any, part };
    let status = CommitStatus {
        state: CommitState::Held,
        reason: reason.to_owned(),
        message,
        problems: source_policy::first(&candidate.problems).to_vec(),
        released: crate::moves::released(candidate),
        timings: CommitTimings {
            seen_at: Some(first_seen(view, candidate)),
            ..CommitTimings::default()
        },
        ..status_of(view, candidate)
    };
    let object = record(candidate, status)?;
    let mut ops = vec![put(object.clone(), Part::Main), put(object, Part::Status)];
    ops.extend(source_policy::held(view, candidate)?.map(|source| put(source, Part::Status)));
    let mut commands = freeze::displaced(view, &name)?;
    commands.push(Command::Write(ops));
    // An error text that differs with each attempt must not notify anyone each time.
    if view.commit(&name).is_none_or(|known| known.status.reason != reason) {
        commands.push(Command::Enqueue(OutboxItem::Note(name)));
    }
    Ok(Some(commands))
}

/// Marks the waiting commits of a source as superseded by a newer commit.
pub(crate) fn displaced(view: &View, by: &CommitName) -> Result<Vec<Command>, ObjectError> {
    freeze::supersede(view, by, CommitStatus::is_waiting)
}
