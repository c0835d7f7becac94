//! Pods while the servers or their own agent are away.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{
    look::{Pod, container, pods, workload},
    world::{CALM, NAMESPACE, World, run, service, until},
};

/// A workload of this kind with one pod on each of `replicas` nodes.
fn spread(kind: &str, name: &str, replicas: u32, mut spec: Value) -> String {
    spec["containers"] = json!([container("web", &["serve", "8080"])]);
    spec["affinity"] = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"labelSelector": {"matchLabels": {"app": name}}, "topologyKey": "kubernetes.io/hostname"},
    ]}});
    let mut value = workload(name, replicas, spec);
    value["kind"] = kind.into();
    if kind == "StatefulSet" {
        value["spec"]["podManagementPolicy"] = "Parallel".into();
    }
    value.to_string()
}

/// The number of members in the roster on a node's disk.
fn witnesses(w: &World, node: u8) -> Option<usize> {
    let roster = std::fs::read(w.agent_dir(node).join("roster.json")).ok()?;
    Some(serde_json::from_slice::<Value>(&roster).ok()?["members"].as_array()?.len())
}

/// Nodes 1 and 2 lose the server before node 3 loses everything, and their lease is shorter: so
/// when node 3 has stopped its pod, only witnesses can have kept theirs running.
#[test]
fn stateful_pods_survive_server_outage_unless_their_node_is_partitioned() {
    let test = "stateful_pods_survive_server_outage_unless_their_node_is_partitioned";
    let Some(w) = World::up(test, 3) else { return };
    w.servers(1, CALM);
    for (node, seconds) in [(1, 30), (2, 30), (3, 36)] {
        w.set_environment(node, &format!("MAINSTAY_LEASE_SECONDS={seconds}"));
    }
    w.agents(&[1, 2, 3]);
    let db = spread("StatefulSet", "db", 3, json!({}));
    w.healthy(1, &w.push(&[("ns.yaml", NAMESPACE), ("db.yaml", &db)], "db"));
    for node in 1..=3 {
        until("the node has its roster", || (witnesses(&w, node) == Some(3)).then_some(()));
    }
    let before = pods(&w, &[1, 2], "shop/db-");
    assert_eq!(before.len(), 2, "{before:?}");

    w.kill_server(1);
    run(w.harness(&["partition", "3"]));
    let url = format!("https://{}:10250/witness?roster=0", World::address(2));
    assert_eq!(w.curl(1, &[&url]).0, 403, "without the certificate of a node");
    let runs = |pod: &Pod| pod.running.contains_key("web");
    until("the node that is cut off stops its pod", || {
        (!pods(&w, &[3], "shop/db-").iter().any(runs)).then_some(())
    });
    assert_eq!(pods(&w, &[1, 2], "shop/db-"), before);
}

/// The pods are isolated by a NetworkPolicy or on the host's network.
#[test]
fn pod_dns_works_while_the_agent_is_down() {
    let Some(w) = World::up("pod_dns_works_while_the_agent_is_down", 2) else { return };
    w.servers(1, CALM);
    w.agents(&[1, 2]);
    let on_host = json!({"hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"});
    let deny = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "deny", "namespace": "shop"},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]},
    });
    let files = [
        ("ns.yaml", NAMESPACE),
        ("web.yaml", &spread("Deployment", "web", 2, json!({}))),
        ("host.yaml", &spread("Deployment", "host", 2, on_host)),
        ("svc.yaml", &service("web", 30080)),
        ("deny.yaml", &deny.to_string()),
    ];
    w.settled(1, &w.push(&files, "web"));
    let clients = pods(&w, &[2], "shop/");
    assert_eq!(clients.len(), 2, "{clients:?}");
    // The responses that pods get from their first or second resolver.
    let answers = |resolver: &str| -> BTreeSet<(i32, String)> {
        clients.iter().map(|pod| pod.run(&w, "web", &["resolve", "web", resolver])).collect()
    };
    let expected = answers("0");
    assert!(expected.len() == 1 && expected.iter().all(|(code, _)| *code == 0), "{expected:?}");
    let rules = || run(w.inside(2, &["iptables-save", "-t", "nat"]));
    until("node 2 knows node 1 as ready", || {
        rules().contains("169.254.53.53/32 -j KUBE-MARK-MASQ").then_some(())
    });

    w.stop_agent(2);
    assert_eq!(answers("0"), expected, "after a stop, without any timeout");
    w.start_agent(2);
    w.stop_agent(1);
    until("the node answers by itself again", || (answers("0") == expected).then_some(()));
    w.start_agent(1);
    w.kill_agent(2);
    assert_eq!(answers("1"), expected, "after a crash");
    assert_eq!(pods(&w, &[2], "shop/"), clients, "nothing has restarted");
}
