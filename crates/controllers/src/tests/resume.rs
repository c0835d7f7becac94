//! A cluster that resumes from a backup: pods that changed since the backup keep running, and only
//! unwanted pods are removed.

use k8s_openapi::api::core::v1::{Node, Pod, Secret};
use kinds::GitSource;
use model::{Key, NodeName, Object, Timestamp};
use serde_json::{Value, json};
use state::{Command, Expect, MAIN_SOURCE, Op, Part};

use super::{
    survivors::{hello, next, nodes, running},
    world::{World, deployment, pod},
};
use crate::{
    WorkQueue,
    cluster::token::{self, Token},
    resume::remove_replaced,
    survivors::{Next, NodeRejoin, SettledView},
};

fn web(replicas: i32, image: &str) -> Value {
    deployment("web", replicas, image, json!({}))
}

fn cluster(objects: Vec<Value>) -> World {
    let mut world = nodes(World::new());
    world.commit('a', objects, None);
    world.roll();
    world
}

/// The agents of both nodes report the pods running in `lost`, as they do to a server of another
/// cluster.
fn report(world: &mut World, lost: &World) {
    for name in ["a", "b"] {
        let (node, pods) = (NodeName::new(name), running(lost, name));
        let commands = remove_replaced(world.view(), &node, &pods);
        world.done(commands);
        world.survivors.bring(&node, pods);
    }
    world.work_queue = WorkQueue::default();
}

fn job() -> Value {
    json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": { "name": "once", "namespace": "default" },
        "spec": { "template": { "spec": {
            "restartPolicy": "Never", "containers": [{ "name": "c", "image": "c" }],
        } } },
    })
}

#[test]
fn restore_keeps_pods_that_did_not_change_since_the_backup() {
    let saved = cluster(vec![web(4, "x"), pod("alone", "1", json!({})), job()]);
    assert_eq!(saved.bound().len(), 6);
    let mut world = saved.resumed();
    report(&mut world, &saved);
    world.settle();
    assert_eq!(world.bound(), saved.bound());
    assert_eq!(world.all::<Pod>().len(), 6, "and nothing is started beside it");
    assert_eq!(world.messages("Kept"), Vec::<String>::new(), "State knows them already");
}

/// The cluster must not go back to the version in its backup and repeat the rollout.
#[test]
fn a_rollout_since_the_backup_is_not_repeated() {
    let saved = cluster(vec![web(3, "x")]);
    let mut lost = saved.clone();
    lost.commit('b', vec![web(3, "y")], None);
    lost.roll();
    assert_ne!(lost.bound(), saved.bound());
    for is_read_first in [true, false] {
        let mut world = saved.resumed();
        if is_read_first {
            world.commit('b', vec![web(3, "y")], None);
            world.settle();
            report(&mut world, &lost);
        } else {
            report(&mut world, &lost);
            world.settle();
            world.commit('b', vec![web(3, "y")], None);
        }
        world.settle();
        assert_eq!(world.bound(), lost.bound(), "read first: {is_read_first}");
        assert_eq!(world.all::<Pod>().len(), 3);
        assert_eq!(world.messages("Kept").len(), 3);
    }
}

/// State must not count a pod that no node runs and stop its successor instead.
#[test]
fn restore_adopts_the_replacement_of_a_pod_deleted_since_the_backup() {
    let saved = cluster(vec![web(4, "x"), pod("alone", "1", json!({})), job()]);
    let mut lost = saved.clone();
    let of_web = |(key, _): &(Key, String)| key.name.starts_with("web-");
    let gone = lost.bound().into_iter().find(of_web).unwrap().0;
    lost.delete::<Pod>("default", &gone.name);
    lost.roll();
    assert!(lost.view().object(&gone).is_none());
    lost.delete::<Pod>("default", "alone");
    lost.run_pods();
    let once = lost.bound().into_iter().find(|(key, _)| key.name.starts_with("once")).unwrap().0;
    lost.delete::<Pod>("default", &once.name);
    lost.run_pods();

    let mut world = saved.resumed();
    report(&mut world, &lost);
    world.settle();
    let web = |world: &World| world.bound().into_iter().filter(of_web).collect::<Vec<_>>();
    assert_eq!(web(&world), web(&lost));
    assert_eq!(world.messages("Kept").len(), 1);
    let stays = |key: &Key| world.view().object(key).map(Object::uid);
    let before = |key: &Key| saved.view().object(key).map(Object::uid);
    for key in [&once, &Key::of::<Pod>("default", "alone")] {
        assert!(stays(key).is_some() && stays(key) == before(key), "{key}: nobody makes it again");
    }
}

/// Agents must not receive the backup's state before the cluster has read Git.
#[test]
fn agents_wait_until_the_repository_is_read() {
    let mut saved = cluster(vec![web(2, "x")]);
    put_source(&mut saved, Some("a"));
    let mut world = saved.resumed();
    let source = world.view().get::<GitSource>("", MAIN_SOURCE).unwrap();
    assert_eq!(source.status.observed_commit, None);
    report(&mut world, &saved);
    world.settle();
    let mut homes = ["a", "b"].map(|name| {
        let mut home = NodeRejoin::of(&hello(name, "test"), "second");
        assert!(home.needs_survivor_report(), "it comes from another cluster");
        home.bring(1);
        home
    });
    let rested = SettledView::new(world.view(), &world.survivors);
    let later = Next::Wait(Some(Timestamp(world.now.0 + 120_000)));
    for home in &mut homes {
        assert_eq!(next(&mut world, home, &rested), later);
    }
    put_source(&mut world, Some("a"));
    world.settle();
    let rested = SettledView::new(world.view(), &world.survivors);
    // The first waits for the node of the other.
    homes.iter_mut().for_each(|home| drop(next(&mut world, home, &rested)));
    for home in &mut homes {
        assert_eq!(next(&mut world, home, &rested), Next::Tell);
    }
}

fn put_source(world: &mut World, observed: Option<&str>) {
    let mut source = GitSource::named(MAIN_SOURCE);
    source.spec.url = "file:///srv/repo.git".to_owned();
    source.status.observed_commit = observed.map(|digit| digit.repeat(40));
    let object = Object::of(&source).unwrap();
    let put = |part| Op::Put { object: object.clone(), expect: Expect::Any, part };
    world.done(vec![Command::Write(vec![put(Part::Main), put(Part::Status)])]);
}

/// A token that was already used must not let another host join.
#[test]
fn restore_drops_join_tokens_and_keeps_other_secrets() {
    let mut saved = cluster(vec![]);
    let token = Token::parse("abcdef.0123456789abcdef").unwrap();
    let until = saved.now.plus_seconds(60);
    saved.done(vec![token::create(&token, 5, until).unwrap()]);
    saved.put(json!({
        "apiVersion": "v1", "kind": "Secret", "type": "Opaque",
        "metadata": { "name": "db", "namespace": "default" }, "data": { "password": "a2VwdA==" },
    }));
    let names = |world: &World| {
        world.all::<Secret>().iter().map(|(o, _)| o.key().name.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(names(&saved).len(), 2);
    assert_eq!(names(&saved.resumed()), ["db"]);
}

/// A node that reconnects late must not be deleted along with its labels and taints.
#[test]
fn restore_does_not_delete_nodes_that_have_not_reconnected() {
    let saved = cluster(vec![web(2, "x")]);
    let mut world = saved.resumed();
    world.wait(181);
    world.settle();
    assert!(world.view().get::<Node>("", "a").is_some());
    let annotations = &world.get::<Node>("a").metadata.annotations;
    assert!(!format!("{annotations:?}").contains("awaited"), "{annotations:?}");
}
