//! Requests from outside reach pods through every node, also during rollouts and without servers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering},
};

use serde_json::json;

use super::{
    look::{pods, why},
    world::{CALM, NAMESPACE, World, deployment, service, until},
};

const NODES: [u8; 2] = [1, 2];
const HOST: &str = "web.example.com";

fn ingress(version: &str) -> String {
    let port = if version == "v1" { json!({ "number": 80 }) } else { json!(80) };
    let backend = match version {
        "v1" => json!({ "service": { "name": "web", "port": port } }),
        _ => json!({ "serviceName": "web", "servicePort": port }),
    };
    json!({
        "apiVersion": format!("networking.k8s.io/{version}"), "kind": "Ingress",
        "metadata": { "name": "web", "namespace": "shop" },
        "spec": {
            "ingressClassName": "nginx",
            "rules": [{ "host": HOST, "http": { "paths": [
                { "pathType": "Prefix", "path": "/", "backend": backend },
            ] } }],
        },
    })
    .to_string()
}

/// Sends requests for the site from outside to a node; returns the number of responses by status
/// code.
pub(crate) fn statuses(w: &World, node: u8, count: u32) -> BTreeMap<String, u32> {
    let at = format!("{HOST}:80:{}", World::address(node));
    let url = format!("http://{HOST}/name?[1-{count}]");
    let curl = ["exec", "fab", "curl", "-s", "--max-time", "20", "-o", "/dev/null"];
    let how = ["--resolve", &at, "-w", "%{http_code}\n", &url];
    let text = w.harness(&[&curl[..], &how].concat()).output().unwrap().stdout;
    let mut statuses = BTreeMap::new();
    for status in String::from_utf8(text).unwrap().lines() {
        *statuses.entry(status.to_owned()).or_default() += 1;
    }
    statuses
}

/// No request fails during a rollout or while all servers are down.
#[test]
fn ingress_serves_on_every_node_during_rollouts_and_server_outage() {
    let test = "ingress_serves_on_every_node_during_rollouts_and_server_outage";
    let Some(w) = World::up(test, 2) else { return };
    w.servers(1, CALM);
    w.agents(&NODES);
    let files = |version: &str, api: &str| {
        let own = [deployment("web", 2, version), service("web", 30080), ingress(api)];
        let names = ["web.yaml", "svc.yaml", "ingress.yaml"];
        let files: Vec<(&str, String)> = names.into_iter().zip(own).collect();
        let files: Vec<(&str, &str)> = files.iter().map(|(n, t)| (*n, t.as_str())).collect();
        w.push(&[&[("ns.yaml", NAMESPACE)], &files[..]].concat(), version)
    };
    let commit = files("1", "v1");
    w.healthy(1, &commit);
    let names: BTreeSet<String> =
        pods(&w, &NODES, "shop/web-").iter().map(|pod| pod.host().to_owned()).collect();
    assert_eq!(names.len(), 2);
    // A request without the site's host name gets 404.
    for node in NODES {
        let at = World::address(node);
        assert_eq!(w.curl(node, &[&format!("http://{at}/name")]).0, 404);
        let all_ok = BTreeMap::from([("200".to_owned(), 20)]);
        until("the site answers", || (statuses(&w, node, 20) == all_ok).then_some(()));
        let host = format!("Host: {HOST}");
        let (status, name) = w.curl(node, &["-H", &host, &format!("https://{at}/name")]);
        assert!(status == 200 && names.contains(&name), "{status} {name}");
    }
    let answer = why(&w, "ingress/web");
    assert!(answer.contains("Answers"), "{answer}");

    // A rollout; the manifest of the Ingress has an old API version, as in old tutorials.
    let done = AtomicBool::new(false);
    let seen = std::thread::scope(|scope| {
        let asking = scope.spawn(|| {
            let mut seen: BTreeMap<String, u32> = BTreeMap::new();
            while !done.load(Ordering::Relaxed) {
                for node in NODES {
                    for (status, count) in statuses(&w, node, 50) {
                        *seen.entry(status).or_default() += count;
                    }
                }
            }
            seen
        });
        let commit = files("2", "v1beta1");
        w.healthy(1, &commit);
        until("the old pods are gone", || {
            let left = pods(&w, &NODES, "shop/web-");
            left.iter().all(|pod| !names.contains(pod.host())).then_some(())
        });
        done.store(true, Ordering::Relaxed);
        asking.join().unwrap()
    });
    assert_eq!(seen.keys().collect::<Vec<_>>(), ["200"], "{seen:?}");

    w.kill_server(1);
    for node in NODES {
        assert_eq!(statuses(&w, node, 20), BTreeMap::from([("200".to_owned(), 20)]));
    }
    w.stop_agent(2);
    w.start_agent(2);
    let again = || (statuses(&w, 2, 20).keys().collect::<Vec<_>>() == ["200"]).then_some(());
    until("an agent that starts without a server answers", again);
}
