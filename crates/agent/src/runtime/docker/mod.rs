//! Docker as the container engine. This is the only module that uses Docker's client and formats.
//!
//! Docker 20.10 (API 1.41) is the oldest version that works.

mod bodies;
mod client;
mod containers;
mod exec_process;
mod images;
mod inspect;
mod logins;
pub mod multiplex;
mod network;
mod open_files;
mod preflight;
mod stats;
mod streams;
mod sweep;

pub use self::client::DockerRuntime;
pub(crate) use self::preflight::inspect_daemon;
