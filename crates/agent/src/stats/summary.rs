//! `/stats/summary`: the use of CPU and memory by the node and its pods, in the kubelet's form.

use std::collections::BTreeMap;

use agent_core::NodeFacts;
use model::{
    Timestamp,
    session::{NodeUsage, Use},
};
use serde_json::{Value, json};

use super::{rates::Counts, usage::Usage};

/// The page for the rates of one window and the counts of the containers.
pub fn summary(node: &NodeFacts, host: Counts, rates: &NodeUsage, counts: &[Usage]) -> Value {
    let at = rates.at;
    let mut pods: BTreeMap<(&str, &str), Vec<(&Usage, Use)>> = BTreeMap::new();
    for one in &rates.containers {
        let same = |usage: &&Usage| {
            let of = &usage.of;
            (&of.namespace, &of.pod, &of.container) == (&one.namespace, &one.pod, &one.container)
        };
        if let Some(usage) = counts.iter().find(same) {
            pods.entry((&one.namespace, &one.pod)).or_default().push((usage, one.amount));
        }
    }
    let memory_bytes = u64::try_from(node.memory_bytes).unwrap_or_default();
    let mut of_node = cpu_and_memory(at, rates.node, host.cpu_seconds);
    of_node["memory"]["usageBytes"] = host.usage_bytes.into();
    of_node["memory"]["rssBytes"] = host.rss_bytes.into();
    of_node["nodeName"] = node.name.as_str().into();
    of_node["memory"]["availableBytes"] =
        memory_bytes.saturating_sub(rates.node.memory_bytes).into();
    let pods: Vec<Value> = pods
        .into_iter()
        .map(|((namespace, name), parts)| pod(at, namespace, name, &parts))
        .collect();
    json!({ "node": of_node, "pods": pods })
}

fn pod(at: Timestamp, namespace: &str, name: &str, parts: &[(&Usage, Use)]) -> Value {
    let containers = parts.iter().map(|(usage, rate)| {
        let mut value = cpu_and_memory(at, *rate, usage.cpu_seconds);
        value["name"] = usage.of.container.as_str().into();
        value["startTime"] = json!(usage.of.started.to_time());
        value["memory"]["usageBytes"] = usage.detail.memory_bytes.into();
        value["memory"]["rssBytes"] = usage.detail.rss_bytes.into();
        value
    });
    let containers: Vec<Value> = containers.collect();
    let together = Use {
        cpu_nano: parts.iter().map(|(_, rate)| rate.cpu_nano).sum(),
        memory_bytes: parts.iter().map(|(_, rate)| rate.memory_bytes).sum(),
    };
    let seconds = parts.iter().map(|(usage, _)| usage.cpu_seconds).sum();
    let mut value = cpu_and_memory(at, together, seconds);
    let uid = parts.first().map(|(usage, _)| usage.of.uid.as_str()).unwrap_or_default();
    value["podRef"] = json!({ "name": name, "namespace": namespace, "uid": uid });
    value["containers"] = containers.into();
    value
}

fn cpu_and_memory(at: Timestamp, rate: Use, seconds: f64) -> Value {
    let time = at.to_time();
    let mut value = json!({
        "cpu": { "time": time, "usageNanoCores": rate.cpu_nano },
        "memory": { "time": time, "workingSetBytes": rate.memory_bytes },
    });
    value["cpu"]["usageCoreNanoSeconds"] = ((seconds * 1e9).round() as u64).into();
    value
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use model::{NodeName, session::ContainerUse};

    use super::*;
    use crate::stats::usage::{Detail, Running};

    #[test]
    fn pods_are_summed_from_their_containers() {
        let usage = |container: &str, cpu_seconds| Usage {
            of: Running {
                namespace: "shop".into(),
                pod: "web-1".into(),
                uid: "u1".into(),
                container: container.into(),
                id: container.into(),
                image: "web:1".into(),
                started: Timestamp(0),
            },
            name: "k8s_web".into(),
            cpu_seconds,
            working_set_bytes: 10,
            detail: Detail { memory_bytes: 30, rss_bytes: 5, ..Detail::default() },
        };
        let used = |container: &str| ContainerUse {
            namespace: "shop".into(),
            pod: "web-1".into(),
            container: container.into(),
            amount: Use { cpu_nano: 1000, memory_bytes: 10 },
        };
        let rates = NodeUsage {
            at: Timestamp(60_000),
            window_ms: 1000,
            node: Use { cpu_nano: 5000, memory_bytes: 400 },
            containers: vec![used("a"), used("b"), used("gone")],
        };
        let node = NodeFacts {
            name: NodeName::new("n1"),
            ip: "192.0.2.1".into(),
            second_ip: None,
            cpu_milli: 1000,
            memory_bytes: 1000,
        };
        let text = summary(
            &node,
            Counts { cpu_seconds: 9.0, memory_bytes: 1, usage_bytes: 700, rss_bytes: 200 },
            &rates,
            &[usage("a", 1.5), usage("b", 0.5)],
        );
        expect![[r#"
            {
              "node": {
                "cpu": {
                  "time": "1970-01-01T00:01:00Z",
                  "usageCoreNanoSeconds": 9000000000,
                  "usageNanoCores": 5000
                },
                "memory": {
                  "availableBytes": 600,
                  "rssBytes": 200,
                  "time": "1970-01-01T00:01:00Z",
                  "usageBytes": 700,
                  "workingSetBytes": 400
                },
                "nodeName": "n1"
              },
              "pods": [
                {
                  "containers": [
                    {
                      "cpu": {
                        "time": "1970-01-01T00:01:00Z",
                        "usageCoreNanoSeconds": 1500000000,
                        "usageNanoCores": 1000
                      },
                      "memory": {
                        "rssBytes": 5,
                        "time": "1970-01-01T00:01:00Z",
                        "usageBytes": 30,
                        "workingSetBytes": 10
                      },
                      "name": "a",
                      "startTime": "1970-01-01T00:00:00Z"
                    },
                    {
                      "cpu": {
                        "time": "1970-01-01T00:01:00Z",
                        "usageCoreNanoSeconds": 500000000,
                        "usageNanoCores": 1000
                      },
                      "memory": {
                        "rssBytes": 5,
                        "time": "1970-01-01T00:01:00Z",
                        "usageBytes": 30,
                        "workingSetBytes": 10
                      },
                      "name": "b",
                      "startTime": "1970-01-01T00:00:00Z"
                    }
                  ],
                  "cpu": {
                    "time": "1970-01-01T00:01:00Z",
                    "usageCoreNanoSeconds": 2000000000,
                    "usageNanoCores": 2000
                  },
                  "memory": {
                    "time": "1970-01-01T00:01:00Z",
                    "workingSetBytes": 20
                  },
                  "podRef": {
                    "name": "web-1",
                    "namespace": "shop",
                    "uid": "u1"
                  }
                }
              ]
            }"#]]
        .assert_eq(&serde_json::to_string_pretty(&text).unwrap());
    }
}
