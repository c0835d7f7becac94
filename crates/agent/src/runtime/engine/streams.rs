//! The logs of containers, and connections to their processes.

use std::{io, time::Duration};

use agent_core::runtime::Error;
use futures_util::stream::BoxStream;
pub use ingress::stream::Duplex;
use streaming::{Command, Size, Source, log::Filter};

/// The options of a request for a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// Whether to wait for further lines.
    pub follow: bool,
    /// The number of lines from the end of the log; without it, all lines.
    pub tail: Option<u64>,
    /// Whether to read the log of the container before its last restart.
    pub previous: bool,
    /// Selects the lines to show.
    pub filter: Filter,
}

/// A part of a log.
pub type LogStream = BoxStream<'static, Result<hyper::body::Bytes, Error>>;

/// A connection to a process or a port on the host. Shutting down the writing side ends the input
/// of the other end, and leaves the reading side open.
pub type Wire = Box<dyn Duplex>;

/// A process and the connection to its input and outputs.
pub struct Attachment {
    /// The input and the outputs of the process.
    pub wire: Wire,
    /// Separates stdout from stderr; `None` for a terminal, whose bytes are all stdout.
    pub demultiplexer: Option<Box<dyn Demultiplexer>>,
    /// The process.
    pub process: Process,
}

/// A process to which a client is attached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Process {
    /// A process that was started in a running container, by the id of its exec.
    Exec(String),
    /// The main process of a container, by the container's id.
    Container(String),
}

/// Decodes an engine's format for stdout and stderr on one connection.
pub trait Demultiplexer: Send {
    /// Takes bytes, split at any point; returns the pieces of the two outputs in their order.
    fn split<'a>(&mut self, bytes: &'a [u8]) -> io::Result<Vec<(Source, &'a [u8])>>;
}

/// The result of [`StreamService::exec_sync`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecResult {
    /// The command closed its outputs.
    Exited {
        /// The exit code, if the engine knows it.
        code: Option<i64>,
        /// The beginning of stdout and stderr, interleaved.
        output: Vec<u8>,
    },
    /// The command timed out, although the engine is responding.
    TimedOut,
}

/// Reads logs, runs commands in containers and attaches to processes.
pub trait StreamService: Send + Sync {
    /// The log of a container.
    fn logs(&self, id: &str, options: &LogOptions) -> LogStream;

    /// Runs a command in a container to its end, and keeps at most `output_bytes_max` bytes of its
    /// output.
    fn exec_sync(
        &self,
        container: &str,
        command: &[String],
        timeout: Duration,
        output_bytes_max: usize,
    ) -> impl Future<Output = Result<ExecResult, Error>> + Send;

    /// Starts a command in a running container.
    fn exec(
        &self,
        container: &str,
        command: &Command,
    ) -> impl Future<Output = Result<Attachment, Error>> + Send;

    /// Attaches to a container's main process.
    fn attach(
        &self,
        container: &str,
        command: &Command,
    ) -> impl Future<Output = Result<Attachment, Error>> + Send;

    /// Changes the size of a process's terminal.
    fn resize_terminal(
        &self,
        process: &Process,
        size: Size,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// The exit code of an exec; `None` while it runs.
    fn exit_code(&self, exec: &str) -> impl Future<Output = Result<Option<i64>, Error>> + Send;
}
