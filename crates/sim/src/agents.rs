//! Agents and their machines: sessions with the leader, and the effects on a node.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use agent_core::{
    Step,
    pod::credentials::Credential,
    pod_manager::{Effect, Event},
    runtime::Error,
};
use leader::{Reply, Session};
use model::{
    ClockStep, Labels, NodeName, Timestamp,
    session::{ToAgent, ToServer},
};
use rand::Rng;

use super::{
    defect::Defect,
    event::SimEvent,
    machine::{Behaviour, Ending},
    node::{AgentOutput, End, Node},
    world::World,
};

/// An agent's heartbeat interval, and its longest wait for a message (as in `agent::session`).
const HEARTBEAT: Duration = Duration::from_secs(3);
const INACTIVITY_TIMEOUT: Duration = Duration::from_secs(12);

/// The delay until the node has programmed the rules of a new desired state, and until the agent
/// has saved it.
const PROGRAM: Duration = Duration::from_millis(100);
const SAVE: Duration = Duration::from_millis(200);

/// The fraction of delayed messages in random runs (one in this many), and the longest delay.
const LATE_ONE_IN: u32 = 50;
const LATE_MS_MAX: u64 = 3000;

/// How long a call takes when the runtime does not respond.
const CALL_MAX: Duration = Duration::from_secs(10);

impl World {
    pub(super) fn dial(&mut self, name: &NodeName, epoch: u64) {
        self.count += 1;
        let (id, uptime) = (self.count, self.clocks().uptime);
        let view = self.view().filter(|view| view.config().is_some());
        let (is_cut, clock) = (self.is_cut(name), self.clock_of(name));
        let Some(node) = self.nodes.get_mut(name) else { return };
        let (cut, hello) = (is_cut || node.deaf, node.hello(clock));
        let Some(agent) = node.agent.as_mut().filter(|a| a.epoch == epoch) else { return };
        if agent.session.is_some() {
            return;
        }
        let leading = self.leading.as_mut().filter(|_| !cut);
        let (Some(view), Some(mut hello), Some(leading)) = (view, hello, leading) else {
            let pause = node.close(clock);
            self.schedule(self.now + pause, SimEvent::Dial { node: name.clone(), epoch });
            return;
        };
        agent.session = Some(id);
        hello.reads_leases &= !self.has_old_servers;
        leading.agents.begin(name, uptime);
        leading.agents.greet(&hello);
        let session = Session::new(&hello, &view, self.config.timing.node_return_seconds);
        leading.sessions.insert(name.clone(), (id, session));
        if self.propose(leader::greeting(&view, hello)).is_err() {
            return self.end_session(name, id);
        }
        let welcome = leader::welcome(&view, vec!["192.0.2.1:6443".to_owned()]);
        self.send_to_agent(name, id, ToAgent::Welcome(welcome));
        let (node, session) = (name.clone(), id);
        self.schedule(self.now + HEARTBEAT, SimEvent::Beat { node, session });
    }

    /// Closes the agent's end of a session; the agent then dials again.
    pub(super) fn agent_closes(&mut self, name: &NodeName, session: u64) {
        let clock = self.clock_of(name);
        let Some(node) = self.nodes.get_mut(name) else { return };
        let Some(agent) = node.agent.as_ref().filter(|a| a.session == Some(session)) else {
            return;
        };
        let epoch = agent.epoch;
        let pause = node.close(clock);
        self.schedule(self.now + pause, SimEvent::Dial { node: name.clone(), epoch });
    }

    pub(super) fn beat(&mut self, name: &NodeName, session: u64) {
        let agent = self.nodes.get(name).and_then(|n| n.agent.as_ref());
        if agent.is_none_or(|a| a.session != Some(session)) {
            return;
        }
        self.send_to_server(name, session, ToServer::Heartbeat(self.clock_of(name)));
        let node = name.clone();
        self.schedule(self.now + HEARTBEAT, SimEvent::Beat { node, session });
    }

    /// The arrival time of a message. Some are delayed, and later messages of the session wait for
    /// them, because a session is a stream.
    fn arrival(&mut self, node: &NodeName, session: u64, end: End) -> Timestamp {
        let usual = if self.chaos { 2 + session % 29 } else { 2 };
        let is_late = self.chaos && self.rng.random_ratio(1, LATE_ONE_IN);
        let extra = if is_late { self.rng.random_range(0..LATE_MS_MAX) } else { 0 };
        let now = self.now;
        let Some(node) = self.nodes.get_mut(node) else { return now };
        let at = now + node.delay + Duration::from_millis(usual + extra);
        let last = node.last_arrival.entry(end).or_insert((session, at));
        *last = (session, if last.0 == session { at.max(last.1) } else { at });
        last.1
    }

    pub(super) fn send_to_agent(&mut self, node: &NodeName, session: u64, message: ToAgent) {
        let at = self.arrival(node, session, End::Agent);
        let (node, message) = (node.clone(), Box::new(message));
        self.schedule(at, SimEvent::ToAgent { node, session, message });
    }

    pub(super) fn send_to_server(&mut self, node: &NodeName, session: u64, message: ToServer) {
        let at = self.arrival(node, session, End::Server);
        let (node, message) = (node.clone(), Box::new(message));
        self.schedule(at, SimEvent::ToServer { node, session, message });
    }

    pub(super) fn deliver_to_agent(&mut self, name: &NodeName, session: u64, message: ToAgent) {
        let clock = self.clock_of(name);
        let (is_cut, takes_old) = (self.is_cut(name), self.planted == Some(Defect::OldSession));
        let Some(node) = self.nodes.get_mut(name) else { return };
        let listens = node.agent.as_ref().is_some_and(|a| a.session == Some(session) || takes_old);
        if is_cut || node.deaf || !listens {
            return;
        }
        let output = node.receive(message, clock);
        self.perform_output(name, output);
    }

    pub(super) fn deliver_to_server(&mut self, name: &NodeName, session: u64, message: ToServer) {
        let cut = self.is_cut(name);
        let (now, uptime) = (self.now, self.clocks().uptime);
        let Some((leading, view)) = self.leads() else { return };
        let known = leading.sessions.get(name).is_some_and(|(id, _)| *id == session);
        if cut || !known {
            return;
        }
        let replaced = leader::replaced_pods(&view, name, &message);
        if !replaced.is_empty() && self.propose(replaced).is_err() {
            return self.end_session(name, session);
        }
        let Some((leading, view)) = self.leads() else { return };
        let is_awaited = leading.agents.record_message(name, &message, uptime);
        let reply = leader::reply(&view, &leading.agents, name, message);
        if is_awaited {
            self.dispatch_by(now);
            self.drive_for_agents();
        }
        match reply {
            Reply::Nothing => {}
            Reply::Send(answer) => self.send_to_agent(name, session, answer),
            Reply::Propose(command) => {
                if self.propose(leader::split_report(command)).is_err() {
                    self.end_session(name, session);
                }
            }
            Reply::End(_) => self.end_session(name, session),
        }
    }

    /// Ends a session on the leader's side. In the next session, the agent resends what the log
    /// rejected.
    pub(super) fn end_session(&mut self, name: &NodeName, session: u64) {
        if let Some(leading) = &mut self.leading
            && leading.sessions.get(name).is_some_and(|(id, _)| *id == session)
        {
            leading.sessions.remove(name);
            leading.agents.end(name);
        }
        self.agent_closes(name, session);
    }

    // --- nodes ---

    /// Adds a node with its agent.
    pub(super) fn add_node(&mut self, name: &str, cpu_milli: i64, memory: i64, labels: Labels) {
        let number = u8::try_from(self.nodes.len() + 11).unwrap_or(u8::MAX);
        let ip = IpAddr::V4(Ipv4Addr::new(192, 0, 2, number));
        let mut node = Node::new(name, ip, cpu_milli, memory, labels);
        node.is_silent = self.planted == Some(Defect::SilentAgent);
        self.nodes.insert(NodeName::new(name), node);
        self.start_agent(&NodeName::new(name));
    }

    /// The wall clock of a node.
    pub(super) fn clock_of(&self, name: &NodeName) -> Timestamp {
        Timestamp(self.now.0 + self.nodes.get(name).map_or(0, |node| node.clock_ahead_ms))
    }

    /// Sets the wall clock of a node ahead, or back by a negative time.
    pub(super) fn set_clock_of(&mut self, name: &NodeName, by_ms: i64) {
        let from = self.clock_of(name);
        let Some(node) = self.nodes.get_mut(name) else { return };
        node.clock_ahead_ms += by_ms;
        let to = Timestamp(from.0 + by_ms);
        let output = node.apply(Event::ClockSet(ClockStep { from, to }), to);
        self.perform_output(name, output);
    }

    pub(super) fn start_agent(&mut self, name: &NodeName) {
        let clock = self.clock_of(name);
        let Some(node) = self.nodes.get_mut(name) else { return };
        if node.agent.is_some() || !node.machine.powered {
            return;
        }
        let output = node.start_agent(clock);
        let epoch = node.epoch;
        self.perform_output(name, output);
        let after = self.latency(5);
        self.schedule(self.now + after, SimEvent::Dial { node: name.clone(), epoch });
    }

    pub(super) fn kill_agent(&mut self, name: &NodeName) {
        if let Some(node) = self.nodes.get_mut(name) {
            node.agent = None;
        }
    }

    pub(super) fn power_off(&mut self, name: &NodeName) {
        let now = self.clock_of(name);
        self.kill_agent(name);
        if let Some(node) = self.nodes.get_mut(name) {
            node.machine.power_off(now);
            node.record.renewal = None;
        }
    }

    pub(super) fn power_on(&mut self, name: &NodeName) {
        if let Some(node) = self.nodes.get_mut(name) {
            node.machine.powered = true;
        }
        self.start_agent(name);
    }

    /// Whether no packet gets from a node to the leader, or back.
    pub(super) fn is_cut(&self, name: &NodeName) -> bool {
        let from = |node: &Node| self.log.leader.is_some_and(|l| node.cut_from.contains(&l));
        self.nodes.get(name).is_none_or(|node| node.cut || from(node))
    }

    /// Drops all packets between a node and one server from now on.
    pub(super) fn cut_from(&mut self, name: &NodeName, server: usize) {
        if let Some(node) = self.nodes.get_mut(name) {
            node.cut_from.insert(server);
        }
        if self.log.leader == Some(server) {
            self.arm_idle_timeout(name);
        }
    }

    /// Breaks a node's session: messages in flight are lost.
    pub(super) fn break_session(&mut self, name: &NodeName) {
        let agent = self.nodes.get(name).and_then(|node| node.agent.as_ref());
        if let Some(session) = agent.and_then(|agent| agent.session) {
            self.agent_closes(name, session);
        }
    }

    /// Drops all packets of a node from now on; the agent and the leader detect it by timeout.
    pub(super) fn cut(&mut self, name: &NodeName) {
        self.nodes.entry(name.clone()).and_modify(|node| (node.cut, node.island) = (true, None));
        self.arm_idle_timeout(name);
    }

    /// Drops all packets to a node from now on. The servers still receive its packets until its
    /// agent notices.
    pub(super) fn deafen(&mut self, name: &NodeName) {
        self.nodes.entry(name.clone()).and_modify(|node| node.deaf = true);
        self.arm_idle_timeout(name);
    }

    fn arm_idle_timeout(&mut self, name: &NodeName) {
        let Some(node) = self.nodes.get(name) else { return };
        if let Some(session) = node.agent.as_ref().and_then(|a| a.session) {
            let (node, at) = (name.clone(), self.now + INACTIVITY_TIMEOUT);
            self.schedule(at, SimEvent::Silent { node, session });
        }
    }

    /// Delivers packets again; a session that existed during the cut is broken.
    pub(super) fn heal(&mut self, name: &NodeName) {
        let Some(node) = self.nodes.get_mut(name) else { return };
        (node.cut, node.deaf, node.delay) = (false, false, Duration::ZERO);
        node.island = None;
        node.cut_from.clear();
        if let Some(session) = node.agent.as_ref().and_then(|a| a.session) {
            self.agent_closes(name, session);
        }
    }

    /// Carries out the effects of an agent.
    pub(super) fn perform_output(&mut self, name: &NodeName, output: AgentOutput) {
        let Some(node) = self.nodes.get(name) else { return };
        let Some(agent) = &node.agent else { return };
        let (epoch, boot, hangs) = (agent.epoch, node.machine.boot, node.machine.hangs);
        let session = agent.session;
        for effect in output.effects {
            let took = if hangs { CALL_MAX } else { Duration::ZERO };
            let took = took + self.duration_of(&effect);
            let (node, effect) = (name.clone(), Box::new(effect));
            self.schedule(self.now + took, SimEvent::EffectDone { node, epoch, boot, effect });
        }
        if let Some(session) = session {
            for report in output.reports {
                self.send_to_server(name, session, report);
            }
        }
        if output.save {
            let after = self.latency(u64::try_from(SAVE.as_millis()).unwrap_or(200));
            self.schedule(self.now + after, SimEvent::Save { node: name.clone(), epoch });
        }
        if let Some(generation) = output.programs {
            let node = name.clone();
            let at = self.now + PROGRAM;
            self.schedule(at, SimEvent::Programmed { node, epoch, generation });
        }
        if let Some(text) = output.broken {
            self.fail(text);
        }
        self.tick_later(name);
    }

    /// The time that an effect takes, roughly as measured with Docker.
    fn duration_of(&mut self, effect: &Effect) -> Duration {
        let ms = match effect {
            Effect::Connect { after, .. } => {
                let more = self.latency(5);
                return *after + more;
            }
            Effect::Image { pull: Some(_), .. } => 800,
            Effect::Do { step: Some(step), .. } => match step {
                Step::CreateSandbox => 100,
                Step::StartSandbox { .. } => 200,
                Step::CreateContainer { .. } => 50,
                Step::StartContainer { .. } => 150,
                Step::RemoveContainer { .. } | Step::RemoveSandbox { .. } => 50,
                _ => 10,
            },
            _ => 5,
        };
        self.latency(ms)
    }

    fn tick_later(&mut self, name: &NodeName) {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(name) else { return };
        let wake = node.wake();
        let Some((agent, at)) = node.agent.as_mut().zip(wake) else { return };
        let at = (at + Duration::from_millis(1)).max(now + Duration::from_millis(1));
        if agent.tick_at.is_none_or(|before| at < before || before <= now) {
            agent.tick_at = Some(at);
            let epoch = agent.epoch;
            self.schedule(at, SimEvent::Tick { node: name.clone(), epoch });
        }
    }

    pub(super) fn tick(&mut self, name: &NodeName, epoch: u64) {
        let (now, clock) = (self.now, self.clock_of(name));
        let Some(node) = self.nodes.get_mut(name) else { return };
        let Some(agent) = node.agent.as_mut().filter(|a| a.epoch == epoch) else { return };
        if agent.tick_at.is_some_and(|at| at > now) {
            return;
        }
        agent.tick_at = None;
        let output = node.apply(Event::Tick, clock);
        self.poll_witnesses(name);
        self.perform_output(name, output);
    }

    pub(super) fn exit(&mut self, name: &NodeName, boot: u64, ending: &Ending) {
        let now = self.clock_of(name);
        let Some(node) = self.nodes.get_mut(name).filter(|n| n.machine.boot == boot) else {
            return;
        };
        let Some(uid) = node.machine.end(&ending.id, ending.code, now) else { return };
        node.machine.store_last_logs(ending);
        if node.agent.as_ref().is_some_and(|a| a.watches) && !node.machine.hangs {
            let output = node.apply(Event::Changed(uid), now);
            self.perform_output(name, output);
        }
    }

    /// Terminates a container externally.
    pub(super) fn end_container(&mut self, name: &NodeName, id: &str, code: i32) {
        let boot = self.nodes.get(name).map_or(0, |n| n.machine.boot);
        let ending =
            Ending { id: id.to_owned(), code, after: Duration::ZERO, last_words: String::new() };
        self.exit(name, boot, &ending);
    }

    /// Makes the runtime stop responding, or respond again.
    pub(super) fn hang(&mut self, name: &NodeName, hangs: bool) {
        let now = self.clock_of(name);
        let Some(node) = self.nodes.get_mut(name) else { return };
        node.machine.hangs = hangs && node.machine.powered;
        if hangs && let Some(agent) = &mut node.agent {
            agent.watches = false;
            let output = node.apply(Event::Disconnected, now);
            self.perform_output(name, output);
        }
    }

    /// Finishes an effect on a machine, and notifies the agent that requested it, if that agent
    /// still runs.
    pub(super) fn finish_effect(&mut self, name: &NodeName, epoch: u64, boot: u64, effect: Effect) {
        let now = self.clock_of(name);
        let lost = self.chaos && self.rng.random_ratio(1, 2);
        // Only the start of a container can break what is checked below.
        let starts = matches!(&effect, Effect::Do { step: Some(Step::StartContainer { .. }), .. });
        let is_blind = self.planted == Some(Defect::BlindAgent);
        let Some(node) = self.nodes.get_mut(name) else { return };
        if !node.machine.powered || node.machine.boot != boot {
            return;
        }
        let alive = node.agent.as_ref().is_some_and(|a| a.epoch == epoch);
        if !alive && lost {
            // The agent exited before its call reached the runtime.
            return;
        }
        if let (false, Effect::Do { want, .. }) = (alive, &effect) {
            node.machine.late.insert(want.uid.clone());
        }
        let (mut event, ending) = perform(node, effect, now, &self.behaviour);
        if let (true, Event::Listed { result: Ok(found), .. }) = (is_blind, &mut event) {
            found.clear();
        }
        if let (true, Event::Listed { result, .. }) = (alive, &event)
            && let Some(agent) = &mut node.agent
        {
            agent.watches = result.is_ok();
        }
        let output = alive.then(|| node.apply(event, now));
        if let Some(text) = node.machine.broken.take() {
            self.fail(text);
        }
        if let Some(ending) = ending {
            let (node, at) = (name.clone(), self.now + ending.after);
            self.schedule(at, SimEvent::Exit { node, boot, ending });
        }
        if let Some(output) = output {
            self.perform_output(name, output);
        }
        if starts {
            self.examine_machine(name);
        }
    }

    /// Checks that no pod runs on two nodes.
    fn examine_machine(&mut self, name: &NodeName) {
        let Some(node) = self.nodes.get(name) else { return };
        let running: BTreeSet<String> =
            node.machine.uids().filter(|(_, runs)| *runs).map(|(uid, _)| uid.to_owned()).collect();
        for uid in running {
            let first = self.ran_on.entry(uid.clone()).or_insert_with(|| name.clone()).clone();
            if first != *name {
                self.fail(format!("pod {uid} ran on {first} and is now running on {name}"));
            }
        }
        self.examine_single(name);
    }
}

impl World {
    /// Checks that a pod that may exist only once runs on at most one machine, even when nodes
    /// cannot reach the leader.
    fn examine_single(&mut self, name: &NodeName) {
        let running = |node: &Node| {
            let all = node.machine.running().into_iter().map(|(pod, ..)| pod);
            all.filter(|pod| self.single.contains(pod)).collect::<BTreeSet<String>>()
        };
        let Some(here) = self.nodes.get(name).map(running) else { return };
        let is_known = |node| !self.forgotten.contains(node);
        let others = self.nodes.iter().filter(|(other, _)| *other != name);
        let others = others.filter(|(other, _)| is_known(name) && is_known(other));
        let twice = others.flat_map(|(other, node)| {
            running(node).into_iter().map(move |pod| (pod, other.clone()))
        });
        let mut twice = twice.filter(|(pod, _)| here.contains(pod));
        if let Some((pod, other)) = twice.next() {
            self.fail(format!("{pod} is running on both {other} and {name}"));
        }
    }
}

fn perform(
    node: &mut Node,
    effect: Effect,
    now: Timestamp,
    behaviour: &Behaviour,
) -> (Event, Option<Ending>) {
    let machine = &mut node.machine;
    match effect {
        Effect::Connect { sequence, .. } | Effect::List { sequence } => {
            (Event::Listed { sequence, result: machine.list() }, None)
        }
        Effect::Do { want, step, ip, make, .. } => {
            let (result, ending) = match &step {
                Some(step) => machine.step(&want, step, ip, make.as_ref(), now, behaviour),
                None => (Ok(None), None),
            };
            let found = machine.look(&want.uid);
            (Event::Stepped { uid: want.uid.clone(), step, result, found }, ending)
        }
        Effect::Image { image, pull, .. } => {
            let result: Result<_, Error> = match &pull {
                Some(_) => machine.pull(&image, behaviour),
                None => machine.find_image(&image),
            };
            let took = Duration::from_millis(if pull.is_some() { 800 } else { 5 });
            (Event::Image { image, pulled: pull, took, result }, None)
        }
        Effect::Stop { uid, id, .. } => {
            let (result, ending) = machine.terminate(&id, behaviour);
            (Event::Stopped { uid, id, hook: None, result }, ending)
        }
        Effect::Probe { uid, id, kind, .. } => {
            let outcome = machine.probe(&id, kind, now, behaviour);
            (Event::Probed { uid, id, kind, outcome }, None)
        }
        Effect::Credential { want, need } => {
            let text = format!("token of {}", want.uid);
            let result =
                Ok(Credential { text, expires: now.plus_seconds(need.seconds()), renew_at: None });
            (Event::Credential { uid: want.uid.clone(), need, result }, None)
        }
        Effect::Report(_) | Effect::Tell(_) => (Event::Tick, None),
    }
}
