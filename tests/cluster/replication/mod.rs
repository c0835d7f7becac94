//! Replicated Services, with an application that knows nothing of replication.

mod faults;
mod operations;
pub(crate) mod store;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    thread,
    time::Duration,
};

use mainstay::replication::{GroupStatus, Phase};
use serde_json::{Value, json};

use self::store::{Connection, Response};
use super::{
    look::{self, Pod},
    world::{CALM, NAMESPACE, World, run, until},
};

const NODE_PORT: u16 = 30_080;
const SNAPSHOTS: Option<&str> = Some("snapshot-path=/state");

/// A server on node 1, and the store `kv` on some nodes.
struct Cluster {
    w: World,
    nodes: Vec<u8>,
}

impl Cluster {
    fn up(nodes: &[u8]) -> Option<Self> {
        Self::up_with(nodes, BTreeMap::new())
    }

    /// As [`up`](Self::up), with the program of another release on some nodes.
    fn up_with(nodes: &[u8], programs: BTreeMap<u8, PathBuf>) -> Option<Self> {
        let w = World::up(&testutil::test_name(), *nodes.last()?)?;
        *w.programs.lock().unwrap() = programs;
        w.load_program(store::SOURCE, store::IMAGE);
        w.servers(1, CALM);
        w.agents(nodes);
        Some(Self { w, nodes: nodes.to_vec() })
    }

    fn push(&self, workload: &Value, settings: Option<&str>) -> String {
        let (workload, service) =
            (format!("{workload:#}"), format!("{:#}", store::service("kv", NODE_PORT, settings)));
        self.w.push(
            &[("ns.yaml", NAMESPACE), ("kv.yaml", &workload), ("service.yaml", &service)],
            "kv",
        )
    }

    fn deploy(&self, replicas: u32, settings: Option<&str>) {
        self.w.settled(1, &self.push(&store::deployment("kv", replicas), settings));
    }

    fn mainstay(&self, line: &str) -> Result<String, String> {
        let line = format!("{line} --dir {}", self.w.server_dir(1).display());
        let output = self.w.mainstay(1, &Vec::from_iter(line.split(' ')));
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn members(&self) -> Vec<GroupStatus> {
        serde_json::from_str(&self.mainstay("replication status -o json").unwrap()).unwrap()
    }

    fn leader(&self) -> u8 {
        let name = until("a leader", || self.members().into_iter().find_map(|one| one.leader));
        *self.nodes.iter().find(|node| self.w.host(**node) == name).unwrap()
    }

    fn pods(&self) -> Vec<Pod> {
        look::pods(&self.w, &self.nodes, "shop/kv-")
    }

    fn kill(&self, pod: &Pod) {
        run(self.w.harness(&["docker", &pod.node.to_string(), "kill", pod.id("store")]));
    }

    fn fault(&self, what: &str, node: u8) {
        run(self.w.harness(&[what, &node.to_string()]));
    }

    /// Waits until this many replicas serve, and each node with one is a voter and no other.
    fn until_in_sync(&self, replicas: usize) {
        until("the replicas are in sync", || {
            let all = self.members();
            let phases =
                Vec::from_iter(all.iter().flat_map(|one| &one.replicas).map(|pod| pod.phase));
            let nodes = replicas.min(self.nodes.len());
            (phases == vec![Phase::InSync; replicas]
                && all.iter().all(|one| one.voters.len() == nodes))
            .then_some(())
        });
    }

    /// A request from the first node.
    fn send_to(&self, address: &str, line: &str, headers: &str, body: &str) -> Option<Response> {
        let sending = || {
            self.w.enter(Some(self.nodes[0]));
            Connection::open(address.parse().unwrap(), Duration::from_secs(20))?
                .send(line, headers, body)
        };
        thread::scope(|threads| threads.spawn(sending).join().unwrap().ok())
    }

    /// A request to the Service, which is repeated until there is a response.
    fn send(&self, line: &str, headers: &str, body: &str) -> Response {
        until(line, || {
            self.send_to(
                &format!("{}:{NODE_PORT}", World::address(self.nodes[0])),
                line,
                headers,
                body,
            )
        })
    }

    /// A request to the application itself, from inside its pod.
    fn inside(&self, pod: &Pod, method: &str, path: &str) -> String {
        let network = format!("--net=/proc/{}/ns/net", pod.running["sandbox"].pid);
        let curl = [
            "nsenter",
            &network,
            "curl",
            "-sm5",
            "-X",
            method,
            &format!("http://127.0.0.1:8080{path}"),
        ];
        String::from_utf8(self.w.inside(pod.node, &curl).output().unwrap().stdout).unwrap()
    }

    /// Waits until all pods have applied the same changes in the same order, and this many.
    fn until_equal(&self, changes: u64) {
        until(&format!("all pods have the same {changes} changes"), || {
            let digests = BTreeSet::from_iter(
                self.pods().iter().map(|pod| self.inside(pod, "GET", "/digest")),
            );
            (digests.len() == 1 && digests.first()?.starts_with(&format!("{changes} ")))
                .then_some(())
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            for line in ["replication status", "why deployment/kv -n shop"] {
                eprintln!("{}", self.mainstay(line).unwrap_or_else(|error| error));
            }
        }
    }
}
