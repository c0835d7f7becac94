//! `kubectl rollout` and `kubectl scale` of StatefulSets, DaemonSets and ReplicationControllers
//! that Git owns: their output and their commits.

use std::path::Path;

use expect_test::expect_file;

use super::{
    commits::typed,
    world::{World, kubectls},
};

const SETS: &str = "\
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  replicas: 0
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: \"db:1\"}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: log, namespace: shop}
spec:
  selector: {matchLabels: {app: log}}
  template:
    metadata: {labels: {app: log}}
    spec: {containers: [{name: log, image: \"log:1\"}]}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: old, namespace: shop}
spec:
  replicas: 0
  selector: {app: old}
  template:
    metadata: {labels: {app: old}}
    spec: {containers: [{name: old, image: \"old:1\"}]}
";

/// `undo` must find each revision and restore it with a commit.
#[test]
fn rollout_history_and_undo_use_controller_revisions_and_commits() {
    let name = "rollout_history_and_undo_use_controller_revisions_and_commits";
    let Some(kubectl) = kubectls(name).into_iter().next() else { return };
    let world = World::up(1);
    world.pushes("sets.yaml", SETS);
    let files = tempfile::tempdir().unwrap();
    let versions = |count: usize| {
        world.until(&format!("there are {count} versions"), || {
            let args = ["get", "controllerrevisions", "-n", "shop", "-o", "name"];
            world.kubectl(0, "kubectl", &args).is_ok_and(|all| all.lines().count() == count)
        });
    };
    let mut all = String::new();
    let mut does = |commands: &[&str]| {
        all += &typed(&world, &kubectl, files.path(), "shop", commands);
    };
    versions(2);
    does(&[
        "rollout status statefulset/db",
        "rollout status daemonset/log",
        "set image statefulset/db db=db:2",
        "set image daemonset/log log=log:2",
    ]);
    versions(4);
    does(&[
        "rollout history statefulset/db",
        "rollout history daemonset/log --revision=1",
        "rollout undo statefulset/db",
        "rollout undo daemonset/log --to-revision=1",
        "rollout restart daemonset/log",
        "scale statefulset db --replicas=2",
        "scale rc old --replicas=1",
        "rollout status statefulset/db --timeout=1s",
    ]);
    let golden =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kubectl/scripts/rollouts.golden");
    expect_file![golden].assert_eq(&all);
    world.until("the number is taken", || {
        let args = ["get", "pods", "-n", "shop", "-o", "name"];
        // There is no node for the first pod, so the second pod is not created yet.
        world.kubectl(0, "kubectl", &args).is_ok_and(|pods| {
            pods.lines().count() == 2 && pods.contains("pod/db-0") && pods.contains("pod/old-")
        })
    });
}
