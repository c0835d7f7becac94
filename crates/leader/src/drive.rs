//! The rounds of the controllers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use controllers::{
    Inputs, Pool, Proposal, Timing, WorkQueue,
    cluster::roster::Witnesses,
    survivors::{SettledView, Survivors},
};
use k8s_openapi::api::core::v1::Node;
use model::{ClockWatch, Clocks, GroupKind, NodeName, Timestamp};
use state::{Command, Outcome, Quota, Refusal, View};

use super::{agents::Agents, oversized::OversizedPlans};

/// The inputs of controllers that come from the configuration and the keys.
#[derive(Clone, Debug)]
pub struct DriverConfig {
    /// The configurable timeouts.
    pub timing: Timing,
    /// The addresses for Services of type LoadBalancer.
    pub pool: Pool,
    /// The PEM certificates with which pods verify the cluster's API.
    pub root_ca: String,
    /// The size of State at which workloads stop adding pods.
    pub quota: Quota,
}

impl Default for DriverConfig {
    fn default() -> Self {
        Self {
            timing: Timing::default(),
            pool: Pool::default(),
            root_ca: String::new(),
            quota: Quota::of_mebibytes(Quota::MEBIBYTES),
        }
    }
}

/// The servers as the leader sees them. They are not in State.
#[derive(Clone, Debug, Default)]
pub struct ServerFacts {
    /// The addresses of the reachable servers.
    pub addresses: Vec<SocketAddr>,
    /// The time of the last contact with each host that has a server and no agent.
    pub last_contacts: BTreeMap<NodeName, Timestamp>,
    /// Whether every server honors witness rosters ([`state::ROSTERS_SINCE`]).
    pub obey_rosters: bool,
}

/// Decides when the controllers run, and on which objects: after changes, at scheduled times, and
/// on all objects after a change that State does not show.
#[derive(Clone, Debug)]
pub struct Driver {
    config: Arc<DriverConfig>,
    work_queue: WorkQueue,
    /// The uptime when this server became the leader.
    start: Duration,
    addresses: Vec<SocketAddr>,
    survivors: Arc<Survivors>,
    clock: ClockWatch,
    oversized: OversizedPlans,
}

/// A controller command that State rejected.
#[derive(Clone, Copy, Debug)]
pub struct PlanRejection<'a> {
    /// The plan with the command.
    pub proposal: &'a Proposal,
    /// The command.
    pub command: &'a Command,
    /// The reason.
    pub refusal: &'a Refusal,
}

impl Driver {
    /// A driver for a new leader. `clock` has the steps that the server has seen before it led.
    pub fn new(config: Arc<DriverConfig>, clocks: Clocks, mut clock: ClockWatch) -> Self {
        clock.note(clocks);
        Self {
            config,
            work_queue: WorkQueue::default(),
            start: clocks.uptime,
            addresses: Vec::new(),
            survivors: Arc::default(),
            clock,
            oversized: OversizedPlans::default(),
        }
    }

    /// A copy of this driver that reconciles every object again.
    pub fn with_full_resync(&self) -> Self {
        Self { work_queue: WorkQueue::default(), ..self.clone() }
    }

    /// The plans that are due, each with commands; none while the controllers are idle. Before the
    /// next call they must pass [`fitting`](Self::fitting) and be proposed, and
    /// [`ended`](Self::ended) or [`failed`](Self::failed) must be called.
    pub fn next(
        &mut self,
        view: &View,
        agents: &Agents,
        servers: ServerFacts,
        clocks: Clocks,
    ) -> Vec<Proposal> {
        let was_set = self.clock.note(clocks);
        // No change of State shows which objects these affect.
        if self.has_news(agents) || self.addresses != servers.addresses || was_set {
            self.work_queue = WorkQueue::default();
        }
        self.addresses = servers.addresses;
        self.survivors.clone_from(agents.survivors());
        let (last_contacts, unheard) =
            self.last_contacts(view, agents, servers.last_contacts, clocks);
        let witnesses =
            Witnesses { contacts: agents.contacts().at(clocks), may_publish: servers.obey_rosters };
        let DriverConfig { timing, pool, root_ca, quota } = &*self.config;
        let inputs = Inputs {
            now: clocks.now,
            leads_since: clocks.time_at(self.start),
            steps: self.clock.steps(),
            last_contacts: &last_contacts,
            unheard: &unheard,
            witnesses: &witnesses,
            timing,
            free_bytes: quota.bytes.saturating_sub(view.bytes()),
            root_ca,
            servers: &self.addresses,
            survivors: &self.survivors,
            pool,
        };
        let mut planned = self.work_queue.round(view, &inputs);
        planned.retain(|proposal| !proposal.commands.is_empty());
        planned
    }

    /// The plans without the commands that no log entry can hold. The object of such a command gets
    /// a condition and an event instead, and is planned again some seconds later.
    pub fn fitting(
        &mut self,
        view: &View,
        mut planned: Vec<Proposal>,
        clocks: Clocks,
    ) -> Vec<Proposal> {
        self.oversized.expire(clocks.uptime);
        for proposal in &mut planned {
            if self.oversized.replace(view, proposal, clocks) {
                self.postpone(proposal, clocks.now);
            }
        }
        planned.retain(|proposal| !proposal.commands.is_empty());
        planned
    }

    /// The number of objects whose next step is too large for a log entry.
    pub fn oversized_objects(&self) -> usize {
        self.oversized.count()
    }

    /// The time of the last contact with each node. A node that has not contacted this leader yet
    /// is treated as last seen when the leader took over, so that it has the full timeout to
    /// connect; its name is in the second value.
    fn last_contacts(
        &self,
        view: &View,
        agents: &Agents,
        servers: BTreeMap<NodeName, Timestamp>,
        clocks: Clocks,
    ) -> (BTreeMap<NodeName, Timestamp>, BTreeSet<NodeName>) {
        let nodes = view.of_kind(&GroupKind::of::<Node>(), None);
        let start = clocks.time_at(self.start);
        let mut all: BTreeMap<NodeName, Timestamp> =
            nodes.map(|node| (NodeName::new(&node.key().name), start)).collect();
        let heard = agents.heard().filter(|(_, at)| *at > self.start);
        let heard = heard.map(|(node, at)| (node.clone(), clocks.time_at(at)));
        let heard: BTreeMap<NodeName, Timestamp> = heard.chain(servers).collect();
        let unheard = all.keys().filter(|node| !heard.contains_key(*node)).cloned().collect();
        all.extend(heard);
        (all, unheard)
    }

    /// Whether the survivors that agents report have changed.
    pub fn has_news(&self, agents: &Agents) -> bool {
        !Arc::ptr_eq(&self.survivors, agents.survivors())
    }

    /// Notes that the controllers have no more work for `view`. Returns whether sessions may wait
    /// for that.
    pub fn rested(&self, view: &View, agents: &mut Agents) -> bool {
        let is_awaited = !self.survivors.is_empty() && !self.has_news(agents);
        if is_awaited {
            agents.settle(SettledView::new(view, &self.survivors));
        }
        is_awaited
    }

    /// When to request the next plans if nothing changes first; `None` when no timer is pending.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.work_queue.wake_at()
    }

    /// Records the outcomes of the plans' commands, and returns the rejected commands.
    pub fn ended<'a>(
        &mut self,
        planned: &'a [Proposal],
        outcomes: &'a [Outcome],
        now: Timestamp,
    ) -> Vec<PlanRejection<'a>> {
        let commands = planned.iter().flat_map(|p| p.commands.iter().map(move |c| (p, c)));
        let refused = commands.zip(outcomes).filter_map(|((proposal, command), outcome)| {
            let Outcome::Refused(refusal) = outcome else { return None };
            Some(PlanRejection { proposal, command, refusal })
        });
        let refused: Vec<PlanRejection<'_>> = refused.collect();
        refused.iter().for_each(|refused| self.postpone(refused.proposal, now));
        refused
    }

    /// Records that the plans' commands could not be written to the Raft log.
    pub fn failed(&mut self, planned: &[Proposal], now: Timestamp) {
        planned.iter().for_each(|proposal| self.postpone(proposal, now));
    }

    /// Notes that a plan was not carried out: its object is planned again some seconds later, or
    /// when a change affects it.
    pub fn postpone(&mut self, proposal: &Proposal, now: Timestamp) {
        self.work_queue.refused(proposal, now);
    }
}
