//! Refuses writes through the API whose effect on other objects their author cannot have meant.

use controller_core::{autoscaler, stateful_set};
use model::Key;
use state::{DesiredObject, View};

use crate::order;

/// The reason to refuse the deletion of a hook: a waiting workload would start without it.
pub fn released_workload(view: &View, hook: &Key) -> Option<String> {
    let workload = order::waiting_for(view, hook)?;
    Some(format!(
        "{workload} waits for the hook {hook}, and would start its new version without it: run \
         `mainstay rollback`, or push a commit that corrects or removes the hook"
    ))
}

/// The reason to refuse a write to an autoscaler: its StatefulSet would return to the number of
/// pods in its file, and lose the claims of the others. `wanted` are the objects after the write.
pub fn lost_claims(view: &View, scaler: &Key, wanted: &[DesiredObject]) -> Option<String> {
    let target = autoscaler::target(view.object(scaler)?)?;
    let next = wanted.iter().find(|next| *next.object.key() == target && !next.origin.open)?;
    let claims = stateful_set::claims_scaled_away(view, view.object(&target)?, next.object.view()?);
    Some(format!(
        "without {scaler}, {target} gets the replicas of {}, which deletes {} (whenScaled: \
         Delete): commit a larger number first, or set whenScaled: Retain",
        next.origin.location(),
        claims.first()?
    ))
}
