//! The addresses of Services of type LoadBalancer.
//!
//! Without a pool, all of these Services share the addresses of the nodes, so each port belongs to
//! one Service: a Service keeps its port, and the oldest Service that waits for the port is next.
//! With a pool, each Service has its own address. Agents program the addresses in
//! `status.loadBalancer`, and one agent holds each address of the pool
//! (`agent_core::network::balancer`).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use controller_core::{Controller, Inputs, Pool, ReconcileResult, batch::Batch, condition};
use k8s_openapi::{
    api::{
        core::v1::{LoadBalancerIngress, Node, Service, ServiceSpec},
        discovery::v1::EndpointSlice,
    },
    apimachinery::pkg::apis::meta::v1::Condition,
};
use kinds::{ip_family, requested_addresses};
use model::{Key, Object, Problem, Timestamp, fnv1a};
use state::{Change, DesiredObject, View};

use super::{endpoint_slice, gateway_address, reserved, reserved::SSH, slices::SERVICE_LABEL};

const NAME: &str = "service-controller";
/// The condition with the reason why a Service has no address.
const READY: &str = "LoadBalancerReady";
/// The condition of a Service that has a different address from the one it requested.
const REQUESTED: &str = "LoadBalancerIPAssigned";
/// Kubernetes' label for nodes that accept no traffic from outside.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// Assigns the addresses of every Service of type LoadBalancer.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    let concerned = |(_, service): &(&Object, &Service)| concerns(service);
    view.list::<Service>(None).filter(concerned).map(|(o, _)| o.key().clone()).collect()
}

/// A change of one Service or node can free a port or an address for other Services.
fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let versions = || [&change.old, &change.new].into_iter().flatten();
    if change.key.is::<Service>() {
        let has_node_port = |service: &Service| {
            let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
            ports.any(|port| port.node_port.is_some())
        };
        let mut services = versions().filter_map(Object::view::<Service>);
        let ours = services.any(|service| concerns(service) || has_node_port(service));
        return if ours { all(view) } else { BTreeSet::new() };
    }
    if gateway_address::is_moved_by(change) || reserved::changes_hosts(change) {
        return all(view);
    }
    if change.key.is::<Node>() {
        let seen = |o: &Option<Object>| o.as_ref().and_then(|o| Site::of(o.view()?));
        return if seen(&change.old) == seen(&change.new) { BTreeSet::new() } else { all(view) };
    }
    if change.key.is::<EndpointSlice>() {
        let of = versions().filter_map(|o| o.meta().labels.as_ref()?.get(SERVICE_LABEL).cloned());
        let keys = of.map(|name| Key::of::<Service>(&change.key.namespace, &name));
        let local = |key: &Key| {
            let service = view.object(key).and_then(Object::view::<Service>);
            service.is_some_and(|s| is_ours(s) && is_local(s))
        };
        return keys.filter(local).collect();
    }
    BTreeSet::new()
}

/// Whether a Service has or requests load balancer addresses.
fn concerns(service: &Service) -> bool {
    is_balanced(service) || !addresses(service).is_empty()
}

fn is_balanced(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer"))
}

/// Whether this controller assigns the addresses, rather than another controller.
fn is_ours(service: &Service) -> bool {
    let class = service.spec.as_ref().and_then(|spec| spec.load_balancer_class.as_deref());
    is_balanced(service) && class.is_none()
}

fn is_local(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"))
}

/// The addresses that a Service has.
fn addresses(service: &Service) -> BTreeSet<IpAddr> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = balancer.iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    ingress.filter_map(|ingress| ingress.ip.as_deref()?.parse().ok()).collect()
}

/// The ports of a Service, each with its protocol.
fn ports(spec: &ServiceSpec) -> impl Iterator<Item = (i32, String)> + '_ {
    let protocol = |protocol: &Option<String>| protocol.clone().unwrap_or_else(|| "TCP".to_owned());
    spec.ports.iter().flatten().map(move |port| (port.port, protocol(&port.protocol)))
}

/// A node that may receive the traffic of Services.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Site {
    name: String,
    /// At least one.
    addresses: Vec<IpAddr>,
    ready: bool,
    /// The port of the node's agent.
    agent: Option<i32>,
}

impl Site {
    fn of(node: &Node) -> Option<Self> {
        let status = node.status.as_ref()?;
        if node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(EXCLUDED)) {
            return None;
        }
        let internal =
            status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP");
        let addresses: Vec<IpAddr> = internal.filter_map(|a| a.address.parse().ok()).collect();
        let agent = status.daemon_endpoints.as_ref().and_then(|e| e.kubelet_endpoint.as_ref());

        (!addresses.is_empty()).then_some(())?;
        Some(Self {
            name: node.metadata.name.clone()?,
            addresses,
            ready: kinds::node_fault::forwards_traffic(node),
            agent: agent.map(|endpoint| endpoint.port),
        })
    }
}

fn sites(view: &View) -> Vec<Site> {
    view.agent_nodes().filter_map(|(_, node)| Site::of(node)).collect()
}

/// The reason why a Service gets no address.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Refusal {
    reason: &'static str,
    message: String,
}

/// The holders of ports, by address, port and protocol; the address `None` means all nodes.
#[derive(Default)]
struct PortAllocations {
    taken: BTreeMap<(Option<IpAddr>, i32, String), String>,
    /// The addresses of the pool that Services have.
    used: BTreeSet<IpAddr>,
    /// The addresses of the pool that Gateways have, with all their ports.
    gateways: BTreeMap<IpAddr, String>,
}

impl PortAllocations {
    /// Reserves the ports of agents, the API and SSH on the nodes.
    fn new(sites: &[Site], servers: &[std::net::SocketAddr]) -> Self {
        let mut books = Self::default();
        let agents = sites.iter().filter_map(|site| site.agent).map(|port| (port, "the agent"));
        let api = servers.iter().map(|server| (i32::from(server.port()), "the API"));
        for (port, who) in agents.chain(api).chain([(SSH, "the host's SSH server")]) {
            books.taken.insert((None, port, "TCP".to_owned()), who.to_owned());
        }
        books
    }

    /// Takes all ports of a Service at an address, or none.
    fn take(
        &mut self,
        key: &Key,
        spec: &ServiceSpec,
        address: Option<IpAddr>,
    ) -> Result<(), Refusal> {
        let place = address.map_or("the nodes".to_owned(), |ip| ip.to_string());
        for (port, protocol) in ports(spec) {
            let gateway = address.and_then(|address| self.gateways.get(&address));
            if let Some(holder) = gateway.or(self.taken.get(&(address, port, protocol.clone()))) {
                let message = format!("port {port}/{protocol} on {place} is in use by {holder}");
                return Err(Refusal { reason: "PortTaken", message });
            }
        }
        for (port, protocol) in ports(spec) {
            self.taken.insert((address, port, protocol), key.to_string());
        }
        self.used.extend(address);
        Ok(())
    }

    /// An address from the pool: the one that the Service requests or has, or a free one. The
    /// Service's name determines where the search starts, so that a recreated cluster has the same
    /// addresses.
    fn take_from_pool(
        &mut self,
        key: &Key,
        service: &Service,
        spec: &ServiceSpec,
        pool: &Pool,
    ) -> Result<IpAddr, Refusal> {
        let wanted = spec.load_balancer_ip.as_deref().filter(|ip| !ip.is_empty());
        // An annotation may be meant for another cluster, so one outside the pool is ignored.
        let wanted = wanted.or_else(|| requested_of_pool(service, pool));
        let address = match wanted {
            Some(text) => {
                let known = text.parse().ok().filter(|ip| pool.contains(*ip));
                known.map(IpAddr::V4).ok_or_else(|| Refusal {
                    reason: "AddressNotInPool",
                    message: format!("{text} is not in the cluster's address pool"),
                })?
            }
            None => {
                let is_kept =
                    |ip: &IpAddr| matches!(ip, IpAddr::V4(address) if pool.contains(*address));
                let kept = addresses(service).into_iter().filter(is_kept);
                let start = fnv1a(key.to_path().as_bytes());
                let all = kept.chain(pool.from(start).map(IpAddr::V4));
                let mut free =
                    all.filter(|ip| !self.used.contains(ip) && !self.gateways.contains_key(ip));
                free.next().ok_or_else(|| Refusal {
                    reason: "PoolExhausted",
                    message: "all addresses in the cluster's pool are in use".to_owned(),
                })?
            }
        };
        self.take(key, spec, Some(address)).map(|()| address)
    }
}

/// The addresses of each Service, or the reason why it has none. All Services are reconciled
/// together, because each port has one holder.
fn assigned_addresses(
    view: &View,
    inputs: &Inputs<'_>,
) -> BTreeMap<Key, Result<BTreeSet<IpAddr>, Refusal>> {
    let sites = sites(view);
    let mut books = PortAllocations::new(&sites, inputs.servers);
    let gateways = gateway_address::holders(view).into_iter();
    books.gateways = gateways.map(|(address, key)| (address, key.to_string())).collect();
    let ours = view.list::<Service>(None).filter(|(o, s)| is_ours(s) && !o.is_terminating());
    let mut ours: Vec<(&Object, &Service)> = ours.collect();
    let age = |object: &Object| object.meta().creation_timestamp.as_ref().map(Timestamp::from);
    // A Service that requests a different address comes after the one that has that address.
    let moves = |service: &Service| {
        let wanted = requested_of_pool(service, inputs.pool).and_then(|text| text.parse().ok());
        let own = addresses(service);
        !own.is_empty() && wanted.is_some_and(|ip| !own.contains(&ip))
    };
    ours.sort_by_cached_key(|(o, s)| (addresses(s).is_empty(), moves(s), age(o), o.key().clone()));
    let give = |(object, service): (&Object, &Service)| {
        let (key, spec) = (object.key(), service.spec.clone().unwrap_or_default());
        let found = if inputs.pool.is_empty() {
            let of_nodes = of_nodes(view, key, service, &sites);
            let of_nodes = of_nodes.and_then(|all| check_reserved(view, key, &spec).map(|()| all));
            of_nodes.and_then(|all| books.take(key, &spec, None).map(|()| all))
        } else {
            books.take_from_pool(key, service, &spec, inputs.pool).map(|ip| [ip].into())
        };
        (key.clone(), found)
    };
    ours.into_iter().map(give).collect()
}

/// The addresses that no Gateway may have: those of nodes, and those that Services have or get in
/// the same round.
pub(super) fn taken_addresses(view: &View, inputs: &Inputs<'_>) -> BTreeSet<IpAddr> {
    let planned = assigned_addresses(view, inputs).into_values().flatten().flatten();
    let present = view.list::<Service>(None).flat_map(|(_, service)| addresses(service));
    planned.chain(present).chain(sites(view).into_iter().flat_map(|site| site.addresses)).collect()
}

/// The first address requested by a Service that is in the pool.
fn requested_of_pool<'a>(service: &'a Service, pool: &Pool) -> Option<&'a str> {
    let mut all = requested_addresses(service).into_iter();
    all.find(|text| text.parse().is_ok_and(|ip| pool.contains(ip)))
}

/// The reason why a Service has none of the addresses that it requests.
fn unmet_request(service: &Service, assigned: &BTreeSet<IpAddr>) -> Option<Refusal> {
    let requested = requested_addresses(service);
    let is_met = requested.iter().any(|text| text.parse().is_ok_and(|ip| assigned.contains(&ip)));
    let first = requested.first().filter(|_| !is_met)?;
    let message = format!(
        "{first:.64} is not in the servers' loadBalancer.pool, so the Service was assigned a different address"
    );
    Some(Refusal { reason: "AddressNotInPool", message })
}

fn check_reserved(view: &View, key: &Key, spec: &ServiceSpec) -> Result<(), Refusal> {
    for (port, protocol) in ports(spec) {
        if let Some(holder) = reserved::holder(view, &key.namespace, port) {
            let message = format!("port {port}/{protocol} on the nodes is in use by {holder}");
            return Err(Refusal { reason: "PortTaken", message });
        }
    }
    Ok(())
}

/// The addresses of the ready nodes in the families of the Service; for a Service with
/// `externalTrafficPolicy: Local`, of the ready nodes with its pods. While no node is ready, a
/// Service keeps its addresses.
fn of_nodes(
    view: &View,
    key: &Key,
    service: &Service,
    sites: &[Site],
) -> Result<BTreeSet<IpAddr>, Refusal> {
    let families = service.spec.as_ref().map(endpoint_slice::families).unwrap_or_default();
    let is_served = |ip: &IpAddr| families.contains(&ip_family(*ip));
    let of = |site: &&&Site| -> Vec<IpAddr> {
        site.addresses.iter().copied().filter(is_served).collect()
    };
    let ready: Vec<&Site> = sites.iter().filter(|site| site.ready).collect();
    let with_pods: BTreeSet<String> =
        if is_local(service) { nodes_with_pods(view, key) } else { BTreeSet::new() };
    let chosen = ready.iter().filter(|site| with_pods.contains(&site.name));
    let chosen: BTreeSet<IpAddr> = chosen.flat_map(|site| of(&site)).collect();
    let all = ready.iter().flat_map(|site| of(&site)).collect();
    let found = if chosen.is_empty() { all } else { chosen };
    let found = if found.is_empty() { addresses(service) } else { found };
    if found.is_empty() {
        let message = "no node is ready to receive traffic".to_owned();
        return Err(Refusal { reason: "NoReadyNode", message });
    }
    Ok(found)
}

fn nodes_with_pods(view: &View, key: &Key) -> BTreeSet<String> {
    let slices = view.list::<EndpointSlice>(Some(&key.namespace)).filter(|(object, _)| {
        let of = object.meta().labels.as_ref().and_then(|labels| labels.get(SERVICE_LABEL));
        of.is_some_and(|name| key.name == name.as_str())
    });
    let endpoints = slices.flat_map(|(_, slice)| slice.endpoints.iter().flatten());
    let ready = endpoints.filter(|e| e.conditions.as_ref().and_then(|c| c.ready) != Some(false));
    ready.filter_map(|endpoint| endpoint.node_name.clone()).collect()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key).filter(|object| !object.is_terminating()) else {
        return ReconcileResult::default();
    };
    let Some(service) = object.view::<Service>() else { return ReconcileResult::default() };
    let mut batch = Batch::default();
    let mut status = service.status.clone().unwrap_or_default();
    let conditions = status.conditions.take().unwrap_or_default();
    let (earlier, mut conditions): (Vec<_>, Vec<_>) = conditions
        .into_iter()
        .partition(|condition| [READY, REQUESTED].contains(&&*condition.type_));
    if is_ours(service) {
        let refusal = match assigned_addresses(view, inputs).remove(key) {
            Some(Ok(all)) => {
                if addresses(service).is_empty() {
                    let message = "Ensured load balancer".to_owned();
                    batch.event(object, NAME, "EnsuredLoadBalancer", message);
                }
                let ingress = all.iter().map(ingress).collect();
                status.load_balancer.get_or_insert_default().ingress = Some(ingress);
                unmet_request(service, &all).map(|refusal| (REQUESTED, refusal))
            }
            Some(Err(refusal)) => {
                status.load_balancer.get_or_insert_default().ingress = None;
                Some((READY, refusal))
            }
            None => None,
        };
        if let Some((type_, Refusal { reason, message })) = refusal {
            if earlier.iter().all(|before| before.message != message) {
                batch.warning(object, NAME, reason, message.clone());
            }
            let new = Condition {
                type_: type_.to_owned(),
                status: "False".to_owned(),
                reason: reason.to_owned(),
                message,
                observed_generation: None,
                last_transition_time: inputs.now.to_time(),
            };
            conditions.push(condition::since(&earlier, new));
        }
        keep_health_port(view, object, service, &mut batch);
    } else if !is_balanced(service) {
        // The Service had another type before.
        status.load_balancer.get_or_insert_default().ingress = None;
    } else {
        // Another controller assigns the addresses.
        return ReconcileResult::default();
    }
    status.conditions = Some(conditions).filter(|all| !all.is_empty());
    if service.status.as_ref() != Some(&status) {
        batch.status(object, &status);
    }
    batch.into_result(None)
}

fn ingress(address: &IpAddr) -> LoadBalancerIngress {
    LoadBalancerIngress {
        ip: Some(address.to_string()),
        ip_mode: Some("VIP".to_owned()),
        ..LoadBalancerIngress::default()
    }
}

/// Gives a Service with `externalTrafficPolicy: Local` the port at which each node reports whether
/// it has pods of the Service, if it got none when it was stored.
fn keep_health_port(view: &View, object: &Object, service: &Service, batch: &mut Batch) {
    let Some(spec) = &service.spec else { return };
    let has = spec.health_check_node_port.is_some_and(|port| port != 0);
    if has || !is_local(service) {
        return;
    }
    if let Some(port) = view.free_health_port(object.key(), &[]) {
        let spec = ServiceSpec { health_check_node_port: Some(port.into()), ..spec.clone() };
        batch.update(object, &Service { spec: Some(spec), ..service.clone() });
    }
}

/// The problems of Services in a commit that would get no address, because another Service has a
/// port of the nodes that they want. In a cluster with a pool, every Service has its own address.
pub fn clashes(view: &View, wanted: &[DesiredObject], deletes: &[Key]) -> Vec<Problem> {
    let nodes: BTreeSet<IpAddr> = sites(view).into_iter().flat_map(|site| site.addresses).collect();
    let live: Vec<(&Object, &Service)> =
        view.list::<Service>(None).filter(|(_, service)| is_ours(service)).collect();
    if live.iter().any(|(_, service)| addresses(service).iter().any(|ip| !nodes.contains(ip))) {
        return Vec::new();
    }
    let of_commit = |key: &Key| wanted.iter().find(|desired| desired.object.key() == key);
    let stays = live.iter().filter(|(o, _)| !deletes.contains(o.key()));
    let stays = stays.filter(|(_, service)| !addresses(service).is_empty());
    let first: Vec<&Key> = stays.map(|(object, _)| object.key()).collect();
    let new = wanted.iter().map(|d| d.object.key()).filter(|key| !first.contains(key));
    let mut books = PortAllocations::new(&sites(view), &[]);
    let mut problems = Vec::new();
    for key in first.iter().copied().chain(new) {
        let desired = of_commit(key);
        let object = desired.map(|desired| &desired.object).or_else(|| view.object(key));
        let service = object.and_then(Object::view::<Service>).filter(|s| is_ours(s));
        let Some(spec) = service.and_then(|service| service.spec.as_ref()) else { continue };
        let (Err(refusal), Some(desired)) = (books.take(key, spec, None), desired) else {
            continue;
        };
        problems.push(Problem {
            file: desired.origin.file.clone(),
            line: desired.origin.line,
            field: "spec.ports".into(),
            message: format!(
                "{}: {key} will not get an address unless the cluster has an address pool",
                refusal.message
            ),
            reason: None,
        });
    }
    problems
}
