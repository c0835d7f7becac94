//! The Service proxy and the Ingress proxy, as the main loop controls and watches them.

use std::{
    collections::BTreeMap,
    fs,
    future::pending,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use agent_core::{
    network::{
        dns::{LISTEN_PORT, SearchPath},
        rules,
    },
    node_manager::{ConditionState, Event, NetworkRanges, PodRules, ProxyStatus},
    pod::files::node_resolv_conf,
};
use ingress::{Ingress, TlsWarnings};
use ingress_core::{INGRESS_CONDITION, Routes};
use model::{Objects, Revision, session::ToServer};
use tokio::sync::{mpsc, watch};

use crate::{
    clock,
    command::Netns,
    counters::Loads,
    network::{
        self, Network, dns, encryption,
        proxy::{self, Proxy, ProxyInput},
    },
    options::Options,
};

/// The file that lists the node's own resolvers.
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The file in which systemd-resolved lists its upstream resolvers.
const RESOLVED_CONF: &str = "/run/systemd/resolve/resolv.conf";

/// The proxies of a node.
pub(crate) struct NodeNetwork {
    options: Options,
    loads: Arc<Loads>,
    names: Arc<dns::Context>,
    /// The Service proxy; runs once the pod network exists.
    proxy: Option<Proxy>,
    /// The Ingress proxy; `None` when it is disabled.
    ingress: Option<Ingress>,
    /// The state of the Ingress ports in the last event.
    ports: ingress::Report,
    /// The events about TLS Secrets that the Ingress proxy cannot use.
    tls_warnings: TlsWarnings,
}

impl NodeNetwork {
    pub(crate) fn new(
        options: Options,
        ingress: Option<Ingress>,
        loads: Arc<Loads>,
        names: Arc<dns::Context>,
    ) -> Self {
        let (ports, tls_warnings) = Default::default();
        Self { options, loads, names, proxy: None, ingress, ports, tls_warnings }
    }

    /// Waits until the Service proxy's status differs from `known`, or the Ingress ports change.
    /// Cancel-safe.
    pub(super) async fn next_event(&mut self, known: &ProxyStatus) -> Event {
        let proxy = self.proxy.as_ref().map(Proxy::report);
        let ingress = self.ingress.as_ref().map(Ingress::report);
        tokio::select! {
            report = wait_for(proxy, |report| proxy_status(report) != *known) => {
                for change in &report.changes {
                    tracing::info!(event = "network", change, "updated the node network");
                }
                for problem in &report.problems {
                    tracing::warn!(
                        event = "network", problem,
                        "cannot fully configure the node network; Service traffic may be affected"
                    );
                }
                Event::Proxy { status: proxy_status(&report), repaired: report.repaired }
            }
            ports = wait_for(ingress, |ports| *ports != self.ports) => {
                self.ports = ports;
                Event::IngressPorts(ingress_condition(&self.ports))
            }
        }
    }

    /// The pod network with these ranges.
    pub(super) fn pod_network(&self, ranges: NetworkRanges) -> Network {
        let (bridge, node) = (self.options.bridge.clone(), self.options.address);
        Network { bridge, pods: ranges.pod_cidr, ipv6: ranges.ipv6, node }
    }

    /// Connects the Ingress proxy to a new pod network, and reads what the pods need from the host.
    pub(super) async fn attach(&self, ranges: NetworkRanges) -> Event {
        let (node, gateway) = (self.options.address, ranges.pod_range.gateway());
        let mut second_ip = None;
        if ranges.ipv6.is_some() && node.is_ipv4() {
            match network::ipv6_of_node(&Netns::own(), node).await {
                Ok(address) => second_ip = address.map(IpAddr::V6),
                Err(error) => tracing::warn!(event = "no IPv6 address of the node", %error),
            }
        }
        if let Some(ingress) = &self.ingress {
            let ipv4 = (ranges.cluster_cidr.into(), gateway.into());
            let ipv6 = ranges.ipv6.map(|all| (all.into(), all.embed(gateway).into()));
            ingress.call_pods_from([ipv4].into_iter().chain(ipv6).collect());
        }
        let resolv_conf = node_resolv_conf(
            fs::read_to_string(RESOLV_CONF).unwrap_or_default(),
            fs::read_to_string(RESOLVED_CONF).ok(),
        );
        Event::NetworkCreated { ranges, second_ip, resolv_conf }
    }

    pub(super) fn start_proxy(&mut self, ranges: NetworkRanges) {
        self.proxy = Some(Proxy::start(proxy::Config {
            facts: rules::Facts {
                mode: self.options.proxy,
                node: self.options.node.clone(),
                zone: None,
                pod_cidr: ranges.pod_cidr,
                cluster_cidr: ranges.cluster_cidr,
                node_port_addresses: Vec::new(),
                host_ports: Vec::new(),
                isolation: None,
                tunnel: None,
                encrypted: Vec::new(),
                name_servers: Default::default(),
            },
            netns: Netns::own(),
            network: self.pod_network(ranges),
            dns: SocketAddr::new(IpAddr::V4(ranges.pod_range.gateway()), LISTEN_PORT),
            domain: self.options.cluster_domain.clone(),
            resolv_conf: RESOLV_CONF.into(),
            resolvers: self.options.resolvers.clone(),
            tunnel: self.options.tunnel,
            encryption: encryption::Settings {
                is_required: self.options.encryption,
                keys: self.options.dir.join("encryption.json"),
                clock: clock::now,
            },
            loads: self.loads.clone(),
            names: self.names.clone(),
        }));
    }

    pub(super) fn program(&self, generation: Revision, objects: Objects, rules: PodRules) {
        let Some(proxy) = &self.proxy else { return };
        let PodRules { host_ports, isolation } = rules;
        proxy.desire(ProxyInput { generation, objects, host_ports, isolation, is_stopping: false });
    }

    pub(super) fn check(&self) {
        if let Some(proxy) = &self.proxy {
            proxy.look();
        }
    }

    pub(super) fn set_search_paths(&self, paths: BTreeMap<Ipv4Addr, SearchPath>) {
        self.names.set_search_paths(paths);
    }

    pub(super) fn sync_ingress(&mut self, objects: &Objects) {
        if let Some(ingress) = &self.ingress {
            ingress.set_routes(Routes::of(objects));
            self.tls_warnings.update(objects);
        }
    }

    /// Sends the events about unusable TLS Secrets that are due. Those that do not fit stay due.
    pub(super) fn send_tls_warnings(&mut self, reports: &mpsc::Sender<ToServer>) {
        let send = |events| reports.try_send(ToServer::Events(events)).is_ok();
        self.tls_warnings.report(clock::now(), send);
    }

    /// Hands the DNS queries of pods over to another node, and waits for the Ingress proxy to stop.
    pub(super) async fn stop(&mut self) {
        if let Some(proxy) = &self.proxy {
            proxy.hand_over_names().await;
        }
        if let Some(ingress) = self.ingress.take() {
            ingress.stopped().await;
        }
    }
}

/// The Node's condition about the Ingress ports.
pub(crate) fn ingress_condition(ports: &ingress::Report) -> ConditionState {
    let (is_true, reason, message) = ports.words();
    ConditionState { kind: INGRESS_CONDITION, is_true, reason, message }
}

fn proxy_status(report: &proxy::Report) -> ProxyStatus {
    ProxyStatus {
        programmed: report.programmed,
        repairs: report.repairs,
        rules_error: report.rules_error.clone(),
        reach: report.reach.clone(),
        keyring: report.keyring,
    }
}

/// Waits for a value that satisfies `is_new`; waits forever if there is no receiver or no sender.
async fn wait_for<T: Clone>(
    receiver: Option<watch::Receiver<T>>,
    is_new: impl FnMut(&T) -> bool,
) -> T {
    if let Some(mut receiver) = receiver
        && let Ok(value) = receiver.wait_for(is_new).await
    {
        return value.clone();
    }
    pending().await
}
