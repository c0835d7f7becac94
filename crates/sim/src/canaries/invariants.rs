//! The guarantees of releases, checked after each log entry.

use std::collections::BTreeSet;

use canary::{
    Member, Phase, Release,
    analysis::{self, Verdict},
    versions,
};
use k8s_openapi::api::{apps::v1::ReplicaSet, discovery::v1::EndpointSlice};
use kinds::canary::Split;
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
    let canary =
        versions::newest(view, &member.deployment).map(|set| format!("{}-", set.key().name));
    for change in changes.iter().filter(|_| has_existed) {
        require(member.copies().all(|key| key != change.key), "the stable configuration changed")?;
        if change.key == member.stable_key() {
            let [old, new] = [&change.old, &change.new]
                .map(|set| set.as_ref()?.view::<ReplicaSet>()?.spec.replicas);
            require(new >= old.min(desired), "the stable version was scaled down")?;
        }
        if let Some((slice, canary)) =
            change.new.as_ref().and_then(|one| one.view::<EndpointSlice>()).zip(canary.as_ref())
        {
            let ready = slice
                .endpoints
                .iter()
                .flatten()
                .filter(|one| agent_core::network::rules::conditions(one).0);
            let has = |set: &str| {
                ready
                    .clone()
                    .flat_map(|one| &one.target_ref)
                    .flat_map(|pod| &pod.name)
                    .any(|pod| pod.starts_with(set))
            };
            require(
                Split::of(slice).is_some_and(|split| split.weight > 0)
                    || !has(canary)
                    || !has(&member.stable),
                "the new version has traffic without a weight",
            )?;
        }
    }
    Ok(())
}
