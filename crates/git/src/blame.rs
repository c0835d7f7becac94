//! The commit that last changed each line of a file.

use std::{iter, path::Path, rc::Rc};

use git2::BlameOptions;
use model::CommitId;

use crate::{Commit, Reader, Result, mirror::find_commit};

/// Maximum number of first-parent commits that are searched while a user waits.
const COMMITS_MAX: usize = 5000;

impl Reader {
    /// One entry for each line; `None` for a line that is older than the searched history.
    pub fn blame(&self, commit: &CommitId, path: &str) -> Result<Vec<Option<Rc<Commit>>>> {
        let tip = find_commit(&self.repo, commit)?;
        let mut options = BlameOptions::new();
        options.newest_commit(tip.id());
        let oldest = iter::successors(Some(tip), |one| one.parent(0).ok())
            .nth(COMMITS_MAX)
            .map(|one| one.id());
        if let Some(oldest) = oldest {
            options.oldest_commit(oldest);
        }
        let mut lines = Vec::new();
        for hunk in self.repo.blame_file(Path::new(path), Some(&mut options))?.iter() {
            let id = Some(hunk.final_commit_id()).filter(|id| Some(*id) != oldest);
            let commit = id.map(|id| Commit::of(&self.repo.find_commit(id)?)).transpose()?;
            lines.extend(iter::repeat_n(commit.map(Rc::new), hunk.lines_in_hunk()));
        }
        Ok(lines)
    }
}
