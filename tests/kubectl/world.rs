//! Servers on loopback, a repository that they follow, and kubectl.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use mainstay::pki::KeyFiles;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::TempDir;
use testutil::Missing;

/// Long, as the machine may be busy with other tests.
pub(crate) const DEADLINE: Duration = Duration::from_secs(120);

/// The first commit of every cluster in these tests: a namespace that accepts writes, with one
/// object that Git owns, and a namespace that rejects writes.
const MANIFESTS: &str = "\
apiVersion: v1
kind: Namespace
metadata:
  name: free
  annotations: {mainstay.io/writes: direct}
---
apiVersion: v1
kind: Namespace
metadata:
  name: closed
  annotations: {mainstay.io/writes: refuse}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: owned
  namespace: free
data: {a: b}
";

/// The kubectls that `tests/run prepare` installs beside the one on `PATH`.
const PREPARED: [&str; 2] = ["1.20", NEWEST];

/// Only the long suites install this kubectl: it may have to be built from `tests/go/kubectl`.
const NEWEST: &str = "1.37";

/// Reports that a test has recorded output for a kubectl that is not installed.
pub(crate) fn skip_version(test: &str, version: &str) {
    let missing = if version == NEWEST { Missing::Optional } else { Missing::Setup };
    testutil::skip(test, missing, format!("with kubectl {version}: run `tests/run prepare`"));
}

/// The kubectls of this machine, the default one first; empty, with a printed reason, without
/// kubectl.
pub(crate) fn kubectls(test: &str) -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join("kubectl")).find(|p| p.exists());
    let Some(found) = found else {
        testutil::skip(test, Missing::Setup, "needs kubectl");
        return Vec::new();
    };
    let real = fs::canonicalize(&found).unwrap();
    let beside = fs::read_dir(real.parent().unwrap()).into_iter().flatten().flatten();
    let is_one = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("kubectl."))
    };
    let mut others: Vec<PathBuf> = beside.map(|entry| entry.path()).filter(is_one).collect();
    for version in PREPARED {
        let above = Path::new(env!("CARGO_BIN_EXE_mainstay")).ancestors();
        let mut candidates =
            above.map(|dir| dir.join(format!("tools/kubectl-{version}/usr/bin/kubectl")));
        match candidates.find(|path| path.exists()) {
            Some(path) => others.push(path),
            None if version == NEWEST => {}
            None => skip_version(test, version),
        }
    }
    others.sort();
    std::iter::once(found).chain(others).collect()
}

/// One running server.
pub(crate) struct Server {
    dir: PathBuf,
    /// `https://127.0.0.1:PORT`
    pub(crate) url: String,
    /// Port of its metrics.
    metrics: u16,
}

impl Server {
    /// `127.0.0.1:PORT`
    pub(crate) fn address(&self) -> &str {
        self.url.trim_start_matches("https://")
    }

    /// The kubeconfig of an administrator for this server.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.join("kubeconfig")
    }

    /// The server's process id.
    pub(crate) fn pid(&self) -> u32 {
        fs::read_to_string(self.dir.join("server.pid")).unwrap().trim().parse().unwrap()
    }

    /// The server's memory, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        let text = fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = text.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10
    }

    /// The server's keys and certificates.
    pub(crate) fn keys(&self) -> KeyFiles {
        KeyFiles::new(self.dir.join("pki"))
    }

    fn leads(&self) -> bool {
        let ask = |mut stream: TcpStream| {
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
            let mut text = String::new();
            stream.read_to_string(&mut text).map(|_| text)
        };
        let text = TcpStream::connect(("127.0.0.1", self.metrics)).and_then(ask);
        text.is_ok_and(|text| text.lines().any(|line| line == "mainstay_raft_leader 1"))
    }
}

/// A cluster of servers without nodes.
pub(crate) struct World {
    dir: TempDir,
    config: &'static str,
    source: String,
    pub(crate) servers: Vec<Server>,
}

impl World {
    /// Starts `count` servers that have admitted the manifests.
    pub(crate) fn up(count: usize) -> Self {
        Self::up_with(count, "")
    }

    /// As [`up`](Self::up), with more lines in the configuration of each server.
    pub(crate) fn up_with(count: usize, config: &'static str) -> Self {
        Self::up_from(count, config, |dir| {
            repository(dir, &[]);
            String::new()
        })
    }

    /// As [`up_with`](Self::up_with); `prepare` creates the repository in a directory and returns
    /// more fields for `source:`.
    pub(crate) fn up_from(
        count: usize,
        config: &'static str,
        prepare: impl FnOnce(&Path) -> String,
    ) -> Self {
        let world = Self::start(count, config, prepare);
        for at in 0..count {
            world.until("the commit is admitted", || {
                world.kubectl(at, "kubectl", &["get", "cm", "owned", "-n", "free"]).is_ok()
            });
        }
        world
    }

    /// As [`up_from`](Self::up_from), without waiting for the manifests.
    pub(crate) fn start(
        count: usize,
        config: &'static str,
        prepare: impl FnOnce(&Path) -> String,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let source = prepare(dir.path());
        let mut world = Self { dir, config, source, servers: Vec::new() };
        for _ in 0..count {
            world.start_next();
        }
        world
    }

    fn start_next(&mut self) {
        let (port, metrics) = (testutil::reserve_port(), testutil::reserve_port());
        let dir = self.dir.path().join(format!("s{}", self.servers.len()));
        let config = dir.with_extension("yaml");
        let local = format!("url: \"file://{}\"", self.repository().display());
        let url = if self.source.starts_with("url:") { "" } else { &local };
        let text = format!(
            "listen: 127.0.0.1:{port}\nmetrics: 127.0.0.1:{metrics}\nsource: {{{url}{}}}\n{}",
            self.source, self.config
        );
        fs::write(&config, text).unwrap();
        let config = config.to_str().unwrap().to_owned();
        let dir_arg = dir.to_str().unwrap().to_owned();
        match self.servers.first() {
            None => mainstay(&["init", "--dir", &dir_arg, "--config", &config, "--detach"]),
            Some(first) => {
                let first = first.dir.to_str().unwrap();
                let token = ["token", "create", "--for", "server", "-o", "json", "--dir", first];
                let join: serde_json::Value = serde_json::from_str(&mainstay(&token)).unwrap();
                let text = |field: &str| join[field].as_str().unwrap();
                let (server, token, hash) = (text("server"), text("token"), text("caHash"));
                let args = ["server", "join", server, "--token", token, "--ca-hash", hash];
                let own = ["--config", &config, "--dir", &dir_arg, "--detach"];
                mainstay(&[&args[..], &own].concat())
            }
        };
        self.servers.push(Server { dir, url: format!("https://127.0.0.1:{port}"), metrics });
    }

    /// The directory in which people commit; the cluster follows `../repo.git`.
    pub(crate) fn work(&self) -> PathBuf {
        self.dir.path().join("work")
    }

    /// The index of the leader.
    pub(crate) fn leader(&self) -> usize {
        self.until("a server leads", || self.servers.iter().any(Server::leads));
        self.servers.iter().position(Server::leads).unwrap_or_default()
    }

    /// Kills a server with SIGKILL.
    pub(crate) fn kill(&self, at: usize) {
        let pid = i32::try_from(self.servers[at].pid()).unwrap();
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
    }

    /// Stops a server as its operator does; returns its log.
    pub(crate) fn stop(&self, at: usize) -> String {
        let dir = &self.servers[at].dir;
        mainstay(&["server", "stop", "--dir", dir.to_str().unwrap()]);
        fs::read_to_string(dir.join("server.log")).unwrap()
    }

    /// Starts a stopped server again.
    pub(crate) fn start_again(&self, at: usize) {
        mainstay(&["server", "--dir", self.servers[at].dir.to_str().unwrap(), "--detach"]);
    }

    /// Runs a kubectl against one server; returns its output, or its error.
    pub(crate) fn kubectl(
        &self,
        at: usize,
        kubectl: &str,
        args: &[&str],
    ) -> Result<String, String> {
        checked(self.command(at, kubectl, args).output().unwrap())
    }

    /// As [`kubectl`](Self::kubectl), with a text on standard input.
    pub(crate) fn feed(
        &self,
        at: usize,
        kubectl: &str,
        args: &[&str],
        input: &str,
    ) -> Result<String, String> {
        let mut command = self.command(at, kubectl, args);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        checked(child.wait_with_output().unwrap())
    }

    /// Starts a kubectl that keeps running; it is killed when the value is dropped.
    pub(crate) fn follow(&self, at: usize, kubectl: &str, args: &[&str]) -> Follower {
        let mut command = self.command(at, kubectl, args);
        let path = self.dir.path().join(format!("follow-{at}"));
        let out = fs::File::create(&path).unwrap();
        Follower { child: command.stdout(out).spawn().unwrap(), path }
    }

    /// Runs a kubectl in a directory with files; returns its whole output and its exit code.
    pub(crate) fn exits(&self, kubectl: &Path, files: &Path, args: &[String]) -> (String, i32) {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let mut command = self.command(0, &kubectl.to_string_lossy(), &args);
        let output =
            command.current_dir(files).env("KUBE_EDITOR", "sed -i s/before/after/").output();
        let output = output.unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let printed = format!("{}{}", text(&output.stdout), text(&output.stderr));
        (printed, output.status.code().unwrap_or(-1))
    }

    fn command(&self, at: usize, kubectl: &str, args: &[&str]) -> Command {
        let server = &self.servers[at];
        let mut command = Command::new(kubectl);
        command
            .arg("--kubeconfig")
            .arg(server.dir.join("kubeconfig"))
            .args(["--server", &server.url, "--cache-dir"])
            .arg(self.dir.path().join("cache"))
            .args(args)
            .env("HOME", self.dir.path())
            .stdin(Stdio::null());
        command
    }

    /// Runs one of mainstay's own subcommands against the first server.
    pub(crate) fn asks(&self, args: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mainstay"));
        command.args(args).arg("--dir").arg(&self.servers[0].dir).output().unwrap()
    }

    /// Runs git in the repository that the servers follow; returns its output.
    pub(crate) fn git(&self, args: &[&str]) -> String {
        let output = Command::new("git").args(args).current_dir(self.repository()).output();
        checked(output.unwrap()).unwrap_or_else(|e| panic!("git {args:?}: {e}"))
    }

    fn repository(&self) -> PathBuf {
        self.dir.path().join("repo.git")
    }

    /// Commits a file on top of the branch and pushes it, as a person does.
    pub(crate) fn pushes(&self, path: &str, text: &str) {
        let desk = self.dir.path().join("work");
        let git = |args: &[&str]| {
            let who = ["-c", "user.name=Ada", "-c", "user.email=ada@example.org"];
            checked(Command::new("git").args(who).args(args).current_dir(&desk).output().unwrap())
        };
        let does = |args: &[&str]| git(args).unwrap_or_else(|e| panic!("git {args:?}: {e}"));
        fs::write(desk.join(path), text).unwrap();
        does(&["add", "."]);
        does(&["commit", "--quiet", "--message", path]);
        self.until("the push is taken", || {
            does(&["pull", "--quiet", "--rebase", "../repo.git", "main"]);
            git(&["push", "--quiet", "../repo.git", "HEAD:main"]).is_ok()
        });
    }

    /// Pulls the commits of others into the work directory.
    pub(crate) fn pulls(&self) {
        git(&self.work(), &["pull", "--quiet", "--rebase", "../repo.git", "main"]);
    }

    /// Installs a hook that decides on pushes; an empty script removes the hook.
    pub(crate) fn guard(&self, script: &str) {
        use std::os::unix::fs::PermissionsExt;
        let hook = self.repository().join("hooks/pre-receive");
        if script.is_empty() {
            return fs::remove_file(hook).unwrap();
        }
        fs::create_dir_all(hook.parent().unwrap()).unwrap();
        fs::write(&hook, script).unwrap();
        fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Moves the repository away, or back.
    pub(crate) fn hide(&self, away: bool) {
        let (here, there) = (self.repository(), self.dir.path().join("away.git"));
        let (from, to) = if away { (here, there) } else { (there, here) };
        fs::rename(from, to).unwrap();
    }

    pub(crate) fn until(&self, what: &str, holds: impl Fn() -> bool) {
        until(what, holds);
    }
}

/// Waits until `holds` returns true.
pub(crate) fn until(what: &str, holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < DEADLINE, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for server in &self.servers {
            let dir = server.dir.to_str().unwrap_or_default();
            let stopped = Command::new(env!("CARGO_BIN_EXE_mainstay"))
                .args(["server", "stop", "--dir", dir])
                .output();
            if let Err(error) = stopped {
                eprintln!("server in {dir} not stopped: {error}");
            }
        }
    }
}

/// A kubectl that keeps running, and the file with its output.
pub(crate) struct Follower {
    child: Child,
    path: PathBuf,
}

impl Follower {
    pub(crate) fn text(&self) -> String {
        fs::read_to_string(&self.path).unwrap()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        // The process may have ended by itself.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

fn checked(output: Output) -> Result<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(format!("{}{}", text(&output.stdout), text(&output.stderr))),
    }
}

/// Runs one of mainstay's subcommands; returns its output.
fn mainstay(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_mainstay")).args(args).output().unwrap();
    checked(output).unwrap_or_else(|error| panic!("mainstay {args:?}: {error}"))
}

/// Runs git in a directory as Ada; returns its output. Git must succeed.
pub(crate) fn git(dir: &Path, args: &[&str]) -> String {
    let output = Command::new("git")
        .args(["-c", "user.name=Ada", "-c", "user.email=ada@example.org"])
        .args(args)
        .current_dir(dir)
        .output()
        .unwrap();
    let outcome = checked(output);
    assert!(outcome.is_ok(), "git {args:?}: {outcome:?}");
    outcome.unwrap_or_default().trim().to_owned()
}

/// Creates the repository that a cluster follows; `commit` has the options of git for the commit.
pub(crate) fn repository(dir: &Path, commit: &[&str]) {
    let work = dir.join("work");
    fs::create_dir_all(&work).unwrap();
    git(&work, &["init", "--quiet", "--bare", "--initial-branch", "main", "../repo.git"]);
    git(&work, &["init", "--quiet", "--initial-branch", "main"]);
    fs::write(work.join("cluster.yaml"), MANIFESTS).unwrap();
    git(&work, &["add", "."]);
    git(&work, &[commit, &["commit", "--quiet", "--message", "begin"]].concat());
    git(&work, &["push", "--quiet", "../repo.git", "main"]);
}
