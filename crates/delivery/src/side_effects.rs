//! Rejects API writes that would have unintended effects on other objects.

use std::collections::BTreeSet;

use controller_core::{autoscaler, stateful_set};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use model::Key;
use serde_json::Value;
use state::{DesiredObject, View};

use crate::order;

/// The reason to reject the deletion of a hook: a waiting workload would start without it.
pub fn released_workload(view: &View, hook: &Key) -> Option<String> {
    let workload = order::waiting_for(view, hook)?;
    Some(format!(
        "{workload} is waiting for hook {hook} and would start its new version without it: run `mainstay \
         rollback`, or push a commit that fixes or removes the hook"
    ))
}

/// The reason to reject a write to an autoscaler: its StatefulSet would return to the replica count
/// in its file, and lose the PVCs of the others. `wanted` are the objects after the write.
pub fn lost_claims(view: &View, scaler: &Key, wanted: &[DesiredObject]) -> Option<String> {
    let target = autoscaler::target(view.object(scaler)?)?;
    let next = wanted.iter().find(|next| *next.object.key() == target && !next.origin.open)?;
    let claims = stateful_set::claims_scaled_away(view, view.object(&target)?, next.object.view()?);
    Some(format!(
        "without {scaler}, {target} would scale to the replica count in {}, which deletes {} (whenScaled: \
         Delete): commit a higher count first, or set whenScaled: Retain",
        next.origin.location(),
        claims.first()?
    ))
}

/// The length of the hash at the end of a generated name.
const HASH_LENGTH: usize = 10;

/// The reason to reject a write that refers to an earlier version of a generated ConfigMap or
/// Secret, as `kubectl rollout undo` does: that version is not in Git, and the object would no
/// longer follow its generator.
pub fn outdated_generated_name(
    view: &View,
    key: &Key,
    before: &Value,
    after: &Value,
) -> Option<String> {
    let (before, after) = (strings(&before["spec"]), strings(&after["spec"]));
    let stem = |name: &'_ str| {
        let (stem, hash) = name.rsplit_once('-')?;
        (hash.len() == HASH_LENGTH).then(|| stem.to_owned())
    };
    before.difference(&after).find_map(|old| {
        let keys = [Key::of::<ConfigMap>(&key.namespace, old), Key::of::<Secret>(&key.namespace, old)];
        let made_by = keys.iter().find_map(|generated| view.origin(generated)?.made_by.as_ref())?;
        let wanted = stem(old)?;
        let new = after.difference(&before).find(|new| stem(new).as_ref() == Some(&wanted))?;
        Some(format!(
            "{new} is an earlier version of {wanted}, which {made_by} generates: revert the commit that changed \
             its values, or run `mainstay rollback`"
        ))
    })
}

/// All string values in a document.
fn strings(value: &Value) -> BTreeSet<&str> {
    match value {
        Value::String(text) => [text.as_str()].into(),
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(fields) => fields.values().flat_map(strings).collect(),
        _ => BTreeSet::new(),
    }
}
