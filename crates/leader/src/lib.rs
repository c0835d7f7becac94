//! The work of the leader, as values that decide: which work is due, and when to look again.
//!
//! In: a View, the time, and how the last work ended. Out: the next work. The caller does one work
//! after the other, and says how each ended. Called by `server`, which works on the log and on
//! repositories, and by `sim`, which has its own of both: so what is simulated is what ships.
//!
//! Never holds anything that a new leader needs: that leader finds all of it in State and in Git.

mod admit;
mod agents;
mod contacts;
mod drive;
mod earlier;
mod entries;
mod follow;
mod keep;
mod notify;
mod oversized;
mod pause;
mod publish;
mod push;
mod push_budget;
mod retry;
mod session;
#[cfg(test)]
mod tests;
mod units;
mod write;

pub use admit::{Admission, AdmissionWork, Verdict, problems_of};
pub use agents::Agents;
pub use contacts::may_give_leases;
pub use drive::{Driver, DriverConfig, PlanRefusal, ServerFacts};
pub use earlier::{recall, resumed};
pub use entries::{entries, fit_in_entry, split_report};
pub use follow::{FollowWork, Follower, Tip, poll_after, tip};
pub use keep::{KeepWork, Keeper};
pub use notify::{NoticeWork, Notifier};
pub use publish::{
    PublishPolicy, PublishWork, Publisher, StatusCommit, StatusScope, status_commit,
};
pub use push::Pusher;
pub use session::{Reply, Session, SessionWork, greeting, replaced_pods, reply, welcome};
pub use units::{DueUnit, UnitFiles, UnitsRound, UnitsWork, concerns};
pub use write::{PushEnd, WriteKind, WriteWork, Writer, is_unreachable};
