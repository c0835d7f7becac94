//! The metrics of a node: the agent's own, and those at the kubelet's paths.

pub mod agent;
pub mod kubelet;
