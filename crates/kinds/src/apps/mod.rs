//! The API group `apps`: Deployments, ReplicaSets, StatefulSets and DaemonSets.

pub(crate) mod daemon_set;
pub(crate) mod deployment;
pub(crate) mod deployment_hash;
pub(crate) mod replica_set;
pub(crate) mod stateful_set;
pub(crate) mod workload;
