//! The variables and arguments of containers, with their references.

use agent_core::{
    NodeFacts,
    pod::{
        env::{Scope, expand, expand_known, resolve},
        size_budget::{STRING_BYTES_MAX, SizeBudget},
    },
};
use k8s_openapi::api::core::v1::Pod;
use model::{NodeName, Object, Objects};
use serde_json::{Value, json};

use crate::engine::{Caps, feed_text};

fn containers() -> Vec<Value> {
    let tenfold =
        |i: usize| json!({ "name": format!("V{i}"), "value": format!("$(V{})", i - 1).repeat(10) });
    let from = |name: &str, source: Value| json!({ "name": name, "valueFrom": source });
    let field = |path: &str| json!({ "fieldRef": { "fieldPath": path } });
    let resource = |name: &str, divisor: &str| json!({ "resourceFieldRef": { "resource": name, "divisor": divisor } });
    vec![
        json!({
            "env": [{ "name": "V0", "value": "xxxxxxxxxx" }, tenfold(1), tenfold(2), tenfold(3)],
            "args": ["$(V3)$(V3)", "$$(V0) $(absent) $( é$"],
        }),
        json!({
            "env": [
                from("A", field("metadata.labels['app']")), from("B", field("metadata.labels")),
                from("C", field("status.hostIPs")), from("D", resource("limits.cpu", "1m")),
                from("E", resource("requests.memory", "1Mi")),
            ],
            "resources": { "limits": { "cpu": "500m" }, "requests": { "memory": "1Gi" } },
            "args": ["$(A)/$(D)"],
        }),
        json!({
            "envFrom": [
                { "prefix": "P_", "configMapRef": { "name": "map" } },
                { "secretRef": { "name": "absent", "optional": true } },
            ],
            "env": [
                from("A", json!({ "configMapKeyRef": { "name": "map", "key": "large" } })),
                { "name": "A", "value": "$(A)$(P_small)" },
            ],
        }),
    ]
}

#[test]
fn environment_expansion() {
    let map = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "map", "namespace": "shop" },
        "data": { "small": "$(A)", "large": "x".repeat(50_000) },
    });
    let objects = Objects::from_iter([Object::from_value(&map).unwrap()]);
    let node = NodeFacts {
        name: NodeName::new("n1"),
        ip: "192.0.2.1".to_owned(),
        second_ip: None,
        cpu_milli: 4000,
        memory_bytes: 1 << 30,
    };
    let pod = |mut container: Value| {
        container["name"] = "web".into();
        let metadata = json!({ "namespace": "shop", "labels": { "app": "web" } });
        let pod = json!({ "metadata": metadata, "spec": { "containers": [container] } });
        serde_json::to_vec(&pod).unwrap()
    };
    let corpus: Vec<_> = containers().into_iter().map(pod).collect();
    feed_text("environment", Caps::PARSER, &corpus, |input| {
        let Ok(pod) = serde_json::from_slice::<Pod>(input) else { return false };
        let Some(container) = pod.spec.iter().flat_map(|spec| &spec.containers).next() else {
            return false;
        };
        let (pod_ips, credentials) = (node.ips(), &Default::default());
        let scope = Scope { pod: &pod, objects: &objects, node: &node, pod_ips, credentials };
        let budget = &mut SizeBudget::of_containers();
        let Ok(env) = resolve(container, scope, budget) else { return false };
        assert!(env.iter().all(|(name, value)| name.len() + value.len() < STRING_BYTES_MAX));
        for argument in container.args.iter().flatten() {
            let Ok(expanded) = expand(argument, &env, budget) else { return false };
            assert!(expanded.len() <= STRING_BYTES_MAX);
            assert!(argument.contains('$') || expanded == *argument);
            if let Ok(known) = expand_known(argument, &env, budget) {
                assert_eq!(known, expanded);
            }
        }
        !env.is_empty()
    });
}
