//! Finds pods to move to balance the load across nodes, and the reasons why other pods must stay.
//!
//! The scheduler never moves a pod, so a node that joins later stays empty until new pods are
//! created. `mainstay rebalance` requests the moves, and evicts the pods that can move.

use controller_core::pods;
use k8s_openapi::api::{
    apps::v1::{ReplicaSet, StatefulSet},
    core::v1::{Pod, ReplicationController},
};
use model::{GroupKind, Key, NodeName, Object, Timestamp};
use scheduler::{Budget, Cluster};
use state::View;

use crate::workloads::disruption;

/// The pods to move, and the pods that stay although another node would be better.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rebalance {
    /// The pods to move, in this order: the new node of each pod depends on the moves before it.
    pub moves: Vec<Move>,
    /// The pods that stay, with the reason.
    pub obstacles: Vec<Obstacle>,
    /// The workloads that are currently missing a ready pod; none of their pods is moved.
    pub unready: Vec<Key>,
}

/// A pod that should move to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The pod.
    pub pod: Key,
    /// The pod's uid, so that no other pod of the same name is evicted.
    pub uid: String,
    /// The workload that replaces the pod.
    pub workload: Key,
    /// The pod's node.
    pub from: NodeName,
    /// The better node.
    pub to: NodeName,
}

/// A pod that stays although another node would be better, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The pod.
    pub pod: Key,
    /// The pod's node.
    pub node: NodeName,
    /// The reason, as a sentence without a full stop.
    pub reason: String,
}

/// A workload that replaces its pods, on any node.
struct Workload<'a> {
    /// The object that users know: the Deployment, not its ReplicaSet.
    key: Key,
    /// The number of pods that the workload should have.
    wanted: i64,
    pods: Vec<&'a Object>,
}

impl Workload<'_> {
    fn is_ready(&self) -> bool {
        let ready = |object: &&Object| {
            !object.is_terminating() && object.view::<Pod>().is_some_and(pods::is_ready)
        };
        i64::try_from(self.pods.len()) == Ok(self.wanted) && self.pods.iter().all(ready)
    }
}

/// The pods that should move now. The only pod of a workload moves only with `singles`, because no
/// other pod serves requests while it moves.
pub fn rebalance(view: &View, singles: bool, now: Timestamp) -> Rebalance {
    let mut cluster = Cluster::of(view);
    let budgets = disruption::budgets(view, now);
    let mut found = Rebalance::default();
    for workload in workloads(view) {
        if !workload.is_ready() {
            found.unready.push(workload.key);
            continue;
        }
        for object in &workload.pods {
            let Some(from) = object.view::<Pod>().and_then(pods::node).map(NodeName::new) else {
                continue;
            };
            let Some(to) = cluster.spread(object) else { continue };
            let pod = object.key().clone();
            let reason = match workload.wanted {
                1 if !singles => Some(ALONE.to_owned()),
                _ => forbidden(&budgets, object),
            };
            if let Some(reason) = reason {
                // The pod is counted on its old node again. The reason applies to all pods of the
                // workload.
                cluster.put_back(object);
                found.obstacles.push(Obstacle { pod, node: from, reason });
                break;
            }
            let (uid, workload) = (object.uid().to_owned(), workload.key.clone());
            found.moves.push(Move { pod, uid, workload, from, to });
        }
    }
    found
}

/// The reason why the only pod of a workload stays.
const ALONE: &str = "it is the only pod of its workload, so moving it causes downtime; use --singles to move it anyway";

/// The reason why a pod must stay: its budget allows no eviction now. A budget that allows one
/// eviction at a time does not keep the pods from moving one after the other.
fn forbidden(budgets: &[Budget], pod: &Object) -> Option<String> {
    let closed = budgets.iter().any(|budget| budget.allowed <= 0 && budget.guards(pod));
    closed.then(|| "its PodDisruptionBudget currently allows no disruptions".to_owned())
}

/// The workloads in order of their keys.
fn workloads(view: &View) -> Vec<Workload<'_>> {
    let kinds = [
        GroupKind::of::<ReplicaSet>(),
        GroupKind::of::<ReplicationController>(),
        GroupKind::of::<StatefulSet>(),
    ];
    let owners = kinds.iter().flat_map(|kind| view.of_kind(kind, None));
    let workload = |owner: &Object| {
        let wanted = owner.value()["spec"]["replicas"].as_i64().unwrap_or(1);
        let pods = view.owned_by(owner.uid()).filter(|object| {
            let is_over = |pod| pods::is_over(pod) && !object.is_terminating();
            object.view::<Pod>().is_some_and(|pod| !is_over(pod))
        });
        let above = owner
            .controller()
            .map(|above| Key::new(above.kind.clone(), &owner.key().namespace, &above.name));
        let key = above.unwrap_or_else(|| owner.key().clone());
        Workload { key, wanted, pods: pods.collect() }
    };
    let mut workloads: Vec<Workload<'_>> = owners.map(workload).collect();
    workloads.retain(|workload| workload.wanted > 0 || !workload.pods.is_empty());
    workloads.sort_by(|one, other| one.key.cmp(&other.key));
    workloads
}
