//! The health of objects: whether they work, and why not (docs/adr/0074-health.md).
//!
//! Takes an object and a [`View`]. Returns its [`Health`] for users and metrics and, for a
//! workload, the [`Shortfall`] by which commits are evaluated; the former is derived from the
//! latter. `controllers` and `report` call this crate, and their tests cover it with real
//! controllers. It uses no clocks and issues no commands.

mod cause;
mod custom;
mod gateway;
mod ingress_access;
mod job;
mod network;
mod node;
mod ownership;
pub mod pod;
mod record;
mod release;
mod replicas;
mod value;
mod workload;

use k8s_openapi::api::{
    autoscaling::v2::HorizontalPodAutoscaler,
    batch::v1::CronJob,
    core::v1::{Namespace, Node, PersistentVolumeClaim, Pod, Service},
    networking::v1::{Ingress, ServiceCIDR},
};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use model::Object;
use state::View;

pub use cause::{Cause, NODE_NOT_READY, cause};
pub use custom::{NOT_REPORTED, is_custom, owned_workloads, reports_generation};
pub use ingress_access::{ACCESS_DENIED, access_fault};
pub use job::failed_runs;
pub use network::{backends, ready_addresses, ready_endpoints};
pub use node::{Doubt, doubted_nodes, pressure, unreachable_nodes};
pub use ownership::{controller, newest_pods, pods_of};
pub use pod::{lasting_state, pod_state};
pub use record::UNREADABLE;
pub use replicas::{UNAVAILABLE, has_pods};
pub use value::{Health, Shortfall, WAITING, count};
pub use workload::shortfall;

/// The health of an object, including the objects that it depends on: the pods of a workload, the
/// endpoints of a Service, the backends of an Ingress and the runs of a CronJob. The text stays the
/// same as long as the cause does, even during a crash loop.
pub fn of(view: &View, object: &Object) -> Health {
    let (key, own) = (object.key(), of_status(object));
    if kinds::is_workload(key) {
        workload::with_pods(view, object, own)
    } else if let Some(fault) = access_fault(view, object).or_else(|| record::fault(object)) {
        fault
    } else if !own.settled {
        own
    } else if is_custom(&key.kind) {
        custom::health(view, object)
    } else if key.is::<Service>() {
        network::missing_endpoints(view, object).unwrap_or(own)
    } else if key.is::<Ingress>() {
        network::missing_backend(view, object).unwrap_or(own)
    } else if key.is::<CronJob>() {
        job::failed_last_run(view, object).unwrap_or(own)
    } else {
        own
    }
}

/// The health of an object by its own status, which also works for a past version of the object. An
/// object of a kind without a status is healthy as soon as it exists.
pub fn of_status(object: &Object) -> Health {
    if let Some(health) = workload::of_status(object).or_else(|| gateway::of_status(object)) {
        health
    } else if let Some(pod) = object.view::<Pod>() {
        let (reason, message) = pod_state(pod);
        Health::new(u64::from(pod::is_fine(pod)), 1, &reason, &message)
    } else if let Some(node) = object.view::<Node>() {
        node::of_status(node)
    } else if let Some(scaler) = object.view::<HorizontalPodAutoscaler>() {
        of_autoscaler(scaler)
    } else if let Some(ingress) = object.view::<Ingress>() {
        network::of_ingress(ingress)
    } else if let Some(service) = object.view::<Service>().filter(|_| !object.is_terminating()) {
        network::of_service(service)
    } else if let Some(claim) = object.view::<PersistentVolumeClaim>() {
        of_claim(claim)
    } else if let Some(api) = object.view::<APIService>().filter(|_| !object.is_terminating()) {
        of_api_service(api)
    } else if let Some(fault) = object.view::<ServiceCIDR>().and_then(network::unusable_range) {
        fault
    } else if object.is_terminating() {
        Health::new(0, 1, "Terminating", "")
    } else {
        let phase = object.view::<Namespace>().and_then(|n| n.status.as_ref()?.phase.as_deref());
        let phase = phase.unwrap_or("Stored");
        Health::new(u64::from(phase != "Terminating"), 1, phase, "")
    }
}

/// An autoscaler is healthy while it can compute the number of pods.
fn of_autoscaler(scaler: &HorizontalPodAutoscaler) -> Health {
    let mut conditions = scaler.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let inactive = conditions.find(|c| {
        matches!(c.type_.as_str(), "AbleToScale" | "ScalingActive") && c.status == "False"
    });
    let Some(condition) = inactive else { return Health::healthy("Stored") };
    let [reason, message] =
        [&condition.reason, &condition.message].map(|text| text.as_deref().unwrap_or_default());
    match reason {
        "ScalingDisabled" => Health::new(1, 1, reason, message),
        _ => Health::fault(reason, message),
    }
}

fn of_api_service(registration: &APIService) -> Health {
    let Some(condition) = kinds::api_availability(registration) else {
        return Health::new(0, 1, "Pending", "");
    };
    let [reason, message] =
        [&condition.reason, &condition.message].map(|text| text.as_deref().unwrap_or_default());
    if condition.status == "True" {
        Health::healthy("Available")
    } else {
        Health::fault(reason, message)
    }
}

fn of_claim(claim: &PersistentVolumeClaim) -> Health {
    match claim.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending") {
        "Bound" => Health::healthy("Bound"),
        "Lost" => Health::fault("Lost", "its volume is missing"),
        phase => Health::new(0, 1, phase, ""),
    }
}
