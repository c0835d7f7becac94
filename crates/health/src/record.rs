//! The health of the records that mainstay keeps for Helm releases and canaries.

use canary::Release;
use model::Object;

use crate::value::{Health, Shortfall};

/// The reason of a record that cannot be read, and of the Deployments that it holds.
pub const UNREADABLE: &str = "RecordUnreadable";

/// The fault of a record that cannot be read.
pub(crate) fn fault(object: &Object) -> Option<Health> {
    let message = kinds::helm::record_problem(object).or_else(|| canary_problem(object))?;
    Some(Health::fault(UNREADABLE, &message))
}

fn canary_problem(object: &Object) -> Option<String> {
    let cause = Release::read(object)?.as_ref().err()?;
    Some(format!(
        "cannot read the record of a canary ({cause}), so its Deployments are held: if a newer \
         mainstay wrote it, upgrade the servers; otherwise revert its commit, or accept a rolling \
         update, and run `kubectl delete configmap -n {} {}`",
        object.key().namespace,
        object.key().name
    ))
}

/// The shortfall of a Deployment that such a record holds. The commit is not at fault, so it waits
/// without a deadline, as for a paused release.
pub(crate) fn hold(record: &Object) -> Shortfall {
    let record = record.key();
    let text = format!("is held because {record} cannot be read: see `mainstay status`");
    Shortfall { reason: canary::IN_PROGRESS.to_owned(), ..Shortfall::in_progress(text) }
}
