//! Approves a commit that needs manual approval because it deletes many objects or is blocked by a
//! freeze.

use kinds::{CommitState, CommitStatus};
use model::{CommitId, Problem};
use state::View;

use crate::{candidate::Candidate, deadline, failure, freeze, storage};

/// Whether a problem reports an unapproved deletion.
fn is_deletion(problem: &Problem) -> bool {
    problem.message.contains(&format!("{}: yes", render::TRAILER))
}

/// Returns a problem if approving a commit that has its own changes would also approve a data
/// deletion for which an earlier commit was rejected: its author may not know about that deletion.
/// `is_below` reports whether a commit lies between the applied commit and the candidate.
pub fn inherited_deletion(
    view: &View,
    candidate: &Candidate,
    is_below: impl Fn(&CommitId) -> bool,
) -> Option<Problem> {
    let scaled_away = storage::scaled_away(view, &candidate.wanted, &[]);
    let is_still_deleted = |problem: &&Problem| {
        let is_named = |key| problem.message.starts_with(&render::deletion_of(key));
        let deletion = render::without_approval_advice(&problem.message);
        scaled_away.iter().any(|own| render::without_approval_advice(&own.message) == deletion)
            || candidate.deletes.iter().any(is_named)
    };
    let mut commits = view.commits_of(&candidate.spec.source);
    commits.find_map(|(name, _, commit)| {
        let status = Some(&commit.status).filter(|s| s.state == CommitState::Refused)?;
        let problem = status.problems.iter().filter(|p| is_deletion(p)).find(is_still_deleted)?;
        (name.id != candidate.commit && is_below(&name.id)).then(|| Problem {
            message: format!(
                "{} was rejected, and approving a commit with other changes does not approve its deletion: {}",
                name.id.short(),
                problem.message
            ),
            ..problem.clone()
        })
    })
}

/// The trailers of an empty commit that approves another commit: that commit's trailers that affect
/// the cluster, plus the missing one. `None` if approval would not help.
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
