//! CustomResourceDefinitions: their deletion, and the reuse of their names
//! (kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions).
//!
//! The names of a definition are accepted when it is stored ([`kinds::accept_names`]), so that its
//! kind is served immediately. This controller deletes the objects of a definition that is being
//! deleted, and gives a freed name to a definition that was waiting for it.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kinds::CLEANUP;
use model::{GroupKind, Key, Object, Timestamp};
use serde_json::{Value, json};
use state::{Change, Command, Expect, Op, Part, View};

/// Maximum objects of a kind that one step deletes; the next step continues. This limits the size
/// of one log entry.
const BATCH_MAX: usize = 500;

/// Deletes definitions with their objects, and reuses names that have become free.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "crd-finalizer-controller", affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    let kind = GroupKind::of::<CustomResourceDefinition>();
    view.of_kind(&kind, None).map(|object| object.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<CustomResourceDefinition>() {
        // Another definition may wait for a name that this one gives up.
        let versions = [&change.old, &change.new].into_iter().flatten();
        let groups: BTreeSet<&str> = versions.filter_map(group_of).collect();
        let all = view.list::<CustomResourceDefinition>(None);
        let near = all.filter(|(_, typed)| groups.contains(typed.spec.group.as_str()));
        return near.map(|(object, _)| object.key().clone()).collect();
    }
    let Some(info) = view.kinds().lookup(&change.key.kind).filter(|info| info.is_terminating())
    else {
        return BTreeSet::new();
    };
    [Key::of::<CustomResourceDefinition>("", &format!("{}.{}", info.plural, info.group))].into()
}

fn group_of(object: &Object) -> Option<&str> {
    object.view::<CustomResourceDefinition>().map(|typed| typed.spec.group.as_str())
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let found = view.object(key).and_then(|o| Some((o, o.view::<CustomResourceDefinition>()?)));
    let Some((object, typed)) = found else { return ReconcileResult::default() };
    let ops = match object.is_terminating() {
        true => end(view, object, typed, inputs.now),
        false => retry_names(view, object, inputs.now).into_iter().collect(),
    };
    let commands = if ops.is_empty() { Vec::new() } else { vec![Command::Write(ops)] };
    ReconcileResult { commands, ..ReconcileResult::default() }
}

/// Deletes the objects of a definition; removes its finalizer when there are none.
fn end(view: &View, object: &Object, typed: &CustomResourceDefinition, now: Timestamp) -> Vec<Op> {
    if !object.meta().finalizers.iter().flatten().any(|held| held == CLEANUP) {
        return Vec::new();
    }
    // A definition without accepted names has no objects: the objects of that kind belong to
    // another definition.
    let names = typed.status.as_ref().and_then(|status| status.accepted_names.as_ref());
    let kind = names.map(|names| names.kind.as_str()).unwrap_or_default();
    let kind = GroupKind::new(&typed.spec.group, kind);
    let of_this = || view.of_kind(&kind, None);
    let doomed = of_this().filter(|o| !o.is_terminating()).take(BATCH_MAX);
    let ops: Vec<Op> = doomed
        .map(|o| Op::Delete { key: o.key().clone(), uid: o.uid().to_owned(), grace_seconds: None })
        .collect();
    if !ops.is_empty() {
        return ops;
    }
    let put = match of_this().next() {
        Some(_) => in_progress(object, now),
        None => put(object, Part::Main, |value| {
            if let Some(held) = value["metadata"]["finalizers"].as_array_mut() {
                held.retain(|name| name != CLEANUP);
            }
        }),
    };
    put.into_iter().collect()
}

/// Adds a condition that the deletion of a definition waits for its objects.
fn in_progress(object: &Object, now: Timestamp) -> Option<Op> {
    let mut value = object.value();
    let conditions = value["status"]["conditions"].as_array_mut()?;
    conditions.retain(|condition| condition["type"] != "Terminating");
    conditions.push(json!({
        "type": "Terminating", "status": "True", "reason": "InstanceDeletionInProgress",
        "message": "CustomResource deletion is in progress",
        "lastTransitionTime": now.to_time(),
    }));
    let reason = |value: &Value| {
        let conditions = value["status"]["conditions"].as_array();
        let found = conditions.into_iter().flatten().find(|c| c["type"] == "Terminating");
        found.map(|condition| condition["reason"].clone())
    };
    if reason(&value) == reason(&object.value()) {
        return None;
    }
    put(object, Part::Status, |stored| *stored = value)
}

/// Stores a definition again when its missing names would now be accepted.
fn retry_names(view: &View, object: &Object, now: Timestamp) -> Option<Op> {
    let others = view.list::<CustomResourceDefinition>(None).map(|(_, other)| other);
    let (before, mut after) = (object.value(), object.value());
    kinds::accept_names(&mut after, others, now);
    let names = |value: &Value| value["status"]["acceptedNames"].clone();
    (names(&before) != names(&after)).then(|| put(object, Part::Main, |_| {})).flatten()
}

fn put(object: &Object, part: Part, change: impl FnOnce(&mut Value)) -> Option<Op> {
    let mut value = object.value();
    change(&mut value);
    let object_after = Object::from_value(&value).ok()?;
    Some(Op::Put { object: object_after, expect: Expect::At(object.revision()), part })
}
