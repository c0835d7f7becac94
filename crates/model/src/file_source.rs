//! The content of a file in a new commit.

use std::collections::BTreeMap;

use super::CommitId;

/// Where a changed file of a new commit gets its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileSource {
    /// The file is as in this commit, including its mode; it is removed if it is missing from that
    /// commit.
    Commit(CommitId),
    /// The file has this content.
    Content(Vec<u8>),
    /// The file is removed.
    Absent,
}

/// The changed files of a new commit, by path.
pub type FileChanges = BTreeMap<String, FileSource>;

impl From<Option<Vec<u8>>> for FileSource {
    fn from(content: Option<Vec<u8>>) -> Self {
        content.map_or(Self::Absent, Self::Content)
    }
}
