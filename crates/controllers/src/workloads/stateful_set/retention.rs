//! Decides whether the claims of a StatefulSet are deleted with the set, or with the pods that
//! scaling removes.

use std::fmt;

use k8s_openapi::{api::apps::v1::StatefulSet, apimachinery::pkg::apis::meta::v1::OwnerReference};
use model::Object;
use state::View;

use crate::{delivery::unpushed, workloads::autoscaler};

/// The retention policy of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Retention {
    delete_with_set: bool,
    delete_when_scaled: bool,
}

impl Retention {
    pub(super) fn of(set: &StatefulSet) -> Self {
        let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
        let deletes = |policy: Option<&str>| policy == Some("Delete");
        Self {
            delete_with_set: deletes(policy.and_then(|p| p.when_deleted.as_deref())),
            delete_when_scaled: deletes(policy.and_then(|p| p.when_scaled.as_deref())),
        }
    }

    /// The policy that applies: with an exemption, scaling deletes no claim.
    pub(super) fn unless(self, exemption: Option<Exemption>) -> Self {
        Self { delete_when_scaled: self.delete_when_scaled && exemption.is_none(), ..self }
    }

    /// Whether the claims of pods that scaling removes are deleted.
    pub(super) fn deletes_when_scaled(self) -> bool {
        self.delete_when_scaled
    }

    /// The owner with which the claims of a remaining pod are deleted.
    pub(super) fn in_use(self, set: &Object) -> Option<OwnerReference> {
        self.delete_with_set.then(|| reference(set))
    }

    /// The owner with which the claims of a pod that scaling removes are deleted.
    pub(super) fn scaled_away(self, set: &Object, pod: &Object) -> Option<OwnerReference> {
        if self.delete_when_scaled { Some(reference(pod)) } else { self.in_use(set) }
    }
}

/// The reason why scaling keeps claims despite `whenScaled: Delete`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exemption {
    /// No person has chosen the number of pods.
    Autoscaled,
    /// The commit with the number of pods may still be dropped, or get another id, so that nobody
    /// could revert it.
    Unpushed,
}

impl Exemption {
    /// The exemption of a set whose policy deletes claims when it is scaled down.
    pub(super) fn of(view: &View, object: &Object, set: &StatefulSet) -> Option<Self> {
        if !Retention::of(set).deletes_when_scaled() {
            return None;
        }
        let key = object.key();
        // Zero replicas deactivate an autoscaler, and only a person sets them.
        if set.spec.replicas != Some(0) && autoscaler::of_workload(view, key).is_some() {
            return Some(Self::Autoscaled);
        }
        unpushed::of(view, &view.origin(key)?.source).map(|_| Self::Unpushed)
    }
}

impl fmt::Display for Exemption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Autoscaled => "an autoscaler never deletes data",
            Self::Unpushed => "no data are deleted while commits are not pushed",
        })
    }
}

/// A reference to an owner that is not a controller: the claim is only deleted with it.
fn reference(owner: &Object) -> OwnerReference {
    OwnerReference {
        api_version: owner.api_version().to_owned(),
        kind: owner.key().kind.kind.to_string(),
        name: owner.key().name.to_string(),
        uid: owner.uid().to_owned(),
        controller: None,
        block_owner_deletion: None,
    }
}
