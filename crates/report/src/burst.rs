//! Decides when the status branch shows changes: once a burst of changes is over.

use kinds::CommitState;
use model::{Revision, Timestamp};
use state::View;

use super::files::touched;

/// Time without a change after which a burst counts as over, in milliseconds: a commit, the changes
/// that controllers make for the commit and the reports of agents follow each other faster.
const QUIET_MS: i64 = 1000;

/// The same for a burst with a rejected or held commit, in milliseconds: a user is waiting for the
/// note on the commit, and the only other change, the source's status, happens at the same time.
const BRIEF_MS: i64 = 100;

/// The longest that a change waits for the end of its burst, in milliseconds: a rollout of minutes
/// is one burst, and readers of the branch see its progress.
const GATHER_MS_MAX: i64 = 5000;

/// The changes not yet written to the status branch, and when they occurred.
///
/// Nothing here needs to persist: a new leader starts with an empty burst and finds the unwritten
/// changes in State.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Burst {
    /// Changes up to this revision are counted.
    seen: Revision,
    /// The newest outbox entry that is counted.
    noted: u64,
    span: Option<Span>,
}

/// The times of the first and the last change of a burst.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    first: Timestamp,
    last: Timestamp,
    /// A user is waiting for the burst, and no further change will follow that could be batched.
    is_final: bool,
}

impl Burst {
    /// Counts new changes. The cost grows with the number of changes since the last call.
    pub fn see(&mut self, view: &View, now: Timestamp) {
        if let Some(span) = &mut self.span {
            // The clock may have been set back.
            (span.first, span.last) = (span.first.min(now), span.last.min(now));
        }
        let is_fresh = self.is_fresh(view);
        self.seen = view.revision();
        self.noted = newest_note(view).max(self.noted);
        if is_fresh {
            let first = self.span.map_or(now, |span| span.first);
            self.span = Some(Span { first, last: now, is_final: is_final(view) });
        }
    }

    /// When the branch is to show the burst; `None` when the branch shows everything.
    pub fn due(&self) -> Option<Timestamp> {
        let Span { first, last, is_final } = self.span?;
        let quiet = if is_final { BRIEF_MS } else { QUIET_MS };
        Some(Timestamp((last.0 + quiet).min(first.0 + GATHER_MS_MAX)))
    }

    /// Starts again after the branch was written from this View. Later changes are a new burst.
    pub fn shown(&mut self, view: &View) {
        *self = Self { seen: view.revision(), noted: newest_note(view), span: None };
    }

    /// Whether there are changes that are not counted yet and that the branch does not show. Before
    /// the first commit there is no branch.
    fn is_fresh(&self, view: &View) -> bool {
        if newest_note(view) > self.noted {
            return true;
        }
        let since = self.seen.max(view.exported());
        view.head().is_some()
            && view
                .changes_since(since)
                .is_none_or(|mut changes| changes.any(|change| !touched(view, change).is_empty()))
    }
}

/// The outbox entry of the newest note; 0 when none is due.
fn newest_note(view: &View) -> u64 {
    view.due_notes().map(|(id, _)| id).max().unwrap_or(0)
}

/// Whether the note on a commit that will not run is still due.
fn is_final(view: &View) -> bool {
    view.due_notes().any(|(_, commit)| {
        let status = view.commit(commit).map(|commit| commit.status.state);
        matches!(status, Some(CommitState::Refused | CommitState::Held))
    })
}

#[cfg(test)]
mod tests {
    use model::CommitName;
    use serde_json::json;
    use state::{Command, Expect, Op, OutboxItem};
    use testutil::{Cluster, SECOND};

    use super::*;

    fn at(ms: i64) -> Timestamp {
        Timestamp(ms)
    }

    fn shown() -> (Cluster, Burst) {
        let cluster = Cluster::web();
        let mut burst = Burst::default();
        burst.shown(cluster.state.view());
        (cluster, burst)
    }

    #[test]
    fn status_push_is_debounced_up_to_a_maximum_delay() {
        let (mut cluster, mut burst) = shown();
        assert_eq!(burst.due(), None);
        cluster.node("n2");
        burst.see(cluster.state.view(), at(100));
        assert_eq!(burst.due(), Some(at(1100)));
        // Polling again without a change does not extend the burst.
        burst.see(cluster.state.view(), at(900));
        assert_eq!(burst.due(), Some(at(1100)));
        for (node, now, due) in [("n3", 1000, 2000), ("n4", 1900, 2900), ("n5", 4800, 5100)] {
            cluster.node(node);
            burst.see(cluster.state.view(), at(now));
            assert_eq!(burst.due(), Some(at(due)), "{node}");
        }
    }

    #[test]
    fn changes_during_a_status_push_start_a_new_debounce_period() {
        let (mut cluster, mut burst) = shown();
        cluster.node("n2");
        burst.see(cluster.state.view(), at(0));
        let written = cluster.state.view().clone();
        cluster.node("n3");
        burst.shown(&written);
        assert_eq!(burst.due(), None);
        burst.see(cluster.state.view(), at(7000));
        assert_eq!(burst.due(), Some(at(8000)));
    }

    #[test]
    fn changes_without_a_status_file_do_not_affect_the_debounce() {
        let (mut cluster, mut burst) = shown();
        let event = |cluster: &mut Cluster| {
            let regarding = testutil::key("Deployment.apps/shop/web");
            let reason = "Something".to_owned();
            let new = state::NewEvent {
                regarding,
                uid: String::new(),
                warning: false,
                reason,
                message: String::new(),
                source: "test".to_owned(),
            };
            cluster.run(Command::Write(vec![Op::Event(new)]));
        };
        event(&mut cluster);
        burst.see(cluster.state.view(), at(0));
        assert_eq!(burst.due(), None);
        cluster.node("n2");
        burst.see(cluster.state.view(), at(100));
        event(&mut cluster);
        burst.see(cluster.state.view(), at(900));
        assert_eq!(burst.due(), Some(at(1100)));
    }

    #[test]
    fn git_note_is_debounced_but_refused_and_held_commits_are_pushed_early() {
        let (mut cluster, mut burst) = shown();
        let second = CommitName::parse(SECOND).unwrap();
        let mut note = |cluster: &mut Cluster, state: &str, now: i64| {
            let record = Cluster::record(SECOND, &json!({ "state": state }));
            let object = model::Object::from_value(&record).unwrap();
            let put = |part| Op::Put { object: object.clone(), expect: Expect::Any, part };
            let parts = vec![put(state::Part::Main), put(state::Part::Status)];
            cluster.run(Command::Write(parts));
            cluster.run(Command::Enqueue(OutboxItem::Note(second.clone())));
            burst.see(cluster.state.view(), at(now));
            burst.due()
        };
        assert_eq!(note(&mut cluster, "Progressing", 0), Some(at(1000)));
        assert_eq!(note(&mut cluster, "Refused", 300), Some(at(400)));
        assert_eq!(note(&mut cluster, "Held", 350), Some(at(450)));
    }

    #[test]
    fn before_the_first_commit_only_a_queued_git_note_triggers_a_push() {
        let mut cluster = Cluster::empty();
        let mut burst = Burst::default();
        burst.see(cluster.state.view(), at(0));
        assert_eq!(burst.due(), None);
        cluster.run(Command::Enqueue(OutboxItem::Note(CommitName::parse(SECOND).unwrap())));
        burst.see(cluster.state.view(), at(50));
        assert_eq!(burst.due(), Some(at(1050)));
    }

    #[test]
    fn new_leader_schedules_a_push_for_unpublished_status() {
        let cluster = Cluster::web();
        let mut burst = Burst::default();
        burst.see(cluster.state.view(), at(0));
        assert_eq!(burst.due(), Some(at(1000)));
    }
}
