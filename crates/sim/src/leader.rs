//! The leader: its elections and proposals, its controller rounds, and its messages to agents.

use std::{collections::BTreeSet, time::Duration};

use kinds::{GitReference, GitSourceSpec};
use leader::{PlanRejection, ServerFacts, SessionWork};
use model::{NodeName, RequestId, Timestamp, session::ToAgent};
use rand::Rng;
use state::{ClusterConfig, Command, Draft, Entry, Outcome, View};

use super::{
    chat::Chat,
    defect::Defect,
    event::{Repeat, SimEvent},
    leadership::{FollowedSource, Leadership},
    log::NotLeader,
    world::World,
};

/// The time from a change to the round that it causes: as long as a proposal takes on three
/// machines.
const ROUND: Duration = Duration::from_millis(2);

/// The time from a change to the messages that tell agents about it.
const DISPATCH_DELAY: Duration = Duration::from_millis(1);

/// The longest time between two rounds (as in `server::leader_tasks::controller_manager`).
const SERVERS_EVERY: Duration = Duration::from_secs(10);

/// Maximum consecutive rounds without a pause: a controller that never stops planning is a bug.
const ROUNDS_MAX: u32 = 300;

/// With chaos, one in this many entries races with another.
const RACED_EVERY: u128 = 5;

/// The source that the cluster follows.
pub(super) fn source() -> GitSourceSpec {
    GitSourceSpec {
        url: "https://git.example.org/shop.git".to_owned(),
        reference: GitReference { branch: Some("main".to_owned()), ..GitReference::default() },
        ..GitSourceSpec::default()
    }
}

impl World {
    /// The source that the cluster follows, with this world's policy for failures.
    pub(super) fn source(&self) -> GitSourceSpec {
        let deadlines = self.deadlines.clone();
        let path = self.path.clone();
        GitSourceSpec { on_failure: self.on_failure, deadlines, path, ..source() }
    }

    /// The view of the leader.
    pub(super) fn view(&self) -> Option<View> {
        let leader = self.log.leader?;
        Some(self.log.servers[leader].state.view().clone())
    }

    /// Elects a leader, which starts its work.
    pub(super) fn lead(&mut self) {
        let pick = self.pick();
        let Some(server) = self.log.elect(pick) else { return };
        let term = self.log.term;
        let chat = self.chat.as_ref().map(Chat::hearer);
        let (config, clock) = (self.config.clone(), self.log.servers[server].clock.clone());
        self.leading = Some(Leadership::new(term, config, chat.as_ref(), self.clocks(), clock));
        if self.log.servers.len() > 1 || term > 1 {
            self.story.tell(self.now, "leader", &format!("server {}", server + 1));
        }
        self.set_up();
        self.changed();
        self.schedule_poll(Duration::ZERO);
    }

    /// Proposes the first entries of a new cluster.
    pub(super) fn set_up(&mut self) {
        let configured = self.view().is_some_and(|view| view.config().is_some());
        if !configured {
            let id = format!("sim-{}", self.clusters);
            let config = Command::Configure(ClusterConfig::with_id(&id));
            // When the leader stops during this proposal, the next leader repeats it.
            if self.propose(vec![config]).is_err() && self.log.can_write() {
                self.fail("a new cluster could not be set up".to_owned());
            }
        }
    }

    /// Sets the wall clocks of the servers ahead, or back by a negative time.
    pub(super) fn set_clock(&mut self, by_ms: i64) {
        let before = self.clocks();
        self.clock_ahead_ms += by_ms;
        let after = self.clocks();
        for server in self.log.servers.iter_mut().filter(|server| server.up) {
            server.clock.note(before);
            server.clock.note(after);
        }
        // The leader checks the list of servers at this interval.
        self.drive_by(self.now + SERVERS_EVERY);
    }

    /// The leader, with its View.
    pub(super) fn leads(&mut self) -> Option<(&mut Leadership, View)> {
        let view = self.view()?;
        Some((self.leading.as_mut()?, view))
    }

    /// A source that the leader follows.
    pub(super) fn followed(&mut self, source: &str) -> Option<&mut FollowedSource> {
        self.leading.as_mut()?.sources.get_mut(source)
    }

    /// Schedules the rounds that a change of State requires.
    pub(super) fn changed(&mut self) {
        let now = self.now;
        self.changed_at = now;
        self.schedule_source_work(ROUND);
        self.drive_by(now + ROUND);
        self.dispatch_by(now + DISPATCH_DELAY);
        self.export_in_time();
        for server in 0..self.log.servers.len() {
            if self.log.is_behind(server) {
                let after = self.latency(10);
                self.schedule(now + after, SimEvent::Follow { server });
            }
        }
    }

    /// Schedules messages to the agents.
    pub(super) fn dispatch_by(&mut self, at: Timestamp) {
        let Some(leading) = &mut self.leading else { return };
        let term = leading.term;
        if leading.tell_at.is_none_or(|before| at < before) {
            leading.tell_at = Some(at);
            self.schedule(at, SimEvent::Tell { term });
        }
    }

    fn drive_by(&mut self, at: Timestamp) {
        let Some(leading) = &mut self.leading else { return };
        let term = leading.term;
        if leading.drive_at.is_none_or(|before| at < before) {
            leading.drive_at = Some(at);
            self.schedule(at, SimEvent::Drive { term });
        }
    }

    /// Proposes commands in one entry if they fit, as `server::Store` does.
    pub(super) fn propose(&mut self, commands: Vec<Command>) -> Result<Vec<Outcome>, NotLeader> {
        if commands.len() > 1 && !leader::fit_in_entry(&commands) {
            return self.propose_split(commands);
        }
        self.propose_entry(commands)
    }

    /// Proposes commands in as many entries as they need.
    fn propose_split(&mut self, commands: Vec<Command>) -> Result<Vec<Outcome>, NotLeader> {
        let mut outcomes = Vec::new();
        for entry in leader::entries(commands) {
            outcomes.extend(self.propose_entry(entry)?);
        }
        Ok(outcomes)
    }

    /// Proposes commands in one entry, and retries if it is outdated. With chaos, some are merged
    /// against a View that is missing the last entry.
    fn propose_entry(&mut self, commands: Vec<Command>) -> Result<Vec<Outcome>, NotLeader> {
        let mut draft = Draft::new(commands);
        let mut may_race = self.chaos;
        loop {
            self.use_disks();
            self.view().ok_or(NotLeader)?;
            let id = RequestId(self.random_u128());
            let is_raced = std::mem::take(&mut may_race) && id.0.is_multiple_of(RACED_EVERY);
            let entry = self.log.entry(&draft, id, self.clocks().now, is_raced)?;
            let outcomes = self.append(entry)?;
            if draft.again(&outcomes).is_none() {
                return Ok(outcomes);
            }
            if !is_raced {
                self.fail(format!("an entry built from the latest View is outdated: {outcomes:?}"));
            }
        }
    }

    /// Proposes one entry. Also counts down `fuse`, which can stop the leader after any entry.
    fn append(&mut self, entry: Entry) -> Result<Vec<Outcome>, NotLeader> {
        let before = self.view().ok_or(NotLeader)?;
        let (slow, rng) = (self.chaos, &mut self.rng);
        let mut late = || slow && rng.random_ratio(1, 4);
        let outcomes = self.log.propose(&entry, &mut late).inspect_err(|_| self.examine_log())?;
        if let Some(after) = self.view() {
            self.observe(&before, &after);
        }
        if slow {
            self.repeat_some(Repeat { entry, outcomes: outcomes.clone(), cluster: self.clusters });
        }
        self.changed();
        self.examine_log();
        if let Some(fuse) = &mut self.fuse {
            *fuse = fuse.saturating_sub(1);
            if *fuse == 0 {
                self.fuse = None;
                if let Some(leader) = self.log.leader {
                    self.kill_server(leader);
                    return Err(NotLeader);
                }
            }
        }
        Ok(outcomes)
    }

    /// Proposes some entries a second time, as if the response was lost: immediately, or after
    /// others.
    fn repeat_some(&mut self, repeat: Repeat) {
        match self.rng.random_range(0..40) {
            0 | 1 => self.repeat(repeat),
            2 => {
                let after = self.latency(1000);
                self.schedule(self.now + after, SimEvent::Repeat(Box::new(repeat)));
            }
            _ => {}
        }
    }

    /// Proposes an entry again, which must change nothing.
    pub(super) fn repeat(&mut self, repeat: Repeat) {
        let Repeat { mut entry, outcomes, cluster } = repeat;
        if self.planted == Some(Defect::ForgottenRequest) {
            entry.id = RequestId(self.random_u128());
        }
        if cluster != self.clusters {
            return;
        }
        // Without a leader, the proposer would try once more.
        let Ok(again) = self.log.propose(&entry, || false) else { return };
        if again != outcomes {
            self.fail(format!("a retried entry returned {again:?} after {outcomes:?}"));
        }
        self.changed();
    }

    /// Proposes commands that State must not reject.
    pub(super) fn record(&mut self, commands: Vec<Command>) -> Result<(), String> {
        let outcomes = self.propose(commands).map_err(|_| "leadership lost".to_owned())?;
        let refused = outcomes.into_iter().find_map(|outcome| match outcome {
            Outcome::Refused(refusal) => Some(refusal.to_string()),
            Outcome::Done(_) => None,
        });
        refused.map_or(Ok(()), Err)
    }

    /// Runs a round of the controllers and proposes its commands.
    pub(super) fn drive(&mut self) {
        let (now, clocks, facts) = (self.now, self.clocks(), self.server_facts());
        let is_blind = self.planted == Some(Defect::UnseenOutage);
        let Some((leading, view)) = self.leads() else { return };
        if leading.drive_at.is_none_or(|at| at > now) {
            return;
        }
        leading.drive_at = None;
        let mut planned = leading.driver.next(&view, &leading.agents, facts, clocks);
        planned.retain(|proposal| !(is_blind && super::outages::is_unseen(&view, proposal)));
        let planned = leading.driver.fitting(&view, planned, clocks);
        if planned.is_empty() {
            self.rest(&view);
            return;
        }
        leading.rounds = if leading.round_at + ROUND * 4 >= now { leading.rounds + 1 } else { 1 };
        leading.round_at = now;
        if leading.rounds > ROUNDS_MAX {
            let who: BTreeSet<String> =
                planned.iter().map(|p| format!("{} {}", p.controller, p.key)).collect();
            self.fail(format!("planning does not converge: {who:?}"));
            return;
        }
        let outcomes =
            self.propose_split(planned.iter().flat_map(|p| p.commands.clone()).collect());
        let Some(leading) = &mut self.leading else { return };
        let Ok(outcomes) = outcomes else {
            leading.driver.failed(&planned, clocks.now);
            return self.drive_by(now + ROUND);
        };
        let refused = leading.driver.ended(&planned, &outcomes, clocks.now);
        let text = |refused: &PlanRejection<'_>| {
            let PlanRejection { proposal, refusal, .. } = refused;
            format!("{} of {}: {refusal}", proposal.controller, proposal.key)
        };
        self.refusals.extend(refused.iter().map(text));
        self.drive_by(now + ROUND);
    }

    /// The servers run on machines without agents.
    fn server_facts(&self) -> ServerFacts {
        let mut facts = ServerFacts { obey_rosters: !self.has_old_servers, ..Default::default() };
        if self.planted == Some(Defect::EarlyFence) {
            let silent = self.nodes.iter().filter(|(_, node)| node.cut);
            let never = |(name, _): (&NodeName, _)| (name.clone(), Timestamp(0));
            facts.last_contacts = silent.map(never).collect();
        }
        facts
    }

    /// Schedules the next round when the controllers have no more work for a View.
    fn rest(&mut self, view: &View) {
        let now = self.now;
        let Some(leading) = &mut self.leading else { return };
        leading.rounds = 0;
        let wake = leading.driver.wake_at();
        if leading.driver.rested(view, &mut leading.agents) {
            self.dispatch_by(now);
        }
        match wake {
            Some(at) if at <= self.clocks().now => {
                self.fail(format!("the driver would spin: {at:?} is due but produced no work"));
            }
            Some(at) => self.drive_by(self.time_of(at)),
            None => {}
        }
    }

    /// Does the work for the sessions of all agents.
    pub(super) fn dispatch_to_agents(&mut self) {
        let (now, clock) = (self.now, self.clocks().now);
        let Some((leading, view)) = self.leads() else { return };
        if leading.tell_at.is_none_or(|at| at > now) {
            return;
        }
        leading.tell_at = None;
        let (mut messages, mut proposals, mut proposers) = (Vec::new(), Vec::new(), Vec::new());
        for (node, (id, session)) in &mut leading.sessions {
            while let Some(work) = session.next(&view, &leading.agents, clock) {
                match work {
                    SessionWork::Propose(commands) => {
                        proposals.extend(commands);
                        proposers.push((node.clone(), *id));
                        break;
                    }
                    SessionWork::Judged { .. } => leading.agents.leave(node),
                    SessionWork::Assign(updates) => {
                        let updates = updates.into_iter().map(ToAgent::Desired);
                        messages.extend(updates.map(|update| (node.clone(), *id, update)));
                    }
                }
            }
        }
        let wake = leading.sessions.values().filter_map(|(_, session)| session.wake_at()).min();
        wake.into_iter().for_each(|at| self.dispatch_by(self.time_of(at)));
        for (node, session, message) in messages {
            self.send_to_agent(&node, session, message);
        }
        if !proposals.is_empty() && self.propose(proposals).is_err() {
            // The next session of each agent proposes the commands again.
            proposers.iter().for_each(|(node, session)| self.end_session(node, *session));
        }
        self.drive_for_agents();
    }

    /// Schedules a round when agents have reported other survivors.
    pub(super) fn drive_for_agents(&mut self) {
        if self.leading.as_ref().is_some_and(|l| l.driver.has_news(&l.agents)) {
            self.drive_by(self.now + ROUND);
        }
    }
}
