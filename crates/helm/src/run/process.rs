//! Runs Helm in a sandbox under limits. A chart is rejected only for CPU time, memory and output,
//! which do not depend on the load of the host.

use std::{
    ffi::OsString,
    fs::File,
    io::{self, Write},
    path::Path,
    process::Stdio,
    time::Duration,
};

use nix::sys::memfd::{MFdFlags, memfd_create};
use rlimit::Resource;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
    sync::{Semaphore, SemaphorePermit},
};
use tokio_util::sync::CancellationToken;

use super::{Sandbox, program, program::Program};
use crate::failure::Failure;

/// Output of one run. The largest public charts print 6 MiB.
const OUTPUT_BYTES_MAX: u64 = 32 << 20;

/// The unit of the CPU times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// The time between two measurements of a process's CPU time.
const MEASUREMENT_PERIOD: Duration = Duration::from_millis(100);

/// The kernel's limit ends a process whose server was killed. It counts sampled ticks, which on a
/// busy host can be far ahead of the real CPU time, so it is this many times as high.
const KERNEL_LIMIT_FACTOR: u64 = 10;

/// What one process may use.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) cpu_time: Duration,
    /// The time after which the process is ended, to be tried again.
    pub(crate) time: Duration,
    pub(crate) memory_bytes: u64,
    /// The size of each file that it writes.
    pub(crate) file_bytes: u64,
    /// What to do if it needs more CPU time or memory.
    pub(crate) advice: &'static str,
}

/// The standard input, which keeps confidential text off the disk.
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    /// It is written once the limits are set.
    Stream(&'a str),
    /// A file in memory, which Helm can open as `/dev/stdin` more than once.
    File(&'a str),
}

/// One run of Helm.
pub(crate) struct Invocation<'a> {
    pub(crate) arguments: &'a [&'a str],
    pub(crate) directory: &'a Path,
    pub(crate) variables: &'a [(&'a str, OsString)],
    /// The port on the loopback interface that gets the requests to other hosts.
    pub(crate) proxy_port: u16,
    pub(crate) input: Input<'a>,
    pub(crate) sandbox: Sandbox<'a>,
    pub(crate) limits: Limits,
}

/// The result of a process that has exited within its limits.
pub(crate) struct Output {
    pub(crate) is_success: bool,
    pub(crate) printed: String,
    pub(crate) errors: String,
}

/// Waits until another process may run.
pub(crate) async fn permit<'a>(
    processes: &'a Semaphore,
    cancellation: &CancellationToken,
) -> Result<SemaphorePermit<'a>, Failure> {
    let permit = cancellation.run_until_cancelled(processes.acquire()).await;
    permit.and_then(Result::ok).ok_or_else(Failure::cancelled)
}

impl Invocation<'_> {
    pub(crate) async fn run(
        &self,
        program: &Program,
        cancellation: &CancellationToken,
    ) -> Result<Output, Failure> {
        let mut child = self.spawn(program)?;
        let running = tokio::time::timeout(self.limits.time, self.communicate(&mut child));
        let outcome = cancellation.run_until_cancelled(running).await;
        // The runtime ends with this run, so nothing else would reap the process.
        child.kill().await.unwrap_or_default();
        let late =
            |_| Failure::Unavailable(format!("Helm did not finish within {:?}", self.limits.time));
        outcome.ok_or_else(Failure::cancelled)?.map_err(late)?
    }

    fn spawn(&self, program: &Program) -> io::Result<Child> {
        let mut command = Command::from(program::command(&program.path));
        let proxy = format!("http://127.0.0.1:{}", self.proxy_port);
        command
            .envs([("HTTP_PROXY", &proxy), ("HTTPS_PROXY", &proxy)])
            .envs(self.variables.iter().cloned());
        command.env("GOMEMLIMIT", (self.limits.memory_bytes / 2).to_string()).env("GOGC", "400");
        command.args(self.arguments).current_dir(self.directory).kill_on_drop(true);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).stdin(match self.input {
            Input::Stream(_) => Stdio::piped(),
            Input::File(text) => {
                let mut file = File::from(memfd_create("helm", MFdFlags::MFD_CLOEXEC)?);
                file.write_all(text.as_bytes())?;
                file.into()
            }
        });
        let runtime = tokio::runtime::Handle::current();
        self.sandbox.start(&program.path, || {
            let _entered = runtime.enter();
            command.spawn()
        })
    }

    async fn communicate(&self, child: &mut Child) -> Result<Output, Failure> {
        let pid =
            child.id().and_then(|id| id.try_into().ok()).ok_or(io::Error::other("Helm exited"))?;
        self.limit(pid)?;
        let stdin = child.stdin.take();
        let writing = async {
            // If Helm exits without reading, its message says why.
            if let (Some(mut stdin), Input::Stream(text)) = (stdin, self.input) {
                stdin.write_all(text.as_bytes()).await.unwrap_or_default();
            }
            Ok(())
        };
        let Limits { cpu_time: cpu_time_max, memory_bytes, advice, .. } = self.limits;
        let exchange = async {
            tokio::try_join!(writing, read(child.stdout.take()), read(child.stderr.take()))
        };
        let ((), printed, errors) = tokio::select! {
            output = exchange => output?,
            () = wait_for_cpu_time(pid, cpu_time_max) => {
                let message = format!("Helm needs more than {cpu_time_max:?} of CPU time: {advice}");
                return Err(message.into());
            }
        };
        let status = child.wait().await?;
        match status.code() {
            Some(code @ (0 | 1)) => Ok(Output { is_success: code == 0, printed, errors }),
            // The Go runtime exits with 2 when an allocation fails.
            Some(2) => Err(format!(
                "Helm crashed or needs more than {memory_bytes} bytes of memory: {advice}"
            )
            .into()),
            _ => Err(Failure::Unavailable(format!("Helm terminated with {status}"))),
        }
    }

    /// The limits come in time, because Helm waits for its values or for the network first.
    fn limit(&self, pid: i32) -> io::Result<()> {
        let Limits { cpu_time, memory_bytes, file_bytes, .. } = self.limits;
        let all = [
            (Resource::DATA, memory_bytes),
            (Resource::CPU, cpu_time.as_secs() * KERNEL_LIMIT_FACTOR),
            (Resource::FSIZE, file_bytes),
            (Resource::CORE, 0),
        ];
        all.into_iter().try_for_each(|(resource, limit)| {
            let limit = limit.min(resource.get()?.1);
            rlimit::prlimit(pid, resource, Some((limit, limit)), None)
        })
    }
}

/// Returns once a child has used this much CPU time.
async fn wait_for_cpu_time(pid: i32, limit: Duration) {
    while cpu_time(pid).is_none_or(|used| used < limit) {
        tokio::time::sleep(MEASUREMENT_PERIOD).await;
    }
}

/// The CPU time of a child that is not reaped yet.
fn cpu_time(pid: i32) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let user_and_system = stat.rsplit(") ").next()?.split(' ').skip(11).take(2);
    Some(TICK * user_and_system.map(|ticks| ticks.parse::<u32>().ok()).sum::<Option<u32>>()?)
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(OUTPUT_BYTES_MAX + 1).read_to_end(&mut bytes).await?;
    }
    if bytes.len() as u64 > OUTPUT_BYTES_MAX {
        return Err(
            format!("Helm printed more than {OUTPUT_BYTES_MAX} bytes: split the release").into()
        );
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a shell script in the place of Helm.
    async fn run(script: &str, time: Duration) -> Failure {
        let limits = Limits {
            cpu_time: Duration::from_secs(1),
            time,
            memory_bytes: 1 << 30,
            file_bytes: 0,
            advice: "stop",
        };
        let invocation = Invocation {
            arguments: &["-c", script],
            directory: Path::new("/"),
            variables: &[],
            proxy_port: 1,
            input: Input::Stream(""),
            sandbox: Sandbox::default(),
            limits,
        };
        let program = Program { path: "/bin/sh".into(), is_version_3: false };
        invocation.run(&program, &CancellationToken::new()).await.err().unwrap()
    }

    #[tokio::test]
    async fn only_cpu_time_rejects_a_chart() {
        let busy = run("while :; do :; done", Duration::from_secs(600)).await;
        assert_eq!(busy, Failure::Invalid("Helm needs more than 1s of CPU time: stop".to_owned()));
        let slow = run("exec /bin/sleep 60", Duration::from_millis(50)).await;
        assert_eq!(slow, Failure::Unavailable("Helm did not finish within 50ms".to_owned()));
    }
}
