//! Where the pods and the logs of a Service are, by the objects that every agent has.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use k8s_openapi::api::{
    core::v1::{Node, Service},
    discovery::v1::EndpointSlice,
};
use kinds::replication::NODE_CONDITION;
use model::{Key, Objects};
use serde::{Deserialize, Serialize};

/// The annotation of a Node that a rebuilt cluster knows only from the status branch.
const AWAITED: &str = "node.mainstay.io/fenced-from";

/// Identifies one Raft group of a Service. Only a recovery starts another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupId {
    /// When the group was created, in milliseconds since the Unix epoch.
    pub created_at: i64,
    /// Whether a person created it to replace all earlier ones.
    pub is_recovered: bool,
}

/// What a Node says about a Service in its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holding {
    /// It is about to create the group; the number differs for each attempt.
    Claim(i64),
    /// Its disk has the log of a group.
    Log(GroupId),
}

impl fmt::Display for Holding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Claim(at) => write!(f, "claim-{at}"),
            Self::Log(GroupId { created_at, is_recovered: false }) => {
                write!(f, "created-{created_at}")
            }
            Self::Log(GroupId { created_at, .. }) => write!(f, "recovered-{created_at}"),
        }
    }
}

impl Holding {
    /// The inverse of `to_string`.
    pub fn parse(text: &str) -> Option<Self> {
        let (word, number) = text.split_once('-')?;
        let created_at = number.parse().ok()?;
        match word {
            "claim" => Some(Self::Claim(created_at)),
            "created" | "recovered" => {
                Some(Self::Log(GroupId { created_at, is_recovered: word == "recovered" }))
            }
            _ => None,
        }
    }

    /// The group, if this is a log.
    pub fn group(self) -> Option<GroupId> {
        if let Self::Log(group) = self { Some(group) } else { None }
    }
}

/// The message of a Node's condition: `shop/cart=created-1700000000000 …`.
pub fn message<'a>(all: impl Iterator<Item = (&'a Key, Holding)>) -> String {
    Vec::from_iter(all.map(|(key, holding)| format!("{}/{}={holding}", key.namespace, key.name)))
        .join(" ")
}

/// What a Node holds, by Service.
pub fn holdings(node: &Node) -> impl Iterator<Item = (Key, Holding)> {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let message =
        conditions.find(|one| one.type_ == NODE_CONDITION).and_then(|one| one.message.as_deref());
    message.unwrap_or_default().split(' ').filter_map(|word| {
        let (name, holding) = word.split_once('=')?;
        let (namespace, name) = name.split_once('/')?;
        Some((Key::of::<Service>(namespace, name), Holding::parse(holding)?))
    })
}

/// The cluster, as far as it concerns one Service. Nodes are given by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// All nodes.
    pub nodes: BTreeSet<String>,
    /// A node of the previous cluster that a rebuilt cluster has not heard from. It may have a log.
    pub awaited: Option<String>,
    /// What each node holds.
    pub holdings: BTreeMap<String, Holding>,
    /// The pods that have an address.
    pub pods: Vec<Endpoint>,
}

/// A pod of the Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// Its UID.
    pub uid: String,
    /// Its node.
    pub node: String,
    /// Whether it gets requests.
    pub is_ready: bool,
    /// Whether it is being deleted.
    pub is_terminating: bool,
}

impl Topology {
    /// Reads the Nodes and EndpointSlices.
    pub fn of(objects: &Objects, service: &Key) -> Self {
        let mut all = Self::default();
        for (object, node) in objects.list::<Node>() {
            let name = object.key().name.to_string();
            let has_reported =
                node.status.as_ref().is_some_and(|status| status.addresses.is_some());
            if !has_reported
                && node.metadata.annotations.iter().flatten().any(|(key, _)| key == AWAITED)
            {
                all.awaited = Some(name.clone());
            }
            all.holdings.extend(
                holdings(node).find(|(key, _)| key == service).map(|(_, h)| (name.clone(), h)),
            );
            all.nodes.insert(name);
        }
        let slices = objects
            .of_kind::<EndpointSlice>(Some(&service.namespace))
            .filter_map(|o| o.view::<EndpointSlice>());
        let is_own = |slice: &&EndpointSlice| {
            let name = slice
                .metadata
                .labels
                .as_ref()
                .and_then(|all| all.get("kubernetes.io/service-name"));
            name.is_some_and(|name| *name == *service.name)
        };
        all.pods.extend(
            slices.filter(is_own).flat_map(|slice| slice.endpoints.iter().flatten()).filter_map(
                |one| {
                    let conditions = one.conditions.clone().unwrap_or_default();
                    Some(Endpoint {
                        uid: one.target_ref.as_ref()?.uid.clone()?,
                        node: one.node_name.clone()?,
                        is_ready: conditions.ready == Some(true),
                        is_terminating: conditions.terminating == Some(true),
                    })
                },
            ),
        );
        // A dual-stack Service lists each pod twice.
        all.pods.sort();
        all.pods.dedup_by(|a, b| a.uid == b.uid);
        all
    }

    /// The pods on a node.
    pub fn pods_on(&self, node: &str) -> impl Iterator<Item = &Endpoint> {
        self.pods.iter().filter(move |pod| pod.node == node)
    }

    /// The groups whose logs the nodes have, the newest last.
    pub fn groups(&self) -> BTreeSet<GroupId> {
        self.holdings.values().filter_map(|holding| holding.group()).collect()
    }
}
