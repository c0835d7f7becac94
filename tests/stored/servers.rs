//! This build opens a server's directory of an earlier release: nothing is lost, and the server
//! works.
//!
//! An archive has the directory of a server (`server`), its repository (`repo.git`), and the
//! objects that kubectl listed (`objects.json`, `names.txt`). The release made it in `/tmp/st`, by
//! `mainstay init --source file:///tmp/st/repo.git --advertise 127.0.0.1:6443`. The namespace `own`
//! has the Secret `db` with `password: kept`.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, OnceLock},
    time::{SystemTime, UNIX_EPOCH},
};

use axum::http::Request;
use flate2::read::GzDecoder;
use kube::{
    Client, Config,
    config::{KubeConfigOptions, Kubeconfig},
};
use mainstay::{
    controllers::cluster::mirror_pod::PARTS,
    model::Timestamp,
    pki::KeyFiles,
    raft,
    raft::{RaftNode, StateMachine, TcpDial},
};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::promises::archives;

/// The path of the list for each kind in `names.txt`.
const PATHS: [(&str, &str); 8] = [
    ("configmap", "/api/v1/configmaps"),
    ("cronjob.batch", "/apis/batch/v1/cronjobs"),
    ("deployment.apps", "/apis/apps/v1/deployments"),
    ("pod", "/api/v1/pods"),
    ("replicaset.apps", "/apis/apps/v1/replicasets"),
    ("secret", "/api/v1/secrets"),
    ("service", "/api/v1/services"),
    ("statefulset.apps", "/apis/apps/v1/statefulsets"),
];

/// Fields that a later server must not change in an unchanged object.
const KEPT: [&str; 6] = [
    "/metadata/uid",
    "/metadata/creationTimestamp",
    "/data",
    "/spec/clusterIP",
    "/spec/ports",
    "/spec/template",
];

/// A copy of a stored directory; its server is stopped when this value is dropped.
pub(crate) struct Stored(tempfile::TempDir);

impl Stored {
    /// Unpacks an archive, and configures its server for the repository beside it and for free
    /// ports.
    fn unpack(archive: &[u8]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        tar::Archive::new(GzDecoder::new(archive)).unpack(dir.path()).unwrap();
        let stored = Self(dir);
        let config = stored.server().join("server.yaml");
        let repository = format!("file://{}", stored.0.path().join("repo.git").display());
        let text = fs::read_to_string(&config).unwrap();
        let text = text
            .replace("file:///tmp/st/repo.git", &repository)
            .replace("/tmp/st/server", stored.server().to_str().unwrap())
            .replace("listen: 0.0.0.0:6443", "listen: 127.0.0.1:0")
            .replace("metrics: 127.0.0.1:9345", "metrics: 127.0.0.1:0");
        fs::write(&config, text).unwrap();
        stored
    }

    fn server(&self) -> PathBuf {
        self.0.path().join("server")
    }

    /// The server's directory of the first release.
    pub(crate) fn first() -> Self {
        Self::unpack(include_bytes!("9a41561/server.tar.gz"))
    }

    /// Replaces the certificates by ones that are this many days old, as if the machine had been
    /// off.
    fn age(&self, days: i64) {
        let keys = KeyFiles::new(self.server().join("pki"));
        for name in ["server", "admin"] {
            issue(&keys, &keys, name, days);
        }
    }

    pub(crate) fn start(&self) -> Client {
        mainstay(&["server", "--detach"], &self.server());
        let bytes = fs::read(self.server().join("endpoints.json")).unwrap();
        let endpoints: Value = serde_json::from_slice(&bytes).unwrap();
        let kubeconfig = Kubeconfig::read_from(self.server().join("kubeconfig")).unwrap();
        let options = KubeConfigOptions::default();
        let config = Config::from_custom_kubeconfig(kubeconfig, &options);
        let mut config = block_on(config).unwrap();
        config.cluster_url = endpoints["api"].as_str().unwrap().parse().unwrap();
        let _entered = runtime().enter();
        Client::try_from(config).unwrap()
    }

    pub(crate) fn stop(&self) {
        mainstay(&["server", "stop"], &self.server());
    }
}

/// Renews a certificate with an issue date this many days ago.
pub(crate) fn issue(authority: &KeyFiles, keys: &KeyFiles, name: &str, days: i64) {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let then = Timestamp(i64::try_from(since).unwrap()).plus_seconds(-days * 86_400);
    let old = keys.issued(name).unwrap().certificate;
    let leaf = mainstay::pki::Leaf::of(&old).unwrap();
    keys.write_issued(name, &authority.ca().unwrap().issue(&leaf, then).unwrap()).unwrap();
}

impl Drop for Stored {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.server().join("server.log")).unwrap_or_default();
            eprintln!("the server said:\n{log}");
        }
        let program = env!("CARGO_BIN_EXE_mainstay");
        let mut stop = Command::new(program);
        // The server may have been stopped already.
        drop(stop.args(["server", "stop", "--dir"]).arg(self.server()).output());
    }
}

fn mainstay(args: &[&str], dir: &Path) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mainstay"));
    let output = command.args(args).arg("--dir").arg(dir).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "mainstay {args:?}: {errors}");
}

fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| Runtime::new().unwrap())
}

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    runtime().block_on(future)
}

pub(crate) fn ask(client: &Client, method: &str, path: &str, body: &Value) -> Value {
    let request = Request::builder().method(method).uri(path);
    let request = request.header("content-type", "application/json");
    let request = request.body(body.to_string().into_bytes()).unwrap();
    block_on(client.request(request)).unwrap_or_else(|e| panic!("{method} {path}: {e}"))
}

fn list(client: &Client, path: &str) -> Vec<Value> {
    let request = Request::get(path).body(Vec::new()).unwrap();
    let list: Value = block_on(client.request(request)).unwrap();
    list["items"].as_array().unwrap().clone()
}

/// Whether a pod only displays a component of mainstay. Its image names the version, so an upgrade
/// replaces it.
pub(crate) fn is_component_pod(name: &str) -> bool {
    PARTS.iter().any(|part| name.starts_with(&format!("{}-", part.name)))
}

/// Asserts that every stored object still exists, with the same content and address.
/// `folder` has the lists of the archive, and `list` returns the objects at a path.
pub(crate) fn holds_what_it_held(folder: &Path, list: impl Fn(&str) -> Vec<Value>) {
    let names = fs::read_to_string(folder.join("names.txt")).unwrap();
    let mut found = BTreeSet::new();
    let mut all = Vec::new();
    for (kind, path) in PATHS {
        for object in list(path) {
            found.insert(format!("{kind}/{}", object["metadata"]["name"].as_str().unwrap()));
            all.push(object);
        }
    }
    let kept =
        names.lines().filter(|name| !name.strip_prefix("pod/").is_some_and(is_component_pod));
    let lost: Vec<&str> = kept.filter(|name| !found.contains(*name)).collect();
    assert!(lost.is_empty(), "lost: {lost:?}");

    let then: Value =
        serde_json::from_slice(&fs::read(folder.join("objects.json")).unwrap()).unwrap();
    for old in then["items"].as_array().unwrap() {
        let uid = &old["metadata"]["uid"];
        let same = all.iter().find(|object| object["metadata"]["uid"] == *uid);
        let same = same.unwrap_or_else(|| panic!("{} is another object", old["metadata"]));
        for part in KEPT {
            assert_eq!(same.pointer(part), old.pointer(part), "{part} of {}", old["metadata"]);
        }
    }
}

#[test]
fn server_data_of_every_release_loads_and_accepts_writes() {
    for (release, archive) in archives("server.tar.gz") {
        eprintln!("-- {release}");
        opens_server(&Stored::unpack(&archive));
    }
}

fn opens_server(stored: &Stored) {
    // Longer than the lifetime of certificates.
    stored.age(365);
    let client = stored.start();
    holds_what_it_held(stored.0.path(), |path| list(&client, path));
    let secret = ask(&client, "GET", "/api/v1/namespaces/own/secrets/db", &Value::Null);
    assert_eq!(secret["data"]["password"], "a2VwdA==", "kept");

    let maps = "/api/v1/namespaces/own/configmaps";
    let new = json!({ "metadata": { "name": "later" }, "data": { "by": "this build" } });
    let uid = ask(&client, "POST", maps, &new)["metadata"]["uid"].clone();
    let old = "/api/v1/namespaces/own/secrets/db";
    let mut changed = secret;
    let before = changed["data"].clone();
    changed["metadata"]["labels"] = json!({ "seen": "again" });
    ask(&client, "PUT", old, &changed);
    stored.stop();
    for (name, expect) in
        [("", 0o700), ("log/log", 0o700), ("log/id", 0o600), ("server.log", 0o600)]
    {
        let mode = fs::metadata(stored.server().join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, expect, "{name:?} was open to everybody");
    }

    let client = stored.start();
    let later = ask(&client, "GET", &format!("{maps}/later"), &Value::Null);
    assert_eq!((&later["metadata"]["uid"], &later["data"]["by"]), (&uid, &"this build".into()));
    let old = ask(&client, "GET", old, &Value::Null);
    assert_eq!((&old["metadata"]["labels"]["seen"], &old["data"]), (&"again".into(), &before));
    holds_what_it_held(stored.0.path(), |path| list(&client, path));
    stored.stop();
}

/// A state machine without state, to create an empty log.
struct Nothing;

impl StateMachine for Nothing {
    type Response = ();

    fn apply(&mut self, _: u64, _: u64, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn snapshot(&self) -> Box<dyn FnOnce() -> Vec<u8> + Send> {
        Box::new(Vec::new)
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn digest(&self) -> u64 {
        0
    }
}

/// A first start that is interrupted after the log was created, but before its first entries. The
/// first release never wrote these entries: Services got no address then, and nodes no range.
#[test]
fn interrupted_first_start_resumes() {
    let stored = Stored::first();
    let log = stored.server().join("log");
    fs::remove_dir_all(&log).unwrap();
    block_on(async {
        let config = raft::Config::new(&log, "127.0.0.1:6443");
        let node = RaftNode::start(config, Nothing, Arc::new(TcpDial)).await.unwrap();
        node.init_single().await.unwrap();
        node.shutdown().await.unwrap();
    });
    let client = stored.start();
    let path = "/api/v1/services";
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    let web = loop {
        let all = list(&client, path);
        if let Some(web) = all.into_iter().find(|service| service["metadata"]["name"] == "web") {
            break web;
        }
        assert!(std::time::Instant::now() < deadline, "the commit is not admitted");
        std::thread::sleep(std::time::Duration::from_millis(50));
    };
    let address = web["spec"]["clusterIP"].as_str().unwrap();
    assert!(address.starts_with("10."), "{web:#}");
    stored.stop();
}
