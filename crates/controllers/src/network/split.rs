//! Divides the endpoints of a Service between the two versions of a release.
//!
//! A version without traffic is not ready in the EndpointSlices, so that DNS and other proxies
//! avoid it too. If no other pod is ready, it serves anyway.

use std::collections::BTreeSet;

use canary::{Phase, settings::Settings, versions};
use controller_core::{pods, revisions::REVISION};
use k8s_openapi::api::core::v1::Pod;
use kinds::canary::Split;
use model::{Object, Selector};
use state::View;

/// How releases affect one Service.
#[derive(Default)]
pub(super) struct Division {
    /// The names of the pods that get no traffic.
    pub(super) withheld: BTreeSet<String>,
    pub(super) split: Option<Split>,
}

impl Division {
    pub(super) fn of(view: &View, namespace: &str, selector: &Selector) -> Self {
        let is_selected = |pod: &&Object| {
            pod.key().namespace == namespace && selector.matches(pod.meta().labels.as_ref())
        };
        let name = |pod: &Object| pod.key().name.to_string();
        let pods_of = |set: &Object| {
            BTreeSet::from_iter(view.owned_by(set.uid()).filter(is_selected).map(name))
        };
        let Self { mut withheld, mut split } = Self::default();
        for release in canary::active(view) {
            let retired = release.retired.iter().filter(|set| {
                set.namespace == namespace && versions::retired_by(view, set).is_some()
            });
            withheld.extend(retired.filter_map(|set| view.object(set)).flat_map(pods_of));
            for member in release.members.iter().filter(|member| {
                release.is_unfinished() && member.deployment.namespace == namespace
            }) {
                let own =
                    versions::newest(view, &member.deployment).map(pods_of).unwrap_or_default();
                // A Service has one weight, so a second release waits for the first.
                let is_split = !own.is_empty()
                    && release.status.phase == Phase::Progressing
                    && split.as_ref().is_none_or(|first| first.release == release.name);
                if is_split {
                    let tester_value = view
                        .object(&member.deployment)
                        .map(Settings::of)
                        .unwrap_or_default()
                        .tester_value;
                    let new = Split { tester_value, ..release.split() };
                    split.get_or_insert(new).pods.extend(own.iter().cloned());
                }
                withheld
                    .extend(own.into_iter().filter(|_| !is_split || release.status.weight == 0));
            }
        }
        for deployment in canary::unreadable::held(view) {
            let sets = versions::replica_sets(view, deployment.key()).map(|(set, _)| set);
            // The template may have changed since, but a held Deployment gets no new revision.
            let newest = sets.max_by_key(|set| set.annotation(REVISION)?.parse::<u64>().ok());
            withheld.extend(newest.into_iter().flat_map(pods_of));
        }
        if withheld.is_empty() && split.is_none() {
            return Self::default();
        }
        let ready = view.list::<Pod>(Some(namespace)).filter(|(object, pod)| {
            is_selected(object) && pods::is_active(object, pod) && pods::is_ready(pod)
        });
        let ready = BTreeSet::from_iter(ready.map(|(pod, _)| name(pod)));
        let serving = &ready - &withheld;
        let split = split
            .filter(|split| !ready.is_disjoint(&split.pods) && !serving.is_subset(&split.pods));
        if serving.is_empty() { Self::default() } else { Self { withheld, split } }
    }
}
