//! Failures of servers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::jiff::Timestamp;
use mainstay::agent_core::pod::state::labels;

use super::world::{CALM, Container, NAMESPACE, World, deployment, run, service, until};

/// The guarantee: writes work again within this time after the death of a leader.
const RESUME: Duration = Duration::from_secs(3);

/// Also on machines that have IPv6 alone.
#[test]
fn commit_deploys_on_three_servers_and_two_nodes_over_ipv6() {
    const RANGES: &str = "\
network:
  podCidr: 10.244.0.0/16,fd00:10:244::/64
  serviceCidr: 10.96.0.0/16,fd00:10:96::/112
";
    let test = "commit_deploys_on_three_servers_and_two_nodes_over_ipv6";
    let Some(w) = World::up_without_ipv4(test, 3) else { return };
    w.servers(3, &format!("{CALM}{RANGES}"));
    w.agents(&[2, 3]);
    let (web, svc) = (deployment("web", 2, "1"), service("web", 30080));
    let commit = w.push(&[("ns.yaml", NAMESPACE), ("web.yaml", &web), ("svc.yaml", &svc)], "web");
    w.healthy(1, &commit);
    let env = until("the node port answers", || w.get(3, "http://127.0.0.1:30080/env"));
    assert!(env.contains("VERSION=1"), "{env}");
    until("the note", || w.note(&commit).filter(|n| n.starts_with("Healthy")));
}

/// The time at which a server logged that it admitted a commit, by its own clock.
fn admitted_at(w: &World, commit: &str) -> Option<Timestamp> {
    (1..=3).find_map(|node| {
        let log = std::fs::read_to_string(w.server_dir(node).join("server.log")).ok()?;
        let line = log.lines().find(|l| l.contains("commit admitted") && l.contains(commit))?;
        line.split_whitespace().next()?.parse().ok()
    })
}

/// Asserts that each state was written to Git once: the log indexes on the status branch only grow,
/// and no note was written again with an earlier text.
fn git_tells_each_state_once(w: &World) {
    let format = "--format=%(trailers:key=Index,valueonly)";
    let all = w.bare(&["log", "--reverse", format, "mainstay/status"]).unwrap();
    let indexes: Vec<u64> = all.split_whitespace().map(|n| n.parse().unwrap()).collect();
    assert!(indexes.windows(2).all(|w| w[0] < w[1]), "{indexes:?}");
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for version in
        w.bare(&["log", "--reverse", "--format=%H", "refs/notes/mainstay"]).unwrap().lines()
    {
        for entry in w.bare(&["ls-tree", "-r", version]).unwrap().lines() {
            let (facts, path) = entry.split_once('\t').unwrap();
            let blob = facts.rsplit(' ').next().unwrap().to_owned();
            let seen = texts.entry(path.replace('/', "")).or_default();
            if seen.last() != Some(&blob) {
                seen.push(blob);
            }
        }
    }
    for (commit, seen) in texts {
        let distinct: BTreeSet<&String> = seen.iter().collect();
        assert_eq!(distinct.len(), seen.len(), "the note of {commit} went back: {seen:?}");
    }
}

/// Asserts that the containers run and were never restarted.
fn never_restarted(found: &[(u8, Container)]) {
    for (node, container) in found.iter().filter(|(_, c)| c.name != "sandbox") {
        let attempt = container.labels.get(labels::ATTEMPT).map(String::as_str);
        assert_eq!(attempt, Some("0"), "on node {node}: {container:?}");
        assert!(container.running, "on node {node}: {container:?}");
    }
}

#[test]
fn leader_failover_mid_rollout_takes_three_seconds_and_recreates_no_pods() {
    let test = "leader_failover_mid_rollout_takes_three_seconds_and_recreates_no_pods";
    let Some(w) = World::up(test, 3) else { return };
    // The default election times, as the test measures them.
    w.servers(3, "");
    w.agents(&[2, 3]);
    let (web, still) = (deployment("web", 4, "1"), deployment("still", 2, "1"));
    let first =
        w.push(&[("ns.yaml", NAMESPACE), ("web.yaml", &web), ("still.yaml", &still)], "both");
    w.settled(1, &first);
    let still_before = w.ids(&[2, 3], "shop/still");
    assert_eq!(still_before.len(), 4, "two pods, each with its sandbox: {still_before:?}");

    let second = w.push(&[("web.yaml", &deployment("web", 4, "2"))], "web 2");
    until("the rollout begins", || admitted_at(&w, &second));
    let leader = w.some_leader();
    w.kill_server(leader);
    let killed = Timestamp::now();
    let third = w.push(&[("web.yaml", &deployment("web", 4, "3"))], "web 3");
    let admitted = until("the new leader admits a commit", || admitted_at(&w, &third));
    let took = admitted.duration_since(killed).unsigned_abs();
    eprintln!("writes resumed {} ms after the leader was killed", took.as_millis());
    assert!(took < RESUME, "writes resumed after {took:?}");

    let other = (1..=3).find(|n| *n != leader).unwrap();
    w.healthy(other, &third);
    until("the old pods are gone", || {
        let all = w.ids(&[2, 3], "shop/web");
        (all.len() == 8).then_some(())
    });
    let web = w.ids(&[2, 3], "shop/web");
    never_restarted(&web);
    let pods: BTreeSet<&String> = web.iter().map(|(_, c)| &c.pod).collect();
    assert_eq!(pods.len(), 4, "{pods:?}");
    assert_eq!(w.ids(&[2, 3], "shop/still"), still_before, "what no commit touched stays");

    // The old leader starts again, knows the same state, and changes nothing.
    w.start_server(leader);
    w.healthy(leader, &third);
    until("the note", || w.note(&third).filter(|n| n.starts_with("Healthy")));
    until("the status branch", || {
        w.status_file(&format!("commits/{third}.yaml")).filter(|t| t.contains("Healthy"))
    });
    assert!(w.note(&second).is_some(), "no status is lost");
    git_tells_each_state_once(&w);
    assert_eq!(w.ids(&[2, 3], "shop/web"), web, "nothing was made anew");
    assert_eq!(w.ids(&[2, 3], "shop/still"), still_before);
}

/// The output of `mainstay server list`.
pub(crate) fn servers(w: &World, node: u8) -> serde_json::Value {
    let dir = w.server_dir(node);
    let text = w.ok(node, &["server", "list", "-o", "json", "--dir", dir.to_str().unwrap()]);
    serde_json::from_str(&text).unwrap()
}

/// Guards against a lost server staying a member forever, so that the next loss blocks all writes.
#[test]
fn lost_server_can_be_replaced_or_removed() {
    let Some(w) = World::up("lost_server_can_be_replaced_or_removed", 3) else { return };
    w.servers(3, CALM);
    let commit = w.push(&[("ns.yaml", NAMESPACE)], "one");
    w.healthy(1, &commit);
    let tolerated = |node, n: u64| (servers(&w, node)["lossesTolerated"] == n).then_some(());
    // A follower gets the response from the leader.
    until("one may be lost", || tolerated(2, 1));
    w.kill_server(3);
    until("it is missed", || tolerated(1, 0));
    let dir = w.server_dir(1);
    let text = w.ok(1, &["status", "--dir", dir.to_str().unwrap()]);
    assert!(
        text.contains("Unreachable for") && text.contains("cannot tolerate a server failure"),
        "{text}"
    );
    let remove =
        |server: &str| w.mainstay(1, &["server", "remove", server, "--dir", dir.to_str().unwrap()]);
    let refused = remove(&World::address(2));
    let errors = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(errors.contains("remove 172.31.77.3:6443 first"), "{errors}");

    // The disk is lost; the machine joins again under its old address.
    std::fs::remove_dir_all(w.server_dir(3)).unwrap();
    w.join_server(3, 2);
    until("one may be lost again", || tolerated(1, 1));
    assert_eq!(servers(&w, 1)["members"].as_array().unwrap().len(), 3);
    let second = w.push(&[("c.yaml", &config_map(1))], "two");
    w.healthy(3, &second);

    // The machine is lost for good.
    w.kill_server(3);
    until("it is missed", || tolerated(1, 0));
    let removed = remove(&World::address(3));
    assert!(removed.status.success(), "{}", String::from_utf8_lossy(&removed.stderr));
    assert_eq!(servers(&w, 2)["members"].as_array().unwrap().len(), 2);
    let third = w.push(&[("c.yaml", &config_map(2))], "three");
    w.healthy(1, &third);
}

fn config_map(n: u32) -> String {
    format!(
        "{{\"apiVersion\": \"v1\", \"kind\": \"ConfigMap\", \"metadata\": {{\"name\": \"n{n}\", \
         \"namespace\": \"shop\"}}, \"data\": {{\"n\": \"{n}\"}}}}"
    )
}

#[test]
fn servers_converge_after_being_killed_in_turn_under_commit_load() {
    let test = "servers_converge_after_being_killed_in_turn_under_commit_load";
    let Some(w) = World::up(test, 3) else { return };
    w.servers(3, "");
    w.push(&[("ns.yaml", NAMESPACE)], "begin");
    let mut last = String::new();
    let mut n = 0;
    let mut push = |w: &World| {
        n += 1;
        last = w.push(&[(&format!("c{n}.yaml"), &config_map(n))], &format!("commit {n}"));
        (n, last.clone())
    };
    for round in 0..6u8 {
        push(&w);
        // The leader and a follower die in turn, so that every server dies in both roles.
        let leader = w.some_leader();
        let victim = if round % 2 == 0 { leader } else { leader % 3 + 1 };
        w.kill_server(victim);
        push(&w);
        w.start_server(victim);
        push(&w);
    }
    let (count, last) = push(&w);
    w.healthy(1, &last);
    // All servers reach the same revision with the same content.
    let facts = until("all servers show the same", || {
        let mut all: Vec<_> = (1..=3).filter_map(|n| w.status(n)).collect();
        for status in &mut all {
            let log = status["log"]["appliedIndex"].clone();
            status["log"] = log;
        }
        (all.len() == 3 && all.windows(2).all(|w| w[0] == w[1])).then(|| all.remove(0))
    });
    assert_eq!(facts["counts"]["ConfigMap"]["desired"], count, "{facts:#}");
    assert_eq!(facts["commit"], last);
    for node in 1..=3 {
        let log = std::fs::read_to_string(w.server_dir(node).join("server.log")).unwrap();
        assert!(!log.contains("state differs"), "server {node}");
        assert!(!log.contains("panicked"), "server {node}");
    }
    until("the note", || w.note(&last).filter(|n| n.starts_with("Healthy")));
    git_tells_each_state_once(&w);
}

#[test]
fn workloads_and_services_keep_running_while_all_servers_are_down() {
    let Some(w) = World::up("workloads_and_services_keep_running_while_all_servers_are_down", 3)
    else {
        return;
    };
    w.servers(3, CALM);
    w.agents(&[2, 3]);
    let (web, svc) = (deployment("web", 2, "1"), service("web", 30080));
    let commit = w.push(&[("ns.yaml", NAMESPACE), ("web.yaml", &web), ("svc.yaml", &svc)], "web");
    w.healthy(1, &commit);
    let answers = |node| w.get(node, "http://127.0.0.1:30080/env").is_some();
    for node in [2, 3] {
        until("the service answers", || answers(node).then_some(()));
    }
    for node in 1..=3 {
        w.kill_server(node);
    }
    let app = |node: u8| {
        let all = w.ids(&[node], "shop/web");
        all.into_iter().map(|(_, c)| c).find(|c| c.name == "web" && c.running)
    };
    let restarted = |node: u8, what: &str| {
        let before = app(node).unwrap();
        let id = before.id.clone();
        run(w.harness(&["docker", &node.to_string(), "kill", &id]));
        let after = until(what, || app(node).filter(|c| c.id != id));
        assert_eq!(after.pod, before.pod, "restarted in its pod, not made anew");
    };
    restarted(2, "a killed container restarts without a server");

    // An agent that starts without a reachable server adopts the running containers.
    let before = w.ids(&[3], "shop/web");
    w.kill_agent(3);
    w.start_agent(3);
    for node in [2, 3] {
        until("the service answers without a server", || answers(node).then_some(()));
    }
    assert_eq!(w.ids(&[3], "shop/web"), before, "adopted");
    restarted(3, "a killed container restarts under an agent that never saw a server");
    for node in [2, 3] {
        until("the service answers", || answers(node).then_some(()));
    }

    let running = |all: Vec<(u8, Container)>| -> Vec<(u8, Container)> {
        all.into_iter().filter(|(_, c)| c.running).collect()
    };
    let before = running(w.ids(&[2, 3], "shop/"));
    let starts: Vec<_> = (1..=3).map(|node| w.start_server_soon(node)).collect();
    for mut start in starts {
        assert!(start.wait().unwrap().success(), "{}", w.talk(1));
    }
    w.healthy(1, &commit);
    // A later commit is healthy, so every needless replacement would have happened by now.
    let last = w.push(&[("c.yaml", &config_map(1))], "after");
    w.healthy(1, &last);
    until("both nodes are ready", || {
        let status = w.status(1)?;
        let ready = status["nodes"].as_array()?.iter().filter(|n| n["ready"] == true).count();
        (ready == 2).then_some(())
    });
    assert_eq!(running(w.ids(&[2, 3], "shop/")), before, "nothing is recreated");
}
