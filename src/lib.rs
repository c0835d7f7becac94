//! mainstay runs a cluster from a Git repository and keeps it in sync with the main branch.
//!
//! Each crate is a package under `crates/`, and its manifest lists the crates that it may use. This
//! crate re-exports them under one name, in data flow order, for the subcommands and system tests.
//! Pure crates make decisions (values in, values out); I/O crates move values between the pure
//! crates and the outside world.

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
pub use replication;

pub use daemon;

pub use sim;

pub mod cli;
