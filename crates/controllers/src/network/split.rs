//! Divides the endpoints of a Service between the two versions of a release.
//!
//! A version without traffic is not ready in the EndpointSlices, so that DNS and other proxies
//! avoid it too.

use std::collections::BTreeSet;

use canary::{PodRole, PodRoles, Release, settings::Settings, versions};
use controller_core::pods;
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
        let is_selected = |object: &Object| selector.matches(object.meta().labels.as_ref());
        let name = |pod: &Object| pod.key().name.to_string();
        let roles = PodRoles::in_namespace(view, namespace);
        let mut division = Self::default();
        let mut standby = BTreeSet::new();
        for (set, role) in roles.iter().filter(|(set, _)| is_selected(set)) {
            let Some(deployment) = versions::owner(set).and_then(|key| view.object(&key)) else {
                continue;
            };
            // A Service for only this version, such as its preview, has nothing to divide.
            let mut siblings = versions::replica_sets(view, deployment.key());
            if !siblings.any(|(other, _)| other.key() != set.key() && is_selected(other)) {
                continue;
            }
            let own = Vec::from_iter(view.owned_by(set.uid()).map(name));
            match role {
                PodRole::Canary(release) => division.add_canary(release, deployment, own),
                PodRole::Standby => standby.extend(own),
                PodRole::Withheld => division.withheld.extend(own),
                PodRole::Replica => {}
            }
        }
        if standby.is_empty() && division.split.is_none() {
            return division;
        }
        let ready = view.list::<Pod>(Some(namespace)).filter(|(object, pod)| {
            is_selected(object) && pods::is_active(object, pod) && pods::is_ready(pod)
        });
        let ready = BTreeSet::from_iter(ready.map(|(pod, _)| name(pod)));
        if !(&ready - &division.withheld).is_subset(&standby) {
            division.withheld.extend(standby);
        }
        division.split.take_if(|split| ready.is_disjoint(&split.pods));
        division
    }

    fn add_canary(&mut self, release: &Release, deployment: &Object, pods: Vec<String>) {
        let split = self.split.get_or_insert_with(|| Split {
            tester_value: Settings::of(deployment).tester_value,
            ..release.split()
        });
        // A Service has one weight, so a second release waits for the first.
        let is_first = split.release == release.name;
        if !is_first || split.weight == 0 {
            self.withheld.extend(pods.iter().cloned());
        }
        if is_first {
            split.pods.extend(pods);
        }
    }
}
