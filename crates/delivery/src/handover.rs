//! Moves an object between two sources without deleting it.
//!
//! The owner commits the annotation [`HAND_OVER_TO`](kinds::HAND_OVER_TO). From then on the named
//! source may declare the object, and the owner never prunes it.

use model::{Problem, ProblemReason, Revision};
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

/// Whether a source was rejected with these problems at a revision because another source manages
/// one of its objects, and an object has been handed over to it since.
pub(crate) fn is_offered(
    view: &View,
    source: &str,
    problems: &[Problem],
    rejected: Revision,
) -> bool {
    problems.iter().any(|problem| problem.reason() == ProblemReason::ManagedByOtherSource)
        && view.heads().any(|(_, head)| head.revision > rejected)
        && view.origins().filter(|(_, origin)| origin.source != source).any(|(key, _)| {
            view.object(key)
                .is_some_and(|one| one.revision() > rejected && view.is_handed_over(one, source))
        })
}
