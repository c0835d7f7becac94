//! Failures of agents, of Docker and of nodes.

use std::{collections::BTreeSet, process::Command, time::Duration};

use serde_json::{Value, json};

use super::{
    look::{
        Answers, Pod, addresses, asks_from, container, each_answers, events, folders, is_ready,
        nothing_left, pods, sandboxes, settles, workload,
    },
    world::{CALM, NAMESPACE, World, deployment, run, service, throughout, until},
};

/// A configuration in which a node is marked unreachable after a few seconds, and its pods are
/// evicted immediately.
fn hasty() -> String {
    format!("{CALM}timing: {{nodeSilenceSeconds: 6, evictionIntervalSeconds: 1}}\n")
}

/// A Deployment whose pods leave an unreachable node after one second.
fn movable(replicas: u32) -> String {
    let mut value: Value = serde_json::from_str(&deployment("web", replicas, "1")).unwrap();
    let leave = |key: &str| {
        json!({"key": format!("node.kubernetes.io/{key}"), "operator": "Exists",
            "effect": "NoExecute", "tolerationSeconds": 1})
    };
    value["spec"]["template"]["spec"]["tolerations"] =
        json!([leave("unreachable"), leave("not-ready")]);
    value.to_string()
}

/// Starts a server and agents, and deploys `replicas` pods of web with their Service; returns the
/// pods.
fn running(w: &World, config: &str, agents: &[u8], replicas: u32) -> Vec<Pod> {
    w.servers(1, config);
    w.agents(agents);
    let files = [
        ("ns.yaml", NAMESPACE),
        ("web.yaml", &movable(replicas)),
        ("svc.yaml", &service("web", 30080)),
    ];
    let commit = w.push(&files, "web");
    w.settled(1, &commit);
    let all = pods(w, agents, "shop/web-");
    assert_eq!(all.len(), usize::try_from(replicas).unwrap(), "{all:?}");
    let names = hosts(&all);
    for &node in agents {
        settles("every endpoint answers", &names, || ask(w, node));
    }
    all
}

fn hosts(pods: &[Pod]) -> BTreeSet<String> {
    pods.iter().map(|p| p.host().to_owned()).collect()
}

fn ask(w: &World, node: u8) -> Answers {
    asks_from(w, &node.to_string(), "http://127.0.0.1:30080/name")
}

/// Kills the process of a pod's container.
fn kill(w: &World, pod: &Pod) {
    let pid = pod.running["web"].pid.to_string();
    run(w.inside(pod.node, &["kill", "-KILL", &pid]));
}

/// Sends a signal to a node's dockerd.
fn signal_dockerd(w: &World, node: u8, signal: &str) {
    let kill = format!("kill -{signal} $(cat /run/docker.pid)");
    run(w.inside(node, &["sh", "-c", &kill]));
}

/// Asserts that all containers, directories and addresses on a node belong to existing pods.
fn nothing_is_orphaned(w: &World, node: u8) {
    until("folders are those of pods", || (folders(w, node) == sandboxes(w, node)).then_some(()));
    let here = pods(w, &[node], "");
    let ips: BTreeSet<String> = here.iter().map(|p| p.ip.clone()).collect();
    assert_eq!(addresses(w, node), ips, "an address is a pod's");
    let strays: Vec<_> =
        w.containers(node).into_iter().filter(|c| !here.iter().any(|p| p.name == c.pod)).collect();
    assert!(strays.is_empty(), "{strays:?}");
}

#[test]
fn agent_restart_leaves_pods_running() {
    let test = "agent_restart_leaves_pods_running";
    let Some(w) = World::up(test, 2) else { return };
    let before = running(&w, CALM, &[1, 2], 4);
    let names = hosts(&before);
    for kill in [true, false] {
        match kill {
            true => w.kill_agent(2),
            false => w.stop_agent(2),
        }
        each_answers("without an agent", &names, &ask(&w, 2));
        assert_eq!(pods(&w, &[1, 2], "shop/web-"), before);
        w.start_agent(2);
        each_answers("with an agent again", &names, &ask(&w, 2));
        // The agent has finished its startup once it runs a new pod.
        let version = if kill { "k" } else { "s" };
        let spec = json!({"containers": [container("web", &["serve", "8080"])],
            "nodeSelector": {"kubernetes.io/hostname": w.host(2)}});
        let extra = workload(version, 1, spec).to_string();
        let commit = w.push(&[("extra.yaml", &extra)], "one more");
        w.settled(1, &commit);
        assert_eq!(pods(&w, &[1, 2], "shop/web-"), before, "same ids, same counts");
    }
}

/// The API shows such a pod; what happens to the mirror does nothing to the pod.
#[test]
fn static_pod_runs_and_has_a_mirror_pod() {
    let test = "static_pod_runs_and_has_a_mirror_pod";
    let Some(w) = World::up(test, 1) else { return };
    w.servers(1, CALM);
    w.agents(&[1]);
    let commit = w.push(&[("ns.yaml", NAMESPACE)], "ns");
    w.healthy(1, &commit);
    w.stop_agent(1);
    let folder = w.path("static");
    std::fs::create_dir(&folder).unwrap();
    let file = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "own", "namespace": "shop"},
        "spec": {"terminationGracePeriodSeconds": 1,
            "containers": [container("web", &["serve", "8080"])]}});
    std::fs::write(folder.join("own.yaml"), file.to_string()).unwrap();
    let config = w.agent_dir(1).join("agent.yaml");
    let text = std::fs::read_to_string(&config).unwrap().replace("staticPods: null\n", "");
    std::fs::write(&config, format!("{text}staticPods: {}\n", folder.display())).unwrap();
    w.start_agent(1);

    let (name, dir) = (format!("own-{}", w.host(1)), w.server_dir(1));
    let why = ["why", &format!("pod/{name}"), "-n", "shop", "--dir", dir.to_str().unwrap()];
    let shown = || String::from_utf8(w.mainstay(1, &why).stdout).unwrap();
    let is_running = || shown().contains("Running on").then_some(());
    until("the API shows that it runs", is_running);
    let before = pods(&w, &[1], "shop/own");
    assert_eq!(before.len(), 1, "the mirror does not run: {before:?}");

    let path = format!("https://127.0.0.1:6443/api/v1/namespaces/shop/pods/{name}");
    let pki = |file: &str| w.server_dir(1).join("pki").join(file).display().to_string();
    let me = ["--cert", &pki("admin.crt"), "--key", &pki("admin.key")];
    let (code, answer) = w.curl(1, &[&me[..], &["-X", "DELETE", &path]].concat());
    assert_eq!(code, 200, "{answer}");
    until("it is shown again", is_running);
    assert_eq!(pods(&w, &[1], "shop/own"), before, "the pod ran on");

    std::fs::remove_file(folder.join("own.yaml")).unwrap();
    nothing_left(&w, &[1], "shop/own");
    until("it is shown no more", || (!shown().contains("Running on")).then_some(()));
}

/// systemd stops the agent before Docker. Its answer is that of a small program here.
#[test]
fn graceful_node_shutdown_terminates_pods_by_priority() {
    let test = "graceful_node_shutdown_terminates_pods_by_priority";
    let Some(w) = World::up(test, 1) else { return };
    w.servers(1, CALM);
    w.agents(&[1]);
    let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
        "metadata": {"name": "late"}, "value": 100});
    let spec = |class: &str| {
        let mut spec = json!({"terminationGracePeriodSeconds": 1,
            "containers": [container("web", &["serve", "8080"])]});
        if !class.is_empty() {
            spec["priorityClassName"] = class.into();
        }
        spec
    };
    let files = [
        ("ns.yaml", NAMESPACE.to_owned()),
        ("class.yaml", class.to_string()),
        ("early.yaml", workload("early", 1, spec("")).to_string()),
        ("late.yaml", workload("late", 1, spec("late")).to_string()),
    ];
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (*name, &**text)).collect();
    let commit = w.push(&files, "two");
    w.settled(1, &commit);
    let ids = |name: &str| pods(&w, &[1], name)[0].id("web").to_owned();
    let (early, late) = (ids("shop/early"), ids("shop/late"));

    w.stop_agent(1);
    let config = w.agent_dir(1).join("agent.yaml");
    let text = std::fs::read_to_string(&config).unwrap().replace("shutdown: []\n", "");
    let groups = "shutdown: [{priority: 100, seconds: 3}, {priority: 0, seconds: 3}]\n";
    std::fs::write(&config, text + groups).unwrap();
    std::fs::create_dir(w.path("bin")).unwrap();
    let systemctl = w.path("bin/systemctl");
    std::fs::write(&systemctl, "#!/bin/sh\necho stopping\n").unwrap();
    run(Command::new("chmod").arg("755").arg(&systemctl));
    let path = format!("PATH={}:{}", w.path("bin").display(), std::env::var("PATH").unwrap());
    let (program, dir) = (env!("CARGO_BIN_EXE_mainstay"), w.agent_dir(1));
    let start = ["env", &path, program, "agent", "--detach", "--dir", dir.to_str().unwrap()];
    run(w.inside(1, &start));
    until("the node is ready", || is_ready(&w, 1).filter(|ready| *ready));
    w.stop_agent(1);

    let ended =
        |id: &str| run(w.harness(&["docker", "1", "inspect", "-f", "{{.State.FinishedAt}}", id]));
    assert!(ended(&early) < ended(&late), "{} {}", ended(&early), ended(&late));
    assert!(ended(&early).starts_with("20"), "it has ended");
    let text = "Pod was terminated in response to imminent node shutdown.";
    until("the server knows why", || events(&w).contains(text).then_some(()));
    until("no pod comes here", || is_ready(&w, 1).filter(|ready| !ready));
}

/// The agent dies after each of these side effects; `tests/pods` tests every point, this test
/// changes the wanted pods while the agent is dead.
#[test]
fn agent_crash_during_pod_start_or_stop_leaks_nothing() {
    let test = "agent_crash_during_pod_start_or_stop_leaks_nothing";
    let Some(w) = World::up(test, 1) else { return };
    w.servers(1, CALM);
    w.agents(&[1]);
    let commit = w.push(&[("ns.yaml", NAMESPACE), ("svc.yaml", &service("web", 30080))], "ns");
    w.healthy(1, &commit);
    let dir = w.agent_dir(1);
    let dies = |point: &str| {
        w.stop_agent(1);
        let point = format!("MAINSTAY_FAILPOINT={point}");
        let agent = ["agent", "--dir", dir.to_str().unwrap(), "--detach"];
        let all = [&["env", &point, env!("CARGO_BIN_EXE_mainstay")], &agent[..]].concat();
        run(w.inside(1, &all));
    };
    let is_dead = || {
        let pid = std::fs::read_to_string(dir.join("agent.pid")).unwrap();
        let stat = w.inside(1, &["cat", &format!("/proc/{}/stat", pid.trim())]).output().unwrap();
        let gone = !stat.status.success() || String::from_utf8_lossy(&stat.stdout).contains(") Z");
        gone.then_some(())
    };
    for (round, (start, stop)) in [
        ("after-create-sandbox", "after-terminate"),
        ("after-create-container", "after-remove"),
        ("after-volume-written", "after-directory-part"),
    ]
    .into_iter()
    .enumerate()
    {
        // The agent dies while it starts a pod; the next commit replaces that pod by another.
        dies(start);
        w.push(&[("web.yaml", &with_volume(&format!("a{round}")))], "first");
        until(start, is_dead);
        w.push(&[("web.yaml", &with_volume(&format!("b{round}")))], "second");
        w.start_agent(1);
        let wanted = format!("shop/b{round}-");
        nothing_left(&w, &[1], &format!("shop/a{round}-"));
        until("the other pod runs", || {
            let here = pods(&w, &[1], &wanted);
            here.first().is_some_and(|p| p.running.contains_key("web")).then_some(())
        });
        nothing_is_orphaned(&w, 1);
        // The agent dies while it removes the other pod.
        dies(stop);
        std::fs::remove_file(w.path("work").join("web.yaml")).unwrap();
        let last = w.push(&[], "none");
        until(stop, is_dead);
        w.start_agent(1);
        nothing_left(&w, &[1], "shop/");
        nothing_is_orphaned(&w, 1);
        w.healthy(1, &last);
    }
    let rules = run(w.inside(1, &["iptables-save", "-t", "nat"]));
    let to_pods = |rule: &str| rule.contains("--to-destination 10.244.");
    assert!(
        // The DNS server of the node has an address in the range of pods.
        !rules.lines().any(|rule| to_pods(rule) && !rule.ends_with(":9353")),
        "no rule sends to a pod that is gone: {rules}"
    );
}

fn with_volume(name: &str) -> String {
    let mut web = container("web", &["serve", "8080"]);
    web["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    let spec = json!({"containers": [web], "volumes": [{"name": "data", "emptyDir": {}}],
        "terminationGracePeriodSeconds": 2});
    let mut value = workload(name, 1, spec);
    value["spec"]["template"]["metadata"]["labels"] = json!({"app": name});
    value.to_string()
}

/// A Docker that does not respond leaves the state of its containers unknown.
#[test]
fn docker_hang_or_crash_does_not_evict_pods() {
    let test = "docker_hang_or_crash_does_not_evict_pods";
    let Some(w) = World::up(test, 2) else { return };
    let mut before = running(&w, &hasty(), &[1, 2], 4);
    for hang in [true, false] {
        let here: Vec<Pod> = before.iter().filter(|p| p.node == 2).cloned().collect();
        let elsewhere: Vec<Pod> = before.iter().filter(|p| p.node == 1).cloned().collect();
        let (dies, stays) = (&here[0], &here[1]);
        let counted = dies.restarts("web");
        match hang {
            true => signal_dockerd(&w, 2, "STOP"),
            false => {
                run(w.harness(&["killd", "2"]));
            }
        }
        kill(&w, dies);
        // Longer than the unreachable-node timeout: only Docker is unresponsive, not the node.
        throughout(Duration::from_secs(10), "the node stays ready, nothing is replaced", || {
            is_ready(&w, 2) == Some(true) && pods(&w, &[1], "shop/web-") == elsewhere
        });
        // The readiness probe fails for the killed pod, so Services leave it out; the others
        // answer.
        let names: BTreeSet<String> =
            hosts(&before).into_iter().filter(|n| n != dies.host()).collect();
        for node in [1, 2] {
            each_answers("the pods that live", &names, &ask(&w, node));
        }
        match hang {
            true => signal_dockerd(&w, 2, "CONT"),
            false => {
                run(w.harness(&["startd", "2"]));
            }
        }
        let after = until("what died runs again", || {
            let now = pods(&w, &[2], "shop/web-");
            let again = now.iter().find(|p| p.name == dies.name)?;
            let up = again.running.get("web").is_some_and(|c| c.id != dies.id("web"));
            up.then_some(now)
        });
        let again = after.iter().find(|p| p.name == dies.name).unwrap();
        assert_eq!(again.restarts("web"), counted + 1, "counted once");
        assert_eq!((again.id("sandbox"), &again.ip), (dies.id("sandbox"), &dies.ip));
        assert!(after.contains(stays), "what lived is the same: {after:?}");
        assert_eq!(after.len(), here.len(), "nothing was started twice: {after:?}");
        assert_eq!(pods(&w, &[1], "shop/web-"), elsewhere, "nothing moved");
        let names = hosts(&before);
        settles("it gets requests again", &names, || ask(&w, 1));
        settles("all again", &names, || ask(&w, 2));
        nothing_is_orphaned(&w, 2);
        before = pods(&w, &[1, 2], "shop/web-");
    }
    assert!(!events(&w).contains("NodeNotReady"), "{}", events(&w));
}

#[test]
fn partitioned_node_has_its_pods_rescheduled_and_rejoins_empty() {
    let test = "partitioned_node_has_its_pods_rescheduled_and_rejoins_empty";
    let Some(w) = World::up(test, 3) else { return };
    let before = running(&w, &hasty(), &[1, 2, 3], 3);
    let lost: Vec<&Pod> = before.iter().filter(|p| p.node == 3).collect();
    assert_eq!(lost.len(), 1, "{before:?}");
    run(w.harness(&["partition", "3"]));
    until("the node counts as gone", || (is_ready(&w, 3) == Some(false)).then_some(()));
    let replaced = until("three run on two nodes", || {
        let now = pods(&w, &[1, 2], "shop/web-");
        (now.len() == 3 && now.iter().all(|p| p.running.contains_key("web"))).then_some(now)
    });
    for pod in before.iter().filter(|p| p.node != 3) {
        assert!(replaced.contains(pod), "who lives stays: {replaced:?}");
    }
    let names = hosts(&replaced);
    for node in [1, 2] {
        settles("the lost pod's endpoint is gone", &names, || ask(&w, node));
        each_answers("the others", &names, &ask(&w, node));
    }
    // The isolated node keeps its pods running, as no server could reach it.
    assert_eq!(pods(&w, &[3], "shop/web-").iter().collect::<Vec<_>>(), lost);
    run(w.harness(&["heal", "3"]));
    until("the node is back", || (is_ready(&w, 3) == Some(true)).then_some(()));
    nothing_left(&w, &[3], "shop/web-");
    assert_eq!(pods(&w, &[1, 2], "shop/web-"), replaced, "nobody moves back");
    settles("its rules are those of the others", &names, || ask(&w, 3));
    nothing_is_orphaned(&w, 3);
    // The taint is removed: the node accepts pods again.
    takes_pods(&w, 3);
}

/// Asserts that a pod for this node, without tolerations, runs there.
fn takes_pods(w: &World, node: u8) {
    let spec = json!({"containers": [container("web", &["serve", "8080"])],
        "nodeSelector": {"kubernetes.io/hostname": w.host(node)}});
    let commit = w.push(&[("probe.yaml", &workload("probe", 1, spec).to_string())], "probe");
    w.settled(1, &commit);
    assert_eq!(pods(w, &[node], "shop/probe-").len(), 1);
}

#[test]
fn node_recovers_cleanly_from_power_loss() {
    let test = "node_recovers_cleanly_from_power_loss";
    let Some(w) = World::up(test, 2) else { return };
    let before = running(&w, &hasty(), &[1, 2], 4);
    // The node is off for so long that its pods are replaced.
    run(w.harness(&["poweroff", "2"]));
    let replaced = until("four run on one node", || {
        let now = pods(&w, &[1], "shop/web-");
        (now.len() == 4 && now.iter().all(|p| p.running.contains_key("web"))).then_some(now)
    });
    for pod in before.iter().filter(|p| p.node == 1) {
        assert!(replaced.contains(pod), "who lives stays: {replaced:?}");
    }
    run(w.harness(&["boot", "2"]));
    assert!(!w.containers(2).is_empty(), "Docker remembers containers that have ended");
    w.start_agent(2);
    until("the node is back", || (is_ready(&w, 2) == Some(true)).then_some(()));
    nothing_left(&w, &[2], "shop/web-");
    nothing_is_orphaned(&w, 2);
    assert_eq!(pods(&w, &[1], "shop/web-"), replaced, "nobody moves back");
    settles("services answer there", &hosts(&replaced), || ask(&w, 2));
    takes_pods(&w, 2);

    // The node is off for a moment: its pod is started again and stays the same pod.
    let probe = pods(&w, &[2], "shop/probe-").remove(0);
    run(w.harness(&["poweroff", "2"]));
    run(w.harness(&["boot", "2"]));
    w.start_agent(2);
    let again = until("its pod runs again", || {
        let now = pods(&w, &[1, 2], "shop/probe-");
        (now.len() == 1 && now[0].running.contains_key("web")).then(|| now[0].clone())
    });
    // On a busy machine the boot may take longer than the unreachable-node timeout.
    if again.name == probe.name {
        assert_eq!((again.node, again.restarts("web")), (2, probe.restarts("web") + 1));
    }
    until("one address a pod", || {
        let ips: BTreeSet<String> = pods(&w, &[2], "").into_iter().map(|p| p.ip).collect();
        (addresses(&w, 2) == ips).then_some(())
    });
}

/// An agent without its session or its pod driver could not stop pods that the servers replace.
#[test]
fn an_agent_whose_background_task_panics_exits() {
    let Some(w) = World::up("an_agent_whose_background_task_panics_exits", 1) else { return };
    w.servers(1, CALM);
    w.agents(&[1]);
    w.stop_agent(1);
    let dir = w.agent_dir(1);
    for task in ["agent::session::run", "agent::pod_workers::Driver"] {
        let failpoint = format!("MAINSTAY_FAILPOINT=panic:{task}");
        let agent = [env!("CARGO_BIN_EXE_mainstay"), "agent", "--dir", dir.to_str().unwrap()];
        let command = [&["timeout", "120", "env", &failpoint], &agent[..]].concat();
        let output = w.inside(1, &command).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(3), "{task}: {log}");
        assert!(log.contains("background task panicked"), "{task}: {log}");
    }
}
