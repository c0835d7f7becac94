//! Witness rosters, and the time by which an unreachable node has stopped its StatefulSet pods
//! (docs/adr/0039-fencing.md).
//!
//! A majority of a roster can renew its members' leases without a leader. The leader publishes a
//! roster whenever the set of nodes changes, and keeps each older one in State while a node may
//! still use it. An unreachable node is known to have stopped its pods only when the leader has
//! been in contact, for the whole fencing period, with enough other members that the rest are not a
//! majority.

use std::collections::{BTreeMap, BTreeSet};

pub use controller_core::{Contact, Witnesses};
use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch, pods::FENCED_SECONDS};
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{ConfigMap, Node},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{
    GroupKind, Key, NodeName, Object, Revision, Timestamp,
    fencing::{Roster, WITNESS_NO_CONTACT_SECONDS, majority},
};
use state::{Change, Expect, Op, Part, View};

use crate::survivors;

const NAMESPACE: &str = "kube-system";

/// The ConfigMap with the rosters that nodes may use: the names of the members, by serial.
const ROSTERS: &str = "mainstay-rosters";

/// The ConfigMap with the rosters of the previous cluster, while some of its nodes are missing.
const PREVIOUS_ROSTERS: &str = "mainstay-previous-rosters";

/// Maximum rosters in State; another one waits until one is retired. Sixteen rosters of a thousand
/// nodes take about 300 KiB.
const ROSTERS_MAX: usize = 16;

/// Seconds between reconciliations that wait for contacts, which are not in State.
pub(crate) const RECHECK_SECONDS: i64 = 5;

/// Publishes and retires rosters.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "roster-controller", affected, all, reconcile };

type Members = BTreeSet<NodeName>;

/// The serial of the newest roster.
pub fn newest_serial(view: &View) -> Option<Revision> {
    entries(view, ROSTERS).map(|(serial, _)| serial).max()
}

/// The newest roster.
pub fn newest(view: &View) -> Option<Roster> {
    let (serial, members) = rosters(view, ROSTERS).pop_last()?;
    Some(Roster { cluster: view.config()?.cluster_id.to_string(), serial, members })
}

fn key(name: &str) -> Key {
    Key::of::<ConfigMap>(NAMESPACE, name)
}

fn entries<'a>(view: &'a View, name: &str) -> impl Iterator<Item = (Revision, &'a String)> {
    let data = view.get::<ConfigMap>(NAMESPACE, name).and_then(|map| map.data.as_ref());
    data.into_iter().flatten().filter_map(|(key, names)| Some((Revision(key.parse().ok()?), names)))
}

fn rosters(view: &View, name: &str) -> BTreeMap<Revision, Members> {
    let members = |names: &String| names.split_whitespace().map(NodeName::new).collect();
    entries(view, name).map(|(serial, names)| (serial, members(names))).collect()
}

fn config_map(name: &str, rosters: &BTreeMap<Revision, Members>) -> ConfigMap {
    let entry = |(serial, members): (&Revision, &Members)| {
        (serial.0.to_string(), Vec::from_iter(members.iter().map(NodeName::as_str)).join(" "))
    };
    ConfigMap {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(NAMESPACE.to_owned()),
            ..ObjectMeta::default()
        },
        data: Some(rosters.iter().map(entry).collect()),
        ..ConfigMap::default()
    }
}

/// The operations with which a new cluster records that `nodes` were a roster of the previous one,
/// like every roster that State has from a backup.
pub(crate) fn inherit(view: &View, nodes: Members) -> Vec<Op> {
    if nodes.is_empty() {
        return Vec::new();
    }
    let stored = [PREVIOUS_ROSTERS, ROSTERS].map(|name| rosters(view, name).into_values());
    let all: BTreeSet<Members> = stored.into_iter().flatten().chain([nodes]).collect();
    let record = config_map(PREVIOUS_ROSTERS, &(1..).map(Revision).zip(all).collect());
    // This cannot fail: the ConfigMap has a kind and a name.
    let object = Object::of(&record).ok();
    Vec::from_iter(object.map(|object| Op::Put { object, expect: Expect::Any, part: Part::Main }))
}

/// Deletes the rosters of a backup, which belong to another cluster.
pub(crate) fn forget(view: &View, batch: &mut Batch) {
    if let Some(record) = view.object(&key(ROSTERS)) {
        batch.delete(record);
    }
}

// --- the end of a node's pods ---

/// The time from which no roster of this cluster can have kept the pods of an unreachable node
/// running; `None` while the leader is in contact with too few other nodes.
pub(crate) fn outvoted_at(view: &View, node: &Object, inputs: &Inputs<'_>) -> Option<Timestamp> {
    outvoted_in(&rosters(view, ROSTERS), node, inputs)
}

/// As [`outvoted_at`], for the rosters of the previous cluster. They matter for a node that has not
/// rejoined, unless the cluster has applied a commit and has no StatefulSet.
pub(crate) fn outvoted_in_previous_at(
    view: &View,
    node: &Object,
    inputs: &Inputs<'_>,
) -> Option<Timestamp> {
    let matters = survivors::is_missing(node) && (view.head().is_none() || has_sets(view));
    let rosters = if matters { rosters(view, PREVIOUS_ROSTERS) } else { BTreeMap::new() };
    outvoted_in(&rosters, node, inputs)
}

fn outvoted_in(
    rosters: &BTreeMap<Revision, Members>,
    node: &Object,
    inputs: &Inputs<'_>,
) -> Option<Timestamp> {
    let node = NodeName::new(&node.key().name);
    let in_contact_since = |member: &NodeName| {
        let contact = inputs.witnesses.contacts.get(member).filter(|_| *member != node)?;
        (inputs.now < contact.last.plus_seconds(WITNESS_NO_CONTACT_SECONDS))
            .then_some(contact.since)
    };
    let mut own = rosters.values().filter(|members| members.contains(&node));
    own.try_fold(Timestamp::default(), |latest, members| {
        Some(latest.max(blocked_since(members, in_contact_since)?.plus_seconds(FENCED_SECONDS)))
    })
}

/// The time since which every majority of the members includes one that confirms no leases. `since`
/// gives that time for a single member.
fn blocked_since(
    members: &Members,
    since: impl Fn(&NodeName) -> Option<Timestamp>,
) -> Option<Timestamp> {
    let mut times: Vec<Timestamp> = members.iter().filter_map(since).collect();
    times.sort();
    times.get(members.len().checked_sub(majority(members.len()))?).copied()
}

// --- the controller ---

fn all(_view: &View) -> BTreeSet<Key> {
    [key(ROSTERS)].into()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let role = |node: &Option<Object>| {
        let node = node.as_ref()?;
        Some((node.view::<Node>().is_some_and(state::has_agent), survivors::is_missing(node)))
    };
    let matters = change.key.is::<Node>() && role(&change.old) != role(&change.new)
        || change.key.is::<StatefulSet>() && change.old.is_none()
        || change.key.is::<ConfigMap>() && change.key.namespace == NAMESPACE;
    if matters { all(view) } else { BTreeSet::new() }
}

fn has_sets(view: &View) -> bool {
    view.of_kind(&GroupKind::of::<StatefulSet>(), None).next().is_some()
}

fn reconcile(view: &View, record: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    if let Some(previous) = view.object(&key(PREVIOUS_ROSTERS))
        && !view.of_kind(&GroupKind::of::<Node>(), None).any(survivors::is_missing)
    {
        batch.delete(previous);
    }
    let live = view.object(record);
    if live.is_none() && !has_sets(view) {
        return batch.into_result(None);
    }
    let recheck = inputs.now.plus_seconds(RECHECK_SECONDS);
    if live.is_none() && !inputs.witnesses.may_publish {
        return batch.into_result(Some(recheck));
    }
    let present = view.agent_nodes().filter(|(object, _)| !survivors::is_missing(object));
    let nodes: Members = present.map(|(object, _)| NodeName::new(&object.key().name)).collect();
    let stored = rosters(view, ROSTERS);
    let (mut wanted, newest) = (stored.clone(), stored.last_key_value());
    let mut wake_at = None;
    wanted.retain(|serial, members| {
        if newest.is_some_and(|(newest, _)| newest == serial) {
            return true;
        }
        let at = retired_at(*serial, members, &nodes, inputs).unwrap_or(recheck);
        if at > inputs.now {
            wake_at = Some(at.min(wake_at.unwrap_or(recheck)));
        }
        at > inputs.now
    });
    let is_outdated = newest.map_or(!nodes.is_empty(), |(_, members)| *members != nodes);
    if is_outdated && wanted.len() < ROSTERS_MAX {
        wanted.insert(view.revision(), nodes);
    }
    if wanted != stored {
        let wanted = config_map(ROSTERS, &wanted);
        match live {
            Some(live) => batch.update(live, &wanted),
            None => batch.create(&wanted),
        }
    }
    batch.into_result(wake_at)
}

/// The time from which an older roster cannot have renewed a lease within the fencing period. A
/// node with a later roster neither uses this one nor confirms for it. So the roster is out of use
/// when every majority has such a node, or when every member that still exists is one.
fn retired_at(
    serial: Revision,
    members: &Members,
    nodes: &Members,
    inputs: &Inputs<'_>,
) -> Option<Timestamp> {
    let left_at = |member: &NodeName| {
        let (own, at) = inputs.witnesses.contacts.get(member)?.roster?;
        (own > serial).then_some(at)
    };
    let all_left_at = members
        .intersection(nodes)
        .try_fold(Timestamp::default(), |latest, member| Some(latest.max(left_at(member)?)));
    let unused_since = blocked_since(members, left_at).into_iter().chain(all_left_at).min()?;
    Some(unused_since.plus_seconds(FENCED_SECONDS))
}
