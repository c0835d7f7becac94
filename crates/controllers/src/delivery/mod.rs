//! The life of a commit: it is accepted or refused as a whole, followed until it is healthy, and
//! reverted when it fails.
//!
//! In: a rendered commit or Git's facts of a source, and a View. Out: the commands that make a
//! commit the head, the state of each [`Commit`], and the notes and notices to send. Called by the
//! loops of `server`; the [`WorkQueue`](super::Agenda) calls the controllers. Never here: reading
//! Git, running pods.

use kinds::Commit;
use model::{CommitName, Key};

pub mod approval;
pub mod drift;
pub mod failure;
pub mod freeze;
pub mod intake;
pub mod purpose;
pub mod recall;
pub mod repository;
pub mod rollback;
pub mod rollback_preview;
pub mod side_effects;
pub mod signatures;
mod source_account;
pub mod source_order;
pub mod source_policy;
pub mod status_push;
pub mod units;
pub mod unpushed;
pub mod vet;

pub(super) mod candidate;
pub(super) mod commit;
pub(super) mod commit_conditions;
pub(super) mod commit_policy;
pub(super) mod commit_timings;
pub(super) mod deadline;
pub(super) mod forecast;
pub(super) mod forecast_storage;
pub(super) mod health;
pub(super) mod hook;
pub(super) mod hopeless;
pub(super) mod notices;
pub(super) mod rollout;

mod deletion;
mod evidence;
mod hook_selection;
mod ingress_class;
mod removal_parts;
mod revert;
mod revert_safety;
mod rollout_status;
mod template;

/// The key of a commit's object.
pub(super) fn key_of(name: &CommitName) -> Key {
    Key::of::<Commit>("", &name.to_string())
}
