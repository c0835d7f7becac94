//! Runs the commands of a write: through the Raft log or, for a dry run, on a temporary State.

use axum::http::StatusCode;
use kinds::{FieldError, KindInfo, Reason};
use model::{Key, Object, Problem, ProblemReason, RequestId, Revision};
use state::{Command, Entry, Op, Outcome, Refusal, State, View};

use crate::{Api, Failure};

/// The result of a write.
pub(super) struct WriteResult {
    /// The object as it is stored; for a deleted object, its last state.
    pub(super) object: Object,
    /// Whether the object was deleted.
    pub(super) gone: bool,
}

/// Applies all ops to one object, or none of them; returns the object afterwards.
pub(super) async fn write(
    api: &Api,
    info: &KindInfo,
    key: &Key,
    ops: Vec<Op>,
    dry_run: bool,
) -> Result<WriteResult, Failure> {
    run(api, info, key, Command::Write(ops), dry_run).await
}

/// Runs one command that changes one object; returns the object afterwards.
pub(super) async fn run(
    api: &Api,
    info: &KindInfo,
    key: &Key,
    command: Command,
    dry_run: bool,
) -> Result<WriteResult, Failure> {
    let (revision, view) = match dry_run {
        true => attempt(api, info, key, command)?,
        false => {
            let outcomes = api.backend.propose(vec![command]).await?;
            (done(info, key, outcomes)?, api.view())
        }
    };
    left(&view, key, revision).ok_or_else(|| Failure::no_object(info, &key.name))
}

/// The object after the change at `revision`; the current object when that change had no effect or
/// is older than the history.
fn left(view: &View, key: &Key, revision: Revision) -> Option<WriteResult> {
    let before = Revision(revision.0.saturating_sub(1));
    let changes = view.changes_since(before).into_iter().flatten();
    let ours = changes.take_while(|c| c.revision <= revision).find(|c| c.key == *key);
    match ours.map(|change| (change.old.clone(), change.new.clone())) {
        Some((_, Some(object))) => Some(WriteResult { object, gone: false }),
        Some((Some(object), None)) => Some(WriteResult { object, gone: true }),
        _ => Some(WriteResult { object: view.object(key)?.clone(), gone: false }),
    }
}

fn attempt(
    api: &Api,
    info: &KindInfo,
    key: &Key,
    command: Command,
) -> Result<(Revision, View), Failure> {
    let mut trial = State::trial(&api.view());
    let id = RequestId(api.backend.random());
    let outcomes = trial.apply(Entry::new(id, api.backend.now(), vec![command]));
    Ok((done(info, key, outcomes)?, trial.view().clone()))
}

fn done(info: &KindInfo, key: &Key, outcomes: Vec<Outcome>) -> Result<Revision, Failure> {
    match outcomes.into_iter().next() {
        Some(Outcome::Done(revision)) => Ok(revision),
        Some(Outcome::Refused(refusal)) => {
            let is_lost_race =
                matches!(refusal, Refusal::Conflict { .. } | Refusal::Outdated { .. });
            Err(Failure { is_lost_race, ..refused(info, key, refusal) })
        }
        None => Err(Failure::internal("the Raft log returned no result")),
    }
}

/// A rejection by State, worded as in Kubernetes.
fn refused(info: &KindInfo, key: &Key, refusal: Refusal) -> Failure {
    match refusal {
        Refusal::AlreadyExists(found) if found == *key => Failure::exists(info, &key.name),
        Refusal::NotFound(found) if found == *key => Failure::no_object(info, &key.name),
        Refusal::Conflict { key: found, .. } if found == *key => Failure::modified(info, &key.name),
        Refusal::NotFound(_) => Failure::not_found(refusal.to_string()),
        Refusal::Invalid { problems } => {
            let errors: Vec<FieldError> = problems.into_iter().map(field_error).collect();
            Failure::not_valid((&info.kind, &info.group), &key.name, &errors)
        }
        Refusal::Exhausted(text) => {
            Failure::of(StatusCode::INTERNAL_SERVER_ERROR, "InternalError", text)
        }
        other => Failure::conflict(other.to_string()),
    }
}

/// A rejection by State as a field error.
fn field_error(problem: Problem) -> FieldError {
    let reason = match problem.reason() {
        ProblemReason::FieldValueRequired => Reason::Required,
        ProblemReason::FieldValueForbidden => Reason::Forbidden,
        ProblemReason::FieldValueDuplicate => Reason::Duplicate,
        ProblemReason::FieldValueNotSupported => Reason::NotSupported,
        _ => Reason::Invalid,
    };
    FieldError { field: problem.field, reason, detail: problem.message }
}
