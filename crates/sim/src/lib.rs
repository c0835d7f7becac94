//! Simulates a whole cluster in one thread, from a seed.
//!
//! In: a script ([`run`]), or a seed and a duration ([`random()`]). Out: the story (event trace) of
//! the run, or the first invariant violation. Servers, agents, machines, the network, the clock and
//! the remote are simulated as values. The decision logic is the production code (render, State,
//! controllers, scheduler, the leader's work, the agent's pods, reports). After every entry each
//! State is checked against its invariants and compared with the other replicas; in a random run,
//! replicas with the same starting point share one State. Machines are checked for a container that
//! runs twice, or a pod on two nodes.
//!
//! Called by its tests and by `mainstay sim`. It never uses the real clock, threads, files or the
//! network.

mod agents;
mod canaries;
mod chat;
mod claim_data;
mod clients;
mod commands;
mod coverage;
mod data_run;
mod defect;
mod event;
mod export;
mod fault_commands;
mod fencing;
mod git_commands;
mod heal;
pub mod history;
mod kubectl;
mod leader;
mod leadership;
mod log;
mod machine;
mod manifest;
mod mirror;
mod names;
mod node;
mod observe;
mod outages;
mod partitions;
mod questions;
mod random;
#[cfg(test)]
mod replication;
mod repository;
mod rollback;
mod rollback_checks;
mod rollback_rule;
mod script;
mod servers;
mod settle;
mod shorten;
mod source;
mod storage;
mod story;
mod time;
mod unit_source;
mod world;
mod write;

pub use coverage::Coverage;
pub use defect::Defect;
pub use partitions::partitions;
pub use random::{Failure, Summary, random};
pub use script::run;
