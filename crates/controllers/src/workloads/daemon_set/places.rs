//! The nodes of a DaemonSet, each with its pods.

use std::{cmp::Reverse, collections::BTreeMap};

use controller_core::{pods, revisions::revision_of};
use k8s_openapi::api::{
    apps::v1::DaemonSet,
    core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, Toleration},
};
use model::{Object, Timestamp};
use scheduler::{Eligibility, eligibility};
use state::View;

use super::{FAILURES, GENERATION_LABEL, TEMPLATE_GENERATION};
use crate::workloads::job::ended_at;

/// The initial and maximum seconds until a failed pod is replaced (Kubernetes' values): each
/// consecutive failure doubles the delay.
const BACKOFF_SECONDS: (i64, i64) = (1, 15 * 60);

/// The taints that daemon pods always tolerate: a node that is not ready or cordoned needs these
/// pods most.
const TOLERATED: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// The additional taint that host-network pods tolerate: the host network works before the pod
/// network does.
const NETWORK: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");

/// One node with its pods.
pub(super) struct Place<'a> {
    pub(super) node: &'a str,
    /// Whether a pod should run on the node.
    pub(super) should_run: bool,
    /// Whether a pod that already runs on the node may stay.
    pub(super) may_stay: bool,
    /// The pods on the node, oldest first, including those that are being deleted.
    pub(super) pods: Vec<DaemonPod<'a>>,
}

/// One pod of a DaemonSet.
pub(super) struct DaemonPod<'a> {
    pub(super) object: &'a Object,
    /// Whether the pod has the newest version of the template.
    pub(super) is_new: bool,
    pub(super) is_ready: bool,
    pub(super) is_available: bool,
    /// The time from which the pod is available, if it stays ready.
    available_from: Option<Timestamp>,
    /// The time from which the pod is replaced, if it has ended.
    pub(super) replace_at: Option<Timestamp>,
    /// The number of pods that failed in a row, including this one.
    pub(super) failures: u32,
}

impl Place<'_> {
    /// The next time at which a pod becomes available or is replaced.
    pub(super) fn next_wake_at(&self, now: Timestamp) -> Option<Timestamp> {
        let times = self.pods.iter().flat_map(|pod| [pod.available_from, pod.replace_at]);
        times.flatten().filter(|at| *at > now).min()
    }
}

/// Every node with the pods of the set, and the waiting pods whose node was removed.
pub(super) fn places<'a>(
    view: &'a View,
    set: &DaemonSet,
    claimed: Vec<(&'a Object, Pod)>,
    hash: &str,
    now: Timestamp,
) -> (Vec<Place<'a>>, Vec<&'a Object>) {
    let min_ready = set.spec.min_ready_seconds.unwrap_or(0);
    let mut by_node: BTreeMap<String, Vec<DaemonPod<'a>>> = BTreeMap::new();
    for (object, pod) in claimed {
        let node = pods::node(&pod).or_else(|| target(&pod)).unwrap_or_default().to_owned();
        let is_new = revision_of(object) == hash || is_of_generation(object, set);
        by_node.entry(node).or_default().push(daemon(object, &pod, is_new, min_ready, now));
    }
    let mut spec = set.spec.template.spec.clone().unwrap_or_default();
    tolerate(&mut spec);
    let mut places = Vec::new();
    let is_plugin = kinds::networking::plugin::of(&spec).is_some();
    for (object, node) in view.agent_nodes() {
        let mut pods = by_node.remove(object.key().name.as_str()).unwrap_or_default();
        pods.sort_by_key(|pod| {
            let bound = pod.object.view::<Pod>().and_then(pods::node).is_some();
            let born = pod.object.meta().creation_timestamp.clone();
            (Reverse(bound), born, pod.object.key().clone())
        });
        let is = if is_plugin { Eligibility::Not } else { eligibility(object, node, &spec) };
        let (should_run, may_stay) = (is == Eligibility::Runs, is != Eligibility::Not);
        places.push(Place { node: &object.key().name, should_run, may_stay, pods });
    }
    // A pod that ran on a removed node is removed with the node.
    let lost = by_node.into_values().flatten().map(|pod| pod.object);
    let waits = |object: &&Object| object.view::<Pod>().and_then(pods::node).is_none();
    (places, lost.filter(waits).filter(|object| !object.is_terminating()).collect())
}

/// Whether a pod was created from the current template, even if its label names another revision.
fn is_of_generation(pod: &Object, set: &DaemonSet) -> bool {
    let annotations = set.metadata.annotations.as_ref();
    let generation = annotations.and_then(|all| all.get(TEMPLATE_GENERATION));
    let label = pod.meta().labels.as_ref().and_then(|all| all.get(GENERATION_LABEL));
    generation.is_some() && label == generation
}

fn daemon<'a>(
    object: &'a Object,
    pod: &Pod,
    is_new: bool,
    min_ready: i32,
    now: Timestamp,
) -> DaemonPod<'a> {
    let stays = !object.is_terminating() && !pods::is_over(pod);
    let available_from = pods::available_from(pod, min_ready).filter(|_| stays);
    let ended = pods::is_over(pod).then(|| ended_at(object, pod));
    let born = object.meta().creation_timestamp.as_ref().map(Timestamp::from).unwrap_or_default();
    let (first, longest) = BACKOFF_SECONDS;
    let before = object.annotation(FAILURES).and_then(|n| n.parse::<u32>().ok()).unwrap_or(0);
    // After a run that was longer than the longest wait, earlier failures no longer count.
    let lasted = ended.is_some_and(|at| born.plus_seconds(longest) <= at);
    let before = if lasted { 0 } else { before };
    let wait = first.saturating_mul(1_i64.checked_shl(before.min(30)).unwrap_or(longest));
    DaemonPod {
        object,
        is_new,
        is_ready: stays && pods::is_ready(pod),
        is_available: available_from.is_some_and(|at| at <= now),
        available_from,
        replace_at: ended.map(|at| at.plus_seconds(wait.min(longest))),
        failures: before.saturating_add(1),
    }
}

/// The node for which a waiting pod was created.
fn target(pod: &Pod) -> Option<&str> {
    let affinity = pod.spec.as_ref()?.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    let fields = required.node_selector_terms.iter().flat_map(|t| t.match_fields.iter().flatten());
    let name = fields.into_iter().find(|field| field.key == "metadata.name")?;
    name.values.as_ref()?.first().map(String::as_str)
}

/// Binds a pod to a node by affinity, so that the scheduler checks whether the node has capacity.
pub(crate) fn bind(spec: &mut PodSpec, node: &str) {
    let name = NodeSelectorRequirement {
        key: "metadata.name".to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![node.to_owned()]),
    };
    let term = NodeSelectorTerm { match_fields: Some(vec![name]), match_expressions: None };
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    // The set's own affinity was checked before the pod was created.
    affinity.required_during_scheduling_ignored_during_execution =
        Some(NodeSelector { node_selector_terms: vec![term] });
    tolerate(spec);
}

pub(super) fn tolerate(spec: &mut PodSpec) {
    let network = (spec.host_network == Some(true)).then_some(NETWORK);
    let tolerations = spec.tolerations.get_or_insert_default();
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let new = Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some(effect.to_owned()),
            ..Toleration::default()
        };
        tolerations.retain(|old| old.key != new.key || old.effect != new.effect);
        tolerations.push(new);
    }
}
