//! What a commit does with a change that the stored object cannot take. The proposer of an entry
//! decides this ([`Draft`](super::Draft)), so that servers of all releases apply the entry alike.

use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim, Service},
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use model::{Object, Problem};

use super::{command::Refusal, merge::has_finalizers, view::View};

/// Whether an object of a commit replaces the stored one because it asks for that.
pub(super) fn is_forced(view: &View, live: &Object, object: &Object) -> bool {
    kinds::is_forced(object)
        && may_be_recreated(live)
        && (lost_removal(live, object).is_some() || view.kinds.adopt(live, object).is_err())
}

/// Whether removing an object at once loses no data and skips no finalizer.
fn may_be_recreated(live: &Object) -> bool {
    let key = live.key();
    let has_claims =
        |set: &StatefulSet| set.spec.volume_claim_templates.iter().flatten().next().is_some();
    let holds_data = key.is::<PersistentVolumeClaim>()
        || key.is::<PersistentVolume>()
        || key.is::<Namespace>()
        || key.is::<CustomResourceDefinition>()
        || live.view().is_some_and(has_claims);
    !holds_data && !has_finalizers(&live.value())
}

/// The problem that a manifest no longer has `clusterIP: None`. An update keeps a cluster IP that
/// it omits, so the Service would silently stay headless.
pub fn lost_removal(live: &Object, object: &Object) -> Option<Problem> {
    let (before, after) =
        (live.view::<Service>()?.spec.as_ref()?, object.view::<Service>()?.spec.as_ref()?);
    let is_removed = before.cluster_ip.as_deref() == Some("None")
        && after.cluster_ip.as_deref().is_none_or(str::is_empty)
        && after.cluster_ips.iter().flatten().next().is_none()
        && after.type_.as_deref() != Some("ExternalName");
    is_removed.then(|| Problem {
        field: "spec.clusterIP".to_owned(),
        message: "a headless Service cannot get a cluster IP: keep `clusterIP: None`".to_owned(),
        ..Problem::default()
    })
}

/// Adds the way out to the refusal of an update.
pub(super) fn with_way_out(mut refusal: Refusal, live: Option<&Object>) -> Refusal {
    if let Refusal::Invalid { problems } = &mut refusal
        && let Some(first) = problems.first_mut()
        && live.is_some_and(may_be_recreated)
    {
        first.message +=
            &format!("; to recreate the object, add the annotation {}: enabled", kinds::FORCE);
    }
    refusal
}
