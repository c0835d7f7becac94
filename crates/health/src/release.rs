//! The health of a Deployment that has two versions on purpose.

use canary::{PodRoles, Release, RolloutStage, sizing::lacks_pods, versions};
use model::Object;
use state::View;

use crate::{
    record,
    value::{Health, Shortfall, WAITING, count, progress},
};

/// Adapts the shortfall that a workload's own status gives to the stage of its rollout.
pub(crate) fn shortfall(
    view: &View,
    object: &Object,
    own: Option<Shortfall>,
    cause: impl FnOnce() -> Option<String>,
) -> Option<Shortfall> {
    let unavailable_since = own.as_ref().and_then(|own| own.unavailable_since);
    let describe = |release: &Release| match lacks_pods(view, release, object).then(cause).flatten()
    {
        Some(cause) => format!("{}; {cause}", release.status),
        None => release.status.to_string(),
    };
    let shortfall = match RolloutStage::of(view, object) {
        RolloutStage::Ordinary => return own,
        RolloutStage::Held(record) => record::hold(record),
        RolloutStage::Testing(..) if own.as_ref().is_some_and(|own| own.reason == WAITING) => {
            return own;
        }
        RolloutStage::Testing(release, _) => Shortfall {
            reason: canary::IN_PROGRESS.to_owned(),
            ..Shortfall::in_progress(describe(release))
        },
        RolloutStage::Aborted(release, _) => Shortfall::failure(canary::ABORTED, describe(release)),
        // After a change of only the configuration, the status does not show that it is outdated.
        stage @ RolloutStage::Replacing(..) => {
            return own.or_else(|| {
                stage
                    .has_pods_to_replace(view)
                    .then(|| Shortfall::in_progress("is replacing its old pods"))
            });
        }
        RolloutStage::Switched(..) => {
            let available = versions::available(versions::newest(view, object.key()));
            return own.filter(|_| available < versions::desired(object));
        }
    };
    Some(Shortfall { unavailable_since, ..shortfall })
}

/// The health for that shortfall. The pods of each version that has traffic count as ready.
pub(crate) fn health(
    view: &View,
    object: &Object,
    shortfall: Option<Shortfall>,
    own: Health,
) -> Health {
    let roles = PodRoles::in_workload(view, object.key());
    let available = versions::replica_sets(view, object.key())
        .filter(|(set, _)| roles.of(set).gets_traffic())
        .map(|(set, _)| versions::available(Some(set)))
        .sum();
    let ready = own.desired.min(count(Some(available)));
    match shortfall {
        None => Health::new(own.desired, own.desired, progress(true), ""),
        Some(Shortfall { failed, reason, text, .. }) => {
            Health { ready, settled: false, is_faulty: failed, reason, message: text, ..own }
        }
    }
}
