//! Keeps the runtime fields of an object when a commit changes it.
//!
//! `state` runs this while it applies Raft log entries, so other results need a new log version.

use model::Object;
use serde_json::Value;

use super::{
    CREATED_BY, RuntimeFields, WrittenFields, creator,
    path::{FieldPath, field_name},
};

/// Adds the runtime fields of `live` to its next version from Git, except those that the manifest
/// sets. Calling it again on the result picks up what controllers have written since.
pub fn carry_over(live: &Object, next: &mut Value, written: &WrittenFields) {
    let (mut fields, created_by) = (RuntimeFields::of(live), creator(live));
    if !super::has_annotations(live) {
        return;
    }
    let live = live.value();
    if let Some(user) = created_by {
        // Git takes the object over; the keys that it does not set remain the controller's.
        let keys = live["data"].as_object().into_iter().flat_map(|data| data.keys());
        fields.0.extend(keys.map(|key| (FieldPath::of_fields(&["data", key]), user.to_owned())));
        next["metadata"]["annotations"][CREATED_BY] = "".into();
    }
    let carried = RuntimeFields::of_value(next);
    let manifests = [&live, &*next].map(|one| fields.removed_from(one.clone()));
    fields.0.retain(|path, _| {
        let is_unset = path.is_empty_in(next) || !written.contains(path);
        path.get(&live).is_some()
            && (carried.0.contains_key(path) || is_unset && has_place(path, next, &manifests))
    });
    for cleared in carried.0.keys().filter(|path| !fields.0.contains_key(path)) {
        cleared.remove(next);
    }
    fields.copy(&live, next);
    fields.annotate(next);
}

/// Whether the part of the manifest that a field was set in is still there. A field must not bring
/// back a block that the commit removes, or move to another item of a list without keys.
fn has_place(path: &FieldPath, next: &Value, [before, after]: &[Value; 2]) -> bool {
    path.ancestors().all(|(parent, step)| {
        if step.starts_with("i:") {
            return parent.get(before) == parent.get(after);
        }
        let is_collection = field_name(step).is_none()
            || matches!(parent.names()[..], [_] | [.., "labels" | "annotations"]);
        parent.get(next).is_some()
            || !parent.is_item() && (is_collection || parent.get(before).is_none())
    })
}
