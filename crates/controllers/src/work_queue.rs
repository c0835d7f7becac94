//! The controllers' work queue: the objects to reconcile because of a change or a timer.

use std::collections::{BTreeMap, BTreeSet};

use ::scheduler::Cluster;
use controller_core::{Inputs, Note, size};
use model::{Key, Revision, Timestamp};
use state::{Command, View};

use super::{CONTROLLERS, cluster::scheduler};

/// Seconds until an object is reconciled again after its command was rejected, if nothing changes
/// meanwhile: long enough not to fill the Raft log with rejections, short enough for a user who
/// frees up an exhausted range.
const RETRY_SECONDS: i64 = 5;

/// A round with this many commands is full, and the remaining objects wait for the next round. The
/// commands of a round stay in memory until they are applied, about 10 KiB each. Their changes must
/// also stay well below the size of the history, or the next round would have to plan all objects
/// again.
pub(super) const ROUND_COMMANDS_MAX: usize = 1024;

/// A round whose operations have this many bytes is full too, which bounds its memory.
const ROUND_BYTES_MAX: usize = 16 << 20;

/// The plan of one controller for one object.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposal {
    /// The controller's name.
    pub controller: &'static str,
    /// The object.
    pub key: Key,
    /// The commands, to be proposed in this order; each is either applied completely or rejected.
    pub commands: Vec<Command>,
    /// The reasons why objects wait.
    pub notes: Vec<Note>,
}

/// Tracks the revision up to which changes were handled, and when objects must be reconciled again.
///
/// All of this is derived from State: a new leader starts with an empty queue, which reconciles
/// every object once.
#[derive(Clone, Debug, Default)]
pub struct WorkQueue {
    seen: Option<Revision>,
    wakes: Wakes,
    /// The objects that a full round left for the next round.
    waiting: BTreeSet<(usize, Key)>,
    /// The nodes with their free resources, cached so that a new pod does not require reading all
    /// nodes.
    cluster: Cluster,
}

impl WorkQueue {
    /// Reconciles the objects that changed since the last round or are due at `inputs.now`, in
    /// controller order, until there are [`ROUND_COMMANDS_MAX`] commands. A round without commands
    /// means that no work is left.
    ///
    /// All returned commands must be applied or rejected before the next call. The cost grows with
    /// the number of changes; the first round, and a round after more changes than the history
    /// keeps, reconcile every object.
    pub fn round(&mut self, view: &View, inputs: &Inputs<'_>) -> Vec<Proposal> {
        let mut due = self.due(view, inputs.now);
        due.append(&mut self.waiting);
        self.seen = Some(view.revision());
        self.cluster.follow(view);
        let (mut planned, mut commands, mut bytes) = (Vec::new(), 0, 0);
        let mut inputs = inputs.clone();
        while commands < ROUND_COMMANDS_MAX
            && bytes < ROUND_BYTES_MAX
            && let Some((index, key)) = due.pop_first()
        {
            let controller = &CONTROLLERS[index];
            let plan = match controller.name {
                scheduler::NAME => scheduler::plan_on(&mut self.cluster, view, &inputs),
                _ => (controller.reconcile)(view, &key, &inputs),
            };
            self.wakes.set((index, key.clone()), plan.wake_at);
            commands += plan.commands.len();
            bytes += size::ops_of(&plan.commands).map(size::op_bytes).sum::<usize>();
            // The View does not show what earlier plans of this round add.
            let added: usize = size::ops_of(&plan.commands).map(size::added_bytes).sum();
            inputs.free_bytes = inputs.free_bytes.saturating_sub(added as u64);
            if !plan.commands.is_empty() || !plan.notes.is_empty() {
                let (commands, notes) = (plan.commands, plan.notes);
                planned.push(Proposal { controller: controller.name, key, commands, notes });
            }
        }
        self.waiting = due;
        planned
    }

    fn due(&self, view: &View, now: Timestamp) -> BTreeSet<(usize, Key)> {
        let mut due: BTreeSet<_> = self.wakes.until(now).cloned().collect();
        let changes: Option<Vec<_>> =
            self.seen.and_then(|seen| view.changes_since(seen)).map(Iterator::collect);
        for (index, controller) in CONTROLLERS.iter().enumerate() {
            let keys = match &changes {
                None => (controller.all)(view),
                Some(changes) => {
                    changes.iter().flat_map(|c| (controller.affected)(c, view)).collect()
                }
            };
            due.extend(keys.into_iter().map(|key| (index, key)));
        }
        due
    }

    /// Records that a command of a plan was rejected: its object is reconciled again a few seconds
    /// later, or when a change affects it.
    pub fn refused(&mut self, planned: &Proposal, now: Timestamp) {
        if let Some(index) = CONTROLLERS.iter().position(|c| c.name == planned.controller) {
            let (of, retry) = ((index, planned.key.clone()), now.plus_seconds(RETRY_SECONDS));
            let at = self.wakes.get(&of).map_or(retry, |at| at.min(retry));
            self.wakes.set(of, Some(at));
        }
    }

    /// The time at which a round is due even if nothing changes.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.wakes.next()
    }
}

/// The times at which objects are reconciled without a change: an event when it expires, a node
/// when it would become unreachable. There are tens of thousands, and each round reads only the few
/// that are due.
#[derive(Clone, Debug, Default)]
struct Wakes {
    times: BTreeMap<(usize, Key), Timestamp>,
    in_order: BTreeSet<(Timestamp, (usize, Key))>,
}

impl Wakes {
    fn get(&self, of: &(usize, Key)) -> Option<Timestamp> {
        self.times.get(of).copied()
    }

    fn set(&mut self, of: (usize, Key), at: Option<Timestamp>) {
        let before = match at {
            Some(at) => self.times.insert(of.clone(), at),
            None => self.times.remove(&of),
        };
        if before == at {
            return;
        }
        if let Some(before) = before {
            self.in_order.remove(&(before, of.clone()));
        }
        if let Some(at) = at {
            self.in_order.insert((at, of));
        }
    }

    /// The objects that are due.
    fn until(&self, now: Timestamp) -> impl Iterator<Item = &(usize, Key)> {
        self.in_order.iter().take_while(move |(at, _)| *at <= now).map(|(_, of)| of)
    }

    /// The earliest time.
    fn next(&self) -> Option<Timestamp> {
        self.in_order.first().map(|(at, _)| *at)
    }
}
