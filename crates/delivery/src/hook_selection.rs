//! Decides which hooks a commit runs.

use std::collections::BTreeSet;

use kinds::{CommitPurpose, HookPhase, helm::release_of};
use model::{CommitName, Key, Object};
use render::Manifests;
use state::{DesiredObject, Ending, View};

use crate::{candidate::hook, health, order, release_hooks, rollout, template};

/// The hooks among `wanted` that a commit writes.
///
/// A change runs the hooks if it changes an object in their scope, and not only the object's file
/// or line. An operational write leaves them alone. A rollback runs none: it marks them as done, so
/// that nothing waits for the hooks of the failed commit, and lets its `SyncFail` hooks finish.
///
/// The scope of a chart's hook is its release.
///
/// Two exceptions protect migrations: a change does not interrupt a running `PreSync` hook, and a
/// rollback does not release the workloads of another commit that wait for one.
pub(crate) fn select(
    view: &View,
    manifests: &Manifests,
    purpose: CommitPurpose,
    wanted: &mut [DesiredObject],
    deletes: &mut Vec<Key>,
) -> BTreeSet<Key> {
    if purpose == CommitPurpose::Rollback {
        deletes.retain(|key| !is_running_after_failure(view, key));
    }
    let mut hooks = BTreeSet::new();
    if purpose == CommitPurpose::Operation {
        return skip_changed_release_hooks(view, wanted);
    }
    if !wanted.iter().any(|d| hook(d).is_some()) {
        return hooks;
    }
    let changed = wanted.iter().filter(|desired| is_new(view, desired)).map(|d| d.object.key());
    let changed: BTreeSet<Key> = changed.chain(deletes.iter()).cloned().collect();
    let namespaces: BTreeSet<_> = changed.iter().map(|key| &key.namespace).collect();
    let versions = changed.iter().flat_map(|key| {
        [view.object(key).cloned(), manifests.object(key).map(|found| found.object)]
    });
    let versions = versions.flatten().take_while(|_| manifests.releases().next().is_some());
    let releases: BTreeSet<String> =
        versions.filter_map(|object| release_of(&object).map(str::to_owned)).collect();
    let deployed = release_hooks::deployed(view, wanted);
    for desired in wanted.iter_mut().filter(|_| !namespaces.is_empty()) {
        let Some(hook) = hook(desired) else { continue };
        let key = desired.object.key().clone();
        let release = release_of(&desired.object).filter(|id| manifests.release(id).is_some());
        if release.is_some_and(|release| !releases.contains(release)) {
            continue;
        }
        let is_unchanged = !changed.contains(&key);
        let is_migration = is_unchanged && hook.phase == HookPhase::PreSync;
        if purpose == CommitPurpose::Rollback {
            if is_unchanged && runs_for_another_commit(view, &key)
                || is_migration && is_still_awaited(view, &key, &changed)
            {
                continue;
            }
            desired.origin.ended = Some(Ending::Succeeded);
        } else if hook.is_namespaced && !namespaces.contains(&key.namespace)
            || is_migration && keeps_running(view, &key, &changed)
        {
            continue;
        } else {
            release_hooks::schedule(view, manifests, &deployed, desired);
        }
        hooks.insert(key);
    }
    hooks
}

/// Marks the hooks that a commit has started as done, so that its workloads stop waiting.
pub(crate) fn skip_of_commit(
    view: &View,
    commit: &CommitName,
    wanted: &mut [DesiredObject],
) -> BTreeSet<Key> {
    let mut hooks = BTreeSet::new();
    for desired in wanted.iter_mut().filter(|desired| hook(desired).is_some()) {
        let key = desired.object.key();
        let is_own = view
            .origin_in(&commit.source, key)
            .is_some_and(|origin| origin.rollouts.contains(&commit.id));
        if is_own && !health::is_current(view, key) && !is_running_after_failure(view, key) {
            desired.origin.ended = Some(Ending::Succeeded);
            hooks.insert(key.clone());
        }
    }
    hooks
}

/// Marks the finished hooks as done that an operational write changes through a chart's values.
/// The next commit would otherwise take them for its own change.
fn skip_changed_release_hooks(view: &View, wanted: &mut [DesiredObject]) -> BTreeSet<Key> {
    let mut hooks = BTreeSet::new();
    for desired in wanted.iter_mut().filter(|desired| release_of(&desired.object).is_some()) {
        let key = desired.object.key();
        if hook(desired).is_some() && is_new(view, desired) && health::is_current(view, key) {
            desired.origin.ended = Some(Ending::Succeeded);
            hooks.insert(key.clone());
        }
    }
    hooks
}

fn is_new(view: &View, desired: &DesiredObject) -> bool {
    let key = desired.object.key();
    let is_unchanged = view.origin(key).is_some_and(|o| o.has_same_manifest(&desired.origin));
    let is_done = view.origin(key).is_some_and(|o| o.ended.is_some());
    !is_unchanged || !is_done && view.object(key).is_none_or(Object::is_terminating)
}

/// Whether a hook runs for an open rollout, and refers to no configuration among `changed`.
fn keeps_running(view: &View, key: &Key, changed: &BTreeSet<Key>) -> bool {
    let commit = view.origin(key).and_then(|o| view.commit_of(&o.source, o.rollouts.last()?));
    let Some(live) = view.object(key).filter(|live| Ending::of(live).is_none()) else {
        return false;
    };
    commit.is_some_and(|commit| rollout::is_open(&commit.status))
        && !template::configuration(live).iter().any(|used| changed.contains(used))
}

/// Whether a hook has not succeeded, and holds back a workload that is not among `changed`.
fn is_still_awaited(view: &View, key: &Key, changed: &BTreeSet<Key>) -> bool {
    let Some(origin) = view.origin(key).filter(|_| !health::is_current(view, key)) else {
        return false;
    };
    health::workloads(view)
        .filter(|other| !view.is_hook(other) && !changed.contains(other))
        .filter(|other| view.origin_in(&origin.source, other).is_some())
        .filter_map(|other| view.object(other))
        .any(|workload| order::hold_back(view, workload).is_some())
}

/// Whether a hook belongs to a rollout that is still in progress, and not to the failed one.
fn runs_for_another_commit(view: &View, key: &Key) -> bool {
    let Some(origin) = view.origin(key) else { return false };
    let commit = origin.rollouts.last().and_then(|id| view.commit_of(&origin.source, id));
    commit.is_some_and(|commit| {
        rollout::is_open(&commit.status)
            // A manual rollback reverts the applied commit; an automatic one reverts a failed
            // commit.
            && view.due_reverts().any(|(_, bad)| bad.source == origin.source)
    })
}

fn is_running_after_failure(view: &View, key: &Key) -> bool {
    let live = view.object(key).filter(|live| Ending::of(live).is_none());
    live.and_then(|live| kinds::order(live).hook).is_some_and(|h| h.phase == HookPhase::SyncFail)
}
