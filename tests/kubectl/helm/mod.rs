//! Helm charts from Git, with the real Helm. The clusters have no nodes, so workloads have no
//! replicas, and the tests finish the pods of hooks themselves.

mod charts;
mod derived;
mod downloads;
mod hooks;
mod identity;
mod repositories;
mod secrets;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use serde_json::Value;

use super::world::{World, git, kubectls, repository};

const CHART: &str = "apiVersion: v2\nname: shop\nversion: 1.0.0\n";

const VALUES: &str =
    "replicaCount: 0\nimage: {repository: example.org/shop, tag: '1'}\ngreeting: hello\n";

const DEPLOYMENT: &str = r#"apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ .Release.Name }} }
spec:
  replicas: {{ .Values.replicaCount }}
  progressDeadlineSeconds: {{ .Values.deadline | default 600 }}
  selector: {matchLabels: {app: {{ .Release.Name }} }}
  template:
    metadata:
      labels: {app: {{ .Release.Name }} }
      annotations: {checksum: "{{ include (print .Template.BasePath "/extra.yaml") . | sha256sum }}"}
    spec:
      containers:
      - name: shop
        image: {{ .Values.image.repository }}:{{ .Values.image.tag }}
        env: [{name: GREETING, value: {{ .Values.greeting | quote }} }]
"#;

const KUSTOMIZATION: &str = "\
helmGlobals: {chartHome: ../charts}
helmCharts:
- name: shop
  releaseName: shop
  valuesFile: values.yaml
";

/// The template that each test fills.
const EXTRA: &str = "charts/shop/templates/extra.yaml";

/// The chart, and a release of it in the namespace `default`.
const SHOP: [(&str, &str); 6] = [
    ("charts/shop/Chart.yaml", CHART),
    ("charts/shop/values.yaml", VALUES),
    ("charts/shop/templates/deployment.yaml", DEPLOYMENT),
    (EXTRA, ""),
    ("app/kustomization.yaml", KUSTOMIZATION),
    ("app/values.yaml", "greeting: hi # for now\n"),
];

/// A program that `tests/run prepare` puts into a directory below `target/tools`, or the machine's.
fn tool(directory: &str, name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let prepared = Path::new(env!("CARGO_BIN_EXE_mainstay")).ancestors();
    let directories =
        std::env::split_paths(&path).chain(prepared.map(|dir| dir.join("tools").join(directory)));
    let found = directories.map(|dir| dir.join(name)).find(|program| program.is_file());
    if found.is_none() {
        testutil::skip(&testutil::test_name(), testutil::Missing::Setup, format!("needs {name}"));
    }
    found
}

fn text(output: &Output) -> String {
    [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes)).concat()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

fn write(dir: &Path, files: &[(&str, &str)]) {
    for (path, content) in files {
        fs::create_dir_all(dir.join(path).parent().unwrap()).unwrap();
        fs::write(dir.join(path), content).unwrap();
    }
}

/// Servers with Helm and an age key.
struct Cluster {
    world: World,
    helm: PathBuf,
    /// The server that the test talks to.
    server: usize,
}

impl Cluster {
    fn up(servers: usize) -> Option<Self> {
        let helm =
            tool("helm/bin", "helm").filter(|_| !kubectls(&testutil::test_name()).is_empty())?;
        let key = mainstay::sops::generate("now").0;
        let world = World::up_from(servers, "", |dir| {
            repository(dir, &[]);
            Self::settings(dir, &helm, &key)
        });
        Some(Self { world, helm, server: 0 })
    }

    fn settings(dir: &Path, helm: &Path, key: &str) -> String {
        let file = dir.join("age.key");
        fs::write(&file, key).unwrap();
        format!(", intervalSeconds: 1, helmBinary: {helm:?}, decryption: {{ageKeyFile: {file:?}}}")
    }

    fn dir(&self) -> PathBuf {
        self.world.work().parent().unwrap().to_owned()
    }

    fn key(&self) -> String {
        fs::read_to_string(self.dir().join("age.key")).unwrap()
    }

    /// A new cluster from a clone, once the status branch has the current records.
    fn rebuild(&self, key: &str) -> Self {
        self.rebuild_after(key, |_| {})
    }

    /// As [`rebuild`](Self::rebuild); `change` gets the directory with the clone first.
    fn rebuild_after(&self, key: &str, change: impl Fn(&Path)) -> Self {
        let records = "get secrets -n kube-system -l mainstay.io/helm-record -o json";
        self.world.until("the records are exported", || {
            let list: Value = serde_json::from_str(&self.kubectl(records).unwrap()).unwrap();
            list["items"].as_array().unwrap().iter().all(|secret| {
                let file = format!(
                    "mainstay/status:releases/{}.json",
                    secret["metadata"]["name"].as_str().unwrap()
                );
                let shown = Command::new("git")
                    .args(["show", &file])
                    .current_dir(self.dir().join("repo.git"))
                    .output();
                serde_json::from_slice::<Value>(&shown.unwrap().stdout)
                    .is_ok_and(|file| file["data"] == secret["data"])
            })
        });
        let world = World::start(1, "", |dir| {
            let old = format!("file://{}/repo.git", self.dir().display());
            git(dir, &["clone", "--quiet", "--mirror", &old, "repo.git"]);
            git(dir, &["clone", "--quiet", "--no-local", "--branch=main", "repo.git", "work"]);
            change(dir);
            Self::settings(dir, &self.helm, key)
        });
        Self { world, helm: self.helm.clone(), server: 0 }
    }

    /// Kills the leader, and talks to another server from then on.
    fn fail_over(&mut self) {
        let leader = self.world.leader();
        self.world.kill(leader);
        self.server = (leader + 1) % self.world.servers.len();
    }

    fn kubectl(&self, line: &str) -> Result<String, String> {
        self.world.kubectl(self.server, "kubectl", &Vec::from_iter(line.split(' ')))
    }

    fn get(&self, object: &str, path: &str) -> String {
        self.kubectl(&format!("get {object} -o jsonpath={{{path}}}")).unwrap_or_default()
    }

    fn greeting(&self) -> String {
        self.get("deploy shop", "..env[0].value")
    }

    fn secret(&self, name: &str, key: &str) -> String {
        self.kubectl(&format!("get secret {name} -o go-template={{{{.data.{key}|base64decode}}}}"))
            .unwrap()
    }

    /// Runs mainstay in the work tree; returns all that it prints.
    fn mainstay(&self, line: &str) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mainstay"));
        command.args(line.split(' ')).current_dir(self.world.work());
        match line.starts_with("vet") {
            true => command.env("PATH", self.helm.parent().unwrap()),
            false => command.arg("--dir").arg(self.dir().join(format!("s{}", self.server))),
        };
        text(&command.output().unwrap())
    }

    fn helm(&self, line: &str) {
        let mut command = Command::new(&self.helm);
        command.args(line.split(' ')).current_dir(self.dir()).env("HOME", self.dir());
        let output =
            command.env("KUBECONFIG", self.world.servers[0].kubeconfig()).output().unwrap();
        assert!(output.status.success(), "helm {line}: {}", text(&output));
    }

    /// Encrypts a manifest, or else a values file.
    fn seal(&self, plain: &str) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, plain).unwrap();
        let flag = if plain.contains("apiVersion") { "" } else { " --values" };
        let sealed = self.mainstay(&format!("seal {}{flag}", file.path().display()));
        assert_has(&sealed, "ENC[");
        sealed
    }

    /// Pushes files; returns the problems if the commit is rejected.
    fn push(&self, files: &[(&str, &str)]) -> Result<(), String> {
        let work = self.world.work();
        git(&work, &["reset", "--quiet", "--hard"]);
        self.world.pulls();
        write(&work, files);
        git(&work, &["add", "."]);
        git(&work, &["commit", "--quiet", "--allow-empty", "--message", "change"]);
        git(&work, &["push", "--quiet", "../repo.git", "HEAD:main"]);
        self.verdict()
    }

    /// Pushes the release with more or other files.
    fn install(&self, files: &[(&str, &str)]) -> Result<(), String> {
        self.push(&[&SHOP, files].concat())
    }

    fn set_values(&self, values: &str) -> Result<(), String> {
        self.push(&[("app/values.yaml", values)])
    }

    /// Waits until the commit of the work tree is applied, rejected or waiting.
    fn verdict(&self) -> Result<(), String> {
        let commit = format!("commit {}", git(&self.world.work(), &["rev-parse", "HEAD"]).trim());
        self.world.until("the commit is read", || !self.get(&commit, ".status.state").is_empty());
        match self.get(&commit, ".status.state").as_str() {
            "Refused" | "Held" => Err(self.get(&commit, ".status.message")),
            _ => Ok(()),
        }
    }

    fn wait_until_healthy(&self) {
        let commit = format!("commit {}", self.world.git(&["rev-parse", "main"]).trim());
        self.world
            .until("it is healthy", || !self.get(&commit, ".status.timings.healthyAt").is_empty());
    }

    /// The warnings of the latest commit.
    fn warnings(&self) -> String {
        let commit = format!("commit {}", self.world.git(&["rev-parse", "main"]).trim());
        self.get(&commit, ".status.warnings[*].message")
    }

    fn logs(&self) -> String {
        let log = |at| fs::read_to_string(self.dir().join(format!("s{at}/server.log"))).unwrap();
        (0..self.world.servers.len()).map(log).collect()
    }

    /// How often the servers have run Helm for a release.
    fn renderings(&self) -> usize {
        self.logs().matches("release rendered").count()
    }

    /// Adds the source `team` for the namespace `free` and a directory that `main` ignores.
    fn add_team(&self, more: &str) {
        let source = format!(
            "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {{name: team}}\nspec: {{url: \
             'file://{}/repo.git', reference: {{branch: main}}, namespaces: [free], {more}}}\n",
            self.dir().display()
        );
        self.push(&[("source.yaml", &source), (".mainstayignore", "team/\n")]).unwrap();
    }

    fn until_team_reports(&self, part: &str) {
        self.world.until(part, || self.get("gitsource team", ".status").contains(part));
    }
}
