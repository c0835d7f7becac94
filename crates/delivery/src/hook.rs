//! Deletes finished hooks according to their delete policy.
//!
//! `order` decides when hooks run, and `admit` recreates them for each commit. A deleted hook does
//! not count as drift: State keeps its result.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use kinds::Commit;
use model::Key;
use state::{Change, Ending, View};

/// Deletes finished hooks.
pub const CONTROLLER: Controller = Controller { name: "hook-controller", affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.hooks().cloned().collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<Commit>() || change.new.as_ref().is_some_and(kinds::helm::is_record) {
        return all(view);
    }
    if view.is_hook(&change.key) {
        controller_core::still(&change.key, view)
    } else {
        BTreeSet::new()
    }
}

fn reconcile(view: &View, key: &Key, _inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key).filter(|object| !object.is_terminating()) else {
        return ReconcileResult::default();
    };
    let Some(hook) = kinds::order(object).hook else { return ReconcileResult::default() };
    let goes = match Ending::of(object) {
        Some(Ending::Succeeded) => hook.delete_succeeded,
        // Until the cluster runs another commit, the pods of the hook show why this commit failed,
        // and other objects still wait for the hook.
        Some(Ending::Failed) => {
            let head = view.origin(key).and_then(|origin| view.head_of(&origin.source));
            let head = head.map(|head| head.commit.as_str());
            hook.delete_failed && object.annotation("mainstay.io/commit") != head
        }
        None => false,
    };
    let mut batch = Batch::default();
    crate::release_hooks::note_finished(view, object, &mut batch);
    if goes {
        batch.delete(object);
    }
    batch.into_result(None)
}
