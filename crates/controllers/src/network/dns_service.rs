//! The Service `kube-system/kube-dns`, whose endpoints are the DNS servers on the nodes.
//!
//! Users take precedence: it is created only after the first commit, which may use its name or its
//! address, and a user's Service with that name is never changed.

use std::{collections::BTreeSet, net::Ipv4Addr};

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::api::{
    core::v1::{Node, Service},
    discovery::v1::EndpointSlice,
};
use kinds::{Commit, DNS_SERVICE, DNS_SERVICE_LABEL, Strictness};
use model::{Cidr, Key, Object};
use serde_json::{Value, json};
use state::{Change, View};

/// The name of the EndpointSlice; those of other controllers end in a hash.
const SLICE: &str = "kube-dns-nodes";

/// Maximum endpoints in a slice. Pods on additional nodes use the DNS servers of these nodes.
const ENDPOINTS_MAX: usize = 1000;

/// The offset in the range of Services at which Kubernetes' installers put the Service.
const ADDRESS_OFFSET: u32 = 10;

/// Maintains the Service and its endpoints.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "dns-service-controller", affected, all, reconcile };

fn key() -> Key {
    Key::of::<Service>(DNS_SERVICE.0, DNS_SERVICE.1)
}

fn slice_key() -> Key {
    Key::of::<EndpointSlice>(DNS_SERVICE.0, SLICE)
}

fn all(_view: &View) -> BTreeSet<Key> {
    [key()].into()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let of = &change.key;
    let is_ours = of.namespace == DNS_SERVICE.0 && (*of == key() || *of == slice_key());
    let range = |node: &Option<Object>| node.as_ref().and_then(Object::view).and_then(pod_range);
    let is_other_node = of.is::<Node>() && range(&change.old) != range(&change.new);
    let is_new_commit = of.is::<Commit>() && view.object(&key()).is_none();
    if is_ours || is_other_node || is_new_commit { all(view) } else { BTreeSet::new() }
}

/// A cluster without servers (in a simulation) has no Services of its own.
fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    if inputs.servers.is_empty() || view.head().is_none() {
        return ReconcileResult::default();
    }
    let mut batch = Batch::default();
    let (service, slice) = (view.object(key), view.object(&slice_key()));
    let is_ours = view.origin(key).is_none()
        && service.and_then(Object::view).is_none_or(kinds::is_built_in_dns);
    let endpoints = if is_ours { endpoints(view) } else { Vec::new() };
    if endpoints.is_empty() {
        let unused = service.filter(|_| is_ours).into_iter().chain(slice);
        unused.filter(|object| !object.is_terminating()).for_each(|object| batch.delete(object));
        return batch.into_result(None);
    }
    // Pods may be configured with addresses that endpoints must not have, such as link-local ones.
    let Some(wanted) = admitted(new_slice(endpoints)) else { return ReconcileResult::default() };
    if let Some(new) = service.is_none().then(|| admitted(new_service(view))).flatten() {
        batch.put_new(new);
    }
    let content = |object: &Object| {
        let slice = object.view::<EndpointSlice>()?;
        Some((slice.endpoints.clone(), slice.ports.clone(), slice.metadata.labels.clone()))
    };
    match slice {
        None => batch.put_new(wanted),
        Some(live) if live.is_terminating() || content(live) == content(&wanted) => {}
        Some(live) => batch.replace(live, &wanted.value()),
    }
    batch.into_result(None)
}

/// The object with its default values.
fn admitted(value: Value) -> Option<Object> {
    Some(kinds::admit(value, Strictness::Strict).ok()?.object)
}

/// The pod CIDR of a node that has a DNS server.
fn pod_range(node: &Node) -> Option<Cidr> {
    node.spec.as_ref().filter(|_| state::has_agent(node))?.pod_cidr.as_ref()?.parse().ok()
}

/// One endpoint for each node, which the node's own pods use. It is always ready, because a node
/// that has lost contact with the servers still responds to its pods.
fn endpoints(view: &View) -> Vec<Value> {
    let Some(config) = view.config() else { return Vec::new() };
    let pods = Cidr::around(config.pod_base, config.pod_prefix);
    let endpoint = |(object, node): (&Object, &Node)| {
        let range = pod_range(node)?;
        let name = &object.key().name;
        pods.covers(range).then(|| {
            json!({
                "addresses": [range.gateway()], "conditions": { "ready": true }, "nodeName": name,
                "hints": { "forNodes": [{ "name": name }] },
            })
        })
    };
    view.list::<Node>(None).filter_map(endpoint).take(ENDPOINTS_MAX).collect()
}

/// The usual address, unless a Service has it: State then chooses another one.
fn address(view: &View) -> Option<Ipv4Addr> {
    let range = view.config()?.service_ranges().next()?;
    let std::net::IpAddr::V4(base) = range.base() else { return None };
    let address = Ipv4Addr::from(u32::from(base).checked_add(ADDRESS_OFFSET)?);
    let is_free = view.holder_of_address(address.into()).is_none();
    (is_free && range.contains(address.into())).then_some(address)
}

fn ports(port: impl Fn(&str, &str) -> Value) -> [Value; 2] {
    [port("dns", "UDP"), port("dns-tcp", "TCP")]
}

fn new_service(view: &View) -> Value {
    let ports = ports(
        |name, protocol| json!({ "name": name, "protocol": protocol, "port": 53, "targetPort": kinds::DNS_LISTEN_PORT }),
    );
    let mut service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {
            "namespace": DNS_SERVICE.0, "name": DNS_SERVICE.1,
            "labels": { "k8s-app": DNS_SERVICE.1, DNS_SERVICE_LABEL.0: DNS_SERVICE_LABEL.1 },
        },
        "spec": { "ports": ports, "trafficDistribution": "PreferSameNode" },
    });
    if let Some(address) = address(view) {
        service["spec"]["clusterIP"] = json!(address);
    }
    service
}

fn new_slice(endpoints: Vec<Value>) -> Value {
    let ports = ports(
        |name, protocol| json!({ "name": name, "protocol": protocol, "port": kinds::DNS_LISTEN_PORT }),
    );
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {
            "namespace": DNS_SERVICE.0, "name": SLICE,
            "labels": { "kubernetes.io/service-name": DNS_SERVICE.1 },
        },
        "endpoints": endpoints, "ports": ports,
    })
}
