//! The interface between the driver of pods and a machine. Docker and the disk implement this
//! interface; a simulation can implement it, too.

pub(crate) mod cgroup;
pub mod docker;
pub mod pause_image;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use agent_core::{
    Assignment,
    pod::{
        credentials::{Credential, CredentialNeed},
        probe::{Action, Kind, Outcome},
        registry::Login,
        resources::Limits,
    },
    runtime::{Error, FoundImage, MachinePod, Make},
};
use futures_util::stream::BoxStream;
pub use ingress::stream::Duplex;
use streaming::{Command, Size, log::Filter};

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

/// A connection to a process or a port on the machine. Shutting down the writing side ends the
/// input of the other end, and leaves the reading side open.
pub type Wire = Box<dyn Duplex>;

/// A process and the connection to its input and outputs.
pub struct Attachment {
    /// The input and the outputs of the process. The outputs are multiplexed, unless the process
    /// has a terminal.
    pub wire: Wire,
    /// Whether the process has a terminal.
    pub tty: bool,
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

/// A machine that runs pods. Every call ends within a deadline of its own.
pub trait Runtime: Clone + Send + Sync + 'static {
    /// All pods that have containers or files on the machine, by uid; with `uid`, only this pod.
    fn list(
        &self,
        uid: Option<&str>,
    ) -> impl Future<Output = Result<BTreeMap<String, MachinePod>, Error>> + Send;

    /// The uids of pods whose containers change, from now on. The stream ends when the connection
    /// to the daemon breaks.
    fn watch(&self) -> impl Future<Output = Result<BoxStream<'static, String>, Error>> + Send;

    /// Writes the wanted content of every volume whose source is known.
    fn write_volumes(&self, want: &Assignment) -> impl Future<Output = Result<(), Error>> + Send;

    /// Creates the sandbox with this address (`None` on the host's network).
    fn create_sandbox(
        &self,
        want: &Assignment,
        ip: Option<Ipv4Addr>,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Creates a container that joins the sandbox.
    fn create_container(
        &self,
        want: &Assignment,
        make: &Make,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Starts the sandbox and connects it to the pod network. Returns a warning when the machine
    /// refused a setting.
    fn start_sandbox(
        &self,
        want: &Assignment,
        id: &str,
    ) -> impl Future<Output = Result<Option<String>, Error>> + Send;

    /// Starts a container. Returns a warning when the machine refused a setting.
    fn start(&self, id: &str) -> impl Future<Output = Result<Option<String>, Error>> + Send;

    /// Changes the limits of a running container, and those of its whole pod.
    fn resize_container(
        &self,
        want: &Assignment,
        id: &str,
        limits: &Limits,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Sends the signal that asks the container to stop.
    fn terminate(
        &self,
        id: &str,
        signal: Option<&str>,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Kills the container. A container that has already ended counts as success.
    fn kill(&self, id: &str) -> impl Future<Output = Result<(), Error>> + Send;

    /// Removes the container. A container that is already gone counts as success.
    fn remove(&self, id: &str) -> impl Future<Output = Result<(), Error>> + Send;

    /// Removes the sandbox and its connection to the pod network. A sandbox that is already gone
    /// counts as success.
    fn remove_sandbox(&self, id: &str) -> impl Future<Output = Result<(), Error>> + Send;

    /// Removes all files of a pod from the disk.
    fn remove_directory(&self, uid: &str) -> impl Future<Output = Result<(), Error>> + Send;

    /// The image; `None` when it is not on the machine.
    fn find_image(
        &self,
        image: &str,
    ) -> impl Future<Output = Result<Option<FoundImage>, Error>> + Send;

    /// Pulls an image with the first login that the registry accepts; anonymously when there are no
    /// logins.
    fn pull(&self, image: &str, logins: &[Login])
    -> impl Future<Output = Result<(), Error>> + Send;

    /// Asks the cluster for a credential of a pod.
    fn credential(
        &self,
        want: &Assignment,
        need: &CredentialNeed,
    ) -> impl Future<Output = Result<Credential, Error>> + Send;

    /// Runs the action of a probe or hook.
    fn act(
        &self,
        action: &Action,
        container: &str,
        ip: Option<IpAddr>,
        timeout: Duration,
    ) -> impl Future<Output = Outcome> + Send;

    /// Counts a probe, for metrics.
    fn probed(&self, _container: &str, _kind: Kind, _outcome: &Outcome) {}

    /// The log of a container.
    fn logs(&self, id: &str, options: &LogOptions) -> LogStream;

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

    /// Changes the size of a process' terminal.
    fn resize(
        &self,
        process: &Process,
        size: Size,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// The exit code of an exec; `None` while it runs.
    fn exit_code(&self, exec: &str) -> impl Future<Output = Result<Option<i64>, Error>> + Send;

    /// Connects to a port on the loopback address of a sandbox's network.
    fn connect(&self, sandbox: &str, port: u16)
    -> impl Future<Output = Result<Wire, Error>> + Send;
}
