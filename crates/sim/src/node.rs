//! One node: its machine, its agent, and the agent's session with the leader.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    time::Duration,
};

use agent_core::{
    DesiredState, MachineFacts, NodeFacts,
    fencing::{Fence, FenceRecord, LEASE, Poll},
    network::ipam::PodRange,
    pod::files::PodDns,
    pod_manager::{Effect, Event, Pods, Settings},
};
use k8s_openapi::{
    api::core::v1::{Node as CoreNode, NodeStatus, NodeSystemInfo, Pod},
    apimachinery::pkg::apis::meta::v1::Time,
};
use model::{
    Clocks, Key, Labels, NodeName, Object, Revision, Timestamp,
    fencing::{LeaseAck, Roster},
    session::{Hello, ObservedPod, ToAgent, ToServer},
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
    /// The time that each message takes in addition.
    pub(super) delay: Duration,
    /// How far somebody has set the wall clock ahead; negative for back.
    pub(super) clock_ahead_ms: i64,
    /// The session and the time of the last message that arrives at each end.
    pub(super) last_arrival: BTreeMap<End, (u64, Timestamp)>,
    /// Whether the agent does not repeat its reports (a fault that a test has planted).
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
    pub(super) known: DesiredState,
    range: Option<PodRange>,
    latest: BTreeMap<String, ObservedPod>,
    /// The number of the open session.
    pub(super) session: Option<u64>,
    /// Whether the connected server has sent a message.
    open: bool,
    /// Whether the connected server has the report of the earlier cluster's survivors.
    brought: bool,
    pub(super) pause: Duration,
    /// Whether the agent watches the container runtime.
    pub(super) watches: bool,
    started: Timestamp,
    /// The folders of claims in the last report.
    folders: Vec<String>,
    /// The time of the next tick.
    pub(super) tick_at: Option<Timestamp>,
}

/// The effects that an agent requests after an event.
#[derive(Debug, Default)]
pub(super) struct Wants {
    /// Effects on the machine.
    pub(super) effects: VecDeque<Effect>,
    /// Reports to the server, over the open session.
    pub(super) reports: Vec<ToServer>,
    /// Whether the desired state changed, so that the agent must write it to disk.
    pub(super) save: bool,
    /// The generation of the rules that the agent sets up.
    pub(super) programs: Option<Revision>,
    /// A broken guarantee.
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
    pub(super) fn start_agent(&mut self, now: Timestamp) -> Wants {
        self.epoch += 1;
        let settings =
            Settings { node: self.facts.node.clone(), dns: PodDns::default(), range: None };
        let (pods, effects) = Pods::new(settings);
        if self.is_old {
            self.record.roster = None;
        }
        let uptime = self.clocks(now).uptime;
        self.agent = Some(Agent {
            fence: Fence::new(self.name.clone(), LEASE, self.record.clone(), uptime),
            epoch: self.epoch,
            pods,
            known: self.disk.clone(),
            range: None,
            latest: BTreeMap::new(),
            session: None,
            open: false,
            brought: false,
            pause: DIAL_PAUSE.0,
            watches: false,
            started: now,
            folders: self.machine.storage.report(),
            tick_at: None,
        });
        let mut wants = Wants { effects: effects.into(), ..Wants::default() };
        self.pass_lease(now, &mut wants);
        if self.disk != DesiredState::default() {
            self.act(now, &mut wants);
        }
        wants
    }

    /// The first message of a session.
    pub(super) fn hello(&self) -> Option<Hello> {
        let agent = self.agent.as_ref()?;
        let since = agent.started;
        let mut labels = self.labels.clone();
        labels.extend(self.facts.labels());
        Some(Hello {
            node: self.name.clone(),
            version: "sim".to_owned(),
            generation: agent.known.generation,
            cluster: agent.known.cluster().to_owned(),
            pod_range: self.pod_range().unwrap_or_default(),
            reads_leases: !self.is_old,
            labels,
            status: self.status(since),
        })
    }

    fn status(&self, since: Timestamp) -> Box<NodeStatus> {
        let Time(since) = since.to_time();
        Box::new(self.facts.status(Vec::new(), self.machine.storage.report(), since))
    }

    /// Reports the folders of claims on the machine, if they have changed.
    fn report_folders(&mut self, wants: &mut Wants) {
        let Some(agent) = &mut self.agent else { return };
        let folders = self.machine.storage.report();
        if agent.folders != folders {
            agent.folders = folders;
            let since = agent.started;
            wants.reports.push(ToServer::Node(self.status(since)));
        }
    }

    /// Ends the session; returns the pause until the next attempt.
    pub(super) fn close(&mut self) -> Duration {
        let Some(agent) = &mut self.agent else { return DIAL_PAUSE.0 };
        agent.session = None;
        if agent.open {
            agent.pause = DIAL_PAUSE.0;
        }
        (agent.open, agent.brought) = (false, false);
        agent.known.drop_coming();
        let pause = agent.pause;
        agent.pause = (pause * 2).min(DIAL_PAUSE.1);
        pause
    }

    /// Processes a message of a server.
    pub(super) fn hear(&mut self, message: ToAgent, now: Timestamp) -> Wants {
        let mut wants = Wants::default();
        let Some(agent) = &mut self.agent else { return wants };
        if !agent.open {
            agent.open = true;
            self.report_all(&mut wants);
        }
        let Some(agent) = &mut self.agent else { return wants };
        let was_elsewhere = agent.known.is_elsewhere();
        match message {
            ToAgent::Welcome(welcome) => {
                agent.fence.greet(&welcome.cluster);
                self.record.roster = agent.fence.roster().cloned();
                wants.save |= agent.known.greet(welcome);
            }
            ToAgent::Desired(desired) => match agent.known.take(desired) {
                Ok(true) => {
                    wants.save = true;
                    wants.programs = Some(agent.known.generation);
                    self.machine.storage.follow(&agent.known.objects, now);
                    self.act(now, &mut wants);
                    // Earlier reports about survivors concerned pods that the new cluster did not
                    // know.
                    if was_elsewhere {
                        self.report_all(&mut wants);
                    }
                }
                Ok(false) => {}
                Err(error) => {
                    let text =
                        format!("{}: a leader of now says something old: {error}", self.name);
                    wants.broken = Some(text);
                }
            },
            ToAgent::Heard(at) => self.renew(at, None, now, &mut wants),
            ToAgent::Lease(lease) => {
                self.renew(lease.heartbeat, lease.roster, now, &mut wants);
                let roster = self.record.roster.as_ref().map(|roster| roster.serial);
                wants.reports.push(ToServer::LeaseAck(LeaseAck { token: lease.token, roster }));
            }
            ToAgent::Goodbye(_) => {}
        }
        self.bring(&mut wants);
        wants
    }

    /// Both clocks of the machine, when its wall clock shows `now`.
    fn clocks(&self, now: Timestamp) -> Clocks {
        Clocks { now, uptime: Timestamp(now.0 - self.clock_ahead_ms).since(START) }
    }

    /// Notes the leader's answer to a heartbeat.
    fn renew(&mut self, at: Timestamp, roster: Option<Roster>, now: Timestamp, wants: &mut Wants) {
        let clocks = self.clocks(now);
        if let Some(agent) = &mut self.agent {
            agent.fence.hear(at, roster, clocks);
        }
        self.pass_lease(now, wants);
    }

    /// Notes the answers of witnesses.
    pub(super) fn end_poll(&mut self, poll: Poll, now: Timestamp) -> Wants {
        let (uptime, mut wants) = (self.clocks(now).uptime, Wants::default());
        if let Some(agent) = &mut self.agent {
            agent.fence.end_poll(poll, uptime);
        }
        self.pass_lease(now, &mut wants);
        wants
    }

    /// Stores the fence, and tells the pods when the lease began.
    fn pass_lease(&mut self, now: Timestamp, wants: &mut Wants) {
        let Some(Agent { fence, .. }) = &self.agent else { return };
        self.record = FenceRecord { renewal: fence.renewal(), roster: fence.roster().cloned() };
        if let Some(at) = fence.heard_at(self.clocks(now)) {
            self.apply_into(Event::Heard(at), now, wants);
        }
    }

    fn report_all(&self, wants: &mut Wants) {
        if self.is_silent {
            return;
        }
        let latest = self.agent.iter().flat_map(|agent| agent.latest.values());
        let pods: Vec<ObservedPod> = latest.cloned().collect();
        if !pods.is_empty() {
            wants.reports.push(ToServer::Pods(pods));
        }
    }

    /// Reports the survivors to a server of a new cluster, once the state of each pod is known.
    fn bring(&mut self, wants: &mut Wants) {
        let Some(agent) = self.agent.as_mut().filter(|a| a.open && !a.brought) else { return };
        if let Some(survivors) = agent.known.survivors(&agent.latest) {
            agent.brought = true;
            wants.reports.push(ToServer::Survivors(survivors));
        }
    }

    /// Passes the desired state to the pods.
    fn act(&mut self, now: Timestamp, wants: &mut Wants) {
        self.find_range(now, wants);
        let Some(agent) = &mut self.agent else { return };
        let objects = agent.known.with_static_pods(&[]);
        let uids: BTreeSet<&str> = objects.of_kind::<Pod>(None).map(Object::uid).collect();
        agent.latest.retain(|uid, seen| !seen.gone || uids.contains(uid.as_str()));
        let event = Event::Desired(objects);
        self.apply_into(event, now, wants);
    }

    fn pod_range(&self) -> Option<String> {
        let key = Key::of::<CoreNode>("", self.name.as_str());
        let known = &self.agent.as_ref()?.known;
        known.objects.get(&key)?.view::<CoreNode>()?.spec.as_ref()?.pod_cidr.clone()
    }

    fn find_range(&mut self, now: Timestamp, wants: &mut Wants) {
        let cidr = self.pod_range();
        let Some(agent) = &mut self.agent else { return };
        let range = cidr.and_then(|cidr| PodRange::parse(&cidr));
        if range.is_none() || agent.range == range {
            return;
        }
        agent.range = range;
        let dns = PodDns {
            nameserver: range.map(|r| IpAddr::V4(r.gateway())),
            domain: "cluster.local".to_owned(),
            host: String::new(),
        };
        let settings = Settings { node: self.facts.node.clone(), dns, range };
        self.apply_into(Event::Settings(Box::new(settings)), now, wants);
    }

    /// Processes an event of the machine.
    pub(super) fn apply(&mut self, event: Event, now: Timestamp) -> Wants {
        let mut wants = Wants::default();
        self.apply_into(event, now, &mut wants);
        wants
    }

    fn apply_into(&mut self, event: Event, now: Timestamp, wants: &mut Wants) {
        self.report_folders(wants);
        let Some(agent) = &mut self.agent else { return };
        for effect in agent.pods.apply(event, now) {
            match effect {
                Effect::Report(pod) => {
                    agent.latest.insert(pod.uid.clone(), pod.clone());
                    wants.reports.push(ToServer::Pods(vec![pod]));
                }
                Effect::Tell(event) => wants.reports.push(ToServer::Events(vec![event])),
                other => wants.effects.push_back(other),
            }
        }
        self.bring(wants);
    }

    /// The time at which the agent needs the next tick, by a clock that is right.
    pub(super) fn wake(&self) -> Option<Timestamp> {
        let agent = self.agent.as_ref()?;
        let pods = agent.pods.wake().map(|at| Timestamp(at.0.saturating_sub(self.clock_ahead_ms)));
        pods.into_iter().chain(agent.fence.poll_at(&agent.known).map(|at| START + at)).min()
    }
}

impl Agent {
    /// The session over which the agent sends reports. Without a session, reports are dropped, and
    /// sent again when one opens.
    pub(super) fn reporting(&self) -> Option<u64> {
        self.session.filter(|_| self.open)
    }
}
