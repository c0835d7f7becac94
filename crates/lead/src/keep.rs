//! Holds the cluster at the running commit of a source, without the remote.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{CommitId, CommitName, Key, Timestamp};
use plan::delivery::{drift, failure::way_back, units};
use state::View;

use super::pause::Pause;

/// Least time between two restores of the same object: a program that deletes the object again and
/// again must not fill the log.
const RESTORE_EVERY: Duration = Duration::from_secs(10);

/// The time until a source tries again to return from a commit, when that failed.
const RETURN_EVERY: Duration = Duration::from_secs(30);

/// The next work for the running commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeepWork {
    /// To make `good` the head again, because the rollout of `bad` failed.
    GoBack {
        /// The running commit.
        bad: CommitId,
        /// The commit before it.
        good: CommitId,
    },
    /// To restore these objects, which the running commit has and the cluster has lost.
    Restore(BTreeSet<Key>),
}

/// Decides when a source, or each of its units, returns to its last good commit, and when its lost
/// objects are restored. Neither waits for the remote.
#[derive(Clone, Debug)]
pub struct Keeper {
    source: String,
    /// The commits from which a source or unit could not return.
    stuck: BTreeMap<CommitName, Pause>,
    /// The last restore of each object.
    restored: BTreeMap<Key, Pause>,
}

impl Keeper {
    /// For the source with this name, and for its units.
    pub fn new(source: &str) -> Self {
        Self { source: source.to_owned(), stuck: BTreeMap::new(), restored: BTreeMap::new() }
    }

    /// The source and its units.
    fn names<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a str> {
        let units = units::of(view, &self.source).map(|(unit, _)| unit.key().name.as_str());
        units.chain([self.source.as_str()])
    }

    /// The next work, if some is due, with the name of the source or unit. The View must show how
    /// the work before ended.
    pub fn next(&mut self, view: &View, now: Timestamp) -> Option<(String, KeepWork)> {
        let due = |name: &str| Some((self.due(view, name, now)?, name.to_owned()));
        let (work, name) = self.names(view).find_map(due)?;
        if let KeepWork::Restore(keys) = &work {
            self.restored.retain(|_, pause| !pause.is_over(now));
            let pause = Pause::new(now, RESTORE_EVERY);
            self.restored.extend(keys.iter().map(|key| (key.clone(), pause)));
        }
        Some((name, work))
    }

    fn due(&self, view: &View, name: &str, now: Timestamp) -> Option<KeepWork> {
        if let Some((bad, good)) = way_back(view, name) {
            // Nothing is restored while the source is about to return to another commit.
            let pause = self.stuck.get(&CommitName::new(name, &bad));
            let is_due = pause.is_none_or(|pause| pause.is_over(now));
            return is_due.then_some(KeepWork::GoBack { bad, good });
        }
        let mut lost = drift::gone(view, name);
        lost.retain(|key| self.restored.get(key).is_none_or(|pause| pause.is_over(now)));
        (!lost.is_empty() && view.head_of(name).is_some()).then_some(KeepWork::Restore(lost))
    }

    /// When to ask for the next work if State does not change before; `None` when nothing waits for
    /// a time.
    pub fn wake_at(&self, view: &View, now: Timestamp) -> Option<Timestamp> {
        let wake = |name: &str| {
            if self.due(view, name, now).is_some() {
                return Some(now);
            }
            let stuck = way_back(view, name).map(|(bad, _)| CommitName::new(name, &bad));
            if let Some(stuck) = stuck {
                return self.stuck.get(&stuck).map(|pause| pause.end(now));
            }
            let lost = drift::gone(view, name);
            lost.iter().filter_map(|key| self.restored.get(key)).map(|pause| pause.end(now)).min()
        };
        self.names(view).filter_map(wake).min()
    }

    /// Notes that a source or unit could not return from a commit. It tries again after a while.
    pub fn cannot_go_back(&mut self, name: &str, bad: &CommitId, now: Timestamp) {
        self.stuck.retain(|_, pause| !pause.is_over(now));
        self.stuck.insert(CommitName::new(name, bad), Pause::new(now, RETURN_EVERY));
    }
}
