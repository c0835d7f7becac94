//! mainstay's own kinds.

use model::{Object, Timestamp};
use serde_json::Value;

use super::{
    AGE, Column, NAME,
    age::{age, since},
    text::name,
};
use crate::{Commit, CommitChanges, CommitState, Freeze, GitReference, GitSource};

pub(crate) const COMMIT: [Column; 8] = [
    NAME,
    Column::text("State", "State of the commit."),
    Column::text("Subject", "First line of the commit message."),
    Column::text("Author", "Author of the commit."),
    AGE,
    Column::text("Changes", "Objects added, changed and pruned.").wide(),
    Column::text("Source", "GitSource of the commit.").wide(),
    Column::text("Message", "Explanation of the state.").wide(),
];
pub(crate) const GIT_SOURCE: [Column; 7] = [
    NAME,
    Column::text(
        "Ready",
        "Whether the remote is reachable and, for sources other than main, the latest commit is applied and healthy.",
    ),
    Column::text("Reference", "Tracked branch, tag or commit."),
    Column::text("Admitted", "Latest accepted commit."),
    Column::text("Last Commit", "Time since the latest commit was first seen."),
    AGE,
    Column::text("URL", "Repository URL.").wide(),
];

pub(crate) const FREEZE: [Column; 5] = [
    NAME,
    Column::text("Active", "Whether the freeze is currently blocking commits."),
    Column::text("Until", "Time at which the freeze expires."),
    Column::text("Reason", "Reason for the freeze."),
    AGE,
];

/// Characters of a shortened commit id, as in Git.
const SHORT_ID: usize = 12;

pub(crate) fn commit(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let commit: &Commit = object.view()?;
    let (spec, status) = (&commit.spec, &commit.status);
    Some(vec![
        name(object),
        state(status.state).into(),
        spec.subject.as_str().into(),
        spec.author.as_str().into(),
        age(object, now),
        changes(&status.changes).into(),
        spec.source.as_str().into(),
        status.message.as_str().into(),
    ])
}

fn state(state: CommitState) -> &'static str {
    match state {
        CommitState::Admitted => "Admitted",
        CommitState::Progressing => "Progressing",
        CommitState::Healthy => "Healthy",
        CommitState::Degraded => "Degraded",
        CommitState::Refused => "Refused",
        CommitState::Superseded => "Superseded",
        CommitState::Held => "Held",
    }
}

/// `+3 ~1 -0`
fn changes(changes: &CommitChanges) -> String {
    format!("+{} ~{} -{}", changes.added, changes.changed, changes.pruned)
}

pub(crate) fn git_source(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let source: &GitSource = object.view()?;
    let status = &source.status;
    let condition = |kind: &str| status.conditions.iter().find(|c| c.type_ == kind);
    let unreachable = condition("SourceReady").filter(|c| c.status != "True");
    let ready = unreachable.or(condition("Ready")).or(condition("SourceReady"));
    let admitted = status.admitted_commit.as_deref().unwrap_or("<none>");
    let seen = status.last_fetch_at.map(|at| since(Timestamp(at), now));
    Some(vec![
        name(object),
        ready.map_or("Unknown", |c| c.status.as_str()).into(),
        reference(&source.spec.reference).into(),
        admitted.get(..SHORT_ID).unwrap_or(admitted).into(),
        seen.unwrap_or_else(|| "<unknown>".to_owned()).into(),
        age(object, now),
        source.spec.url.as_str().into(),
    ])
}

pub(crate) fn freeze(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let spec = &object.view::<Freeze>()?.spec;
    let active = spec.end().is_some_and(|end| end > now);
    Some(vec![
        name(object),
        if active { "True" } else { "False" }.into(),
        spec.until.as_str().into(),
        spec.reason.as_str().into(),
        age(object, now),
    ])
}

fn reference(reference: &GitReference) -> &str {
    let references = [&reference.branch, &reference.tag, &reference.commit];
    references.into_iter().flatten().next().map_or("HEAD", String::as_str)
}
