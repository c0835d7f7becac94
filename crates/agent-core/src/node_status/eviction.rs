//! Chooses the pod to evict under node pressure, and finds pods that exceed their disk limits.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use k8s_openapi::api::core::v1::{Container, Pod};
use model::Quantity;

use super::pressure::{Shortage, Signal};
use crate::pod::resources;

/// The lowest priority of critical pods (`system-cluster-critical`), which are never evicted.
const CRITICAL: i32 = 2_000_000_000;
/// The resource for the files that pods write to the disk.
const STORAGE: &str = "ephemeral-storage";

/// The eviction of a pod by its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// The reason in the pod's status: one word (`Evicted`).
    pub reason: String,
    /// The message in the pod's status: one sentence.
    pub message: String,
    /// The longest time that the containers have to stop.
    pub grace_max: Duration,
}

impl Eviction {
    /// An eviction with the reason `Evicted`.
    pub fn new(message: String, grace_max: Duration) -> Self {
        Self { reason: "Evicted".to_owned(), message, grace_max }
    }
}

/// The memory and disk that a pod uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodUse {
    /// Memory in use, by container.
    pub memory: BTreeMap<String, u64>,
    /// Bytes that containers wrote to their own files and logs, by container.
    pub written: BTreeMap<String, u64>,
    /// Bytes in the pod's empty directories on the disk, by volume.
    pub volumes: BTreeMap<String, u64>,
}

impl PodUse {
    fn of_containers(&self, signal: Signal) -> &BTreeMap<String, u64> {
        if signal == Signal::Memory { &self.memory } else { &self.written }
    }

    fn total(&self, signal: Signal) -> u64 {
        let volumes = if signal == Signal::Memory { 0 } else { self.volumes.values().sum() };
        self.of_containers(signal).values().sum::<u64>() + volumes
    }
}

/// Whether a pod is exempt from node-pressure eviction.
pub fn is_critical(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or_default() >= CRITICAL
}

/// Chooses the pod to evict first: a pod that uses more than it requests, then a pod of lower
/// priority, then the pod that is furthest above its request.
pub fn first_to_leave<'a>(
    pods: impl IntoIterator<Item = (&'a Pod, &'a PodUse)>,
    signal: Signal,
) -> Option<&'a Pod> {
    let rank = |(pod, used): &(&Pod, &PodUse)| {
        let requested = i128::from(requested(pod, signal));
        let excess = i128::from(used.total(signal)) - requested;
        let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or_default();
        (Reverse(excess > 0), priority, Reverse(excess), pod.metadata.uid.clone())
    };
    let may_leave = pods.into_iter().filter(|(pod, _)| !is_critical(pod));
    may_leave.min_by_key(rank).map(|(pod, _)| pod)
}

fn resource_of(signal: Signal) -> &'static str {
    if signal == Signal::Memory { "memory" } else { STORAGE }
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| &spec.containers)
}

fn request(c: &Container, signal: Signal) -> u64 {
    let requested = resources::request(c.resources.as_ref(), resource_of(signal));
    requested.and_then(|q| u64::try_from(q.as_units()).ok()).unwrap_or_default()
}

fn requested(pod: &Pod, signal: Signal) -> u64 {
    containers(pod).map(|c| request(c, signal)).sum()
}

/// The eviction of a pod because of a shortage, with the kubelet's message.
pub fn eviction(pod: &Pod, used: &PodUse, shortage: &Shortage) -> Eviction {
    let (signal, resource) = (shortage.of, shortage.of.resource());
    let mut text = format!(
        "The node was low on resource: {resource}. Threshold quantity: {}, available: {}. ",
        amount(shortage.threshold),
        amount(shortage.available)
    );
    for c in containers(pod) {
        let used = used.of_containers(signal).get(&c.name).copied().unwrap_or_default();
        let request = request(c, signal);
        if used > request {
            let (used, request) = (amount(used), amount(request));
            text += &format!(
                "Container {} was using {used}, request is {request}, has larger consumption of \
                 {resource}. ",
                c.name
            );
        }
    }
    Eviction::new(text, shortage.grace_max)
}

/// Whether a pod has limits that can be checked only by measuring its files on the disk.
pub fn has_storage_limits(pod: &Pod) -> bool {
    storage_limit_of(pod).is_some() || volume_limits(pod).next().is_some()
}

/// The kubelet's message for the disk limit that a pod exceeds; `None` if it exceeds none.
pub fn storage_excess(pod: &Pod, used: &PodUse) -> Option<String> {
    let too_large = |(name, limit): &(&str, u64)| used.volumes.get(*name) > Some(limit);
    if let Some((name, limit)) = volume_limits(pod).find(too_large) {
        let limit = amount(limit);
        return Some(format!("Usage of EmptyDir volume {name:?} exceeds the limit {limit:?}. "));
    }
    let limit = storage_limit_of(pod)?;
    if used.total(Signal::PodDisk) > limit {
        let limit = amount(limit);
        return Some(format!(
            "Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "
        ));
    }
    containers(pod).find_map(|c| {
        let limit = storage_limit(c).filter(|limit| used.written.get(&c.name) > Some(limit))?;
        let (name, limit) = (&c.name, amount(limit));
        Some(format!("Container {name} exceeded its local ephemeral storage limit {limit:?}. "))
    })
}

/// The limits of the pod's empty directories on the disk. Directories in memory cannot grow beyond
/// their limits.
fn volume_limits(pod: &Pod) -> impl Iterator<Item = (&str, u64)> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| {
        let dir = volume.empty_dir.as_ref().filter(|d| d.medium.as_deref() != Some("Memory"))?;
        let limit = Quantity::of(dir.size_limit.as_ref()?).as_units();
        Some((volume.name.as_str(), u64::try_from(limit).ok().filter(|limit| *limit > 0)?))
    })
}

fn storage_limit(c: &Container) -> Option<u64> {
    u64::try_from(resources::limit(c.resources.as_ref(), STORAGE)?.as_units()).ok()
}

fn storage_limit_of(pod: &Pod) -> Option<u64> {
    containers(pod).filter_map(storage_limit).reduce(|sum, limit| sum + limit)
}

/// Bytes as Kubernetes writes them: `100Mi`, `1500`.
fn amount(bytes: u64) -> String {
    let suffixes = [("Gi", 30), ("Mi", 20), ("Ki", 10)];
    let fits = |(_, bits): &(&str, u32)| bytes > 0 && bytes.is_multiple_of(1 << bits);
    match suffixes.into_iter().find(fits) {
        Some((suffix, bits)) => format!("{}{suffix}", bytes >> bits),
        None => bytes.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn pod(name: &str, priority: i32, resources: Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": name, "uid": name},
            "spec": {"priority": priority, "containers": [{"name": "c", "resources": resources}],
                "volumes": [{"name": "tmp", "emptyDir": {"sizeLimit": "1Mi"}},
                    {"name": "shm", "emptyDir": {"medium": "Memory", "sizeLimit": "1"}}]},
        }))
        .unwrap()
    }

    fn memory(bytes: u64) -> PodUse {
        PodUse { memory: [("c".to_owned(), bytes)].into(), ..PodUse::default() }
    }

    #[test]
    fn pod_over_its_request_is_evicted_before_a_lower_priority_pod() {
        let asks = |memory: &str| json!({"requests": {"memory": memory}});
        let modest = (pod("modest", -5, asks("1Gi")), memory(1 << 20));
        let greedy = (pod("greedy", 100, asks("1Mi")), memory(2 << 20));
        let greedier = (pod("greedier", 100, asks("1Mi")), memory(3 << 20));
        let system = (pod("system", CRITICAL, json!({})), memory(9 << 30));
        let first = |pods: &[&(Pod, PodUse)]| {
            let pods = pods.iter().map(|(pod, used)| (pod, used));
            first_to_leave(pods, Signal::Memory).and_then(|pod| pod.metadata.name.clone())
        };
        let all = [&modest, &greedy, &greedier, &system];
        assert_eq!(first(&all).as_deref(), Some("greedier"));
        assert_eq!(first(&[&modest, &greedy]).as_deref(), Some("greedy"));
        assert_eq!(first(&[&modest, &system]).as_deref(), Some("modest"));
        assert_eq!(first(&[&system]), None);
    }

    #[test]
    fn eviction_message_reports_threshold_and_usage() {
        let shortage = Shortage {
            of: Signal::Memory,
            threshold: 100 << 20,
            available: 5000,
            grace_max: Duration::ZERO,
        };
        let eviction = eviction(&pod("p", 0, json!({})), &memory(2 << 20), &shortage);
        assert_eq!(
            eviction.message,
            "The node was low on resource: memory. Threshold quantity: 100Mi, available: 5000. \
             Container c was using 2Mi, request is 0, has larger consumption of memory. "
        );
    }

    #[test]
    fn empty_dir_and_ephemeral_storage_limits_are_enforced() {
        let limited = pod("p", 0, json!({"limits": {"ephemeral-storage": "3Mi"}}));
        let excess = |written: u64, volume: u64| {
            let one = |name: &str, bytes| [(name.to_owned(), bytes)].into();
            let (written, volumes) = (one("c", written), one("tmp", volume));
            storage_excess(&limited, &PodUse { written, volumes, ..PodUse::default() })
        };
        assert_eq!(excess(2 << 20, 1 << 20), None);
        let volume = "Usage of EmptyDir volume \"tmp\" exceeds the limit \"1Mi\". ";
        assert_eq!(excess(0, (1 << 20) + 1).as_deref(), Some(volume));
        let total = "Pod ephemeral local storage usage exceeds the total limit of containers 3Mi. ";
        assert_eq!(excess(3 << 20, 1 << 20).as_deref(), Some(total));
        assert_eq!(storage_excess(&limited, &PodUse::default()), None);
    }

    proptest! {
        /// The evicted pod has the lowest priority of all pods that use more than they request, or
        /// of all pods if none does.
        #[test]
        fn pods_within_their_requests_are_evicted_last(pods in proptest::collection::vec((0i32..4, 0u64..4, 0u64..4), 1..8)) {
            let pods: Vec<(Pod, PodUse)> = pods
                .iter()
                .enumerate()
                .map(|(i, (priority, asks, uses))| {
                    let asks = json!({"requests": {"memory": asks.to_string()}});
                    (pod(&i.to_string(), *priority, asks), memory(*uses))
                })
                .collect();
            let all = || pods.iter().map(|(pod, used)| (pod, used));
            let leaves = first_to_leave(all(), Signal::Memory).unwrap();
            let is_above = |pod: &Pod, used: &PodUse| {
                used.total(Signal::Memory) > requested(pod, Signal::Memory)
            };
            let priority = |pod: &Pod| pod.spec.as_ref().unwrap().priority;
            let (_, used) = all().find(|(pod, _)| *pod == leaves).unwrap();
            let above = is_above(leaves, used);
            prop_assert!(above || all().all(|(pod, used)| !is_above(pod, used)));
            for (pod, used) in all().filter(|(pod, used)| is_above(pod, used) == above) {
                prop_assert!(priority(pod) >= priority(leaves), "{pod:?} {used:?}");
            }
        }
    }
}
