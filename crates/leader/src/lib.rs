//! The leader's work as state machines that decide which task is due, and when to check again.
//!
//! Input: a View, the time, and the result of the last task. Output: the next task. The caller
//! performs one task at a time, and reports each result. Called by `server`, which operates on the
//! Raft log and on repositories, and by `sim`, which simulates both, so the simulator tests the
//! code that ships.
//!
//! It never holds anything that a new leader needs: that leader finds all of it in State and in
//! Git.

mod agents;
mod commit_sync;
mod contacts;
mod drive;
mod entries;
mod notes;
mod notify;
mod oversized;
mod pause;
mod poll;
mod previous_cluster;
mod publish;
mod push;
mod push_budget;
mod repair;
mod retry;
mod session;
#[cfg(test)]
mod tests;
mod unit_scheduler;
mod units;
mod write;

pub use agents::Agents;
pub use commit_sync::{CommitSync, CommitSyncWork, Verdict, problems_of};
pub use contacts::may_give_leases;
pub use drive::{Driver, DriverConfig, PlanRejection, ServerFacts};
pub use entries::{entries, fit_in_entry, split_report};
pub use notes::{NoteWriter, notes_suffix};
pub use notify::{NotificationTask, Notifier};
pub use poll::{PollWork, SourcePoller, Tip, poll_after, tip};
pub use previous_cluster::{recall, resumed};
pub use publish::{
    PublishPolicy, PublishWork, Publisher, StatusCommit, StatusScope, status_commit,
};
pub use push::Pusher;
pub use repair::{RepairWork, Repairer};
pub use session::{Reply, Session, SessionWork, greeting, replaced_pods, reply, welcome};
pub use unit_scheduler::{SyncCause, UnitOutcome, UnitScheduler, UnitWork};
pub use units::{SyncNeed, UnitFiles, concerns, sync_need};
pub use write::{
    PushEnd, WriteKind, WriteWork, Writer, is_unreachable, not_applied, unit_obstacle,
};
