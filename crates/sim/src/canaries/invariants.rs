//! The guarantees of releases, checked after each log entry.

use std::collections::BTreeSet;

use canary::{
    Member, Phase, Release,
    analysis::{self, Verdict},
    versions,
};
use k8s_openapi::api::{apps::v1::ReplicaSet, core::v1::Pod, discovery::v1::EndpointSlice};
use kinds::canary::Split;
use model::{Key, Object};
use state::{Change, View};

use crate::world::World;

fn require(holds: bool, otherwise: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(otherwise)
}

impl World {
    pub(crate) fn examine_releases(&mut self, before: &View, after: &View, changes: &[&Change]) {
        let mut members = BTreeSet::new();
        for release in canary::active(after) {
            let earlier = canary::active(before).find(|one| one.name == release.name);
            let result = require(
                release.members.iter().all(|one| members.insert(&one.deployment)),
                "a Deployment is in two releases",
            )
            .and(earlier.map_or(Ok(()), |earlier| transition(before, earlier, release)))
            .and(
                release
                    .members
                    .iter()
                    .filter(|_| release.is_unfinished())
                    .try_for_each(|one| stable_version(after, one, changes, earlier.is_some())),
            );
            // A slice follows the record as it was before the entry.
            let untested = earlier.filter(|one| one.status.phase != Phase::Promoted);
            let written = changes.iter().filter(|change| !change.key.name.contains("-preview"));
            let mut slices = written.filter_map(|change| change.new.as_ref()?.view());
            let result = result
                .and(untested.map_or(Ok(()), |one| {
                    slices.try_for_each(|slice| traffic(before, one, slice))
                }));
            if let Err(what) = result {
                self.fail(format!("release of {}: {what}", release.commit));
            }
        }
    }
}

fn transition(view: &View, earlier: &Release, later: &Release) -> Result<(), &'static str> {
    let (old, new) = (&earlier.status, &later.status);
    require(old.phase == Phase::Progressing || old == new, "it changed after its end")?;
    require(new.phase != Phase::Aborted || new.weight == 0, "an aborted version has traffic")?;
    let mut deployments = earlier.members.iter().filter_map(|one| view.object(&one.deployment));
    let has_pods = deployments.all(|one| !canary::sizing::lacks_pods(view, earlier, one));
    require(
        new.weight <= old.weight || has_pods,
        "the weight rose before the pods were available",
    )?;
    let is_automatic =
        new.step > old.step && new.decisions.last().is_some_and(|last| last.by == "mainstay");
    require(
        !is_automatic || matches!(analysis::of_release(view, earlier), Verdict::Passed(_)),
        "it advanced without evidence",
    )
}

fn stable_version(
    view: &View,
    member: &Member,
    changes: &[&Change],
    has_existed: bool,
) -> Result<(), &'static str> {
    require(
        member.copies().chain([member.stable_key()]).all(|key| view.object(&key).is_some()),
        "an object of the stable version is missing",
    )?;
    let desired = view.object(&member.deployment).map(versions::desired);

    for change in changes.iter().filter(|_| has_existed) {
        require(member.copies().all(|key| key != change.key), "the stable configuration changed")?;
        if change.key == member.stable_key() {
            let [old, new] = [&change.old, &change.new]
                .map(|set| set.as_ref()?.view::<ReplicaSet>()?.spec.replicas);
            require(new >= old.min(desired), "the stable version was scaled down")?;
        }
    }
    Ok(())
}

/// Checks a slice that is written: a version that was not promoted gets at most the weight of its
/// step. Only with a weight does it stand in for a stable version that has no ready pod.
fn traffic(view: &View, release: &Release, slice: &EndpointSlice) -> Result<(), &'static str> {
    let usable = slice
        .endpoints
        .iter()
        .flatten()
        .filter(|one| agent_core::network::rules::conditions(one) != (false, false));
    let split = Split::of(slice);
    for endpoint in usable {
        let pod = endpoint.target_ref.as_ref().and_then(|pod| {
            view.object(&Key::of::<Pod>(pod.namespace.as_ref()?, pod.name.as_ref()?))
        });
        let is_in = |set: Option<&Object>| {
            set.is_some_and(|set| pod.and_then(Object::controller_uid) == Some(set.uid()))
        };
        if release.members.iter().any(|member| is_in(versions::newest(view, &member.deployment))) {
            let allowed = release.status.steps.iter().take(release.status.step + 1).next_back();
            let allowed = allowed.map_or(0, |step| step.weight).min(release.status.weight);
            let weight = split
                .as_ref()
                .filter(|split| split.contains(endpoint))
                .map_or(100, |split| split.weight);
            require(
                allowed > 0 && (weight <= allowed || pod.is_some_and(Object::is_terminating)),
                "the new version gets more traffic than its step allows",
            )?;
        }
        let mut abandoned =
            release.retired.iter().filter(|set| versions::retired_by(view, set).is_some());
        require(
            !abandoned.any(|set| is_in(view.object(set))),
            "an abandoned version gets traffic",
        )?;
    }
    Ok(())
}
