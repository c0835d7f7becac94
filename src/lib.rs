//! mainstay runs a cluster of machines from a Git repository: *the cluster stays what main says*.
//!
//! Each crate is a package under `crates/`, and its manifest names the crates that it may use. This
//! crate gathers the crates under one name, in the order of the data flow, for the subcommands and
//! for tests of the whole system. Pure crates decide (values in, values out); I/O crates carry
//! values between the pure crates and the world.

pub use model;

pub use cel;
pub use kinds;

pub use git;
pub use render;
pub use sops;

pub use state;

pub use pki;

pub use raft;

pub use admission;

pub use controllers;
pub use scheduler;

pub use report;

pub use config;
pub use gitops;
pub use server;

pub use apiserver;

pub use agent_core;
pub use ingress_core;
pub use streaming;

pub use agent;
pub use ingress;

pub use daemon;

pub use sim;

pub mod cli;
