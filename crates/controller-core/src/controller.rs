//! The interface of a controller, and the result of reconciling one object.

use std::collections::BTreeSet;

use model::{Key, Timestamp};
use state::{Change, Command, View};

use crate::Inputs;

/// The commands for one object, the time to reconcile it again, and the reasons why it is waiting.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReconcileResult {
    /// The commands, in proposal order; each is either applied completely or rejected.
    pub commands: Vec<Command>,
    /// The time to reconcile this object again, even if nothing changes.
    pub wake_at: Option<Timestamp>,
    /// The reasons why the object is waiting. The same text appears in the condition, the event,
    /// the status file and `describe`.
    pub notes: Vec<Note>,
}

/// The reason why an object waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The object that waits.
    pub about: Key,
    /// The reason in one word, as in a condition.
    pub reason: String,
    /// The reason in one sentence.
    pub message: String,
}

/// One controller.
///
/// A plan is only valid for the View from which it was made. The caller waits until the plan's
/// commands are applied before it plans the same object again; otherwise pods would be created
/// twice.
#[derive(Debug)]
pub struct Controller {
    /// The controller's name in Kubernetes: `deployment-controller`.
    pub name: &'static str,
    /// The objects of this controller that a change affects.
    pub affected: fn(&Change, &View) -> BTreeSet<Key>,
    /// Every object of this controller.
    pub all: fn(&View) -> BTreeSet<Key>,
    /// Plans the next step towards the desired state of one object. A settled object gives no
    /// commands.
    pub reconcile: fn(&View, &Key, &Inputs<'_>) -> ReconcileResult,
}

/// The key if its object exists.
pub fn still(key: &Key, view: &View) -> BTreeSet<Key> {
    view.object(key).map(|o| o.key().clone()).into_iter().collect()
}

/// Whether a change created an object.
pub fn is_new(change: &Change) -> bool {
    change.old.is_none() && change.new.is_some()
}
