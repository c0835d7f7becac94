//! An upgrade while the cluster works: three servers and two agents of an earlier release are
//! replaced by this build, one after the other, under writes. No container restarts, no Job runs
//! again, no acknowledged write is lost, and no server stops because its State differs.
//!
//! The program of the earlier release is not in this repository: `MAINSTAY_EARLIER` names it.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use mainstay::state::LOG_VERSION;
use serde_json::{Value, json};

use super::{
    record::get,
    world::{CALM, DISK_OF_OTHERS, IMAGE, NAMESPACE, World, deployment, service, until},
};

/// The path of the earlier program.
const EARLIER: &str = "MAINSTAY_EARLIER";

/// Longest time without an acknowledged write: a leader that stops hands the lead over, and an
/// election with [`CALM`] settings takes some seconds.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// The node port of the Service that answers all the while.
const PORT: u16 = 30080;

/// Installs the program of another release on a node, or this build.
fn install(w: &World, node: u8, program: Option<&Path>) {
    let mut programs = w.programs.lock().unwrap();
    match program {
        Some(program) => drop(programs.insert(node, program.to_owned())),
        None => drop(programs.remove(&node)),
    }
}

/// A cluster of the earlier release: a server on each of the nodes 1 to 3, an agent on 2 and 3.
fn earlier(w: &World, program: &Path) {
    for node in 1..=3 {
        install(w, node, Some(program));
    }
    if w.ok(1, &["token", "create", "-h"]).contains("--for") {
        w.servers(3, CALM);
        return w.agents(&[2, 3]);
    }
    // In the first release, one token was good for nodes and servers.
    w.servers(1, CALM);
    let (server, token, hash) = w.join_parts();
    let join = |node: u8, verb: &str, dir: &Path, more: &[&str]| {
        let args = [verb, "join", &server, "--token", &token, "--ca-hash", &hash];
        w.ok(node, &[&args[..], &["--dir", dir.to_str().unwrap(), "--detach"], more].concat());
    };
    let config = w.path("server.yaml");
    for node in [2, 3] {
        let address = format!("{}:6443", World::address(node));
        let more = ["--advertise", &address, "--config", config.to_str().unwrap()];
        join(node, "server", &w.server_dir(node), &more);
    }
    for node in [2, 3] {
        join(node, "agent", &w.agent_dir(node), &["--address", &World::address(node)]);
    }
}

fn job(name: &str, spec: &Value) -> String {
    let container = json!({"name": "c", "image": IMAGE, "imagePullPolicy": "Never",
        "args": ["exit", "0"]});
    let mut value = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "namespace": "shop"},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}},
    });
    value["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    value.to_string()
}

fn config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"by": name}})
}

/// A namespace in which writes create no commits: they only go to the log.
const LAB: &str = r#"{"apiVersion": "v1", "kind": "Namespace",
    "metadata": {"name": "lab", "annotations": {"mainstay.io/writes": "direct"}}}"#;

const MAPS: &str = "/api/v1/namespaces/lab/configmaps";

/// What happened while the machines were replaced.
#[derive(Debug, Default)]
struct Traffic {
    /// The ConfigMaps whose creation a server acknowledged.
    written: BTreeSet<String>,
    /// The longest time between two acknowledged writes.
    pause: Duration,
    /// Requests to the Service that got no response.
    unanswered: u32,
    answered: u32,
}

/// Writes through one server after the other, and asks the Service, until `stop`.
fn traffic(w: &World, stop: &AtomicBool) -> Traffic {
    let mut seen = Traffic::default();
    let mut last = Instant::now();
    let keys = w.server_dir(1).join("pki");
    let file = |name: &str| keys.join(name).display().to_string();
    let (certificate, key) = (file("admin.crt"), file("admin.key"));
    for n in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let name = format!("n{n}");
        let body = config_map(&name).to_string();
        // A write without a response is repeated through the next server: it may have been done.
        let written = (0..9).any(|attempt| {
            let server = World::address([1, 2, 3][(n + attempt) % 3]);
            let url = format!("https://{server}:6443{MAPS}");
            let args = ["--max-time", "5", "--cert", &certificate, "--key", &key];
            let json = ["-H", "content-type: application/json", "-d", &body, &url];
            matches!(w.curl(1, &[&args[..], &json].concat()).0, 201 | 409)
        });
        if written {
            seen.written.insert(name);
            seen.pause = seen.pause.max(last.elapsed());
            last = Instant::now();
        }
        match w.get(2, &format!("http://127.0.0.1:{PORT}/env")) {
            Some(_) => seen.answered += 1,
            None => seen.unanswered += 1,
        }
    }
    seen
}

/// The uid of each pod and Job, and the ids of the containers: all of them stay.
fn identities(w: &World) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for path in ["/api/v1/pods", "/apis/batch/v1/jobs"] {
        let list = get(w, &w.server_dir(1), path);
        for object in list["items"].as_array().unwrap() {
            let meta = &object["metadata"];
            // Pods that show parts of mainstay come and go with their servers.
            if meta["namespace"] == "shop" {
                all.insert(format!("{path}/{}", meta["name"]), meta["uid"].to_string());
            }
        }
    }
    for (node, container) in w.ids(&[2, 3], "shop/") {
        let state = if container.running { "runs" } else { "ended" };
        let name = format!("{node} {} {}", container.pod, container.name);
        all.insert(name, format!("{} {state} since {}", container.id, container.started));
    }
    all
}

/// Replaces the program of one server, and waits until it has every commit.
fn replace_server(w: &World, node: u8, program: Option<&Path>, commit: &str) {
    w.stop_server(node);
    install(w, node, program);
    w.start_server(node);
    w.healthy(node, commit);
}

/// Replaces the program of one agent by this build.
fn replace_agent(w: &World, node: u8) {
    w.stop_agent(node);
    let config = w.agent_dir(node).join("agent.yaml");
    let text = fs::read_to_string(&config).unwrap();
    if !text.contains("eviction:") {
        fs::write(&config, format!("{text}\n{DISK_OF_OTHERS}")).unwrap();
    }
    let program = w.installed(node);
    install(w, node, None);
    w.start_agent(node);
    install(w, node, program.as_deref());
}

fn log(w: &World, node: u8) -> String {
    fs::read_to_string(w.server_dir(node).join("server.log")).unwrap()
}

#[test]
fn machines_are_replaced_one_after_the_other_while_the_cluster_works() {
    let test = "machines_are_replaced_one_after_the_other_while_the_cluster_works";
    let Some(program) = env::var_os(EARLIER).map(PathBuf::from) else {
        return testutil::skip(
            test,
            testutil::Missing::Optional,
            format!("{EARLIER} names no program of an earlier release"),
        );
    };
    let Some(w) = World::up(test, 3) else { return };
    earlier(&w, &program);
    let (web, svc) = (deployment("web", 2, "1"), service("web", PORT));
    let (kept, gone) =
        (job("kept", &json!({})), job("gone", &json!({"ttlSecondsAfterFinished": 0})));
    let files =
        [("ns.yaml", NAMESPACE), ("lab.yaml", LAB), ("web.yaml", &*web), ("svc.yaml", &*svc)];
    let jobs = [("kept.yaml", &*kept), ("gone.yaml", &*gone)];
    let mut commit = w.push(&[&files[..], &jobs].concat(), "A web server and two Jobs");
    w.healthy(1, &commit);
    until("the Job with a lifetime is gone", || {
        let jobs = get(&w, &w.server_dir(1), "/apis/batch/v1/namespaces/shop/jobs");
        (jobs["items"].as_array()?.len() == 1).then_some(())
    });
    until("its pod is gone", || w.ids(&[2, 3], "shop/gone").is_empty().then_some(()));
    until("the Service answers", || w.get(2, &format!("http://127.0.0.1:{PORT}/env")));
    let before = identities(&w);

    let stop = AtomicBool::new(false);
    let seen = thread::scope(|scope| {
        let traffic = scope.spawn(|| traffic(&w, &stop));
        // A panic in this thread must end the other one, too.
        let stopped = Stop(&stop);
        let leader = w.some_leader();
        let mut order: Vec<u8> = (1..=3).filter(|node| *node != leader).collect();
        order.push(leader);
        replace_agent(&w, 3);
        // Downgrading is possible while a server of the earlier release is a member.
        replace_server(&w, order[0], None, &commit);
        replace_server(&w, order[0], Some(&program), &commit);
        for (n, node) in order.into_iter().enumerate() {
            replace_server(&w, node, None, &commit);
            let (path, map) = (format!("c{n}.yaml"), namespaced(&format!("git{n}")));
            commit = w.push(&[(&path, &map)], "Another one");
            w.healthy(node, &commit);
        }
        replace_agent(&w, 2);
        commit = w.push(&[("last.yaml", &namespaced("last"))], "The last one");
        w.healthy(1, &commit);
        let newest = format!("format={LOG_VERSION}");
        until("the servers write the newest format", || {
            (1..=3).all(|node| log(&w, node).contains(&newest)).then_some(())
        });
        commit = w.push(&[("newest.yaml", &namespaced("newest"))], "In the newest format");
        w.healthy(1, &commit);
        drop(stopped);
        traffic.join().unwrap()
    });

    eprintln!("{} writes, the longest pause {:?}", seen.written.len(), seen.pause);
    assert!(seen.pause < PAUSE_MAX, "{:?}", seen.pause);
    assert!(seen.answered > 0 && seen.unanswered == 0, "{} {}", seen.answered, seen.unanswered);
    for node in 1..=3 {
        let list = get_at(&w, node, MAPS);
        let names = list["items"].as_array().unwrap().iter();
        let names: BTreeSet<&str> = names.filter_map(|o| o["metadata"]["name"].as_str()).collect();
        let lost: Vec<&String> = seen.written.iter().filter(|n| !names.contains(&***n)).collect();
        assert!(lost.is_empty(), "server {node} lost {lost:?}");
        let log = log(&w, node);
        for word in ["state differs", "panicked"] {
            assert!(!log.contains(word), "server {node}: {word}");
        }
    }
    assert_eq!(identities(&w), before, "nothing restarted, and no Job ran again");
}

/// Ends the traffic when it is dropped.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn namespaced(name: &str) -> String {
    let mut value = config_map(name);
    value["metadata"]["namespace"] = "shop".into();
    value.to_string()
}

/// The response of the server on this node to the administrator of server 1.
fn get_at(w: &World, node: u8, path: &str) -> Value {
    let file = |name: &str| w.server_dir(1).join("pki").join(name).display().to_string();
    let url = format!("https://{}:6443{path}", World::address(node));
    let (code, body) =
        w.curl(node, &["--cert", &file("admin.crt"), "--key", &file("admin.key"), &url]);
    assert_eq!(code, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}
