//! The first commit of a repository, which `mainstay bootstrap` makes.

use std::{collections::BTreeMap, time::Duration};

use git::{Message, Mirror};
use model::CommitId;

use crate::status::status_writer;

/// A ref that only mainstay uses: pushing to it verifies write access without changing a branch.
const NOTES_REFERENCE: &str = "refs/notes/mainstay-bootstrap";

/// The text of the note on that reference.
const NOTE: &str = "A mainstay cluster syncs from this branch.\n";

/// The initial commit of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstCommit {
    /// The tip of the branch.
    pub commit: CommitId,
    /// Whether this call created the commit.
    pub made: bool,
}

/// Creates the desired branch with `files` unless it exists, and checks that the remote accepts
/// pushes. Blocks.
pub fn first_commit(
    mirror: &Mirror,
    files: &BTreeMap<String, Option<Vec<u8>>>,
    within: Duration,
) -> git::Result<FirstCommit> {
    let message = Message {
        subject: "Initialize the cluster repository".to_owned(),
        trailers: vec![("Via".to_owned(), "mainstay bootstrap".to_owned())],
        ..Message::default()
    };
    let us = status_writer::committer();
    let (commit, made) = mirror.begin(files, &message, &us, &us, within)?;
    let note = BTreeMap::from([(commit.clone(), NOTE.to_owned())]);
    mirror.write_notes(NOTES_REFERENCE, &note, &us, within)?;
    Ok(FirstCommit { commit, made })
}
