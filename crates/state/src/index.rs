//! The indexes of State, which change together with the objects.

use k8s_openapi::api::core::v1::Pod;
use kinds::Kinds;
use model::{Key, NodeName, Object, Revision, fnv1a, fnv1a_from};
use smol_str::SmolStr;

use super::{
    allocate,
    apply::node_of,
    view::{Change, View, is_adoptable},
};

impl View {
    /// Adds an object to every index.
    pub(super) fn index(&mut self, object: &Object) {
        self.index_with_digest(object, digest(object));
    }

    /// As [`index`](Self::index), for a caller that has the object's [`digest`].
    pub(super) fn index_with_digest(&mut self, object: &Object, digest: u64) {
        self.digest ^= digest;
        self.bytes += object.bytes().len() as u64;
        let key = object.key();
        if Kinds::is_definition(key) {
            self.kinds.define(object);
        }
        if kinds::order(object).is_ordered() {
            self.ordered.insert(object.key().clone());
        }
        for owner in owners(object) {
            self.owned.entry(owner).or_default().insert(object.key().clone());
        }
        if let Some(node) = object.view::<Pod>().map(node_or_none) {
            self.on_node.entry(node).or_default().insert(object.key().clone());
        }
        for address in allocate::addresses(object) {
            self.addresses.insert(address, object.key().clone());
        }
        for port in allocate::node_ports(object) {
            self.node_ports.insert(port, object.key().clone());
        }
        self.health_ports
            .extend(allocate::health_port(object).map(|port| (object.key().clone(), port)));
    }

    /// Updates [`View::drifted`] and [`View::hooks`] for one key.
    pub(super) fn note_drift(&mut self, key: &Key) {
        if self.runs_once(key) {
            self.hooks.insert(key.clone());
        } else {
            self.hooks.remove(key);
        }
        if self.is_missed(key) {
            self.drifted.insert(key.clone());
        } else {
            self.drifted.remove(key);
        }
    }

    /// Drops the decoded views of objects that changed after `since`, up to `until`. Objects that
    /// are read all the time are decoded again soon; the views of the others only use memory.
    /// Watchers are not notified, since no object changes.
    pub(super) fn cool_changes(&mut self, since: Revision, until: Revision) {
        let from = self.history.binary_search_by_key(&since.next(), |change| change.revision);
        for at in from.unwrap_or_else(|at| at)..self.history.len() {
            let Some(change) = self.history.get(at).filter(|change| change.revision <= until)
            else {
                return;
            };
            if [&change.old, &change.new].into_iter().flatten().all(Object::is_lean) {
                continue;
            }
            let Change { revision, key, old, new } = change.clone();
            if let Some(new) = &new {
                self.cool(new);
            }
            let new = new.map(|new| self.live_or_lean(new));
            self.history.set(at, Change { revision, key, old: old.map(Object::lean), new });
        }
    }

    /// Drops the decoded views of all objects whose last change was at or before a revision, and
    /// that were read since. Checks every object.
    pub(super) fn cool_all(&mut self, until: Revision) {
        let warm = self.objects.values().filter(|o| !o.is_lean() && o.revision() <= until);
        for object in warm.cloned().collect::<Vec<_>>() {
            self.cool(&object);
            let at = self.history.binary_search_by_key(&object.revision(), |c| c.revision);
            if let Some(change) = at.ok().and_then(|at| self.history.get_mut(at)) {
                change.new = change.new.take().map(Object::lean);
            }
        }
    }

    fn cool(&mut self, object: &Object) {
        if self.objects.get(object.key()).is_some_and(|live| live.is_same(object)) {
            self.objects.insert(object.key().clone(), object.clone().lean());
        }
    }

    /// The object without its decoded view; if it is still the stored one, the stored object
    /// itself.
    fn live_or_lean(&self, object: Object) -> Object {
        let live = self.objects.get(object.key());
        let same = live.filter(|live| live.revision() == object.revision());
        same.cloned().unwrap_or_else(|| object.lean())
    }

    /// Removes an object from every index.
    pub(super) fn forget(&mut self, object: &Object) {
        self.digest ^= digest(object);
        self.bytes -= object.bytes().len() as u64;
        self.kinds.forget(object.key());
        self.ordered.remove(object.key());
        for owner in owners(object) {
            if let Some(owned) = self.owned.get_mut(&owner) {
                owned.remove(object.key());
                if owned.is_empty() {
                    self.owned.remove(&owner);
                }
            }
        }
        if let Some(node) = object.view::<Pod>().map(node_or_none)
            && let Some(pods) = self.on_node.get_mut(&node)
        {
            pods.remove(object.key());
            if pods.is_empty() {
                self.on_node.remove(&node);
            }
        }
        for address in allocate::addresses(object) {
            self.addresses.remove(&address);
        }
        for port in allocate::node_ports(object) {
            self.node_ports.remove(&port);
        }
        self.health_ports.remove(object.key());
    }
}

/// The number of changes for which an object keeps its decoded view. One round of the controllers
/// makes about as many changes, and reads those of the last round. The decoded view of a workload
/// takes 7 KiB.
pub(super) const WARM_CHANGES: u64 = 1024;

/// The number of changes whose views are dropped together. A node of the history contains as many
/// changes, and is copied once for all of them; a larger group would delay waiting entries.
pub(super) const COOL_TOGETHER: u64 = 64;

/// The uids of an object's owners for the index; an empty uid for an object that a controller may
/// adopt.
fn owners(object: &Object) -> Vec<SmolStr> {
    let references = object.owners().iter();
    let uids = references.map(|owner| SmolStr::from(&owner.uid)).filter(|uid| !uid.is_empty());
    let is_orphan = is_adoptable(&object.key().kind) && object.controller_uid().is_none();
    uids.chain(is_orphan.then(SmolStr::default)).collect()
}

/// The part of an object in [`View::digest`].
pub(super) fn digest(object: &Object) -> u64 {
    fnv1a_from(fnv1a(object.key().to_path().as_bytes()), object.bytes())
}

/// The node of a pod for the index; an empty name for a pod that waits for a node.
fn node_or_none(pod: &Pod) -> NodeName {
    node_of(pod).unwrap_or_else(|| NodeName::new(""))
}
