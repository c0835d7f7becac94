//! The predictions of `plan` and `vet` for PVCs, StorageClasses and host ports.

use expect_test::expect;
use kinds::CommitState;
use model::Key;
use serde_json::{Value, json};

use super::{
    forecast::{check, desired},
    world::{World, deployment, pod},
};
use crate::{forecast, preview::vet};

fn world(nodes: &[&str]) -> World {
    let mut world = World::new();
    nodes.iter().for_each(|name| world.node(name, "4", "8Gi"));
    world
}

fn claim_spec(class: Option<&str>) -> Value {
    let resources = json!({ "requests": { "storage": "1Gi" } });
    json!({ "accessModes": ["ReadWriteOnce"], "resources": resources, "storageClassName": class })
}

fn claim(name: &str, class: Option<&str>) -> Value {
    let metadata = json!({ "name": name, "namespace": "default" });
    let spec = claim_spec(class);
    json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec })
}

fn class(name: &str, provisioner: &str, mode: &str) -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": name },
        "provisioner": provisioner, "volumeBindingMode": mode,
    })
}

fn with_volume(name: &str, volume: Value) -> Value {
    let mut value = deployment(name, 1, "app:1", json!({}));
    value["spec"]["template"]["spec"]["volumes"] = json!([volume]);
    value
}

/// A Deployment that mounts the PVC of the same name.
fn user(name: &str) -> Value {
    with_volume(name, json!({ "name": "data", "persistentVolumeClaim": { "claimName": name } }))
}

fn stateful_set(name: &str, replicas: i32, class: Option<&str>) -> Value {
    let templates = json!([{ "metadata": { "name": "data" }, "spec": claim_spec(class) }]);
    let mut value =
        deployment(name, replicas, "db:1", json!({ "volumeClaimTemplates": templates }));
    value["kind"] = "StatefulSet".into();
    value
}

fn with_port(name: &str, image: &str, spec: Value) -> Value {
    let mut value = deployment(name, 1, image, spec);
    let ports = json!([{ "containerPort": 80, "hostPort": 8080 }]);
    value["spec"]["template"]["spec"]["containers"][0]["ports"] = ports;
    value
}

#[test]
fn forecast_uses_pvcs_and_storage_classes_of_the_same_commit() {
    let world = world(&["a"]);
    check(
        &world,
        &[claim("notes", None), user("notes")],
        &[],
        expect![[r#"
        1 of Deployment default/notes on a
    "#]],
    );
    let wiki = [claim("wiki", Some("local-path")), user("wiki")];
    check(
        &world,
        &wiki,
        &[],
        expect![[r#"
            1 of Deployment default/wiki: claim wiki: storageclass.storage.k8s.io "local-path" not found; available: local. Specify one of them, omit the class, or add a StorageClass "local-path" with provisioner: local.mainstay.io
        "#]],
    );
    for mode in ["Immediate", "WaitForFirstConsumer"] {
        let class = class("local-path", model::LOCAL_DRIVER, mode);
        let wanted = [&wiki[..], &[class]].concat();
        check(&world, &wanted, &[], expect!["1 of Deployment default/wiki on a\n"]);
    }
    check(
        &world,
        &[user("typo")],
        &[],
        expect![[r#"
        1 of Deployment default/typo: 0/1 nodes are available: persistentvolumeclaim "typo" not found.
    "#]],
    );
    let scratch = json!({ "volumeClaimTemplate": { "spec": claim_spec(None) } });
    let cache = with_volume("cache", json!({ "name": "tmp", "ephemeral": scratch }));
    check(
        &world,
        &[cache],
        &[],
        expect![[r#"
        1 of Deployment default/cache on a
    "#]],
    );
}

#[test]
fn forecast_binds_each_pv_to_only_one_pvc() {
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": "disk" },
        "spec": {
            "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteOnce"],
            "storageClassName": "manual", "hostPath": { "path": "/srv" },
        },
    });
    let class = class("manual", "kubernetes.io/no-provisioner", "WaitForFirstConsumer");
    let wanted = [class, volume, stateful_set("db", 2, Some("manual"))];
    check(
        &world(&["a"]),
        &wanted,
        &[],
        expect![[r#"
            1 of StatefulSet default/db on a
            1 of StatefulSet default/db: claim data-db-1: no PersistentVolume matches, and the cluster does not provision volumes for StorageClass "manual" (provisioner kubernetes.io/no-provisioner). Add a PersistentVolume, or use a StorageClass with provisioner: local.mainstay.io
        "#]],
    );
}

#[test]
fn forecast_pins_a_stateful_set_to_its_volumes_and_a_rename_gets_empty_ones() {
    let mut world = world(&["a"]);
    world.commit('1', vec![stateful_set("db", 1, None)], None);
    world.roll();
    world.node("b", "64", "64Gi");
    let mut updated = stateful_set("db", 1, None);
    updated["spec"]["template"]["spec"]["nodeSelector"] = json!({ "kubernetes.io/hostname": "b" });
    check(
        &world,
        &[updated],
        &[],
        expect![[r#"
        1 of StatefulSet default/db: 0/2 nodes are available: 1 node(s) didn't match PersistentVolume's node affinity, 1 node(s) didn't match Pod's node affinity/selector.
    "#]],
    );

    let (renamed, old) = (desired(&stateful_set("pg", 1, None)), "StatefulSet.apps/default/db");
    let found = forecast(world.view(), &[renamed], &[Key::parse(old).unwrap()], world.now);
    let keys = [found.deleted, found.empty_claims, found.retained_claims];
    let names = keys.map(|keys| keys.iter().map(|key| key.name.to_string()).collect::<Vec<_>>());
    assert_eq!(names, [["db-0"], ["data-pg-0"], ["data-db-0"]]);
}

/// The forecast and the cluster agree.
#[test]
fn an_update_that_needs_the_host_port_of_its_old_pod_stalls() {
    let mut world = world(&["a"]);
    world.commit('1', vec![with_port("edge", "edge:1", json!({}))], None);
    world.roll();
    let update = with_port("edge", "edge:2", json!({}));
    check(
        &world,
        std::slice::from_ref(&update),
        &[],
        expect![[r#"
            1 of Deployment default/edge: 0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports. The update would stall: old pods stop only when a new one is ready. Set spec.strategy.rollingUpdate.maxUnavailable: 1, or spec.strategy.type: Recreate
        "#]],
    );
    let recreate = with_port("edge", "edge:2", json!({ "strategy": { "type": "Recreate" } }));
    check(&world, &[recreate], &[], expect!["1 of Deployment default/edge on a\n"]);
    let mut pinned = pod("pinned", "1", json!({ "nodeName": "a" }));
    pinned["spec"]["containers"][0]["ports"] = json!([{ "containerPort": 1, "hostPort": 8080 }]);
    check(
        &world,
        &[pinned],
        &[],
        expect![[r#"
            1 of Pod default/pinned: node a would reject the pod: node(s) didn't have free ports for the requested pod ports.
        "#]],
    );

    world.commit('2', vec![update], None);
    world.roll();
    assert_eq!(world.get_commit('2').status.state, CommitState::Progressing);
}

#[test]
fn vet_warns_of_storage_and_host_port_problems_without_knowing_the_nodes() {
    let warnings = |objects: &[Value]| {
        let (world, wanted) = (World::new(), objects.iter().map(desired).collect::<Vec<_>>());
        let all = vet::warnings(world.view(), &wanted, world.now);
        all.iter().map(|warning| format!("{warning}\n")).collect::<String>()
    };
    let recreate = json!({ "strategy": { "type": "Recreate" } });
    let fine = [
        claim("notes", None),
        user("notes"),
        class("now", model::LOCAL_DRIVER, "Immediate"),
        stateful_set("db", 1, Some("now")),
        user("data-db-0"),
        with_port("edge", "edge:1", recreate),
    ];
    assert_eq!(warnings(&fine), "");
    let mut daemon = with_port("proxy", "proxy:1", json!({}));
    daemon["kind"] = "DaemonSet".into();
    daemon["spec"].as_object_mut().unwrap().remove("replicas");
    let wrong = [
        claim("wiki", Some("local-path")),
        class("gp3", "ebs.csi.aws.com", "WaitForFirstConsumer"),
        stateful_set("db", 1, Some("gp3")),
        user("typo"),
        with_port("edge", "edge:1", json!({})),
        daemon,
    ];
    expect![[r#"
        app.yaml:1: spec: PersistentVolumeClaim default/wiki cannot be bound: storageclass.storage.k8s.io "local-path" not found; available: gp3, local. Specify one of them, omit the class, or add a StorageClass "local-path" with provisioner: local.mainstay.io
        app.yaml:1: spec.volumeClaimTemplates[0]: PersistentVolumeClaim default/data-db-0 cannot be bound: no PersistentVolume matches, and the cluster does not provision volumes for StorageClass "gp3" (provisioner ebs.csi.aws.com). Add a PersistentVolume, or use a StorageClass with provisioner: local.mainstay.io
        app.yaml:1: Deployment default/typo mounts PVC typo, which is not defined in these files; its pods will stay Pending until the PVC exists
        app.yaml:1: spec.strategy: an update of Deployment default/edge needs a spare node because of host port 8080: old pods stop only when a new one is ready. Set spec.strategy.rollingUpdate.maxUnavailable: 1, or spec.strategy.type: Recreate
        app.yaml:1: Deployment default/edge requests host port 8080, which DaemonSet default/proxy uses on every node; change one of the ports, or schedule them on different nodes
    "#]].assert_eq(&warnings(&wrong));
}
