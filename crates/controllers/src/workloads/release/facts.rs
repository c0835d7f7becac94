//! Gathers what the next state of a release depends on.

use std::collections::BTreeSet;

use canary::{
    Member, Release,
    analysis::{self, Verdict},
    observation::PERIOD_SECONDS,
    progress::Facts,
    sizing::{CanarySizing, lacks_pods},
    versions,
};
use controller_core::Inputs;
use delivery::canaries;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use model::{Key, Object, Timestamp};
use state::View;

/// A new leader ends no step before it has had the time for two rounds of observations.
const FIRST_OBSERVATIONS_SECONDS: i64 = 3 * PERIOD_SECONDS as i64;

pub(super) fn gather<'a>(
    view: &View,
    release: &Release,
    inputs: &Inputs<'_>,
    after: &'a dyn Fn(Timestamp, i64) -> Timestamp,
) -> Facts<'a> {
    let deployments =
        || release.members.iter().filter_map(|member| view.object(&member.deployment));
    let short = deployments().find(|one| lacks_pods(view, release, one));
    let blocked = short.filter(|one| canaries::waits_for_node(view, one.key(), inputs.now));
    let blocked =
        blocked.map(|one| format!("{} is waiting for a node: see `mainstay status`", one.key()));
    let others = || {
        let waits = release.awaits_promotion() && !release.status.steps.is_empty();
        Some(waits.then(|| canaries::unready_workload(view, release))??.to_string())
    };
    let standby = |member: &Member| {
        let sizing = CanarySizing::new(view, release, view.object(&member.deployment)?);
        Some((member.stable_key(), sizing.standby_seconds()?))
    };
    Facts {
        now: inputs.now,
        after,
        deadline_seconds: release.deadline_seconds.unwrap_or(inputs.timing.commit_deadline_seconds),
        standby_seconds: release.members.iter().filter_map(standby).collect(),
        observed_from: inputs.leads_since.plus_seconds(FIRST_OBSERVATIONS_SECONDS),
        stopped: deployments().find_map(why_stopped).or(blocked),
        missing: short.map(|one| missing_pods(view, one.key())).or_else(others),
        freeze: canaries::freeze(view, release, inputs.now)
            .map(|hold| (hold.freeze, Timestamp(hold.until_at))),
        verdict: match canaries::failure(view, release) {
            Some(_) => Verdict::Failed("the rollout of the commit failed".to_owned()),
            None => analysis::of_release(view, release),
        },
    }
}

fn why_stopped(deployment: &Object) -> Option<String> {
    match &deployment.view::<Deployment>()?.spec {
        spec if spec.paused == Some(true) => Some(format!("{} is paused", deployment.key())),
        spec => {
            (spec.replicas == Some(0)).then(|| format!("{} is scaled to zero", deployment.key()))
        }
    }
}

/// Names the new pods, and the quota or policy that rejects them.
fn missing_pods(view: &View, deployment: &Key) -> String {
    let set = versions::newest(view, deployment).and_then(Object::view::<ReplicaSet>);
    let conditions = set.and_then(|set| set.status.as_ref()?.conditions.as_ref());
    let refusal =
        conditions.into_iter().flatten().find(|one| one.type_.as_deref() == Some("ReplicaFailure"));
    let cause = refusal.and_then(|one| one.message.as_ref()).map(|text| format!(" ({text})"));
    format!(
        "the new pods of {}/{}{}",
        deployment.namespace,
        deployment.name,
        cause.unwrap_or_default()
    )
}

/// The members against which nothing speaks when the cluster aborts a release.
pub(super) fn blameless(view: &View, release: &Release) -> BTreeSet<Key> {
    let has_failed = |member: &Member| {
        matches!(analysis::of_member(view, release, member), Verdict::Failed(_))
            || release.status.step_started_at.is_some()
                && view.object(&member.deployment).is_some_and(|one| lacks_pods(view, release, one))
    };
    release
        .members
        .iter()
        .filter(|one| !has_failed(one))
        .map(|one| one.deployment.clone())
        .collect()
}
