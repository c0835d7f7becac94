//! The cluster state: every object, the commits that the objects come from, and the items that must
//! still be sent out of the cluster.
//!
//! Input: [`Entry`]s from the Raft log, in order. Output: [`Outcome`]s for the proposers and, after
//! each entry, a [`View`] for all readers. `raft` drives [`State::apply`]; controllers, the API and
//! the report read Views.
//!
//! This crate has no clocks, randomness, I/O or controller decisions. The same entries give the
//! same State, byte for byte, on every replica: an entry contains its own time and its own random
//! bits. An invalid command is rejected with a reason and never panics, because it is in every
//! replica's log.

mod adopt;
mod allocate;
mod apply;
mod check;
mod cluster_ip;
mod command;
mod draft;
mod event;
mod growth;
mod immutable;
mod index;
mod keep;
mod merge;
mod reading;
mod resume;
mod server_node;
mod snapshot;
mod view;

pub use apply::State;
pub use check::{Severity, Violation, check, check_step};
pub use command::{
    Adopt, Base, Command, DesiredObject, ENTRY_BYTES_MAX, Entry, Expect, Keep, LOG_VERSION,
    MergeResult, NewEvent, Notice, Op, OutboxItem, Outcome, Part, PodReport, ROSTERS_SINCE,
    RUNTIME_FIELDS_SINCE, Refusal,
};
pub use draft::{Draft, SCHEDULE_CHANGED_AT};
pub use event::DELETED;
pub use growth::{Purpose, Quota};
pub use immutable::lost_removal;
pub use kinds::is_part_pod;
pub use model::MAIN_SOURCE;
pub use reading::Unreadable;
pub use server_node::{NO_AGENT, has_agent};
pub use snapshot::SnapshotObject;
pub use view::{Change, ClusterConfig, Ending, HISTORY_MAX, Head, Ipv6Ranges, Origin, View};

#[cfg(test)]
mod tests;
