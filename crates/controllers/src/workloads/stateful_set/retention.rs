//! The cases in which scaling down a StatefulSet keeps claims despite its retention policy.

use std::fmt;

use controller_core::stateful_set::Retention;
use delivery::unpushed;
use k8s_openapi::api::apps::v1::StatefulSet;
use model::Object;
use state::View;

use crate::workloads::autoscaler;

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
