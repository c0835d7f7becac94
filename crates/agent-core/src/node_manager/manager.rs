//! The state of an agent and its transitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::{IpAddr, Ipv4Addr},
};

use k8s_openapi::api::core::v1::{Node, NodeSpec, Pod};
use model::{
    Key, Labels, Object, Revision, Timestamp,
    session::{
        AssignmentUpdate, Hello, ObservedEvent, ObservedPod, STATIC_PODS, ToAgent, ToServer,
        Welcome,
    },
};

use super::{
    events::{Effect, Event},
    network::{NetworkRanges, PodRules, ProxyStatus, search_paths},
    status::{ConditionState, StatusInputs},
};
use crate::{
    DesiredState, MachineFacts,
    network::services::is_of_service,
    node_status::faults::NodeFault,
    pod::{files::PodDns, static_pod},
    pod_manager::Settings,
};

/// The initial configuration of an agent.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The facts of the machine.
    pub facts: MachineFacts,
    /// The version of mainstay.
    pub version: String,
    /// Labels of the node, in addition to the labels that every node has.
    pub labels: Labels,
    /// The configured servers, `host:port`.
    pub servers: Vec<String>,
    /// The domain of Service names.
    pub cluster_domain: String,
    /// The names of the PVC directories on the node.
    pub volumes: Vec<String>,
    /// Why PVC sizes are not enforced; `None` if they are.
    pub why_unlimited: Option<String>,
    /// The initial state of the Ingress ports; `None` without an Ingress proxy.
    pub ingress: Option<ConditionState>,
}

/// The state of the session with the leader.
#[derive(Debug, Default)]
struct SessionState {
    is_open: bool,
    /// Whether all reports must be sent again once the queue is empty.
    needs_resend: bool,
    /// Whether the connected server has been sent the survivors of the previous cluster.
    has_survivors: bool,
}

/// The state machine of an agent.
#[derive(Debug)]
pub struct NodeManager {
    version: String,
    labels: Labels,
    servers: Vec<String>,
    cluster_domain: String,
    session: SessionState,
    desired: DesiredState,
    status: StatusInputs,
    /// The last status of each pod, by uid.
    pods: BTreeMap<String, ObservedPod>,
    /// See [`Event::AttachedPods`].
    attached: BTreeSet<Ipv4Addr>,
    static_pods: Vec<Object>,
    /// Whether each mirror pod was last reported as gone, by uid.
    mirrors: BTreeMap<String, bool>,
    /// The ranges of the pod network; `None` until the network exists and the proxy runs.
    ranges: Option<NetworkRanges>,
    dns: PodDns,
    /// The rules that the proxy was last given.
    pod_rules: PodRules,
    /// The generation since which the node has had NetworkPolicies.
    policies_since: Option<Revision>,
    /// Whether the pods were last told to wait for the rules of the policies.
    awaits_policies: bool,
    /// The effects of the event that is being applied.
    effects: Vec<Effect>,
}

impl NodeManager {
    /// The state of an agent that starts now, without a session and without a desired state.
    pub fn new(config: NodeConfig, now: Timestamp) -> Self {
        let mut status = StatusInputs::new(config.facts, now);
        status.volumes = config.volumes;
        status.why_unlimited = config.why_unlimited;
        status.ingress = config.ingress.map(|state| (state, now));
        Self {
            version: config.version,
            labels: config.labels,
            servers: config.servers,
            cluster_domain: config.cluster_domain,
            session: SessionState::default(),
            desired: DesiredState::default(),
            status,
            pods: BTreeMap::new(),
            attached: BTreeSet::new(),
            static_pods: Vec::new(),
            mirrors: BTreeMap::new(),
            ranges: None,
            dns: PodDns::default(),
            pod_rules: PodRules::default(),
            policies_since: None,
            awaits_policies: false,
            effects: Vec::new(),
        }
    }

    /// Applies an event, and returns what the caller must do.
    pub fn apply(&mut self, event: Event, now: Timestamp) -> Vec<Effect> {
        match event {
            Event::CacheLoaded(desired) => self.restore(*desired),
            Event::SessionOpened => {
                self.session.is_open = true;
                self.report_all(now);
            }
            Event::SessionClosed => {
                (self.session.is_open, self.session.has_survivors) = (false, false);
                self.desired.discard_partial();
            }
            Event::Message(message) => self.handle_message(*message),
            Event::LeaseStored(ack) => self.send(ToServer::LeaseAck(ack)),
            Event::SendFailed(report) => match *report {
                ToServer::Survivors(_) => self.session.has_survivors = false,
                _ => self.session.needs_resend = true,
            },
            Event::Flush { is_queue_empty } => {
                if is_queue_empty && mem::take(&mut self.session.needs_resend) {
                    self.report_all(now);
                }
                self.report_survivors();
            }
            Event::PodStatus(pod) => self.update_pod(pod),
            Event::PodEvent(event) => self.send(ToServer::Events(vec![event])),
            Event::StaticPods(pods) => self.update_static_pods(pods),
            Event::Volumes(volumes) => self.update_volumes(volumes, now),
            Event::VolumesSynced(volumes) => {
                self.update_volumes(volumes, now);
                self.start_sync();
            }
            Event::NetworkCreated { ranges, second_ip, resolv_conf } => {
                self.use_network(ranges, second_ip, resolv_conf);
                self.finish_sync();
            }
            Event::NetworkFailed => self.finish_sync(),
            Event::Proxy { status, repaired } => self.update_proxy(status, &repaired, now),
            Event::ReplicationLogs(logs) => {
                self.status.logs = (!logs.is_empty()).then_some((logs, now));
                self.report_node(now);
            }
            Event::IngressPorts(state) => {
                self.status.ingress = Some((state, now));
                self.report_node(now);
            }
            Event::Images(images) => {
                if images != self.status.images {
                    self.status.images = images;
                    self.report_node(now);
                }
            }
            Event::Pressure(holding) => {
                self.status.set_pressure(&holding, now);
                self.report_node(now);
            }
            Event::HostChecked(fault, result) => self.update_faults(fault, result, now),
            Event::AttachedPods(attached) => {
                if mem::replace(&mut self.attached, attached) != self.attached {
                    self.report_all(now);
                }
            }
            Event::ShuttingDown => {
                self.status.is_shutting_down = true;
                self.report_node(now);
            }
        }
        mem::take(&mut self.effects)
    }

    /// The first message of the next session.
    pub fn hello(&self, now: Timestamp) -> Hello {
        let mut labels = self.labels.clone();
        labels.extend(self.status.facts.labels());
        // When its Node object was deleted, the node rejoins with the range that its pods use.
        let assigned = self.node_spec().and_then(|spec| spec.pod_cidr.clone());
        let pod_range = assigned.or_else(|| Some(self.ranges?.pod_range.to_string()));
        Hello {
            node: self.status.facts.node.name.clone(),
            version: self.version.clone(),
            generation: self.desired.generation,
            cluster: self.desired.cluster().to_owned(),
            pod_range: pod_range.unwrap_or_default(),
            reads_leases: true,
            labels,
            status: self.status.build(self.ranges.is_some(), now),
        }
    }

    /// The last complete desired state.
    pub fn desired(&self) -> &DesiredState {
        &self.desired
    }

    /// Whether a session is open.
    pub fn is_connected(&self) -> bool {
        self.session.is_open
    }

    /// Whether a session is open with the cluster that the desired state belongs to.
    pub fn is_connected_to_own_cluster(&self) -> bool {
        self.session.is_open && !self.desired.is_switching_cluster()
    }

    /// The last status of the Service proxy.
    pub fn proxy(&self) -> &ProxyStatus {
        &self.status.proxy
    }

    /// The last status of each pod that exists on the node.
    pub fn pods(&self) -> impl Iterator<Item = &ObservedPod> {
        self.pods.values().filter(|pod| !pod.gone)
    }

    fn node_key(&self) -> Key {
        Key::of::<Node>("", self.status.facts.node.name.as_str())
    }

    fn node_spec(&self) -> Option<&NodeSpec> {
        self.desired.objects.get(&self.node_key())?.view::<Node>()?.spec.as_ref()
    }
}

/// Updates of the desired state.
impl NodeManager {
    /// Continues with the stored state, so that pods and Services work without any server.
    fn restore(&mut self, desired: DesiredState) {
        let servers = desired.welcome.as_ref().map(|welcome| self.all_servers(welcome));
        self.effects.extend(servers.map(Effect::SetServers));
        self.desired = desired;
        self.start_sync();
    }

    /// The configured servers, followed by the cluster's other servers.
    fn all_servers(&self, welcome: &Welcome) -> Vec<String> {
        let others = welcome.servers.iter().filter(|server| !self.servers.contains(server));
        self.servers.iter().chain(others).cloned().collect()
    }

    fn handle_message(&mut self, message: ToAgent) {
        match message {
            ToAgent::Welcome(welcome) => self.handle_welcome(welcome),
            ToAgent::Desired(update) => self.handle_update(update),
            ToAgent::Heard(at) => self.effects.push(Effect::RenewLease(at)),
            ToAgent::Lease(lease) => self.effects.push(Effect::AcceptLease(lease)),
            ToAgent::Goodbye(_) => {}
        }
    }

    fn handle_welcome(&mut self, welcome: Welcome) {
        self.effects.push(Effect::SetServers(self.all_servers(&welcome)));
        if !welcome.roots.is_empty() {
            self.effects.push(Effect::SetRoots(welcome.roots.clone()));
        }
        self.effects.push(Effect::SetCluster(welcome.cluster.clone()));
        if self.desired.set_welcome(welcome) {
            self.effects.push(Effect::Save { only_services: false });
        }
    }

    fn handle_update(&mut self, update: AssignmentUpdate) {
        let (is_new_cluster, before) =
            (self.desired.is_switching_cluster(), self.desired.objects.clone());
        match self.desired.apply_update(update) {
            Ok(true) => {
                let only_services = self.desired.objects.changes_since(&before).all(is_of_service);
                self.effects.push(Effect::Save { only_services });
                // The sync continues with the result, because a pod may need a directory from the
                // trash.
                self.effects.push(Effect::SyncVolumes(self.desired.objects.clone()));
                // The new cluster did not know the pods of the earlier reports.
                self.session.needs_resend |= is_new_cluster;
            }
            Ok(false) => {}
            Err(error) => self.effects.push(Effect::RejectUpdate(error)),
        }
    }

    fn update_static_pods(&mut self, pods: Vec<Object>) {
        let has_changed = mem::replace(&mut self.static_pods, pods) != self.static_pods;
        // Before the first desired state from a server, a sync would remove all other pods.
        if has_changed && self.desired.generation != Revision::default() {
            self.start_sync();
        } else {
            self.report_static_pods();
        }
    }

    /// Applies the desired state to the node, after creating the pod network if its ranges are new.
    fn start_sync(&mut self) {
        self.effects.push(Effect::PublishDesiredState);
        let assigned = self.node_spec().zip(self.desired.welcome.as_ref());
        match assigned.and_then(|(spec, welcome)| NetworkRanges::of(spec, &welcome.cluster_cidr)) {
            Some(ranges) if self.ranges != Some(ranges) => {
                self.effects.push(Effect::CreateNetwork(ranges));
            }
            _ => self.finish_sync(),
        }
    }

    fn use_network(&mut self, ranges: NetworkRanges, second_ip: Option<IpAddr>, host: String) {
        self.ranges = Some(ranges);
        if ranges.ipv6.is_some() {
            self.status.facts.node.second_ip = second_ip;
        }
        let nameserver = Some(IpAddr::V4(ranges.pod_range.gateway()));
        self.dns = PodDns { nameserver, domain: self.cluster_domain.clone(), host };
        self.set_search_paths();
        // The new proxy has programmed nothing yet.
        self.status.proxy.programmed = None;
        self.awaits_policies = self.lacks_policy_rules();
        self.configure_pods();
        self.effects.push(Effect::StartProxy(ranges));
    }

    fn configure_pods(&mut self) {
        self.effects.push(Effect::ConfigurePods(Box::new(Settings {
            node: self.status.facts.node.clone(),
            dns: self.dns.clone(),
            range: self.ranges.map(|ranges| ranges.pod_range),
            awaits_policies: self.awaits_policies,
        })));
    }

    /// Whether the node has NetworkPolicies, and no rules for them yet. The rules reject any
    /// address without a known pod, so a pod that starts after them is isolated from its first
    /// packet.
    fn lacks_policy_rules(&self) -> bool {
        let (programmed, newest) = (self.status.proxy.programmed, self.desired.generation);
        self.policies_since.is_some_and(|since| {
            !programmed.is_some_and(|generation| (since..=newest).contains(&generation))
        })
    }

    /// Makes new pods wait for the rules of the policies, or lets them start.
    fn update_policy_wait(&mut self) {
        let awaits = self.lacks_policy_rules();
        if mem::replace(&mut self.awaits_policies, awaits) != awaits {
            self.configure_pods();
        }
    }

    fn finish_sync(&mut self) {
        let objects = self.desired.with_static_pods(&self.static_pods);
        let uids: BTreeSet<&str> = objects.of_kind::<Pod>(None).map(Object::uid).collect();
        self.pods.retain(|uid, pod| !pod.gone || uids.contains(uid.as_str()));
        // Before the rules: once these are reported as programmed, the servers conclude that
        // removed endpoints get no more requests.
        self.effects.push(Effect::SyncIngress(self.desired.objects.clone()));
        self.pod_rules = PodRules::of(&self.desired.objects, &self.pods);
        self.set_search_paths();
        // The generations of a new cluster start again.
        let newest = self.desired.generation;
        let since = self.policies_since.map_or(newest, |since| since.min(newest));
        self.policies_since = self.pod_rules.isolation.is_some().then_some(since);
        self.update_policy_wait();
        self.effects.push(Effect::SyncPods(objects));
        self.program_network();
        self.report_static_pods();
    }

    fn program_network(&mut self) {
        if self.ranges.is_some() {
            self.effects.push(Effect::ProgramNetwork {
                generation: self.desired.generation,
                objects: self.desired.objects.clone(),
                rules: self.pod_rules.clone(),
            });
        }
    }

    fn set_search_paths(&mut self) {
        let paths = search_paths(&self.desired.objects, &self.pods, &self.dns);
        self.effects.push(Effect::SetSearchPaths(paths));
    }
}

/// Changes on the node, and reports to the leader.
impl NodeManager {
    fn update_pod(&mut self, pod: ObservedPod) {
        let report = self.pod_report(&pod);
        self.pods.insert(pod.uid.clone(), pod);
        self.set_search_paths();
        let pod_rules = PodRules::of(&self.desired.objects, &self.pods);
        if pod_rules != self.pod_rules {
            self.pod_rules = pod_rules;
            self.program_network();
        }
        self.effects.push(Effect::CheckNetwork);
        if let Some(report) = report {
            self.send(ToServer::Pods(vec![report]));
        }
    }

    /// The proxy reports only changes, so its error is recorded again with every check.
    fn update_faults(&mut self, fault: NodeFault, result: Result<(), String>, now: Timestamp) {
        let rules = self.status.proxy.rules_error.as_ref();
        let rules = rules.map_or(Ok(()), |error| {
            Err(format!("the rules for Services cannot be loaded: {error}"))
        });
        let results = [(fault, result), (NodeFault::RulesNotProgrammed, rules)];
        if results
            .map(|(fault, result)| self.status.faults.record(fault, result, now))
            .contains(&true)
        {
            self.status.ready_since = now;
            self.report_all(now);
        }
    }

    fn update_volumes(&mut self, volumes: Vec<String>, now: Timestamp) {
        if volumes != self.status.volumes {
            self.status.volumes = volumes;
            self.report_node(now);
        }
    }

    fn update_proxy(&mut self, status: ProxyStatus, repaired: &[String], now: Timestamp) {
        let before = mem::replace(&mut self.status.proxy, status);
        if before == self.status.proxy {
            return;
        }
        self.update_policy_wait();
        if before.repairs != self.status.proxy.repairs {
            self.report_drift(repaired, now);
        }
        let has_new_reach = before.reach != self.status.proxy.reach;
        if has_new_reach {
            self.status.reach_since = now;
        }
        if has_new_reach || before.keyring != self.status.proxy.keyring {
            self.report_node(now);
        }
        self.report_programmed();
    }

    /// Sends a report if a session is open. The next session begins with all state anyway.
    fn send(&mut self, report: ToServer) {
        if self.session.is_open {
            self.effects.push(Effect::Send(report));
        }
    }

    fn report_all(&mut self, now: Timestamp) {
        // The hello has the status from before the dial, and a full queue may have dropped one.
        self.report_node(now);
        let pods: Vec<_> = self.pods.values().filter_map(|pod| self.pod_report(pod)).collect();
        if !pods.is_empty() {
            self.send(ToServer::Pods(pods));
        }
        self.report_programmed();
    }

    fn report_node(&mut self, now: Timestamp) {
        self.send(ToServer::Node(self.status.build(self.ranges.is_some(), now)));
    }

    /// The report of a pod. That of a static pod has the uid of its mirror pod, and is `None` while
    /// there is no mirror pod.
    fn pod_report(&self, pod: &ObservedPod) -> Option<ObservedPod> {
        let mut pod = pod.clone();
        self.status.faults.mark_stale(&mut pod.status, &self.attached);
        if self.static_pods.iter().any(|own| own.uid() == pod.uid) {
            static_pod::as_mirror(&pod, self.desired.objects.get(&pod.key))
        } else {
            Some(pod)
        }
    }

    /// Reports the static pods whose mirror pods are outdated, and the status of new mirror pods.
    fn report_static_pods(&mut self) {
        let pods = self.desired.objects.of_kind::<Pod>(None);
        if !static_pod::are_shown(&self.static_pods, pods)
            && self.desired.server_supports(STATIC_PODS)
        {
            self.send(ToServer::StaticPods(self.static_pods.clone()));
        }
        let observed = self.static_pods.iter().filter_map(|pod| self.pods.get(pod.uid()));
        let reports: Vec<_> = observed.filter_map(|pod| self.pod_report(pod)).collect();
        let mirrors = reports.iter().map(|pod| (pod.uid.clone(), pod.gone)).collect();
        if mirrors != self.mirrors {
            self.mirrors = mirrors;
            self.send(ToServer::Pods(reports));
        }
    }

    /// Reports repaired rules as an event of the Node.
    fn report_drift(&mut self, repaired: &[String], now: Timestamp) {
        let key = self.node_key();
        let uid = self.desired.objects.get(&key).map(|node| node.uid().to_owned());
        self.send(ToServer::Events(vec![ObservedEvent {
            regarding: key,
            uid: uid.unwrap_or_default(),
            warning: true,
            reason: "DriftCorrected".to_owned(),
            message: repaired.join("; "),
            at: now,
        }]));
    }

    /// Reports the programmed generation, unless it belongs to another cluster.
    fn report_programmed(&mut self) {
        if let Some(generation) = self.status.proxy.programmed
            && generation <= self.desired.generation
            && !self.desired.is_switching_cluster()
        {
            self.send(ToServer::Programmed(generation));
        }
    }

    /// Reports the surviving pods to a server of a new cluster, once each pod has been inspected.
    fn report_survivors(&mut self) {
        if self.session.is_open
            && !self.session.has_survivors
            && let Some(survivors) = self.desired.survivors(&self.pods)
        {
            self.session.has_survivors = true;
            self.send(ToServer::Survivors(survivors));
        }
    }
}
