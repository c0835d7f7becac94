//! The pods of a lost cluster that agents report as still running.

use std::collections::BTreeMap;

use k8s_openapi::api::{batch::v1::Job, core::v1::Pod};
use kinds::is_workload;
use model::{GroupKind, Key, NodeName, Object, session::Survivor};
use state::View;

use crate::pods;

/// The survivors that agents reported, by node.
///
/// Like leases, they are not in the Raft log: an agent reports its survivors again to the next
/// leader until it has its assignment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Survivors(BTreeMap<NodeName, Vec<Survivor>>);

impl Survivors {
    /// Stores the survivors that a node's agent reports, except those without a uid. Of those that
    /// cannot be adopted, only at-most-one pods matter. Returns how many remain.
    pub fn bring(&mut self, node: &NodeName, mut pods: Vec<Survivor>) -> usize {
        let matters = |s: &Survivor| !is_ending(s) || pods::is_single(&s.pod);
        pods.retain(|s| s.pod.key().is::<Pod>() && !s.pod.uid().is_empty() && matters(s));
        let count = pods.len();
        self.0.insert(node.clone(), pods);
        count
    }

    /// Removes the survivors of a node; returns whether there were any.
    pub fn leave(&mut self, node: &NodeName) -> bool {
        self.0.remove(node).is_some()
    }

    /// Whether no agent has reported survivors.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of survivors that a node's agent reported; `None` before its report.
    pub fn count_of(&self, node: &NodeName) -> Option<usize> {
        self.0.get(node).map(Vec::len)
    }

    /// The nodes whose agents have reported.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.0.keys()
    }

    /// The survivors that a node's agent reported.
    pub fn on_node(&self, node: &NodeName) -> std::slice::Iter<'_, Survivor> {
        self.0.get(node).map_or(&[][..], Vec::as_slice).iter()
    }

    /// The number of survivors that are not yet pods of this cluster.
    pub fn waiting(&self, view: &View) -> usize {
        self.unadopted(view).count()
    }

    /// The survivors that are not yet pods of this cluster.
    pub fn unadopted<'a>(
        &'a self,
        view: &'a View,
    ) -> impl Iterator<Item = (&'a NodeName, &'a Survivor)> {
        let all = self.0.iter().flat_map(|(node, pods)| pods.iter().map(move |pod| (node, pod)));
        all.filter(|(_, survivor)| !is_here(view, survivor))
    }

    /// Whether a survivor with this pod's name is not yet a pod of this cluster.
    pub fn has(&self, view: &View, pod: &Key) -> bool {
        self.node_of(view, pod).is_some()
    }

    /// The node of a survivor with this pod's name that is not a pod of this cluster.
    pub fn node_of<'a>(&'a self, view: &'a View, pod: &Key) -> Option<&'a NodeName> {
        let mut unadopted = self.unadopted(view);
        unadopted.find(|(_, survivor)| survivor.pod.key() == pod).map(|(node, _)| node)
    }

    /// The seconds within which a node is guaranteed to have stopped its at-most-one survivors
    /// whose successor could start elsewhere; `None` without such survivors. The node may be
    /// partitioned before it receives the instruction to stop them.
    pub fn stop_seconds(&self, view: &View, node: &NodeName) -> Option<i64> {
        let of_node = self.unadopted(view).filter(|(on, _)| *on == node).map(|(_, s)| &s.pod);
        let is_followed = |pod: &Object| view.pods_on(node).any(|next| next.key() == pod.key());
        let grace =
            |pod: &Object| pod.view::<Pod>()?.spec.as_ref()?.termination_grace_period_seconds;
        let stopping = of_node.filter(|pod| pods::is_single(pod) && !is_followed(pod));
        stopping.map(|pod| grace(pod).unwrap_or(0).saturating_add(pods::FENCED_SECONDS)).max()
    }

    /// The number of survivors of a ReplicaSet for which no waiting pod exists that they could
    /// replace.
    pub fn of_set(&self, view: &View, set: &Key) -> usize {
        let unadopted = self.unadopted(view).filter(|(_, s)| home(&s.pod).as_ref() == Some(set));
        let uid = view.object(set).map(Object::uid).unwrap_or_default();
        let waits = |pod: &&Object| pod.view::<Pod>().is_some_and(|pod| pods::node(pod).is_none());
        unadopted.count().saturating_sub(view.owned_by(uid).filter(waits).count())
    }
}

/// Whether a survivor is terminating or is not running.
pub fn is_ending(survivor: &Survivor) -> bool {
    survivor.pod.is_terminating() || survivor.status.phase.as_deref() != Some("Running")
}

/// Whether a survivor is a pod of this cluster by now.
pub fn is_here(view: &View, survivor: &Survivor) -> bool {
    view.object(survivor.pod.key()).is_some_and(|pod| pod.uid() == survivor.pod.uid())
}

/// The key that a survivor shares with the pod that it replaces: its ReplicaSet, or its own name
/// when it has no controller. Pods of Jobs have no such key, because the Job counts its own pods.
/// Hooks have none either, because they run again with their commit.
pub fn home(pod: &Object) -> Option<Key> {
    let owners = pod.owners().iter();
    let mut controllers = owners.filter(|owner| owner.controller == Some(true));
    match controllers.next() {
        Some(owner) => {
            let kind = GroupKind::from_api_version(&owner.api_version, &owner.kind);
            let set = Key::new(kind, &pod.key().namespace, &owner.name);
            Some(set).filter(|set| is_workload(set) && !set.is::<Job>())
        }
        None => Some(pod.key().clone()).filter(|_| kinds::order(pod).hook.is_none()),
    }
}
