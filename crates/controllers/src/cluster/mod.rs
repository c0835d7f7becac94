//! The cluster itself: nodes, namespaces, RBAC and quotas.
//!
//! Controllers for objects that belong to no application, the scheduler, agent assignments, the
//! rules for joining hosts, and pod rebalancing onto less loaded nodes.

pub mod agent_reports;
pub mod assign;
pub mod extension_auth;
pub mod extension_status;
pub mod mirror_pod;
pub mod name_conflict;
pub mod rebalance;
pub mod roster;
pub mod rotation;
pub mod server_node;
pub mod signing;
pub(crate) mod stale_clients;
pub mod token;

pub(super) mod aggregation;
pub(super) mod definition;
pub(super) mod events;
pub(super) mod eviction;
pub(super) mod garbage;
pub(super) mod lease;
pub(super) mod namespace;
pub(super) mod node;
pub(super) mod pod_group;
pub(crate) mod policy_status;
pub(super) mod priority;
pub(super) mod quota;
pub(super) mod rbac;
pub(super) mod registration;
pub(super) mod scheduler;
mod static_pod;
pub(super) mod times;
