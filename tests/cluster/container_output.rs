//! What crashed containers print reaches neither Git nor a notification.

use std::{fs, thread};

use serde_json::{Value, json};

use super::world::{CALM, NAMESPACE, World, deployment, until};
use crate::kubectl::notices::{Fake, SECRET, TOKEN};

const PASSWORD: &str = "planted-7319-password";

const MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: db, namespace: shop}, data: {TOKEN: token}}";

/// What the test program prints before the arguments that it does not know.
const OUTPUT: &str = "what is [";

/// Pushes a version that prints the password in its log, its termination message and a probe, and
/// has it in a command that cannot start. Returns the commit once it is reverted.
fn fail(w: &World, version: &str) -> String {
    let mut web: Value = serde_json::from_str(&deployment("web", 1, version)).unwrap();
    let template = web["spec"]["template"]["spec"]["containers"][0].clone();
    let fails =
        json!({ "exec": { "command": ["/testpod", "probe", "$(PASSWORD)"] }, "periodSeconds": 1 });
    let containers = [
        json!({ "name": "log", "args": ["$(PASSWORD)"] }),
        json!({ "name": "message", "args": ["$(PASSWORD)"], "terminationMessagePolicy": "FallbackToLogsOnError" }),
        json!({ "name": "start", "command": ["/run $(PASSWORD) $(TOKEN)"] }),
        json!({ "name": "probe", "readinessProbe": fails }),
    ];
    web["spec"]["template"]["spec"]["containers"] = Value::from_iter(containers.map(|own| {
        let mut container = template.clone();
        container["envFrom"] =
            json!([{ "secretRef": { "name": "db" } }, { "configMapRef": { "name": "db" } }]);
        container["ports"] = json!([]);
        container.as_object_mut().unwrap().extend(own.as_object().cloned().unwrap());
        container
    }));
    let bad = w.push(&[("web.yaml", &web.to_string())], "broken\n\nDeploy-Deadline: 12s");
    until("the rollback", || w.note(&bad).filter(|note| note.contains("rolled back by")));
    let revert =
        until("the revert", || w.bare(&["rev-parse", "main"]).filter(|tip| tip.trim() != bad));
    w.healthy(1, revert.trim());
    bad
}

/// Every Git object, and every message that was sent.
fn published(w: &World, receiver: &Fake) -> String {
    let objects = w
        .git(&[
            "--git-dir",
            w.path("repo.git").to_str().unwrap(),
            "cat-file",
            "--batch-all-objects",
            "--batch",
        ])
        .output();
    let sent = ["/hook/x", "/chat/x", "/gitea/x"].into_iter().flat_map(|path| receiver.below(path));
    String::from_utf8_lossy(&objects.unwrap().stdout).into_owned() + &sent.collect::<String>()
}

#[test]
fn output_stays_in_the_cluster_unless_it_is_published() {
    let Some(w) = World::up(&testutil::test_name(), 1) else { return };
    let in_node = || {
        w.enter(Some(1));
        Fake::start(0)
    };
    let receiver = thread::scope(|scope| scope.spawn(in_node).join().unwrap());
    let (url, secret, token) =
        (format!("http://127.0.0.1:{}", receiver.port), w.path("secret"), w.path("token"));
    fs::write(&secret, SECRET).unwrap();
    fs::write(&token, TOKEN).unwrap();
    let notify = json!([
        { "name": "hook", "kind": "webhook", "url": format!("{url}/hook/x"), "secretFile": secret },
        { "name": "chat", "kind": "slack", "url": format!("{url}/chat/x") },
        { "name": "host", "kind": "gitea", "url": format!("{url}/gitea/x"), "tokenFile": token },
    ]);
    w.servers(1, &format!("{CALM}notify: {notify}\n"));
    w.agents(&[1]);
    let (dir, plain) = (w.server_dir(1), w.path("plain.yaml"));
    let dir = dir.to_str().unwrap();
    let manifest =
        "apiVersion: v1\nkind: Secret\nmetadata: {name: db, namespace: shop}\nstringData:\n";
    fs::write(&plain, format!("{manifest}  PASSWORD: {PASSWORD}\n")).unwrap();
    let sealed = w.ok(1, &["seal", plain.to_str().unwrap(), "--dir", dir]);
    let files = [
        ("ns.yaml", NAMESPACE),
        ("db.yaml", &sealed),
        ("map.yaml", MAP),
        ("web.yaml", &deployment("web", 1, "1")),
    ];
    w.settled(1, &w.push(&files, "one"));

    let bad = fail(&w, "2");

    let all = until("the notifications", || {
        Some(published(&w, &receiver))
            .filter(|_| receiver.below("/hook/x").concat().contains("rolled back"))
    });
    assert!(all.contains("exit code 101") && all.contains("/run (secret) (secret)"), "{all}");
    assert!(!all.contains(PASSWORD) && !all.contains(OUTPUT), "{all}");
    let waited = w.mainstay(1, &["wait", &bad, "--dir", dir]);
    let shown = String::from_utf8([waited.stdout, waited.stderr].concat()).unwrap();
    assert!(shown.contains(r#"what is ["(secret)"]"#), "{shown}");

    w.stop_server(1);
    let config = w.server_dir(1).join("server.yaml");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(
        &config,
        text.replacen("\nsource:\n", "\nsource:\n  publishContainerOutput: true\n", 1),
    )
    .unwrap();
    w.start_server(1);
    w.git(&["pull", "--quiet", "--rebase", w.path("repo.git").to_str().unwrap(), "main"])
        .status()
        .unwrap();
    fail(&w, "3");

    let all = published(&w, &receiver);
    assert!(all.contains(r#"what is ["(secret)"]"#) && !all.contains(PASSWORD), "{all}");
}
