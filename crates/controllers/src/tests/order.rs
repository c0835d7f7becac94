//! The order in which the objects of a commit start.

use std::collections::BTreeSet;

use k8s_openapi::api::{
    apps::v1::{Deployment, ReplicaSet},
    core::v1::Pod,
};
use kinds::Commit;
use model::Key;
use serde_json::{Value, json};
use state::{Command, MAIN_SOURCE, Op};

use super::{
    guest,
    world::{World, deployment, pod},
};

fn ordered(mut object: Value, annotations: &[(&str, &str)]) -> Value {
    for (name, text) in annotations {
        object["metadata"]["annotations"][*name] = (*text).into();
    }
    object
}

fn wave(name: &str, image: &str, wave: &str) -> Value {
    ordered(deployment(name, 1, image, json!({})), &[("mainstay.io/wave", wave)])
}

fn after(name: &str, image: &str, other: &str) -> Value {
    let other = format!("apps/namespaces/default/Deployment/{other}");
    let object = deployment(name, 1, image, json!({}));
    ordered(object, &[("config.kubernetes.io/depends-on", &other)])
}

/// The Deployments that have started a pod of this image, in order of names.
fn started(world: &World, image: &str) -> Vec<String> {
    let pods = world.all::<Pod>().into_iter().filter(|(_, pod)| {
        pod.spec.as_ref().unwrap().containers[0].image.as_deref() == Some(image)
    });
    let names = pods.map(|(o, _)| o.meta().labels.as_ref().unwrap()["app"].clone());
    names.collect()
}

fn waits(world: &World, name: &str) -> Option<String> {
    let status = world.get::<Deployment>(name).status.clone()?;
    let conditions = status.conditions?;
    conditions.into_iter().find(|c| c.type_.as_deref() == Some("Waiting"))?.message
}

#[test]
fn a_wave_starts_when_the_one_before_is_healthy() {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    let plain = deployment("plain", 1, "x", json!({}));
    world.commit('a', vec![wave("web", "x", "1"), wave("db", "x", "-1"), plain], None);
    world.settle();
    assert_eq!(started(&world, "x"), ["db"]);
    assert_eq!(waits(&world, "plain").unwrap(), "waiting for Deployment default/db of wave -1");
    assert_eq!(world.messages("Waiting").len(), 2);
    assert_eq!(world.full_pass(), Vec::<String>::new(), "who waits is settled");
    world.run_pods();
    world.settle();
    assert_eq!(started(&world, "x"), ["db", "plain"]);
    assert_eq!(waits(&world, "web").unwrap(), "waiting for Deployment default/plain of wave 0");
    world.roll();
    assert_eq!(started(&world, "x"), ["db", "plain", "web"]);
    assert_eq!(waits(&world, "web"), None);
    assert_eq!(world.get_commit('a').status.reason, "Healthy");
}

#[test]
fn update_waits_for_its_dependency_while_old_pods_keep_running() {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world.commit('a', vec![deployment("db", 1, "x:1", json!({})), after("web", "x:1", "db")], None);
    world.roll();
    world.commit('b', vec![deployment("db", 1, "x:2", json!({})), after("web", "x:2", "db")], None);
    world.settle();
    assert_eq!(started(&world, "x:2"), ["db"]);
    assert_eq!(started(&world, "x:1"), ["db", "web"], "nothing was taken away");
    world.roll();
    assert_eq!(started(&world, "x:2"), ["db", "web"]);
    assert!(started(&world, "x:1").is_empty());
}

/// A commit that was healthy once starts without waiting when the cluster goes back to it; a newer
/// commit ends the waiting.
#[test]
fn newer_commit_without_the_dependency_stops_waiting() {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    let good = || vec![deployment("db", 1, "x:1", json!({})), after("web", "x:1", "db")];
    world.commit('a', good(), None);
    world.roll();
    world.commit('b', vec![deployment("db", 1, "x:2", json!({})), after("web", "x:2", "db")], None);
    world.settle();
    assert!(waits(&world, "web").is_some());
    world.commit('c', vec![deployment("web", 1, "x:3", json!({}))], None);
    world.settle();
    assert_eq!(started(&world, "x:3"), ["web"], "the dependency is gone, and so is the waiting");
}

/// Another chain and workloads without dependencies start at once; the failing database holds up
/// only the workloads that wait for it.
#[test]
fn workload_without_dependencies_starts_immediately() {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    let other = deployment("other", 1, "x", json!({}));
    world.commit(
        'a',
        vec![deployment("db", 1, "x", json!({})), after("web", "x", "db"), other],
        None,
    );
    world.settle();
    assert_eq!(started(&world, "x"), ["db", "other"]);
}

/// A pod and a ReplicaSet of a commit wait like a Deployment.
#[test]
fn sync_waves_apply_to_bare_pods_and_replica_sets() {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    let one = [("argocd.argoproj.io/sync-wave", "1")];
    let bare = ordered(pod("task", "1", json!({})), &one);
    let mut set = deployment("set", 1, "x", json!({}));
    set["kind"] = "ReplicaSet".into();
    let db = deployment("db", 1, "x", json!({}));
    world.commit('a', vec![db, bare, ordered(set, &one)], None);
    world.settle();
    assert_eq!(started(&world, "x"), ["db"]);
    assert_eq!(world.bound().len(), 1);
    assert_eq!(world.messages("Waiting"), ["waiting for Deployment default/db of wave 0"]);
    world.roll();
    assert_eq!(started(&world, "x"), ["db", "set"]);
    assert_eq!(world.bound().len(), 3);
}

/// A status of an earlier generation does not count as healthy.
#[test]
fn a_stale_status_is_not_healthy() {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world.commit('a', vec![deployment("db", 1, "x:1", json!({}))], None);
    world.roll();
    world.commit('b', vec![deployment("db", 1, "x:2", json!({})), after("web", "x:2", "db")], None);
    // The Deployment's controller has not run yet, so the status is that of the old version.
    let web = world.view().object(&Key::of::<Deployment>("default", "web")).unwrap();
    let why = delivery::order::hold(world.view(), web);
    assert_eq!(why.as_deref(), Some("waiting for Deployment default/db"));
}

#[test]
fn pod_replacement_and_scaling_do_not_wait_for_dependencies() {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world.commit('a', vec![deployment("db", 1, "x", json!({})), after("web", "x", "db")], None);
    world.roll();
    let db = world.all::<Pod>()[0].0.key().clone();
    world.report(&db, false);
    let web = world.all::<Pod>()[1].0.clone();
    let (key, uid) = (web.key().clone(), web.uid().to_owned());
    world.apply(vec![Command::Write(vec![Op::Delete { key, uid, grace_seconds: Some(0) }])]);
    world.edit::<Deployment>("web", |value| value["spec"]["replicas"] = 2.into());
    world.settle();
    assert_eq!(world.all::<ReplicaSet>().len(), 2);
    assert_eq!(started(&world, "x").iter().filter(|name| *name == "web").count(), 2);
}

/// `kubectl wait --for=condition=Ready commit/…` and kstatus read these conditions.
#[test]
fn commit_has_ready_reconciling_and_stalled_conditions() {
    let conditions = |commit: &Commit| {
        let all = commit.status.conditions.iter();
        all.map(|c| format!("{}={} {}", c.type_, c.status, c.reason)).collect::<Vec<_>>().join(", ")
    };
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world.commit('a', vec![deployment("db", 1, "x", json!({}))], None);
    world.settle();
    let says = conditions(world.get_commit('a'));
    assert_eq!(says, "Ready=False Progressing, Reconciling=True Progressing");
    world.roll();
    assert_eq!(conditions(world.get_commit('a')), "Ready=True Healthy");
    let commit = world.get_commit('a');
    assert_eq!(commit.status.observed_generation, commit.metadata.generation);
    world.commit('b', vec![deployment("db", 1, "y", json!({}))], None);
    world.commit('c', vec![deployment("db", 1, "z", json!({}))], None);
    world.settle();
    let says = conditions(world.get_commit('b'));
    assert_eq!(says, "Ready=False Superseded, Stalled=True Superseded");
}

#[test]
fn namespace_scoped_wave_does_not_delay_other_namespaces() {
    let started_with = |scope: &str| {
        let mut world = World::new();
        world.node("a", "8", "8Gi");
        let first = ordered(wave("first", "x", "-1"), &[(kinds::ORDER_SCOPE, scope)]);
        let bank =
            json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "bank" } });
        let mut foreign = deployment("foreign", 1, "x", json!({}));
        foreign["metadata"]["namespace"] = "bank".into();
        world.commit('a', vec![bank, first, foreign, deployment("own", 1, "x", json!({}))], None);
        world.settle();
        BTreeSet::from_iter(started(&world, "x"))
    };
    assert_eq!(Vec::from_iter(started_with("Source")), ["first"]);
    assert_eq!(Vec::from_iter(started_with("Namespace")), ["first", "foreign"]);
}

/// Otherwise one namespace could keep every other from deleting an object.
#[test]
fn namespace_scoped_dependency_in_another_namespace_may_be_missing() {
    let problems = |scope: &str, namespace: &str| {
        let other = format!("apps/namespaces/{namespace}/Deployment/db");
        let annotations = [("mainstay.io/depends-on", &*other), (kinds::ORDER_SCOPE, scope)];
        let web = ordered(deployment("web", 1, "x", json!({})), &annotations).to_string();
        let world = World::new();
        guest::problems(&guest::candidate(&world, MAIN_SOURCE, 'a', &[("web.yaml", &web)]))
    };
    assert_eq!(problems("Namespace", "bank"), "");
    assert!(problems("Namespace", "default").contains("which does not exist"));
    assert!(problems("Source", "bank").contains("which does not exist"));
}
