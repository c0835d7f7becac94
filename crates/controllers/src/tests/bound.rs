use delivery::commit_policy::validate;
use model::{CommitId, Key, Object};
use serde_json::{Value, json};
use state::{DesiredObject, MAIN_SOURCE, Origin};

use super::world::{World, admitted, pod};

fn wanted(objects: &[Value]) -> Vec<DesiredObject> {
    let desired = |(at, value): (usize, &Value)| DesiredObject {
        base: None,
        object: admitted(value.clone()),
        origin: Origin {
            source: MAIN_SOURCE.into(),
            commit: CommitId::parse(&"c".repeat(40)).unwrap(),
            file: "app.yaml".to_owned(),
            line: u32::try_from(at).unwrap() + 1,
            made_by: None,
            open: false,
            ended: None,
            digest: String::new(),
            manifest_hash: Default::default(),
            rollouts: Default::default(),
        },
    };
    objects.iter().enumerate().map(desired).collect()
}

/// The problems and warnings of a commit with these objects.
fn findings(world: &World, objects: &[Value], deletes: &[Key]) -> (Vec<String>, Vec<String>) {
    let mut wanted = wanted(objects);
    let judged = validate(world.view(), &mut wanted, deletes, world.now, |_| true);
    let lines = |list: Vec<model::Problem>| list.iter().map(ToString::to_string).collect();
    (lines(judged.problems), lines(judged.warnings))
}

fn quota(pods: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": { "name": "q", "namespace": "default" }, "spec": { "hard": { "pods": pods } },
    })
}

/// A quota counts all pods of a commit together, and the existing pods that stay.
#[test]
fn commit_is_checked_against_a_resource_quota_in_the_same_commit() {
    let mut world = World::new();
    world.put(pod("old", "1", json!({})));
    world.settle();
    let both = [quota("2"), pod("a", "1", json!({})), pod("b", "1", json!({}))];
    let (problems, _) = findings(&world, &both, &[]);
    let why = "app.yaml:3: pods \"b\" is forbidden: exceeded quota: q, requested: pods=1, used: \
               pods=2, limited: pods=2";
    assert_eq!(problems, [why]);
    let old = Key::of::<k8s_openapi::api::core::v1::Pod>("default", "old");
    assert_eq!(findings(&world, &both, &[old]).0, [""; 0], "one goes, two come");
}

/// The namespace's Pod Security level rejects a pod, and causes a warning for a workload whose pods
/// it would reject.
#[test]
fn commit_is_checked_against_the_pod_security_level_of_its_namespace() {
    let mut world = World::new();
    world.settle();
    let labels = json!({
        "kubernetes.io/metadata.name": "default",
        "pod-security.kubernetes.io/enforce": "baseline", "pod-security.kubernetes.io/warn": "baseline",
    });
    let namespace = json!({
        "apiVersion": "v1", "kind": "Namespace",
        "metadata": { "name": "default", "labels": labels },
    });
    let mut web = super::world::deployment("web", 1, "web:1", json!({}));
    web["spec"]["template"]["spec"]["hostPID"] = true.into();
    let (problems, warnings) =
        findings(&world, &[namespace, pod("p", "1", json!({ "hostPID": true })), web], &[]);
    let broken = "PodSecurity \"baseline:latest\": host namespaces (hostPID=true)";
    assert_eq!(problems, [format!("app.yaml:2: pods \"p\" is forbidden: violates {broken}")]);
    assert_eq!(warnings, [format!("app.yaml:3: would violate {broken}")]);
}

/// A pod gets the defaults of its namespace, also when the same commit creates them.
#[test]
fn committed_pod_gets_priority_and_limit_range_defaults() {
    let mut world = World::new();
    world.settle();
    let class = json!({
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
        "metadata": { "name": "high" }, "value": 1000,
    });
    let limits = json!({
        "apiVersion": "v1", "kind": "LimitRange",
        "metadata": { "name": "l", "namespace": "default" },
        "spec": { "limits": [{ "type": "Container", "defaultRequest": { "memory": "64Mi" } }] },
    });
    let mut wanted =
        wanted(&[class, limits, pod("p", "1", json!({ "priorityClassName": "high" }))]);
    let judged = validate(world.view(), &mut wanted, &[], world.now, |_| true);
    assert_eq!(judged.problems, []);
    let spec = Object::value(&wanted[2].object)["spec"].clone();
    assert_eq!(spec["priority"], 1000);
    assert_eq!(spec["containers"][0]["resources"]["requests"]["memory"], "64Mi");
    assert_eq!(spec["volumes"].as_array().map(Vec::len), Some(1), "what it asks the API with");
    let lost = pod("p", "1", json!({ "priorityClassName": "none" }));
    let why = "app.yaml:1: pods \"p\" is forbidden: no PriorityClass with name none was found";
    assert_eq!(findings(&world, &[lost], &[]).0, [why]);
}
