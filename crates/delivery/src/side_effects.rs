//! Rejects API writes that would have unintended effects on other objects.

use controller_core::{autoscaler, stateful_set};
use model::Key;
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
