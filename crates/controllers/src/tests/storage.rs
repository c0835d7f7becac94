//! PVCs and their volumes.

use k8s_openapi::api::{
    core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod},
    storage::v1::StorageClass,
};
use model::{Key, NodeName};
use serde_json::{Value, json};
use state::Command;

use super::world::{World, pod};
use crate::storage::{claim::fault, volume::is_to_remove};

pub(super) fn claim(name: &str, spec: Value) -> Value {
    let mut value = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": { "name": name, "namespace": "default" },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "resources": { "requests": { "storage": "1Gi" } },
        },
    });
    merge(&mut value["spec"], &spec);
    value
}

fn merge(into: &mut Value, more: &Value) {
    for (field, inner) in more.as_object().into_iter().flatten() {
        into[field] = inner.clone();
    }
}

pub(super) fn volume(name: &str, size: &str, spec: Value) -> Value {
    let mut value = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": name },
        "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": { "storage": size },
            "nfs": { "server": "files", "path": "/a" }, "storageClassName": "",
        },
    });
    merge(&mut value["spec"], &spec);
    value
}

pub(super) fn user(name: &str, claim: &str) -> Value {
    let volumes = json!([{ "name": "data", "persistentVolumeClaim": { "claimName": claim } }]);
    pod(name, "1", json!({ "volumes": volumes }))
}

/// The node's agent reports these volume directories.
pub(super) fn hold(world: &mut World, node: &str, folders: &[String]) {
    let status = world.get::<Node>(node).status.clone();
    let mut status = serde_json::to_value(status).unwrap();
    status["volumesInUse"] = json!(folders);
    let (node, labels) = (NodeName::new(node), model::Labels::new());
    world.done(vec![Command::ObserveNode {
        node,
        labels,
        status,
        pod_range: String::new(),
        merged: None,
    }]);
}

/// The phase of a claim and its volume.
pub(super) fn state(world: &World, name: &str) -> (String, String) {
    let claim = world.get::<PersistentVolumeClaim>(name);
    let phase = claim.status.clone().unwrap_or_default().phase.unwrap_or_default();
    (phase, claim.spec.clone().unwrap().volume_name.unwrap_or_default())
}

pub(super) fn on(world: &World, pod: &str) -> String {
    world.get::<Pod>(pod).spec.clone().unwrap().node_name.unwrap_or_default()
}

pub(super) fn phase(world: &World, volume: &str) -> Option<String> {
    let volume = world.view().get::<PersistentVolume>("", volume)?;
    volume.status.clone().unwrap_or_default().phase
}

fn gone<T: k8s_openapi::Resource>(world: &World, namespace: &str, name: &str) -> bool {
    world.view().object(&Key::of::<T>(namespace, name)).is_none()
}

#[test]
fn pvc_is_provisioned_on_the_node_of_its_first_consumer() {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    world.node("b", "4", "8Gi");
    world.put(claim("data", json!({})));
    world.settle();
    assert_eq!(state(&world, "data"), ("Pending".into(), String::new()));
    assert_eq!(world.messages("WaitForFirstConsumer").len(), 1);
    let object = world.view().object(&Key::of::<PersistentVolumeClaim>("default", "data"));
    assert_eq!(fault(world.view(), object.unwrap()), None);

    world.put(user("one", "data"));
    world.settle();
    let (phase_of_claim, name) = state(&world, "data");
    assert_eq!(phase_of_claim, "Bound");
    assert_eq!(phase(&world, &name).as_deref(), Some("Bound"));
    let spec = world.view().get::<PersistentVolume>("", &name).unwrap().spec.clone().unwrap();
    assert_eq!(spec.storage_class_name.as_deref(), Some("local"));
    assert_eq!(spec.csi.unwrap().driver, "local.mainstay.io");
    // Later pods with this claim must run on the node that has the data.
    for n in 0..3 {
        world.put(user(&format!("more-{n}"), "data"));
    }
    world.settle();
    let node = on(&world, "one");
    assert!((0..3).all(|n| on(&world, &format!("more-{n}")) == node));
    assert!(world.full_pass().is_empty(), "{:?}", world.full_pass());
}

/// A directory can fill its disk unless the file system enforces a size limit, and the PVC reports
/// which is the case.
#[test]
fn pvc_condition_reports_when_its_size_is_not_enforced() {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    world.put(claim("data", json!({})));
    world.put(user("one", "data"));
    world.settle();
    let messages = |world: &World| {
        let status = world.get::<PersistentVolumeClaim>("data").status.clone().unwrap();
        let conditions = status.conditions.unwrap_or_default();
        conditions.into_iter().map(|c| c.message.unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(messages(&world), Vec::<String>::new(), "the agent has not said anything");
    let mut report = |held: &str, why: &str| {
        let status = world.get::<Node>("a").status.clone();
        let mut status = serde_json::to_value(status).unwrap();
        let conditions = status["conditions"].as_array_mut().unwrap();
        conditions.retain(|condition| condition["type"] != "VolumeSizesHeld");
        conditions.push(json!({ "type": "VolumeSizesHeld", "status": held, "message": why }));
        let (node, labels) = (NodeName::new("a"), model::Labels::new());
        world.done(vec![Command::ObserveNode {
            node,
            labels,
            status,
            pod_range: String::new(),
            merged: None,
        }]);
        world.settle();
        messages(&world)
    };
    let why = "the file system at / is not mounted with prjquota";
    let text = format!("node a does not enforce the size of this PVC: {why}");
    assert_eq!(report("False", why), [text]);
    assert_eq!(report("True", "PVC sizes are enforced"), Vec::<String>::new());
    assert!(world.full_pass().is_empty(), "{:?}", world.full_pass());
}

#[test]
fn pods_created_together_are_scheduled_to_the_node_of_their_shared_pvc() {
    let mut world = World::new();
    for node in ["a", "b", "c"] {
        world.node(node, "4", "8Gi");
    }
    world.put(claim("data", json!({})));
    for n in 0..4 {
        world.put(user(&format!("p{n}"), "data"));
    }
    world.settle();
    let node = on(&world, "p0");
    assert!(!node.is_empty());
    assert!((0..4).all(|n| on(&world, &format!("p{n}")) == node));
}

#[test]
fn volume_data_is_removed_only_after_its_pvc_and_pods_are_gone() {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    world.put(claim("data", json!({})));
    world.put(user("one", "data"));
    world.settle();
    let (_, name) = state(&world, "data");
    let id = name.strip_prefix("pvc-").unwrap().to_owned();
    hold(&mut world, "a", &[format!("local.mainstay.io/default/data/{id}")]);
    world.report(&Key::of::<Pod>("default", "one"), true);
    let is_to_go = |world: &World| {
        let object = |key: Key| world.view().object(&key).unwrap();
        let volume = object(Key::of::<PersistentVolume>("", &name));
        is_to_remove(volume, object(Key::of::<Node>("", "a")))
    };
    world.delete::<PersistentVolume>("", &name);
    world.settle();
    assert!(!is_to_go(&world), "a claim has it");
    world.delete::<PersistentVolumeClaim>("default", "data");
    world.settle();
    assert!(!gone::<PersistentVolumeClaim>(&world, "default", "data"), "a pod uses it");
    world.delete::<Pod>("default", "one");
    world.run_pods();
    world.settle();
    assert!(gone::<PersistentVolumeClaim>(&world, "default", "data"));
    assert!(is_to_go(&world), "its node has the folder still");
    hold(&mut world, "a", &[]);
    world.settle();
    assert!(gone::<PersistentVolume>(&world, "", &name));
}

#[test]
fn retain_reclaim_policy_leaves_the_pv_released() {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    world.put(json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "kept" },
        "provisioner": "local.mainstay.io", "reclaimPolicy": "Retain",
    }));
    world.put(claim("data", json!({ "storageClassName": "kept" })));
    world.settle();
    // With immediate binding the claim needs no pod.
    let (phase_of_claim, name) = state(&world, "data");
    assert_eq!(phase_of_claim, "Bound");
    world.delete::<PersistentVolumeClaim>("default", "data");
    world.settle();
    assert_eq!(phase(&world, &name).as_deref(), Some("Released"));
    world.delete::<PersistentVolume>("", &name);
    world.settle();
    assert!(gone::<PersistentVolume>(&world, "", &name));
}

#[test]
fn static_pvs_bind_to_the_best_fitting_pvc() {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    world.put(volume("large", "10Gi", json!({})));
    world.put(volume("small", "2Gi", json!({})));
    world.put(volume("tiny", "1Mi", json!({})));
    let kept = json!({ "claimRef": { "namespace": "default", "name": "other" } });
    world.put(volume("kept", "1Gi", kept));
    world.put(claim("data", json!({ "storageClassName": "" })));
    world.settle();
    assert_eq!(state(&world, "data"), ("Bound".into(), "small".into()));
    assert_eq!(phase(&world, "kept").as_deref(), Some("Available"));
    world.put(claim("other", json!({ "storageClassName": "" })));
    world.put(claim("third", json!({ "storageClassName": "" })));
    world.put(claim("fourth", json!({ "storageClassName": "" })));
    world.settle();
    assert_eq!(state(&world, "other").1, "kept");
    let both = (state(&world, "third"), state(&world, "fourth"));
    assert_eq!(both.0, ("Pending".into(), String::new()), "the first in order of names has it");
    assert_eq!(both.1, ("Bound".into(), "large".into()));
    world.delete::<PersistentVolume>("", "small");
    world.settle();
    assert_eq!(phase(&world, "small").as_deref(), Some("Bound"), "a claim has it");
    assert!(world.full_pass().is_empty(), "{:?}", world.full_pass());
}

#[test]
fn pending_pod_reports_why_its_pvc_is_unbound() {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    world.put(user("one", "data"));
    world.settle();
    let waits = |world: &World| {
        let pod = world.get::<Pod>("one");
        controller_core::pods::condition(pod, "PodScheduled")
            .and_then(|c| c.message.clone())
            .unwrap()
    };
    let text = "0/1 nodes are available: persistentvolumeclaim \"data\" not found.";
    assert_eq!(waits(&world), text);
    world.put(claim("data", json!({ "storageClassName": "gp2" })));
    world.settle();
    assert_eq!(
        waits(&world),
        "0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims (data: StorageClass \"gp2\" \
         not found)."
    );
    let object = world.view().object(&Key::of::<PersistentVolumeClaim>("default", "data"));
    assert_eq!(
        fault(world.view(), object.unwrap()).unwrap(),
        "storageclass.storage.k8s.io \"gp2\" not found; available: local. Specify one of them, omit the class, or \
         add a StorageClass \"gp2\" with provisioner: local.mainstay.io"
    );
    world.put(json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "gp2" },
        "provisioner": "local.mainstay.io", "volumeBindingMode": "WaitForFirstConsumer",
    }));
    world.settle();
    assert_eq!((on(&world, "one"), state(&world, "data").0), ("a".into(), "Bound".into()));
}

#[test]
fn pvc_binds_to_data_left_on_a_node_by_a_previous_cluster() {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    world.node("b", "4", "8Gi");
    hold(&mut world, "b", &["local.mainstay.io/default/data/of-old".to_owned()]);
    world.put(claim("data", json!({})));
    world.put(claim("fresh", json!({})));
    world.put(user("one", "data"));
    world.put(user("two", "fresh"));
    world.settle();
    assert_eq!((on(&world, "one"), state(&world, "data").1), ("b".into(), "pvc-of-old".into()));
    assert_ne!(state(&world, "fresh").1, "pvc-of-old");
    let found =
        "Recovered the existing data of PersistentVolumeClaim default/data as volume pvc-of-old";
    assert!(world.messages("ProvisioningSucceeded").contains(&found.to_owned()));
}

#[test]
fn commit_can_expand_a_pvc_and_keeps_its_binding() {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    world.commit('a', vec![claim("data", json!({})), user("one", "data")], None);
    world.settle();
    let bound = state(&world, "data");
    assert_eq!(bound.0, "Bound");
    let larger = json!({ "resources": { "requests": { "storage": "2Gi" } } });
    world.commit('b', vec![claim("data", larger), user("one", "data")], None);
    world.settle();
    assert_eq!(state(&world, "data"), bound);
    let status = world.get::<PersistentVolumeClaim>("data").status.clone().unwrap();
    assert_eq!(status.capacity.unwrap()["storage"].0, "2Gi");
}

#[test]
fn ephemeral_volume_is_created_and_deleted_with_its_pod() {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    let template = json!({ "spec": claim("x", json!({}))["spec"] });
    let volumes = json!([{ "name": "tmp", "ephemeral": { "volumeClaimTemplate": template } }]);
    world.put(pod("one", "1", json!({ "volumes": volumes })));
    world.settle();
    assert_eq!(state(&world, "one-tmp").0, "Bound");
    world.delete::<Pod>("default", "one");
    world.run_pods();
    world.settle();
    assert!(gone::<PersistentVolumeClaim>(&world, "default", "one-tmp"));
    assert!(world.all::<PersistentVolume>().is_empty());
}

#[test]
fn read_write_once_pod_pvc_is_used_by_only_one_pod() {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    world.put(claim("data", json!({ "accessModes": ["ReadWriteOncePod"] })));
    world.put(user("one", "data"));
    world.settle();
    world.put(user("two", "data"));
    world.settle();
    assert_eq!((on(&world, "one"), on(&world, "two")), ("a".into(), String::new()));
}

#[test]
fn default_storage_class_can_be_overridden_and_local_is_recreated() {
    let mut world = World::new();
    world.wait(10);
    world.put(json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": { "name": "mine",
            "annotations": { "storageclass.kubernetes.io/is-default-class": "true" } },
        "provisioner": "files.example.org",
    }));
    world.put(claim("data", json!({})));
    world.settle();
    let spec = world.get::<PersistentVolumeClaim>("data").spec.clone().unwrap();
    assert_eq!(spec.storage_class_name.as_deref(), Some("mine"));
    world.delete::<StorageClass>("", "local");
    world.settle();
    assert!(!gone::<StorageClass>(&world, "", "local"), "the cluster always has it");
}
