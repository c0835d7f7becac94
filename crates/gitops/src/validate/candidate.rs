//! Compares a rendered commit with State. The result is a candidate: its changes and its problems.

use delivery::{
    approval, intake,
    intake::{Candidate, Facts},
    signatures::Descent,
    storage::restoration::History,
};
use git::Reader;
use kinds::{CommitSpec, GitSourceSpec};
use model::{CommitId, Problem, Timestamp};
use state::View;

use crate::{
    error::Error,
    render::cache::RenderedCommit,
    validate::history::MirrorHistory,
    verify::{Verification, descent},
};

/// The purpose for which a commit is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReadPurpose {
    /// To make the commit the head.
    Changed,
    /// To plan its changes; the result is not kept.
    Plan,
    /// To plan its changes without checking the signature; the result is not kept.
    Unsigned,
    /// To restore objects of the applied commit, which was checked when it was accepted.
    Again,
    /// To make an automatic rollback the head: the cluster trusts its own commit.
    Own,
    /// To make unpushed commits the head after they were rebased on this tip. The signature and the
    /// trailers of the tip count.
    Rebased(CommitId),
}

/// A commit after the steps before validation.
pub(crate) struct CandidateInput<'a> {
    pub(crate) rendered: &'a RenderedCommit,
    pub(crate) verification: Verification,
    /// When this server first saw the commit.
    pub(crate) seen_at: Timestamp,
}

/// The candidate for a commit of the source `name`, compared with a View.
pub(crate) fn candidate(
    reader: &Reader,
    view: &View,
    name: &str,
    spec: &GitSourceSpec,
    input: CandidateInput<'_>,
    purpose: &ReadPurpose,
) -> Result<Candidate, Error> {
    let CandidateInput { rendered, verification, seen_at } = input;
    let facts = reader.commit(rendered.commit())?;
    let mut facts = Facts {
        commit: rendered.commit().clone(),
        spec: CommitSpec {
            source: name.to_owned(),
            author: facts.author.name,
            email: facts.author.email,
            authored_at: facts.author.at.0,
            committed_at: facts.committer.at.0,
            subject: facts.subject,
            parents: facts.parents.iter().map(CommitId::to_string).collect(),
            signed_by: verification.signature.map(|signature| signature.to_string()),
            bases: rendered.bases(),
            restored_volumes: Vec::new(),
        },
        trailers: facts.trailers,
        seen_at,
    };
    match purpose {
        ReadPurpose::Again => intake::again(&mut facts),
        ReadPurpose::Rebased(tip) => {
            facts.trailers = reader.commit(tip)?.trailers;
            facts.spec.signed_by = None;
        }
        _ => {}
    }
    let approver = if let ReadPurpose::Rebased(tip) = purpose { tip } else { rendered.commit() };
    let head = view.head_of(name).map(|head| &head.commit).filter(|head| *head != approver);
    if head.is_some_and(|head| descent(reader, head, approver) == Descent::Older) {
        // The branch is reset to an old commit, whose author approved other deletions.
        facts.trailers.retain(|(name, _)| !name.eq_ignore_ascii_case(render::TRAILER));
    }
    let is_approved = render::approval(&facts.trailers).is_ok();
    let suspects = rendered.suspects(view, name);
    let problems = [rendered.problems(), verification.problems].concat();
    let manifests = rendered.manifests();
    let mut candidate =
        intake::candidate(view, spec, facts, manifests, suspects.as_ref(), problems);
    delivery::storage::restoration::note(view, &mut candidate, &MirrorHistory(reader))?;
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
