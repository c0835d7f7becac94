//! Turns a write request into a commit to the repository.
//!
//! The server takes the object's manifests before and after the write ([`kinds::as_manifest()`]),
//! finds the file, verifies that the changed file produces the desired object, and pushes the
//! commit ([`commit`](crate::GitOpsBackend::commit), docs/adr/0021-writes-become-commits.md). The
//! response is the applied object, including the bookkeeping fields that clients store in it; those
//! fields go to the Raft log.

use axum::http::{StatusCode, header};
use k8s_openapi::api::core::v1::Secret;
use kinds::KindInfo;
use model::{CommitFailure, CommitId, Key, Object, Seal};
use serde_json::Value;
use state::{Command, Expect, Op, Origin, Part, View};

use super::{ParsedRequest, propose::WriteResult};
use crate::{
    Api, Failure, WriteRequest,
    failure::{Cause, Details},
};

/// Maximum attempts to write an object's bookkeeping fields while controllers write the same
/// object. After that the client gets a conflict, and its next attempt writes only these fields.
const NOTES_TRIES_MAX: usize = 10;

/// Maximum length of a client name in a commit, in characters.
const PROGRAM_CHARS_MAX: usize = 64;

/// Why the cluster cannot seal a value, and how to configure a key.
pub const NO_KEY: &str = "the cluster has no encryption key: generate one with `mainstay seal --keygen age.key` and set \
     source.decryption.ageKeyFile on every server";

/// The reason for a conflict between a write and a commit: retrying the write on the newer object
/// would undo another user's change.
const REAL: &str = "ChangedInGit";

/// Rejects a new Secret if the cluster has no key to seal it: anyone with access to the repository
/// could read it.
pub(super) fn check_sealable(api: &Api, ask: &ParsedRequest, key: &Key) -> Result<(), Failure> {
    if !key.is::<Secret>() || !api.backend.recipients().is_empty() {
        return Ok(());
    }
    let why = format!(
        "its namespace is managed in Git, where secrets must be sealed, but {NO_KEY}, or create the secret in a \
         namespace marked mainstay.io/writes: direct"
    );
    Err(Failure::refused(&ask.info, &key.name, &why))
}

/// Creates an object by a commit: `sent` is the object as the client sent it, `made` the object as
/// it would be stored.
pub(super) async fn create(
    api: &Api,
    ask: &ParsedRequest,
    sent: Value,
    made: &Object,
) -> Result<Object, Failure> {
    let key = made.key();
    push(api, ask, key, None, Some(kinds::as_manifest(sent))).await?;
    with_notes(api, ask, key, None, made).await
}

/// Changes an object by a commit from one manifest to the other; `before` is the object that the
/// writer saw.
pub(super) async fn change(
    api: &Api,
    ask: &ParsedRequest,
    [old, new]: [Value; 2],
    before: &Object,
    after: &Object,
) -> Result<Object, Failure> {
    let commit = push(api, ask, before.key(), Some(old), Some(new)).await?;
    let key = called(&api.view(), before.key(), &commit);
    with_notes(api, ask, &key, Some(before), after).await
}

/// The key of an object after a commit changed it: a generated name ends with a hash of the
/// content.
fn called(view: &View, key: &Key, commit: &CommitId) -> Key {
    let stem = |key: &Key| key.name.rsplit_once('-').map(|(stem, _)| stem.to_owned());
    let is_it = |other: &&Object| {
        let is_made = |origin: &Origin| origin.commit == *commit && origin.made_by.is_some();
        view.origin(other.key()).is_some_and(is_made) && stem(other.key()) == stem(key)
    };
    let mut others = view.of_kind(&key.kind, Some(&key.namespace));
    let new = others.find(is_it).filter(|_| view.origin(key).is_none());
    new.map_or_else(|| key.clone(), |new| new.key().clone())
}

/// Deletes an object from Git by a commit; the live object may still wait for its finalizers.
pub(super) async fn delete(
    api: &Api,
    ask: &ParsedRequest,
    live: &Object,
) -> Result<WriteResult, Failure> {
    push(api, ask, live.key(), Some(kinds::as_manifest(live.value())), None).await?;
    let left = api.view().object(live.key()).cloned();
    let gone = left.is_none();
    Ok(WriteResult { object: left.unwrap_or_else(|| live.clone()), gone })
}

async fn push(
    api: &Api,
    ask: &ParsedRequest,
    key: &Key,
    before: Option<Value>,
    after: Option<Value>,
) -> Result<CommitId, Failure> {
    submit(api, ask, key, [before, after], |request| api.backend.commit(request)).await
}

/// Computes the commit of a dry run, if the client asked for a preview. `states` returns the object
/// before and after the write.
pub(super) async fn preview(
    api: &Api,
    ask: &ParsedRequest,
    key: &Key,
    states: impl FnOnce() -> [Option<Value>; 2],
) -> Result<(), Failure> {
    let Some(slot) = &ask.draft else { return Ok(()) };
    let _turn = crate::previews::turn(api, &ask.user).await?;
    let manifests = states().map(|state| state.map(kinds::as_manifest));
    let draft = |request: WriteRequest| async move {
        let is_change = request.before.is_some();
        match api.backend.draft(request).await {
            // The files already have the written content.
            Err(CommitFailure::Exists) if is_change => Ok(None),
            other => other.map(Some),
        }
    };
    if let Some(draft) = submit(api, ask, key, manifests, draft).await? {
        slot.get_or_init(|| draft);
    }
    Ok(())
}

async fn submit<T, F: Future<Output = Result<T, CommitFailure>>>(
    api: &Api,
    ask: &ParsedRequest,
    key: &Key,
    [before, after]: [Option<Value>; 2],
    send: impl FnOnce(WriteRequest) -> F,
) -> Result<T, Failure> {
    let (author, via) = (ask.user.name.clone(), via(ask));
    let from = if before.is_none() { "must be stored in Git" } else { "is managed in Git" };
    let made =
        send(WriteRequest { key: key.clone(), before, after, author, via, adopt: false }).await;
    let made = made.map_err(|why| without_foreign_problems(&api.view(), ask, key, why));
    made.map_err(|why| failure(&ask.info, key, &ask.user.name, from, why))
}

/// Leaves out the problems of a rejected commit that blocks the write, for a user who is not
/// allowed to read the commits of that source. They follow a first problem that has no file.
fn without_foreign_problems(
    view: &View,
    ask: &ParsedRequest,
    key: &Key,
    why: CommitFailure,
) -> CommitFailure {
    // A new object may go to the source of its namespace, which then reports these problems.
    let reporting = || {
        let CommitFailure::Refused(problems) = &why else { return None };
        let has_all = |source: &kinds::GitSource| {
            problems.iter().skip(1).all(|one| source.status.problems.contains(one))
        };
        let (object, _) =
            view.list::<kinds::GitSource>(None).find(|(_, source)| has_all(source))?;
        Some(object.key().name.as_str())
    };
    let source = view
        .origin(key)
        .map(|origin| origin.source.as_str())
        .or_else(reporting)
        .unwrap_or(state::MAIN_SOURCE);
    match why {
        CommitFailure::Refused(mut problems)
            if problems.len() > 1
                && problems[0].file.is_empty()
                && !crate::authz::can_see_source(view, &ask.user, source) =>
        {
            problems.truncate(1);
            problems[0].message += &format!(" (in source {source}: ask an administrator)");
            CommitFailure::Refused(problems)
        }
        other => other,
    }
}

/// Writes changes to an object's bookkeeping fields; returns the object with these changes.
pub(super) async fn with_notes(
    api: &Api,
    ask: &ParsedRequest,
    key: &Key,
    before: Option<&Object>,
    after: &Object,
) -> Result<Object, Failure> {
    for _ in 0..NOTES_TRIES_MAX {
        let live = api.view().object(key).cloned();
        let live = live.ok_or_else(|| Failure::no_object(&ask.info, &key.name))?;
        let next = noted(&live, before, after)?;
        if next == live {
            return Ok(live);
        }
        // The object is written whole, so that the write does not count as a change of its spec.
        let expect = Expect::At(live.revision());
        let put = Op::Put { object: next, expect, part: Part::Whole };
        api.backend.propose(vec![Command::Write(vec![put])]).await?;
    }
    Err(Failure::modified(&ask.info, &key.name))
}

/// The live object with only the write's changes to bookkeeping fields. kubectl records the last
/// applied manifest unencrypted, so for a sealed object the values are omitted from that
/// annotation.
pub(super) fn noted(
    live: &Object,
    before: Option<&Object>,
    after: &Object,
) -> Result<Object, Failure> {
    let mut value = kinds::with_notes(live, before, after);
    let annotations = value["metadata"].get_mut("annotations");
    let applied = annotations.and_then(|annotations| annotations.get_mut(kinds::LAST_APPLIED));
    if let Some(applied) = applied.filter(|_| live.annotation(Seal::NAME).is_some()) {
        let text = applied.as_str().unwrap_or_default();
        *applied = kinds::without_values(text).unwrap_or_default().into();
    }
    Object::from_value(&value).map_err(|e| Failure::internal(e.to_string()))
}

/// Whether a commit changed the same fields as the write.
pub(super) fn is_real_conflict(failure: &Failure) -> bool {
    let causes = failure.details.iter().flat_map(|details| &details.causes);
    causes.into_iter().any(|cause| cause.reason == REAL)
}

/// The client name, restricted to characters that cannot forge a line of a commit message.
fn via(ask: &ParsedRequest) -> String {
    let agent = ask.headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok());
    let agent = agent.and_then(|agent| agent.split_whitespace().next()).unwrap_or_default();
    let safe = |c: &char| c.is_ascii_alphanumeric() || "._/+-".contains(*c);
    let name = |text: &str| text.chars().filter(safe).take(PROGRAM_CHARS_MAX).collect::<String>();
    let program = match name(agent) {
        program if program.is_empty() => "unknown".to_owned(),
        program => program,
    };
    let part = match ask.resource.subresource.as_str() {
        "" => ask.verb.to_owned(),
        subresource => format!("{} {}", ask.verb, name(subresource)),
    };
    format!("{program} ({part})")
}

/// The error when no commit was created; `from` describes how the object relates to Git.
fn failure(info: &KindInfo, key: &Key, author: &str, from: &str, why: CommitFailure) -> Failure {
    match why {
        CommitFailure::Conflict { fields, other } => {
            let named = fields.join(", ");
            let text = format!(
                "{other} modified {named} concurrently, which conflicts with the change by {author}; review the \
                 latest version and try again"
            );
            let cause = |field: String| Cause {
                reason: REAL.to_owned(),
                message: format!("conflict with {other}"),
                field,
            };
            let causes = fields.into_iter().map(cause).collect();
            let details = Details { causes, ..Details::of(info, &key.name) };
            Failure::cannot(info, &key.name, &text).with(details)
        }
        CommitFailure::Gone => Failure::no_object(info, &key.name),
        CommitFailure::Exists => Failure::exists(info, &key.name),
        CommitFailure::Refused(problems) => {
            let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
            let why =
                format!("it {from}, but this change cannot be committed: {}", lines.join("; "));
            Failure { problems, ..Failure::refused(info, &key.name, &why) }
        }
        CommitFailure::Forbidden(text) => {
            let why = format!("it {from}, but the commit was rejected: {text}");
            Failure::refused(info, &key.name, &why)
        }
        CommitFailure::OverQuota(text) => {
            Failure::of(StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage", text)
        }
        CommitFailure::Unavailable(text) => Failure::of(
            StatusCode::SERVICE_UNAVAILABLE,
            "ServiceUnavailable",
            format!("{key} {from}, but the commit could not be created: {text}"),
        ),
    }
}
