//! Runs the host's network tools.
//!
//! In: fixed arguments and text for stdin. Out: the tool's output, or an error with its cause.
//! Every call has a deadline and no call goes through a shell.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use nix::mount::{MsFlags, mount};
use tokio::{io::AsyncWriteExt, process::Command, sync::oneshot, time::timeout};

/// Maximum number of bytes of stderr that an error carries.
const STDERR_BYTES_MAX: usize = 2_000;

/// The network namespace in which the tools run: the agent's own, or one of several in tests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Netns(Option<PathBuf>);

/// A tool that failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The program is not installed.
    #[error("{0} is not installed or not in PATH; install it (no restart is needed)")]
    Missing(String),
    /// The tool could not be started, or its pipes failed.
    #[error("cannot run {program}")]
    Start {
        /// The program.
        program: String,
        /// The system's error.
        #[source]
        cause: io::Error,
    },
    /// The tool was still running at its deadline and was killed.
    #[error("{program} timed out after {deadline:?} and was killed")]
    TimedOut {
        /// The program.
        program: String,
        /// The deadline.
        deadline: Duration,
    },
    /// The tool ended with an error.
    #[error("{program} failed ({status}): {stderr}")]
    Failed {
        /// The program.
        program: String,
        /// The exit status as text.
        status: String,
        /// The tool's error output.
        stderr: String,
    },
}

impl Netns {
    /// The namespace of this process.
    pub fn own() -> Self {
        Self(None)
    }

    /// The namespace that is mounted at a path such as `/run/netns/NAME`.
    pub fn at(path: impl Into<PathBuf>) -> Self {
        Self(Some(path.into()))
    }

    /// The namespace's file; the path is also valid for processes in other namespaces.
    pub(crate) fn file(&self) -> PathBuf {
        self.0.clone().unwrap_or_else(|| format!("/proc/{}/ns/net", std::process::id()).into())
    }

    fn path(&self) -> Option<&Path> {
        self.0.as_deref()
    }

    fn command(&self, program: &str) -> Command {
        let Some(path) = self.path() else { return Command::new(program) };
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", path.display())).arg(program);
        command
    }
}

/// The home directory of the agent's user, from the value of `HOME`, which systemd does not set for
/// root.
pub(crate) fn home(variable: Option<std::ffi::OsString>) -> PathBuf {
    variable.filter(|value| !value.is_empty()).map_or_else(|| "/root".into(), PathBuf::from)
}

/// Runs a program and returns its stdout. The program is killed at the deadline.
pub async fn run(
    netns: &Netns,
    program: &str,
    args: &[&str],
    stdin: &str,
    deadline: Duration,
) -> Result<String, CommandError> {
    let start = |cause: io::Error| match cause.kind() {
        io::ErrorKind::NotFound => CommandError::Missing(program.to_owned()),
        _ => CommandError::Start { program: program.to_owned(), cause },
    };
    let mut command = netns.command(program);
    // The agent parses the tools' messages, so they must not be translated.
    command.args(args).env("LC_ALL", "C").kill_on_drop(true);
    // Credential helpers find their keys there.
    command.env("HOME", home(std::env::var_os("HOME")));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(start)?;
    let mut pipe = child.stdin.take();
    let feed = async {
        if let Some(mut pipe) = pipe.take() {
            // A tool that stops reading has failed; its exit status gives the reason, the broken
            // pipe does not.
            drop(pipe.write_all(stdin.as_bytes()).await);
        }
    };
    let both = async { tokio::join!(feed, child.wait_with_output()).1 };
    let Ok(ended) = timeout(deadline, both).await else {
        return Err(CommandError::TimedOut { program: program.to_owned(), deadline });
    };
    check(program, ended.map_err(start)?)
}

fn check(program: &str, output: Output) -> Result<String, CommandError> {
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(CommandError::Failed {
        program: program.to_owned(),
        status: output.status.to_string(),
        stderr: stderr.trim().chars().take(STDERR_BYTES_MAX).collect(),
    })
}

/// Like [`blocking`], for work on the namespace's devices in `/sys`, which shows the devices of the
/// namespace in which it was mounted.
pub(super) async fn in_sys(
    netns: &Netns,
    deadline: Duration,
    work: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let is_own = netns.path().is_none();
    let mounted = move || {
        if !is_own {
            // Only this thread sees the new mount.
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS)?;
            let none = None::<&str>;
            mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none)?;
            mount(Some("sysfs"), "/sys", Some("sysfs"), MsFlags::empty(), none)?;
        }
        work()
    };
    blocking(netns, "sysfs", deadline, mounted).await.map_err(io::Error::other)?
}

/// Runs blocking work on a dedicated thread in the namespace, so that `/proc/sys/net` and child
/// processes belong to the namespace. After the deadline, the thread is detached.
pub async fn blocking<T: Send + 'static>(
    netns: &Netns,
    what: &str,
    deadline: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CommandError> {
    let failed = |cause: io::Error| CommandError::Start { program: what.to_owned(), cause };
    let (done, result) = oneshot::channel();
    let netns = netns.clone();
    let entered = move || -> io::Result<T> {
        if let Some(path) = netns.path() {
            nix::sched::setns(File::open(path)?, nix::sched::CloneFlags::CLONE_NEWNET)?;
        }
        Ok(work())
    };
    let thread = std::thread::Builder::new().name(what.to_owned());
    // If the caller stopped waiting, the receiver was dropped, and so is the result.
    thread.spawn(move || drop(done.send(entered()))).map_err(failed)?;
    match timeout(deadline, result).await {
        Ok(Ok(result)) => result.map_err(failed),
        Ok(Err(_)) => Err(failed(io::Error::other("the thread panicked"))),
        Err(_) => Err(CommandError::TimedOut { program: what.to_owned(), deadline }),
    }
}
