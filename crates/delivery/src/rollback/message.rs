//! The commit message of a rollback.

use std::{collections::BTreeSet, fmt};

use model::{CommitId, Key};
use state::View;

use crate::repository::GitCommit;

/// Maximum number of lines of one list in a commit message.
const LINES_MAX: usize = 50;

/// The parts of the message.
pub(super) struct Message<'a> {
    pub(super) subject: String,
    /// The reverted commits.
    pub(super) commits: &'a [GitCommit],
    /// The reason for the rollback.
    pub(super) paragraphs: &'a [String],
    /// The files without objects that could not be reverted.
    pub(super) unmerged: &'a BTreeSet<String>,
    pub(super) retained: &'a [Key],
    /// The hooks that succeeded for the reverted commits.
    pub(super) hooks: BTreeSet<Key>,
    pub(super) trailers: String,
}

impl fmt::Display for Message<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // As `git revert` writes them; `wait` and the restoration of volumes read these lines.
        let reverts =
            self.commits.iter().map(|commit| format!("This reverts commit {}.", commit.id));
        let first = [self.subject.clone(), reverts.collect::<Vec<_>>().join("\n")];
        let last = [
            list("Not reverted, because other commits changed the same lines:", self.unmerged),
            list(
                "Retained in the cluster until a commit adopts them or you delete them:",
                self.retained,
            ),
            list("These hooks ran, and their effects are not undone:", &self.hooks),
            self.trailers.clone(),
        ];
        let all = first.iter().chain(self.paragraphs).chain(&last).map(String::as_str);
        writeln!(f, "{}", all.filter(|text| !text.is_empty()).collect::<Vec<_>>().join("\n\n"))
    }
}

/// The subject of the revert of the commits at fault for the failure of `bad`.
pub(super) fn subject(commits: &[GitCommit], bad: &CommitId) -> String {
    match commits {
        [] => format!("Roll back the workloads of {}", bad.short()),
        [one] => format!("Revert \"{}\"", one.subject),
        [newest, more @ ..] => format!("Revert \"{}\" and {} more", newest.subject, more.len()),
    }
}

/// The hooks that succeeded for these commits.
pub(super) fn hooks_of(view: &View, source: &str, commits: &[CommitId]) -> BTreeSet<Key> {
    let commits = commits.iter().filter_map(|id| view.commit_of(source, id));
    let rollouts = commits.filter_map(|commit| commit.status.rollout.as_ref());
    rollouts.flat_map(|rollout| &rollout.hooks).filter_map(|path| Key::parse(path).ok()).collect()
}

/// A list with a heading; empty without items.
pub(super) fn list(heading: &str, items: impl IntoIterator<Item: fmt::Display>) -> String {
    let mut items = items.into_iter();
    let mut lines: Vec<String> = items.by_ref().take(LINES_MAX).map(|i| format!("- {i}")).collect();
    match items.count() {
        0 => {}
        more => lines.push(format!("- and {more} more")),
    }
    if !lines.is_empty() && !heading.is_empty() {
        lines.insert(0, heading.to_owned());
    }
    lines.join("\n")
}
