#![expect(
    clippy::disallowed_methods,
    reason = "reads the clock, generates ids, owns mirrors on disk"
)]
//! Syncs the cluster with Git repositories, and writes results back to Git.
//!
//! In: the spec and the mirror of each source, and a [`ClusterStore`]. Out: entries of the Raft
//! log, and commits and notes on the remote. Called by `server`, and by `mainstay vet` ([`vet()`]).
//!
//! A [`SourceSync`] holds the state of one source. `pipeline` takes each commit through these
//! steps:
//!
//! | step | module | result |
//! |---|---|---|
//! | 1 | `fetch` | the latest commit is in the mirror |
//! | 2 | `verify` | its signatures and ancestry are checked |
//! | 3 | `render` | its files are objects |
//! | 4 | `validate` | a candidate: changes against State, and problems |
//! | 5 | `apply` | the commit is the head of its source, or is recorded as rejected |
//! | 6 | `status` | the GitSource, the status branch and the notes show the result |
//!
//! `runner` has the loops of one source, `sources` starts them for each GitSource, and `units` runs
//! the steps for each directory of a source with units. `drift` restores deleted objects, `plan`
//! runs steps 1 to 4 as a preview, and `write_back` turns API writes and rollbacks into commits.
//! `releases` records the Helm releases of a commit before step 5 applies it.
//!
//! Not here: what is due and what is allowed. `leader` and `delivery` decide that.

mod apply;
mod cancellation;
mod clock;
mod committing_accounts;
mod drift;
mod error;
mod fetch;
pub mod http;
mod manifest;
mod pipeline;
mod plan;
mod releases;
mod render;
mod runner;
mod source;
mod sources;
mod stats;
mod status;
mod store;
mod units;
mod validate;
mod verify;
mod vet;
mod write_back;

pub use self::render::sealed::Opener;
pub use cancellation::cancel_on_drop;
pub use error::Error;
pub use fetch::{OWN_BRANCH, reference};
pub use helm::Helm;
pub use plan::{branch_plans::Previewer, preview::PlanMode};
pub use source::SourceSync;
pub use sources::Sources;
pub use stats::FetchStats;
pub use status::status_writer::{StatusWriter, StatusWriterStats};
pub use store::ClusterStore;
pub use verify::trusted_keys;
pub use vet::{VetOptions, VetResult, vet};
pub use write_back::bootstrap::{FirstCommit, first_commit};
