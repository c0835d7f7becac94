use std::collections::BTreeMap;

use expect_test::{Expect, expect};
use k8s_openapi::api::{
    apps::v1::Deployment,
    autoscaling::v2::HorizontalPodAutoscaler,
    core::v1::{Pod, PodStatus},
};
use model::{
    Key, NodeName, Object,
    session::{ContainerUse, NodeUsage, Use},
};
use serde_json::{Value, json};

use super::world::World;
use crate::autoscaler::{Figures, Memories, Series, queries, scale};

fn scaler(spec: Value) -> Value {
    let mut value = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": { "name": "web", "namespace": "default" },
        "spec": { "minReplicas": 2, "maxReplicas": 9, "scaleTargetRef": {
            "apiVersion": "apps/v1", "kind": "Deployment", "name": "web" } },
    });
    for (field, content) in spec.as_object().unwrap() {
        value["spec"][field] = content.clone();
    }
    value
}

fn web(replicas: i32, request: &Value) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": { "name": "web", "namespace": "default" },
        "spec": { "replicas": replicas, "selector": { "matchLabels": { "app": "web" } },
            "template": { "metadata": { "labels": { "app": "web" } }, "spec": { "containers": [{
                "name": "c", "image": "web:1", "resources": { "requests": request } }] } } },
    })
}

/// A Deployment whose pods have run on one node for ten minutes.
fn world(replicas: i32, request: &Value, spec: Value) -> World {
    let mut world = World::new();
    world.node("n1", "64", "64Gi");
    world.put(web(replicas, request));
    world.put(scaler(spec));
    run(&mut world);
    world.live(600);
    world
}

/// Runs the controllers, and starts the assigned pods on their node.
fn run(world: &mut World) {
    for _ in 0..3 {
        world.settle();
        let since = world.now.to_time();
        for (key, _) in world.bound() {
            let object = world.view().object(&key).unwrap().clone();
            let started = object.view::<Pod>().unwrap().status.as_ref();
            if object.is_terminating() {
                world.observe(&key, PodStatus::default(), true);
            } else if started.is_none_or(|status| status.start_time.is_none()) {
                let ready = json!([{ "type": "Ready", "status": "True",
                    "lastTransitionTime": since }]);
                let status = json!({ "phase": "Running",
                    "startTime": since, "conditions": ready });
                world.observe(&key, serde_json::from_value(status).unwrap(), false);
            }
        }
    }
}

/// Measurements in which every pod uses this much CPU, in thousandths.
fn busy(world: &World, milli: u64) -> Figures {
    let used = |(object, _): (&Object, &Pod)| ContainerUse {
        namespace: object.key().namespace.to_string(),
        pod: object.key().name.to_string(),
        container: "c".to_owned(),
        amount: Use { cpu_nano: milli * 1_000_000, memory_bytes: 1 << 20 },
    };
    let containers = world.all::<Pod>().into_iter().map(used).collect();
    let usage = NodeUsage { at: world.now, window_ms: 15_000, containers, ..NodeUsage::default() };
    Figures { nodes: [(NodeName::new("n1"), usage)].into(), answers: BTreeMap::new() }
}

/// Runs the autoscaler once, and returns the resulting state.
fn look(world: &mut World, figures: &Figures, memories: &mut Memories) -> String {
    let commands = scale(world.view(), figures, memories, world.now);
    world.done(commands);
    let deployment: &Deployment = world.get("web");
    let scaler: &HorizontalPodAutoscaler = world.get("web");
    let status = scaler.status.clone().unwrap_or_default();
    let mut text = format!("{} pods\n", deployment.spec.replicas.unwrap());
    for c in status.conditions.iter().flatten() {
        let (reason, message) = (c.reason.clone().unwrap(), c.message.clone().unwrap());
        text += &format!("{}={} {reason}: {message}\n", c.type_, c.status);
    }
    text
}

fn check(found: &str, expect: Expect) {
    expect.assert_eq(found);
}

#[test]
fn hpa_scales_up_and_down_with_cpu_utilization() {
    let mut world = world(2, &json!({ "cpu": "100m" }), json!({}));
    let mut memories = Memories::default();
    let figures = busy(&world, 200);
    check(
        &look(&mut world, &figures, &mut memories),
        expect![[r#"
        5 pods
        AbleToScale=True SucceededRescale: the HPA controller was able to update the target scale to 5
        ScalingActive=True ValidMetricFound: the HPA was able to successfully calculate a replica count from cpu resource utilization (percentage of request)
        ScalingLimited=False DesiredWithinRange: the desired count is within the acceptable range
    "#]],
    );
    assert_eq!(
        world.messages("SuccessfulRescale"),
        ["New size: 5; reason: cpu resource utilization (percentage of request) above target"]
    );
    // The CPU that new pods use during their start does not cause more pods.
    run(&mut world);
    world.live(10);
    let figures = busy(&world, 200);
    check(
        &look(&mut world, &figures, &mut memories),
        expect![[r#"
            5 pods
            AbleToScale=True ReadyForNewScale: recommended size matches current size
            ScalingActive=True ValidMetricFound: the HPA was able to successfully calculate a replica count from cpu resource utilization (percentage of request)
            ScalingLimited=False DesiredWithinRange: the desired count is within the acceptable range
        "#]],
    );
    // Superfluous pods stay for five minutes.
    world.live(600);
    let figures = busy(&world, 80);
    let mut last = look(&mut world, &figures, &mut memories);
    for _ in 0..19 {
        world.live(15);
        let figures = busy(&world, 1);
        last = look(&mut world, &figures, &mut memories);
    }
    assert!(last.starts_with("5 pods"), "{last}");
    world.live(30);
    let figures = busy(&world, 1);
    check(
        &look(&mut world, &figures, &mut memories),
        expect![[r#"
        2 pods
        AbleToScale=True SucceededRescale: the HPA controller was able to update the target scale to 2
        ScalingActive=True ValidMetricFound: the HPA was able to successfully calculate a replica count from cpu resource utilization (percentage of request)
        ScalingLimited=True TooFewReplicas: the desired replica count is less than the minimum replica count
    "#]],
    );
    // Without a change, no command is produced.
    run(&mut world);
    world.live(600);
    let figures = busy(&world, 80);
    look(&mut world, &figures, &mut memories);
    assert_eq!(scale(world.view(), &figures, &mut memories, world.now), []);
}

#[test]
fn hpa_conditions_report_why_it_cannot_scale() {
    let mut memories = Memories::default();
    let mut silent = world(3, &json!({}), json!({}));
    let figures = busy(&silent, 200);
    let found = look(&mut silent, &figures, &mut memories);
    assert!(found.contains("FailedGetResourceMetric: the HPA was unable to compute"), "{found}");
    assert!(found.contains("missing request for cpu in container c of Pod web-"), "{found}");
    silent.delete::<Deployment>("default", "web");
    silent.settle();
    let commands = scale(silent.view(), &figures, &mut memories, silent.now);
    silent.done(commands);
    let scaler: &HorizontalPodAutoscaler = silent.get("web");
    let condition = scaler.status.clone().unwrap().conditions.unwrap().remove(0);
    assert_eq!(condition.reason.as_deref(), Some("FailedGetScale"));
    let mut off = world(0, &json!({}), json!({}));
    let found = look(&mut off, &Figures::default(), &mut memories);
    assert!(found.starts_with("0 pods") && found.contains("ScalingDisabled"), "{found}");
    let mut many = world(12, &json!({}), json!({}));
    let found = look(&mut many, &Figures::default(), &mut memories);
    assert!(found.starts_with("9 pods"), "{found}");
}

#[test]
fn hpa_scales_on_pods_and_external_metrics() {
    let metrics = json!([
        { "type": "Pods", "pods": { "metric": { "name": "requests" },
            "target": { "type": "AverageValue", "averageValue": "10" } } },
        { "type": "External", "external": { "metric": { "name": "queue" },
            "target": { "type": "AverageValue", "averageValue": "30" } } },
    ]);
    let mut world = world(2, &json!({}), json!({ "metrics": metrics }));
    let names: Vec<String> =
        world.all::<Pod>().iter().map(|(object, _)| object.key().name.to_string()).collect();
    let [pods, queue] = ["requests", "queue"]
        .map(|name| queries(world.view()).into_iter().find(|query| query.contains(name)).unwrap());
    let of_pods = |milli| names.iter().map(|n| Series { pod: n.clone(), milli }).collect();
    let waiting = |milli| vec![Series { pod: String::new(), milli }];
    let mut memories = Memories::default();
    let mut figures = Figures::default();
    figures.answers.insert(pods.clone(), Ok(of_pods(10_000)));
    figures.answers.insert(queue.clone(), Err("nobody answers".to_owned()));
    // The missing metric might require more pods, so the replica count does not decrease.
    let found = look(&mut world, &figures, &mut memories);
    assert!(found.starts_with("2 pods"), "{found}");
    // The metric that requires the most pods wins.
    figures.answers.insert(queue, Ok(waiting(100_000)));
    let found = look(&mut world, &figures, &mut memories);
    assert!(found.starts_with("4 pods"), "{found}");
    let scaler = world.view().object(&Key::of::<HorizontalPodAutoscaler>("default", "web"));
    let seen = &scaler.unwrap().value()["status"]["currentMetrics"];
    assert_eq!(seen[0]["pods"]["current"]["averageValue"], "10");
    assert_eq!(seen[1]["external"]["current"]["averageValue"], "50");
}

#[test]
fn registered_metrics_adapter_is_queried_instead_of_prometheus() {
    let target = json!({ "type": "AverageValue", "averageValue": "30" });
    let object = |api_version: &str, kind: &str| {
        json!({ "type": "Object", "object": { "metric": { "name": "hits" }, "target": target,
            "describedObject": { "apiVersion": api_version, "kind": kind, "name": "other" } } })
    };
    let queue =
        json!({ "name": "queue?a", "selector": { "matchLabels": { "keda.sh/name": "a" } } });
    let metrics = json!([
        { "type": "Pods", "pods": { "metric": { "name": "requests" }, "target": target } },
        { "type": "External", "external": { "metric": queue, "target": target } },
        object("networking.k8s.io/v1", "Ingress"),
        object("v1", "Namespace"),
    ]);
    let mut world = world(2, &json!({}), json!({ "metrics": metrics }));
    for (group, version) in [("external", "v1beta1"), ("custom", "v1beta1"), ("custom", "v1beta2")]
    {
        world.put(super::extension::registration(&format!("{group}.metrics.k8s.io"), version));
    }
    let queries = Vec::from_iter(queries(world.view()));
    let custom = "/apis/custom.metrics.k8s.io/v1beta2/namespaces/default";
    let external = "/apis/external.metrics.k8s.io/v1beta1/namespaces/default";
    assert_eq!(
        queries,
        [
            format!("{custom}/ingresses.networking.k8s.io/other/hits?metricLabelSelector="),
            format!("{custom}/metrics/hits?metricLabelSelector="),
            format!("{custom}/pods/*/requests?metricLabelSelector=&labelSelector=app%3Dweb"),
            format!("{external}/queue%3Fa?labelSelector=keda.sh%2Fname%3Da"),
        ]
    );
    let mut figures = Figures::default();
    let waiting = vec![Series { pod: String::new(), milli: 100_000 }];
    figures.answers.insert(queries[3].clone(), Ok(waiting));
    let found = look(&mut world, &figures, &mut Memories::default());
    assert!(found.starts_with("4 pods"), "{found}");
}
