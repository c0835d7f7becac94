//! Moves an object between two sources without deleting it.
//!
//! The owner commits the annotation [`HAND_OVER_TO`](kinds::HAND_OVER_TO). From then on the named
//! source may declare the object, and the owner never prunes it.

use model::Problem;
use state::{DesiredObject, View};

/// Removes the objects that their receiver has taken over, and returns a warning for each.
pub(crate) fn remove_taken(view: &View, wanted: &mut Vec<DesiredObject>) -> Vec<Problem> {
    let mut warnings = Vec::new();
    wanted.retain(|DesiredObject { object, origin, .. }| {
        let owner = view.origin(object.key()).map(|owner| owner.source.as_str());
        let receiver =
            owner.filter(|owner| origin.source != *owner && view.is_handed_over(object, owner));
        warnings.extend(receiver.map(|receiver| Problem {
            file: origin.file.clone(),
            line: origin.line,
            message: format!(
                "{} was handed over to source {receiver}, so this manifest has no effect: remove it",
                object.key()
            ),
            ..Problem::default()
        }));
        receiver.is_none()
    });
    warnings
}
