//! The assignment of one agent: the pods of its node, the objects that they use, and the
//! cluster-wide objects that its network needs.
//!
//! The assignment also limits which objects an agent can read: an agent gets a Secret or ConfigMap
//! only when a pod on its node uses it. A node that serves Ingresses and Gateways also gets the
//! Secrets that they reference (docs/adr/0040-ingress.md).
//!
//! An agent is notified of a pod's deletion only after all proxies have stopped sending requests to
//! the pod ([`SentState::update`]), so that a rolling update drops no requests.

mod objects;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use k8s_openapi::api::{
    certificates::v1::ClusterTrustBundle,
    core::v1::{ConfigMap, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret},
    discovery::v1::{Endpoint, EndpointSlice},
    networking::v1::{Ingress, IngressClass, NetworkPolicy},
    node::v1::RuntimeClass,
};
use kinds::networking::{gateway::GATEWAY_GROUP, isolation::addresses};
use model::{Key, Labels, NodeName, Object, Revision, Timestamp, session::AssignmentUpdate};
use state::{Change, View};

use self::objects::{is_on, is_shared, own_objects, shared_object, shared_objects};
pub use controller_core::references::used_by;

pub use self::objects::objects_for;
use crate::network::external_ips;

/// Maximum bytes of objects in one frame; a larger set is sent in parts. This is a quarter of the
/// frame size limit.
const PART_BYTES_MAX: usize = 4 << 20;

/// Maximum seconds that a deleted pod keeps running while a proxy has not confirmed that it stopped
/// sending requests to the pod. A proxy is programmed in well under a second, even on a busy node.
/// A proxy that has not confirmed by then is broken, and a broken node must not block pod
/// termination on all other nodes.
pub const CONFIRM_SECONDS_MAX: i64 = 5;

/// The state of an agent's assignment, as sent over one session.
#[derive(Debug)]
pub struct SentState {
    node: NodeName,
    /// The objects that every agent has.
    shared: BTreeMap<Key, SentObject>,
    /// The other objects of this agent.
    own: BTreeMap<Key, SentObject>,
    at: Option<Revision>,
    /// Pods whose deletion is not sent to the agent yet.
    held: BTreeMap<Key, Hold>,
}

/// The version of an object that the agent has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SentObject {
    revision: Revision,
    terminating: bool,
}

/// The conditions for sending the deletion of a pod.
#[derive(Clone, Copy, Debug)]
struct Hold {
    /// The generation that proxies must have programmed; unknown while a Service still lists the
    /// pod as usable.
    after: Option<Revision>,
    /// The time at which the deletion is sent in any case.
    until: Timestamp,
}

impl SentState {
    /// The state of a session over which nothing was sent yet.
    pub fn nothing(node: NodeName) -> Self {
        let (shared, own, held) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { node, shared, own, at: None, held }
    }

    /// The updates that bring the agent to `view`; empty when no change concerns the agent.
    ///
    /// The cost of a change that all agents need does not depend on the number of their objects.
    ///
    /// The deletion of a pod is held back until all proxies have the EndpointSlices without the
    /// pod, at most [`CONFIRM_SECONDS_MAX`]. `programmed` is the newest generation that all nodes
    /// with a session have confirmed. A new session holds no deletion back: the server does not
    /// know which objects the agent had before, and a pod that the agent already stops must not
    /// look alive again.
    pub fn update(
        &mut self,
        view: &View,
        programmed: Revision,
        now: Timestamp,
    ) -> Vec<AssignmentUpdate> {
        let whole = self.at.is_none();
        let wanted = self.wanted(view);
        self.at = Some(view.revision());
        self.held = self.holds(view, &wanted, programmed, now);
        let (mut upserts, mut deletes) = (vec![], vec![]);
        for (key, object) in wanted {
            let sent = if is_shared(&key) { &mut self.shared } else { &mut self.own };
            let before = sent.get(&key).map(|sent| sent.revision);
            match object {
                Some(o) if before != Some(o.revision()) && !self.held.contains_key(&key) => {
                    let (revision, terminating) = (o.revision(), o.is_terminating());
                    sent.insert(key, SentObject { revision, terminating });
                    upserts.push(o);
                }
                None if before.is_some() => {
                    sent.remove(&key);
                    deletes.push(key);
                }
                _ => {}
            }
        }
        if !whole && upserts.is_empty() && deletes.is_empty() {
            return Vec::new();
        }
        external_ips::for_agents(view, &mut upserts);
        parts(view.revision(), whole, upserts, deletes)
    }

    /// The part of the assignment that may have changed since the last update: each object as it is
    /// now, and `None` for an object that the agent no longer needs.
    fn wanted(&self, view: &View) -> BTreeMap<Key, Option<Object>> {
        let changes = self.at.and_then(|at| view.changes_since(at)).map(Vec::from_iter);
        let mut wanted = BTreeMap::new();
        match &changes {
            Some(changes) => {
                let keys = changes.iter().map(|change| &change.key).filter(|key| is_shared(key));
                wanted.extend(keys.map(|key| (key.clone(), shared_object(view, key).cloned())));
            }
            None => {
                wanted.extend(self.shared.keys().map(|key| (key.clone(), None)));
                wanted.extend(shared_objects(view).map(|o| (o.key().clone(), Some(o.clone()))));
            }
        }
        let is_of_this_node = |change: &&Change| self.is_of_this_node(change);
        if !self.held.is_empty() || changes.is_none_or(|all| all.iter().any(is_of_this_node)) {
            wanted.extend(self.own.keys().map(|key| (key.clone(), None)));
            let own = own_objects(view, &self.node);
            wanted.extend(own.into_iter().map(|(key, object)| (key, Some(object))));
        }
        wanted
    }

    /// The time of the next update when nothing changes; `None` while no deletion is held back.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.held.values().map(|hold| hold.until).min()
    }

    /// The deletions to hold back.
    fn holds(
        &self,
        view: &View,
        wanted: &BTreeMap<Key, Option<Object>>,
        programmed: Revision,
        now: Timestamp,
    ) -> BTreeMap<Key, Hold> {
        let news = |o: &&Object| self.own.get(o.key()).is_some_and(|sent| !sent.terminating);
        let objects = wanted.values().flatten();
        let deleted = objects.filter(|o| o.is_terminating() && o.key().is::<Pod>());
        let hold = |object: &Object| {
            let until = deleted_at(object)?.plus_seconds(CONFIRM_SECONDS_MAX);
            let before = self.held.get(object.key()).and_then(|hold| hold.after);
            let after = before.or_else(|| taken_out_at(view, object));
            // A deletion time in the future was recorded before the clock was set back.
            let is_future = until > now.plus_seconds(2 * CONFIRM_SECONDS_MAX);
            let over = now >= until || is_future || after.is_some_and(|after| programmed >= after);
            (!over).then(|| (object.key().clone(), Hold { after, until }))
        };
        deleted.filter(news).filter_map(hold).collect()
    }

    /// Whether a change may concern the agent's own objects; true when in doubt.
    fn is_of_this_node(&self, change: &Change) -> bool {
        let key = &change.key;
        let (old, new) = (change.old.as_ref(), change.new.as_ref());
        if key.is::<Pod>() {
            let has_policies = || self.own.keys().any(|key| key.is::<NetworkPolicy>());
            return self.own.contains_key(key)
                || new.is_some_and(|pod| is_on(pod, &self.node))
                || old.map(as_peer) != new.map(as_peer) && has_policies();
        }
        self.own.contains_key(key)
            || key.is::<Node>() && key.name == self.node.as_str()
            || key.is::<NetworkPolicy>()
            || key.is::<ConfigMap>()
            || key.is::<Secret>()
            || key.is::<PersistentVolumeClaim>()
            || key.is::<PersistentVolume>()
            || key.is::<Ingress>()
            || key.is::<IngressClass>()
            || key.is::<RuntimeClass>()
            || key.is::<ClusterTrustBundle>()
            || key.is::<Namespace>()
            || key.kind.group == GATEWAY_GROUP
    }
}

/// The mutable parts of a pod that the NetworkPolicies of other pods depend on.
fn as_peer(pod: &Object) -> (Option<&Labels>, Option<BTreeSet<IpAddr>>) {
    (pod.meta().labels.as_ref(), pod.view().map(addresses))
}

/// The time at which the deletion of a pod was requested: its deadline minus its grace period.
fn deleted_at(object: &Object) -> Option<Timestamp> {
    let deadline = object.meta().deletion_timestamp.as_ref().map(Timestamp::from)?;
    let grace = object.meta().deletion_grace_period_seconds.unwrap_or_default();
    Some(deadline.plus_seconds(-grace))
}

/// The revision since which no EndpointSlice of the namespace lists the pod as usable; `None` while
/// a slice still does. Later changes of the slices may raise this revision, so the caller keeps the
/// first value.
fn taken_out_at(view: &View, pod: &Object) -> Option<Revision> {
    let mut newest = Revision::default();
    for (object, slice) in view.list::<EndpointSlice>(Some(&pod.key().namespace)) {
        if slice.endpoints.iter().flatten().any(|e| is_of(e, pod) && is_usable(e)) {
            return None;
        }
        newest = newest.max(object.revision());
    }
    Some(newest)
}

fn is_of(endpoint: &Endpoint, pod: &Object) -> bool {
    endpoint.target_ref.as_ref().and_then(|t| t.uid.as_deref()) == Some(pod.uid())
}

/// Whether proxies send requests to an endpoint while there are other endpoints. A terminating
/// endpoint gets requests only when no other endpoint is left.
fn is_usable(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    let terminating = conditions.and_then(|c| c.terminating) == Some(true);
    !terminating && conditions.and_then(|c| c.ready) != Some(false)
}

fn parts(
    generation: Revision,
    whole: bool,
    upserts: Vec<Object>,
    deletes: Vec<Key>,
) -> Vec<AssignmentUpdate> {
    let part = |whole| AssignmentUpdate {
        generation,
        whole,
        more: true,
        upserts: vec![],
        deletes: vec![],
    };
    let mut parts = vec![AssignmentUpdate { deletes, ..part(whole) }];
    let mut bytes = 0;
    for object in upserts {
        bytes += object.bytes().len();
        if bytes > PART_BYTES_MAX {
            parts.push(part(false));
            bytes = object.bytes().len();
        }
        if let Some(last) = parts.last_mut() {
            last.upserts.push(object);
        }
    }
    if let Some(last) = parts.last_mut() {
        last.more = false;
    }
    parts
}
