//! The metrics that are computed from State, as values.

use std::collections::BTreeMap;

use health::{count, pod::is_ready};
use k8s_openapi::{
    api::{
        apps::v1::{Deployment, ReplicaSet},
        core::v1::{ContainerStatus, Namespace, Node, Pod, Service},
    },
    apimachinery::pkg::api::resource::Quantity as QuantityText,
};
use model::{Object, Quantity, Timestamp};
use state::View;

use super::{
    commit_samples,
    sample::{Sample, flag, number},
    unhealthy::{faults_at, unhealthy},
    workload_samples,
};

/// All metrics that are computed from State. `now` is the end of stages that are not over yet.
pub fn samples(view: &View, now: Timestamp) -> Vec<Sample> {
    let mut out = vec![
        Sample::new("mainstay_build_info", &[env!("CARGO_PKG_VERSION")], 1.0),
        Sample::new("mainstay_state_bytes", &[], number(view.bytes())),
        Sample::new("mainstay_state_revision", &[], number(view.revision().0)),
    ];
    commit_samples::add(view, now, &mut out);
    objects(view, &mut out);
    view.list::<Namespace>(None).for_each(|(object, _)| namespace(object, &mut out));
    view.list::<Node>(None).for_each(|(_, node)| of_node(node, &mut out));
    view.list::<Deployment>(None).for_each(|(object, d)| deployment(object, d, &mut out));
    view.list::<ReplicaSet>(None).for_each(|(object, set)| replica_set(object, set, &mut out));
    view.list::<Service>(None).for_each(|(object, s)| service(object, s, &mut out));
    view.list::<Pod>(None).for_each(|(object, pod)| of_pod(object, pod, &mut out));
    workload_samples::add(view, &mut out);
    faults(view, now, &mut out);
    out
}

/// The objects that `mainstay status` names as not healthy.
fn faults(view: &View, now: Timestamp, out: &mut Vec<Sample>) {
    for line in faults_at(unhealthy(view, |_| true), now) {
        let labels = [line.kind.as_str(), &line.namespace, &line.name, &line.state];
        out.push(Sample::new("mainstay_object_unhealthy", &labels, 1.0));
        if line.is_down() {
            out.push(Sample::new("mainstay_workload_down", &labels[..3], 1.0));
        }
    }
}

fn objects(view: &View, out: &mut Vec<Sample>) {
    let mut stored = BTreeMap::<&str, u64>::new();
    let mut owned = BTreeMap::<&str, u64>::new();
    view.objects().for_each(|o| *stored.entry(&o.key().kind.kind).or_default() += 1);
    view.origins().for_each(|(key, _)| *owned.entry(&key.kind.kind).or_default() += 1);
    for (kind, n) in stored {
        out.push(Sample::new("mainstay_objects", &[kind], number(n)));
    }
    for (kind, n) in owned {
        out.push(Sample::new("mainstay_commit_objects", &[kind], number(n)));
    }
}

fn namespace(object: &Object, out: &mut Vec<Sample>) {
    for (phase, on) in
        [("Active", !object.is_terminating()), ("Terminating", object.is_terminating())]
    {
        let labels = [object.key().name.as_str(), phase];
        out.push(Sample::new("kube_namespace_status_phase", &labels, flag(on)));
    }
}

fn of_node(node: &Node, out: &mut Vec<Sample>) {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let spec = node.spec.clone().unwrap_or_default();
    let status = node.status.clone().unwrap_or_default();
    let version = status.node_info.as_ref().map_or("", |i| i.kubelet_version.as_str());
    let addresses = status.addresses.iter().flatten();
    let internal = addresses.into_iter().find(|a| a.type_ == "InternalIP");
    let address = internal.map_or("", |a| a.address.as_str());
    let range = spec.pod_cidr.as_deref().unwrap_or_default();
    out.push(Sample::new("kube_node_info", &[name, version, address, range], 1.0));
    let unschedulable = flag(spec.unschedulable == Some(true));
    out.push(Sample::new("kube_node_spec_unschedulable", &[name], unschedulable));
    for (metric, amounts) in [
        ("kube_node_status_allocatable", &status.allocatable),
        ("kube_node_status_capacity", &status.capacity),
    ] {
        // A host without an agent has no allocatable resources.
        let is_free = metric != "kube_node_status_allocatable" || state::has_agent(node);
        let amounts = amounts.iter().filter(|_| is_free).flatten();
        for (resource, unit, value) in amounts.filter_map(amount) {
            out.push(Sample::new(metric, &[name, &resource, unit], value));
        }
    }
    for condition in status.conditions.iter().flatten() {
        for state in ["true", "false", "unknown"] {
            let on = flag(condition.status.to_lowercase() == state);
            let labels = [name, condition.type_.as_str(), state];
            out.push(Sample::new("kube_node_status_condition", &labels, on));
        }
    }
}

/// The label that kube-state-metrics uses for a resource, the unit, and the amount.
fn amount((resource, text): (&String, &QuantityText)) -> Option<(String, &'static str, f64)> {
    let value = Quantity::of(text).as_milli() as f64 / 1000.0;
    let unit = match resource.as_str() {
        "cpu" => "core",
        "memory" | "ephemeral-storage" => "byte",
        "pods" => "integer",
        _ if resource.starts_with("hugepages-") => "byte",
        _ => return None,
    };
    Some((resource.replace(['-', '.', '/'], "_"), unit, value))
}

fn deployment(object: &Object, deployment: &Deployment, out: &mut Vec<Sample>) {
    let labels = [object.key().namespace.as_str(), object.key().name.as_str()];
    let spec = &deployment.spec;
    let status = deployment.status.clone().unwrap_or_default();
    let plain = |n: Option<i64>| n.unwrap_or(0) as f64;
    let pods = |n: Option<i32>| number(count(n));
    let paused = flag(spec.paused == Some(true));
    let values = [
        ("kube_deployment_metadata_generation", plain(object.meta().generation)),
        ("kube_deployment_spec_paused", paused),
        ("kube_deployment_spec_replicas", pods(spec.replicas.or(Some(1)))),
        ("kube_deployment_status_observed_generation", plain(status.observed_generation)),
        ("kube_deployment_status_replicas", pods(status.replicas)),
        ("kube_deployment_status_replicas_available", pods(status.available_replicas)),
        ("kube_deployment_status_replicas_ready", pods(status.ready_replicas)),
        ("kube_deployment_status_replicas_unavailable", pods(status.unavailable_replicas)),
        ("kube_deployment_status_replicas_updated", pods(status.updated_replicas)),
    ];
    out.extend(values.map(|(name, value)| Sample::new(name, &labels, value)));
}

fn replica_set(object: &Object, set: &ReplicaSet, out: &mut Vec<Sample>) {
    let labels = [object.key().namespace.as_str(), object.key().name.as_str()];
    let status = set.status.clone().unwrap_or_default();
    let wanted = set.spec.replicas.or(Some(1));
    let values = [
        ("kube_replicaset_spec_replicas", count(wanted)),
        ("kube_replicaset_status_ready_replicas", count(status.ready_replicas)),
        ("kube_replicaset_status_replicas", count(Some(status.replicas))),
    ];
    out.extend(values.map(|(name, value)| Sample::new(name, &labels, number(value))));
}

fn service(object: &Object, service: &Service, out: &mut Vec<Sample>) {
    let address = service.spec.as_ref().and_then(|s| s.cluster_ip.as_deref()).unwrap_or_default();
    let labels = [&object.key().namespace, &object.key().name, object.uid(), address];
    out.push(Sample::new("kube_service_info", &labels, 1.0));
}

fn of_pod(object: &Object, pod: &Pod, out: &mut Vec<Sample>) {
    let (namespace, name) = (object.key().namespace.as_str(), object.key().name.as_str());
    let id = [namespace, name, object.uid()];
    let with = |rest: &[&str]| -> Vec<String> {
        id.iter().chain(rest).map(|&label| label.to_owned()).collect()
    };
    let mut push = |metric: &str, rest: &[&str], value: f64| {
        let labels = with(rest);
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        out.push(Sample::new(metric, &labels, value));
    };
    let spec = pod.spec.clone().unwrap_or_default();
    let status = pod.status.clone().unwrap_or_default();
    let node = spec.node_name.as_deref().unwrap_or_default();
    let owners = object.owners().iter();
    let owner = owners.into_iter().find(|o| o.controller == Some(true));
    let (kind, by) = owner.map_or(("", ""), |o| (o.kind.as_str(), o.name.as_str()));
    let address = status.pod_ip.as_deref().unwrap_or_default();
    push("kube_pod_info", &[node, address, kind, by], 1.0);
    if object.owners().is_empty() {
        push("kube_pod_owner", &["", "", ""], 1.0);
    }
    for owner in object.owners() {
        let is_controller = (owner.controller == Some(true)).to_string();
        push("kube_pod_owner", &[&owner.kind, &owner.name, &is_controller], 1.0);
    }
    for container in status.init_container_statuses.iter().flatten() {
        let restarts = number(count(Some(container.restart_count)));
        push("kube_pod_init_container_status_restarts_total", &[&container.name], restarts);
    }
    let current = status.phase.as_deref().unwrap_or("Pending");
    for phase in ["Pending", "Running", "Succeeded", "Failed", "Unknown"] {
        push("kube_pod_status_phase", &[phase], flag(phase == current));
    }
    for (condition, on) in [("true", is_ready(pod)), ("false", !is_ready(pod))] {
        push("kube_pod_status_ready", &[condition], flag(on));
    }
    for container in &spec.containers {
        let requests = container.resources.as_ref().and_then(|r| r.requests.as_ref());
        for (resource, unit, value) in requests.into_iter().flatten().filter_map(amount) {
            let labels = [container.name.as_str(), node, &resource, unit];
            push("kube_pod_container_resource_requests", &labels, value);
        }
    }
    for container in status.container_statuses.iter().flatten() {
        let name = container.name.as_str();
        push("kube_pod_container_status_ready", &[name], flag(container.ready));
        let restarts = number(count(Some(container.restart_count)));
        push("kube_pod_container_status_restarts_total", &[name], restarts);
        if let Some(reason) = waiting(container) {
            push("kube_pod_container_status_waiting_reason", &[name, reason], 1.0);
        }
    }
}

fn waiting(container: &ContainerStatus) -> Option<&str> {
    container.state.as_ref()?.waiting.as_ref()?.reason.as_deref()
}
