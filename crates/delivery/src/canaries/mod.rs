//! The part of canary and blue-green releases that belongs to commits.
//!
//! In: a candidate and a View. Out: its problems, and the objects that are stored together with it:
//! the record of its release, and the stable version's configuration. Called by `admit`; the
//! controller of releases asks this module about freezes and the rest of a rollout.

mod changes;
mod copies;
mod deferral;
mod request;
pub(crate) mod resume;
pub(crate) mod start;
mod validation;

use std::collections::BTreeSet;

use canary::{Action, Phase, Release, sizing::CanarySizing, versions};
use kinds::{CommitHold, RolloutState};
use model::{CommitId, Key, NodeName, Object, Problem, Timestamp};
use state::{Origin, View};

pub use self::request::{CanaryRequest, TRAILER};
pub(crate) use self::{request::SKIP, validation::validate};
use crate::{
    candidate::Candidate, freeze, health::health_summary, host_fault::FaultyNodes, rollout,
};

/// For the preview of a commit: the release that it would start.
pub fn announcement(view: &View, candidate: &Candidate) -> Option<Problem> {
    let start = start::plan(view, candidate);
    let status = start.status.filter(|one| one.phase == Phase::Progressing)?;
    let pods: i64 = start.additional_pods.iter().map(|(_, count)| i64::from(*count)).sum();
    let weights = String::from_iter(status.steps.iter().map(|step| format!("{}%, ", step.weight)));
    let message = format!(
        "the new version of {} gets {weights}100% of the traffic, and needs room for {pods} pod(s) beside the stable version",
        status.deployments.join(", ")
    );
    Some(Problem { message, ..Problem::default() })
}

/// The Deployments whose release a commit would start, each with the most pods that would run
/// beside the stable ones.
pub fn additional_pods(view: &View, candidate: &Candidate) -> Vec<(Object, i32)> {
    start::plan(view, candidate).additional_pods
}

/// Whether a source has an aborted version that is not reverted.
pub fn has_aborted(view: &View, source: &str) -> bool {
    canary::active(view).any(|one| {
        one.commit.source == source && one.status.phase == Phase::Aborted && one.is_unfinished()
    })
}

/// For a manual rollback: the Deployments whose version in its target was never promoted.
pub(crate) fn unpromoted_in(view: &View, source: &str, target: &CommitId) -> Vec<Problem> {
    let admitted_at = |id| view.commit_of(source, id)?.status.timings.admitted_at;
    let unfinished =
        canary::active(view).filter(|one| one.commit.source == source && one.is_unfinished());
    let members = unfinished
        .flat_map(|release| &release.members)
        .filter(|member| admitted_at(target) > admitted_at(&member.stable_commit));
    let warning = |member: &canary::Member| {
        let message = format!(
            "{} has a version of {} that was not promoted; the last commit with its stable version is {}",
            target.short(),
            member.deployment,
            member.stable_commit.short()
        );
        Problem { message, ..Problem::default() }
    };
    members.map(warning).collect()
}

/// The freeze that covers a Deployment of a release.
pub fn freeze(view: &View, release: &Release, now: Timestamp) -> Option<CommitHold> {
    let keys = Vec::from_iter(release.members.iter().map(|member| member.deployment.clone()));
    freeze::covers(view, &release.commit.source, &keys, now)
}

/// The nodes that are not ready, or whose pods are not known to be reachable.
pub fn faulty_nodes(view: &View) -> BTreeSet<NodeName> {
    FaultyNodes::of(view).0
}

/// Whether the fault of a node explains why a workload lacks pods.
pub fn waits_for_node(view: &View, workload: &Key, now: Timestamp) -> bool {
    FaultyNodes::of(view).block(view, workload, now)
}

/// Why the rollout of a release's commit has failed, if it has.
pub fn failure<'a>(view: &'a View, release: &Release) -> Option<&'a str> {
    let rollout = view.commit(&release.commit)?.status.rollout.as_ref()?;
    (rollout.state == RolloutState::Failed).then_some(&rollout.message)
}

/// Another workload of the release's commit that has started and is not ready.
pub fn unready_workload(view: &View, release: &Release) -> Option<Key> {
    let source = release.commit.source.as_str();
    let started = health_summary(view, source)
        .waiting
        .into_iter()
        .filter(|one| one.reason != health::WAITING);
    started.map(|one| one.key).find(|key| {
        canary::of_deployment(view, key).is_none()
            && rollout::membership(view, source, key)
                .is_some_and(|one| one.owner == release.commit.id)
    })
}

/// Whether a source has a release in progress, whose steps have deadlines of their own.
pub(crate) fn is_in_progress(view: &View, source: &str) -> bool {
    let mut held =
        canary::unreadable::held(view).into_iter().filter_map(|one| view.origin(one.key()));
    held.any(|origin| origin.source == source)
        || canary::active(view)
            .any(|one| one.commit.source == source && one.status.phase == Phase::Progressing)
}

/// When a source's last release ended. Hooks that waited for it get their time from then on.
pub(crate) fn ended_at(view: &View, source: &str) -> Option<i64> {
    let running =
        canary::active(view).filter(|one| one.commit.source == source).map(|one| &one.status);
    let ended = view.commits_of(source).filter_map(|(.., commit)| commit.status.canary.as_deref());
    let last = running.chain(ended).filter_map(|status| status.decisions.last());
    last.filter(|decision| decision.action != Action::Advanced).map(|decision| decision.at).max()
}

/// Whether `waiter` can start before the promotion of a Deployment that it waits for, because the
/// release needs the waiter too.
pub(crate) fn lets_start(view: &View, key: &Key, waiter: &Object) -> bool {
    let needs = |member: &Object| {
        let order = kinds::order(member);
        member.key() == waiter.key()
            || order.after.contains(waiter.key())
            || order.wave > kinds::order(waiter).wave
    };
    canary::of_deployment(view, key).is_some_and(|(release, _)| {
        release.status.phase == Phase::Progressing
            && view.object(key).is_some_and(|deployment| {
                let required = CanarySizing::new(view, release, deployment).required();
                versions::available(versions::newest(view, key)) >= required.min(1)
            })
            && release.members.iter().filter_map(|one| view.object(&one.deployment)).any(needs)
    })
}

/// The rollout whose order a workload follows. A release of only its configuration counts too.
pub(crate) fn ordering<'a>(view: &'a View, key: &Key) -> Option<rollout::RolloutOrder<'a>> {
    let origin = view.origin(key)?;
    rollout::ordering(view, origin).or_else(|| {
        let (release, _) = canary::of_deployment(view, key)?;
        rollout::ordering(view, &Origin { commit: release.commit.id.clone(), ..origin.clone() })
    })
}

/// Whether an object has left Git, and is kept for a stable version.
pub(crate) fn is_deferred(view: &View, key: &Key) -> bool {
    view.object(key).is_some() && canary::active(view).any(|release| release.deferred.contains(key))
}
