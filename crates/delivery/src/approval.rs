//! Approves a commit that needs manual approval because it deletes many objects or is blocked by a
//! freeze.

use kinds::{CommitState, CommitStatus, GitSource};
use model::{CommitId, CommitName, Problem, ProblemReason};
use state::View;

use crate::freeze;

/// Whether a problem reports an unapproved deletion.
pub(crate) fn is_deletion(problem: &Problem) -> bool {
    problem.reason() == ProblemReason::UnapprovedDeletion
}

/// The result of [`approval`] for a commit; `None` if its source has not seen it.
pub fn of_commit(view: &View, name: &CommitName, reason: &str) -> Option<Option<(String, String)>> {
    if let Some(commit) = view.commit(name) {
        return Some(approval(&commit.status, reason));
    }
    // A source that is synced by unit has no commits, and reports the deletion of units itself.
    let source =
        view.get::<GitSource>("", &name.source).filter(|source| source.spec.is_by_unit())?;
    let is_latest = source.status.observed_commit.as_deref() == Some(name.id.as_str());
    let (state, problems) = (CommitState::Refused, source.status.problems.clone());
    is_latest
        .then(|| approval(&CommitStatus { state, problems, ..CommitStatus::default() }, reason))
}

/// The commit on which an approval is made. Later commits have not changed a unit whose latest
/// commit is still the approved one.
pub fn tip_for(view: &View, name: &CommitName) -> CommitId {
    let unit = view
        .get::<GitSource>("", &name.source)
        .filter(|unit| unit.status.observed_commit.as_deref() == Some(name.id.as_str()));
    let parent = unit.and_then(|unit| view.get::<GitSource>("", unit.parent()?));
    let evaluated = parent
        .map(|parent| &parent.status)
        .filter(|status| status.admitted_commit == status.observed_commit);
    evaluated
        .and_then(|status| CommitId::parse(status.admitted_commit.as_deref()?))
        .unwrap_or_else(|| name.id.clone())
}

/// The trailer of an empty commit that approves the commits below it; `None` if approval would not
/// help.
fn approval(status: &CommitStatus, reason: &str) -> Option<(String, String)> {
    let (key, value) = if status.is_frozen() {
        (freeze::OVERRIDE_TRAILER, reason)
    } else {
        (render::TRAILER, "yes")
    };
    status.awaits_approval().then(|| (key.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(state: CommitState, problems: &[&str]) -> CommitStatus {
        let problem = |text: &&str| Problem { message: (*text).to_owned(), ..Problem::default() };
        CommitStatus {
            state,
            problems: problems.iter().map(problem).collect(),
            ..CommitStatus::default()
        }
    }

    fn trailers(status: &CommitStatus) -> Option<String> {
        approval(status, "the audit is over").map(|(name, value)| format!("{name}: {value}"))
    }

    #[test]
    fn approval_adds_trailers_only_for_prune_refusals_and_frozen_commits() {
        let ask = "the commit deletes all: add the trailer \"Prune-Approved: yes\" if it is meant";
        let deletes = trailers(&status(CommitState::Refused, &[ask]));
        assert_eq!(deletes.as_deref(), Some("Prune-Approved: yes"));
        let held = trailers(&CommitStatus {
            hold: Some(Default::default()),
            ..status(CommitState::Held, &[])
        });
        assert_eq!(approval(&status(CommitState::Held, &[]), "why"), None, "it lacks an input");
        assert_eq!(held.as_deref(), Some("Freeze-Override: the audit is over"));
        assert_eq!(trailers(&status(CommitState::Refused, &[ask, "unknown field"])), None);
        assert_eq!(trailers(&status(CommitState::Refused, &[])), None);
        assert_eq!(trailers(&status(CommitState::Healthy, &[])), None);
    }
}
