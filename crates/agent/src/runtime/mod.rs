//! Runs pods on a node.
//!
//! [`engine`] has the traits of a container engine, and [`docker`] implements them. Everything else
//! is independent of the engine: [`PodRuntime`] combines an engine with the pods' volumes, network
//! and cgroups.

pub mod cgroup;
pub mod docker;
pub mod engine;
mod last_address;
mod log_tails;
pub mod pause_image;
pub(crate) mod pod_network;
mod pod_runtime;
mod pod_state;
mod pulled_images;
mod volumes;

pub use self::{pod_runtime::PodRuntime, pulled_images::PulledImages};
