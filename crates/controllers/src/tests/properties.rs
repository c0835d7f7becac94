//! Invariants over random histories.

use std::collections::BTreeMap;

use controller_core::pods;
use k8s_openapi::api::{
    apps::v1::ReplicaSet,
    core::v1::{Node, Pod},
};
use model::{NodeName, Timestamp};
use proptest::{prelude::*, test_runner::Config};
use scheduler::{Amounts, requests};
use serde_json::json;

use super::{
    assign::Agent,
    world::{World, deployment},
};
use crate::workloads::rollout::Limits;

/// An event in a cluster.
#[derive(Clone, Debug)]
enum Step {
    /// The image and number of the Deployment change.
    Change { version: u8, replicas: u8 },
    /// A pod's node reports the pod ready or not.
    Report { pod: usize, ready: bool },
    /// One pod is deleted.
    Kill { pod: usize },
    /// A pod's node reports that nothing of the pod is left.
    Gone { pod: usize },
    /// Time passes; one node may be unreachable.
    Time { seconds: u8, silent: Option<usize> },
    /// The controllers run once, not until they settle.
    Round,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        1 => (0u8..4, 0u8..7).prop_map(|(version, replicas)| Step::Change { version, replicas }),
        4 => (0usize..12, prop::bool::weighted(0.8))
            .prop_map(|(pod, ready)| Step::Report { pod, ready }),
        1 => (0usize..12).prop_map(|pod| Step::Kill { pod }),
        2 => (0usize..12).prop_map(|pod| Step::Gone { pod }),
        1 => (0u8..120, prop::option::of(0usize..3))
            .prop_map(|(seconds, silent)| Step::Time { seconds, silent }),
        4 => Just(Step::Round),
    ];
    prop::collection::vec(step, 1..40)
}

const NODES: [&str; 3] = ["a", "b", "c"];

fn world() -> World {
    let mut world = World::new();
    NODES.iter().for_each(|name| world.node(name, "3", "4Gi"));
    world
}

fn web(version: u8, replicas: u8, surge: &str, unavailable: &str) -> serde_json::Value {
    let strategy = json!({ "rollingUpdate": { "maxSurge": surge, "maxUnavailable": unavailable } });
    let image = format!("web:{version}");
    let mut value = deployment("web", i32::from(replicas), &image, json!({ "strategy": strategy }));
    value["spec"]["template"]["spec"]["containers"][0]["resources"] =
        json!({ "requests": { "cpu": "700m" } });
    value
}

/// A Service of the Deployment, and a policy by which only its own pods reach it.
fn reachable_from_itself() -> [serde_json::Value; 2] {
    let selector = json!({ "matchLabels": { "app": "web" } });
    let service = json!({ "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": "web", "namespace": "default" },
        "spec": { "selector": { "app": "web" }, "ports": [{ "port": 80 }] } });
    let policy = json!({ "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": { "name": "web", "namespace": "default" },
        "spec": { "podSelector": selector, "ingress": [{ "from": [{ "podSelector": selector }] }] } });
    [service, policy]
}

fn take(world: &mut World, step: Step) {
    let pick = |world: &World, n: usize| {
        let bound = world.bound();
        (!bound.is_empty()).then(|| bound[n % bound.len()].0.clone())
    };
    match step {
        Step::Change { version, replicas } => world.put(web(version, replicas, "25%", "25%")),
        Step::Report { pod, ready } => {
            if let Some(key) = pick(world, pod) {
                world.report(&key, ready);
            }
        }
        Step::Kill { pod } => {
            if let Some(key) = pick(world, pod) {
                world.delete::<Pod>("default", &key.name);
            }
        }
        Step::Gone { pod } => {
            if let Some(key) = pick(world, pod)
                && world.view().object(&key).is_some_and(|o| o.is_terminating())
            {
                world.observe(&key, Default::default(), true);
            }
        }
        Step::Time { seconds, silent } => {
            world.wait(i64::from(seconds));
            for (i, name) in NODES.iter().enumerate() {
                if silent != Some(i) {
                    world.last_contacts.insert(NodeName::new(name), world.now);
                }
            }
        }
        Step::Round => {
            world.step();
        }
    }
}

/// The pods of a node never request more than the node has.
fn assert_not_overcommitted(world: &World) {
    let mut used: BTreeMap<String, Amounts> = BTreeMap::new();
    for (_, pod) in world.all::<Pod>() {
        if let (Some(node), false) = (pods::node(pod), pods::is_over(pod)) {
            let request = requests(pod.spec.as_ref().unwrap());
            used.entry(node.to_owned()).or_default().add(&request);
        }
    }
    for (object, node) in world.all::<Node>() {
        let all = Amounts::of(node.status.as_ref().and_then(|s| s.allocatable.as_ref()));
        let name = object.key().name.as_str();
        let used = used.remove(name).unwrap_or_default();
        assert!(used.cpu <= all.cpu && used.memory <= all.memory, "{name}: {used:?} of {all:?}");
    }
}

proptest! {
    #![proptest_config(Config { cases: 24, failure_persistence: None, ..Config::default() })]

    /// Reconciling only the affected objects terminates, and a full pass then has no more commands.
    /// Agents that receive only the changes have every object they need.
    #[test]
    fn incremental_reconciliation_leaves_nothing_for_a_full_resync(steps in steps()) {
        let mut world = world();
        reachable_from_itself().into_iter().for_each(|object| world.put(object));
        let mut agents = NODES.map(Agent::of);
        for step in steps {
            take(&mut world, step);
            assert_not_overcommitted(&world);
            agents.iter_mut().for_each(|agent| agent.follow(&world));
        }
        world.settle();
        assert_not_overcommitted(&world);
        prop_assert_eq!(world.full_pass(), Vec::<String>::new());
    }

    /// In any rollout, in whatever order pods come up, there are never more pods than the surge
    /// allows, and no step of the controllers removes an available pod below the minimum.
    #[test]
    fn rolling_update_respects_max_surge_and_max_unavailable(
        replicas in 1u8..9,
        surge in 0u8..60,
        unavailable in 0u8..60,
        reports in prop::collection::vec((0usize..16, prop::bool::weighted(0.85)), 0..120),
    ) {
        let (surge, unavailable) = (format!("{surge}%"), format!("{unavailable}%"));
        let mut world = World::new();
        NODES.iter().for_each(|name| world.node(name, "30", "40Gi"));
        let both_zero = surge == "0%" && unavailable == "0%";
        prop_assume!(!both_zero);
        world.put(web(1, replicas, &surge, &unavailable));
        world.roll();
        world.put(web(2, replicas, &surge, &unavailable));
        let value = |text: &str| {
            k8s_openapi::apimachinery::pkg::util::intstr::IntOrString::String(text.to_owned())
        };
        let desired = i32::from(replicas);
        let limits = Limits::resolve(desired, Some(&value(&surge)), Some(&value(&unavailable)));
        let minimum = desired - limits.unavailable_of(desired);
        for (pod, ready) in reports {
            if ready {
                world.step();
            } else {
                // A pod may fail at any time. The controllers settle first, as steps that they
                // planned before the failure are not mistakes.
                world.settle();
            }
            assert_within(&world, desired + limits.max_surge);
            let bound = world.bound();
            let key = bound[pod % bound.len().max(1)].0.clone();
            let going = world.view().object(&key).is_some_and(|o| o.is_terminating());
            let before = available(&world);
            match going {
                true => world.observe(&key, Default::default(), true),
                // Failed pods may bring the number below the minimum; the controllers must not
                // lower it further.
                false if ready || before > minimum => world.report(&key, ready),
                false => {}
            }
            let floor = available(&world).min(minimum);
            world.step();
            prop_assert!(available(&world) >= floor, "{} < {floor}", available(&world));
        }
        world.roll();
        // Pods that were reported as not ready stay that way; once they are ready, the rollout
        // ends.
        for _ in 0..60 {
            let before = world.view().revision();
            for (key, _) in world.bound() {
                world.report(&key, true);
            }
            world.roll();
            if world.view().revision() == before {
                break;
            }
        }
        let sets: Vec<i32> =
            world.all::<ReplicaSet>().iter().map(|(_, s)| s.spec.replicas.unwrap_or(1)).collect();
        prop_assert_eq!(sets.iter().sum::<i32>(), desired);
        prop_assert_eq!(sets.iter().filter(|n| **n > 0).count(), 1);
        prop_assert_eq!(available(&world), desired);
    }
}

fn available(world: &World) -> i32 {
    let ready =
        world.all::<Pod>().into_iter().filter(|(o, p)| pods::is_active(o, p) && pods::is_ready(p));
    i32::try_from(ready.count()).unwrap()
}

fn assert_within(world: &World, most: i32) {
    let active = world.all::<Pod>().into_iter().filter(|(o, p)| pods::is_active(o, p)).count();
    assert!(i32::try_from(active).unwrap() <= most, "{active} pods, at most {most}");
}

/// Two worlds with the same history are equal, names included.
#[test]
fn reconciliation_is_deterministic() {
    let run = || {
        let mut world = world();
        world.put(web(1, 5, "25%", "25%"));
        world.roll();
        world.put(web(2, 5, "25%", "25%"));
        world.roll();
        assert!(world.now > Timestamp(0));
        world.view().digest()
    };
    assert_eq!(run(), run());
}
