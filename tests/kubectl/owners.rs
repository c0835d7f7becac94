//! Objects that programs create in a namespace of Git: they create no commits, and are deleted with
//! their owner.

use super::{
    shared,
    world::{World, kubectls},
};

fn map(name: &str, metadata: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}{metadata}}}\ndata: {{a: b}}\n"
    )
}

/// A child must not lose its owner reference or outlive its owner.
#[test]
fn owned_objects_are_not_committed_and_are_garbage_collected() {
    if kubectls("owned_objects_are_not_committed_and_are_garbage_collected").is_empty() {
        return;
    }
    let world = World::up(1);
    let kubectl = |args: &[&str]| world.kubectl(0, "kubectl", args);
    let create = |text: &str| world.feed(0, "kubectl", &["create", "-f", "-"], text);
    let tip = || world.git(&["rev-parse", "HEAD"]);
    create(&map("parent", "")).unwrap();
    create(&map("adopted", "")).unwrap();
    let uid = kubectl(&["get", "cm", "parent", "-o", "jsonpath={.metadata.uid}"]).unwrap();
    let before = tip();
    let owner =
        format!("{{apiVersion: v1, kind: ConfigMap, name: parent, uid: {uid}, controller: true}}");
    create(&map("child", &format!(", ownerReferences: [{owner}]"))).unwrap();
    kubectl(&["label", "cm", "child", "seen=yes"]).unwrap();
    let of = |name: &str| {
        let args = ["get", "cm", name, "-o", "jsonpath={.metadata.ownerReferences[*].name}"];
        kubectl(&args)
    };
    assert_eq!(of("child").unwrap(), "parent");
    // An owner reference on an object of Git is kept on the live object, not in the file.
    let refs = format!(
        "{{\"metadata\":{{\"ownerReferences\":[{{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\
         \"name\":\"parent\",\"uid\":\"{uid}\"}}]}}}}"
    );
    kubectl(&["patch", "cm", "adopted", "--type=merge", "-p", &refs]).unwrap();
    assert_eq!(of("adopted").unwrap(), "parent");
    assert_eq!(tip(), before, "no commit");
    kubectl(&["label", "cm", "adopted", "a=b"]).unwrap();
    assert_ne!(tip(), before, "what people say of it is one");
    assert_eq!(of("adopted").unwrap(), "parent", "a commit leaves it");

    kubectl(&["delete", "cm", "parent"]).unwrap();
    world.until("the child goes with its owner", || of("child").is_err());
}

/// A client that holds a leader lock must not cause a commit every second.
#[test]
fn leader_election_locks_and_helm_releases_are_not_committed() {
    if kubectls("leader_election_locks_and_helm_releases_are_not_committed").is_empty() {
        return;
    }
    let world = shared::world();
    let namespace = shared::namespace(&world, "locks");
    let scope = ["-n", namespace];
    let kubectl =
        |args: &[&str]| world.kubectl(0, "kubectl", &[&scope[..], args].concat()).unwrap();
    let create_args = ["create", "-n", namespace, "-f", "-"];
    let create = |text: &str| world.feed(0, "kubectl", &create_args, text).unwrap();
    // Other tests move the tip of the branch, so only the commits of this namespace count.
    let commits = || world.git(&["rev-list", "HEAD", "--", namespace]);
    let leader = "control-plane.alpha.kubernetes.io/leader";
    create(&map("settings", ""));
    let before = commits();
    assert_eq!(before.lines().count(), 1, "an ordinary ConfigMap is committed");
    create(&map("lock", &format!(", annotations: {{{leader}: me}}")));
    let endpoints = map("lock", &format!(", annotations: {{{leader}: me}}"));
    create(&endpoints.replace("ConfigMap", "Endpoints").replace("data: {a: b}\n", ""));
    for name in ["cm/lock", "endpoints/lock", "cm/settings"] {
        for n in 0..3 {
            kubectl(&["annotate", "--overwrite", name, &format!("{leader}=renewed-{n}")]);
        }
    }
    // Helm's records of its releases, in a Secret or in a ConfigMap.
    let release = "apiVersion: v1\nkind: Secret\ntype: helm.sh/release.v1\nmetadata: {name: \
                   sh.helm.release.v1.demo.v1, labels: {owner: helm}}\ndata: {release: eA==}\n";
    create(release);
    create(&map("sh.helm.release.v1.demo.v1", ", labels: {owner: helm}"));
    kubectl(&["label", "secret", "sh.helm.release.v1.demo.v1", "status=deployed"]);
    kubectl(&["delete", "secret,cm", "sh.helm.release.v1.demo.v1"]);
    kubectl(&["delete", "cm,endpoints", "lock"]);
    assert_eq!(commits(), before);
}
