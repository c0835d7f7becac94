//! Decides whether this node can run a pod that is new on it.
//!
//! The scheduler places a pod only where it fits, but an author may name the node in
//! `spec.nodeName`. So the node checks each new pod, as the kubelet does, with the rules of the
//! scheduler (docs/adr/0054).

use std::{cmp::Reverse, fmt::Display};

use k8s_openapi::api::core::v1::{Node, Pod, PodSpec, PodStatus, Toleration};
use model::{Object, Quantity, Timestamp, tolerates};
use scheduler::{Amounts, Eligibility, eligibility, requests};

use super::resources;
use crate::node_status::eviction::is_critical;

/// The address of a host port that is open on all addresses of the node.
const ANY: &str = "0.0.0.0";

/// Why a node does not run a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason in the pod's status: one word, such as `NodePorts`.
    pub reason: String,
    /// The kubelet's message for it.
    pub message: String,
}

impl Refusal {
    fn of_rule(rule: &str, why: &str) -> Self {
        Self { reason: rule.to_owned(), message: format!("Predicate {rule} failed: {why}") }
    }

    fn of_resource(name: &str, [requested, used, capacity]: [impl Display; 3]) -> Self {
        let message = format!(
            "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, \
             capacity: {capacity}"
        );
        Self { reason: format!("OutOf{name}"), message }
    }

    /// The status of the rejected pod. It lists no containers, because the pod never gets any.
    pub fn status(&self, pod: &Pod, now: Timestamp) -> PodStatus {
        let class = pod.spec.as_ref().map(|spec| resources::qos(spec).as_str().to_owned());
        PodStatus {
            phase: Some("Failed".to_owned()),
            reason: Some(self.reason.clone()),
            message: Some(format!("Pod was rejected: {}", self.message)),
            conditions: pod.status.as_ref().and_then(|status| status.conditions.clone()),
            qos_class: class,
            start_time: Some(now.to_time()),
            observed_generation: pod.metadata.generation,
            ..PodStatus::default()
        }
    }
}

/// The pods to preempt so that the node can run `pod`: only a critical pod on a full node preempts
/// others. The error is the first reason why the node cannot run the pod alongside `others`.
/// Without the Node object, only host ports are checked.
pub fn admit<'a>(
    pod: &Pod,
    others: &[&'a Pod],
    node: Option<&Object>,
) -> Result<Vec<&'a Pod>, Refusal> {
    let Some(spec) = &pod.spec else { return Ok(vec![]) };
    if spec.os.as_ref().is_some_and(|os| os.name != "linux") {
        let message = "Failed to admit pod as the OS field doesn't match node OS".to_owned();
        return Err(Refusal { reason: "PodOSNotSupported".to_owned(), message });
    }
    let node = node.and_then(|object| object.view::<Node>().map(|node| (object, node)));
    let leaving = match node.and_then(|(_, node)| Some((node, shortage(spec, others, node)?))) {
        None => vec![],
        Some((node, shortage)) => {
            let leaving = is_critical(pod).then(|| leaving_for(pod, others, node)).flatten();
            leaving.ok_or(shortage)?
        }
    };
    let refusal = node
        .and_then(|(object, node)| mismatch(spec, object, node))
        .or_else(|| taken_port(spec, others))
        .or_else(|| node.and_then(|(_, node)| untolerated(spec, node)));
    refusal.map_or(Ok(leaving), Err)
}

/// The pods to preempt so that a critical pod fits, the least important first. `None` if it would
/// not fit even after preempting all lower-priority pods.
///
/// As in the kubelet, BestEffort pods are preempted before Burstable pods, and Guaranteed pods
/// last.
fn leaving_for<'a>(pod: &Pod, others: &[&'a Pod], node: &Node) -> Option<Vec<&'a Pod>> {
    let spec = pod.spec.as_ref()?;
    let priority = |pod: &Pod| pod.spec.as_ref().and_then(|s| s.priority).unwrap_or_default();
    let (mut leaving, mut staying): (Vec<&Pod>, Vec<&Pod>) =
        others.iter().partition(|other| !is_critical(other) && priority(other) < priority(pod));
    if shortage(spec, &staying, node).is_some() {
        return None;
    }
    // Each pod stays if the critical pod still fits beside it.
    leaving.sort_by_key(|pod| (pod.spec.as_ref().map(resources::qos), Reverse(priority(pod))));
    leaving.retain(|other| {
        staying.push(other);
        let is_crowded = shortage(spec, &staying, node).is_some();
        if is_crowded {
            staying.pop();
        }
        is_crowded
    });
    leaving.reverse();
    Some(leaving)
}

/// The resource of which the node has too little.
fn shortage(spec: &PodSpec, others: &[&Pod], node: &Node) -> Option<Refusal> {
    let allocatable = node.status.as_ref()?.allocatable.as_ref()?;
    let (count, most) = (others.len(), allocatable.get("pods").map(Quantity::of));
    if let Some(most) = most.map(Quantity::as_units)
        && i64::try_from(count).is_ok_and(|count| count >= most)
    {
        let most = usize::try_from(most).unwrap_or_default();
        return Some(Refusal::of_resource("pods", [1, count, most]));
    }
    let (wanted, all, mut used) =
        (requests(spec), Amounts::of(Some(allocatable)), Amounts::default());
    others.iter().filter_map(|pod| pod.spec.as_ref()).for_each(|spec| used.add(&requests(spec)));
    let compute = [
        ("cpu", [wanted.cpu, used.cpu, all.cpu]),
        ("memory", [wanted.memory, used.memory, all.memory]),
    ];
    // A resource that the node does not have at all belongs to the cluster, not to the node.
    let other = wanted.other.iter().filter_map(|(name, wanted)| {
        let used = used.other.get(name).copied().unwrap_or_default();
        Some((name.as_str(), [*wanted, used, *all.other.get(name)?]))
    });
    let is_short =
        |(_, [wanted, used, all]): &(&str, [i64; 3])| *wanted > 0 && *wanted > all - used;
    let (name, amounts) = compute.into_iter().chain(other).find(is_short)?;
    Some(Refusal::of_resource(name, amounts))
}

/// Whether the pod requires a node with different labels.
fn mismatch(spec: &PodSpec, object: &Object, node: &Node) -> Option<Refusal> {
    let everything = Toleration { operator: Some("Exists".to_owned()), ..Toleration::default() };
    let tolerant = PodSpec { tolerations: Some(vec![everything]), ..spec.clone() };
    let fits = object.is_terminating() || eligibility(object, node, &tolerant) != Eligibility::Not;
    let why = "node(s) didn't match Pod's node affinity/selector";
    (!fits).then(|| Refusal::of_rule("NodeAffinity", why))
}

fn untolerated(spec: &PodSpec, node: &Node) -> Option<Refusal> {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let tolerations = spec.tolerations.as_deref().unwrap_or_default();
    let keeps_away = taints.any(|taint| {
        taint.effect == "NoExecute" && !tolerations.iter().any(|one| tolerates(one, taint))
    });
    let why = "node(s) had taints that the pod didn't tolerate";
    keeps_away.then(|| Refusal::of_rule("TaintToleration", why))
}

fn taken_port(spec: &PodSpec, others: &[&Pod]) -> Option<Refusal> {
    let own: Vec<_> = host_ports(spec).collect();
    let mut taken = others.iter().filter_map(|pod| pod.spec.as_ref()).flat_map(host_ports);
    let meets = |(port, protocol, address): (i32, &str, &str)| {
        own.iter().any(|own| {
            (own.0, own.1) == (port, protocol)
                && (own.2 == address || own.2 == ANY || address == ANY)
        })
    };
    let why = "node(s) didn't have free ports for the requested pod ports";
    (!own.is_empty() && taken.any(meets)).then(|| Refusal::of_rule("NodePorts", why))
}

/// The ports that a pod takes on its node: number, protocol and address.
fn host_ports(spec: &PodSpec) -> impl Iterator<Item = (i32, &str, &str)> {
    let sidecars = spec.init_containers.iter().flatten();
    let sidecars = sidecars.filter(|c| c.restart_policy.as_deref() == Some("Always"));
    let ports = spec.containers.iter().chain(sidecars).flat_map(|c| c.ports.iter().flatten());
    ports.filter_map(|port| {
        let address = port.host_ip.as_deref().filter(|ip| !ip.is_empty()).unwrap_or(ANY);
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        Some((port.host_port.filter(|number| *number > 0)?, protocol, address))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(mut spec: Value) -> Pod {
        if spec["containers"].is_null() {
            spec["containers"] = json!([{}]);
        }
        spec["containers"][0]["name"] = "c".into();
        serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).unwrap()
    }

    /// The reason and message for a pod beside another pod on a node with a label, a taint, one CPU
    /// and two pods at most.
    fn check(mut spec: Value, other: Value) -> Option<(String, String)> {
        let node = json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": "n1", "labels": {"disk": "ssd"}},
            "spec": {"taints": [{"key": "gpu", "effect": "NoExecute"}]},
            "status": {"allocatable": {"cpu": "1", "memory": "1Gi", "pods": "2", "x.test/a": "1"},
                "conditions": [{"type": "Ready", "status": "True"}]}});
        let node = Object::from_value(&node).unwrap();
        if spec["tolerations"].is_null() {
            spec["tolerations"] = json!([{"key": "gpu", "operator": "Exists"}]);
        }
        let others = [pod(other)];
        let refusal = admit(&pod(spec), &others.each_ref(), Some(&node)).err()?;
        Some((refusal.reason, refusal.message))
    }

    fn port(number: i32, protocol: &str, address: &str) -> Value {
        let port = json!({"containerPort": 80, "hostPort": number, "protocol": protocol,
            "hostIP": address});
        json!({"containers": [{"ports": [port]}]})
    }

    fn requesting(name: &str, amount: &str) -> Value {
        json!({"containers": [{"resources": {"requests": {name: amount}}}]})
    }

    #[test]
    fn admission_rejections_match_the_kubelet() {
        let taken = port(8080, "TCP", "");
        let half = requesting("cpu", "600m");
        let rule = |name: &str, why: &str| format!("Predicate {name} failed: node(s) {why}");
        let lacks = |text: &str| format!("Node didn't have enough resource: {text}");
        let cases = [
            (
                port(8080, "TCP", "192.0.2.1"),
                &taken,
                "NodePorts",
                rule("NodePorts", "didn't have free ports for the requested pod ports"),
            ),
            (
                half.clone(),
                &half,
                "OutOfcpu",
                lacks("cpu, requested: 600, used: 600, capacity: 1000"),
            ),
            (
                requesting("memory", "2Gi"),
                &half,
                "OutOfmemory",
                lacks("memory, requested: 2147483648, used: 0, capacity: 1073741824"),
            ),
            (
                requesting("x.test/a", "2"),
                &half,
                "OutOfx.test/a",
                lacks("x.test/a, requested: 2, used: 0, capacity: 1"),
            ),
            (
                json!({"nodeSelector": {"disk": "hdd"}}),
                &half,
                "NodeAffinity",
                rule("NodeAffinity", "didn't match Pod's node affinity/selector"),
            ),
            (
                json!({"tolerations": []}),
                &half,
                "TaintToleration",
                rule("TaintToleration", "had taints that the pod didn't tolerate"),
            ),
        ];
        for (spec, other, reason, message) in cases {
            assert_eq!(check(spec, other.clone()), Some((reason.to_owned(), message)));
        }
    }

    #[test]
    fn pod_that_fits_is_admitted() {
        let taken = port(8080, "TCP", "192.0.2.1");
        let critical = json!({"priority": 2_000_000_000, "containers": [{"resources":
            {"requests": {"cpu": "1"}}}]});
        for spec in [
            port(8081, "TCP", ""),
            port(8080, "UDP", ""),
            port(8080, "TCP", "192.0.2.2"),
            requesting("cpu", "1"),
            requesting("of.the.cluster/b", "1"),
            json!({"nodeSelector": {"disk": "ssd"}}),
            critical,
        ] {
            assert_eq!(check(spec.clone(), taken.clone()), None, "{spec}");
        }
    }

    #[test]
    fn critical_pod_preempts_the_fewest_lowest_priority_pods() {
        let node = json!({"status": {"allocatable": {"cpu": "1", "pods": "9"}}});
        let node: Node = serde_json::from_value(node).unwrap();
        let with = |name: &str, cpu: &str, priority: i32| {
            let mut spec = requesting("cpu", cpu);
            spec["priority"] = priority.into();
            let mut pod = pod(spec);
            pod.metadata.name = Some(name.to_owned());
            pod
        };
        let free = with("free", "0", 9);
        let all = [with("low", "300m", 0), with("high", "300m", 5), with("mid", "300m", 3), free];
        let ways = |cpu: &str, priority: i32| {
            let names = |pods: Vec<&Pod>| -> Vec<String> {
                pods.into_iter().filter_map(|pod| pod.metadata.name.clone()).collect()
            };
            leaving_for(&with("new", cpu, priority), &all.each_ref(), &node).map(names)
        };
        let critical = 2_000_000_000;
        assert_eq!(ways("100m", critical), Some(vec![]));
        assert_eq!(ways("300m", critical), Some(vec!["low".to_owned()]));
        assert_eq!(ways("500m", critical), Some(vec!["low".to_owned(), "mid".to_owned()]));
        assert_eq!(ways("2", critical), None);
        assert_eq!(ways("1", 4), None, "pods of a higher priority stay");
    }

    #[test]
    fn node_at_pod_capacity_rejects_with_out_of_pods() {
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
            "status": {"allocatable": {"pods": "1"}}});
        let (node, one) = (Object::from_value(&node).unwrap(), pod(json!({})));
        let refusal = admit(&one, &[&one], Some(&node)).unwrap_err();
        assert_eq!(refusal.reason, "OutOfpods");
        let text = "Node didn't have enough resource: pods, requested: 1, used: 1, capacity: 1";
        assert_eq!(refusal.message, text);
    }

    #[test]
    fn pod_for_another_os_is_rejected() {
        let on = |name| check(json!({"os": {"name": name}}), json!({})).map(|(reason, _)| reason);
        assert_eq!([on("linux"), on("windows")], [None, Some("PodOSNotSupported".to_owned())]);
    }
}
