//! The commits of a mirror, for the decision which volumes a revert brings back.

use delivery::storage::restoration::History;
use git::Reader;
use model::CommitId;

/// The history of the repository that a reader reads.
pub(crate) struct MirrorHistory<'a>(pub(crate) &'a Reader);

impl History for MirrorHistory<'_> {
    type Error = git::Error;

    fn read(&self, commit: &CommitId) -> Result<(Vec<CommitId>, String), git::Error> {
        let commit = self.0.commit(commit)?;
        Ok((commit.parents, format!("{}\n{}", commit.subject, commit.body)))
    }

    /// The mirror is missing the commits of other repositories, and those that a rewrite has
    /// dropped.
    fn contains(&self, later: &CommitId, earlier: &CommitId) -> bool {
        self.0.contains(later, earlier).is_ok_and(|contains| contains)
    }
}
