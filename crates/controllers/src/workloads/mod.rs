//! Workloads: Deployments, ReplicaSets, DaemonSets, StatefulSets, Jobs, CronJobs and disruption
//! budgets.
//!
//! Like Kubernetes' controllers, they decide which pods should exist. They do not choose a pod's
//! node.

pub mod autoscaler;
pub mod rollout;

mod availability;
pub(super) mod conditions;
pub(super) mod cron_job;
pub(super) mod daemon_set;
pub(super) mod deployment;
pub(super) mod deployment_status;
pub(super) mod disruption;
pub(super) mod job;
pub(super) mod owners;
pub(super) mod pod_creation;
pub(crate) mod release;
pub(super) mod replica_set;
pub(super) mod revisions;
pub(super) mod stateful_set;
mod storage_quota;
