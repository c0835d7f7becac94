//! The ServiceCIDRs that users add: reports whether each is usable, and delays its deletion while
//! a Service depends on it.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::{
    api::{
        core::v1::Service,
        networking::v1::{ServiceCIDR, ServiceCIDRStatus},
    },
    apimachinery::pkg::apis::meta::v1::Condition,
};
use model::Key;
use state::{Change, View};

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";

/// Maintains the finalizer and the Ready condition.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "service-cidr-controller", affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.list::<ServiceCIDR>(None)
        .map(|(object, _)| object.key())
        .filter(|key| key.name != super::service_range::NAME)
        .cloned()
        .collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<ServiceCIDR>()
        || change.key.is::<Service>()
        || change.key.is::<kinds::Commit>()
    {
        all(view)
    } else {
        BTreeSet::new()
    }
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some((object, cidr)) = view.object(key).and_then(|o| Some((o, o.view::<ServiceCIDR>()?)))
    else {
        return ReconcileResult::default();
    };
    // A deletion cannot be canceled. If the object is back in Git, it is deleted and recreated.
    let is_leaving = object.is_terminating() && view.origin(key).is_none();
    let user = is_leaving.then(|| dependent(view, cidr)).flatten();
    let (status, reason, message) = match user {
        Some(service) => {
            ("False", "Terminating", format!("{service} still has an IP in this range"))
        }
        None if object.is_terminating() => {
            ("False", "Terminating", "the range is being deleted".to_owned())
        }
        None if view.config().and_then(|config| config.ranges_of(cidr)).is_none() => (
            "False",
            "Overlap",
            "the range overlaps network.podCidr: choose another one".to_owned(),
        ),
        None => ("True", "InUse", "Service IPs are allocated from this range".to_owned()),
    };
    let (mut batch, mut next) = (Batch::default(), cidr.clone());
    let finalizers = next.metadata.finalizers.get_or_insert_default();
    let mut conditions =
        cidr.status.clone().and_then(|status| status.conditions).unwrap_or_default();
    match (finalizers.iter().position(|name| name == FINALIZER), object.is_terminating()) {
        (None, false) => {
            finalizers.push(FINALIZER.to_owned());
            batch.update(object, &next);
        }
        (Some(at), true) if user.is_none() => {
            finalizers.remove(at);
            batch.update(object, &next);
        }
        _ if conditions
            .iter()
            .any(|c| c.type_ == "Ready" && c.status == status && c.message == message) => {}
        _ => {
            conditions.retain(|condition| condition.type_ != "Ready");
            conditions.push(Condition {
                type_: "Ready".to_owned(),
                status: status.to_owned(),
                reason: reason.to_owned(),
                message,
                observed_generation: None,
                last_transition_time: inputs.now.to_time(),
            });
            batch.status(object, &ServiceCIDRStatus { conditions: Some(conditions) });
        }
    }
    batch.into_result(None)
}

/// A Service with an address that only this terminating ServiceCIDR covers.
fn dependent<'a>(view: &'a View, cidr: &ServiceCIDR) -> Option<&'a Key> {
    view.services_depending_on(cidr, &Vec::from_iter(view.service_ranges())).first().copied()
}
