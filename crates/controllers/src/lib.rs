//! Controllers compute commands from a View and the time.
//!
//! In: a [`View`](state::View), the changes since the last round, and [`Inputs`]. Out: a
//! [`ReconcileResult`] for each object that a change affects. `leader::Driver` holds a
//! [`WorkQueue`]: it asks for a round, and asks again when the commands are applied or when
//! `wake_at` has come.
//!
//! A controller names the objects that a change affects and plans one object at a time, so that the
//! cost depends on the change; planning all objects gives the same result (a property test). Never
//! here: changing State, clocks, waiting.

pub mod cluster;
mod network;
pub mod oversized;
pub mod preview;
pub mod recall;
pub mod resume;
pub mod storage;
pub mod survivors;
#[cfg(test)]
mod tests;
mod work_queue;
pub mod workloads;

pub use controller_core::{
    Controller, Inputs, Note, Pool, ReconcileResult, Timing, pods, size::chunks_by_bytes,
};
pub use network::{acme, load_balancer::clashes};
pub use preview::forecast::{Forecast, forecast};
pub use work_queue::{Proposal, WorkQueue};
pub use workloads::autoscaler;

/// Most commands of one log entry, however small: an entry is repeated as a whole when one of its
/// objects has changed meanwhile.
pub const ENTRY_COMMANDS_MAX: usize = 64;

/// Every controller, in the order in which a round plans them.
pub const CONTROLLERS: &[Controller] = &[
    cluster::namespace::CONTROLLER,
    cluster::times::CONTROLLER,
    network::api_service::CONTROLLER,
    network::dns_service::CONTROLLER,
    network::service_range::CONTROLLER,
    cluster::definition::CONTROLLER,
    cluster::rbac::CONTROLLER,
    cluster::aggregation::CONTROLLER,
    cluster::priority::CONTROLLER,
    storage::class::CONTROLLER,
    cluster::registration::CONTROLLER,
    cluster::garbage::CONTROLLER,
    delivery::units::CONTROLLER,
    cluster::node::CONTROLLER,
    cluster::lease::CONTROLLER,
    cluster::roster::CONTROLLER,
    cluster::eviction::CONTROLLER,
    workloads::deployment::CONTROLLER,
    workloads::replica_set::CONTROLLER,
    workloads::replica_set::REPLICATION_CONTROLLER,
    workloads::daemon_set::CONTROLLER,
    workloads::stateful_set::CONTROLLER,
    workloads::job::CONTROLLER,
    workloads::cron_job::CONTROLLER,
    delivery::hook::CONTROLLER,
    storage::ephemeral::CONTROLLER,
    cluster::scheduler::CONTROLLER,
    storage::claim::CONTROLLER,
    storage::volume::CONTROLLER,
    network::endpoint_slice::CONTROLLER,
    network::endpoints::CONTROLLER,
    network::endpoint_mirror::CONTROLLER,
    network::ingress_class::CONTROLLER,
    network::ingress::CONTROLLER,
    network::gateway::CONTROLLER,
    network::load_balancer::CONTROLLER,
    network::external_ips::CONTROLLER,
    cluster::quota::CONTROLLER,
    workloads::disruption::CONTROLLER,
    cluster::signing::CONTROLLER,
    delivery::commit::CONTROLLER,
    delivery::source_policy::CONTROLLER,
    cluster::events::CONTROLLER,
];
