//! Git: reads commits of the tracked branch, and writes status, notes and commits to the remote.
//!
//! In: a repository URL ([`Remote`]), commit IDs, files to write. Out: tips ([`Fetched`]), files by
//! path ([`Files`]), changed paths ([`Diff`]), commit metadata ([`Commit`]), pushed commits
//! ([`Pushed`]). Called by `gitops` (mirror, tree), `gitops::status` (writeback) and the API server
//! (hook). Every call blocks, with the timeout `within`; callers run it on a blocking thread. Only
//! [`watch`] has a channel.
//!
//! libgit2 cannot be interrupted while it waits for a server, so all server traffic goes through
//! `relay`, which closes the connection at the deadline or the byte limit. HTTPS without a proxy or
//! a custom CA relies on libgit2's idle timeout (`libgit2_setup`). One case remains: a path on a
//! hung network file system also hangs the caller's blocking thread, as in any program.
//!
//! There is one bare mirror and no working tree, so symlinks, submodules, hooks and filters have no
//! effect. (The exception is a user's working tree, which [`Worktree`] reads in that user's
//! process.) This crate never interprets a file. It never starts a process except `gpg` (for
//! OpenPGP signatures, when keys for them are configured). It changes the tracked branch only in
//! [`Mirror::deliver`], [`Mirror::promote`], [`Mirror::approve`] and [`Mirror::begin`].
#![expect(clippy::disallowed_methods, reason = "I/O: network deadlines and mirror files")]

mod approve;
mod bases;
mod batch;
mod begin;
mod blame;
mod branches;
mod commit;
mod copy;
mod diff;
pub mod embedded;
mod error;
mod exchange;
mod folders;
mod heads;
pub mod hook;
mod known_hosts;
mod libgit2_setup;
mod line_merge;
mod local;
mod local_commit;
mod mirror;
mod notes;
mod pack;
mod promote;
mod publish;
mod receive;
mod relay;
mod remote;
mod shorten;
mod ssh;
mod status;
mod tree;
mod upstream;
mod verify;
pub mod watch;
mod worktree;

pub use bases::{BASE_BYTES_MAX, Bases};
pub use branches::{Merged, TIPS_MAX};
pub use commit::{Commit, HISTORY_COMMITS_MAX, Message, Person};
pub use diff::{Change, Diff, patch};
pub use error::{Error, Result};
pub use folders::{DirectoryId, Listing};
pub use heads::own_branch;
pub use line_merge::MergedLines;
pub use local_commit::Delivery;
pub use mirror::{Fetched, Mirror, Reader, Relation};
pub use pack::{LOOSE_OBJECTS_MAX, PACKS_MAX};
pub use publish::{PUSH_ATTEMPTS_MAX, Pushed};
pub use receive::{PUSH_BYTES_MAX, pack_push};
pub use remote::{Auth, PasswordSource, PrivateKey, RECEIVED_BYTES_MAX, Reference, Remote};
pub use status::StatusCommit;
pub use tree::{
    At, BlobId, COMMIT_BYTES_MAX, COMMIT_ENTRIES_MAX, COMMIT_PROBLEMS_MAX, FILE_BYTES_MAX, File,
    Files, Limits, PATH_BYTES_MAX, TREE_DEPTH_MAX,
};
pub use verify::{Keys, SIGNED_COMMITS_MAX, SigningKey, public_key};
pub use worktree::{Selector, Worktree, WorktreeFiles};

/// The ref with mainstay's notes on commits of the tracked branch (`git log
/// --show-notes=mainstay`).
pub const NOTES_REFERENCE: &str = "refs/notes/mainstay";

/// The ref with the plans of branches: the changes that merging the annotated commit into the
/// tracked branch would make (`git log --show-notes=mainstay-plan`).
pub const PLAN_NOTES_REFERENCE: &str = "refs/notes/mainstay-plan";

/// The branch with the state of every object.
pub const STATUS_BRANCH: &str = "mainstay/status";
/// The branch with the commits that the status branch had before its history was truncated.
pub const EARLIER_STATUS_BRANCH: &str = "mainstay/status-earlier";
/// The branch with the sealed Secrets and PVCs of operators. It has one commit.
pub const RECOVERY_BRANCH: &str = "mainstay/recovery";

#[cfg(test)]
mod tests;
