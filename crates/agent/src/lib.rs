//! The part of the agent that acts on the host.
//!
//! In: the desired state of this node. Out: reports of the node's state. This crate performs the
//! effects of the state machines in `agent_core` on Docker, the disk and the network, and leaves
//! the decisions to them. [`Agent::start`] is the entry point.
#![expect(
    clippy::disallowed_methods,
    reason = "I/O: runs containers and tools, reads the clock and the host, writes volumes"
)]

mod cleanup;
mod clock;
pub mod command;
pub mod counters;
mod error;
pub mod eviction_manager;
pub mod facts;
mod failpoint;
mod fencing;
mod filesystem;
mod health;
pub mod host_checks;
mod main_loop;
pub mod network;
mod options;
mod pod_certificate;
pub mod pod_workers;
pub mod preflight;
pub mod probes;
mod replicas;
pub mod runtime;
pub mod serve;
pub mod session;
mod startup;
mod static_pods;
pub mod stats;
pub mod storage;

pub use self::{
    cleanup::{ClaimData, clean},
    health::Health,
    options::Options,
    startup::{Agent, StartError},
};

#[cfg(test)]
mod net_tests;
