//! Real kubectl against real servers: commands and their output. Needs kubectl and git; without
//! them the tests print a notice and pass. Every `kubectl.VERSION` beside the first kubectl in the
//! path is tested as well.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test of a shell")]

mod bootstrap;
mod branches;
mod certificates;
mod cold;
mod commits;
mod disaster;
mod drift;
mod everyday;
mod finalizers;
mod freezes;
#[path = "../../crates/git/src/tests/server.rs"]
#[allow(clippy::unwrap_used, reason = "shared with the tests of the room")]
mod git_server;
mod identity;
mod kustomizations;
mod notices;
mod options;
mod owners;
mod proxy;
mod pushes;
mod reverts;
mod rollbacks;
mod rollouts;
mod runs;
mod scaling;
mod script;
mod sealed;
mod secrets;
mod servers;
mod serverside;
mod settings;
mod sources;
#[path = "../../crates/git/src/tests/ssh_server.rs"]
#[allow(clippy::unwrap_used, reason = "shared with the tests of the room")]
mod ssh_server;
mod strangers;
mod supervision;
mod teams;
mod traces;
mod trust;
mod units;
mod verbs;
#[allow(dead_code, reason = "shared with the tests of other clients")]
mod world;
