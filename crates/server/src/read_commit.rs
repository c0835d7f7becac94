//! Reads a fetched commit: checks its signature, and makes it a candidate.

use std::sync::{Arc, Mutex};

use controllers::{
    delivery::{
        approval, intake,
        intake::{Candidate, Facts},
        signatures,
        signatures::Descent,
    },
    storage::restoration::History,
};
use git::{Keys, Reader};
use kinds::{CommitSpec, GitSourceSpec, VerifyMode};
use model::{CommitId, Problem, Signature, Timestamp};
use state::View;

use crate::{history::MirrorHistory, import_error::Error, rendered_commit::RenderedCommit};

/// The signature of a commit, which the units of a source share.
pub(super) type SharedSignature = Arc<Mutex<Option<Signature>>>;

/// The purpose for which a commit is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// To make the commit the head.
    Changed,
    /// To plan its changes; the result is not kept.
    Plan,
    /// To plan its changes without checking the signature; the result is not kept.
    Unsigned,
    /// To restore objects of the running commit, which was checked when it was admitted.
    Again,
    /// To make an automatic rollback the head: the cluster trusts its own commit.
    Own,
    /// To make unpushed commits the head after they were rebased on this tip. The signature and the
    /// trailers of the tip count.
    Rebased(CommitId),
}

/// The signature of a commit, and whether it is trusted.
#[derive(Debug, Default)]
pub(super) struct Trust {
    /// The signature, when it is valid.
    pub(super) signature: Option<Signature>,
    /// The reasons why the commit is not trusted.
    pub(super) problems: Vec<Problem>,
}

/// Checks the signature of a commit as its source demands; `head` is the running commit.
///
/// A key must be valid when the server first sees the commit, because the author chooses the time
/// in a commit. Only the first commit of a cluster is checked at its own time, so that it may be
/// older.
pub(super) fn trust_of(
    reader: &Reader,
    keys: &Keys,
    (head, spec): (Option<&CommitId>, &GitSourceSpec),
    commit: &CommitId,
    seen_at: Timestamp,
) -> Result<Trust, Error> {
    let mut trust = Trust::default();
    if let Some(head) = head.filter(|_| spec.fast_forward_only.unwrap_or(spec.verify.is_some())) {
        trust.problems.extend(signatures::follows(descent(reader, head, commit), Some(head)));
    }
    if let Some(verify) = &spec.verify {
        let since = verify.since.as_deref().and_then(CommitId::parse);
        let at = head.is_some().then_some(seen_at);
        let commits = || reader.signed(keys, commit, head, since.as_ref(), at);
        let signed = match (verify.mode, &spec.reference.tag) {
            (VerifyMode::Tag, Some(name)) => {
                let tag = reader.signed_tag(keys, name, commit, at)?;
                let below = if verify.approval { commits()? } else { Some(Vec::new()) };
                below.map(|below| [vec![tag], below].concat())
            }
            _ => commits()?,
        };
        trust.problems.extend(signatures::judge(verify, signed.as_deref()));
        let newest = signed.into_iter().flatten().find(|signed| signed.commit == *commit);
        trust.signature = newest.and_then(|signed| signed.by.ok());
    }
    Ok(trust)
}

/// The relation of a tip to the running commit. The running commit may be gone from the remote and
/// from the mirror: then the tip does not descend from it.
fn descent(reader: &Reader, head: &CommitId, tip: &CommitId) -> Descent {
    match (reader.contains(tip, head), reader.contains(head, tip)) {
        (Ok(true), _) => Descent::Follows,
        (_, Ok(true)) => Descent::Older,
        _ => Descent::Rewritten,
    }
}

/// The candidate for a commit, compared with a View.
pub(super) fn candidate(
    reader: &Reader,
    known: &RenderedCommit,
    view: &View,
    (name, spec): (&str, &GitSourceSpec),
    (trust, seen_at): (Trust, Timestamp),
    scope: &Scope,
) -> Result<Candidate, Error> {
    let facts = reader.commit(known.commit())?;
    let mut facts = Facts {
        commit: known.commit().clone(),
        spec: CommitSpec {
            source: name.to_owned(),
            author: facts.author.name,
            email: facts.author.email,
            authored_at: facts.author.at.0,
            committed_at: facts.committer.at.0,
            subject: facts.subject,
            parents: facts.parents.iter().map(CommitId::to_string).collect(),
            signed_by: trust.signature.map(|signature| signature.to_string()),
            bases: known.bases(),
            restored_volumes: Vec::new(),
        },
        trailers: facts.trailers,
        seen_at,
    };
    match scope {
        Scope::Again => intake::again(&mut facts),
        Scope::Rebased(tip) => {
            facts.trailers = reader.commit(tip)?.trailers;
            facts.spec.signed_by = None;
        }
        _ => {}
    }
    let approver = if let Scope::Rebased(tip) = scope { tip } else { known.commit() };
    let head = view.head_of(name).map(|head| &head.commit).filter(|head| *head != approver);
    if head.is_some_and(|head| descent(reader, head, approver) == Descent::Older) {
        // The branch is reset to an old commit, whose author approved other deletions.
        facts.trailers.retain(|(name, _)| !name.eq_ignore_ascii_case(render::TRAILER));
    }
    let is_approved = render::approval(&facts.trailers).is_ok();
    let suspects = known.suspects(view, name);
    let problems = [known.problems(), trust.problems].concat();
    let manifests = known.manifests();
    let mut candidate =
        intake::candidate(view, spec, facts, manifests, suspects.as_ref(), problems);
    controllers::storage::restoration::note(view, &mut candidate, &MirrorHistory(reader))?;
    if is_approved {
        let problem = inherited_deletion(reader, view, &candidate, approver)?;
        candidate.problems.extend(problem);
    }
    Ok(candidate)
}

/// The problem of a candidate if `approver` may not approve a deletion that it inherits. An empty
/// commit has no other purpose, and approves all of them.
fn inherited_deletion(
    reader: &Reader,
    view: &View,
    candidate: &Candidate,
    approver: &CommitId,
) -> Result<Option<Problem>, Error> {
    let (history, head) = (MirrorHistory(reader), view.head_of(&candidate.spec.source));
    let is_below = |commit: &CommitId| {
        history.contains(approver, commit)
            && head.is_none_or(|head| !history.contains(&head.commit, commit))
    };
    let Some(problem) = approval::inherited_deletion(view, candidate, is_below) else {
        return Ok(None);
    };
    let Some(parent) = reader.commit(approver)?.parents.into_iter().next() else { return Ok(None) };
    Ok((!reader.changed_paths(&parent, approver)?.is_empty()).then_some(problem))
}
