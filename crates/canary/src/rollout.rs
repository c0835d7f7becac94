//! The one description of a workload's rollout: how far it is, and which of its pods serve.
//!
//! Endpoints, disruption budgets, autoscalers, health and the Deployment's status read this, and
//! not the records of releases.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use model::{Key, Object};
use state::{Change, View};

use crate::{
    Member, Phase, Release, active, changed, is_record, of_deployment, unreadable, versions,
};

/// How far the rollout of a workload is.
#[derive(Clone, Copy, Debug)]
pub enum RolloutStage<'a> {
    /// It is in no release, so its own status tells.
    Ordinary,
    /// The record of its release cannot be read, so nothing changes.
    Held(&'a Object),
    /// The new version takes its steps beside the stable one.
    Testing(&'a Release, &'a Member),
    /// The new version has failed, and the stable one serves.
    Aborted(&'a Release, &'a Member),
    /// The new version is promoted, and replaces the stable pods in a rolling update.
    Replacing(&'a Release, &'a Member),
    /// The new version is promoted, and has taken all traffic at once.
    Switched(&'a Release, &'a Member),
}

impl<'a> RolloutStage<'a> {
    /// The stage of any workload.
    pub fn of(view: &'a View, workload: &Object) -> Self {
        if !workload.key().is::<Deployment>() {
            return Self::Ordinary;
        }
        match of_deployment(view, workload.key()) {
            Some((release, member)) => Self::of_member(release, member),
            None => unreadable::holding(view, workload).map_or(Self::Ordinary, Self::Held),
        }
    }

    /// The stage of a Deployment in a release.
    pub fn of_member(release: &'a Release, member: &'a Member) -> Self {
        match release.status.phase {
            Phase::Progressing => Self::Testing(release, member),
            Phase::Aborted | Phase::Superseded => Self::Aborted(release, member),
            Phase::Promoted if release.retired.contains(&member.stable_key()) => {
                Self::Switched(release, member)
            }
            Phase::Promoted => Self::Replacing(release, member),
        }
    }

    /// Whether the rolling update after a promotion has stable pods left to replace.
    pub fn has_pods_to_replace(self, view: &View) -> bool {
        let Self::Replacing(_, member) = self else { return false };
        view.object(&member.stable_key()).is_some_and(|set| {
            versions::size(set) > 0 || !view.owned_by(set.uid()).all(Object::is_terminating)
        })
    }
}

/// What the pods of a ReplicaSet are for.
#[derive(Clone, Copy, Debug)]
pub enum PodRole<'a> {
    /// They are the replicas of their workload.
    Replica,
    /// They run in addition, and get the share of this release's step.
    Canary(&'a Release),
    /// They were stable until just now, and get traffic only if no other pod is ready.
    Standby,
    /// They were never promoted, and get no traffic.
    Withheld,
}

impl PodRole<'_> {
    /// Whether the workload depends on such a pod. Only these count for a disruption budget.
    pub fn is_replica(self) -> bool {
        matches!(self, Self::Replica)
    }

    /// Whether such a pod gets public traffic when it is ready.
    pub fn gets_traffic(self) -> bool {
        match self {
            Self::Replica => true,
            Self::Canary(release) => release.status.weight > 0,
            Self::Standby | Self::Withheld => false,
        }
    }
}

/// The ReplicaSets whose pods are not replicas, in the order of their releases.
#[derive(Debug, Default)]
pub struct PodRoles<'a>(Vec<(&'a Object, PodRole<'a>)>);

impl<'a> PodRoles<'a> {
    /// The roles in a namespace.
    pub fn in_namespace(view: &'a View, namespace: &str) -> Self {
        Self::collect(view, |deployment| deployment.namespace == namespace)
    }

    /// The roles of one workload's pods.
    pub fn in_workload(view: &'a View, workload: &Key) -> Self {
        Self::collect(view, |deployment| deployment == workload)
    }

    /// For the change of a release: the namespaces in which it may change roles.
    pub fn changed_namespaces(change: &Change, view: &View) -> Option<BTreeSet<String>> {
        is_record(&change.key)
            .then(|| changed(change, view).iter().map(|key| key.namespace.to_string()).collect())
    }

    fn collect(view: &'a View, is_wanted: impl Fn(&Key) -> bool) -> Self {
        let mut roles = Vec::new();
        for release in active(view) {
            let retired = release.retired.iter().filter_map(|key| view.object(key)).filter(|set| {
                versions::owner(set).is_some_and(|owner| is_wanted(&owner))
                    && versions::retired_by(view, set.key()).is_some()
            });
            let was_stable = release.status.phase == Phase::Promoted;
            roles.extend(
                retired.map(|set| {
                    (set, if was_stable { PodRole::Standby } else { PodRole::Withheld })
                }),
            );
            for member in release.members.iter().filter(|member| is_wanted(&member.deployment)) {
                let role = match RolloutStage::of_member(release, member) {
                    RolloutStage::Testing(..) => PodRole::Canary(release),
                    RolloutStage::Aborted(..) => PodRole::Withheld,
                    _ => continue,
                };
                let newest = versions::newest(view, &member.deployment);
                roles.extend(
                    newest.filter(|set| set.key().name != member.stable).map(|set| (set, role)),
                );
            }
        }
        for deployment in unreadable::held(view).into_iter().filter(|one| is_wanted(one.key())) {
            // The template may have changed since, but a held Deployment gets no new revision.
            let mut sets = versions::by_revision(view, deployment.key());
            let newest = sets.pop().filter(|_| sets.iter().any(|set| versions::size(set) > 0));
            roles.extend(newest.map(|set| (set, PodRole::Withheld)));
        }
        Self(roles)
    }

    /// The role of a pod, or of the pods of a ReplicaSet.
    pub fn of(&self, object: &Object) -> PodRole<'a> {
        let uid = if object.key().is::<ReplicaSet>() {
            Some(object.uid())
        } else {
            object.controller_uid()
        };
        self.iter()
            .find(|(set, _)| Some(set.uid()) == uid)
            .map_or(PodRole::Replica, |(_, role)| role)
    }

    /// Each of these ReplicaSets with its role.
    pub fn iter(&self) -> impl Iterator<Item = (&'a Object, PodRole<'a>)> {
        self.0.iter().copied()
    }
}
