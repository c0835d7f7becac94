//! Commits that the cluster makes: API writes, rollbacks, promotions and approvals.

pub(crate) mod bootstrap;
pub(crate) mod commit;
mod disown;
mod last_applied;
mod monitoring;
mod promotion;
pub(crate) mod proposal;
pub(crate) mod repository;
pub(crate) mod rollback;
pub(crate) mod unpushed;
