//! Decides whether a rendered commit is accepted, and which objects it changes.

use std::collections::BTreeSet;

use controller_core::condition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition as SourceCondition;
use kinds::{
    Commit, CommitChanges, CommitRollout, CommitState, CommitStatus, CommitTimings, GitSource,
    GitSourceSpec,
};
use model::{CommitId, Key, Object, ObjectError, Problem, RequestId, Timestamp};
use render::Manifests;
use state::{
    Adopt, Command, DesiredObject, Draft, ENTRY_BYTES_MAX, Entry, Expect, LOG_VERSION, MAIN_SOURCE,
    Op, OutboxItem, Outcome, Part, Refusal, State, View,
};

use crate::{
    canaries::{self, start::Start},
    candidate::{changed, first_seen, record, status_of},
    deferred_deletion, dropped, earlier_faults,
    evaluation::CommitEvaluation,
    failure::FAILED_BEFORE,
    freeze, recovery, restart, rollout, source_policy, stopped, storage, waiting,
};
pub use crate::{
    candidate::{Candidate, Facts, PerCommit, differs},
    commit_policy::GIT_WRITER,
    desired::{kinds, options},
    evaluation::add_retry_trailers,
};

/// Whether the latest commit of a source is new: it is not applied, rejected, failed or held.
pub fn is_news(view: &View, source: &str, tip: &CommitId, now: Timestamp) -> bool {
    let head = view.head_of(source).and_then(|head| view.commit_of(source, &head.commit));
    let unpushed = head.and_then(|head| head.status.unpushed.as_ref());
    let is_validated =
        || view.get::<GitSource>("", source).is_none_or(|s| source_policy::is_validated(source, s));
    if unpushed.is_some_and(|unpushed| unpushed.base == tip.as_str()) && is_validated() {
        return false;
    }
    if source != MAIN_SOURCE {
        return source_policy::is_news(view, source, tip, now);
    }
    if view.head_of(source).is_some_and(|head| head.commit == *tip) {
        return false;
    }
    let record = view.object(&Key::of::<Commit>("", tip.as_str()));
    let known = record.and_then(|record| Some((record, &record.view::<Commit>()?.status)));
    known.is_none_or(|(record, status)| match status.state {
        CommitState::Refused => {
            crate::handover::is_offered(view, source, &status.problems, record.revision())
        }
        CommitState::Held => {
            status.hold.as_ref().is_none_or(|hold| freeze::has_ended(view, hold, now))
        }
        _ => status.failure.is_none(),
    })
}

/// Compares a commit's rendered files with a View. `suspects` are the keys that may differ from
/// State (all keys if `None`); `problems` were found while reading the files.
pub fn candidate(
    view: &View,
    source: &GitSourceSpec,
    facts: Facts,
    manifests: &Manifests,
    suspects: Option<&BTreeSet<Key>>,
    problems: Vec<Problem>,
) -> Candidate {
    let mut evaluation = CommitEvaluation::new(view, source, facts, manifests, suspects, problems);
    evaluation.check_manifests();
    evaluation.plan_deletions();
    evaluation.select_objects();
    evaluation.read_trailers();
    evaluation.check_objects();
    evaluation.add_warnings();
    evaluation.apply_policies();
    evaluation.reject_failed_content();
    evaluation.check_freezes();
    let mut candidate = evaluation.finish();
    canaries::validate(view, &mut candidate);
    if candidate.problems.is_empty() {
        candidate.problems = too_large(view, &candidate);
    }
    candidate
}

/// The problems of objects that are too large for a Raft log entry, which also has the commit's
/// record.
fn too_large(view: &View, candidate: &Candidate) -> Vec<Problem> {
    let is_alone = |desired: &DesiredObject| desired.object.bytes().len() > ENTRY_BYTES_MAX / 2;
    if !candidate.wanted.iter().any(is_alone) {
        return Vec::new();
    }
    let problem = |command: Command| {
        let entry = Entry::new(RequestId(u128::MAX), candidate.seen_at, vec![command]);
        let excess = serde_json::to_vec(&entry).ok()?.len().checked_sub(ENTRY_BYTES_MAX + 1)? + 1;
        let Some(Command::Adopt(adopt)) = entry.commands.first() else { return None };
        let largest = adopt.upserts.iter().max_by_key(|desired| desired.object.bytes().len())?;
        let (key, bytes) = (largest.object.key(), largest.object.bytes().len());
        let room = bytes.saturating_sub(excess);
        Some(Problem {
            file: largest.origin.file.clone(),
            line: largest.origin.line,
            message: format!(
                "{key} is {bytes} bytes, but only {room} fit in a Raft log entry: split it"
            ),
            ..Problem::default()
        })
    };
    let commands = admit(view, candidate, candidate.seen_at).unwrap_or_default();
    commands.into_iter().filter_map(problem).collect()
}

/// The command that writes the remote's latest commit to the GitSource; `None` if the GitSource
/// already has it.
///
/// `look` is the result of the last fetch; a failure has a one-word reason and a message.
pub fn update_source_status(
    view: &View,
    name: &str,
    spec: &GitSourceSpec,
    tip: Option<&CommitId>,
    look: Result<(), (&str, String)>,
    now: Timestamp,
) -> Result<Option<Command>, ObjectError> {
    let before = view.get::<GitSource>("", name);
    if before.is_none() && name != MAIN_SOURCE {
        return Ok(None);
    }
    let mut source = before.cloned().unwrap_or_else(|| GitSource::named(name));
    if name == MAIN_SOURCE {
        source.spec = spec.clone();
    }
    if let Some(tip) = tip {
        source.status.observe(tip, now);
    }
    if !source.spec.is_by_unit() {
        source.status.admitted_commit = view.head_of(name).map(|h| h.commit.to_string());
    }
    let (status, reason, message) = match look {
        Ok(()) => ("True", "Fetched", String::new()),
        Err((reason, message)) => ("False", reason, message),
    };
    let ready = SourceCondition {
        type_: "SourceReady".to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        last_transition_time: now.to_time(),
        observed_generation: None,
    };
    condition::set(&mut source.status.conditions, ready);
    if before.is_some_and(|b| b.spec == source.spec && b.status == source.status) {
        return Ok(None);
    }
    let object = Object::of(&source)?;
    let put = |part| Op::Put { object: object.clone(), expect: Expect::Any, part };
    Ok(Some(Command::Write(match name {
        MAIN_SOURCE => vec![put(Part::Main), put(Part::Status)],
        _ => vec![put(Part::Status)],
    })))
}

/// The commands that make the commit the head, in order, one entry each; the last entry makes the
/// commit visible.
pub fn admit(
    view: &View,
    candidate: &Candidate,
    now: Timestamp,
) -> Result<Vec<Command>, ObjectError> {
    let changed = changed(view, candidate);
    let source_object = source_policy::admitted(view, candidate)?;
    if let Some(record) = as_it_is(view, candidate, &changed)? {
        return Ok(adopt(view, candidate, &record, source_object.as_ref(), &changed));
    }
    let (added, changed_n) = changed.iter().fold((0, 0), |(added, changed), desired| {
        let known = view.origin(desired.object.key()).is_some();
        if known { (added, changed + 1) } else { (added + 1, changed) }
    });
    let changes =
        CommitChanges { added, changed: changed_n, pruned: candidate.deletes.len() as u64 };
    let status = CommitStatus {
        state: CommitState::Admitted,
        changes,
        rollout: Some(CommitRollout {
            purpose: candidate.purpose,
            base: view.head_of(&candidate.spec.source).map(|head| head.commit.to_string()),
            retried_content: candidate.retried_content.clone(),
            reverts: candidate.reverts.clone(),
            scaled_to_zero: stopped::by_commit(view, candidate.purpose, &changed),
            earlier_faults: earlier_faults::before(view, &candidate.spec.source, &changed),
            not_restarted: restart::not_restarted(view, candidate, &changed),
            ..CommitRollout::default()
        }),
        unpushed: candidate.unpushed.clone(),
        dropped: dropped::listed(view, candidate, now),
        retained: candidate.retained.clone(),
        deferred_deletions: deferred_deletion::listed(view, candidate),
        prune_when_unused: crate::unused_config::waiting(view, candidate)
            .iter()
            .map(Key::to_path)
            .collect(),
        timings: CommitTimings {
            seen_at: Some(first_seen(view, candidate)),
            admitted_at: Some(now.0),
            ..CommitTimings::default()
        },
        ..status_of(view, candidate)
    };
    let mut commands = freeze::displaced(view, &candidate.name())?;
    commands.extend(dropped::events(view, candidate));
    commands.extend(storage::deletion::of_commit(view, candidate));
    commands.extend(recovery::restore_before(view, &changed, &candidate.recovered));
    let record = record(candidate, status)?;
    commands.extend(adopt(view, candidate, &record, source_object.as_ref(), &changed));
    Ok(commands)
}

/// The record of the head, when the same commit was checked again and changes nothing.
fn as_it_is(
    view: &View,
    candidate: &Candidate,
    changed: &[&DesiredObject],
) -> Result<Option<Object>, ObjectError> {
    let same = candidate.is_head(view) && changed.is_empty() && candidate.deletes.is_empty();
    let known = view.commit(&candidate.name()).filter(|_| same);
    known.map(|known| record(candidate, known.status.clone())).transpose()
}

/// The problems for which State would reject a commit that has passed all other checks, such as a
/// change to an immutable field or a port that is taken.
pub fn trial(view: &View, candidate: &Candidate) -> Vec<Problem> {
    let problem = |message: String| vec![Problem { message, ..Problem::default() }];
    let commands = match admit(view, candidate, candidate.seen_at) {
        Ok(commands) => commands,
        Err(error) => return problem(error.to_string()),
    };
    let entry = Draft::new(commands).entry(view, RequestId(0), candidate.seen_at, LOG_VERSION);
    let outcomes = State::trial(view).apply(entry);
    let refusal = outcomes.into_iter().find_map(|outcome| match outcome {
        Outcome::Refused(Refusal::Invalid { problems }) => Some(problems),
        Outcome::Refused(refusal) => Some(problem(refusal.to_string())),
        Outcome::Done(_) => None,
    });
    refusal.unwrap_or_default()
}

/// The commands that adopt the commit, in parts that fit in Raft log entries.
fn adopt(
    view: &View,
    candidate: &Candidate,
    record: &Object,
    source_object: Option<&Object>,
    changed: &[&DesiredObject],
) -> Vec<Command> {
    let source = candidate.spec.source.as_str();
    let head = view.head_of(source).map(|h| h.commit.clone());
    let Start { objects, deferred, .. } = canaries::start::plan(view, candidate);
    let unmanaged = Vec::from_iter(objects.iter().map(|desired| desired.object.key().clone()));
    let managed = changed.iter().map(|desired| {
        let mut desired = (*desired).clone();
        desired.origin.rollouts = rollout::assign(view, &desired, candidate.purpose);
        desired
    });
    let chunks = chunks(managed.chain(objects));
    let waiting = crate::unused_config::waiting(view, candidate);
    let (mut left, deletes): (Vec<Key>, Vec<Key>) =
        candidate.deletes.iter().cloned().partition(|key| {
            waiting.contains(key) || deferred.contains(key) || candidate.deferred.contains_key(key)
        });
    left.extend(candidate.left.iter().cloned());
    let parts = u32::try_from(chunks.len()).unwrap_or(u32::MAX);
    let adopt = |(i, upserts): (usize, Vec<DesiredObject>)| Adopt {
        source: source.into(),
        commit: candidate.commit.clone(),
        base: head.clone(),
        record: record.clone(),
        git_source: source_object.cloned(),
        upserts,
        deletes: if i == 0 { deletes.clone() } else { Vec::new() },
        left: if i == 0 { left.clone() } else { Vec::new() },
        part: u32::try_from(i).unwrap_or(u32::MAX),
        parts,
        merged: None,
    };
    // The objects of a release become visible with the commit, and leave the source in its last
    // part.
    let last = (!unmanaged.is_empty())
        .then(|| Adopt { left: unmanaged, ..adopt((chunks.len(), Vec::new())) });
    crate::removal_parts::split_removals(
        chunks.into_iter().enumerate().map(adopt).chain(last).collect(),
    )
}

/// The commands that record why a commit was rejected; they change none of its objects.
pub fn refuse(
    view: &View,
    candidate: &Candidate,
    problems: Vec<Problem>,
    now: Timestamp,
) -> Result<Vec<Command>, ObjectError> {
    let mut commands = waiting::displaced(view, &candidate.name())?;
    if !candidate.name().is_main() {
        commands.extend(source_policy::refused(view, candidate, problems.clone(), now)?);
        let known = view.commit(&candidate.name());
        if known.is_some_and(|known| known.status.timings.admitted_at.is_some()) {
            // The commit was accepted before, and its record keeps the outcome.
            return Ok(commands);
        }
    }
    let first = problems.first().map(ToString::to_string).unwrap_or_default();
    let status = CommitStatus {
        state: CommitState::Refused,
        reason: if candidate.repeats.is_some() { FAILED_BEFORE } else { "Invalid" }.to_owned(),
        message: match problems.len() {
            0 | 1 => first,
            n => format!("{first} (and {} more)", n - 1),
        },
        problems,
        timings: CommitTimings {
            seen_at: Some(candidate.seen_at.0),
            failed_at: Some(now.0),
            ..CommitTimings::default()
        },
        ..status_of(view, candidate)
    };
    let object = record(candidate, status)?;
    let put = |part| Op::Put { object: object.clone(), expect: Expect::Any, part };
    commands.push(Command::Write(vec![put(Part::Main), put(Part::Status)]));
    commands.push(Command::Enqueue(OutboxItem::Note(candidate.name())));
    Ok(commands)
}

/// Splits the upserts so that each part stays below half an entry; there is at least one part.
fn chunks(changed: impl Iterator<Item = DesiredObject>) -> Vec<Vec<DesiredObject>> {
    let mut chunks = vec![Vec::new()];
    let mut bytes = 0;
    for desired in changed {
        let size = desired.object.bytes().len() + 256 + 48 * desired.origin.rollouts.len();
        if bytes + size > ENTRY_BYTES_MAX / 2 && bytes > 0 {
            chunks.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        if let Some(last) = chunks.last_mut() {
            last.push(desired);
        }
    }
    chunks
}
