//! The reverts of failed commits of one source.

use model::{CommitName, Timestamp};
use plan::delivery::{
    failure::{self, Revert},
    units,
};
use state::{Command, View};

use super::retry::Retry;

/// The next work for a revert.
#[derive(Clone, Debug)]
pub enum RevertWork {
    /// To push this revert, unless Git shows that it exists or that another push came first, and
    /// then to propose the commands of [`failure::settle`].
    Push(Revert),
    /// To propose this command: nothing is left to do for the revert.
    Forget(Command),
}

/// Decides when the reverts of a source and of its units are pushed: at once, and again after a
/// pause when that fails.
#[derive(Clone, Debug)]
pub struct Reverter {
    source: String,
    retry: Retry,
}

impl Reverter {
    /// For the source with this name.
    pub fn new(source: &str) -> Self {
        Self { source: source.to_owned(), retry: Retry::default() }
    }

    /// The next work, if some is due. The View must show how the work before ended.
    pub fn next(&self, view: &View, now: Timestamp) -> Option<RevertWork> {
        let (id, bad) = self.first(view).filter(|_| !self.retry.is_pause(now))?;
        // Once the outcome is recorded, the commit has no revert that is due.
        let forget = || RevertWork::Forget(Command::Done(id));
        Some(failure::revert(view, bad).map_or_else(forget, RevertWork::Push))
    }

    /// When to ask for the next work if State does not change before; `None` when nothing is due.
    pub fn wake_at(&self, view: &View, now: Timestamp) -> Option<Timestamp> {
        self.first(view).map(|_| self.retry.at(now).unwrap_or(now))
    }

    fn first<'a>(&self, view: &'a View) -> Option<(u64, &'a CommitName)> {
        view.due_reverts().find(|(_, bad)| units::belongs(view, &bad.source, &self.source))
    }

    /// Notes how the last work ended.
    pub fn ended(&mut self, is_done: bool, now: Timestamp) {
        match is_done {
            true => self.retry = Retry::default(),
            false => self.retry.failed(now),
        }
    }
}
