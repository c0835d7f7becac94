//! An upgrade in place: the machine has the directories of an earlier release, and the containers
//! of its agent still run. No container is created again, every object is the same, and the next
//! commit runs.
//!
//! An archive has the directories, their old path (`then/folder`), the objects that kubectl listed
//! (`then/objects.json`), and request bodies that create Docker's network and containers again.

use std::{collections::BTreeMap, fs, path::Path, process::Command};

use flate2::read::GzDecoder;
use mainstay::{agent::runtime::pause_image, pki::KeyFiles};
use serde_json::Value;

use super::{
    promises::{archives, release},
    record,
    servers::{holds_what_it_held, is_component_pod, issue},
    world::{Container, World, deployment, run, until},
};
use crate::cluster::replication::store;

/// Fields that a later release must not change in an unchanged object.
const KEPT: [&str; 7] = [
    "/metadata/uid",
    "/metadata/creationTimestamp",
    "/data",
    "/spec/clusterIP",
    "/spec/nodeName",
    "/spec/podCIDR",
    "/status/podIP",
];

/// A machine of an earlier release.
pub(crate) struct Machine {
    pub(crate) world: World,
    /// The path of the machine's directories when they were stored.
    folder: String,
    objects: Vec<Value>,
}

impl Machine {
    pub(crate) fn unpack(test: &str, archive: &[u8]) -> Option<Self> {
        let world = World::up(test, 1)?;
        fs::remove_dir_all(world.path("repo.git")).unwrap();
        tar::Archive::new(GzDecoder::new(archive)).unpack(world.path("")).unwrap();
        let folder = fs::read_to_string(world.path("then/folder")).unwrap();
        let mut list = read(&world.path("then/objects.json"), &BTreeMap::new());
        let objects = list["items"].as_array_mut().unwrap().split_off(0);
        let node = objects.iter().find(|object| object["kind"] == "Node").unwrap();
        run(world.inside(1, &["hostname", node["metadata"]["name"].as_str().unwrap()]));
        Some(Self { world, folder, objects })
    }

    /// The path of the directories now.
    fn here(&self) -> String {
        self.world.path("").to_str().unwrap().trim_end_matches('/').to_owned()
    }

    /// Starts the stored containers, and this build as their server and agent; returns the ids of
    /// the containers by name.
    pub(crate) fn start(&self) -> BTreeMap<String, String> {
        let w = &self.world;
        let config = w.server_dir(1).join("server.yaml");
        let text = fs::read_to_string(&config).unwrap();
        fs::write(&config, text.replace(&self.folder, &self.here())).unwrap();
        let authority = KeyFiles::new(w.server_dir(1).join("pki"));
        issue(&authority, &authority, "server", 1);
        issue(&authority, &authority, "admin", 1);
        issue(&authority, &KeyFiles::new(w.agent_dir(1).join("pki")), "node", 1);

        let ids = self.run_containers();
        w.start_server(1);
        w.start_agent(1);
        ids
    }

    /// Creates and starts the stored containers; returns their ids by name.
    fn run_containers(&self) -> BTreeMap<String, String> {
        let w = &self.world;
        let sandbox = w.path("sandbox.tar");
        fs::write(&sandbox, pause_image::sandbox().unwrap()).unwrap();
        run(w.harness(&["docker", "1", "load", "-q", "-i", sandbox.to_str().unwrap()]));
        run(w.harness(&["docker", "1", "tag", pause_image::SANDBOX, pause_image::OLD_SANDBOX]));
        let mut moved = BTreeMap::from([(self.folder.clone(), self.here())]);
        // The first release had its pods in a network of Docker.
        if w.path("then/network.json").exists() {
            let network = read(&w.path("then/network.json"), &moved);
            self.docker("/networks/create", &network);
        }
        let mut ids = BTreeMap::new();
        // Sandboxes come first, as the other containers refer to them by id.
        for at in 0.. {
            let all = read(&w.path("then/containers.json"), &moved);
            let Some(container) = all.get(at) else { return ids };
            for mount in container["body"]["HostConfig"]["Mounts"].as_array().into_iter().flatten()
            {
                let source = mount["Source"].as_str().unwrap();
                if !Path::new(source).exists() {
                    run(w.inside(1, &["mkdir", "-p", source]));
                }
            }
            let name = container["name"].as_str().unwrap();
            let made = self.docker(&format!("/containers/create?name={name}"), &container["body"]);
            let id = made["Id"].as_str().unwrap();
            self.docker(&format!("/containers/{id}/start"), &Value::Null);
            moved.insert(container["id"].as_str().unwrap().to_owned(), id.to_owned());
            ids.insert(name.to_owned(), id.to_owned());
        }
        unreachable!("the list ends")
    }

    fn docker(&self, path: &str, body: &Value) -> Value {
        let socket = run(self.world.harness(&["sock", "1"]));
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--unix-socket", socket.trim()]);
        curl.args(["-H", "content-type: application/json", "-d", &body.to_string()]);
        let answer = run(curl.arg(format!("http://docker{path}")));
        serde_json::from_str(&answer).unwrap_or_default()
    }

    /// Asserts that every stored object still exists, and that pods are ready again.
    pub(crate) fn holds_what_it_held(&self, server: &Path) {
        for old in &self.objects {
            let name = old["metadata"]["name"].as_str().unwrap();
            // The record of a canary changes with each observation; `features` checks its effect.
            if old["kind"] == "Pod" && is_component_pod(name) || name.starts_with("canary-release-")
            {
                continue;
            }
            let path = path_of(old);
            let same = |now: &Value| {
                KEPT.iter().find(|part| now.pointer(part) != old.pointer(part)).copied()
            };
            let now = record::get(&self.world, server, &path);
            assert_eq!(same(&now), None, "of {path}: {now:#}");
            if old["kind"] == "Pod" {
                until("the pod is ready", || {
                    let now = record::get(&self.world, server, &path);
                    let conditions = now["status"]["conditions"].as_array()?;
                    let ready = conditions.iter().find(|c| c["type"] == "Ready")?;
                    (ready["status"] == "True").then_some(())
                });
            }
        }
    }

    /// Asserts that every stored container still runs, and that all others belong to the pod `new`.
    fn runs_what_ran(&self, ids: &BTreeMap<String, String>, new: &str) {
        let (old, other): (Vec<_>, Vec<_>) = (self.world.containers(1).into_iter())
            .partition(|container| ids.values().any(|id| *id == container.id));
        assert!(old.iter().all(|container| container.running), "{old:#?}");
        assert_eq!(old.len(), ids.len(), "some were made anew: {other:#?}");
        assert!(other.iter().all(|container| container.pod.starts_with(new)), "{other:#?}");
    }
}

/// Reads a file of the archive, with the texts of `moved` replaced.
fn read(path: &Path, moved: &BTreeMap<String, String>) -> Value {
    let text = fs::read_to_string(path).unwrap();
    let text = moved.iter().fold(text, |text, (from, to)| text.replace(from, to));
    serde_json::from_str(&text).unwrap()
}

fn path_of(object: &Value) -> String {
    let version = object["apiVersion"].as_str().unwrap();
    let group = if version.contains('/') { "apis" } else { "api" };
    let plural = format!("{}s", object["kind"].as_str().unwrap().to_lowercase());
    let name = object["metadata"]["name"].as_str().unwrap();
    match object["metadata"]["namespace"].as_str() {
        Some(namespace) => format!("/{group}/{version}/namespaces/{namespace}/{plural}/{name}"),
        None => format!("/{group}/{version}/{plural}/{name}"),
    }
}

/// Starts this build on the stored directories of a server and an agent.
fn opens_node(test: &str, archive: &[u8]) {
    let Some(machine) = Machine::unpack(test, archive) else { return };
    let w = &machine.world;
    let ids = machine.start();
    machine.holds_what_it_held(&w.server_dir(1));

    run(w.git(&["pull", "-q", "origin", "main"]));
    let commit = w.push(&[("more.yaml", &deployment("more", 1, "1"))], "Another one");
    w.healthy(1, &commit);
    machine.runs_what_ran(&ids, "shop/more");
}

/// Starts this build on the stored directory of a cluster of `mainstay dev`.
fn opens_dev(test: &str, archive: &[u8]) {
    let Some(machine) = Machine::unpack(test, archive) else { return };
    let w = &machine.world;
    let dir = w.path("dev");
    let dir = dir.to_str().unwrap();
    let keys = KeyFiles::new(w.path("dev/pki"));
    for name in ["server", "admin", "node"] {
        issue(&keys, &keys, name, 1);
    }

    let ids = machine.run_containers();
    w.ok(1, &["dev", "--dir", dir, "--detach"]);
    machine.holds_what_it_held(Path::new(dir));

    run(w.git(&["remote", "set-url", "origin", &format!("{dir}/repo.git")]));
    run(w.git(&["pull", "-q", "origin", "main"]));
    let commit = w.push(&[("more.yaml", &deployment("more", 1, "1"))], "Another one");
    w.ok(1, &["wait", "--commit", &commit, "--timeout", "120s", "--dir", dir]);
    machine.runs_what_ran(&ids, "shop/more");
    w.ok(1, &["dev", "stop", "--dir", dir, "--clean"]);
}

#[test]
fn an_upgraded_node_keeps_its_containers_and_its_server_every_object() {
    let test = "an_upgraded_node_keeps_its_containers_and_its_server_every_object";
    for (release, archive) in archives("node.tar.gz") {
        eprintln!("-- {release}");
        opens_node(test, &archive);
    }
}

#[test]
fn single_machine_cluster_keeps_working_after_upgrade() {
    let test = "single_machine_cluster_keeps_working_after_upgrade";
    for (release, archive) in archives("dev.tar.gz") {
        eprintln!("-- {release}");
        opens_dev(test, &archive);
    }
}

/// The archive has the directory of `mainstay dev` with a StatefulSet whose volume holds a file,
/// and the lists of a server's archive. Its containers are gone, as after a reboot.
#[test]
fn an_upgraded_cluster_keeps_the_data_of_its_volumes() {
    let Some(w) = World::up("an_upgraded_cluster_keeps_the_data_of_its_volumes", 1) else { return };
    let archive = include_bytes!("d5b4832/dev-volume.tar.gz");
    tar::Archive::new(GzDecoder::new(&archive[..])).unpack(w.path("")).unwrap();
    run(w.inside(1, &["hostname", "sw-n1"]));
    // The stored pods have no arguments, and this program needs none to keep running.
    w.load_program(store::SOURCE, "held/web:1");
    let server = w.path("server");
    let dir = server.to_str().unwrap();
    w.ok(1, &["dev", "--dir", dir, "--detach"]);
    let list = |path: &str| record::get(&w, &server, path)["items"].as_array().unwrap().clone();
    until("the pods that show the parts of mainstay are back", || {
        let pods = list("/api/v1/namespaces/kube-system/pods");
        (pods.len() >= 6).then_some(())
    });
    holds_what_it_held(&w.path(""), list);

    // A container that has not started yet may be replaced.
    let is_db = |one: &Container| one.pod == "default/db-0" && one.name == "db" && one.running;
    let db = until("the database runs", || w.containers(1).into_iter().find(is_db));
    let format = r#"{{range .Mounts}}{{if eq .Destination "/data"}}{{.Source}}{{end}}{{end}}"#;
    let volume = run(w.harness(&["docker", "1", "inspect", "-f", format, &db.id]));
    let row = run(w.inside(1, &["cat", &format!("{}/row", volume.trim())]));
    assert_eq!(row.trim(), "kept");

    run(w.git(&["remote", "set-url", "origin", &format!("{dir}/repo.git")]));
    run(w.git(&["pull", "-q", "origin", "main"]));
    let map = r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "later"}}"#;
    w.push(&[("later.yaml", map)], "Another one");
    until("the commit is applied", || {
        let maps = list("/api/v1/namespaces/default/configmaps");
        maps.iter().any(|map| map["metadata"]["name"] == "later").then_some(())
    });
    w.ok(1, &["dev", "stop", "--dir", dir, "--clean"]);
}

/// Records an archive of this build; with `RELEASE` the archive is saved.
fn stores(test: &str, file: &str, record: fn(&World) -> Vec<u8>) -> Option<Vec<u8>> {
    let world = World::up(test, 1)?;
    let archive = record(&world);
    if let Some(folder) = release() {
        fs::write(folder.join(file), &archive).unwrap();
    }
    Some(archive)
}

#[test]
fn node_data_written_by_this_version_can_be_loaded() {
    let test = "node_data_written_by_this_version_can_be_loaded";
    let Some(archive) = stores(test, "node.tar.gz", record::node) else { return };
    opens_node(test, &archive);
}

#[test]
fn single_machine_cluster_data_written_by_this_version_can_be_loaded() {
    let test = "single_machine_cluster_data_written_by_this_version_can_be_loaded";
    let Some(archive) = stores(test, "dev.tar.gz", record::dev) else { return };
    opens_dev(test, &archive);
}
