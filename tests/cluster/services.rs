//! Services on real nodes.

use std::{collections::BTreeSet, io::Read, process::Stdio, time::Duration};

use serde_json::json;

use super::{
    look::{Pod, asks, asks_from, differs, each_answers, events, get_from, pods, settles, why},
    world::{CALM, NAMESPACE, World, deployment, run, service, throughout, until, within},
};

const VIP: &str = "10.96.0.20";
const NODES: [u8; 3] = [1, 2, 3];

#[test]
fn services_are_reachable_from_everywhere() {
    let test = "services_are_reachable_from_everywhere";
    let Some(w) = World::up(test, 3) else { return };
    matrix(&w);
    isolation(&w);
}

/// A policy isolates pods from the pods of other nodes, and not from their own node.
fn isolation(w: &World) {
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "nobody", "namespace": "shop"},
        "spec": {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Ingress"]}});
    w.push(&[("policy.yaml", &policy.to_string())], "nobody connects");
    let all = pods(w, &NODES, "shop/web-");
    let (from, to) = (&all[0], &all[1]);
    let address = format!("{}:8080", to.ip);
    until("the policy acts", || (from.get(w, &address, "/name") == Err(7)).then_some(()));
    let own = format!("http://{address}/name");
    assert_eq!(get_from(w, &to.node.to_string(), &own).as_deref(), Ok(to.host()));
    let (from, to) = (format!("pod/{}", from.host()), format!("pod/{}", to.host()));
    let dir = w.server_dir(1);
    let dir = dir.to_str().unwrap();
    let steps = w.ok(1, &["why", &from, "-n", "shop", "--to", &to, "--port", "8080", "--dir", dir]);
    assert!(steps.contains("policy.yaml:1"), "{steps}");
}

/// The same test with dockerd as a distribution installs it: docker0, its own iptables rules,
/// FORWARD policy DROP, no hairpin.
#[test]
fn services_work_with_a_default_docker_configuration() {
    let test = "services_work_with_a_default_docker_configuration";
    let before = |w: &World| {
        let nodes = w.path("nodes");
        std::fs::create_dir_all(&nodes).unwrap();
        std::fs::write(nodes.join("dockerd.flags"), "--bip=10.200.0.1/24").unwrap();
    };
    let Some(w) = World::up_with(test, 3, before) else { return };
    // Docker sets this policy itself only when it turns forwarding on.
    for node in NODES {
        run(w.inside(node, &["iptables", "-P", "FORWARD", "DROP"]));
    }
    let forward = || run(w.inside(1, &["iptables", "-S", "FORWARD"]));
    assert!(forward().contains("DOCKER"), "not the Docker this test is about");
    matrix(&w);
    assert!(forward().contains("-P FORWARD DROP"), "the host's own policy stays");
}

fn fixed(name: &str, spec: &serde_json::Value) -> String {
    json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "namespace": "shop"}, "spec": spec})
    .to_string()
}

fn matrix(w: &World) {
    w.servers(1, CALM);
    w.agents(&NODES);
    let ports = json!([{"port": 80, "targetPort": 8080, "nodePort": 30080}]);
    let web = fixed(
        "web",
        &json!({"type": "NodePort", "clusterIP": VIP, "selector": {"app": "web"}, "ports": ports}),
    );
    let headless =
        json!({"clusterIP": "None", "selector": {"app": "web"}, "ports": [{"port": 8080}]});
    let empty = json!({"type": "NodePort", "selector": {"app": "nobody"}, "clusterIP": "10.96.0.21",
        "ports": [{"port": 80, "nodePort": 30081}]});
    let commit = w.push(
        &[
            ("ns.yaml", NAMESPACE),
            ("web.yaml", &deployment("web", 3, "1")),
            ("svc.yaml", &web),
            ("headless.yaml", &fixed("headless", &headless)),
            ("empty.yaml", &fixed("empty", &empty)),
        ],
        "web",
    );
    w.healthy(1, &commit);

    let all = pods(w, &NODES, "shop/web-");
    let on: Vec<u8> = all.iter().map(|p| p.node).collect();
    assert_eq!(on, NODES, "one pod a node: {all:?}");
    let names: BTreeSet<String> = all.iter().map(|p| p.host().to_owned()).collect();
    let vip = format!("{VIP}:80");
    // The last pod's endpoint may not have reached every node yet.
    for pod in &all {
        settles("every endpoint answers by name", &names, || asks(w, pod, "web:80", "/name"));
    }
    for pod in &all {
        for name in ["web.shop:80", "web.shop.svc:80", "web.shop.svc.cluster.local.:80", &vip] {
            // All three pods answer, so a pod also reaches itself.
            let what = format!("{name} from {} on node {}", pod.name, pod.node);
            each_answers(&what, &names, &asks(w, pod, name, "/name"));
        }
        for other in &all {
            let to = format!("{}:8080", other.ip);
            assert_eq!(pod.get(w, &to, "/name").as_deref(), Ok(other.host()));
            let kept = "the other pod sees the pod's own address";
            assert_eq!(pod.get(w, &to, "/peer").as_deref(), Ok(&*pod.ip), "{kept}");
        }
        for node in NODES {
            let to = format!("{}:30080", World::address(node));
            each_answers(&to, &names, &asks(w, pod, &to, "/name"));
        }
        let (_, found) = pod.run(w, "web", &["resolve", "headless"]);
        let found: BTreeSet<&str> = found.lines().collect();
        assert_eq!(found, all.iter().map(|p| p.ip.as_str()).collect(), "a headless Service");
        assert_eq!(pod.get(w, "nobody:80", "/"), Err(6), "a name that nothing has");
        assert_eq!(pod.get(w, "empty:80", "/"), Err(7), "no endpoint: refused at once");
    }
    for node in NODES {
        let container = node.to_string();
        let addresses = NODES.map(|n| format!("{}:30080", World::address(n)));
        let more = [vip.clone(), "127.0.0.1:30080".to_owned()];
        for to in addresses.iter().chain(&more) {
            let url = format!("http://{to}/name");
            each_answers(
                &format!("{to} from node {node}"),
                &names,
                &asks_from(w, &container, &url),
            );
        }
        for to in ["10.96.0.21:80", "127.0.0.1:30081"] {
            let refused = get_from(w, &container, &format!("http://{to}/"));
            assert_eq!(refused, Err(7), "{to} has no endpoint: refused at once");
        }
        let url = format!("http://{}:30080/name", World::address(node));
        each_answers(&format!("{url} from outside"), &names, &asks_from(w, "fab", &url));
        let url = format!("http://{}:30081/", World::address(node));
        assert_eq!(get_from(w, "fab", &url), Err(7), "no endpoint: refused from outside too");
    }
}

/// Only ready pods get requests; a Service keeps its address for its whole life; removed iptables
/// rules are restored.
#[test]
fn services_track_readiness_and_survive_rule_flushes_and_restarts() {
    let test = "services_track_readiness_and_survive_rule_flushes_and_restarts";
    let Some(w) = World::up(test, 2) else { return };
    w.servers(1, CALM);
    w.agents(&[1, 2]);
    let files = [
        ("ns.yaml", NAMESPACE),
        ("web.yaml", &deployment("web", 2, "1")),
        ("svc.yaml", &service("web", 30080)),
    ];
    let commit = w.push(&files, "web");
    w.settled(1, &commit);
    let all = pods(&w, &[1, 2], "shop/web-");
    let names: BTreeSet<String> = all.iter().map(|p| p.host().to_owned()).collect();
    assert_eq!(names.len(), 2);
    let ask = |node: u8| asks_from(&w, &node.to_string(), "http://127.0.0.1:30080/name");
    let settled = |names: &BTreeSet<String>| {
        [1, 2].into_iter().for_each(|node| settles("all answer", names, || ask(node)));
    };
    settled(&names);

    // One pod becomes unready: it gets no requests any more, and the other pod gets all.
    let (quiet, other) = (&all[0], &all[1]);
    let toggle = |pod: &Pod| {
        let url = format!("http://{}:8080/toggle-live", pod.ip);
        get_from(&w, &pod.node.to_string(), &url).unwrap();
    };
    toggle(quiet);
    let rest = BTreeSet::from([other.host().to_owned()]);
    for node in [1, 2] {
        let left = || (differs(&rest, &ask(node)).is_none()).then_some(());
        within(Duration::from_secs(60), "the unready pod leaves", left);
        throughout(Duration::from_secs(1), "it does not come back", || left().is_some());
    }
    // The other pod becomes unready too: requests are refused at once, from everywhere.
    toggle(other);
    for node in [1, 2] {
        let refused = || ask(node).iter().all(|a| *a == Err(7)).then_some(());
        within(Duration::from_secs(60), "nobody is left", refused);
    }
    toggle(quiet);
    toggle(other);
    settled(&names);
    assert_eq!(pods(&w, &[1, 2], "shop/web-"), all, "unready pods are not restarted");

    // The iptables rules are flushed.
    for node in [1, 2] {
        run(w.inside(node, &["iptables", "-t", "nat", "-F"]));
        settles("put back", &names, || ask(node));
        run(w.inside(node, &["iptables", "-t", "filter", "-F"]));
        settles("put back", &names, || ask(node));
    }
    let noted = |node| {
        let lines = events(&w);
        let is = |line: &str| line.contains("DriftCorrected") && line.contains(&w.host(node));
        lines.lines().any(is).then_some(())
    };
    for node in [1, 2] {
        until("it is noted", || noted(node));
    }

    // The address stays the same while pods are replaced and the server restarts.
    let vip = |w: &World| {
        let (code, text) = all[0].run(w, "web", &["resolve", "web"]);
        (code == 0).then(|| text.trim().to_owned())
    };
    let before = until("the name resolves", || vip(&w));
    w.stop_server(1);
    assert_eq!(vip(&w).as_ref(), Some(&before), "names go on without a server");
    w.start_server(1);
    assert_eq!(vip(&w).as_ref(), Some(&before));
    let commit = w.push(&[("web.yaml", &deployment("web", 2, "2"))], "version 2");
    w.healthy(1, &commit);
    let fresh = until("only new pods", || {
        let now = pods(&w, &[1, 2], "shop/web-");
        (now.len() == 2 && now.iter().all(|p| !names.contains(p.host()))).then_some(now)
    });
    let names: BTreeSet<String> = fresh.iter().map(|p| p.host().to_owned()).collect();
    let url = format!("http://{before}/name");
    for node in ["1", "2"] {
        settles("the same address", &names, || asks_from(&w, node, &url));
    }
}

fn balanced(name: &str) -> String {
    let ports = json!([{"port": 80, "targetPort": 8080}]);
    fixed(name, &json!({"type": "LoadBalancer", "selector": {"app": "web"}, "ports": ports}))
}

/// The port of a load balancer answers from outside at every node; a second Service with the same
/// port gets no address, and `why` gives the reason.
#[test]
fn load_balancers_answer_at_the_nodes() {
    let Some(w) = World::up("load_balancers_answer_at_the_nodes", 2) else { return };
    w.servers(1, CALM);
    w.agents(&[1, 2]);
    let files = [
        ("ns.yaml", NAMESPACE),
        ("web.yaml", &deployment("web", 2, "1")),
        ("svc.yaml", &balanced("web")),
    ];
    let commit = w.push(&files, "web");
    w.settled(1, &commit);
    let all = pods(&w, &[1, 2], "shop/web-");
    let names: BTreeSet<String> = all.iter().map(|p| p.host().to_owned()).collect();
    for node in [1, 2] {
        let url = format!("http://{}/name", World::address(node));
        settles("from outside", &names, || asks_from(&w, "fab", &url));
    }
    w.push(&[("other.yaml", &balanced("other"))], "another one");
    until("the other says why it has no address", || {
        let text = why(&w, "service/other");
        text.contains("port 80/TCP on the nodes is in use by Service shop/web").then_some(())
    });
}

/// When the node with an address of the pool is gone, another node takes the address over.
#[test]
fn load_balancer_ip_fails_over_when_its_node_is_lost() {
    let test = "load_balancer_ip_fails_over_when_its_node_is_lost";
    let Some(w) = World::up(test, 3) else { return };
    let address = World::address(200);
    let pool = format!("loadBalancer: {{pool: [{address}]}}\n");
    w.servers(1, &format!("{CALM}timing: {{nodeSilenceSeconds: 6}}\n{pool}"));
    w.agents(&[2, 3]);
    let files = [
        ("ns.yaml", NAMESPACE),
        ("web.yaml", &deployment("web", 2, "1")),
        ("svc.yaml", &balanced("web")),
    ];
    let commit = w.push(&files, "web");
    w.healthy(1, &commit);
    let url = format!("http://{address}/name");
    until("it answers", || get_from(&w, "fab", &url).ok());
    let holds = |node: &u8| {
        let there = run(w.inside(*node, &["ip", "-4", "-o", "address"]));
        there.contains(&format!("{address}/32"))
    };
    let holders: Vec<u8> = [2, 3].into_iter().filter(holds).collect();
    assert_eq!(holders.len(), 1, "one node holds it");
    run(w.inside(holders[0], &["ip", "link", "set", "eth0", "down"]));
    assert!(get_from(&w, "fab", &url).is_err(), "nobody holds it yet");
    until("the other node answers", || get_from(&w, "fab", &url).ok());
}

/// With the older variant of iptables, all programs of a machine share one lock.
#[test]
fn services_work_while_another_process_holds_the_iptables_lock() {
    let test = "services_work_while_another_process_holds_the_iptables_lock";
    let Some(w) = World::up(test, 1) else { return };
    if !w.inside(1, &["iptables-legacy", "-t", "raw", "-S"]).output().unwrap().status.success() {
        return testutil::skip(test, testutil::Missing::Setup, "needs iptables-legacy");
    }
    let legacy = run(w.inside(1, &["sh", "-c", "command -v iptables-legacy"]));
    std::fs::create_dir(w.path("bin")).unwrap();
    std::os::unix::fs::symlink(legacy.trim(), w.path("bin/iptables")).unwrap();
    w.set_environment(1, &format!("PATH={:?}:$PATH", w.path("bin")));
    w.servers(1, CALM);
    w.agents(&[1]);
    let (web, front) = (deployment("web", 1, "1"), service("web", 30080));
    w.push(&[("ns.yaml", NAMESPACE), ("web.yaml", &web), ("svc.yaml", &front)], "web");
    let answer = |port: u16| w.get(1, &format!("http://127.0.0.1:{port}/name"));
    until("the Service answers", || answer(30080));

    let mut holder = w.inside(1, &["flock", "/run/xtables.lock", "sh", "-c", "echo; cat"]);
    let mut holder = holder.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    holder.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    w.push(&[("svc.yaml", &service("web", 30081))], "another port");
    throughout(Duration::from_secs(30), "the old rules stay", || answer(30080).is_some());
    let says = || w.talk(1).contains("another process holds the iptables lock");
    until("the agent names the lock", || says().then_some(()));
    drop(holder.stdin.take());
    holder.wait().unwrap();
    until("the new rules come", || answer(30081));
}
