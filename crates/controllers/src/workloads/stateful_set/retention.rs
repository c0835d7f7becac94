//! The cases in which scaling down a StatefulSet retains PVCs despite its retention policy.

use std::fmt;

use controller_core::stateful_set::Retention;
use delivery::unpushed;
use k8s_openapi::api::apps::v1::StatefulSet;
use model::Object;
use state::View;

use crate::workloads::autoscaler;

/// The reason why scaling retains PVCs despite `whenScaled: Delete`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exemption {
    /// The replica count was not chosen by a user.
    Autoscaled,
    /// The commit with the replica count may still be dropped or get another id, so that it could
    /// not be reverted.
    Unpushed,
}

impl Exemption {
    /// The exemption of a set whose policy deletes PVCs on scale-down.
    pub(super) fn of(view: &View, object: &Object, set: &StatefulSet) -> Option<Self> {
        if !Retention::of(set).deletes_when_scaled() {
            return None;
        }
        let key = object.key();
        // Zero replicas deactivate an autoscaler, and only a user sets that.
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
            Self::Unpushed => "data is never deleted while there are unpushed commits",
        })
    }
}
