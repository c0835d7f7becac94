//! The next step of a StatefulSet.

use std::{collections::BTreeMap, ops::Range};

use k8s_openapi::api::apps::v1::StatefulSet;
use model::Object;

use crate::workloads::{availability::Availability, rollout::share};

/// One pod of the StatefulSet.
#[derive(Debug)]
pub(super) struct Member<'a> {
    pub(super) object: &'a Object,
    pub(super) revision: &'a str,
    /// Whether the pod has ended by itself.
    pub(super) is_over: bool,
    pub(super) is_ready: bool,
    pub(super) is_available: bool,
}

/// The pods that an update replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Update {
    /// A user deletes the pods to replace.
    OnDelete,
    /// The pods from position `from` on; at most `most` pods may be unavailable at once.
    Partition { from: i32, most: usize },
}

/// The settings of a StatefulSet that decide its next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rules<'a> {
    /// The ordinal of the first pod.
    pub(super) start: i32,
    pub(super) replicas: i32,
    /// Whether each pod waits until the pods before it are available.
    pub(super) in_order: bool,
    pub(super) update: Update,
    /// The revision of the current template.
    pub(super) newest: &'a str,
}

/// Creates or deletes the pod with this ordinal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PodAction {
    Create(i32),
    Delete(i32),
}

impl<'a> Rules<'a> {
    pub(super) fn of(set: &StatefulSet, newest: &'a str) -> Self {
        let spec = &set.spec;
        let replicas = spec.replicas.unwrap_or(1);
        let strategy = spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|s| s.rolling_update.as_ref());
        let most = rolling.and_then(|r| r.max_unavailable.as_ref());
        let most = most.map_or(1, |most| share(Some(most), replicas, true)).max(1);
        let update = match strategy.and_then(|s| s.type_.as_deref()) {
            Some("OnDelete") => Update::OnDelete,
            _ => Update::Partition {
                from: rolling.and_then(|r| r.partition).unwrap_or(0),
                most: usize::try_from(most).unwrap_or(1),
            },
        };
        Self {
            start: spec.ordinals.as_ref().and_then(|o| o.start).unwrap_or(0),
            replicas,
            in_order: spec.pod_management_policy.as_deref() != Some("Parallel"),
            update,
            newest,
        }
    }

    /// The ordinals of the desired pods.
    pub(super) fn ordinals(&self) -> Range<i32> {
        self.start..self.start.saturating_add(self.replicas)
    }

    /// Whether a pod that is created now gets the newest revision.
    pub(super) fn is_new(&self, ordinal: i32) -> bool {
        match self.update {
            Update::OnDelete => true,
            Update::Partition { from, .. } => ordinal >= self.start.saturating_add(from),
        }
    }

    /// Whether the update replaces a pod.
    fn replaces(&self, ordinal: i32, member: &Member<'_>) -> bool {
        self.update != Update::OnDelete && self.is_new(ordinal) && member.revision != self.newest
    }
}

/// How many of the desired pods are available, and how many an update may take away.
pub(super) fn availability(members: &BTreeMap<i32, Member<'_>>, rules: &Rules<'_>) -> Availability {
    let desired = || members.iter().filter(|(ordinal, _)| rules.ordinals().contains(ordinal));
    Availability {
        desired: rules.ordinals().len(),
        available: desired().filter(|(_, member)| member.is_available).count(),
        has_outdated: desired().any(|(ordinal, member)| rules.replaces(*ordinal, member)),
        max_unavailable: match rules.update {
            Update::OnDelete => 0,
            Update::Partition { most, .. } => most,
        },
    }
}

/// The next changes; none while a pod has to start or terminate first.
///
/// An unavailable pod of an earlier revision is replaced immediately, whereas Kubernetes waits for
/// it forever: deleting it makes nothing worse, and the new revision may fix it.
pub(super) fn next(members: &BTreeMap<i32, Member<'_>>, rules: &Rules<'_>) -> Vec<PodAction> {
    let mut deeds = Vec::new();
    for ordinal in rules.ordinals() {
        let member = members.get(&ordinal);
        if member.is_some_and(|member| member.is_available) {
            continue;
        }
        match member {
            None => deeds.push(PodAction::Create(ordinal)),
            Some(member) if member.object.is_terminating() => {}
            Some(member) if member.is_over || rules.replaces(ordinal, member) => {
                deeds.push(PodAction::Delete(ordinal));
            }
            Some(_) => {}
        }
        if rules.in_order {
            return deeds;
        }
    }
    let first_away = members.iter().find(|(_, member)| !member.is_available).map(|(n, _)| n);
    for (ordinal, member) in members.iter().rev().filter(|(n, _)| !rules.ordinals().contains(n)) {
        if rules.in_order && !member.is_available && first_away != Some(ordinal) {
            // With several unhealthy pods, scaling down could remove the last healthy replica.
            return deeds;
        }
        if !member.object.is_terminating() {
            deeds.push(PodAction::Delete(*ordinal));
        }
        if rules.in_order {
            return deeds;
        }
    }
    if deeds.is_empty() { update(members, rules) } else { deeds }
}

/// The next pods that an update replaces, from the highest ordinal down.
fn update(members: &BTreeMap<i32, Member<'_>>, rules: &Rules<'_>) -> Vec<PodAction> {
    let Update::Partition { most, .. } = rules.update else { return Vec::new() };
    let works = |ordinal: &i32| members.get(ordinal).is_some_and(|member| member.is_available);
    let away = rules.ordinals().filter(|ordinal| !works(ordinal)).count();
    let old = rules.ordinals().rev().filter(works);
    let old = old.filter(|n| members.get(n).is_some_and(|member| rules.replaces(*n, member)));
    old.take(most.saturating_sub(away)).map(PodAction::Delete).collect()
}
