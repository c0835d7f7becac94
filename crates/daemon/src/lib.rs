//! What a server or agent process needs around the crates `server` and `agent`.
//!
//! In: the process's directory and configuration. Out: the keys and files of a machine that has
//! joined, renewed certificates, the agent's options, and HTTP routes for metrics and logs. The
//! command line calls this crate, which parses no arguments and prints nothing.
#![expect(
    clippy::disallowed_methods,
    reason = "I/O: reads the clock and the host, reads and writes the process's files"
)]

pub mod address;
pub mod agent_options;
pub mod component_logs;
mod error;
pub mod host;
pub mod join;
pub mod metrics;
pub mod renewal;
pub mod server_address;
pub mod server_files;

pub use error::Error;
