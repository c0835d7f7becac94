//! EndpointSlices: the pods that receive the requests to a Service.

use std::collections::{BTreeMap, BTreeSet};

use canary::PodRoles;
use controller_core::{Controller, Inputs, ReconcileResult, pods};
use k8s_openapi::{
    api::{
        core::v1::{Namespace, Node, ObjectReference, Pod, Service, ServicePort, ServiceSpec},
        discovery::v1::{
            Endpoint, EndpointConditions, EndpointHints, EndpointSlice, ForNode, ForZone,
        },
    },
    apimachinery::pkg::util::intstr::IntOrString,
};
use model::{GroupKind, Key, Labels, Object, Selector};
use scheduler::ZONE_LABEL;
use state::{Change, View};

use super::{
    slices::{self, Port, SERVICE_LABEL, Slices},
    split::Division,
};
use crate::workloads::owners;

const NAME: &str = "endpointslice-controller";
const MANAGER: &str = "endpointslice-controller.k8s.io";
pub(super) const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";

/// Maintains the EndpointSlices of every Service with a selector.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<Service>(), None).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let versions = || [&change.old, &change.new].into_iter().flatten();
    if change.key.is::<Service>() {
        return controller_core::still(&change.key, view);
    }
    if change.key.is::<Namespace>() && controller_core::is_new(change) {
        let kind = GroupKind::of::<Service>();
        return view.of_kind(&kind, Some(&change.key.name)).map(|o| o.key().clone()).collect();
    }
    if change.key.is::<Node>() {
        let zone = |node: &Object| node.meta().labels.as_ref()?.get(ZONE_LABEL).cloned();
        let [old, new] = [&change.old, &change.new].map(Option::as_ref);
        let moved = old.zip(new).is_some_and(|(old, new)| zone(old) != zone(new));
        return if moved { all(view) } else { BTreeSet::new() };
    }
    if change.key.is::<EndpointSlice>() {
        let owners = versions().flat_map(|o| o.owners().iter());
        let services = owners.filter(|o| o.kind == "Service");
        let keys = services.map(|o| Key::of::<Service>(&change.key.namespace, &o.name));
        return keys.filter(|key| view.object(key).is_some()).collect();
    }
    services_of_pod(change, view)
}

/// The Services whose endpoints may change with a pod, or with its release.
pub(super) fn services_of_pod(change: &Change, view: &View) -> BTreeSet<Key> {
    if let Some(namespaces) = PodRoles::changed_namespaces(change, view) {
        let services = namespaces
            .iter()
            .flat_map(|name| view.of_kind(&GroupKind::of::<Service>(), Some(name)));
        return services.map(|service| service.key().clone()).collect();
    }
    let versions = || [&change.old, &change.new].into_iter().flatten();
    let looks_equal = || shown(change.old.as_ref()) == shown(change.new.as_ref());
    if !change.key.is::<Pod>() || looks_equal() {
        return BTreeSet::new();
    }
    let services = view.list::<Service>(Some(&change.key.namespace));
    let selected = services.filter(|(_, service)| {
        let selector = service.spec.as_ref().and_then(selector);
        selector.is_some_and(|s| versions().any(|pod| s.matches(pod.meta().labels.as_ref())))
    });
    selected.map(|(object, _)| object.key().clone()).collect()
}

/// The fields of a pod that its endpoints depend on. Most reports of an agent change none of them.
fn shown(object: Option<&Object>) -> Option<impl PartialEq> {
    let (object, pod) = (object?, object?.view::<Pod>()?);
    let ports =
        pod.spec.as_ref().map(|s| s.containers.iter().map(|c| c.ports.clone()).collect::<Vec<_>>());
    Some((
        (object.uid().to_owned(), object.meta().labels.clone(), object.is_terminating()),
        (pods::is_ready(pod), pods::is_over(pod), pods::node(pod).map(str::to_owned)),
        (addresses(pod).map(str::to_owned).collect::<Vec<_>>(), ports),
        pod.spec.as_ref().map(|s| (s.hostname.clone(), s.subdomain.clone())),
    ))
}

/// The selector of a Service. A Service of type ExternalName has none.
pub(super) fn selector(spec: &ServiceSpec) -> Option<Selector> {
    let labels = spec.selector.as_ref().filter(|l| !l.is_empty())?;
    (spec.type_.as_deref() != Some("ExternalName")).then(|| Selector::from_labels(labels))
}

/// The addresses of a pod: one, or one of each family.
fn addresses(pod: &Pod) -> impl Iterator<Item = &str> {
    let status = pod.status.iter();
    let all = status.clone().flat_map(|s| s.pod_ips.iter().flatten()).map(|ip| ip.ip.as_str());
    let first = status.filter_map(|s| s.pod_ip.as_deref()).filter(|ip| !ip.is_empty());
    let first = first.take(usize::from(all.clone().next().is_none()));
    all.chain(first)
}

/// The address families of a Service, the most important first.
pub(super) fn families(spec: &ServiceSpec) -> Vec<&str> {
    let all: Vec<&str> = spec.ip_families.iter().flatten().map(String::as_str).collect();
    if all.is_empty() { vec!["IPv4"] } else { all }
}

/// The endpoints of each set of ports, by the pod's name.
pub(super) type EndpointGroups = BTreeMap<Vec<Port>, BTreeMap<String, Endpoint>>;

fn reconcile(view: &View, key: &Key, _inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key).filter(|o| !o.is_terminating()) else {
        return ReconcileResult::default();
    };
    let spec = object.view::<Service>().and_then(|s| s.spec.as_ref());
    let Some((spec, selector)) = spec.and_then(|s| Some((s, selector(s)?))) else {
        return ReconcileResult::default();
    };
    if owners::is_closing(view, &key.namespace) {
        return ReconcileResult::default();
    }
    let mut slices = Slices::new(view, object, MANAGER, labels(object, spec), pod_name)
        .with_split(Division::of(view, &key.namespace, &selector).split);
    for family in families(spec) {
        let mut wanted = wanted(view, key, spec, &selector, family);
        if wanted.is_empty() {
            // A Service without pods has one empty slice, which tells readers that the Service was
            // handled.
            wanted.insert(Vec::new(), BTreeMap::new());
        }
        for (ports, endpoints) in wanted {
            slices.reconcile(family, &ports, endpoints);
        }
    }
    slices.finish().into_result(None)
}

/// The endpoints of a Service's pods in one address family, also of pods that are not ready.
pub(super) fn wanted(
    view: &View,
    key: &Key,
    spec: &ServiceSpec,
    selector: &Selector,
    family: &str,
) -> EndpointGroups {
    let is_of_family = |ip: &&str| ip.contains(':') == (family == "IPv6");
    let (mut wanted, division) =
        (EndpointGroups::new(), Division::of(view, &key.namespace, selector));
    for (object, pod) in view.list::<Pod>(Some(&key.namespace)) {
        if pods::is_over(pod) || !selector.matches(object.meta().labels.as_ref()) {
            continue;
        }
        let Some(address) = addresses(pod).find(is_of_family) else { continue };
        let mut endpoint = endpoint(view, key, spec, object, pod, address);
        if division.withheld.contains(object.key().name.as_str()) {
            let conditions = endpoint.conditions.get_or_insert_default();
            conditions.ready = Some(false);
            // Without a ready pod, proxies would use one that still serves while it terminates.
            if object.is_terminating() {
                conditions.serving = Some(false);
            }
        }
        let of_ports = wanted.entry(ports(spec, pod)).or_default();
        of_ports.insert(object.key().name.to_string(), endpoint);
    }
    wanted
}

fn endpoint(
    view: &View,
    service: &Key,
    spec: &ServiceSpec,
    object: &Object,
    pod: &Pod,
    address: &str,
) -> Endpoint {
    let (serving, terminating) = (pods::is_ready(pod), object.is_terminating());
    let published = spec.publish_not_ready_addresses == Some(true);
    let node = pods::node(pod);
    let of_pod = pod.spec.as_ref();
    let subdomain = of_pod.and_then(|spec| spec.subdomain.as_deref());
    let named = subdomain == Some(service.name.as_str());
    let hostname = of_pod.and_then(|spec| spec.hostname.clone());
    let labels = node.and_then(|n| view.object(&Key::of::<Node>("", n))?.meta().labels.as_ref());
    let zone = labels.and_then(|l| l.get(ZONE_LABEL)).map(String::as_str);
    Endpoint {
        addresses: vec![address.to_owned()],
        conditions: Some(EndpointConditions {
            ready: Some(published || serving && !terminating),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: hostname.filter(|h| named && !h.is_empty()),
        hints: hints(spec, node, zone),
        node_name: node.map(str::to_owned),
        zone: zone.map(str::to_owned),
        target_ref: Some(ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: Some(object.key().namespace.to_string()),
            name: Some(object.key().name.to_string()),
            uid: Some(object.uid().to_owned()),
            ..ObjectReference::default()
        }),
        ..Endpoint::default()
    }
}

/// The clients that `trafficDistribution` of the Service wants for an endpoint on this node.
fn hints(spec: &ServiceSpec, node: Option<&str>, zone: Option<&str>) -> Option<EndpointHints> {
    let by_node = spec.traffic_distribution.as_deref()? == "PreferSameNode";
    let for_zones = zone.map(|zone| vec![ForZone { name: zone.to_owned() }]);
    let for_nodes = node.filter(|_| by_node).map(|node| vec![ForNode { name: node.to_owned() }]);
    let has_any = for_zones.is_some() || for_nodes.is_some();
    has_any.then_some(EndpointHints { for_nodes, for_zones })
}

/// The Service's ports resolved for this pod, omitting named target ports that the pod does not
/// have.
fn ports(spec: &ServiceSpec, pod: &Pod) -> Vec<Port> {
    let resolved = |port: &ServicePort| {
        let number = target(port, pod)?;
        let protocol = port.protocol.clone().unwrap_or_else(|| "TCP".to_owned());
        let name = port.name.clone().unwrap_or_default();
        Some(Port {
            name: Some(name),
            number: Some(number),
            protocol: Some(protocol),
            app_protocol: port.app_protocol.clone(),
        })
    };
    spec.ports.iter().flatten().filter_map(resolved).collect()
}

fn target(port: &ServicePort, pod: &Pod) -> Option<i32> {
    let name = match &port.target_port {
        Some(IntOrString::Int(number)) if *number > 0 => return Some(*number),
        Some(IntOrString::String(name)) if !name.is_empty() => name,
        _ => return Some(port.port),
    };
    let protocol = |p: &Option<String>| p.clone().unwrap_or_else(|| "TCP".to_owned());
    let spec = pod.spec.as_ref()?;
    let sidecars = spec.init_containers.iter().flatten();
    let sidecars = sidecars.filter(|c| c.restart_policy.as_deref() == Some("Always"));
    let containers = spec.containers.iter().chain(sidecars);
    let mut all = containers.flat_map(|c| c.ports.iter().flatten());
    let same = all.find(|p| {
        p.name.as_ref() == Some(name) && protocol(&p.protocol) == protocol(&port.protocol)
    });
    same.map(|p| p.container_port)
}

/// The labels of a Service's slices: those of the Service, and the names of the Service and of the
/// controller.
fn labels(service: &Object, spec: &ServiceSpec) -> Labels {
    let mut labels = service.meta().labels.clone().unwrap_or_default();
    labels.remove(HEADLESS_LABEL);
    if spec.cluster_ip.as_deref() == Some("None") {
        labels.insert(HEADLESS_LABEL.to_owned(), String::new());
    }
    labels.insert(SERVICE_LABEL.to_owned(), service.key().name.to_string());
    labels.insert(slices::MANAGER_LABEL.to_owned(), MANAGER.to_owned());
    labels
}

/// Identifies an endpoint by its pod, whose address may change.
fn pod_name(endpoint: &Endpoint) -> &str {
    endpoint.target_ref.as_ref().and_then(|t| t.name.as_deref()).unwrap_or_default()
}
