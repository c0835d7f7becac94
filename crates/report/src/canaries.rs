//! Canary and blue-green releases, with both versions side by side.

use canary::{Member, Release, RolloutStage, Version, versions};
use k8s_openapi::api::apps::v1::ReplicaSet;
use kinds::canary::CanaryStatus;
use model::Object;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

/// The directory of the status branch with the unfinished releases.
pub const CANARIES: &str = "canaries";

/// A release that has two versions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CanaryReport {
    /// The name of the GitSource.
    pub source: String,
    /// The full ID of the commit that started the release.
    pub commit: String,
    /// The progress.
    #[serde(flatten)]
    pub status: CanaryStatus,
    /// The stable and the new version of each Deployment.
    pub versions: Vec<VersionReport>,
    /// The Services that lead only to the new version, as `name.namespace`.
    pub previews: Vec<String>,
}

/// One version of a Deployment. The requests are those of the last step that has started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VersionReport {
    /// The namespace of the Deployment.
    pub namespace: String,
    /// The name of the Deployment.
    pub deployment: String,
    /// Which version this is.
    pub version: Version,
    /// The full ID of a commit with this version.
    pub commit: String,
    /// The images of its containers.
    pub images: Vec<String>,
    /// Its percentage of the traffic.
    pub weight: u8,
    /// The number of pods that it should have.
    pub desired: i32,
    /// The number of its available pods.
    pub available: i32,
    /// The requests that it has served through Ingresses and Gateways.
    pub requests: u64,
    /// Those that failed.
    pub errors: u64,
    /// An upper bound for the 90th percentile of their latency, in milliseconds.
    pub p90_ms: Option<f64>,
}

/// The releases of a namespace, or all.
pub fn all(view: &View, namespace: Option<&str>) -> Vec<CanaryReport> {
    canary::active(view)
        .map(|release| CanaryReport::of(view, release, namespace))
        .filter(|one| !one.versions.is_empty())
        .collect()
}

impl CanaryReport {
    /// The report for a reader of one namespace, or of all.
    pub fn of(view: &View, release: &Release, namespace: Option<&str>) -> Self {
        let members = || {
            release
                .members
                .iter()
                .filter(|member| namespace.is_none_or(|own| member.deployment.namespace == own))
        };
        let mut status = CanaryStatus {
            deployments: members().map(Member::name).collect(),
            ..release.status.clone()
        };
        if status.deployments.len() < release.members.len() {
            status.message =
                format!("{:?} together with other namespaces", status.phase).to_lowercase();
            status.decisions.iter_mut().for_each(|decision| decision.reason.clear());
        }
        let previews = members()
            .flat_map(|member| versions::services(view, member))
            .map(|(service, _)| versions::preview_of(service.key()));
        let previews =
            previews.filter(|key| view.object(key).is_some() && view.origin(key).is_none());
        Self {
            source: release.commit.source.to_string(),
            commit: release.commit.id.to_string(),
            status,
            versions: members()
                .flat_map(|member| {
                    [Version::Stable, Version::Canary]
                        .map(|which| version(view, release, member, which))
                })
                .collect(),
            previews: previews.map(|key| format!("{}.{}", key.name, key.namespace)).collect(),
        }
    }
}

/// The new version's percentage of the traffic. In a rolling update, it follows from the pods.
fn canary_share(view: &View, release: &Release, member: &Member) -> u8 {
    let RolloutStage::Replacing(..) = RolloutStage::of_member(release, member) else {
        return release.status.weight;
    };
    let new = versions::available(versions::newest(view, &member.deployment));
    let all = new + versions::available(view.object(&member.stable_key()));
    (100 * new).checked_div(all).and_then(|share| share.try_into().ok()).unwrap_or(100)
}

fn version(view: &View, release: &Release, member: &Member, version: Version) -> VersionReport {
    let share = canary_share(view, release, member);
    let (set, commit, weight) = match version {
        Version::Stable => {
            (view.object(&member.stable_key()), &member.stable_commit, 100_u8.saturating_sub(share))
        }
        Version::Canary => (versions::newest(view, &member.deployment), &release.commit.id, share),
    };
    let spec = set.and_then(Object::view::<ReplicaSet>).map(|set| &set.spec);
    let pod = spec.and_then(|spec| spec.template.as_ref()?.spec.as_ref());
    let traffic = release
        .observed
        .traffic
        .get(&member.name())
        .map(|both| both[version as usize].clone())
        .unwrap_or_default();
    VersionReport {
        namespace: member.deployment.namespace.to_string(),
        deployment: member.deployment.name.to_string(),
        version,
        commit: commit.to_string(),
        images: pod
            .iter()
            .flat_map(|pod| &pod.containers)
            .filter_map(|one| one.image.clone())
            .collect(),
        weight,
        desired: spec.and_then(|spec| spec.replicas).unwrap_or(0),
        available: versions::available(set),
        requests: traffic.requests(),
        errors: traffic.errors,
        p90_ms: traffic.latency.p90_ms(),
    }
}
