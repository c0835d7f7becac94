//! The drill for a disaster: every server is lost, with its disk, while the nodes keep running. The
//! new cluster starts from a clone of the repository.

use std::{fs, path::Path, process::Child};

use serde_json::json;

use super::world::{CALM, Container, IMAGE, NAMESPACE, World, deployment, run, until};

/// Fewest requests to the Service before, while and after its cluster is lost.
const ASKED_MIN: usize = 80;

/// A Service whose address and node port are chosen by the cluster.
pub(crate) fn service() -> String {
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {
            "type": "NodePort", "selector": {"app": "web"},
            "ports": [{"port": 80, "targetPort": 8080}],
        },
    })
    .to_string()
}

/// A Pod without a controller.
fn alone() -> String {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "alone", "namespace": "shop"},
        "spec": {"containers": [{
            "name": "web", "image": IMAGE, "imagePullPolicy": "Never", "args": ["serve", "8080"],
        }]},
    })
    .to_string()
}

/// The address and the node port of the Service, as the status branch has them.
pub(crate) fn service_address(w: &World) -> Option<(String, String)> {
    let file = w.status_file("objects/shop/Service-web.yaml")?;
    let after = |before: &str| {
        let line = file.lines().find_map(|line| line.trim().strip_prefix(before))?;
        Some(line.trim_matches(['\'', '"']).to_owned())
    };
    let port = after("- 80:").or_else(|| after("- '80:"))?;
    Some((after("clusterIp: ")?, port.split('/').next()?.to_owned()))
}

/// Sends requests to the Service from a node, at its address and at its node port, until the test
/// ends; logs each result.
pub(crate) fn ask(w: &World, node: u8, (address, port): &(String, String)) -> Child {
    let (stop, log) = (w.path("stop"), w.path("asked"));
    let (stop, log) = (stop.display(), log.display());
    let script = format!(
        "while [ ! -e {stop} ]; do for at in {address}:80 127.0.0.1:{port}; do \
         curl -s -o /dev/null --max-time 2 http://$at/live && echo ok || echo \"$at $?\"; \
         done >> {log}; sleep 0.1; done"
    );
    w.inside(node, &["sh", "-c", &script]).spawn().unwrap()
}

/// The failed requests, and the number of good ones.
pub(crate) fn answers_of(w: &World, mut asking: Child) -> (Vec<String>, usize) {
    fs::write(w.path("stop"), "").unwrap();
    asking.wait().unwrap();
    let text = fs::read_to_string(w.path("asked")).unwrap();
    let (good, bad): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| *line == "ok");
    (bad.into_iter().map(str::to_owned).collect(), good.len())
}

pub(crate) fn ids(found: &[(u8, Container)]) -> Vec<(u8, String, String)> {
    found.iter().map(|(node, c)| (*node, c.id.clone(), c.started.clone())).collect()
}

/// Removes the server and the repository, and puts the clone in the repository's place.
pub(crate) fn lose_servers(w: &World, clone: &Path) {
    w.kill_server(1);
    fs::remove_dir_all(w.server_dir(1)).unwrap();
    fs::remove_dir_all(w.path("repo.git")).unwrap();
    fs::rename(clone, w.path("repo.git")).unwrap();
}

#[test]
fn cluster_rebuilt_from_a_git_clone_adopts_running_pods() {
    let Some(w) = World::up("cluster_rebuilt_from_a_git_clone_adopts_running_pods", 3) else {
        return;
    };
    w.servers(1, CALM);
    w.agents(&[2, 3]);
    let (web, changed) = (deployment("web", 4, "1"), deployment("changed", 1, "1"));
    let (service, alone) = (service(), alone());
    let files = [("ns.yaml", NAMESPACE), ("web.yaml", &web), ("changed.yaml", &changed)];
    let more = [("service.yaml", service.as_str()), ("alone.yaml", &alone)];
    let first = w.push(&[&files[..], &more].concat(), "all");
    w.healthy(1, &first);
    let place_before = until("the status branch names the Service's place", || service_address(&w));
    until("the status branch says that all is well", || {
        let ready = |node| w.status_file(&format!("nodes/{}.yaml", w.host(node)));
        let ready = |node| ready(node).filter(|file| file.contains("ready: true"));
        w.status_file(&format!("commits/{first}.yaml")).filter(|t| t.contains("Healthy"))?;
        ready(2).and(ready(3))
    });
    let kept = || [w.ids(&[2, 3], "shop/web"), w.ids(&[2, 3], "shop/alone")].concat();
    let before = kept();
    assert_eq!(before.len(), 10, "five pods, each with its sandbox: {before:?}");
    let changed_before = ids(&w.ids(&[2, 3], "shop/changed"));
    let asking = ask(&w, 3, &place_before);

    let clone = w.path("clone.git");
    let from = w.path("repo.git");
    let mut git = std::process::Command::new("git");
    run(git.args(["clone", "-q", "--mirror"]).arg(&from).arg(&clone));
    lose_servers(&w, &clone);
    w.kill_agent(2);
    let second = w.push(&[("changed.yaml", &deployment("changed", 1, "2"))], "a change meanwhile");

    w.servers(1, CALM);
    // A running agent has to be stopped before its node joins the new cluster, and a node keeps its
    // name.
    let (server, token, hash) = w.join_parts();
    let dir = w.agent_dir(3);
    let dir = dir.to_str().unwrap();
    let join = ["agent", "join", &server, "--token", &token, "--ca-hash", &hash, "--dir", dir];
    let (output, code) = w.fails(3, &[&join[..], &["--detach"]].concat());
    assert!(output.contains("already running in") && output.contains("agent stop"), "{output}");
    assert_eq!(code, 2, "{output}");
    w.stop_agent(3);
    let (output, _) = w.fails(3, &[&join[..], &["--node", "other", "--detach"]].concat());
    assert!(output.contains(&format!("join with --node {}", w.host(3))), "{output}");
    w.agents(&[2, 3]);
    w.healthy(1, &second);

    assert_eq!(ids(&kept()), ids(&before), "nothing was made anew");
    until("the changed pod is replaced", || {
        let now = ids(&w.ids(&[2, 3], "shop/changed"));
        (now.len() == 2 && now.iter().all(|c| !changed_before.contains(c))).then_some(())
    });
    until("the Service is where it was", || service_address(&w).filter(|now| *now == place_before));
    until("the Service was asked often", || {
        let text = fs::read_to_string(w.path("asked")).unwrap();
        (text.lines().count() > ASKED_MIN).then_some(())
    });
    let dir = w.server_dir(1);
    let events = w.ok(1, &["events", "--namespace", "shop", "--dir", dir.to_str().unwrap()]);
    assert_eq!(
        events.matches("Adopted from the previous cluster; still running on").count(),
        5,
        "{events}"
    );
    assert_eq!(w.metric(1, "mainstay_survivors_total"), Some(5.0), "those that were kept");
    assert_eq!(w.metric(1, "mainstay_survivors_waiting"), Some(0.0));
    let (bad, good) = answers_of(&w, asking);
    assert_eq!(bad, Vec::<String>::new(), "of {good} that went well");
    assert_eq!(ids(&kept()), ids(&before), "and nothing was later");
}
