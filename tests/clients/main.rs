//! Programs built on the usual client libraries, against real servers: what works on Kubernetes
//! works here. Each test needs its language's tools and git; without them it prints a notice and
//! passes.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test of a shell")]

mod environment;
mod go;
mod helm;
mod python;
mod rust;
#[path = "../kubectl/world.rs"]
#[allow(dead_code, reason = "shared with the tests of kubectl, which use all of it")]
mod servers;
