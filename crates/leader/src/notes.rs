//! The notes on the commits of a source other than `main`, in its own repository.
//!
//! They follow from the commits in State, not from the outbox: a repository that is down or
//! read-only must not hold up the notes of `main` or the notifications.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use delivery::units;
use kinds::{CommitState, GitSource};
use model::{CommitId, Revision, Timestamp};
use state::View;

use crate::{pause::Pause, retry::Retry};

/// Minimum time between two pushes of one source.
const PUSH_EVERY: Duration = Duration::from_secs(5);

/// The time until a repository that rejected the notes is tried again: its key may be read-only.
const REJECTED_PAUSE: Duration = Duration::from_secs(3600);

/// The end of the names of a source's notes refs. It is empty unless another source uses the same
/// repository, where `main` keeps the plain names.
pub fn notes_suffix(view: &View, name: &str) -> String {
    let Some(own) = view.get::<GitSource>("", name).filter(|_| name != state::MAIN_SOURCE) else {
        return String::new();
    };
    let is_shared = view.list::<GitSource>(None).any(|(object, other)| {
        other.parent().is_none()
            && object.key().name != name
            && other.spec.repository() == own.spec.repository()
    });
    if is_shared { format!("-source-{name}") } else { String::new() }
}

/// Decides which notes a source has to push, and when.
#[derive(Clone, Debug)]
pub struct NoteWriter {
    source: String,
    /// The revision up to which the notes are pushed.
    pushed: Revision,
    pause: Option<Pause>,
    retry: Retry,
}

impl NoteWriter {
    /// For a new leader, which pushes the notes that the repository lacks.
    pub fn new(source: &str) -> Self {
        Self {
            source: source.to_owned(),
            pushed: Revision(0),
            pause: None,
            retry: Retry::default(),
        }
    }

    /// The time before which nothing is due.
    pub fn paused_until(&self, now: Timestamp) -> Option<Timestamp> {
        self.pause.map(|pause| pause.end(now)).max(self.retry.at(now)).filter(|at| *at > now)
    }

    /// The notes of the commits that have changed. That of a source with units has a section for
    /// each unit that the commit concerns.
    pub fn next(&self, view: &View) -> BTreeMap<CommitId, String> {
        let units = units::of(view, &self.source).map(|(unit, _)| unit.key().name.as_str());
        let names = Vec::from_iter(units.chain([self.source.as_str()]));
        let commits = names.iter().flat_map(|name| view.commits_of(name));
        let changed = commits.filter(|(_, object, commit)| {
            object.revision() > self.pushed && commit.status.state != CommitState::Admitted
        });
        let ids = BTreeSet::from_iter(changed.map(|(name, ..)| name.id));
        let section = |name: &str, id: &CommitId| {
            let note = report::commit_note(view.commit_of(name, id)?);
            Some(if name == self.source { note } else { format!("[{name}]\n{note}") })
        };
        let note = |id: CommitId| {
            let sections = Vec::from_iter(names.iter().filter_map(|name| section(name, &id)));
            (id, sections.join("\n"))
        };
        ids.into_iter().map(note).collect()
    }

    /// Records that the notes of a View are pushed.
    pub fn pushed(&mut self, view: &View, now: Timestamp) {
        self.retry.succeeded();
        (self.pushed, self.pause) = (view.revision(), Some(Pause::new(now, PUSH_EVERY)));
    }

    /// Records a failed push.
    pub fn failed(&mut self, is_rejection: bool, now: Timestamp) {
        self.retry.failed(now);
        self.pause = is_rejection.then(|| Pause::new(now, REJECTED_PAUSE));
    }
}
