//! Controllers compute commands from a View and the time.
//!
//! Input: a [`View`](state::View), the changes since the last round, and [`Inputs`]. Output: a
//! [`ReconcileResult`] for each object that a change affects. `leader::Driver` owns a
//! [`WorkQueue`]: it runs a round, and runs the next one when the commands are applied or `wake_at`
//! is reached.
//!
//! A controller lists the objects that a change affects and reconciles one object at a time, so
//! that the cost depends on the change; reconciling all objects gives the same result (a property
//! test). This crate never modifies State, reads a clock or waits.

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

/// Maximum commands in one log entry, however small they are: an entry is retried as a whole when
/// one of its objects has changed in the meantime.
pub const ENTRY_COMMANDS_MAX: usize = 64;

/// Every controller, in the order in which a round runs them.
pub const CONTROLLERS: &[Controller] = &[
    cluster::namespace::CONTROLLER,
    cluster::times::CONTROLLER,
    network::api_service::CONTROLLER,
    network::dns_service::CONTROLLER,
    network::service_range::CONTROLLER,
    network::service_cidr::CONTROLLER,
    cluster::definition::CONTROLLER,
    cluster::policy_status::CONTROLLER,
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
    cluster::stale_clients::CONTROLLER,
    workloads::release::CONTROLLER,
    workloads::deployment::CONTROLLER,
    workloads::replica_set::CONTROLLER,
    workloads::replica_set::REPLICATION_CONTROLLER,
    workloads::daemon_set::CONTROLLER,
    workloads::stateful_set::CONTROLLER,
    workloads::job::CONTROLLER,
    workloads::cron_job::CONTROLLER,
    delivery::hook::CONTROLLER,
    delivery::unused_config::CONTROLLER,
    delivery::recovery::CONTROLLER,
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
