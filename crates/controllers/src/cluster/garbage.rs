//! Deletes objects whose owners no longer exist
//! (kubernetes.io/docs/concepts/architecture/garbage-collection).
//!
//! In background deletion, the owner is deleted immediately, and its dependents follow. An owner
//! with the finalizer `foregroundDeletion` is deleted after its dependents. An owner with the
//! finalizer `orphan` first removes itself from their owner references. An object with several
//! owners stays until the last of them is deleted, and drops its references to the others. An owner
//! is looked up in the object's namespace, or cluster-wide when its kind is cluster-scoped, so a
//! cross-namespace reference finds no owner.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, size};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use model::{GroupKind, Key, Object};
use serde_json::Value;
use state::{Change, Command, Expect, Op, Part, View};

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";
/// Maximum dependents that one step changes; the next step continues.
const BATCH_MAX: usize = 100;

/// Handles objects that have owners, and owners that wait for their dependents.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "garbage-collector-controller", affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.objects().filter(|o| matters(o)).map(|o| o.key().clone()).collect()
}

fn matters(object: &Object) -> bool {
    references(object).next().is_some() || waits(object).is_some()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let mut keys = BTreeSet::new();
    let uid = |o: &Option<Object>| o.as_ref().map(|o| o.uid().to_owned());
    if let Some(old) =
        change.old.as_ref().filter(|old| uid(&change.new).as_deref() != Some(old.uid()))
    {
        keys.extend(view.dependents_of(old.uid()).map(|o| o.key().clone()));
    }
    for version in [&change.old, &change.new].into_iter().flatten() {
        for reference in references(version) {
            if let Owner::Waits(owner) = find(view, version, reference) {
                keys.insert(owner.key().clone());
            }
        }
    }
    if view.object(&change.key).is_some_and(matters) {
        keys.insert(change.key.clone());
    }
    keys
}

fn references(object: &Object) -> impl Iterator<Item = &OwnerReference> {
    object.owners().iter()
}

/// The finalizer with which a terminating object waits for its dependents.
fn waits(object: &Object) -> Option<&'static str> {
    if !object.is_terminating() {
        return None;
    }
    let finalizers = object.meta().finalizers.as_deref().unwrap_or_default();
    [FOREGROUND, ORPHAN].into_iter().find(|name| finalizers.iter().any(|f| f == name))
}

/// The state of the owner that a reference names.
enum Owner<'a> {
    /// The owner exists and does not wait for its dependents.
    There,
    /// An owner that is being deleted and first deletes or orphans its dependents.
    Waits(&'a Object),
    /// The owner no longer exists.
    Gone,
    /// The owner's kind is not stored here or cannot own this object, so its state is unknown.
    Unknown,
}

fn find<'a>(view: &'a View, object: &Object, reference: &OwnerReference) -> Owner<'a> {
    let kind = GroupKind::from_api_version(&reference.api_version, &reference.kind);
    let Some(info) = view.kinds().lookup(&kind) else { return Owner::Unknown };
    let namespace = object.key().namespace.as_str();
    if info.namespaced && namespace.is_empty() {
        return Owner::Unknown;
    }
    let namespace = if info.namespaced { namespace } else { "" };
    let owner = view.object(&Key::new(kind, namespace, &reference.name));
    match owner.filter(|owner| owner.uid() == reference.uid) {
        None => Owner::Gone,
        Some(owner) if waits(owner).is_some() => Owner::Waits(owner),
        Some(_) => Owner::There,
    }
}

/// The dependents of an owner, in the namespaces where it can have dependents.
fn owned<'a>(view: &'a View, owner: &'a Object) -> impl Iterator<Item = &'a Object> {
    let namespace = &owner.key().namespace;
    let dependents = view.dependents_of(owner.uid());
    dependents.filter(move |o| namespace.is_empty() || o.key().namespace == *namespace)
}

fn reconcile(view: &View, key: &Key, _inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key) else { return ReconcileResult::default() };
    let ops = match waits(object) {
        Some(FOREGROUND) => finish_foreground(view, object),
        Some(_) => release(view, object),
        None => collect(view, object),
    };
    let commands = if ops.is_empty() { Vec::new() } else { vec![Command::Write(ops)] };
    ReconcileResult { commands, ..ReconcileResult::default() }
}

/// Deletes an object whose owners were all deleted. An object with a remaining owner drops its
/// references to the others. An object whose owner waits for its dependents is handled when that
/// owner is reconciled.
fn collect(view: &View, object: &Object) -> Vec<Op> {
    if object.is_terminating() || references(object).next().is_none() {
        return Vec::new();
    }
    let mut gone = Vec::new();
    let mut stays = false;
    for reference in references(object) {
        match find(view, object, reference) {
            Owner::Waits(_) => return Vec::new(),
            Owner::Gone => gone.push(reference.uid.as_str()),
            Owner::There | Owner::Unknown => stays = true,
        }
    }
    match (stays, gone.is_empty()) {
        (false, _) => vec![delete(object)],
        (true, false) => forget(object, &gone).into_iter().collect(),
        (true, true) => Vec::new(),
    }
}

fn delete(object: &Object) -> Op {
    let (key, uid) = (object.key().clone(), object.uid().to_owned());
    Op::Delete { key, uid, grace_seconds: None }
}

/// Removes owners from the references of an object.
fn forget(object: &Object, uids: &[&str]) -> Option<Op> {
    put(object, |value| {
        let meta = &mut value["metadata"];
        if let Some(owners) = meta["ownerReferences"].as_array_mut() {
            owners.retain(|owner| !uids.iter().any(|uid| owner["uid"] == *uid));
        }
        let none_left = meta["ownerReferences"].as_array().is_some_and(Vec::is_empty);
        if let (true, Some(fields)) = (none_left, meta.as_object_mut()) {
            fields.remove("ownerReferences");
        }
    })
}

/// Deletes the dependents of an owner; removes the owner's finalizer when no remaining dependent
/// blocks it.
fn finish_foreground(view: &View, owner: &Object) -> Vec<Op> {
    let going = owned(view, owner).filter(|o| !o.is_terminating());
    let ops = first_step(going.map(|object| leave(view, owner, object)));
    if !ops.is_empty() {
        return ops;
    }
    let holds = |o: &Object| {
        let mut of_owner = references(o).filter(|r| r.uid == owner.uid());
        of_owner.any(|r| r.block_owner_deletion == Some(true))
    };
    match owned(view, owner).any(holds) {
        true => Vec::new(),
        false => put(owner, |value| drop_finalizer(value, FOREGROUND)).into_iter().collect(),
    }
}

/// Handles a dependent whose owner is deleted after it. The dependent stays if it has another
/// owner; otherwise it is deleted, after its own dependents. Dependents that already wait for their
/// own are ignored, because two objects that own each other would wait forever.
fn leave(view: &View, owner: &Object, object: &Object) -> Vec<Op> {
    let mut others = references(object).filter(|r| r.uid != owner.uid());
    if others.any(|r| matches!(find(view, object, r), Owner::There | Owner::Unknown)) {
        return forget(object, &[owner.uid()]).into_iter().collect();
    }
    let owns = owned(view, object).any(|o| waits(o).is_none());
    let wait = owns.then(|| put(object, |value| add_finalizer(value, FOREGROUND))).flatten();
    wait.into_iter().chain([delete(object)]).collect()
}

/// The operations for as many dependents as fit in one step.
fn first_step(by_dependent: impl Iterator<Item = Vec<Op>>) -> Vec<Op> {
    let changes = by_dependent.filter(|ops| !ops.is_empty()).take(BATCH_MAX);
    let bytes = |ops: &Vec<Op>| ops.iter().map(size::op_bytes).sum();
    size::chunks_by_bytes(changes, size::STEP_BYTES_MAX, bytes).next().unwrap_or_default().concat()
}

/// Removes an owner from the references of its dependents, then removes its finalizer.
fn release(view: &View, owner: &Object) -> Vec<Op> {
    let owned = owned(view, owner);
    let ops = first_step(owned.map(|o| forget(o, &[owner.uid()]).into_iter().collect()));
    match ops.is_empty() {
        true => put(owner, |value| drop_finalizer(value, ORPHAN)).into_iter().collect(),
        false => ops,
    }
}

fn add_finalizer(value: &mut Value, name: &str) {
    let finalizers = &mut value["metadata"]["finalizers"];
    match finalizers.as_array_mut() {
        Some(list) if list.iter().any(|f| f == name) => {}
        Some(list) => list.push(name.into()),
        None => *finalizers = Value::from(vec![name]),
    }
}

fn drop_finalizer(value: &mut Value, name: &str) {
    if let Some(finalizers) = value["metadata"]["finalizers"].as_array_mut() {
        finalizers.retain(|f| f != name);
    }
}

fn put(object: &Object, change: impl FnOnce(&mut Value)) -> Option<Op> {
    let mut value = object.value();
    change(&mut value);
    let changed = Object::from_value(&value).ok()?;
    Some(Op::Put { object: changed, expect: Expect::At(object.revision()), part: Part::Main })
}
