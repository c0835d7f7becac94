//! Decides which `externalIPs` of Services take effect.
//!
//! Any user who can write a Service can specify any address, and nodes would send its traffic to
//! that Service. An address is rejected where it would take traffic from the cluster or from
//! another namespace. The controller records the decision in a condition, from which the next
//! decision learns which Service holds an address. Agents receive each Service without its rejected
//! addresses ([`for_agents`]), so none is programmed even before the condition is written.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch, condition};
use k8s_openapi::{
    api::{
        core::v1::{Namespace, Node, Service},
        discovery::v1::EndpointSlice,
    },
    apimachinery::pkg::apis::meta::v1::Condition,
};
use kinds::{ALLOWED_EXTERNAL_IPS, Network};
use model::{Cidr, Key, Object, Timestamp};
use state::{Change, View};

use super::{gateway_address, reserved};

const NAME: &str = "external-ip-controller";
/// The condition with the addresses that take effect, and the reasons for the others.
const ACCEPTED: &str = "ExternalIPsAccepted";
/// Maximum address and port combinations of one Service; each one is a rule on every node.
const PAIRS_MAX: usize = 10_000;
/// Maximum reasons in one condition.
const REASONS_MAX: usize = 5;

/// Maintains the condition of every Service with `externalIPs`.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

/// A port with its protocol.
type Port<'a> = (i32, &'a str);

/// The decision about the `externalIPs` of one Service.
#[derive(Debug, Default)]
struct Verdict {
    /// The addresses that take effect, as the Service spells them.
    accepted: Vec<String>,
    /// The reason for each other address.
    reasons: Vec<String>,
}

fn external_ips(service: &Service) -> &[String] {
    service.spec.as_ref().and_then(|spec| spec.external_ips.as_deref()).unwrap_or_default()
}

fn ports(service: &Service) -> impl Iterator<Item = Port<'_>> {
    let all = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    all.map(|port| (port.port, port.protocol.as_deref().unwrap_or("TCP")))
}

fn address(text: &str) -> Option<IpAddr> {
    text.parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

fn balancer_addresses(service: &Service) -> impl Iterator<Item = IpAddr> {
    let balancer = service.status.iter().flat_map(|status| &status.load_balancer);
    let ingress = balancer.flat_map(|balancer| balancer.ingress.iter().flatten());
    ingress.filter_map(|ingress| address(ingress.ip.as_deref()?))
}

fn recorded(service: &Service) -> Option<&Condition> {
    service.status.as_ref()?.conditions.as_ref()?.iter().find(|c| c.type_ == ACCEPTED)
}

/// The addresses of a node, and the port of its agent.
fn machine(node: &Node) -> (Vec<IpAddr>, Option<i32>) {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let endpoints = node.status.as_ref().and_then(|status| status.daemon_endpoints.as_ref());
    let agent = endpoints.and_then(|all| all.kubelet_endpoint.as_ref()).map(|agent| agent.port);
    (addresses.filter_map(|entry| address(&entry.address)).collect(), agent)
}

fn api_slice() -> Key {
    Key::of::<EndpointSlice>("default", "kubernetes")
}

/// The holder of each address and port.
struct Holders<'a> {
    view: &'a View,
    /// The addresses of nodes and servers.
    machines: BTreeSet<IpAddr>,
    /// The TCP ports of the hosts' own processes.
    programs: BTreeMap<i32, &'static str>,
    /// The LoadBalancers at each address, with their ports.
    balancers: BTreeMap<IpAddr, Vec<(&'a Key, BTreeSet<Port<'a>>)>>,
    /// The Gateway that has each dedicated address.
    gateways: BTreeMap<IpAddr, &'a Key>,
    /// The Service that has each port of an external address.
    external: BTreeMap<(IpAddr, Port<'a>), &'a Key>,
}

impl<'a> Holders<'a> {
    fn of(view: &'a View) -> Self {
        let mut machines = BTreeSet::new();
        let mut programs = BTreeMap::from([(reserved::SSH, "the host's SSH server")]);
        for (addresses, agent) in view.list::<Node>(None).map(|(_, node)| machine(node)) {
            machines.extend(addresses);
            programs.extend(agent.map(|port| (port, "the agent")));
        }
        if let Some(api) = view.object(&api_slice()).and_then(Object::view::<EndpointSlice>) {
            let servers = api.endpoints.iter().flatten().flat_map(|server| &server.addresses);
            machines.extend(servers.filter_map(|text| address(text)));
            programs.extend(api.ports.iter().flatten().filter_map(|p| Some((p.port?, "the API"))));
        }
        let mut balancers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (object, service) in view.list::<Service>(None) {
            for ip in balancer_addresses(service) {
                balancers.entry(ip).or_default().push((object.key(), ports(service).collect()));
            }
        }
        Self {
            view,
            machines,
            programs,
            balancers,
            gateways: gateway_address::holders(view),
            external: BTreeMap::new(),
        }
    }

    /// Gives a Service the addresses and ports that its condition lists and that it still requests.
    fn keep(&mut self, key: &'a Key, service: &'a Service) {
        let message = recorded(service).and_then(|c| c.message.split(';').next());
        let held: BTreeSet<&str> = message.unwrap_or_default().split([' ', ',']).collect();
        let texts = external_ips(service).iter().filter(|text| held.contains(text.as_str()));
        for ip in texts.filter_map(|text| address(text)) {
            for port in ports(service).filter(|port| held.contains(port_text(*port).as_str())) {
                self.external.entry((ip, port)).or_insert(key);
            }
        }
    }

    /// Gives a Service each of its addresses at which all its ports are free.
    fn take(&mut self, key: &'a Key, service: &'a Service) -> Verdict {
        let mut verdict = Verdict::default();
        for text in external_ips(service) {
            let Some(ip) = address(text) else { continue };
            let of_namespace = || self.namespace_rejection(&key.namespace, ip);
            let of_ports = || ports(service).find_map(|port| self.port_rejection(key, ip, port));
            if let Some(reason) = self.address_rejection(ip).or_else(of_namespace).or_else(of_ports)
            {
                verdict.reasons.push(reason);
                continue;
            }
            for port in ports(service) {
                self.external.entry((ip, port)).or_insert(key);
            }
            verdict.accepted.push(text.clone());
        }
        verdict
    }

    /// The cluster cannot know all hosts that it depends on, such as its Git host, so an
    /// administrator lists the addresses that a namespace is allowed to use. An invalid entry
    /// allows nothing.
    fn namespace_rejection(&self, namespace: &str, ip: IpAddr) -> Option<String> {
        let object = self.view.object(&Key::of::<Namespace>("", namespace))?;
        let ranges = object.annotation(ALLOWED_EXTERNAL_IPS)?.split(',');
        let mut ranges = ranges.filter_map(|text| Network::parse(text.trim()));
        (!ranges.any(|range| range.contains(ip))).then(|| {
            format!("{ip} is not allowed by the Namespace's {ALLOWED_EXTERNAL_IPS} annotation")
        })
    }

    fn address_rejection(&self, ip: IpAddr) -> Option<String> {
        if ip.is_loopback() || ip.is_unspecified() {
            return Some(format!("{ip} is a loopback or unspecified address"));
        }
        if let Some(gateway) = self.gateways.get(&ip) {
            return Some(format!("{ip} is in use by {gateway}"));
        }
        let config = self.view.config()?;
        if self.view.holder_of_address(ip).is_some()
            || self.view.service_ranges().any(|range| range.contains(ip))
        {
            return Some(format!("{ip} is in the Service CIDR"));
        }
        let is_of_pods = match ip {
            IpAddr::V4(ip) => Cidr::around(config.pod_base, config.pod_prefix).contains(ip),
            IpAddr::V6(ip) => config.ipv6.is_some_and(|ranges| ranges.pods.contains(ip)),
        };
        is_of_pods.then(|| format!("{ip} is in the pod CIDR"))
    }

    /// Namespaces share the address of a machine port by port; the address of a LoadBalancer from a
    /// pool belongs to its namespace alone.
    fn port_rejection(&self, key: &Key, ip: IpAddr, port: Port<'a>) -> Option<String> {
        let is_machine = self.machines.contains(&ip);
        let is_foreign = |other: &Key| other.namespace != key.namespace;
        let program = self.programs.get(&port.0).filter(|_| port.1 == "TCP");
        let of_machine = program.map(|name| (*name).to_owned());
        let of_machine = of_machine.or_else(|| reserved::holder(self.view, &key.namespace, port.0));
        let mut balancers = self.balancers.get(&ip).into_iter().flatten();
        let balancer = balancers
            .find(|(other, own)| is_foreign(other) && (!is_machine || own.contains(&port)));
        let external = self.external.get(&(ip, port)).filter(|other| is_foreign(other));
        let service = balancer.map(|(other, _)| other).or(external).map(ToString::to_string);
        let holder = of_machine.filter(|_| is_machine).or(service)?;
        Some(format!("port {} on {ip} is in use by {holder}", port_text(port)))
    }
}

fn port_text(port: Port<'_>) -> String {
    format!("{}/{}", port.0, port.1)
}

/// The decision for every Service with `externalIPs`. A Service that has an address keeps it, and
/// the oldest waiting Service is next.
fn verdicts(view: &View) -> BTreeMap<&Key, Verdict> {
    let services = view.list::<Service>(None).filter(|(_, s)| !external_ips(s).is_empty());
    let fits = |(_, s): &(&Object, &Service)| external_ips(s).len() * ports(s).count() <= PAIRS_MAX;
    let (mut fitting, large): (Vec<_>, Vec<_>) = services.partition(fits);
    let refuse = || Verdict {
        accepted: vec![],
        reasons: vec![format!("the number of address and port combinations exceeds {PAIRS_MAX}")],
    };
    let mut all: BTreeMap<_, _> = large.iter().map(|(o, _)| (o.key(), refuse())).collect();
    if !fitting.is_empty() {
        fitting.sort_by_key(|(o, _)| o.meta().creation_timestamp.as_ref().map(Timestamp::from));
        let mut holders = Holders::of(view);
        fitting.iter().for_each(|(object, service)| holders.keep(object.key(), service));
        all.extend(fitting.iter().map(|(o, service)| (o.key(), holders.take(o.key(), service))));
    }
    all
}

impl Verdict {
    /// The message of the condition. [`Holders::keep`] reads the part before the first `;`.
    fn message(&self, service: &Service) -> String {
        let ports: Vec<String> = ports(service).map(port_text).collect();
        let accepted = match self.accepted.as_slice() {
            [] => "answers at none of its externalIPs".to_owned(),
            all => format!("answers at {} on {}", all.join(", "), ports.join(", ")),
        };
        let reasons = self.reasons.iter().take(REASONS_MAX).cloned();
        [accepted].into_iter().chain(reasons).collect::<Vec<_>>().join("; ")
    }
}

/// Removes the rejected addresses from the Services that are sent to an agent.
pub(crate) fn for_agents(view: &View, objects: &mut Vec<Object>) {
    let has_some = |o: &Object| o.view::<Service>().is_some_and(|s| !external_ips(s).is_empty());
    if !objects.iter().any(has_some) {
        return;
    }
    let verdicts = verdicts(view);
    objects.retain_mut(|object| {
        let verdict = verdicts.get(object.key()).filter(|verdict| !verdict.reasons.is_empty());
        let Some(verdict) = verdict else { return true };
        let mut value = object.value().clone();
        value["spec"]["externalIPs"] = verdict.accepted.clone().into();
        Object::from_value(&value).map(|reduced| *object = reduced).is_ok()
    });
}

/// One key stands for all Services, because they are decided together: a key for each would repeat
/// the whole decision for each Service of a commit.
fn all(_: &View) -> BTreeSet<Key> {
    BTreeSet::from([Key::of::<Service>("", "")])
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if gateway_address::is_moved_by(change) || change.key.is::<Namespace>() {
        return all(view);
    }
    let matters = if change.key.is::<Service>() {
        let versions = [&change.old, &change.new].into_iter().flatten();
        versions.filter_map(Object::view::<Service>).any(|service| {
            let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
            !external_ips(service).is_empty()
                || recorded(service).is_some()
                || balancer_addresses(service).next().is_some()
                || ports.any(|port| port.node_port.is_some())
        })
    } else if change.key.is::<Node>() {
        let of = |version: &Option<Object>| version.as_ref().and_then(Object::view).map(machine);
        of(&change.old) != of(&change.new)
    } else {
        change.key.is::<EndpointSlice>() && change.key == api_slice()
    };
    if matters { all(view) } else { BTreeSet::new() }
}

/// Updates the conditions that differ from the decision. Those that do not fit in one step are
/// updated in the next, which the written conditions trigger.
fn reconcile(view: &View, _: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let mut verdicts = verdicts(view);
    let mut batch = Batch::default();
    for (object, service) in view.list::<Service>(None) {
        if batch.is_full() {
            break;
        }
        record(&mut batch, object, service, verdicts.remove(object.key()), inputs.now);
    }
    batch.into_result(None)
}

fn record(
    batch: &mut Batch,
    object: &Object,
    service: &Service,
    verdict: Option<Verdict>,
    now: Timestamp,
) {
    let message = verdict.as_ref().map(|verdict| verdict.message(service));
    if message.as_ref() == recorded(service).map(|condition| &condition.message) {
        return;
    }
    let mut status = service.status.clone().unwrap_or_default();
    let mut conditions = status.conditions.take().unwrap_or_default();
    match verdict.zip(message) {
        Some((verdict, message)) => {
            let is_refused = !verdict.reasons.is_empty();
            let (state, reason) =
                if is_refused { ("False", "ExternalIPRefused") } else { ("True", "Accepted") };
            if is_refused {
                batch.warning(object, NAME, reason, message.clone());
            }
            let new = Condition {
                type_: ACCEPTED.to_owned(),
                status: state.to_owned(),
                reason: reason.to_owned(),
                message,
                observed_generation: None,
                last_transition_time: now.to_time(),
            };
            condition::set(&mut conditions, new);
        }
        None => conditions.retain(|condition| condition.type_ != ACCEPTED),
    }
    status.conditions = Some(conditions).filter(|all| !all.is_empty());
    batch.status(object, &status);
}
