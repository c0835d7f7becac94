//! Reports unpushed commits that were dropped in favor of the branch.

use kinds::{DroppedCommit, GitSource};
use model::{Key, Timestamp};
use state::{Command, NewEvent, Op, View};

use crate::candidate::Candidate;

/// Seconds for which later commits keep listing a dropped commit: until its author has looked
/// again.
const LISTED_SECONDS: i64 = 24 * 3600;

/// Maximum number of listed commits: as many as a source can drop at once.
const LISTED_MAX: usize = 100;

/// The reporter of events.
const REPORTER: &str = "commit-controller";

/// The dropped commits that the status of a candidate lists, newest first.
pub(crate) fn listed(view: &View, candidate: &Candidate, now: Timestamp) -> Vec<DroppedCommit> {
    let source = &candidate.spec.source;
    let head = view.head_of(source).and_then(|head| view.commit_of(source, &head.commit));
    let earlier = head.into_iter().flat_map(|head| &head.status.dropped);
    let earlier =
        earlier.filter(|one| Timestamp(one.dropped_at).plus_seconds(LISTED_SECONDS) > now);
    let new = candidate.dropped.iter().rev();
    let new = new.map(|one| DroppedCommit { dropped_at: now.0, ..one.clone() });
    new.chain(earlier.cloned()).take(LISTED_MAX).collect()
}

/// An event for each commit that a candidate drops.
pub(crate) fn events(view: &View, candidate: &Candidate) -> Vec<Command> {
    let source = view.object(&Key::of::<GitSource>("", &candidate.spec.source));
    let event = |dropped: &DroppedCommit| {
        Some(Command::Write(vec![Op::Event(NewEvent {
            regarding: source?.key().clone(),
            uid: source?.uid().to_owned(),
            warning: true,
            reason: "UnpushedCommitDropped".to_owned(),
            message: dropped.to_string(),
            source: REPORTER.to_owned(),
        })]))
    };
    candidate.dropped.iter().filter_map(event).collect()
}
