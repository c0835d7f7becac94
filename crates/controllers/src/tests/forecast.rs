use std::collections::BTreeSet;

use expect_test::{Expect, expect};
use k8s_openapi::api::core::v1::Pod;
use model::{CommitId, Key};
use serde_json::{Value, json};
use state::{DesiredObject, MAIN_SOURCE, Origin};

use super::world::{World, admitted, deployment, pod};
use crate::forecast;

pub(super) fn desired(value: &Value) -> DesiredObject {
    let origin = Origin {
        source: MAIN_SOURCE.into(),
        commit: CommitId::parse(&"c".repeat(40)).unwrap(),
        file: "app.yaml".to_owned(),
        line: 1,
        made_by: None,
        open: false,
        ended: None,
        digest: String::new(),
        manifest_hash: Default::default(),
        rollouts: Default::default(),
    };
    DesiredObject { object: admitted(value.clone()), origin, base: None }
}

/// Two nodes with two CPUs each, and the Deployment `web` with two pods that request one each.
fn web() -> World {
    let mut world = World::new();
    world.node("a", "2", "4Gi");
    world.node("b", "2", "4Gi");
    world.commit('1', vec![sized("web", 2, "web:1", "1")], None);
    world.roll();
    world
}

fn sized(name: &str, replicas: i32, image: &str, cpu: &str) -> Value {
    let mut value = deployment(name, replicas, image, json!({}));
    let container = &mut value["spec"]["template"]["spec"]["containers"][0];
    container["resources"] = json!({ "requests": { "cpu": cpu } });
    value
}

pub(super) fn check(world: &World, wanted: &[Value], deletes: &[Key], expected: Expect) {
    let wanted: Vec<DesiredObject> = wanted.iter().map(desired).collect();
    let found = forecast(world.view(), &wanted, deletes, world.now);
    let placed = found.placed.iter().map(|((key, node), n)| format!("{n} of {key} on {node}\n"));
    let unplaced = found.unplaced.iter().map(|((key, why), n)| format!("{n} of {key}: {why}\n"));
    expected.assert_eq(&placed.chain(unplaced).collect::<String>());
}

/// Unchanged pods must not count as new, and a commit that changes no pod must not get a forecast.
#[test]
fn forecast_schedules_only_new_pods() {
    let world = web();
    check(&world, &[sized("web", 2, "web:1", "1")], &[], expect![""]);
    check(&world, &[sized("web", 1, "web:1", "1")], &[], expect![""]);
    check(
        &world,
        &[sized("web", 3, "web:1", "1")],
        &[],
        expect![[r#"
            1 of Deployment default/web on a
        "#]],
    );
    check(
        &world,
        &[sized("web", 2, "web:2", "1")],
        &[],
        expect![[r#"
        1 of Deployment default/web on a
        1 of Deployment default/web on b
    "#]],
    );
    let mut paused = sized("web", 2, "web:2", "1");
    paused["spec"]["paused"] = true.into();
    check(&world, &[paused], &[], expect![""]);
}

/// The pods that a commit deletes free capacity for its new ones; a pod that does not fit gets the
/// scheduler's message.
#[test]
fn forecast_reports_unschedulable_pods_and_accounts_for_deletions() {
    let world = web();
    let big = sized("big", 2, "big:1", "2");
    check(
        &world,
        std::slice::from_ref(&big),
        &[],
        expect![[r#"
        2 of Deployment default/big: 0/2 nodes are available: 2 Insufficient cpu.
    "#]],
    );
    let web = Key::parse("Deployment.apps/default/web").unwrap();
    check(
        &world,
        &[big],
        &[web],
        expect![[r#"
        1 of Deployment default/big on a
        1 of Deployment default/big on b
    "#]],
    );
    let own = pod("own", "1", json!({ "nodeSelector": { "disk": "fast" } }));
    check(
        &world,
        &[own],
        &[],
        expect![[r#"
        1 of Pod default/own: 0/2 nodes are available: 2 node(s) didn't match Pod's node affinity/selector.
    "#]],
    );
    check(
        &World::new(),
        &[sized("web", 1, "web:1", "1")],
        &[],
        expect![[r#"
        1 of Deployment default/web: no nodes available to schedule pods
    "#]],
    );
}

/// A quota in the same commit counts, and the replaced pods are subtracted.
#[test]
fn forecast_reports_pods_rejected_by_a_resource_quota() {
    let world = web();
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": { "name": "q", "namespace": "default" }, "spec": { "hard": { "pods": "2" } },
    });
    check(
        &world,
        &[quota.clone(), sized("web", 2, "web:2", "1")],
        &[],
        expect![[r#"
        1 of Deployment default/web on a
        1 of Deployment default/web on b
    "#]],
    );
    check(
        &world,
        &[quota, sized("web", 3, "web:1", "100m")],
        &[],
        expect![[r#"
        1 of Deployment default/web on a
        1 of Deployment default/web on b
        1 of Deployment default/web: pods "web-2" is forbidden: exceeded quota: q, requested: pods=1, used: pods=2, limited: pods=2
    "#]],
    );
}

/// Pods that stay, or that are already terminating, must not count as replaced by the commit.
#[test]
fn forecast_of_a_mid_rollout_revert_terminates_only_the_new_pods() {
    let mut world = web();
    let of = |world: &World, image: &str| -> BTreeSet<Key> {
        let image = Some(image);
        let has = |pod: &Pod| pod.spec.as_ref().unwrap().containers[0].image.as_deref() == image;
        let pods = world.all::<Pod>().into_iter().filter(|(_, pod)| has(pod));
        pods.map(|(object, _)| object.key().clone()).collect()
    };
    world.commit('2', vec![sized("web", 2, "web:2", "1")], None);
    world.settle();
    let (old, new) = (of(&world, "web:1"), of(&world, "web:2"));
    assert_eq!((old.len(), new.len()), (2, 1));
    let revert = [desired(&sized("web", 2, "web:1", "1"))];
    let found = forecast(world.view(), &revert, &[], world.now);
    assert_eq!((found.ended, found.placed.len()), (new.clone(), 0));
    let next = [desired(&sized("web", 2, "web:3", "1"))];
    assert_eq!(forecast(world.view(), &next, &[], world.now).ended, &old | &new);

    let leaving = old.first().unwrap();
    world.delete::<Pod>(&leaving.namespace, &leaving.name);
    let stays = old.iter().skip(1).chain(&new).cloned().collect();
    assert_eq!(forecast(world.view(), &next, &[], world.now).ended, stays);
    let web = Key::parse("Deployment.apps/default/web").unwrap();
    assert_eq!(forecast(world.view(), &[], &[web], world.now).ended, stays);
}

/// A manifest without `replicas` must not count as one pod when a user has scaled it up.
#[test]
fn forecast_uses_the_live_replica_count_when_the_manifest_omits_it() {
    let world = web();
    let placed = |image: &str| {
        let mut open = desired(&sized("web", 1, image, "1"));
        open.origin.open = true;
        forecast(world.view(), &[open], &[], world.now).placed.values().sum::<u64>()
    };
    assert_eq!([placed("web:1"), placed("web:2")], [0, 2]);
}
