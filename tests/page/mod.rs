//! The web UI in a real browser, against a `mainstay dev` cluster. Needs root, dockerd, git, rustc,
//! node and Chromium, and the packages of `package.json`, which `tests/run prepare` installs;
//! without them the test is skipped.

use crate::{
    cluster::world::{run, until},
    observe::cluster,
    pods::node,
};

use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use self::cluster::Cluster;

/// A workload, and a user who may only read.
const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: mainstay.test/testpod:1
        args: [serve, "8080"]
        resources: {requests: {cpu: 50m, memory: 16Mi}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: viewer}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: page-reader}
rules:
- {nonResourceURLs: ["/mainstay/v1/*"], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: page-reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: page-reader}
subjects:
- {kind: ServiceAccount, name: viewer, namespace: default}
"#;

/// The directory into which `tests/run prepare` installs the packages of `package.json`.
fn packages() -> PathBuf {
    Path::new(env!("CARGO_BIN_EXE_mainstay")).ancestors().nth(2).unwrap().join("tools/page")
}

/// The directory with Helm, which the same command installs.
fn helm() -> PathBuf {
    packages().with_file_name("helm/bin")
}

fn missing() -> Option<&'static str> {
    let is_there = |program: &str| {
        Command::new(program).arg("--version").output().is_ok_and(|output| output.status.success())
    };
    match () {
        () if !is_there("node") => Some("needs node"),
        () if !is_there("chromium") => Some("needs chromium"),
        () if !packages().join("node_modules").exists() || !helm().exists() => {
            Some("needs `tests/run prepare`")
        }
        () => None,
    }
}

/// `mainstay ui`, which serves the page on loopback as the administrator.
struct Ui {
    process: Child,
    address: String,
}

impl Ui {
    fn start(cluster: &Cluster) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_mainstay"));
        command.args(["ui", "--no-browser", "--port", "0", "--dir"]).arg(cluster.path("dev"));
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut address = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut address).unwrap();
        Self { process, address: address.trim().to_owned() }
    }
}

impl Drop for Ui {
    fn drop(&mut self) {
        let ended = self.process.kill().and_then(|()| self.process.wait());
        if let Err(error) = ended {
            eprintln!("mainstay ui was not stopped: {error}");
        }
    }
}

/// Runs a script of this directory with the page of a live cluster.
fn drive(cluster: &Cluster, script: &str) {
    let ui = Ui::start(cluster);
    let status = Command::new("node")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(script))
        .env("NODE_PATH", packages().join("node_modules"))
        .env("PAGE", &ui.address)
        .env("SERVER", format!("{}/ui/", cluster.addresses()["api"]))
        .env("INGRESS", cluster.ingress())
        .env("WORK", cluster.path("work"))
        .env("MAINSTAY", env!("CARGO_BIN_EXE_mainstay"))
        .env("CLUSTER", cluster.path("dev"))
        .status()
        .unwrap();
    assert!(status.success(), "{}", cluster.log());
}

/// `MAINSTAY_PICTURES` names a directory for pictures, instead of the checks.
#[test]
fn web_ui_displays_and_modifies_the_cluster_in_a_browser() {
    let pictures = std::env::var_os("MAINSTAY_PICTURES");
    on_new_cluster(if pictures.is_some() {
        "tests/page/pictures.js"
    } else {
        "tests/page/page.js"
    });
}

#[test]
fn every_view_shows_the_cluster_and_a_push_appears_without_a_reload() {
    on_new_cluster("tests/page/views.js");
}

#[test]
fn error_graph_rises_at_a_bad_commit_and_falls_at_its_revert() {
    on_new_cluster("tests/page/graphs.js");
}

#[test]
fn edit_in_the_browser_shows_its_plan_and_becomes_a_commit() {
    on_new_cluster("tests/page/edit.js");
}

#[test]
fn every_kind_is_listed_with_details_graphs_and_logs() {
    on_new_cluster("tests/page/resources.js");
}

#[test]
fn each_application_has_a_page_whose_actions_touch_only_its_source() {
    on_new_cluster("tests/page/applications.js");
}

#[test]
fn user_signs_in_with_openid_connect_in_a_browser() {
    if let Some(missing) = missing() {
        return testutil::skip(&testutil::test_name(), testutil::Missing::Setup, missing);
    }
    let status = Command::new("node")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/page/sign-in.js"))
        .env("NODE_PATH", packages().join("node_modules"))
        .env("MAINSTAY", env!("CARGO_BIN_EXE_mainstay"))
        .status();
    assert!(status.unwrap().success());
}

fn on_new_cluster(script: &'static str) {
    if let Some(missing) = missing() {
        testutil::skip(&testutil::test_name(), testutil::Missing::Setup, missing);
        return;
    }
    node::inside(&testutil::test_name(), async move {
        node::load_image().await;
        let cluster = Cluster::start_with_tools(&[helm()]);
        let web = cluster.commit("web.yaml", WEB);
        cluster.wait_healthy(&web);
        // Chromium aborts its requests when the pod's interface gets its link-local address.
        until("no address is tentative", || {
            run(Command::new("ip").args(["address", "show", "tentative"]))
                .lines()
                .all(|line| !line.contains("LOWER_UP"))
                .then_some(())
        });
        drive(&cluster, script);
    });
}
