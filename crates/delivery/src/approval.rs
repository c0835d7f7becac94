//! Lets a commit through that waits for the word of a person: it deletes much, or a freeze holds
//! it.

use kinds::{CommitState, CommitStatus};
use model::{CommitId, Problem};
use state::View;

use crate::{candidate::Candidate, deadline, failure, freeze, storage};

/// Whether a problem is that a deletion is not approved.
fn is_deletion(problem: &Problem) -> bool {
    problem.message.contains(&format!("{}: yes", render::TRAILER))
}

/// The problem of a commit with changes of its own whose approval would also cover a deletion of
/// data for which an earlier commit was refused: its author may not know of that deletion.
/// `is_below` says whether a commit lies between the running commit and the candidate.
pub fn inherited_deletion(
    view: &View,
    candidate: &Candidate,
    is_below: impl Fn(&CommitId) -> bool,
) -> Option<Problem> {
    let scaled_away = storage::scaled_away(view, &candidate.wanted, &[]);
    let is_still_deleted = |problem: &&Problem| {
        let is_named = |key| problem.message.starts_with(&render::deletion_of(key));
        scaled_away.iter().any(|own| own.message == problem.message)
            || candidate.deletes.iter().any(is_named)
    };
    let mut commits = view.commits_of(&candidate.spec.source);
    commits.find_map(|(name, _, commit)| {
        let status = Some(&commit.status).filter(|s| s.state == CommitState::Refused)?;
        let problem = status.problems.iter().filter(|p| is_deletion(p)).find(is_still_deleted)?;
        (name.id != candidate.commit && is_below(&name.id)).then(|| Problem {
            message: format!(
                "{} was refused, and the approval of a commit with other changes does not cover \
                 it: {}",
                name.id.short(),
                problem.message
            ),
            ..problem.clone()
        })
    })
}

/// The trailers of an empty commit that lets another one through: the trailers of that commit which
/// the cluster obeys, and the one that it lacks. `None` when no word of a person would help.
pub fn approval(
    status: &CommitStatus,
    trailers: &[(String, String)],
    reason: &str,
) -> Option<Vec<(String, String)>> {
    let lacks = match status.state {
        CommitState::Held => (freeze::OVERRIDE_TRAILER, reason),
        CommitState::Refused
            if !status.problems.is_empty() && status.problems.iter().all(is_deletion) =>
        {
            (render::TRAILER, "yes")
        }
        _ => return None,
    };
    const OBEYED: [&str; 6] = [
        render::TRAILER,
        render::NAMING_TRAILER,
        freeze::OVERRIDE_TRAILER,
        failure::RETRY_TRAILER,
        failure::ON_FAILURE_TRAILER,
        deadline::TRAILER,
    ];
    let stays = |(name, _): &&(String, String)| {
        let is = |other: &str| name.eq_ignore_ascii_case(other);
        OBEYED.into_iter().any(is) && !is(lacks.0)
    };
    let kept = trailers.iter().filter(stays).cloned();
    Some(kept.chain([(lacks.0.to_owned(), lacks.1.to_owned())]).collect())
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
        let own = [("Prune-Approved", "no"), ("Deploy-Deadline", "5m"), ("Signed-off-by", "Ada")];
        let own = own.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let found = approval(status, &own, "the audit is over")?;
        Some(found.iter().map(|(name, value)| format!("{name}: {value}\n")).collect())
    }

    #[test]
    fn approval_adds_trailers_only_for_prune_refusals_and_frozen_commits() {
        let ask = "the commit deletes all: add the trailer \"Prune-Approved: yes\" if it is meant";
        let deletes = trailers(&status(CommitState::Refused, &[ask]));
        assert_eq!(deletes.as_deref(), Some("Deploy-Deadline: 5m\nPrune-Approved: yes\n"));
        let held = trailers(&status(CommitState::Held, &[]));
        let with_freeze =
            "Prune-Approved: no\nDeploy-Deadline: 5m\nFreeze-Override: the audit is over\n";
        assert_eq!(held.as_deref(), Some(with_freeze));
        assert_eq!(trailers(&status(CommitState::Refused, &[ask, "unknown field"])), None);
        assert_eq!(trailers(&status(CommitState::Refused, &[])), None);
        assert_eq!(trailers(&status(CommitState::Healthy, &[])), None);
    }
}
