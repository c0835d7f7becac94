//! A cluster that is lost with its disk is restored from a backup while its nodes keep running.

use std::fs;

use serde_json::{Value, json};

use super::{
    drill::{answers_of, ask, ids, service, service_address},
    world::{CALM, NAMESPACE, World, deployment, until},
};

/// API writes create no commits.
const DIRECT: &str = "writes: direct\n";

const SECRETS: &str = "/api/v1/namespaces/shop/secrets";

fn list(w: &World, node: u8) -> Value {
    let (code, text) = w.as_admin(node, &[], SECRETS);
    assert_eq!(code, 200, "{text}");
    serde_json::from_str(&text).unwrap()
}

/// Creates a Secret that is in no repository.
fn make_secret(w: &World) {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "by-hand", "namespace": "shop"}, "stringData": {"a": "b"},
    });
    let json = ["-H", "Content-Type: application/json", "-d", &secret.to_string()];
    assert_eq!(w.as_admin(1, &json, SECRETS).0, 201);
}

/// The uid of that Secret.
fn uid(list: &Value) -> Option<String> {
    let all = list["items"].as_array()?;
    let found = all.iter().find(|item| item["metadata"]["name"] == "by-hand")?;
    Some(found["metadata"]["uid"].as_str()?.to_owned())
}

#[test]
fn cluster_restores_from_backup_without_restarting_pods() {
    let test = "cluster_restores_from_backup_without_restarting_pods";
    let Some(w) = World::up(test, 3) else { return };
    w.servers(1, &format!("{CALM}{DIRECT}"));
    w.agents(&[2, 3]);
    let (web, changed, service) =
        (deployment("web", 4, "1"), deployment("changed", 2, "1"), service());
    let files = [("ns.yaml", NAMESPACE), ("web.yaml", &web), ("changed.yaml", &changed)];
    let first = w.push(&[&files[..], &[("service.yaml", &service)]].concat(), "all");
    w.healthy(1, &first);
    make_secret(&w);

    // The backup is made while the cluster runs, and the cluster changes afterwards.
    let (file, key) = (w.path("cluster.backup"), w.path("backup.key"));
    let (file, key) = (file.to_str().unwrap(), key.to_str().unwrap());
    let recipient = w.ok(1, &["seal", "--keygen", key]);
    let dir = w.server_dir(1);
    let dir = dir.to_str().unwrap();
    w.ok(1, &["backup", "--to", file, "--recipient", recipient.trim(), "--dir", dir]);
    let second = w.push(&[("changed.yaml", &deployment("changed", 2, "2"))], "after the backup");
    w.healthy(1, &second);
    let place = until("the status branch names the Service's place", || service_address(&w));
    let running = || [w.ids(&[2, 3], "shop/web"), w.ids(&[2, 3], "shop/changed")].concat();
    let before = until("the old pods are gone", || {
        Some(running()).filter(|found| found.len() == 12 && found.iter().all(|(_, c)| c.running))
    });
    let known = list(&w, 1);
    let secret_before = uid(&known).unwrap();
    let asking = ask(&w, 3, &place);

    w.kill_server(1);
    fs::remove_dir_all(w.server_dir(1)).unwrap();
    let at = format!("{}:6443", World::address(1));
    let restore = ["restore", "--from", file, "--dir", dir, "--advertise", &at, "--detach"];
    let (output, code) = w.fails(1, &restore);
    assert!(output.contains("is encrypted") && output.contains("--age-key"), "{output}");
    assert_eq!(code, 2, "{output}");
    w.ok(1, &[&restore[..], &["--age-key", key]].concat());
    w.healthy(1, &second);
    until("both nodes are back", || {
        (w.metric(1, "mainstay_nodes_awaited") == Some(0.0)
            && w.metric(1, "mainstay_survivors_total") == Some(6.0))
        .then_some(())
    });
    assert_eq!(ids(&running()), ids(&before), "nothing was made anew");
    assert_eq!(uid(&list(&w, 1)), Some(secret_before), "what no repository has");

    // A client that resumes from its old version is required to list again.
    let version = known["metadata"]["resourceVersion"].as_str().unwrap();
    let watch = format!("{SECRETS}?watch=1&timeoutSeconds=5&resourceVersion={version}");
    let (_, text) = w.as_admin(1, &[], &watch);
    assert!(text.contains("\"code\":410"), "{text}");

    // The Raft log accepts writes and new servers as before.
    w.join_server(2, 1);
    let third = w.push(&[("changed.yaml", &deployment("changed", 2, "3"))], "after the loss");
    w.healthy(2, &third);
    assert_eq!(uid(&list(&w, 2)), uid(&list(&w, 1)), "the new server has what the backup had");
    let (bad, good) = answers_of(&w, asking);
    assert_eq!(bad, Vec::<String>::new(), "of {good} that went well");
    let web_of = |found: &[(u8, super::world::Container)]| {
        ids(found).into_iter().filter(|id| ids(&w.ids(&[2, 3], "shop/web")).contains(id)).count()
    };
    assert_eq!(web_of(&before), 8, "four pods, each with its sandbox");
}

/// When two of three servers are permanently lost, state that exists only in the cluster must be
/// recoverable from the third.
#[test]
fn cluster_recovers_from_its_last_surviving_server() {
    let test = "cluster_recovers_from_its_last_surviving_server";
    let Some(w) = World::up(test, 3) else { return };
    w.servers(3, &format!("{CALM}{DIRECT}"));
    w.agents(&[3]);
    let commit = w.push(&[("ns.yaml", NAMESPACE), ("web.yaml", &deployment("web", 2, "1"))], "web");
    w.healthy(1, &commit);
    make_secret(&w);
    let secret = uid(&list(&w, 1)).unwrap();
    let before =
        until("both pods run", || Some(w.ids(&[3], "shop/web")).filter(|found| found.len() == 4));
    for node in [1, 2] {
        w.kill_server(node);
        fs::remove_dir_all(w.server_dir(node)).unwrap();
    }
    let (dir, old) = (w.server_dir(3), w.path("s3.old"));
    let (dir, old) = (dir.to_str().unwrap(), old.to_str().unwrap());
    let restore = ["restore", "--dir", dir, "--detach", "--from"];
    let (output, _) = w.fails(3, &[&restore[..], &[dir]].concat());
    assert!(output.contains("already belongs to a cluster"), "{output}");
    w.stop_server(3);
    fs::rename(dir, old).unwrap();
    w.ok(3, &[&restore[..], &[old]].concat());
    let next = w.push(&[("web.yaml", &deployment("web", 2, "1")), ("x.txt", "")], "goes on");
    w.healthy(3, &next);
    assert_eq!(uid(&list(&w, 3)), Some(secret));
    until("the node is back", || {
        let status = w.status(3)?;
        let ready = |node: &Value| node["name"] == w.host(3).as_str() && node["ready"] == true;
        status["nodes"].as_array()?.iter().any(ready).then_some(())
    });
    assert_eq!(ids(&w.ids(&[3], "shop/web")), ids(&before), "nothing was made anew");
}
