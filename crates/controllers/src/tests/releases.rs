//! State that an earlier release left, with fewer defaults than this one has: the next change of a
//! workload is no reason to replace its pods, and a finished Job never runs again.

use std::collections::BTreeSet;

use k8s_openapi::{
    Resource,
    api::{
        apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet},
        batch::v1::Job,
        core::v1::Pod,
    },
};
use model::Key;
use serde_json::{Value, json};
use state::{Command, Expect, Op, Part};

use super::{
    job::end_all,
    world::{World, deployment},
};

fn world() -> World {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world
}

/// Removes a default from a pod template, as if it did not exist when the object was stored.
fn forget_default<T: Resource>(world: &mut World, name: &str, template: &str) {
    let live = world.view().object(&Key::of::<T>("default", name)).unwrap();
    let mut value = live.value();
    let spec = value.pointer_mut(template).and_then(|template| template.get_mut("spec"));
    let removed = spec.and_then(Value::as_object_mut).unwrap().remove("schedulerName");
    assert_eq!(removed, Some("default-scheduler".into()));
    let object = model::Object::from_value(&value).unwrap();
    let expect = Expect::At(live.revision());
    world.done(vec![Command::Write(vec![Op::Put { object, expect, part: Part::Whole }])]);
}

fn labelled(mut value: Value) -> Value {
    value["metadata"]["labels"] = json!({ "seen": "again" });
    value
}

fn pods(world: &World) -> BTreeSet<String> {
    world.all::<Pod>().into_iter().map(|(object, _)| object.uid().to_owned()).collect()
}

#[test]
fn new_field_default_does_not_roll_out_a_deployment() {
    let mut world = world();
    let web = |image| deployment("web", 3, image, json!({}));
    world.put(web("web:1"));
    world.settle();
    world.roll();
    let before = pods(&world);
    let set = world.all::<ReplicaSet>()[0].0.key().name.to_string();
    forget_default::<ReplicaSet>(&mut world, &set, "/spec/template");
    world.put(labelled(web("web:1")));
    world.settle();
    world.roll();
    assert_eq!((world.all::<ReplicaSet>().len(), pods(&world)), (1, before.clone()));
    assert!(world.get::<Deployment>("web").metadata.labels.is_some());
    world.put(web("web:2"));
    world.settle();
    world.roll();
    assert_eq!(world.all::<ReplicaSet>().len(), 2, "another image is another template");
    assert!(pods(&world).is_disjoint(&before));
}

#[test]
fn new_field_default_creates_no_controller_revision() {
    let of_kind = |kind: &str| {
        let mut value = deployment("db", 1, "db:1", json!({}));
        value["kind"] = kind.into();
        if kind == "StatefulSet" {
            value["spec"]["serviceName"] = "db".into();
        } else {
            value["spec"].as_object_mut().unwrap().remove("replicas");
        }
        value
    };
    for kind in [StatefulSet::KIND, DaemonSet::KIND] {
        let mut world = world();
        world.put(of_kind(kind));
        world.settle();
        world.roll();
        let before = pods(&world);
        assert_eq!(before.len(), 1, "{kind}");
        let revision = world.all::<ControllerRevision>()[0].0.key().name.to_string();
        forget_default::<ControllerRevision>(&mut world, &revision, "/data/spec/template");
        world.put(labelled(of_kind(kind)));
        world.settle();
        world.roll();
        assert_eq!(world.all::<ControllerRevision>().len(), 1, "{kind}");
        assert_eq!(pods(&world), before, "{kind}");
    }
}

#[test]
fn new_field_default_does_not_rerun_a_job() {
    let mut world = world();
    let migrate = json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": { "name": "migrate", "namespace": "default" },
        "spec": { "template": { "spec": {
            "restartPolicy": "Never", "containers": [{ "name": "c", "image": "shop:1" }],
        } } },
    });
    world.commit('a', vec![migrate.clone()], None);
    world.settle();
    end_all(&mut world, 0);
    let uid = world.get::<Job>("migrate").metadata.uid.clone();
    forget_default::<Job>(&mut world, "migrate", "/spec/template");
    world.commit('b', vec![labelled(migrate.clone())], None);
    world.settle();
    let job = world.get::<Job>("migrate");
    assert_eq!(job.metadata.uid, uid, "it is the same Job");
    assert_eq!(job.status.as_ref().unwrap().succeeded, Some(1));
    assert_eq!(world.all::<Pod>().len(), 1, "and has not run again");
}
