//! The output of `mainstay rebalance`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The pods that should move to other nodes, so that the nodes are used evenly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalanceReport {
    /// The pods that move, in the order of their moves.
    pub moves: Vec<MoveLine>,
    /// The pods that should move but have to stay, with the reason.
    pub obstacles: Vec<ObstacleLine>,
    /// The workloads that are missing a ready pod (`Deployment shop/web`). Their pods are not
    /// moved.
    pub unready: Vec<String>,
}

/// A pod that should move to another node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MoveLine {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name. Its replacement has another name, except in a StatefulSet.
    pub pod: String,
    /// The pod's uid.
    pub uid: String,
    /// The workload that replaces the pod: `Deployment shop/web`.
    pub workload: String,
    /// The pod's node.
    pub from: String,
    /// The preferred node. The scheduler makes the final choice after the pod is deleted.
    pub to: String,
}

/// A pod that stays although another node would be better.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObstacleLine {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's node.
    pub node: String,
    /// The reason why the pod stays, as a sentence without a full stop.
    pub reason: String,
}
