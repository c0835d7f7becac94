//! The pure half of the agent.
//!
//! In: the pods that a node should run ([`Assignment`], made from the objects that a server sent),
//! their state on the node ([`PodState`]), and the time. Out: the next step of each pod
//! ([`next_step`]), its status ([`status()`]), and the text of every file that the agent writes.
//! The agent's loop calls this room, which never touches Docker, a socket, a file or a clock.

pub mod admission;
pub mod assignment;
pub mod backoff;
pub mod balancer;
pub mod budget;
pub mod credentials;
pub mod deadline;
pub mod desired;
pub mod dns;
pub mod encryption;
pub mod env;
pub mod eviction;
mod facts;
pub mod fencing;
pub mod files;
pub mod image_sweep;
pub mod ipam;
pub mod machine;
mod machine_facts;
pub mod paths;
pub mod pods;
pub mod pressure;
pub mod probe;
mod progress;
mod pull_policy;
pub mod registry;
pub mod resources;
pub mod restart;
pub mod routes;
pub mod rules;
pub mod sandbox;
pub mod security;
pub mod seen;
mod service_env;
pub mod services;
pub mod shutdown;
pub mod size_budget;
pub mod static_pod;
pub mod status;
pub mod step;
pub mod survey;
#[cfg(test)]
mod tests;
pub mod trash;
mod trust_bundle;
pub mod volumes;

pub use assignment::{Assignment, ContainerSpec};
pub use desired::DesiredState;
pub use facts::NodeFacts;
pub use machine_facts::MachineFacts;
pub use seen::{Memory, PodState};
pub use status::status;
pub use step::{Step, next_step};
