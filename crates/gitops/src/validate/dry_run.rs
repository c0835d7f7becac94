//! Validates a candidate against the quota and a copy of State, without proposing it.

use delivery::{admit, admit::Candidate};
use model::Problem;
use state::View;

use crate::source::SourceSync;

impl SourceSync {
    /// All problems for which a candidate would be rejected, except webhook denials.
    pub(crate) fn validate(&self, view: &View, candidate: &Candidate) -> Vec<Problem> {
        if !candidate.problems.is_empty() {
            return candidate.problems.clone();
        }
        let quota =
            self.store.quota().commit_rejection(view, &candidate.wanted, &candidate.deletes);
        match quota {
            Some(message) => vec![Problem { message, ..Problem::default() }],
            None => admit::trial(view, candidate),
        }
    }
}
