//! The pure half of the agent.
//!
//! In: the pods that a node should run ([`Assignment`], built from the objects that a server sent),
//! their state on the node ([`PodState`]), and the time. Out: the next step of each pod
//! ([`next_step`]), its status ([`status()`]), and the contents of every file that the agent
//! writes. [`node_manager`] is the state machine of the agent's main loop. This crate never touches
//! Docker, a socket, a file or a clock.

pub mod desired;
pub mod fencing;
pub mod network;
pub mod node_manager;
pub mod node_status;
pub mod pod;
pub mod pod_manager;
pub mod runtime;
pub mod storage;
#[cfg(test)]
mod tests;

pub use desired::DesiredState;
pub use node_status::{facts::NodeFacts, machine_facts::MachineFacts};
pub use pod::{
    assignment::{Assignment, ContainerSpec},
    state::{Memory, PodState},
    status::status,
    step::{Step, next_step},
};
