//! The ServiceCIDR `kubernetes`: the range of the Services' addresses.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::{
    api::networking::v1::{ServiceCIDR, ServiceCIDRSpec, ServiceCIDRStatus},
    apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta},
};
use model::Key;
use state::{Change, View};

pub(super) const NAME: &str = "kubernetes";

/// Creates the ServiceCIDR, and sets its Ready condition.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "default-service-cidr-controller", affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.config().map(|_| Key::of::<ServiceCIDR>("", NAME)).into_iter().collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    match change.key.is::<ServiceCIDR>() && change.key.name == NAME {
        true => all(view),
        false => BTreeSet::new(),
    }
}

/// A cluster without servers (in a simulation) has no clients that read the range.
fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    let Some(config) = view.config().filter(|_| !inputs.servers.is_empty()) else {
        return ReconcileResult::default();
    };
    let live = view.object(key).and_then(|object| Some((object, object.view::<ServiceCIDR>()?)));
    match live {
        None => batch.create(&ServiceCIDR {
            metadata: ObjectMeta { name: Some(NAME.to_owned()), ..ObjectMeta::default() },
            spec: Some(ServiceCIDRSpec {
                cidrs: Some(config.service_ranges().map(|range| range.to_string()).collect()),
            }),
            ..ServiceCIDR::default()
        }),
        Some((object, stored)) if !object.is_terminating() && !is_ready(stored) => {
            let conditions = Some(vec![in_use(inputs)]);
            batch.status(object, &ServiceCIDRStatus { conditions });
        }
        Some(_) => {}
    }
    batch.into_result(None)
}

fn is_ready(range: &ServiceCIDR) -> bool {
    let conditions = range.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

fn in_use(inputs: &Inputs<'_>) -> Condition {
    Condition {
        last_transition_time: inputs.now.to_time(),
        message: "Service IPs are allocated from this range".to_owned(),
        observed_generation: None,
        reason: "InUse".to_owned(),
        status: "True".to_owned(),
        type_: "Ready".to_owned(),
    }
}
