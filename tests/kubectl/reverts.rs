//! The cluster reverts a failed rollout while other changes go into the log.

use std::{fmt::Write, fs};

use serde_json::json;

use super::world::{World, kubectls};

/// A Deployment that never gets a pod, as there is no node.
const BAD: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: bad}
spec:
  progressDeadlineSeconds: 20
  selector: {matchLabels: {app: bad}}
  template:
    metadata: {labels: {app: bad}}
    spec: {containers: [{name: c, image: none}]}
";

/// The cluster must not block writes to the branch by rejecting its own revert, or restore objects
/// whose deletion was approved.
#[test]
fn a_revert_is_admitted_whatever_was_deleted_before_it() {
    if kubectls("a_revert_is_admitted_whatever_was_deleted_before_it").is_empty() {
        return;
    }
    let world = World::up(1);
    let kubectl = |args: &[&str]| world.kubectl(0, "kubectl", args);
    let mut maps = String::new();
    let names: Vec<String> = (1..=12).map(|n| format!("c{n}")).collect();
    for name in &names {
        let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: NAME}\n---\n";
        write!(maps, "{}", text.replace("NAME", name)).unwrap();
    }
    world.pushes("maps.yaml", &maps);
    let wait = ["wait", "commit", "--all", "--for=condition=Ready", "--timeout=60s"];
    world.until("they are there", || kubectl(&["get", "cm", "c12"]).is_ok());
    kubectl(&wait).unwrap();
    world.pushes("bad.yaml", BAD);
    world.until("the rollout begins", || kubectl(&["get", "deployment", "bad"]).is_ok());
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    kubectl(&[&["delete", "cm"], &names[..]].concat()).unwrap();
    assert!(kubectl(&["get", "deployment", "bad"]).is_ok(), "too slow: it has failed already");

    world.until("it is reverted", || {
        world.git(&["log", "--format=%B"]).contains("Mainstay-Reverts")
    });
    let create = ["create", "cm", "after"];
    world.until("writes are taken again", || match kubectl(&create) {
        Ok(_) => true,
        Err(why) => {
            assert!(!why.contains("Prune-Approved"), "{why}");
            false
        }
    });
    assert!(kubectl(&["get", "deployment", "bad"]).is_err());
    let left = kubectl(&["get", "cm", "-o", "name"]).unwrap();
    assert!(!left.contains("/c1"), "{left}");
}

/// A rollback whose objects need several log entries is applied and pushed at the first attempt.
#[test]
fn a_large_revert_is_applied_in_parts() {
    let world = World::up(1);
    let write_maps = |letter: &str| {
        for n in 1..=12 {
            let map = json!({
                "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": format!("c{n}") },
                "data": { "a": letter.repeat(300_000) },
            });
            fs::write(world.work().join(format!("c{n}.json")), map.to_string()).unwrap();
        }
    };
    let wait = || {
        let tip = world.git(&["rev-parse", "main"]);
        let waited = world.asks(&["wait", "--commit", tip.trim(), "--timeout", "100s"]);
        assert!(waited.status.success(), "{waited:?}");
    };
    write_maps("a");
    world.pushes("bad.yaml", "");
    wait();
    write_maps("b");
    let maps =
        Vec::from_iter((1..=12).map(|n| json!({ "configMapRef": { "name": format!("c{n}") } })));
    let bad = BAD.replace("image: none", &format!("image: none, envFrom: {}", json!(maps)));
    world.pushes("bad.yaml", &bad.replace("Seconds: 20", "Seconds: 1"));
    world.until("it is reverted", || {
        world.git(&["log", "--format=%B"]).contains("Mainstay-Reverts")
    });
    wait();
    let log = world.stop(0);
    assert!(!log.contains("rollback postponed") && !log.contains("look failed"), "{log}");
}
