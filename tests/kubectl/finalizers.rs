//! Finalizers that operators set on objects of Git: they stay on the live object, and a deletion
//! waits for them.

use super::world::{World, kubectls};

const SITE: &str = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: site}
data: {a: b}
";

fn finalizers(world: &World, name: &str) -> Result<String, String> {
    let args = ["get", "cm", name, "-o", "jsonpath={.metadata.finalizers}"];
    world.kubectl(0, "kubectl", &args)
}

fn patch(world: &World, name: &str, finalizers: &str) -> Result<String, String> {
    let patch = format!("{{\"metadata\":{{\"finalizers\":{finalizers}}}}}");
    let args = ["patch", "cm", name, "--type=merge", "-p", &patch, "-o", "yaml"];
    world.kubectl(0, "kubectl", &args)
}

/// Cleanup must not be skipped or requested endlessly, and fields written by an operator must not
/// be committed.
#[test]
fn operator_adds_and_removes_its_finalizer_without_commits() {
    if kubectls("operator_adds_and_removes_its_finalizer_without_commits").is_empty() {
        return;
    }
    let world = World::up(1);
    let tip = || world.git(&["rev-parse", "HEAD"]);
    world.pushes("site.yaml", SITE);
    world.until("it is there", || finalizers(&world, "site").is_ok());
    let pushed = tip();
    patch(&world, "site", "[\"a.b/c\"]").unwrap();
    assert_eq!(finalizers(&world, "site").unwrap(), "[\"a.b/c\"]");
    assert_eq!(tip(), pushed, "no commit");
    world.pushes("site.yaml", &SITE.replace("a: b", "a: c"));
    let data = ["get", "cm", "site", "-o", "jsonpath={.data.a}"];
    world.until("the push is taken", || world.kubectl(0, "kubectl", &data).unwrap() == "c");
    assert_eq!(finalizers(&world, "site").unwrap(), "[\"a.b/c\"]", "a push leaves it");

    world.kubectl(0, "kubectl", &["delete", "cm", "site", "--wait=false"]).unwrap();
    let deleted = tip();
    assert_ne!(deleted, pushed);
    let ends = ["get", "cm", "site", "-o", "jsonpath={.metadata.deletionTimestamp}"];
    assert!(!world.kubectl(0, "kubectl", &ends).unwrap().is_empty(), "it waits");
    // An operator that writes to the object during the cleanup does not bring the file back.
    world.kubectl(0, "kubectl", &["annotate", "cm", "site", "cleanup=begun"]).unwrap();
    let last = patch(&world, "site", "null").unwrap();
    assert!(!last.contains("finalizers"), "the patched object is answered: {last}");
    assert!(finalizers(&world, "site").unwrap_err().contains("not found"));
    assert_eq!(tip(), deleted, "no commit");
    world.pushes("other.yaml", &SITE.replace("site", "other"));
    world.until("another push is taken", || finalizers(&world, "other").is_ok());
    assert!(finalizers(&world, "site").is_err(), "it stays away");
}

/// A finalizer in the manifest must not make the object undeletable.
#[test]
fn finalizer_in_a_manifest_is_not_reapplied_after_removal() {
    if kubectls("finalizer_in_a_manifest_is_not_reapplied_after_removal").is_empty() {
        return;
    }
    let world = World::up(1);
    let manifest = SITE.replace("{name: site}", "{name: site, finalizers: [a.b/c]}");
    world.pushes("site.yaml", &manifest);
    world.until("it is there", || finalizers(&world, "site").is_ok_and(|f| f == "[\"a.b/c\"]"));
    patch(&world, "site", "null").unwrap();
    world.pushes("site.yaml", &manifest.replace("a: b", "a: c"));
    let data = ["get", "cm", "site", "-o", "jsonpath={.data.a}"];
    world.until("the push is taken", || world.kubectl(0, "kubectl", &data).unwrap() == "c");
    assert_eq!(finalizers(&world, "site").unwrap(), "", "it was taken away");
    // An object that kubectl applies has the finalizer, and its deletion waits.
    let applied = manifest.replace("name: site", "name: applied");
    world.feed(0, "kubectl", &["apply", "-f", "-"], &applied).unwrap();
    assert_eq!(finalizers(&world, "applied").unwrap(), "[\"a.b/c\"]");
    world.kubectl(0, "kubectl", &["delete", "cm", "applied", "--wait=false"]).unwrap();
    assert_eq!(finalizers(&world, "applied").unwrap(), "[\"a.b/c\"]");
    patch(&world, "applied", "null").unwrap();
    assert!(finalizers(&world, "applied").is_err());
}
