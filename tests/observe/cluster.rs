//! A `mainstay dev` cluster in the node in which the test runs.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    process::{Command, Output},
    time::{Instant, SystemTime},
};

use serde_json::{Value, json};

use super::DEADLINE;

pub(crate) struct Cluster {
    dir: tempfile::TempDir,
}

/// The resources that the cluster's process has used so far.
#[derive(Debug)]
pub(crate) struct Used {
    /// CPU, in milliseconds.
    pub(crate) cpu_ms: u64,
    /// Memory, in KiB.
    pub(crate) resident_kib: u64,
}

impl Cluster {
    pub(crate) fn start() -> Self {
        Self::start_with_tools(&[])
    }

    /// A cluster whose server also finds the programs in these directories.
    pub(crate) fn start_with_tools(directories: &[PathBuf]) -> Self {
        let cluster = Self { dir: tempfile::tempdir().unwrap() };
        // With `warn` a push with mistakes is accepted, as the test needs a rejected commit.
        let mut command = cluster.command(&["dev", "--detach", "--on-push", "warn"]);
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = directories.iter().cloned().chain(std::env::split_paths(&path));
        let output = command.env("PATH", std::env::join_paths(path).unwrap()).output().unwrap();
        assert!(output.status.success(), "{output:?}\n{}", cluster.log());
        let work = cluster.work();
        cluster.git(&["init", "-q", "-b", "main", work.to_str().unwrap()]);
        let origin = cluster.path("dev/repo.git").display().to_string();
        cluster.git(&["remote", "add", "origin", &origin]);
        cluster
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn work(&self) -> PathBuf {
        let work = self.path("work");
        fs::create_dir_all(&work).unwrap();
        work
    }

    fn mainstay(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mainstay"));
        command.args(args).arg("--dir").arg(self.path("dev"));
        command
    }

    fn git(&self, args: &[&str]) -> String {
        let who = ["-c", "user.name=Ada", "-c", "user.email=ada@example.org"];
        let output =
            Command::new("git").current_dir(self.work()).args(who).args(args).output().unwrap();
        assert!(output.status.success(), "git {args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Commits a file and pushes it; returns the commit's id.
    pub(crate) fn commit(&self, name: &str, text: &str) -> String {
        fs::write(self.work().join(name), text).unwrap();
        self.git(&["add", "."]);
        self.git(&["commit", "-q", "-m", name]);
        self.git(&["push", "-q", "origin", "main"]);
        self.git(&["rev-parse", "HEAD"])
    }

    /// Reverts the last commit and pushes; returns the ID of the revert.
    pub(crate) fn revert(&self) -> String {
        self.git(&["revert", "--no-edit", "HEAD"]);
        self.git(&["push", "-q", "origin", "main"]);
        self.git(&["rev-parse", "HEAD"])
    }

    pub(crate) fn wait_healthy(&self, commit: &str) {
        let timeout = format!("{}s", DEADLINE.as_secs());
        let output = self.mainstay(&["wait", "--commit", commit, "--timeout", &timeout]);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}\n{}", self.log());
    }

    /// Waits until the newest commit has this state.
    pub(crate) fn until_state(&self, state: &str) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let output = self.mainstay(&["status", "-o", "json"]);
            let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            if status["state"] == state {
                return;
            }
            assert!(Instant::now() < deadline, "never {state}: {status:#}\n{}", self.log());
            std::thread::sleep(super::LOOK_EVERY);
        }
    }

    /// The addresses of the cluster's metrics, by `metrics` and `agentMetrics`.
    pub(crate) fn endpoints(&self) -> BTreeMap<String, String> {
        let mut all = self.addresses();
        all.retain(|name, _| name.to_ascii_lowercase().ends_with("metrics"));
        all
    }

    /// A configuration of Prometheus with this cluster's targets, labelled as by Prometheus' own
    /// discovery, and with the keys of an administrator.
    pub(crate) fn fill_in(&self, config: &str) -> String {
        let api = self.addresses()["api"].trim_start_matches("https://").to_owned();
        let meta = |name: &str| format!("__meta_kubernetes_{name}");
        let nodes = self.list("nodes", |node| {
            let ip = &node["status"]["addresses"][0]["address"];
            let port = &node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"];
            let os = &node["metadata"]["labels"]["kubernetes.io/os"];
            let labels = json!({
                meta("node_name"): node["metadata"]["name"],
                meta("node_label_kubernetes_io_os"): os,
            });
            json!({ "targets": [format!("{}:{port}", ip.as_str().unwrap())], "labels": labels })
        });
        let pods = self.list("pods -l app=shop", |pod| {
            let ip = pod["status"]["podIP"].as_str().unwrap();
            let mut labels = json!({
                meta("namespace"): "default", meta("service_name"): "shop",
                meta("pod_name"): pod["metadata"]["name"],
            });
            for of in ["pod", "service"] {
                labels[meta(&format!("{of}_annotation_prometheus_io_scrape"))] = "true".into();
                labels[meta(&format!("{of}_annotation_prometheus_io_port"))] = "8080".into();
            }
            json!({ "targets": [format!("{ip}:80")], "labels": labels })
        });
        let servers = json!([{ "targets": [api], "labels": {
            meta("namespace"): "default", meta("service_name"): "kubernetes",
            meta("endpoint_port_name"): "https",
        } }]);
        let path = |name: &str| self.path(name).display().to_string();
        config
            .replace("ADDRESS", &api)
            .replace("NODES", &nodes.to_string())
            .replace("SERVERS", &servers.to_string())
            .replace("PODS", &pods.to_string())
            .replace("CERTIFICATE", &path("dev/pki/admin.crt"))
            .replace("KEY", &path("dev/pki/admin.key"))
    }

    /// What kubectl lists, each item turned into something else.
    fn list(&self, what: &str, of: impl Fn(&Value) -> Value) -> Value {
        let mut command = Command::new("kubectl");
        command.env("KUBECONFIG", self.path("dev/kubeconfig")).arg("get").args(what.split(' '));
        let output = command.args(["-o", "json"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let list: Value = serde_json::from_slice(&output.stdout).unwrap();
        list["items"].as_array().unwrap().iter().map(of).collect()
    }

    /// The address for Ingresses.
    pub(crate) fn ingress(&self) -> String {
        self.addresses()["ingress"].clone()
    }

    pub(crate) fn addresses(&self) -> BTreeMap<String, String> {
        serde_json::from_slice(&fs::read(self.path("dev/endpoints.json")).unwrap()).unwrap()
    }

    pub(crate) fn used(&self) -> Used {
        let pid = fs::read_to_string(self.path("dev/dev.pid")).unwrap();
        let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
        let number = |text: &str, name: &str| {
            let line = text.lines().find(|line| line.starts_with(name)).unwrap();
            line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
        };
        let stat = read("stat");
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap().split(' ').collect();
        let ticks: u64 = [11, 12].map(|at: usize| fields[at].parse::<u64>().unwrap()).iter().sum();
        Used {
            // A tick is 10 ms on every Linux (USER_HZ).
            cpu_ms: ticks * 10,
            resident_kib: number(&read("status"), "VmRSS:"),
        }
    }

    /// Every file of the cluster, its logs included, with its size and the time of its last change.
    pub(crate) fn files(&self) -> BTreeMap<PathBuf, (u64, SystemTime)> {
        let mut files = BTreeMap::new();
        let mut folders = vec![self.path("dev")];
        while let Some(folder) = folders.pop() {
            // A file that disappears meanwhile is missing in the result, which counts as a change
            // too.
            for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
                let Ok(meta) = entry.metadata() else { continue };
                if meta.is_dir() {
                    folders.push(entry.path());
                } else {
                    files.insert(entry.path(), (meta.len(), meta.modified().unwrap()));
                }
            }
        }
        files
    }

    /// The cluster's log, for messages of failed tests.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.path("dev/dev.log")).unwrap_or_default()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let stopped = self.mainstay(&["dev", "stop", "--clean"]);
        if !stopped.status.success() {
            eprintln!("not cleaned: {}", String::from_utf8_lossy(&stopped.stderr));
        }
    }
}
