//! Random runs of a replicated Service: the decisions of `replication_core` under lost and repeated
//! proposals, lagging members, stale views of the cluster, and crashes of pods and agents.
//!
//! Raft is one list of committed entries, as in the rest of the simulator. The application's state
//! is the list of the requests that it has applied.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kinds::replication::Replication;
use rand::{Rng, SeedableRng, rngs::StdRng};
use replication_core::{
    command::{Batch, Command, Content, Outcome, Request, Sequence},
    decode,
    delivery::{Pod, Position, Step, next_step},
    encode,
    journal::Journal,
    lifecycle::{Action, next_action},
    topology::{GroupId, Holding, Topology},
};

const NODES: usize = 3;
const STEPS: usize = 1_500;

/// Requests are this large, so that snapshots truncate the log.
const BODY_BYTES: usize = 100 << 10;

/// The requests that an application has applied, with their places.
type State = Vec<(Sequence, String)>;

/// A node with a member and one pod.
struct Node {
    journal: Journal,
    /// The number of entries in the journal.
    applied: usize,
    position: Position,
    state: State,
    /// The batch whose result the member waits for.
    pending: Option<Batch>,
}

struct Run {
    rng: StdRng,
    settings: Replication,
    log: Vec<Batch>,
    leader: Journal,
    nodes: Vec<Node>,
    acknowledged: BTreeMap<Sequence, String>,
    /// A planted defect: an agent trusts the position of a pod that has crashed.
    trusts_position: bool,
}

impl Run {
    fn new(seed: u64, trusts_position: bool) -> Self {
        let path = |bit: u64| (seed & bit != 0).then(|| "/a".to_owned());
        let settings = Replication {
            snapshot_path: path(1),
            sequence_path: path(2),
            ..Replication::default()
        };
        let node = |_| Node {
            journal: Journal::default(),
            applied: 0,
            position: Position::At(0),
            state: State::new(),
            pending: None,
        };
        let (log, leader, acknowledged) = Default::default();
        Self {
            rng: StdRng::seed_from_u64(seed),
            settings,
            log,
            leader,
            nodes: (0..NODES).map(node).collect(),
            acknowledged,
            trusts_position,
        }
    }

    fn queue(&mut self, at: usize, commands: Vec<Command>) {
        let number = self.log.len() as u64 + 1;
        self.nodes[at].pending.get_or_insert(Batch {
            session: at as u64,
            number,
            at: self.rng.random_range(0..1000),
            commands,
        });
    }

    /// A new request without a key, or one that clients repeat at any node with its key.
    fn write(&mut self, at: usize, step: usize) {
        let has_key = self.rng.random();
        let target = if has_key { format!("/key-{}", step / 60) } else { format!("/{step}") };
        let headers = Vec::from_iter(
            has_key.then(|| ("idempotency-key".to_owned(), target.clone().into_bytes().into())),
        );
        let body = vec![0; if has_key { 0 } else { BODY_BYTES }].into();
        self.queue(
            at,
            vec![Command::Write(Arc::new(Request { target, headers, body, ..Request::default() }))],
        );
    }

    /// Commits a node's batch. If the result is lost, the node will propose the batch again.
    fn commit(&mut self, at: usize) {
        let Some(batch) = self.nodes[at].pending.clone() else { return };
        self.log.push(batch.clone());
        let outcomes = self.leader.apply(batch.clone());
        if self.rng.random_ratio(1, 3) {
            return;
        }
        self.nodes[at].pending = None;
        if let ([Command::Write(request)], [Outcome::Ordered(place) | Outcome::Repeated(place)]) =
            (&*batch.commands, &*outcomes)
        {
            self.acknowledged.insert(*place, request.target.clone());
        }
    }

    fn follow(&mut self, at: usize, count: usize) {
        let node = &mut self.nodes[at];
        for batch in self.log[node.applied..].iter().take(count) {
            node.journal.apply(batch.clone());
            node.applied += 1;
        }
    }

    /// Takes the next step of a pod; returns whether there was one.
    fn feed(&mut self, at: usize) -> Result<bool, String> {
        let node = &mut self.nodes[at];
        let pod = Pod { uid: "pod", is_persistent: self.settings.sequence_path.is_some() };
        match next_step(&node.journal, &self.settings, pod, node.position, false) {
            Step::Idle => return Ok(false),
            Step::Open => {
                self.queue(at, vec![Command::Open]);
                return Ok(false);
            }
            Step::Deliver(entry) => node.state.push((entry.sequence, entry.request.target.clone())),
            Step::Restore(snapshot) => node.state = decode(&snapshot.body)?,
            Step::Rebuild(_) => node.state.clear(),
            Step::Ask => {}
            step => return Err(format!("node {at} does not expect {step:?}")),
        }
        node.position = Position::At(node.state.last().map_or(0, |(place, _)| *place));
        Ok(true)
    }

    /// The pod takes a step, and its agent crashes before it learns of that.
    fn crash(&mut self, at: usize) -> Result<(), String> {
        let before = self.nodes[at].position;
        self.feed(at)?;
        let node = &mut self.nodes[at];
        node.position = if self.trusts_position { before } else { Position::Unknown };
        (node.journal, node.pending) = (decode(&encode(&node.journal))?, None);
        Ok(())
    }

    fn snapshot(&mut self, at: usize) {
        if let (Some(_), Position::At(place)) =
            (&self.settings.snapshot_path, self.nodes[at].position)
        {
            let (id, state) = (self.rng.random(), encode(&self.nodes[at].state));
            self.queue(
                at,
                Command::upload(id, &state, Content::Snapshot(place, String::new())).collect(),
            );
        }
    }

    /// Every pod must end with every acknowledged request, once and at its place.
    fn check(mut self) -> Result<(), String> {
        for step in 0..STEPS {
            let at = self.rng.random_range(0..NODES);
            match self.rng.random_range(0..100) {
                0 => self.crash(at)?,
                1 => {
                    (self.nodes[at].state, self.nodes[at].position) =
                        (State::new(), Position::At(0))
                }
                2..5 => self.snapshot(at),
                5..15 => self.write(at, step),
                15..35 => self.commit(at),
                35..55 => self.follow(at, 4),
                _ => drop(self.feed(at)?),
            }
        }
        for at in 0..NODES {
            self.follow(at, usize::MAX);
            while self.feed(at)? {}
        }
        let state = &self.nodes[0].state;
        let requests = BTreeSet::from_iter(state.iter().map(|(_, target)| target));
        match () {
            () if self.acknowledged.len() < 20 => {
                Err("too few writes were acknowledged".to_owned())
            }
            () if self.nodes.iter().any(|node| node.state != *state) => {
                Err("the pods differ".to_owned())
            }
            () if requests.len() < state.len() => Err("a request was applied twice".to_owned()),
            () if !self.acknowledged.into_iter().all(|one| state.contains(&one)) => {
                Err("a write is lost".to_owned())
            }
            () => Ok(()),
        }
    }
}

/// The number of groups that nodes create when they report and learn the Nodes' status at any time.
fn created_groups(seed: u64) -> usize {
    let (mut rng, mut views, mut created) =
        (StdRng::seed_from_u64(seed), vec![Topology::default()], 0);
    let (mut own, mut seen) = ([None; NODES], [0; NODES]);
    for now in 0..300 {
        let at = rng.random_range(0..NODES);
        let name = at.to_string();
        match rng.random_range(0..16) {
            // An agent that restarts forgets its claim.
            0 => own[at] = own[at].and_then(Holding::group).map(Holding::Log),
            1..6 => seen[at] = rng.random_range(seen[at]..views.len()),
            6..10 => {
                let mut next = views[views.len() - 1].clone();
                next.holdings.remove(&name);
                next.holdings.extend(own[at].map(|holding| (name, holding)));
                views.push(next);
            }
            _ => {
                own[at] = match next_action(&name, own[at], true, &views[seen[at]]) {
                    Action::Claim => own[at].or(Some(Holding::Claim(now))),
                    Action::Create => {
                        created += 1;
                        Some(Holding::Log(GroupId { created_at: now, is_recovered: false }))
                    }
                    Action::Run(group) => Some(Holding::Log(group)),
                    Action::Wait(_) | Action::Retire | Action::Conflict => None,
                }
            }
        }
    }
    created
}

#[test]
fn every_pod_applies_every_acknowledged_request_once() {
    (0..16).for_each(|seed| assert_eq!(Run::new(seed, false).check(), Ok(()), "seed {seed}"));
}

#[test]
fn trusting_a_crashed_pod_is_detected() {
    assert!((0..20).any(|seed| Run::new(seed, true).check().is_err()));
}

#[test]
fn racing_nodes_create_one_group() {
    let counts = Vec::from_iter((0..1_000).map(created_groups));
    assert_eq!(counts.iter().position(|count| *count > 1), None);
    assert!(counts.iter().sum::<usize>() > 900);
}
