//! The work of the leader, as values that decide: which work is due, and when to check again.
//!
//! In: a View, the time, and how the last work ended. Out: the next work. The caller does one work
//! after the other, and says how each ended. Called by `server`, which works on the log and on
//! repositories, and by `sim`, which has its own of both: so what is simulated is what ships.
//!
//! Never holds anything that a new leader needs: that leader finds all of it in State and in Git.

mod agents;
mod commit_sync;
mod contacts;
mod drive;
mod entries;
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
mod units;
mod write;

pub use agents::Agents;
pub use commit_sync::{CommitSync, CommitSyncWork, Verdict, problems_of};
pub use contacts::may_give_leases;
pub use drive::{Driver, DriverConfig, PlanRefusal, ServerFacts};
pub use entries::{entries, fit_in_entry, split_report};
pub use notify::{NoticeWork, Notifier};
pub use poll::{PollWork, SourcePoller, Tip, poll_after, tip};
pub use previous_cluster::{recall, resumed};
pub use publish::{
    PublishPolicy, PublishWork, Publisher, StatusCommit, StatusScope, status_commit,
};
pub use push::Pusher;
pub use repair::{RepairWork, Repairer};
pub use session::{Reply, Session, SessionWork, greeting, replaced_pods, reply, welcome};
pub use units::{DueUnit, UnitFiles, UnitsRound, UnitsWork, concerns};
pub use write::{PushEnd, WriteKind, WriteWork, Writer, is_unreachable};
