//! Ports of pods on the node's own addresses (`hostPort`).

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{ContainerPort, Pod, PodStatus};
use kinds::networking::isolation::addresses_by;
use model::Cidr;

use super::{
    family::Family,
    frontend::{Front, Fronts, protocol},
    names::in_comment,
};

/// A port of a pod that is reachable on its node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    pub(super) port: u16,
    /// The iptables name of the protocol.
    pub(super) protocol: &'static str,
    /// The address of the node on which the port is open; `None` for all addresses of the family.
    pub(super) address: Option<IpAddr>,
    /// The address and port of the pod.
    pub(super) to: SocketAddr,
    /// `shop/web-1`
    pod: String,
}

/// The host ports of a pod, once for each of its addresses. A pod without an address has none, nor
/// does a terminated pod, because its address may have been reused. On the host network, the pod's
/// ports are the node's own and need no rules.
pub fn host_ports(pod: &Pod, status: &PodStatus) -> Vec<HostPort> {
    let Some(spec) = &pod.spec else { return vec![] };
    let meta = &pod.metadata;
    let [namespace, name] = [&meta.namespace, &meta.name].map(|n| n.as_deref().unwrap_or_default());
    let sidecars = spec.init_containers.iter().flatten();
    let sidecars = sidecars.filter(|c| c.restart_policy.as_deref() == Some("Always"));
    let ports = spec.containers.iter().chain(sidecars).flat_map(|c| c.ports.iter().flatten());
    let ports: Vec<&ContainerPort> = ports.collect();
    let at = |ip| {
        ports.iter().filter_map(move |port| HostPort::of(port, ip, format!("{namespace}/{name}")))
    };
    addresses_by(pod, status).into_iter().flat_map(at).collect()
}

impl HostPort {
    /// `None` if the port is open only on addresses of a different family than the pod's `ip`: an
    /// address can only be translated within its family.
    fn of(port: &ContainerPort, ip: IpAddr, pod: String) -> Option<Self> {
        let number = |port: i32| u16::try_from(port).ok().filter(|port| *port != 0);
        let host_ip = port.host_ip.as_deref().filter(|text| !text.is_empty());
        let address: Option<IpAddr> = host_ip.map(str::parse).transpose().ok()?;
        if address.is_some_and(|address| Family::of(address) != Family::of(ip)) {
            return None;
        }
        Some(Self {
            port: number(port.host_port?)?,
            protocol: protocol(port.protocol.as_deref())?,
            address: address.filter(|address| !address.is_unspecified()),
            to: SocketAddr::new(ip, number(port.container_port)?),
            pod,
        })
    }

    /// nat `KUBE-HOSTPORTS`. The client address is preserved, except for the loopback address: a
    /// pod would send the reply to itself.
    pub(super) fn rules(&self) -> Vec<String> {
        let Self { port, protocol, to, .. } = self;
        let on = self.address.map(|ip| format!("-d {} ", Cidr::single(ip))).unwrap_or_default();
        let matching = format!(
            "{on}-p {protocol} -m comment --comment \"{} host port\" -m {protocol} --dport {port}",
            in_comment(&self.pod)
        );
        let from_loopback =
            to.is_ipv4().then(|| format!("-s 127.0.0.0/8 {matching} -j KUBE-MARK-MASQ"));
        let rewrite = format!("{matching} -j DNAT --to-destination {to}");
        from_loopback.into_iter().chain([rewrite]).collect()
    }

    /// The address of the pod.
    pub(super) fn ip(&self) -> IpAddr {
        self.to.ip()
    }

    /// Records the front end and the endpoint of this port, if it has this protocol.
    pub(super) fn put_front(&self, protocol: &str, fronts: &mut Fronts) {
        if self.protocol == protocol {
            let front = Front { address: self.address, port: self.port };
            fronts.entry(front).or_default().insert(self.to);
        }
    }
}
