//! Canary and blue-green releases: moves each through its steps, and removes what it leaves behind.
//!
//! In: the records that `delivery` stores with a commit. Out: their next states, which the
//! controllers of Deployments and EndpointSlices follow. The crate `canary` has the state machine.

mod facts;
mod helpers;

use std::collections::BTreeSet;

use canary::{
    Action, Member, Phase, Release, RolloutStage,
    history::{self, VersionHistory},
    progress::DRAIN_SECONDS,
    versions,
};
use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::api::{
    apps::v1::Deployment,
    coordination::v1::Lease,
    core::v1::{Event, Node, Pod},
};
use kinds::Commit;
use model::{Key, Object, Timestamp};
use state::{Change, Command, OutboxItem, View};

const NAME: &str = "canary-controller";

/// Runs every release.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    let deleted = helpers::orphaned_previews(view).map(|(record, _)| record);
    let records = canary::records(view).map(|(record, _)| record).chain(history::records(view));
    records.map(|record| record.key().clone()).chain(deleted).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = &change.key;
    if key.is::<Event>() || key.is::<Lease>() || key.is::<Node>() {
        return BTreeSet::new();
    }
    if canary::is_record(key) && change.new.is_none() {
        return all(view);
    }
    let is_near = |release: &Release| {
        release.status.deployments.iter().any(|name| name.split('/').next() == Some(&key.namespace))
    };
    let concerned = canary::records(view).filter(|(record, release)| {
        key.namespace.is_empty()
            || record.key() == key
            || release.awaits_promotion()
            || is_near(release)
    });
    let is_deleted = key.is::<Deployment>() && change.new.is_none();
    let history = is_deleted.then(|| view.object(&history::key_for(key))).flatten();
    concerned.map(|(record, _)| record).chain(history).map(|record| record.key().clone()).collect()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    if history::is_record(key) {
        let mut batch = Batch::default();
        let is_orphaned = |record: &&Object| {
            VersionHistory::read(record).is_some_and(|one| one.is_orphaned(view))
        };
        view.object(key).filter(is_orphaned).into_iter().for_each(|record| batch.delete(record));
        return batch.into_result(None);
    }
    let Some((record, release)) =
        view.object(key).and_then(|record| Some((record, Release::of(record)?)))
    else {
        let mut batch = Batch::default();
        let previews = helpers::orphaned_previews(view).filter(|(record, _)| record == key);
        previews.for_each(|(_, service)| batch.delete(service));
        return batch.into_result(None);
    };
    let (mut batch, head) = (Batch::default(), view.head_of(&release.commit.source));
    if release.is_restored {
        head.iter().for_each(|_| batch.delete(record));
        return batch.into_result(None);
    }
    let mut next = release.clone();
    let has_lost_stable = |member: &mut Member| {
        release.is_unfinished() && view.object(&member.stable_key()).is_none()
    };
    let lost = Vec::from_iter(next.members.extract_if(.., has_lost_stable));
    next.deferred.extend(lost.iter().flat_map(Member::copies));
    if !lost.is_empty() && next.members.is_empty() {
        next.supersede("ended, because its stable version was deleted");
    }
    let after = |since, seconds| inputs.after_leader(since, seconds);
    let mut wake_at = next.advance(&facts::gather(view, release, inputs, &after));
    if release.status.phase == Phase::Progressing && next.status.phase == Phase::Aborted {
        next.blameless = facts::blameless(view, release);
    }
    let mut commands =
        if next == *release { publish(view, release) } else { vec![next.replace(record)] };
    match drain_at(release, inputs).filter(|_| commands.is_empty()) {
        Some(at) if at <= inputs.now => commands = replace_standby_pods(view, record, release),
        at => wake_at = wake_at.into_iter().chain(at).min(),
    }
    if commands.is_empty() {
        commands = helpers::sync(view, release);
    }
    if commands.is_empty() && is_over(view, release) {
        leftovers(view, release).chain([record]).for_each(|object| batch.delete(object));
        commands = batch.into_commands();
    }
    ReconcileResult { commands, wake_at, ..ReconcileResult::default() }
}

/// When the pods that stay after a promotion must end their connections.
fn drain_at(release: &Release, inputs: &Inputs<'_>) -> Option<Timestamp> {
    let is_due = release.keep_seconds > Some(DRAIN_SECONDS) && !release.is_drained;
    release.since.filter(|_| is_due).map(|since| inputs.after_leader(since, DRAIN_SECONDS.into()))
}

/// Weights steer only new connections. A pod that terminates closes the others without losing a
/// request, and its successor gets none.
fn replace_standby_pods(view: &View, record: &Object, release: &Release) -> Vec<Command> {
    let mut batch = Batch::default();
    batch.replace(record, &Release { is_drained: true, ..release.clone() }.to_object().value());
    retired_pods(view, release).for_each(|pod| batch.delete(pod));
    batch.into_commands()
}

/// The pods of the versions that a release has retired, unless they are terminating.
fn retired_pods<'a>(view: &'a View, release: &'a Release) -> impl Iterator<Item = &'a Object> {
    let sets = release.retired.iter().filter(|set| versions::retired_by(view, set).is_some());
    let owned = sets.filter_map(|set| view.object(set)).flat_map(|set| view.owned_by(set.uid()));
    owned.filter(|one| one.key().is::<Pod>() && !one.is_terminating())
}

/// Copies the status to the commit, and reports new decisions in events and in the commit's note.
fn publish(view: &View, release: &Release) -> Vec<Command> {
    let object = view.object(&Key::of::<Commit>("", &release.commit.to_string()));
    let Some((object, commit)) = object.zip(view.commit(&release.commit)) else {
        return Vec::new();
    };
    // A commit that is applied again has a new release, and one without steps may run beside it.
    let rank =
        |one: &Release| (!one.status.steps.is_empty(), !one.members.is_empty(), one.name.clone());
    let is_replaced = canary::active(view)
        .any(|other| other.commit == release.commit && rank(other) > rank(release))
        || release.status.steps.is_empty()
            && commit.status.canary.as_ref().is_some_and(|shown| !shown.steps.is_empty());
    if is_replaced || commit.status.canary.as_deref() == Some(&release.status) {
        return Vec::new();
    }
    let (mut status, mut batch) = (commit.status.clone(), Batch::default());
    let known =
        status.canary.replace(Box::new(release.status.clone())).unwrap_or_default().decisions;
    batch.status(object, &status);
    for decision in release.status.decisions.iter().filter(|decision| !known.contains(decision)) {
        let (reason, message) = (
            format!("Canary{:?}", decision.action),
            format!("Commit {} was {decision}", release.commit.id.short()),
        );
        let report = if decision.action == Action::Aborted { Batch::warning } else { Batch::event };
        for deployment in
            release.members.iter().filter_map(|member| view.object(&member.deployment))
        {
            report(&mut batch, deployment, NAME, &reason, message.clone());
        }
    }
    let note = (known != release.status.decisions)
        .then(|| Command::Enqueue(OutboxItem::Note(release.commit.clone())));
    batch.into_commands().into_iter().chain(note).collect()
}

/// Whether only one version has pods that could get traffic.
fn is_over(view: &View, release: &Release) -> bool {
    let mut stages = release.members.iter().map(|member| RolloutStage::of_member(release, member));
    !release.is_unfinished()
        && release.keep_seconds.is_none()
        && retired_pods(view, release).next().is_none()
        && !stages.any(|stage| stage.has_pods_to_replace(view))
}

/// The objects that were kept for the stable version, unless Git or another release has them.
fn leftovers<'a>(view: &'a View, release: &Release) -> impl Iterator<Item = &'a Object> + use<'a> {
    let kept = |one: &Release| {
        BTreeSet::from_iter(
            one.members.iter().flat_map(Member::copies).chain(one.deferred.iter().cloned()),
        )
    };
    let needed =
        canary::active(view).filter(|other| !is_over(view, other)).flat_map(kept).collect();
    let unused = (&kept(release) - &needed).into_iter().filter(|key| view.origin(key).is_none());
    unused.filter_map(|key| view.object(&key))
}
