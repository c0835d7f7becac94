//! The status of Gateways and their routes, in the words of the Gateway API.

use std::collections::BTreeSet;

use kinds::networking::gateway::{
    DEDICATED_ADDRESS, Fault, GATEWAY_CONTROLLER, GATEWAY_GROUP, GatewayState, Gateways,
    ListenerState, Route,
};
use model::{Object, Timestamp};
use serde_json::{Value, json};

use super::gateway_address::Assignment;

/// The features of the Gateway API whose conformance tests pass, sorted as the API asks.
const FEATURES: [&str; 29] = [
    "GRPCRoute",
    "Gateway",
    "GatewayHTTPListenerIsolation",
    "GatewayPort8080",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ReferenceGrant",
];

/// Maximum addresses in the status of a Gateway, as limited by its CRD.
const ADDRESSES_MAX: usize = 16;

/// The input of all conditions of one object: its generation, the time, and its old status.
pub(super) struct Author {
    generation: i64,
    now: Timestamp,
    status: Value,
}

impl Author {
    pub(super) fn of(object: &Object, now: Timestamp) -> Self {
        let status = object.value().get("status").cloned().unwrap_or_default();
        Self { generation: object.meta().generation.unwrap_or_default(), now, status }
    }

    /// The conditions that replace `known`; the time of a condition changes when its status does.
    fn conditions(&self, known: &Value, all: &[Condition<'_>]) -> Value {
        let one = |(kind, is_true, reason, message): &Condition<'_>| {
            let status = if *is_true { "True" } else { "False" };
            let mut known = known.as_array().into_iter().flatten();
            let same = known.find(|old| old["type"] == *kind && old["status"] == status);
            let since = same.map(|old| old["lastTransitionTime"].clone());
            json!({
                "type": kind, "status": status, "reason": reason, "message": message,
                "observedGeneration": self.generation,
                "lastTransitionTime": since.unwrap_or_else(|| json!(self.now.to_time())),
            })
        };
        all.iter().map(one).collect()
    }
}

/// The type, status, reason and message of a condition.
type Condition<'a> = (&'a str, bool, &'a str, &'a str);

/// A condition that is true without a fault.
fn unless<'a>(kind: &'a str, fault: Option<&'a Fault>) -> Condition<'a> {
    match fault {
        Some(fault) => (kind, false, fault.reason, &fault.message),
        None => (kind, true, kind, ""),
    }
}

pub(super) fn class_status(author: &Author) -> Value {
    let accepted = ("Accepted", true, "Accepted", "served by every node that serves Ingresses");
    json!({
        "conditions": author.conditions(&author.status["conditions"], &[accepted]),
        "supportedFeatures": FEATURES.iter().map(|name| json!({ "name": name })).collect::<Value>(),
    })
}

pub(super) fn gateway_status<'a>(
    author: &Author,
    gateways: &Gateways<'_>,
    state: &GatewayState<'_>,
    routes: impl Iterator<Item = &'a Route>,
    addresses: &BTreeSet<String>,
    dedicated: Option<&Assignment>,
) -> Value {
    let mut attached = vec![0; state.listeners.len()];
    for route in routes {
        let own = route.spec.parent_refs.iter().filter(|parent| {
            route.gateway_of(parent).is_some_and(|gateway| gateway == *state.object.key())
        });
        let places = own.filter_map(|parent| gateways.attach(route, parent)?.ok()).flatten();
        let places: BTreeSet<usize> = places.map(|(place, _)| place).collect();
        places.into_iter().for_each(|place| attached[place] += 1);
    }
    let wanted = &state.gateway.spec.addresses;
    let wanted: Vec<&str> =
        wanted.iter().map(|at| at.value.as_str()).filter(|value| !value.is_empty()).collect();
    let usable = addresses.iter().filter(|at| wanted.is_empty() || wanted.contains(&at.as_str()));
    let usable: Vec<String> = match dedicated {
        Some(Ok(address)) => vec![address.to_string()],
        _ => usable.take(ADDRESSES_MAX).cloned().collect(),
    };
    let known = author.status["listeners"].as_array();
    let listener = |(listener, attached): (&ListenerState<'_>, u32)| {
        let name = listener.listener.name.as_str();
        let mut known = known.into_iter().flatten();
        let known = known.find(|old| old["name"] == name).map(|old| old["conditions"].clone());
        let kinds =
            listener.kinds.iter().map(|kind| json!({ "group": GATEWAY_GROUP, "kind": kind }));
        json!({
            "name": name, "attachedRoutes": attached, "supportedKinds": kinds.collect::<Value>(),
            "conditions": author.conditions(&known.unwrap_or_default(), &of_listener(listener)),
        })
    };
    let listeners = state.listeners.iter().zip(attached).map(listener).collect::<Value>();
    let open = state.listeners.iter().filter(|listener| listener.is_open()).count();
    let is_whole = open == state.listeners.len();
    let missing = "some listeners are not accepting requests; see their conditions";
    let accepted = match (open, is_whole) {
        (_, true) => ("Accepted", true, "Accepted", ""),
        (open, _) => ("Accepted", open > 0, "ListenersNotValid", missing),
    };
    let programmed = match (open, usable.is_empty() || addresses.is_empty(), wanted.is_empty()) {
        (0, ..) => ("Programmed", false, "Invalid", "no listener is accepting requests"),
        (_, true, true) => {
            ("Programmed", false, "AddressNotAssigned", "no node is serving this Gateway")
        }
        (_, true, false) => {
            let text = "no address in spec.addresses is usable; remove them, or specify a node address or a free address \
                 from loadBalancer.pool";
            ("Programmed", false, "AddressNotUsable", text)
        }
        (..) => ("Programmed", true, "Programmed", ""),
    };
    let dedicated = dedicated.map(|assignment| match assignment {
        Ok(_) => (DEDICATED_ADDRESS, true, "Assigned", "the address is dedicated to this Gateway"),
        Err(fault) => unless(DEDICATED_ADDRESS, Some(fault)),
    });
    let conditions: Vec<_> = [accepted, programmed].into_iter().chain(dedicated).collect();
    let conditions = author.conditions(&author.status["conditions"], &conditions);
    let usable: Value =
        usable.iter().map(|at| json!({ "type": "IPAddress", "value": at })).collect();
    json!({ "addresses": usable, "conditions": conditions, "listeners": listeners })
}

fn of_listener<'a>(listener: &'a ListenerState<'_>) -> [Condition<'a>; 4] {
    let conflict = match &listener.conflict {
        Some(fault) => ("Conflicted", true, fault.reason, fault.message.as_str()),
        None => ("Conflicted", false, "NoConflicts", ""),
    };
    let programmed = match listener.is_open() {
        true => ("Programmed", true, "Programmed", ""),
        false => (
            "Programmed",
            false,
            "Invalid",
            "the listener is not accepting requests; see its other conditions",
        ),
    };
    let accepted = unless("Accepted", listener.refusal.as_ref());
    [accepted, conflict, unless("ResolvedRefs", listener.reference_fault.as_ref()), programmed]
}

/// The status of a route; `None` when its parents never included a Gateway of the cluster's own
/// class. The parts that other controllers wrote stay.
pub(super) fn route_status(
    author: &Author,
    gateways: &Gateways<'_>,
    route: &Route,
) -> Option<Value> {
    let known: Vec<&Value> = author.status["parents"].as_array().into_iter().flatten().collect();
    let (own, others): (Vec<&Value>, Vec<&Value>) =
        known.into_iter().partition(|parent| parent["controllerName"] == GATEWAY_CONTROLLER);
    let backend = gateways.backend_fault(route);
    let parents = route.spec.parent_refs.iter().filter_map(|parent| {
        let fault = gateways.attach(route, parent)?.err();
        let reference = json!(parent);
        let known = own.iter().find(|old| old["parentRef"] == reference);
        let known = known.map(|old| old["conditions"].clone()).unwrap_or_default();
        let conditions =
            [unless("Accepted", fault.as_ref()), unless("ResolvedRefs", backend.as_ref())];
        Some(json!({
            "parentRef": reference, "controllerName": GATEWAY_CONTROLLER,
            "conditions": author.conditions(&known, &conditions),
        }))
    });
    let parents: Vec<Value> = parents.collect();
    if parents.is_empty() && own.is_empty() {
        return None;
    }
    let all = others.into_iter().cloned().chain(parents);
    Some(json!({ "parents": all.collect::<Value>() }))
}
