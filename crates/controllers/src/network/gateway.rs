//! Gateways: the class that the nodes' own proxy serves, and the status of Gateways and their
//! routes.
//!
//! Which routes are attached to which Gateways depends on all of these objects, so they are planned
//! together, under the name of the class.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::api::core::v1::{Namespace, Node, Secret, Service};
use kinds::networking::gateway::{
    GATEWAY_CONTROLLER, Gateway, GatewayClass, Gateways, GrpcRoute, HttpRoute, ReferenceGrant,
    Route, gateway_secrets, is_own_gateway_class,
};
use model::{GroupKind, Key, Object, Objects};
use serde_json::{Value, json};
use state::{Change, View};

use super::{
    gateway_address,
    gateway_status::{Author, class_status, gateway_status, route_status},
    ingress::address,
    load_balancer, reserved,
};

/// The name of the class.
const CLASS: &str = "mainstay";

const NAME: &str = "gateway-controller";

/// Maximum objects whose status one step writes; the next step continues. This limits the size of
/// one log entry.
const STATUS_MAX: usize = 100;

/// Maintains the class, and the status of the Gateways of this class and of their routes.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(_view: &View) -> BTreeSet<Key> {
    [Key::of::<GatewayClass>("", CLASS)].into()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = &change.key;
    let is_own = key.is::<GatewayClass>()
        || key.is::<Gateway>()
        || key.is::<HttpRoute>()
        || key.is::<GrpcRoute>()
        || key.is::<ReferenceGrant>();
    if is_own || (counts(change) && !objects_of::<Gateway>(view).is_empty()) {
        return all(view);
    }
    BTreeSet::new()
}

/// Whether a change of an object of another kind can affect a Gateway or a route.
fn counts(change: &Change) -> bool {
    let both = |read: fn(&Object) -> Value| {
        let [old, new] = [&change.old, &change.new].map(|object| object.as_ref().map(read));
        old != new
    };
    let key = &change.key;
    if key.is::<Node>() {
        return both(|node| json!(node.view().and_then(address)));
    }
    if key.is::<Namespace>() {
        return reserved::changes_hosts(change) || both(|namespace| json!(namespace.meta().labels));
    }
    if key.is::<Service>() {
        // A Service may free an address of the pool.
        return both(|object| {
            let service = object.view::<Service>();
            let ports = service.and_then(|service| service.spec.as_ref()?.ports.as_ref());
            let addresses = service.and_then(|s| s.status.as_ref()?.load_balancer.as_ref());
            json!([ports, addresses])
        });
    }
    key.is::<Secret>()
}

fn objects_of<T: k8s_openapi::Resource>(view: &View) -> Vec<&Object> {
    view.of_kind(&GroupKind::of::<T>(), None).collect()
}

/// All objects that decide which routes are attached to which Gateways: the Gateways with the
/// objects that they name, their routes, and the Services.
pub(crate) fn surroundings(view: &View) -> Objects {
    let gateways = objects_of::<Gateway>(view);
    if gateways.is_empty() {
        return Objects::default();
    }
    let secrets = gateways.iter().filter_map(|object| object.view::<Gateway>());
    let secrets: BTreeSet<Key> = secrets.flat_map(gateway_secrets).collect();
    let secrets = secrets.iter().filter_map(|secret| view.object(secret));
    let more = [
        objects_of::<GatewayClass>(view),
        objects_of::<HttpRoute>(view),
        objects_of::<GrpcRoute>(view),
        objects_of::<ReferenceGrant>(view),
        objects_of::<Namespace>(view),
        objects_of::<Service>(view),
    ];
    let all = gateways.into_iter().chain(more.into_iter().flatten()).chain(secrets);
    all.cloned().collect()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    if view.object(key).is_none() {
        let class = json!({
            "apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass",
            "metadata": { "name": CLASS }, "spec": { "controllerName": GATEWAY_CONTROLLER },
        });
        batch.put_new(
            Object::from_value(&class).unwrap_or_else(|e| panic!("invalid GatewayClass: {e}")),
        );
    }
    let classes = objects_of::<GatewayClass>(view).into_iter();
    let classes = classes.filter(|class| class.view().is_some_and(is_own_gateway_class));
    let classes = classes.map(|class| (class, class_status(&Author::of(class, inputs.now))));
    let objects = surroundings(view);
    let all = classes.chain(statuses(view, &objects, inputs));
    let changed = all.filter(|(object, status)| {
        !object.is_terminating() && object.value().get("status") != Some(status)
    });
    for (object, status) in changed.take(STATUS_MAX) {
        for (reason, message) in new_faults(object, &status) {
            batch.warning(object, NAME, &reason, message);
        }
        batch.status(object, &status);
    }
    batch.into_result(None)
}

/// The status of each Gateway of the cluster's own class and of each route.
fn statuses<'a>(
    view: &View,
    objects: &'a Objects,
    inputs: &Inputs<'_>,
) -> Vec<(&'a Object, Value)> {
    let (gateways, now) = (Gateways::of(objects), inputs.now);
    let can_assign = !inputs.pool.is_empty() && gateways.iter().next().is_some();
    let taken = can_assign.then(|| load_balancer::taken_addresses(view, inputs));
    let dedicated = gateway_address::assign(&gateways, inputs.pool, taken.unwrap_or_default());
    let routes: Vec<(&Object, Route)> =
        objects.iter().filter_map(|object| Some((object, Route::of(object)?))).collect();
    let addresses: BTreeSet<String> =
        view.list::<Node>(None).filter_map(|(_, node)| address(node)).collect();
    let of_gateways = gateways.iter().map(|state| {
        let author = Author::of(state.object, now);
        let routes = routes.iter().map(|(_, route)| route);
        let own = dedicated.get(state.object.key());
        (state.object, gateway_status(&author, &gateways, state, routes, &addresses, own))
    });
    let of_routes = routes.iter().filter_map(|(object, route)| {
        Some((*object, route_status(&Author::of(object, now), &gateways, route)?))
    });
    of_gateways.chain(of_routes).collect()
}

/// The faults in a new status that the old status did not have.
fn new_faults(object: &Object, status: &Value) -> BTreeSet<(String, String)> {
    let old = object.value().get("status").map(faults).unwrap_or_default();
    faults(status).difference(&old).cloned().collect()
}

/// The reason and message of each condition that shows a fault.
fn faults(status: &Value) -> BTreeSet<(String, String)> {
    let below = ["listeners", "parents"].into_iter().filter_map(|name| status[name].as_array());
    let conditions =
        below.flatten().chain([status]).filter_map(|part| part["conditions"].as_array());
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let wrong = conditions.flatten().filter(|condition| {
        let is_conflict = condition["type"] == "Conflicted";
        condition["status"] == if is_conflict { "True" } else { "False" }
    });
    wrong.map(|condition| (text(&condition["reason"]), text(&condition["message"]))).collect()
}
