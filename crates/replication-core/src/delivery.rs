//! What a pod gets next. Its state must reflect each request exactly once, so a pod whose state is
//! in doubt starts again from the empty state, unless it can tell what it has applied.

use kinds::replication::{APPROVAL_ADVICE, Replication};

use crate::{
    command::Sequence,
    journal::{Entry, Journal, Snapshot},
};

/// What the agent knows about the state of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The state reflects the requests up to this place; 0 is the empty state.
    At(Sequence),
    /// The pod has got only ordered requests, but nobody knows how many.
    Unknown,
    /// The pod ran before its Service was replicated.
    Unreplicated,
    /// The pod was a replica, and then ran without replication.
    Modified,
}

/// What does not change about a pod.
#[derive(Clone, Copy, Debug)]
pub struct Pod<'a> {
    /// Its UID.
    pub uid: &'a str,
    /// Whether it has a volume that is never erased.
    pub is_persistent: bool,
}

/// One step for one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The pod has every request.
    Idle,
    /// Send a request.
    Deliver(Entry),
    /// Go past a skipped request.
    Pass(Sequence),
    /// Replace the pod's state.
    Restore(Snapshot),
    /// Ask the pod for its position.
    Ask,
    /// Restart the pod with the empty state, for this reason.
    Rebuild(&'static str),
    /// Make the pod's state the first state of the group.
    Adopt,
    /// Make the empty state the first state of the group.
    Open,
    /// Only another pod or a person can help; the text says how.
    Blocked(String),
}

/// The next step. The journal must have every request that was committed when the position was
/// learned. `has_unreplicated` says whether any pod of the Service is [`Position::Unreplicated`].
pub fn next_step(
    journal: &Journal,
    settings: &Replication,
    pod: Pod<'_>,
    position: Position,
    has_unreplicated: bool,
) -> Step {
    let can_snapshot = settings.snapshot_path.is_some();
    if !journal.is_open() {
        return match position {
            Position::Unreplicated | Position::Modified if can_snapshot => Step::Adopt,
            _ if has_unreplicated && can_snapshot => {
                Step::Blocked("waiting for the first snapshot of a running pod".into())
            }
            _ if has_unreplicated && !settings.discards_state => unapproved(),
            _ => Step::Open,
        };
    }
    let snapshot = journal.snapshot().filter(|_| can_snapshot).cloned().map(Step::Restore);
    match position {
        Position::Unreplicated if journal.has_adopted(pod.uid) => {
            snapshot.unwrap_or_else(lacks_snapshot_path)
        }
        Position::Unreplicated | Position::Modified if !settings.discards_state => unapproved(),
        Position::Unreplicated | Position::Modified => {
            rebuild(pod, "the pod has run without replication")
        }
        Position::Unknown if settings.sequence_path.is_some() => Step::Ask,
        Position::Unknown => rebuild(pod, "the pod's last applied request is unknown"),
        Position::At(place) if journal.is_truncated(place) => {
            snapshot.unwrap_or_else(lacks_snapshot_path)
        }
        Position::At(place) if !journal.has_place(place) => {
            rebuild(pod, "the pod reports a request that is not in the Raft log")
        }
        Position::At(place) => match journal.after(place) {
            Some(entry) if journal.is_skipped(entry.sequence) => Step::Pass(entry.sequence),
            Some(entry) => Step::Deliver(entry.clone()),
            None => Step::Idle,
        },
    }
}

/// The step for a pod whose state cannot be used.
pub fn rebuild(pod: Pod<'_>, why: &'static str) -> Step {
    match pod.is_persistent {
        true => Step::Blocked(format!(
            "{why}, and its volume is not erased automatically: delete its PVC and then the pod"
        )),
        false => Step::Rebuild(why),
    }
}

fn unapproved() -> Step {
    Step::Blocked(format!("pods have run without replication: {APPROVAL_ADVICE}"))
}

fn lacks_snapshot_path() -> Step {
    Step::Blocked(
        "the log begins with a snapshot: set replication.mainstay.io/snapshot-path again".into(),
    )
}
