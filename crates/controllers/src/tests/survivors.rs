//! Survivors: pods of a lost cluster that still run. Those that fit are kept, all others are
//! replaced, and no pod runs twice.

use controller_core::survivors::Survivors;
use k8s_openapi::api::{
    apps::v1::ReplicaSet,
    core::v1::{Node, Pod},
};
use model::{
    Key, NodeName, Object, Revision, Timestamp,
    session::{Hello, Survivor},
};
use serde_json::{Value, json};

use super::world::{World, deployment, pod};
use crate::{
    WorkQueue,
    recall::PreviousCluster,
    survivors::{Next, NodeRejoin, Patience, SettledView},
};

pub(super) fn nodes(mut world: World) -> World {
    world.node("a", "8", "8Gi");
    world.node("b", "8", "8Gi");
    world
}

/// A cluster that will be lost, with these objects.
fn old(objects: Vec<Value>) -> World {
    let mut world = nodes(World::another());
    world.commit('a', objects, None);
    world.roll();
    world
}

/// The pods that a node still runs, with addresses of the node's range.
pub(super) fn running(old: &World, node: &str) -> Vec<Survivor> {
    let range = old.get::<Node>(node).spec.as_ref().unwrap().pod_cidr.clone().unwrap();
    let net = range.strip_suffix(".0/24").unwrap();
    let survivor = |(i, pod): (usize, &Object)| {
        let mut status = pod.view::<Pod>().unwrap().status.clone().unwrap();
        status.pod_ip = Some(format!("{net}.{}", i + 2));
        Survivor { pod: pod.clone(), status: Box::new(status) }
    };
    old.view().pods_on(&NodeName::new(node)).enumerate().map(survivor).collect()
}

fn bring(world: &mut World, node: &str, pods: Vec<Survivor>) {
    world.survivors.bring(&NodeName::new(node), pods);
    world.work_queue = WorkQueue::default();
}

/// The pods that have a node, with their uids, in order of names.
fn bound(world: &World) -> Vec<(Key, String)> {
    world.bound()
}

fn web(replicas: i32, image: &str) -> Value {
    deployment("web", replicas, image, json!({}))
}

/// A StatefulSet or a DaemonSet.
fn set(kind: &str, name: &str) -> Value {
    let mut value = deployment(name, 3, "x", json!({}));
    value["kind"] = kind.into();
    if kind == "DaemonSet" {
        value["spec"].as_object_mut().unwrap().remove("replicas");
    }
    value
}

fn alone() -> Value {
    pod("alone", "1", json!({}))
}

/// Each survivor of a StatefulSet keeps its number, each one of a DaemonSet its node, and none
/// waits for the pod before it.
#[test]
fn surviving_stateful_set_and_daemon_set_pods_keep_ordinal_and_node() {
    let sets = || vec![set("StatefulSet", "db"), set("DaemonSet", "log")];
    let old = old(sets());
    assert_eq!(bound(&old).len(), 5);
    let mut world = nodes(World::new());
    for node in ["a", "b"] {
        bring(&mut world, node, running(&old, node));
    }
    world.commit('a', sets(), None);
    world.settle();
    assert_eq!(bound(&world), bound(&old));
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

#[test]
fn surviving_pods_are_adopted_in_place_of_pending_pods() {
    let old = old(vec![web(3, "x"), alone()]);
    let mut world = nodes(World::new());
    for node in ["a", "b"] {
        bring(&mut world, node, running(&old, node));
    }
    world.commit('a', vec![web(3, "x"), alone()], None);
    world.settle();
    assert_eq!(bound(&world), bound(&old));
    assert_eq!(world.all::<Pod>().len(), 4);
    assert_eq!(world.messages("Kept").len(), 4);
    assert_eq!(world.get_commit('a').status.reason, "Healthy", "without a word of any node");
    assert_eq!(world.full_pass(), Vec::<String>::new());
    // A survivor that is reported late finds no waiting pod: the cluster has started its own.
    let mut late = nodes(World::new());
    late.commit('a', vec![web(3, "x"), alone()], None);
    late.settle();
    bring(&mut late, "a", running(&old, "a"));
    late.settle();
    assert_eq!(late.messages("Kept"), Vec::<String>::new());
}

#[test]
fn adopted_pods_that_use_the_api_are_replaced_one_at_a_time() {
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": { "name": "web" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view" },
        "subjects": [{ "kind": "ServiceAccount", "name": "default", "namespace": web(2, "x")["metadata"]["namespace"] }],
    });
    let old = old(vec![web(2, "x"), binding.clone()]);
    let mut world = nodes(World::new());
    for node in ["a", "b"] {
        let mut survivors = running(&old, node);
        for Survivor { pod, .. } in &mut survivors {
            let mut value = pod.value();
            value["metadata"]["creationTimestamp"] = "1969-01-01T00:00:00Z".into();
            *pod = Object::from_value(&value).unwrap();
        }
        bring(&mut world, node, survivors);
    }
    world.commit('a', vec![web(2, "x"), binding], None);
    world.settle();
    assert_eq!(["Kept", "StaleAPIClient"].map(|reason| world.messages(reason).len()), [2, 1]);
    ["a", "b"].into_iter().for_each(|node| bring(&mut world, node, Vec::new()));
    world.roll();
    world.work_queue = WorkQueue::default();
    world.settle();
    assert_eq!(world.messages("StaleAPIClient").len(), 2);
}

/// Checks how many survivors on node `a` are kept, and the reason for the others.
fn check(now: Vec<Value>, change: impl Fn(&mut Survivor), kept: usize, why: &str) {
    let old = old(vec![web(4, "x"), alone()]);
    let mut pods = running(&old, "a");
    pods.iter_mut().for_each(change);
    let mut world = nodes(World::new());
    bring(&mut world, "a", pods);
    world.commit('a', now, None);
    world.settle();
    let home = NodeRejoin::of(&hello("a", "lost"), "test");
    let lost = home.lost(world.view(), &world.survivors);
    assert_eq!(world.survivors.count_of(&NodeName::new("a")), Some(lost.len() + kept));
    assert_eq!(world.survivors.waiting(world.view()), lost.len());
    assert_eq!(world.messages("Kept").len(), kept, "{lost:?}");
    assert!(why.is_empty() && lost.is_empty() || lost.iter().any(|l| l.contains(why)), "{lost:?}");
    let of_lost = |key: &Key| lost.iter().any(|l| l.contains(key.name.as_str()));
    let same = bound(&world).into_iter().filter(|pod| bound(&old).contains(pod));
    assert!(!same.into_iter().any(|(key, _)| of_lost(&key)), "{lost:?}");
}

#[test]
fn surviving_pod_that_no_longer_matches_is_not_adopted() {
    let both = || vec![web(4, "x"), alone()];
    let nothing = |_: &mut Survivor| {};
    let on_a = running(&old(both()), "a").len();
    assert!(on_a > 1, "the test needs some");
    check(both(), nothing, on_a, "");
    let set = old(both()).all::<ReplicaSet>()[0].0.key().to_string();
    check(vec![web(4, "y"), alone()], nothing, 1, &format!("{set} no longer exists"));
    check(
        vec![web(1, "x"), alone()],
        nothing,
        2,
        "specifies a different pod template or already has enough pods",
    );
    check(vec![web(4, "x")], nothing, on_a - 1, "Pod default/alone no longer exists");
    let changed = pod("alone", "2", json!({}));
    check(vec![web(4, "x"), changed], nothing, on_a - 1, "Pod default/alone specifies a different");
    check(
        both(),
        |s| s.status.pod_ip = Some("10.244.9.2".into()),
        0,
        "its IP address is outside the node's pod CIDR",
    );
    let elsewhere = |s: &mut Survivor| {
        let mut value = s.pod.value();
        value["spec"]["nodeName"] = "b".into();
        s.pod = Object::from_value(&value).unwrap();
    };
    check(both(), elsewhere, 0, "its IP address is outside");
    // A node must not be able to change the privileges of its pods.
    let grown = |s: &mut Survivor| {
        let mut value = s.pod.value();
        value["spec"]["serviceAccountName"] = "admin".into();
        s.pod = Object::from_value(&value).unwrap();
    };
    check(both(), grown, 0, "specifies a different pod");
    let named = |s: &mut Survivor| {
        let mut value = s.pod.value();
        value["metadata"]["name"] = "../../README".into();
        s.pod = Object::from_value(&value).unwrap();
    };
    check(both(), named, 0, "specifies a different pod");
    let of_a_job = |s: &mut Survivor| {
        let mut value = s.pod.value();
        value["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "batch/v1", "kind": "Job", "name": "web", "uid": "j", "controller": true,
        }]);
        s.pod = Object::from_value(&value).unwrap();
    };
    check(both(), of_a_job, 0, "Job pods are never adopted");
    let ended = |s: &mut Survivor| s.status.phase = Some("Failed".into());
    check(both(), ended, 0, "");
}

#[test]
fn surviving_pods_are_adopted_without_waiting_for_their_sync_wave() {
    let late = |mut value: Value| {
        value["metadata"]["annotations"]["mainstay.io/wave"] = "1".into();
        value
    };
    let objects = |image: &str| {
        let first = deployment("first", 1, image, json!({}));
        vec![first, late(web(2, "x"))]
    };
    let old = old(objects("x"));
    let mut world = nodes(World::new());
    for node in ["a", "b"] {
        bring(&mut world, node, running(&old, node));
    }
    world.commit('a', objects("y"), None);
    world.settle();
    let kept = bound(&world).into_iter().filter(|pod| bound(&old).contains(pod)).count();
    assert_eq!(kept, 2, "both of web, though the first has yet to start");
}

fn recalled(world: &mut World, names: &[(&str, &str)]) {
    let mut recalled = PreviousCluster::default();
    names.iter().for_each(|(name, range)| recalled.put_node(name, range, *name != "lost"));
    let commands = recalled.await_nodes(world.view(), Patience::new(world.now, 120));
    world.done(commands);
}

fn range(world: &World, node: &str) -> String {
    world.get::<Node>(node).spec.as_ref().unwrap().pod_cidr.clone().unwrap_or_default()
}

#[test]
fn scheduling_waits_for_nodes_of_the_previous_cluster_to_rejoin() {
    let mut world = World::new();
    recalled(&mut world, &[("b", "10.244.0.0/24"), ("c", "10.244.7.0/24"), ("d", "nonsense")]);
    world.node("a", "8", "8Gi");
    world.node("c", "8", "8Gi");
    assert_eq!(range(&world, "c"), "10.244.7.0/24");
    assert_ne!(range(&world, "a"), "10.244.0.0/24", "it is b's");
    world.commit('a', vec![web(1, "x")], None);
    world.settle();
    assert!(bound(&world).is_empty());
    let why = world.messages("AwaitingNodes").concat();
    assert!(
        why.contains(
            "waiting for pods of the previous cluster that may still be running on b, c, d, until"
        ),
        "{why}"
    );
    assert_eq!(world.full_pass(), Vec::<String>::new(), "who waits is settled");
    world.live(119);
    world.settle();
    assert!(bound(&world).is_empty());
    world.live(1);
    world.settle();
    assert_eq!(bound(&world).len(), 1);
    world.live(60);
    world.settle();
    assert!(world.view().get::<Node>("", "b").is_none(), "nobody ever spoke for it");
    assert!(world.view().get::<Node>("", "c").is_some());
}

/// A node that the previous cluster had lost may still be running an at-most-one pod.
#[test]
fn stateful_set_pods_also_wait_for_lost_nodes_of_the_previous_cluster() {
    let mut world = World::new();
    recalled(&mut world, &[("lost", "10.244.0.0/24")]);
    world.node("a", "8", "8Gi");
    world.commit('a', vec![web(1, "x"), set("StatefulSet", "db")], None);
    world.settle();
    let names = |world: &World| {
        bound(world).iter().map(|(pod, _)| pod.name.to_string()).collect::<Vec<_>>()
    };
    let before = names(&world);
    assert!(before.len() == 1 && before[0].starts_with("web-"), "{before:?}");
    let why = world.messages("AwaitingNodes").concat();
    assert!(
        why.contains(
            "waiting for pods of the previous cluster that may still be running on lost, until"
        ),
        "{why}"
    );
    world.live(179);
    assert_eq!(names(&world), before);
    world.live(600);
    world.settle();
    assert_eq!(names(&world), before, "the only node of a cluster is its own majority");
    let why = world.messages("AwaitingNodes").concat();
    assert!(why.contains("run `kubectl delete node`"), "{why}");
    world.delete::<Node>("", "lost");
    world.settle();
    assert!(names(&world).contains(&"db-0".to_owned()), "its machine is off");
}

pub(super) fn hello(node: &str, cluster: &str) -> Hello {
    Hello {
        node: NodeName::new(node),
        version: "test".into(),
        generation: Revision(1),
        cluster: cluster.into(),
        pod_range: String::new(),
        reads_leases: true,
        labels: Default::default(),
        status: Box::default(),
    }
}

/// Applies the proposed commands until there are no more; returns the next step after them.
pub(super) fn next(world: &mut World, home: &mut NodeRejoin, rested: &SettledView) -> Next {
    loop {
        let survivors = world.survivors.clone();
        match home.next(world.view(), rested, &survivors, world.now, 120) {
            Next::Propose(commands) => world.done(commands),
            next => return next,
        }
    }
}

/// An agent must not receive an empty assignment before the decision on its pods, and must
/// eventually receive one.
#[test]
fn rejoining_agent_gets_its_assignment_only_after_adoption_is_decided() {
    let old = old(vec![web(4, "x")]);
    let mut world = nodes(World::new());
    let nobody = SettledView::default();
    let later = |world: &World| Next::Wait(Some(Timestamp(world.now.0 + 120_000)));

    let mut own = NodeRejoin::of(&hello("a", "test"), "test");
    assert_eq!(next(&mut world, &mut own, &nobody), Next::Tell);
    let mut fresh = NodeRejoin::of(&hello("a", ""), "test");
    assert_eq!(next(&mut world, &mut fresh, &nobody), Next::Tell);

    let mut a = NodeRejoin::of(&hello("a", "lost"), "test");
    assert_eq!(next(&mut world, &mut a, &nobody), Next::Wait(None), "what has it got?");
    let pods = running(&old, "a");
    let count = pods.len();
    bring(&mut world, "a", pods);
    a.bring(count);
    world.settle();
    let rested = SettledView::new(world.view(), &world.survivors);
    assert_eq!(next(&mut world, &mut a, &rested), Next::Wait(None), "there is no commit yet");

    recalled(&mut world, &[("a", ""), ("b", "")]);
    world.commit('a', vec![web(4, "x")], None);
    assert_eq!(next(&mut world, &mut a, &rested), later(&world), "nothing followed from it yet");
    world.settle();
    let rested = SettledView::new(world.view(), &world.survivors);
    assert_eq!(next(&mut world, &mut a, &rested), later(&world), "b is not back");
    let mut b = NodeRejoin::of(&hello("b", "lost"), "test");
    b.bring(0);
    let unseen = SettledView::new(world.view(), &Survivors::default());
    assert_eq!(next(&mut world, &mut b, &unseen), Next::Tell, "it has nothing to lose");
    assert_eq!(next(&mut world, &mut a, &rested), Next::Tell);
    assert_eq!(world.messages("NotKept"), Vec::<String>::new());

    let mut late = NodeRejoin::of(&hello("a", "lost"), "test");
    late.bring(count);
    assert_eq!(next(&mut world, &mut late, &nobody), later(&world));
    world.wait(120);
    assert_eq!(next(&mut world, &mut late, &nobody), Next::Tell, "not for ever");
}
