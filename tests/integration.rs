//! The tests that run the `mainstay` binary or other real programs. They are one test binary, so
//! that shared helpers are compiled once and linked once. Each module is a suite of `tests/run`.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests that do I/O")]

#[path = "../crates/git/src/tests/server.rs"]
mod git_server;
#[path = "../crates/git/src/tests/ssh_server.rs"]
mod ssh_server;

mod acme;
mod applications;
mod clients;
mod cluster;
mod kubectl;
mod kubernetes;
mod kustomize;
mod observe;
mod page;
mod pods;
mod stored;
mod streams;
mod tutorials;
