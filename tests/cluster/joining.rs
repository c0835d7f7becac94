//! Joining a cluster: tokens, names, certificates, and the rights of a node.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use mainstay::{
    model::Timestamp,
    pki::{KeyFiles, Validity},
};

use super::world::{CALM, NAMESPACE, World, deployment, throughout, until};

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    Timestamp(i64::try_from(since.as_millis()).unwrap())
}

/// Creates a token on the cluster's first server.
fn token(w: &World, seconds: u32) -> String {
    let dir = w.server_dir(1);
    let seconds = seconds.to_string();
    let args = ["token", "create", "--ttl-seconds", &seconds, "--joins", "1", "-o", "json"];
    let text = w.ok(1, &[&args[..], &["--dir", dir.to_str().unwrap()]].concat());
    let parts: serde_json::Value = serde_json::from_str(&text).unwrap();
    parts["token"].as_str().unwrap().to_owned()
}

/// The output of an `agent join` that is rejected.
fn refused(w: &World, token: &str, hash: &str, dir: &str) -> String {
    let (server, _, _) = w.join_parts();
    let dir = w.path(dir);
    let args = ["agent", "join", &server, "--token", token, "--ca-hash", hash, "--detach"];
    let (output, code) = w.fails(2, &[&args[..], &["--dir", dir.to_str().unwrap()]].concat());
    assert!(!dir.join("pki/node.crt").exists(), "nothing is left of a refused join");
    assert!([1, 2, 3].contains(&code), "{code}");
    output
}

#[test]
fn join_requires_a_valid_token_and_matching_ca_hash() {
    let test = "join_requires_a_valid_token_and_matching_ca_hash";
    let Some(w) = World::up(test, 2) else { return };
    w.servers(1, CALM);
    let (server, _, hash) = w.join_parts();

    // With a wrong hash nothing is sent to the server, so the token stays valid.
    let good = token(&w, 600);
    let wrong = format!("sha256:{}", "ab".repeat(32));
    let output = refused(&w, &good, &wrong, "a-wrong");
    assert!(output.contains(&wrong) && output.contains("no request was sent"), "{output}");
    let output = refused(&w, &good, "sha256:12", "a-malformed");
    assert!(output.contains("invalid --ca-hash"), "{output}");

    let short = token(&w, 1);
    throughout(Duration::from_millis(1500), "time passes", || true);
    let output = refused(&w, &short, &hash, "a-expired");
    assert!(output.contains("the token has expired"), "{output}");
    let output = refused(&w, "abcdef.0123456789abcdef", &hash, "a-unknown");
    assert!(output.contains("unknown token"), "{output}");
    let half = format!("{}0", &good[..good.len() - 1]);
    let other = if half == good { format!("{}1", &good[..good.len() - 1]) } else { half };
    let output = refused(&w, &other, &hash, "a-guess");
    assert!(output.contains("unknown token"), "{output}");

    // A preflight check needs no token and leaves nothing behind.
    let found = w.ok(2, &["agent", "join", &server, "--check"]);
    assert!(found.ends_with("preflight checks passed\n"), "{found}");
    let output = w.mainstay(2, &["agent", "join", "127.0.0.1:1", "--check"]);
    let found = String::from_utf8(output.stdout).unwrap();
    assert!(!output.status.success());
    assert!(found.contains("the server at 127.0.0.1:1 is unreachable"), "{found}");

    // The token is still valid, and for one use only.
    let dir = w.agent_dir(2);
    let dir = dir.to_str().unwrap();
    let args = ["agent", "join", &server, "--token", &good, "--ca-hash", &hash, "--dir", dir];
    w.ok(2, &[&args[..], &["--address", &World::address(2), "--detach"]].concat());
    let output = refused(&w, &good, &hash, "a-replayed");
    assert!(output.contains("has already been used"), "{output}");
    until("the node", || nodes(&w).contains(&w.host(2)).then_some(()));

    // A node's certificate does not work under another node's name.
    let (intruder, own) = (w.path("intruder"), w.agent_dir(2));
    fs::create_dir_all(intruder.join("pki")).unwrap();
    for file in ["node.crt", "node.key", "ca.crt"] {
        fs::copy(own.join("pki").join(file), intruder.join("pki").join(file)).unwrap();
    }
    w.stop_agent(2);
    let config = fs::read_to_string(own.join("agent.yaml")).unwrap();
    fs::write(intruder.join("agent.yaml"), config.replace(&w.host(2), "intruder")).unwrap();
    w.ok(2, &["agent", "--dir", intruder.to_str().unwrap(), "--detach"]);
    let log = w.server_dir(1).join("server.log");
    until("the server's words about the intruder", || {
        let log = fs::read_to_string(&log).unwrap();
        log.lines().any(|l| l.contains("session ended") && l.contains("intruder")).then_some(())
    });
    assert!(!nodes(&w).iter().any(|n| n == "intruder"), "{:?}", nodes(&w));
    w.ok(2, &["agent", "stop", "--dir", intruder.to_str().unwrap()]);
}

/// A node token, as found in images and scripts, must not grant access to the cluster's keys; a
/// second host with the same name must not take over the first one's pods; the audit log must name
/// the hosts that joined.
#[test]
fn join_enforces_the_token_role_and_unique_node_names() {
    let test = "join_enforces_the_token_role_and_unique_node_names";
    let Some(w) = World::up(test, 3) else { return };
    let audit = w.path("audit.log");
    w.servers(1, &format!("{CALM}audit: {{file: {}}}\n", audit.display()));
    w.agents(&[2]);
    let (server, token, hash) = w.join_parts();
    let dir = w.server_dir(3);
    let dir = dir.to_str().unwrap();
    let parts = [server.as_str(), "--token", &token, "--ca-hash", &hash, "--dir", dir];
    let (output, _) = w.fails(3, &[&["server", "join"], &parts[..], &["--detach"]].concat());
    assert!(output.contains("mainstay token create --for server"), "{output}");
    assert!(!w.server_dir(3).join("pki/ca.key").exists());

    until("the node", || nodes(&w).contains(&w.host(2)).then_some(()));
    let (name, agent_dir) = (w.host(2), w.agent_dir(3));
    let parts = [server.as_str(), "--token", &token, "--ca-hash", &hash, "--node", &name];
    let own = ["--dir", agent_dir.to_str().unwrap(), "--address", &World::address(3), "--detach"];
    let join = [&["agent", "join"], &parts[..], &own].concat();
    let (output, code) = w.fails(3, &join);
    assert!(output.contains("--node") && output.contains("--replace"), "{output}");
    assert_eq!(code, 1, "{output}");
    // The node itself may join again, with its old directory.
    w.stop_agent(2);
    fs::remove_dir_all(w.agent_dir(2).join("pki")).unwrap();
    w.agents(&[2]);

    // With `--replace` the machine joins, and an event reports the two machines.
    w.ok(3, &[&join[..], &["--replace"]].concat());
    let dir = w.server_dir(1);
    until("the event", || {
        let events = w.ok(1, &["events", "--dir", dir.to_str().unwrap()]);
        events.contains("Two hosts are alternately connecting as node").then_some(())
    });
    w.stop_agent(3);

    w.join_server(3, 1);
    for deed in [
        &format!("node {name} joined with token"),
        "kubernetes-admin created token",
        "a server (",
        "172.31.77.3:6443 became a member",
    ] {
        until(deed, || fs::read_to_string(&audit).unwrap().contains(deed).then_some(()));
    }
    let text = fs::read_to_string(&audit).unwrap();
    assert!(!text.contains(&token), "a token is in the audit log");
}

#[test]
fn anonymous_clients_can_read_only_health_and_version() {
    let Some(w) = World::up("anonymous_clients_can_read_only_health_and_version", 2) else {
        return;
    };
    w.servers(1, CALM);
    w.agents(&[2]);
    let url = |path: &str| format!("https://{}:6443{path}", World::address(1));
    for path in ["/healthz", "/livez", "/readyz", "/version"] {
        assert_eq!(w.curl(2, &[&url(path)]).0, 200, "{path}");
    }
    let secret =
        ["/metrics", "/mainstay/v1/status", "/mainstay/v1/commits", "/mainstay/v1/objects"];
    for path in secret {
        let (code, body) = w.curl(2, &[&url(path)]);
        assert!([401, 403].contains(&code), "{path}: {code} {body}");
    }
    let post = |path: &str, body: &str, more: &[&str]| {
        let args = ["-H", "content-type: application/json", "-d", body];
        w.curl(2, &[&args[..], more, &[&url(path)]].concat())
    };
    for (path, body) in [
        ("/mainstay/v1/tokens", r#"{"ttlSeconds": 60, "joins": 1}"#),
        ("/mainstay/v1/members", r#"{"id": 7, "address": "172.31.77.2:6443"}"#),
        ("/mainstay/v1/renew", r#"{"csr": "x"}"#),
    ] {
        let (code, answer) = post(path, body, &[]);
        assert!([401, 403].contains(&code), "{path}: {code} {answer}");
    }
    // A node has neither the rights of an administrator nor of a server.
    let pki = w.agent_dir(2).join("pki");
    let (cert, key) = (pki.join("node.crt"), pki.join("node.key"));
    let me = ["--cert", cert.to_str().unwrap(), "--key", key.to_str().unwrap()];
    for path in secret {
        let (code, body) = w.curl(2, &[&me[..], &[&url(path)]].concat());
        assert!([401, 403].contains(&code), "{path} as a node: {code} {body}");
    }
    let (code, answer) = post("/mainstay/v1/tokens", r#"{"ttlSeconds": 60, "joins": 1}"#, &me);
    assert_eq!(code, 403, "{answer}");
    let member = r#"{"id": 7, "address": "172.31.77.2:6443"}"#;
    assert_eq!(post("/mainstay/v1/members", member, &me).0, 403);
}

#[test]
fn certificates_are_renewed_before_they_end() {
    let Some(w) = World::up("certificates_are_renewed_before_they_end", 2) else { return };
    w.servers(1, CALM);
    w.agents(&[2]);
    let web = deployment("web", 1, "1");
    let commit = w.push(&[("ns.yaml", NAMESPACE), ("web.yaml", &web)], "web");
    w.settled(1, &commit);
    let before = w.ids(&[2], "shop/web");
    w.stop_agent(2);
    w.stop_server(1);

    // All certificates are set to an age of 80 of their 90 days.
    let server = KeyFiles::new(w.server_dir(1).join("pki"));
    let node = KeyFiles::new(w.agent_dir(2).join("pki"));
    let ca = server.ca().unwrap();
    let then = now().plus_seconds(-80 * 86_400);
    for (keys, name) in [(&server, "server"), (&node, "node")] {
        let leaf = mainstay::pki::Leaf::of(&keys.issued(name).unwrap().certificate).unwrap();
        let old = ca.issue(&leaf, then).unwrap();
        keys.write_issued(name, &old).unwrap();
    }
    let days_left = |keys: &KeyFiles, name: &str| {
        let validity = Validity::of(&keys.issued(name).unwrap().certificate).unwrap();
        validity.until.since(now()).as_secs() / 86_400
    };
    assert_eq!((days_left(&server, "server"), days_left(&node, "node")), (9, 9));
    w.start_server(1);
    assert_eq!(days_left(&server, "server"), 89);
    w.start_agent(2);
    until("the node's new certificate", || (days_left(&node, "node") == 89).then_some(()));

    // Server and node use the new certificates: for the session, for logs from the node's own port;
    // the containers stay the same.
    until("the node is ready", || {
        let status = w.status(1)?;
        let nodes = status["nodes"].as_array()?.clone();
        nodes.iter().any(|n| n["ready"] == true).then_some(())
    });
    let dir = w.server_dir(1);
    until("a log by the new certificate", || {
        let pod = before[0].1.pod.strip_prefix("shop/").unwrap();
        let args = ["logs", pod, "-n", "shop", "--dir", dir.to_str().unwrap()];
        let output = w.mainstay(1, &args);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.contains("serving on 8080").then_some(())
    });
    let commit = w.push(&[("web.yaml", &deployment("web", 2, "1"))], "more");
    w.settled(1, &commit);
    let after = w.ids(&[2], "shop/web");
    assert!(before.iter().all(|c| after.contains(c)), "{before:#?}\n{after:#?}");
}

/// A node that was deleted because its host was stolen or sold must not be able to keep using its
/// certificate.
#[test]
fn deleted_node_loses_access_until_it_rejoins() {
    let test = "deleted_node_loses_access_until_it_rejoins";
    let Some(w) = World::up(test, 2) else { return };
    w.servers(1, CALM);
    w.agents(&[2]);
    until("the node", || nodes(&w).contains(&w.host(2)).then_some(()));
    let pki = w.server_dir(1).join("pki");
    let (cert, key) = (pki.join("admin.crt"), pki.join("admin.key"));
    let me = ["--cert", cert.to_str().unwrap(), "--key", key.to_str().unwrap()];
    let own = w.agent_dir(2).join("pki");
    let (cert, key) = (own.join("node.crt"), own.join("node.key"));
    let node = ["--cert", cert.to_str().unwrap(), "--key", key.to_str().unwrap()];
    let nodes_url = format!("https://{}/api/v1/nodes", w.api(1));
    let own_node = format!("{nodes_url}?watch=1&fieldSelector=metadata.name={}", w.host(2));
    let mut watch = w.inside(2, &[&["curl", "-sfkN", &own_node], &node[..]].concat());
    let seen = fs::File::create(w.path("watch")).unwrap();
    let mut watch = watch.stdout(seen).spawn().unwrap();
    let has = |path: PathBuf, words: &str| {
        until(words, || fs::read_to_string(&path).unwrap().contains(words).then_some(()));
    };
    has(w.path("watch"), "ADDED");

    // Its connections are closed, including idle ones.
    let pid = w.agent_dir(2).join("agent.pid");
    w.signal(2, &pid, "-STOP");
    let url = format!("{nodes_url}/{}", w.host(2));
    let (code, answer) = w.curl(1, &[&me[..], &["-X", "DELETE", &url]].concat());
    assert_eq!(code, 200, "{answer}");
    until("the watch ends", || watch.try_wait().unwrap());
    let log = w.server_dir(1).join("server.log");
    until("the session ends", || {
        let log = fs::read_to_string(&log).unwrap();
        (log.matches("connection of a deleted node closed").count() >= 2).then_some(())
    });
    until("no session counts", || (w.metric(1, "mainstay_agents_connected")? == 0.0).then_some(()));

    w.signal(2, &pid, "-CONT");
    has(log, "no certificate: run `mainstay agent join`");
    has(w.agent_dir(2).join("agent.log"), "the server rejected the session");
    assert!(!nodes(&w).contains(&w.host(2)), "{:?}", nodes(&w));
    let renew = format!("https://{}:6443/mainstay/v1/renew", World::address(1));
    let body = ["-H", "content-type: application/json", "-d", r#"{"csr": "x"}"#, &renew];
    let (code, answer) = w.curl(2, &[&node[..], &body].concat());
    assert_eq!(code, 403, "{answer}");
    assert!(answer.contains("requires a valid certificate"), "{answer}");

    // With a new certificate it is a node again.
    w.stop_agent(2);
    fs::remove_dir_all(&own).unwrap();
    w.agents(&[2]);
    until("the node is back", || nodes(&w).contains(&w.host(2)).then_some(()));
    let dir = w.server_dir(1);
    let events = w.ok(1, &["events", "--dir", dir.to_str().unwrap()]);
    assert!(events.contains(&format!("node {} joined with token", w.host(2))), "{events}");
}

fn nodes(w: &World) -> Vec<String> {
    let status = w.status(1).unwrap();
    let nodes = status["nodes"].as_array().unwrap();
    nodes.iter().map(|n| n["name"].as_str().unwrap().to_owned()).collect()
}
