//! Keeps the cluster at the applied commit of a source, without contacting the remote.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use delivery::{drift, rollback, units};
use kinds::GitSource;
use model::{CommitName, Key, Object, Timestamp};
use state::View;

use super::pause::Pause;

/// Minimum time between two restores of the same object: a client that deletes the object
/// repeatedly must not fill the Raft log.
const RESTORE_EVERY: Duration = Duration::from_secs(10);

/// The time until a rollback is tried again after an error.
const ROLLBACK_EVERY: Duration = Duration::from_secs(30);

/// The next task for the applied commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairWork {
    /// Roll back this commit, whose rollout failed.
    RollBack(CommitName),
    /// Restore these objects, which are in the applied commit but missing from the cluster.
    Restore(BTreeSet<Key>),
}

/// Decides when the failed commits of a source and its units are rolled back, and when their lost
/// objects are restored. Neither waits for the remote.
#[derive(Clone, Debug)]
pub struct Repairer {
    source: String,
    /// The commits whose rollback ended with an error.
    stuck: BTreeMap<CommitName, Pause>,
    /// The last restore of each object.
    restored: BTreeMap<Key, Pause>,
    /// The source or the units with a task under way.
    running: BTreeSet<String>,
}

impl Repairer {
    /// For the source with this name, and for its units.
    pub fn new(source: &str) -> Self {
        Self {
            source: source.to_owned(),
            stuck: BTreeMap::new(),
            restored: BTreeMap::new(),
            running: BTreeSet::new(),
        }
    }

    /// The source and those of its units that may need a repair.
    fn names<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a str> {
        let lost = view.drifted().filter_map(|key| Some(view.origin(key)?.source.as_str()));
        let failed = view.due_reverts().map(|(_, bad)| bad.source.as_str());
        let is_own = |name: &&str| {
            let is_removed =
                || view.object(&Key::of::<GitSource>("", name)).is_some_and(Object::is_terminating);
            *name == self.source || units::belongs(view, name, &self.source) && !is_removed()
        };
        let names = BTreeSet::from_iter(lost.chain(failed)).into_iter();
        names.filter(is_own).filter(|name| !self.running.contains(*name))
    }

    /// Notes that a task is under way until it has [`finished`](Self::finished); those of other
    /// units continue.
    pub fn started(&mut self, name: &str) {
        self.running.insert(name.to_owned());
    }

    /// Notes the end of a task that was [`started`](Self::started).
    pub fn finished(&mut self, name: &str) {
        self.running.remove(name);
    }

    /// The next task, if one is due, with the name of the source or unit. The View must reflect the
    /// result of the previous task.
    pub fn next(&mut self, view: &View, now: Timestamp) -> Option<(String, RepairWork)> {
        let due = |name: &str| Some((self.due(view, name, now)?, name.to_owned()));
        let (work, name) = self.names(view).find_map(due)?;
        if let RepairWork::Restore(keys) = &work {
            self.restored.retain(|_, pause| !pause.is_over(now));
            let pause = Pause::new(now, RESTORE_EVERY);
            self.restored.extend(keys.iter().map(|key| (key.clone(), pause)));
        }
        Some((name, work))
    }

    fn due(&self, view: &View, name: &str, now: Timestamp) -> Option<RepairWork> {
        let is_due =
            |bad: &&CommitName| self.stuck.get(*bad).is_none_or(|pause| pause.is_over(now));
        if let Some(bad) = rollback::due(view, name).filter(is_due) {
            return Some(RepairWork::RollBack(bad.clone()));
        }
        let mut lost = drift::gone(view, name);
        lost.retain(|key| self.restored.get(key).is_none_or(|pause| pause.is_over(now)));
        (!lost.is_empty() && view.head_of(name).is_some()).then_some(RepairWork::Restore(lost))
    }

    /// When to request the next task if State does not change first; `None` when no timer is
    /// pending.
    pub fn wake_at(&self, view: &View, now: Timestamp) -> Option<Timestamp> {
        let wake = |name: &str| {
            if self.due(view, name, now).is_some() {
                return Some(now);
            }
            let stuck = rollback::due(view, name).and_then(|bad| self.stuck.get(bad));
            let lost = drift::gone(view, name);
            let restored = lost.iter().filter_map(|key| self.restored.get(key));
            restored.chain(stuck).map(|pause| pause.end(now)).min()
        };
        self.names(view).filter_map(wake).min()
    }

    /// Notes that a rollback ended with an error. It is tried again after a while.
    pub fn postpone(&mut self, bad: &CommitName, now: Timestamp) {
        self.stuck.retain(|_, pause| !pause.is_over(now));
        self.stuck.insert(bad.clone(), Pause::new(now, ROLLBACK_EVERY));
    }
}
