//! Canary and blue-green releases of Deployments (docs/adr/0085-canaries.md).
//!
//! In: a View, and what the proxies and the checks have observed. Out: the next state of a
//! [`Release`], and the pods of each version. `delivery` starts a release with its commit,
//! `controllers` carries it out, and `server` collects the observations.

pub mod analysis;
pub mod history;
pub mod observation;
pub mod progress;
pub mod query;
mod release;
mod rollout;
pub mod settings;
pub mod sizing;
pub mod tally;
#[cfg(test)]
mod tests;
pub mod unreadable;
pub mod versions;

pub use kinds::canary::{
    CanaryAction as Action, CanaryPhase as Phase, CanaryStrategy as Strategy, Version,
};

pub use self::release::{
    Member, RecordError, Release, active, changed, is_record, of_deployment, record_key, records,
};
pub use self::rollout::{PodRole, PodRoles, RolloutStage};

/// The reason of a Deployment whose release is in progress.
pub const IN_PROGRESS: &str = "Canary";

/// The reason of a Deployment whose release was aborted.
pub const ABORTED: &str = "CanaryAborted";
