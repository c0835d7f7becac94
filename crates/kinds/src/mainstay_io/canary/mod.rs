//! What the servers, the agents and clients exchange about canary and blue-green releases.
//!
//! In: EndpointSlices and request counts. Out: the [`Split`] that a node applies, and the
//! [`CanaryStatus`] of a commit. The crate `canary` makes the decisions.

mod status;
mod traffic;

use model::fnv1a;

pub use self::{
    status::{CanaryAction, CanaryDecision, CanaryPhase, CanaryStatus, CanaryStep, CanaryStrategy},
    traffic::{LatencyHistogram, RequestOutcome, Split, Traffic, TrafficReport, Version},
};

/// The name of the copy that replaces a ConfigMap or Secret for the pods of a stable ReplicaSet.
pub fn stable_copy_name(replica_set: &str, name: &str) -> String {
    let start = name[..name.floor_char_boundary(200)].trim_end_matches('.');
    format!("{start}-stable-{:016x}", fnv1a(format!("{replica_set}/{name}").as_bytes()))
}
