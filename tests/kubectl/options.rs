//! Annotations of other tools for applying and pruning have the effect that users of those tools
//! know.

use super::world::{World, kubectls};

/// A ConfigMap with one annotation.
fn map(name: &str, annotation: &str, text: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {name}\n  namespace: free\n  \
         annotations: {{{annotation}}}\ndata:\n  text: {text}\n---\n"
    )
}

const ONCE: &str = "kustomize.toolkit.fluxcd.io/ssa: IfNotPresent";
const KEPT: &str = "argocd.argoproj.io/sync-options: Prune=false";
const ALSO_KEPT: &str = "kustomize.toolkit.fluxcd.io/prune: disabled";

/// An object annotated to be kept must not be pruned, and a create-only object must not be
/// overwritten.
#[test]
fn prune_disabled_and_create_only_annotations_are_honored() {
    let name = "prune_disabled_and_create_only_annotations_are_honored";
    if kubectls(name).is_empty() {
        return;
    }
    let world = World::up(1);
    let kubectl = |args: &str| {
        let args: Vec<&str> = ["-n", "free"].into_iter().chain(args.split(' ')).collect();
        world.kubectl(0, "kubectl", &args)
    };
    let text = |name: &str| kubectl(&format!("get cm {name} -o jsonpath={{.data.text}}"));
    let has = |name: &str, wanted: &str| text(name).is_ok_and(|text| text == wanted);
    let all = |once: &str| {
        map("once", ONCE, once) + &map("kept", KEPT, "a") + &map("also", ALSO_KEPT, "a")
    };
    world.pushes("options.yaml", &(all("one") + &map("gone", "a: b", "a")));
    world.until("all is there", || {
        ["kept", "also", "gone"].iter().all(|name| has(name, "a")) && has("once", "one")
    });

    // A change in Git is not applied. A change by kubectl creates no commit, and stays.
    world.pushes("options.yaml", &(all("two") + &map("gone", "a: b", "b")));
    world.until("the second commit runs", || has("gone", "b"));
    assert!(has("once", "one"), "it was there already: {:?}", text("once"));
    let head = world.git(&["rev-parse", "HEAD"]);
    kubectl("patch cm once -p {\"data\":{\"text\":\"mine\"}}").unwrap();
    assert!(has("once", "mine"), "{:?}", text("once"));
    assert_eq!(world.git(&["rev-parse", "HEAD"]), head, "Git would not bring it back");
    // After its deletion the object is created again, with the content that Git has now.
    kubectl("delete cm once").unwrap();
    world.until("it is made again", || has("once", "two"));

    // An object without a file stays if its annotation says so; others are deleted.
    world.pushes("options.yaml", &map("once", ONCE, "two"));
    world.until("what says nothing is gone", || text("gone").is_err());
    assert!(has("kept", "a") && has("also", "a") && has("once", "two"));
    let status = String::from_utf8(world.asks(&["status"]).stdout).unwrap();
    assert!(status.contains("ConfigMap free/kept is not pruned"), "{status}");
    let adopted = world.asks(&["adopt", "cm/kept", "--namespace", "free"]);
    assert!(adopted.status.success(), "{}", String::from_utf8_lossy(&adopted.stderr));
    let file = world.git(&["show", "HEAD:free/configmap-kept.yaml"]);
    assert!(file.contains("Prune=false") && !file.contains("mainstay.io/"), "{file}");
}
