//! Finds the Helm executable, and runs it in a sandbox under limits.

use std::{
    env, io,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Once, OnceLock},
    time::Duration,
};

use landlock::{
    ABI, Access, AccessFs, AccessNet, NetPort, Ruleset, RulesetAttr, RulesetCreatedAttr,
    RulesetError, RulesetStatus, path_beneath_rules,
};
use rlimit::Resource;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
};
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;

/// Time for one run. The largest public charts take two seconds.
const RUN_TIME_MAX: Duration = Duration::from_secs(60);

/// Memory for one run. The largest public charts take 300 MiB.
const MEMORY_BYTES_MAX: u64 = 1 << 30;

/// Output of one run. The largest public charts print 6 MiB.
const OUTPUT_BYTES_MAX: u64 = 32 << 20;

/// The first version with `--take-ownership`.
const VERSION_MIN: (u64, u64) = (3, 17);

/// Where the package and the image have Helm, from the directory above mainstay's executable.
const BUNDLED: &str = "lib/mainstay/helm";

/// What a dynamically linked Helm needs in order to start.
const SYSTEM_PATHS: [&str; 6] =
    ["/bin", "/lib", "/lib64", "/usr/bin", "/usr/lib", "/etc/ld.so.cache"];

const INSTALL: &str = "install it with `GOBIN=/usr/local/bin go install helm.sh/helm/v4/cmd/helm@v4.2.0` \
                       or from https://helm.sh, or set source.helmBinary on the servers";

/// The Helm of this host. It is looked for when a chart needs it, so installing it needs no
/// restart.
#[derive(Clone, Debug, Default)]
pub struct Helm {
    configured: Option<PathBuf>,
    found: OnceLock<Program>,
}

#[derive(Clone, Debug)]
pub(crate) struct Program {
    path: PathBuf,
    pub(super) is_version_3: bool,
}

impl Helm {
    /// The configured executable, or else the bundled one, or else the one on `PATH`.
    pub fn new(configured: Option<PathBuf>) -> Self {
        Self { configured, found: OnceLock::new() }
    }

    pub(crate) fn locate(&self) -> Result<&Program, String> {
        if let Some(found) = self.found.get() {
            return Ok(found);
        }
        let path = self.configured.clone().or_else(installed);
        let path =
            path.ok_or_else(|| format!("charts need Helm, which was not found: {INSTALL}"))?;
        let program = Program::inspect(&path)
            .map_err(|why| format!("cannot use {} as Helm: {why}: {INSTALL}", path.display()))?;
        Ok(self.found.get_or_init(|| program))
    }
}

/// The name of a run's kubeconfig in the working directory, which concurrent runs share.
pub(super) fn kubeconfig(port: u16) -> String {
    format!("kubeconfig-{port}")
}

fn installed() -> Option<PathBuf> {
    let bundled =
        env::current_exe().ok().and_then(|exe| Some(exe.parent()?.parent()?.join(BUNDLED)));
    let path = env::var_os("PATH").unwrap_or_default();
    let on_path = env::split_paths(&path).map(|directory| directory.join("helm"));
    bundled.into_iter().chain(on_path).find(|path| path.is_absolute() && path.is_file())
}

impl Program {
    fn inspect(path: &Path) -> io::Result<Self> {
        let path = path.canonicalize()?;
        let output =
            command(&path).as_std_mut().args(["version", "--template={{.Version}}"]).output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let mut numbers =
            text.trim_start_matches('v').split(['.', '+']).map_while(|n| n.parse().ok());
        match numbers.next().zip(numbers.next()) {
            Some(version) if version >= VERSION_MIN => {
                Ok(Self { path, is_version_3: version.0 == 3 })
            }
            _ => Err(io::Error::other(format!(
                "its version is {text:?}, and 3.17 or later is required"
            ))),
        }
    }

    /// Runs Helm with `input` on its standard input. The calling thread stays in the sandbox.
    pub(super) async fn run(
        &self,
        arguments: &[&str],
        directory: &Path,
        port: u16,
        input: &str,
        cancellation: &CancellationToken,
    ) -> Result<Result<String, String>, Failure> {
        confine(&[&self.path, directory], port).map_err(io::Error::other)?;
        let mut command = command(&self.path);
        // Without Landlock's network rules, requests to other hosts end at the endpoint.
        let proxy = format!("http://127.0.0.1:{port}");
        command
            .envs([("HTTP_PROXY", &proxy), ("HTTPS_PROXY", &proxy)])
            .env("KUBECONFIG", kubeconfig(port));
        command.args(arguments).current_dir(directory);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let running = tokio::time::timeout(RUN_TIME_MAX, communicate(&mut child, input));
        let outcome = cancellation.run_until_cancelled(running).await;
        // The runtime ends with this run, so nothing else would reap the process.
        child.kill().await.unwrap_or_default();
        outcome.ok_or_else(Failure::cancelled)?.map_err(|_| {
            format!("Helm did not finish within {RUN_TIME_MAX:?}: check the loops in the templates")
        })?
    }
}

/// A command without the environment, and with a home that has no plugins and takes no caches.
fn command(path: &Path) -> Command {
    let mut command = Command::new(path);
    command.env_clear().envs([
        ("HOME", "/nonexistent"),
        ("HELM_NO_PLUGINS", "1"),
        ("GOMAXPROCS", "2"),
    ]);
    command.env("GOMEMLIMIT", (MEMORY_BYTES_MAX / 2).to_string()).env("GOGC", "400");
    command
}

/// Limits this thread and its children to reading some paths and connecting to one port, as far as
/// the kernel supports Landlock. Unlike namespaces, this needs no privileges.
fn confine(paths: &[&Path], port: u16) -> Result<(), RulesetError> {
    let readable = paths.iter().copied().chain(SYSTEM_PATHS.map(Path::new));
    let status = Ruleset::default()
        .handle_access(AccessFs::from_all(ABI::V4))?
        .handle_access(AccessNet::from_all(ABI::V4))?
        .create()?
        .add_rules(path_beneath_rules(readable, AccessFs::from_read(ABI::V4)))?
        .add_rule(NetPort::new(port, AccessNet::ConnectTcp))?
        .restrict_self()?;
    static WARNED: Once = Once::new();
    if status.ruleset != RulesetStatus::FullyEnforced {
        WARNED.call_once(|| tracing::warn!(event = "Helm sandbox incomplete", status = ?status.ruleset, "it needs Linux 6.7 with Landlock"));
    }
    Ok(())
}

async fn communicate(child: &mut Child, input: &str) -> Result<Result<String, String>, Failure> {
    // Helm waits for its values before it reads the chart, so the limits come in time. The one on
    // CPU time ends a Helm whose server was killed.
    let pid =
        child.id().and_then(|id| id.try_into().ok()).ok_or(io::Error::other("Helm exited"))?;
    let cpu_seconds = 3 * RUN_TIME_MAX.as_secs();
    for (resource, limit) in
        [(Resource::DATA, MEMORY_BYTES_MAX), (Resource::CPU, cpu_seconds), (Resource::CORE, 0)]
    {
        let limit = limit.min(resource.get()?.1);
        rlimit::prlimit(pid, resource, Some((limit, limit)), None)?;
    }
    let stdin = child.stdin.take();
    let writing = async {
        // If Helm exits without reading, its message says why.
        if let Some(mut stdin) = stdin {
            stdin.write_all(input.as_bytes()).await.unwrap_or_default();
        }
        Ok(())
    };
    let ((), output, errors) =
        tokio::try_join!(writing, read(child.stdout.take()), read(child.stderr.take()))?;
    let status = child.wait().await?;
    match status.code() {
        Some(0) => Ok(Ok(output)),
        Some(1) => Ok(Err(errors)),
        // The Go runtime exits with 2 when an allocation fails.
        Some(2) => Err(format!("Helm crashed or needs more than {MEMORY_BYTES_MAX} bytes of memory: check the loops in the templates").into()),
        _ => Err(Failure::Unavailable(format!("Helm terminated with {status}"))),
    }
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
