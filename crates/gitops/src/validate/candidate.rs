//! Compares a rendered commit with State. The result is a candidate: its changes and its problems.

use delivery::{
    admit,
    admit::{Candidate, Facts},
    trailers::CombinedTrailers,
};
use git::Reader;
use kinds::{CommitSpec, GitSourceSpec};
use model::{CommitId, Timestamp};
use state::View;

use crate::{
    error::Error, render::cache::RenderedCommit, validate::history::MirrorHistory,
    verify::Verification,
};

/// The purpose for which a commit is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReadPurpose {
    /// To make the latest commit of the branch the head. If it lacks an input, it waits.
    Tip,
    /// To make a commit of the cluster's own the head. A missing input is an error.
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

impl ReadPurpose {
    /// Whether the commit may come from anyone, and is only shown.
    pub(crate) fn is_preview(&self) -> bool {
        matches!(self, Self::Plan | Self::Unsigned)
    }

    /// The commit whose signature and trailers count.
    pub(crate) fn tip<'a>(&'a self, commit: &'a CommitId) -> &'a CommitId {
        if let Self::Rebased(tip) = self { tip } else { commit }
    }
}

/// A commit after the steps before validation.
pub(crate) struct CandidateInput<'a> {
    pub(crate) rendered: &'a RenderedCommit,
    pub(crate) verification: Verification,
    /// The trailers of all new commits; `None` to use only those of the commit itself.
    pub(crate) trailers: Option<CombinedTrailers>,
    /// When this server first saw the commit.
    pub(crate) seen_at: Timestamp,
}

/// The candidate for a commit of the source `name`, compared with a View.
pub(crate) fn compare(
    reader: &Reader,
    view: &View,
    name: &str,
    spec: &GitSourceSpec,
    input: CandidateInput<'_>,
    purpose: &ReadPurpose,
) -> Result<Candidate, Error> {
    let CandidateInput { rendered, verification, trailers, seen_at } = input;
    let facts = reader.commit(rendered.commit())?;
    let own = CombinedTrailers { trailers: facts.trailers, ..CombinedTrailers::default() };
    let CombinedTrailers { trailers, per_commit } = trailers.unwrap_or(own);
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
        trailers,
        per_commit,
        seen_at,
    };
    match purpose {
        ReadPurpose::Again => admit::add_retry_trailers(&mut facts),
        ReadPurpose::Rebased(_) => facts.spec.signed_by = None,
        _ => {}
    }
    let suspects = rendered.suspects(view, name);
    let problems = [rendered.problems(), verification.problems].concat();
    let (manifests, is_trusted) = (rendered.manifests(), problems.is_empty());
    let mut candidate = admit::candidate(view, spec, facts, manifests, suspects.as_ref(), problems);
    if let Some(problem) = rendered.waits().filter(|_| is_trusted && *purpose == ReadPurpose::Tip) {
        candidate.wait_for(problem.clone());
    }
    candidate.warnings.extend(rendered.chart_warnings());
    if purpose.is_preview() && candidate.problems.is_empty() {
        candidate.warnings.extend(delivery::canaries::announcement(view, &candidate));
    }
    super::links::check(reader, view, rendered, &mut candidate)?;
    delivery::storage::restoration::note(view, &mut candidate, &MirrorHistory(reader))?;
    Ok(candidate)
}
