//! One node: its machine, its agent, and the agent's session with the leader.
//!
//! The agent's decisions are those of the real agent, [`NodeManager`] and [`Pods`]. This file
//! performs their effects on the simulated machine.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    time::Duration,
};

use agent_core::{
    DesiredState, MachineFacts, NodeFacts,
    fencing::{Fence, FenceRecord, LEASE, Poll},
    node_manager::{self, NodeConfig, NodeManager, ProxyStatus},
    pod::files::PodDns,
    pod_manager::{Effect, Event, Pods, Settings},
};
use k8s_openapi::api::core::v1::NodeSystemInfo;
use model::{
    Clocks, Labels, NodeName, Revision, Timestamp,
    fencing::{LeaseAck, Roster},
    session::{Hello, ToAgent, ToServer},
};

use super::{machine::Machine, world::START};

/// The first and the longest pause between two attempts to reach a server (as in the agent's
/// session).
const DIAL_PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// A node of the cluster.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) name: NodeName,
    pub(super) facts: MachineFacts,
    pub(super) labels: Labels,
    pub(super) machine: Machine,
    /// The process of the agent; `None` while it does not run.
    pub(super) agent: Option<Agent>,
    /// The agent's files with its lease and its roster.
    pub(super) record: FenceRecord,
    /// Whether the agent is of a release without witnesses.
    pub(super) is_old: bool,
    /// The agent's file with the desired state.
    pub(super) disk: DesiredState,
    /// Whether all packets between the node and the servers are dropped.
    pub(super) cut: bool,
    /// A number shared by the nodes that are cut off together, and still reach each other.
    pub(super) island: Option<u64>,
    /// Whether only the packets to the node are dropped.
    pub(super) deaf: bool,
    /// The servers from and to which all packets are dropped.
    pub(super) cut_from: BTreeSet<usize>,
    /// The extra delay of each message.
    pub(super) delay: Duration,
    /// The offset of the wall clock; negative if it is set back.
    pub(super) clock_ahead_ms: i64,
    /// The session and the time of the last message that arrives at each end.
    pub(super) last_arrival: BTreeMap<End, (u64, Timestamp)>,
    /// Whether the agent fails to resend its reports (a defect injected by a test).
    pub(super) is_silent: bool,
    /// The number of times that the agent was started.
    pub(super) epoch: u64,
}

/// An end of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Agent,
    Server,
}

/// A running agent.
#[derive(Debug)]
pub(super) struct Agent {
    pub(super) epoch: u64,
    pods: Pods,
    pub(super) fence: Fence,
    pub(super) manager: NodeManager,
    /// The generation that the Service proxy was last given.
    proxy_generation: Option<Revision>,
    /// The number of the open session.
    pub(super) session: Option<u64>,
    pub(super) pause: Duration,
    /// Whether the agent watches the container runtime.
    pub(super) watches: bool,
    /// The time of the next tick.
    pub(super) tick_at: Option<Timestamp>,
}

/// The effects that an agent requests after an event.
#[derive(Debug, Default)]
pub(super) struct AgentOutput {
    /// Effects on the machine.
    pub(super) effects: VecDeque<Effect>,
    /// Reports to the server, over the open session.
    pub(super) reports: Vec<ToServer>,
    /// Whether the desired state changed, so that the agent must write it to disk.
    pub(super) save: bool,
    /// The generation of the rules that the agent sets up.
    pub(super) programs: Option<Revision>,
    /// An invariant violation.
    pub(super) broken: Option<String>,
}

impl Node {
    /// A node with this CPU and memory, without an agent.
    pub(super) fn new(
        name: &str,
        ip: IpAddr,
        cpu_milli: i64,
        memory_bytes: i64,
        labels: Labels,
    ) -> Self {
        let facts = NodeFacts {
            name: NodeName::new(name),
            ip: ip.to_string(),
            second_ip: None,
            cpu_milli,
            memory_bytes,
        };
        let info = NodeSystemInfo {
            architecture: "amd64".to_owned(),
            operating_system: "linux".to_owned(),
            kubelet_version: "v1.37.1+mainstay.sim".to_owned(),
            ..NodeSystemInfo::default()
        };
        Self {
            name: NodeName::new(name),
            facts: MachineFacts { node: facts, disk_bytes: 100 << 30, info, port: 10250 },
            labels,
            machine: Machine::new(name),
            agent: None,
            record: FenceRecord::default(),
            is_old: false,
            island: None,
            disk: DesiredState::default(),
            cut: false,
            deaf: false,
            cut_from: BTreeSet::new(),
            last_arrival: BTreeMap::new(),
            is_silent: false,
            delay: Duration::ZERO,
            clock_ahead_ms: 0,
            epoch: 0,
        }
    }

    /// Starts the agent, which continues with the desired state on its disk.
    pub(super) fn start_agent(&mut self, now: Timestamp) -> AgentOutput {
        self.epoch += 1;
        let settings = Settings {
            node: self.facts.node.clone(),
            dns: PodDns::default(),
            range: None,
            awaits_policies: false,
        };
        let (pods, effects) = Pods::new(settings);
        if self.is_old {
            self.record.roster = None;
        }
        let uptime = self.clocks(now).uptime;
        let config = NodeConfig {
            facts: self.facts.clone(),
            version: "sim".to_owned(),
            labels: self.labels.clone(),
            servers: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            volumes: self.machine.storage.report(),
            why_unlimited: None,
            ingress: None,
        };
        self.agent = Some(Agent {
            fence: Fence::new(self.name.clone(), LEASE, self.record.clone(), uptime),
            epoch: self.epoch,
            pods,
            manager: NodeManager::new(config, now),
            proxy_generation: None,
            session: None,
            pause: DIAL_PAUSE.0,
            watches: false,
            tick_at: None,
        });
        let mut output = AgentOutput { effects: effects.into(), ..AgentOutput::default() };
        self.pass_lease(now, &mut output);
        if self.disk != DesiredState::default() {
            let cached = Box::new(self.disk.clone());
            self.dispatch(node_manager::Event::CacheLoaded(cached), now, &mut output);
        }
        output
    }

    /// The first message of a session.
    pub(super) fn hello(&self, now: Timestamp) -> Option<Hello> {
        Some(Hello { reads_leases: !self.is_old, ..self.agent.as_ref()?.manager.hello(now) })
    }

    /// Ends the session; returns the pause until the next attempt.
    pub(super) fn close(&mut self, now: Timestamp) -> Duration {
        let Some(agent) = &mut self.agent else { return DIAL_PAUSE.0 };
        agent.session = None;
        if agent.manager.is_connected() {
            agent.pause = DIAL_PAUSE.0;
        }
        let effects = agent.manager.apply(node_manager::Event::SessionClosed, now);
        assert!(effects.is_empty(), "closing a session produced effects: {effects:?}");
        let pause = agent.pause;
        agent.pause = (pause * 2).min(DIAL_PAUSE.1);
        pause
    }

    /// Processes a message of a server. The first one opens the session.
    pub(super) fn receive(&mut self, message: ToAgent, now: Timestamp) -> AgentOutput {
        let mut output = AgentOutput::default();
        if self.agent.as_ref().is_some_and(|agent| !agent.manager.is_connected()) {
            self.dispatch(node_manager::Event::SessionOpened, now, &mut output);
        }
        self.dispatch(node_manager::Event::Message(Box::new(message)), now, &mut output);
        self.flush(now, output)
    }

    /// Records that the Service proxy has programmed a generation.
    pub(super) fn programmed(&mut self, generation: Revision, now: Timestamp) -> AgentOutput {
        let mut output = AgentOutput::default();
        let status = ProxyStatus { programmed: Some(generation), ..ProxyStatus::default() };
        self.dispatch(
            node_manager::Event::Proxy { status, repaired: Vec::new() },
            now,
            &mut output,
        );
        self.flush(now, output)
    }

    /// Ends one turn of the agent's loop. A simulated session has no queue that could be full.
    fn flush(&mut self, now: Timestamp, mut output: AgentOutput) -> AgentOutput {
        self.dispatch(node_manager::Event::Flush { is_queue_empty: true }, now, &mut output);
        output
    }

    /// Applies an event to the node manager, then the results of its effects.
    fn dispatch(&mut self, event: node_manager::Event, now: Timestamp, output: &mut AgentOutput) {
        use node_manager::Event::{Flush, SessionOpened};
        let Some(agent) = &mut self.agent else { return };
        let drops_pods = self.is_silent && matches!(event, SessionOpened | Flush { .. });
        let mut results = Vec::new();
        for effect in agent.manager.apply(event, now) {
            if !(drops_pods && matches!(effect, node_manager::Effect::Send(ToServer::Pods(_)))) {
                results.extend(self.perform(effect, now, output));
            }
        }
        for result in results {
            self.dispatch(result, now, output);
        }
    }

    /// Performs an effect of the node manager; returns its result, if it has one.
    fn perform(
        &mut self,
        effect: node_manager::Effect,
        now: Timestamp,
        output: &mut AgentOutput,
    ) -> Option<node_manager::Event> {
        use node_manager::Effect as E;
        let agent = self.agent.as_mut()?;
        match effect {
            E::Send(report) => output.reports.push(report),
            E::SetCluster(cluster) => {
                agent.fence.set_cluster(&cluster);
                self.record.roster = agent.fence.roster().cloned();
            }
            E::RenewLease(at) => self.renew(at, None, now, output),
            E::AcceptLease(lease) => {
                self.renew(lease.heartbeat, lease.roster, now, output);
                let roster = self.record.roster.as_ref().map(|roster| roster.serial);
                let ack = LeaseAck { token: lease.token, roster };
                return Some(node_manager::Event::LeaseStored(ack));
            }
            E::Save { .. } => output.save = true,
            E::RejectUpdate(error) => {
                let text =
                    format!("{}: the current leader sent a stale update: {error}", self.name);
                output.broken = Some(text);
            }
            E::SyncVolumes(objects) => {
                self.machine.storage.follow(&objects, now);
                return Some(node_manager::Event::VolumesSynced(self.machine.storage.report()));
            }
            E::CreateNetwork(ranges) => {
                let (second_ip, resolv_conf) = (None, String::new());
                return Some(node_manager::Event::NetworkCreated {
                    ranges,
                    second_ip,
                    resolv_conf,
                });
            }
            E::StartProxy(_) => agent.proxy_generation = None,
            E::ConfigurePods(settings) => self.apply_into(Event::Settings(settings), now, output),
            E::SyncPods(objects) => self.apply_into(Event::Desired(objects), now, output),
            E::ProgramNetwork { generation, .. } => {
                if agent.proxy_generation.replace(generation) != Some(generation) {
                    output.programs = Some(generation);
                }
            }
            // Addresses of servers, certificates, DNS and packets of pods are not simulated, and
            // witnesses read the manager's own desired state.
            E::SetServers(_)
            | E::SetRoots(_)
            | E::PublishDesiredState
            | E::SyncIngress(_)
            | E::SetSearchPaths(_)
            | E::CheckNetwork => {}
        }
        None
    }

    /// Both clocks of the machine, when its wall clock shows `now`.
    fn clocks(&self, now: Timestamp) -> Clocks {
        Clocks { now, uptime: Timestamp(now.0 - self.clock_ahead_ms).since(START) }
    }

    /// Records the leader's response to a heartbeat.
    fn renew(
        &mut self,
        at: Timestamp,
        roster: Option<Roster>,
        now: Timestamp,
        output: &mut AgentOutput,
    ) {
        let clocks = self.clocks(now);
        if let Some(agent) = &mut self.agent {
            agent.fence.renew(at, roster, clocks);
        }
        self.pass_lease(now, output);
    }

    /// Records the responses of witnesses.
    pub(super) fn end_poll(&mut self, poll: Poll, now: Timestamp) -> AgentOutput {
        let (uptime, mut output) = (self.clocks(now).uptime, AgentOutput::default());
        if let Some(agent) = &mut self.agent {
            agent.fence.end_poll(poll, uptime);
        }
        self.pass_lease(now, &mut output);
        self.flush(now, output)
    }

    /// Stores the fence, and tells the pods when the lease began.
    fn pass_lease(&mut self, now: Timestamp, output: &mut AgentOutput) {
        let Some(Agent { fence, .. }) = &self.agent else { return };
        self.record = FenceRecord { renewal: fence.renewal(), roster: fence.roster().cloned() };
        if let Some(at) = fence.heard_at(self.clocks(now)) {
            self.apply_into(Event::Heard(at), now, output);
        }
    }

    /// Processes an event of the machine.
    pub(super) fn apply(&mut self, event: Event, now: Timestamp) -> AgentOutput {
        let mut output = AgentOutput::default();
        self.apply_into(event, now, &mut output);
        self.flush(now, output)
    }

    /// Applies an event to the pod manager, and passes its reports to the node manager.
    fn apply_into(&mut self, event: Event, now: Timestamp, output: &mut AgentOutput) {
        self.dispatch(node_manager::Event::Volumes(self.machine.storage.report()), now, output);
        let Some(agent) = &mut self.agent else { return };
        for effect in agent.pods.apply(event, now) {
            match effect {
                Effect::Report(pod) => {
                    self.dispatch(node_manager::Event::PodStatus(pod), now, output)
                }
                Effect::Tell(event) => {
                    self.dispatch(node_manager::Event::PodEvent(event), now, output)
                }
                other => output.effects.push_back(other),
            }
        }
    }

    /// The time at which the agent needs the next tick, in true time.
    pub(super) fn wake(&self) -> Option<Timestamp> {
        let agent = self.agent.as_ref()?;
        let pods = agent.pods.wake().map(|at| Timestamp(at.0.saturating_sub(self.clock_ahead_ms)));
        pods.into_iter()
            .chain(agent.fence.poll_at(agent.manager.desired()).map(|at| START + at))
            .min()
    }
}
