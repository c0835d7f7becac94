//! The replacement of the cluster's keys.

use std::{fs, path::Path};

use mainstay::pki::root_hashes;
use serde_json::{Value, json};

use super::world::{CALM, NAMESPACE, World, deployment, until};

/// `mainstay keys` on a node's server.
fn keys(w: &World, node: u8, args: &[&str]) -> Value {
    let dir = w.server_dir(node);
    let own = ["-o", "json", "--dir", dir.to_str().unwrap()];
    serde_json::from_str(&w.ok(node, &[&["keys"], args, &own].concat())).unwrap()
}

/// Asks a server as somebody who knows the CAs in a file; `None` when curl does not accept the
/// server.
fn ask(w: &World, node: u8, ca: &Path, args: &[&str]) -> Option<Value> {
    let file = |path: &Path| path.to_str().unwrap().to_owned();
    let base = ["curl", "-s", "--max-time", "20", "--cacert", &file(ca)];
    let json = ["-H", "Content-Type: application/json"];
    let output = w.inside(node, &[&base[..], &json, args].concat()).output().unwrap();
    output.status.success().then(|| serde_json::from_slice(&output.stdout).unwrap())
}

/// No node, user or pod is rejected during key rotation, and the old CA is invalid afterwards.
#[test]
fn ca_and_key_rotation_causes_no_downtime() {
    let test = "ca_and_key_rotation_causes_no_downtime";
    let Some(w) = World::up(test, 3) else { return };
    w.servers(3, CALM);
    w.agents(&[2]);
    let web = deployment("web", 1, "1");
    let commit = w.push(&[("ns.yaml", NAMESPACE), ("web.yaml", &web)], "web");
    w.healthy(1, &commit);

    // A person with files from before, and a token of a service account.
    let (before, pki) = (w.path("before"), w.server_dir(1).join("pki"));
    fs::create_dir_all(&before).unwrap();
    for file in ["ca.crt", "admin.crt", "admin.key"] {
        fs::copy(pki.join(file), before.join(file)).unwrap();
    }
    let old_ca = before.join("ca.crt");
    let [cert, key] = ["admin.crt", "admin.key"].map(|name| before.join(name));
    let admin = ["--cert", cert.to_str().unwrap(), "--key", key.to_str().unwrap()];
    let url = |path: &str| format!("https://{}:6443{path}", World::address(1));
    let body =
        json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {} });
    let path = url("/api/v1/namespaces/default/serviceaccounts/default/token");
    let made = ask(&w, 1, &old_ca, &[&admin[..], &["-d", &body.to_string(), &path]].concat());
    let token = made.unwrap()["status"]["token"].as_str().unwrap().to_owned();
    let who = |ca: &Path| {
        let authorization = format!("Authorization: Bearer {token}");
        let review =
            json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview" });
        let path = url("/apis/authentication.k8s.io/v1/selfsubjectreviews");
        let args = ["-H", &authorization, "-d", &review.to_string(), &path];
        ask(&w, 1, ca, &args).map(|found| found["status"]["userInfo"]["username"].clone())
    };
    let account = Some(json!("system:serviceaccount:default:default"));
    assert_eq!(who(&old_ca), account);

    // Rotation does not start while a server is down.
    w.stop_server(3);
    let dir = w.server_dir(1);
    let dir = dir.to_str().unwrap();
    let (why, code) = w.fails(1, &["keys", "replace", "--dir", dir]);
    assert!(why.contains("all servers must take part") && code == 1, "{code}: {why}");
    w.start_server(3);

    // An unreachable agent is reported, and the first step waits for it.
    w.stop_agent(2);
    let old = keys(&w, 1, &["list"])["ca"].clone();
    until("the replacement begins", || {
        let output = w.mainstay(1, &["keys", "replace", "--keep-days", "9", "--dir", dir]);
        output.status.success().then_some(())
    });
    let waits = format!("node {} is not connected", w.host(2));
    until("the step waits for the agent alone", || {
        let report = keys(&w, 2, &["list"]);
        let replacement = &report["replacement"];
        let all = replacement["waitsFor"].as_array().unwrap();
        let is_alone = all.len() == 1 && all[0].as_str().unwrap().contains(&waits);
        (replacement["step"] == "accept" && is_alone).then_some(())
    });
    // A server may restart at any time.
    w.kill_server(3);
    w.start_server(3);
    w.start_agent(2);
    until("the new keys sign", || {
        (keys(&w, 1, &["list"])["replacement"]["step"] == "renew").then_some(())
    });
    let report = keys(&w, 3, &["list"]);
    assert_ne!(report["ca"], old);
    assert_eq!(report["tokenKeys"], 2);
    assert_eq!(who(&old_ca), account, "who knows the old CA alone goes on");
    ask(&w, 1, &old_ca, &[&admin[..], &[&url("/api")]].concat()).unwrap();
    let latecomers = &keys(&w, 2, &["list"])["replacement"]["latecomers"];
    assert_eq!(*latecomers, json!(["kubernetes-admin"]));
    until("the agent has a new certificate", || {
        let waits = &keys(&w, 1, &["list"])["replacement"]["waitsFor"];
        (*waits == json!([])).then_some(())
    });

    w.ok(1, &["keys", "finish", "--dir", dir]);
    until("the old CA counts no longer", || {
        let report = keys(&w, 1, &["list"]);
        (report["replacement"].is_null()).then_some(())
    });
    let new = json!([keys(&w, 1, &["list"])["ca"]]);
    for folder in [w.server_dir(1), w.server_dir(2), w.server_dir(3), w.agent_dir(2)] {
        until("one CA is left in each folder", || {
            let found = fs::read_to_string(folder.join("pki/ca.crt")).unwrap();
            (json!(root_hashes(&found)) == new).then_some(())
        });
    }
    assert_eq!(who(&old_ca), None, "the old CA is accepted by those who kept it alone");
    assert_eq!(who(&pki.join("ca.crt")), account, "the token is as good as before");
    let with_old = ask(&w, 1, &pki.join("ca.crt"), &[&admin[..], &[&url("/api")]].concat());
    assert_eq!(with_old, None, "a certificate of the old CA");

    // All components use the new keys, including after a restart.
    for node in 1..=3 {
        w.stop_server(node);
        w.start_server(node);
    }
    let web = deployment("web", 1, "2");
    let commit = w.push(&[("web.yaml", &web)], "again");
    w.healthy(2, &commit);
    w.ok(1, &["kubeconfig", "--user", "ann", "--dir", dir]);
}

/// The procedure of docs/operations/disaster-recovery.md for a backup with keys that the nodes have
/// dropped.
#[test]
fn nodes_join_a_cluster_restored_from_before_a_key_replacement() {
    let test = "nodes_join_a_cluster_restored_from_before_a_key_replacement";
    let Some(w) = World::up(test, 1) else { return };
    w.servers(1, CALM);
    w.agents(&[1]);
    let commit = w.push(&[("ns.yaml", NAMESPACE), ("web.yaml", &deployment("web", 1, "1"))], "web");
    w.settled(1, &commit);
    let containers = || w.ids(&[1], "shop/web").into_iter().map(|(_, c)| c.id).collect::<Vec<_>>();
    let before = containers();
    let (dir, agent, backup) = (w.server_dir(1), w.agent_dir(1), w.path("cluster.backup"));
    let [dir, agent, backup] = [&dir, &agent, &backup].map(|path| path.to_str().unwrap());
    w.ok(1, &["backup", "--to", backup, "--dir", dir]);
    let advice = w.ok(1, &["keys", "replace", "--keep-days", "0", "--dir", dir]);
    assert!(advice.contains("run `mainstay backup`"), "{advice}");
    until("the node has dropped the old CA", || {
        let roots = fs::read_to_string(w.agent_dir(1).join("pki/ca.crt")).unwrap();
        let is_over = keys(&w, 1, &["list"])["replacement"].is_null();
        (is_over && roots.matches("BEGIN CERTIFICATE").count() == 1).then_some(())
    });

    w.stop_server(1);
    fs::remove_dir_all(dir).unwrap();
    let restored = w.mainstay(1, &["restore", "--from", backup, "--dir", dir, "--detach"]);
    let advice = String::from_utf8_lossy(&restored.stderr);
    assert!(restored.status.success() && advice.contains("rejoin each node"), "{advice}");
    let token = w.ok(1, &["token", "create", "-o", "json", "--dir", dir]);
    let token: Value = serde_json::from_str(&token).unwrap();
    let [server, token, hash] = ["server", "token", "caHash"].map(|f| token[f].as_str().unwrap());
    w.stop_agent(1);
    let join = ["agent", "join", server, "--token", token, "--ca-hash", hash];
    w.ok(1, &[&join[..], &["--dir", agent, "--detach"]].concat());
    let next = w.push(&[("more.yaml", &deployment("more", 1, "1"))], "more");
    w.healthy(1, &next);
    assert_eq!(containers(), before);
}
