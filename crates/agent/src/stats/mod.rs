//! The resource usage of a node and of its pods.

pub mod rates;
pub mod summary;
pub mod traffic;
pub mod usage;
