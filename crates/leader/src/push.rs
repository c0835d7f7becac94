//! When the unpushed commits of one source are pushed.

use std::collections::{BTreeMap, BTreeSet};

use delivery::{units, unpushed, unpushed::PendingPush};
use model::{CommitId, Timestamp};
use state::View;

use super::retry::Retry;

/// Decides when the unpushed commits of a source and its units are pushed: immediately, and again
/// after a delay for as long as they stay unpushed.
#[derive(Clone, Debug)]
pub struct Pusher {
    source: String,
    /// The last commit that was tried for the source and for each unit.
    attempts: BTreeMap<String, (CommitId, Retry)>,
    /// The source or the units whose push is under way.
    running: BTreeSet<String>,
}

impl Pusher {
    /// For the source with this name.
    pub fn new(source: &str) -> Self {
        Self { source: source.to_owned(), attempts: BTreeMap::new(), running: BTreeSet::new() }
    }

    /// The next push, if one is due, with the name of the source or unit. The View must reflect the
    /// result of the previous push.
    pub fn next(&self, view: &View, now: Timestamp) -> Option<(String, PendingPush)> {
        let mut pending = self.pending(view, now);
        pending.find(|(.., at)| *at <= now).map(|(name, push, _)| (name.to_owned(), push))
    }

    /// When to request the next push if State does not change first; `None` when everything is
    /// pushed.
    pub fn wake_at(&self, view: &View, now: Timestamp) -> Option<Timestamp> {
        self.pending(view, now).map(|(.., at)| at.max(now)).min()
    }

    /// The pushes that remain, each with the time of its next attempt.
    fn pending<'a>(
        &'a self,
        view: &'a View,
        now: Timestamp,
    ) -> impl Iterator<Item = (&'a str, PendingPush, Timestamp)> {
        let units = units::of(view, &self.source).map(|(unit, _)| unit.key().name.as_str());
        units.chain([self.source.as_str()]).filter_map(move |name| {
            let push = unpushed::next_push(view, name).filter(|_| !self.running.contains(name))?;
            let attempt = self.attempts.get(name).filter(|(commit, _)| *commit == push.commit);
            let at = attempt.and_then(|(_, retry)| retry.at(now)).unwrap_or(now);
            Some((name, push, at))
        })
    }

    /// Notes that a push is under way until it is [`tried`](Self::tried); those of other units go
    /// on.
    pub fn started(&mut self, name: &str) {
        self.running.insert(name.to_owned());
    }

    /// Notes that a push was tried. If its commit is still unpushed, it is tried again later.
    pub fn tried(&mut self, name: &str, push: &PendingPush, now: Timestamp) {
        self.running.remove(name);
        let before = self.attempts.remove(name).filter(|(commit, _)| *commit == push.commit);
        let mut retry = before.map(|(_, retry)| retry).unwrap_or_default();
        retry.failed(now);
        self.attempts.insert(name.to_owned(), (push.commit.clone(), retry));
    }
}
