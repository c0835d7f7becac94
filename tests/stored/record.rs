//! Records the state that a release leaves on a machine: directories, a list of its objects, and
//! request bodies that create its Docker network and containers again.

use std::{fs, path::Path};

use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};

use super::world::{CALM, IMAGE, NAMESPACE, World, run, service, until};

/// The paths of the recorded lists: all kinds whose objects keep their identity.
const LISTED: [&str; 9] = [
    "/api/v1/pods",
    "/api/v1/services",
    "/api/v1/configmaps",
    "/api/v1/secrets",
    "/api/v1/nodes",
    "/api/v1/namespaces",
    "/api/v1/serviceaccounts",
    "/apis/apps/v1/deployments",
    "/apis/apps/v1/replicasets",
];

/// Fields that Docker sets itself, and that differ from machine to machine.
const OF_DOCKER: [&str; 7] = [
    "CgroupnsMode",
    "Runtime",
    "MaskedPaths",
    "ReadonlyPaths",
    "ConsoleSize",
    "ShmSize",
    "CgroupParent",
];

/// The manifests of the recorded cluster: two pods with two containers, an environment and volumes.
fn files() -> Vec<(&'static str, String)> {
    let greeting = json!({"configMapKeyRef": {"name": "page", "key": "greeting"}});
    let web = json!({
        "name": "web", "image": IMAGE, "imagePullPolicy": "Never", "args": ["serve", "8080"],
        "env": [{"name": "GREETING", "valueFrom": greeting}],
        "ports": [{"name": "http", "containerPort": 8080}],
        "resources": {"requests": {"cpu": "10m"}, "limits": {"memory": "64Mi"}},
        "readinessProbe": {"httpGet": {"path": "/live", "port": "http"}, "periodSeconds": 1},
        "volumeMounts": [{"name": "page", "mountPath": "/etc/page"},
            {"name": "tmp", "mountPath": "/data"}],
    });
    let side = json!({"name": "side", "image": IMAGE, "imagePullPolicy": "Never",
        "args": ["serve", "8081"]});
    let spec = json!({
        "terminationGracePeriodSeconds": 2, "containers": [web, side],
        "volumes": [{"name": "page", "configMap": {"name": "page"}},
            {"name": "tmp", "emptyDir": {}}],
    });
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"replicas": 2, "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": spec}},
    });
    let page = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "page", "namespace": "shop"}, "data": {"greeting": "hello"}});
    vec![
        ("ns.yaml", NAMESPACE.to_owned()),
        ("web.yaml", deployment.to_string()),
        ("page.yaml", page.to_string()),
        ("svc.yaml", service("web", 30080)),
    ]
}

/// Runs a server and an agent, and archives their directories.
pub(crate) fn node(w: &World) -> Vec<u8> {
    w.servers(1, CALM);
    w.agents(&[1]);
    let files = files();
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (*name, &**text)).collect();
    let commit = w.push(&files, "A web server");
    w.healthy(1, &commit);
    until("the status branch", || w.status_file(&format!("commits/{commit}.yaml")));
    stop_and_pack(w)
}

/// Stops the server and the agent of node 1, and archives their directories.
pub(crate) fn stop_and_pack(w: &World) -> Vec<u8> {
    list(w, &w.server_dir(1));
    w.stop_agent(1);
    w.stop_server(1);
    pack(w, &["s1", "a1", "repo.git", "then"])
}

/// Runs a cluster with `mainstay dev`, and archives its directory.
pub(crate) fn dev(w: &World) -> Vec<u8> {
    let dir = w.path("dev");
    let dir = dir.to_str().unwrap();
    w.ok(1, &["dev", "--dir", dir, "--detach"]);
    run(w.git(&["remote", "set-url", "origin", &format!("{dir}/repo.git")]));
    let files = files();
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (*name, &**text)).collect();
    let commit = w.push(&files, "A web server");
    w.ok(1, &["wait", "--commit", &commit, "--timeout", "120s", "--dir", dir]);
    list(w, Path::new(dir));
    w.ok(1, &["dev", "stop", "--dir", dir]);
    // The hook names the program, and an archive must not depend on where it was built.
    let hook = w.path("dev/repo.git/hooks/pre-receive");
    let script = fs::read_to_string(&hook).unwrap();
    fs::write(hook, script.replace(env!("CARGO_BIN_EXE_mainstay"), "/usr/bin/mainstay")).unwrap();
    pack(w, &["dev", "then"])
}

/// Records the objects and the containers while they run.
fn list(w: &World, server: &Path) {
    let then = w.path("then");
    fs::create_dir_all(&then).unwrap();
    let here = w.path("").to_str().unwrap().trim_end_matches('/').to_owned();
    fs::write(then.join("folder"), here).unwrap();
    let mut objects = Vec::new();
    for path in LISTED {
        let mut list = get(w, server, path);
        let kind = list["kind"].as_str().unwrap().trim_end_matches("List").to_owned();
        for mut object in list["items"].as_array_mut().unwrap().split_off(0) {
            (object["kind"], object["apiVersion"]) = (json!(kind), list["apiVersion"].clone());
            objects.push(object);
        }
    }
    write(&then.join("objects.json"), &json!({"items": objects}));

    let inspected = |what: &[&str]| -> Vec<Value> {
        serde_json::from_str(&run(w.harness(&[&["docker", "1"], what].concat()))).unwrap()
    };
    let ids = run(w.harness(&["docker", "1", "ps", "-aq", "--no-trunc"]));
    let ids: Vec<&str> = ids.lines().collect();
    let mut containers = inspected(&[&["inspect"], &ids[..]].concat());
    containers.sort_by_key(is_joined);
    let containers: Vec<Value> = containers.into_iter().map(container).collect();
    write(&then.join("containers.json"), &containers);
}

/// The response of the server with this directory to its administrator.
pub(crate) fn get(w: &World, server: &Path, path: &str) -> Value {
    let file = |name: &str| server.join("pki").join(name).display().to_string();
    let url = format!("https://{}:6443{path}", World::address(1));
    let (code, body) =
        w.curl(1, &["--cert", &file("admin.crt"), "--key", &file("admin.key"), &url]);
    assert_eq!(code, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

fn write(path: &Path, value: &impl serde::Serialize) {
    fs::write(path, serde_json::to_string_pretty(value).unwrap()).unwrap();
}

/// Whether a container shares the network of a sandbox.
fn is_joined(seen: &Value) -> bool {
    seen["HostConfig"]["NetworkMode"].as_str().unwrap().starts_with("container:")
}

/// The request body that creates an inspected container again.
fn container(mut seen: Value) -> Value {
    let is_joined = is_joined(&seen);
    let (mut body, mut host) = (lean(seen["Config"].take()), lean(seen["HostConfig"].take()));
    host.as_object_mut().unwrap().retain(|name, _| !OF_DOCKER.contains(&name.as_str()));
    if is_joined {
        // The container shares the host name of the sandbox that it joins.
        body.as_object_mut().unwrap().remove("Hostname");
    }
    body["HostConfig"] = host;
    let name = seen["Name"].as_str().unwrap().trim_start_matches('/');
    json!({"id": seen["Id"], "name": name, "body": body})
}

/// Removes empty values, and fields with their default.
fn lean(value: Value) -> Value {
    let Value::Object(fields) = value else { return value };
    let says = |value: &Value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(all) => !all.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        Value::Bool(true) => true,
    };
    let lean = fields.into_iter().map(|(name, value)| (name, lean(value)));
    lean.filter(|(_, value)| says(value)).collect()
}

fn pack(w: &World, folders: &[&str]) -> Vec<u8> {
    for log in ["s1/server.log", "a1/agent.log", "dev/dev.log"] {
        let _absent = fs::remove_file(w.path(log));
    }
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::best()));
    tar.follow_symlinks(false);
    for folder in folders {
        tar.append_dir_all(folder, w.path(folder)).unwrap();
    }
    tar.into_inner().unwrap().finish().unwrap()
}
