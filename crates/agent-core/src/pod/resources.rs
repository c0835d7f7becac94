//! Turns requests and limits into the kernel's settings.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Container, PodSpec, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity as Text,
};
use model::Quantity;

use crate::node_status::facts::NodeFacts;

/// Quality of service (kubernetes.io/docs/concepts/workloads/pods/pod-qos).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Qos {
    /// Every container has equal requests and limits of CPU and memory.
    Guaranteed,
    /// A container has a request or a limit.
    Burstable,
    /// No container has a request or a limit.
    BestEffort,
}

impl Qos {
    /// Kubernetes' name of the class.
    pub fn as_str(self) -> &'static str {
        match self {
            Qos::Guaranteed => "Guaranteed",
            Qos::Burstable => "Burstable",
            Qos::BestEffort => "BestEffort",
        }
    }
}

/// The reason why a node can never run a pod: it has less than the pod requests.
pub fn infeasible(spec: &PodSpec, node: &NodeFacts) -> Option<String> {
    let amounts = [("cpu", node.cpu_milli), ("memory", node.memory_bytes.saturating_mul(1000))];
    let too_much = |(name, capacity): &(&str, i64)| {
        let requested: i64 = spec
            .containers
            .iter()
            .filter_map(|c| request(c.resources.as_ref(), name))
            .map(Quantity::as_milli)
            .sum();
        let unit = |milli: i64| if *name == "cpu" { milli } else { milli / 1000 };
        (requested > *capacity).then(|| {
            let (requested, capacity) = (unit(requested), unit(*capacity));
            format!(
                "Node didn't have enough capacity: {name}, requested: {requested}, capacity: {capacity}"
            )
        })
    };
    amounts.iter().find_map(too_much)
}

impl Limits {
    /// Whether the limits differ from `wanted`: first for CPU, then for memory.
    pub fn differ(&self, wanted: &Self) -> (bool, bool) {
        let cpu = |limits: &Self| (limits.cpu_shares, limits.cpu_quota_us);
        (cpu(self) != cpu(wanted), self.memory_bytes != wanted.memory_bytes)
    }
}

/// The settings of a container's cgroup and process. Zero means "not set", as in Docker's API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The weight when containers compete for CPU time; 1024 is one CPU.
    pub cpu_shares: i64,
    /// Microseconds of CPU in each [`CPU_PERIOD_US`].
    pub cpu_quota_us: i64,
    /// The memory limit in bytes.
    pub memory_bytes: i64,
    /// The kernel's order when memory runs out: from -997 (killed last) to 1000 (killed first).
    pub oom_score_adj: i64,
}

/// The kernel's default accounting period; a limit of 1 CPU is a quota of the whole period.
pub const CPU_PERIOD_US: i64 = 100_000;
/// The kernel rejects smaller quotas.
const CPU_QUOTA_US_MIN: i64 = 1_000;
/// The kernel's smallest weight.
const CPU_SHARES_MIN: i64 = 2;
/// The kernel's largest weight.
const CPU_SHARES_MAX: i64 = 262_144;
/// The kernel kills a sandbox only after all containers of all pods (the kubelet's value).
pub const SANDBOX_OOM_SCORE_ADJ: i64 = -998;

type Amounts = BTreeMap<String, Text>;

fn amount(amounts: Option<&Amounts>, resource: &str) -> Option<Quantity> {
    amounts?.get(resource).map(Quantity::of).filter(|q| *q > Quantity::ZERO)
}

/// The limit of one resource of a container.
pub fn limit(of: Option<&ResourceRequirements>, resource: &str) -> Option<Quantity> {
    amount(of?.limits.as_ref(), resource)
}

/// The request of a container for one resource: the limit when only a limit is set.
pub fn request(of: Option<&ResourceRequirements>, resource: &str) -> Option<Quantity> {
    amount(of?.requests.as_ref(), resource).or_else(|| limit(of, resource))
}

/// The class of a pod; init containers count. Resources of the whole pod replace the containers'.
pub fn qos(spec: &PodSpec) -> Qos {
    let whole = spec.resources.as_ref().filter(|r| r.requests.is_some() || r.limits.is_some());
    if let Some(whole) = whole {
        let container = Container { resources: Some(whole.clone()), ..Container::default() };
        return qos(&PodSpec { containers: vec![container], ..PodSpec::default() });
    }
    let all: Vec<_> = spec.containers.iter().chain(spec.init_containers.iter().flatten()).collect();
    let both = ["cpu", "memory"];
    let asks = |c: &&Container| {
        let r = c.resources.as_ref();
        both.iter().any(|name| request(r, name).is_some())
    };
    let exact = |c: &&Container| {
        let r = c.resources.as_ref();
        both.iter().all(|name| limit(r, name).is_some() && limit(r, name) == request(r, name))
    };
    if !all.iter().any(asks) {
        Qos::BestEffort
    } else if all.iter().all(exact) {
        Qos::Guaranteed
    } else {
        Qos::Burstable
    }
}

/// The kernel's settings for all containers of a pod together (`spec.resources`); `None` when the
/// pod has no resources of its own. The OOM score has no meaning there.
pub fn of_pod(spec: &PodSpec, node_memory_bytes: i64) -> Option<Limits> {
    let whole = spec.resources.as_ref().filter(|r| r.requests.is_some() || r.limits.is_some())?;
    Some(kernel_limits(Some(whole), qos(spec), node_memory_bytes))
}

/// The kernel's settings for one container of a pod of class `qos` on a node with this much memory.
///
/// A container without a limit gets the pod's limit. Containers without a request share the rest of
/// the pod's request.
pub fn limits(c: &Container, spec: &PodSpec, qos: Qos, node_memory_bytes: i64) -> Limits {
    let Some(whole) = &spec.resources else {
        return kernel_limits(c.resources.as_ref(), qos, node_memory_bytes);
    };
    let mut own = c.resources.clone().unwrap_or_default();
    for name in ["cpu", "memory"] {
        if request(Some(&own), name).is_none()
            && let Some(share) = share(spec, whole, name)
        {
            own.requests.get_or_insert_default().insert(name.to_owned(), share);
        }
        if limit(Some(&own), name).is_none()
            && let Some(most) = whole.limits.as_ref().and_then(|limits| limits.get(name))
        {
            own.limits.get_or_insert_default().insert(name.to_owned(), most.clone());
        }
    }
    kernel_limits(Some(&own), qos, node_memory_bytes)
}

/// The part of the pod's request for each container without a request.
fn share(spec: &PodSpec, whole: &ResourceRequirements, name: &str) -> Option<Text> {
    let whole = request(Some(whole), name)?.as_milli();
    let requests = spec.containers.iter().map(|c| request(c.resources.as_ref(), name));
    let named: i64 = requests.clone().flatten().map(Quantity::as_milli).sum();
    let without = i64::try_from(requests.filter(Option::is_none).count()).unwrap_or(1).max(1);
    Some(Text(format!("{}m", whole.saturating_sub(named).max(0) / without)))
}

fn kernel_limits(of: Option<&ResourceRequirements>, qos: Qos, node_memory_bytes: i64) -> Limits {
    let cpu = |q: Option<Quantity>| q.map(Quantity::as_milli);
    let shares = cpu(request(of, "cpu")).map_or(CPU_SHARES_MIN, |milli| {
        (milli.saturating_mul(1024) / 1000).clamp(CPU_SHARES_MIN, CPU_SHARES_MAX)
    });
    let quota = cpu(limit(of, "cpu"))
        .map_or(0, |milli| (milli.saturating_mul(CPU_PERIOD_US) / 1000).max(CPU_QUOTA_US_MIN));
    Limits {
        cpu_shares: shares,
        cpu_quota_us: quota,
        memory_bytes: limit(of, "memory").map_or(0, Quantity::as_units),
        oom_score_adj: oom_score_adj(
            qos,
            request(of, "memory").map_or(0, Quantity::as_units),
            node_memory_bytes,
        ),
    }
}

/// Burstable: 1000 - 1000 × request / capacity, clamped between 3 and 999 so that the score stays
/// between those of the other two classes
/// (kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction, "oom_score_adj").
fn oom_score_adj(qos: Qos, request_bytes: i64, node_memory_bytes: i64) -> i64 {
    match qos {
        Qos::Guaranteed => -997,
        Qos::BestEffort => 1000,
        Qos::Burstable => {
            let share = i128::from(request_bytes) * 1000 / i128::from(node_memory_bytes.max(1));
            (1000 - i64::try_from(share).unwrap_or(1000)).clamp(3, 999)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(containers: &[serde_json::Value]) -> PodSpec {
        let containers: Vec<_> = containers
            .iter()
            .enumerate()
            .map(|(i, r)| serde_json::json!({"name": format!("c{i}"), "resources": r}))
            .collect();
        serde_json::from_value(serde_json::json!({ "containers": containers })).unwrap()
    }

    #[test]
    fn qos_class_follows_requests_and_limits() {
        let full = serde_json::json!({"limits": {"cpu": "1", "memory": "1Gi"}});
        let less = serde_json::json!({
            "limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}});
        let none = serde_json::json!({});
        let zero = serde_json::json!({"requests": {"cpu": "0"}});
        for (containers, class) in [
            (vec![full.clone()], Qos::Guaranteed),
            (vec![full.clone(), full.clone()], Qos::Guaranteed),
            (vec![less], Qos::Burstable),
            (vec![full, none.clone()], Qos::Burstable),
            (vec![none], Qos::BestEffort),
            (vec![zero], Qos::BestEffort),
        ] {
            assert_eq!(qos(&pod(&containers)), class, "{containers:?}");
        }
    }

    #[test]
    fn pod_level_resources_are_shared_among_containers() {
        let spec = |whole: serde_json::Value, named: serde_json::Value| -> PodSpec {
            serde_json::from_value(serde_json::json!({"resources": whole, "containers": [
                {"name": "a", "resources": named}, {"name": "b"}, {"name": "c"}]}))
            .unwrap()
        };
        let whole = serde_json::json!({"requests": {"cpu": "1"},
            "limits": {"cpu": "2", "memory": "64Mi"}});
        let spec = spec(whole, serde_json::json!({"requests": {"cpu": "500m"}}));
        assert_eq!(qos(&spec), Qos::Burstable);
        let of = |i: usize| limits(&spec.containers[i], &spec, Qos::Burstable, 1 << 30);
        let values = |l: Limits| (l.cpu_shares, l.cpu_quota_us, l.memory_bytes);
        assert_eq!(values(of(0)), (512, 200_000, 64 << 20));
        assert_eq!(values(of(1)), (256, 200_000, 64 << 20));
        assert_eq!(of(1), of(2));
    }

    #[test]
    fn resources_convert_to_cgroup_values_and_oom_score() {
        let memory = 4 << 30;
        let of = |json: serde_json::Value| {
            let r: ResourceRequirements = serde_json::from_value(json).unwrap();
            let l = kernel_limits(Some(&r), Qos::Burstable, memory);
            (l.cpu_shares, l.cpu_quota_us, l.memory_bytes, l.oom_score_adj)
        };
        let limits_only = serde_json::json!({"limits": {"cpu": "250m", "memory": "64Mi"}});
        assert_eq!(of(limits_only), (256, 25_000, 64 << 20, 985));
        assert_eq!(of(serde_json::json!({"requests": {"memory": "4Gi"}})), (2, 0, 0, 3));
        assert_eq!(of(serde_json::json!({"limits": {"cpu": "1m"}})), (2, 1000, 0, 999));
        assert_eq!(kernel_limits(None, Qos::BestEffort, memory).oom_score_adj, 1000);
        assert_eq!(kernel_limits(None, Qos::Guaranteed, memory).oom_score_adj, -997);
    }
}
