//! The Leases of nodes. The Raft log stores only whether a node is reachable, and the API renews
//! the Lease of such a node as it is read (docs/adr/0011-leases-out-of-the-log.md).

use k8s_openapi::api::coordination::v1::Lease;
use model::{Object, Timestamp};
use serde_json::{Value, json};

/// The namespace of these Leases.
pub const NAMESPACE: &str = "kube-node-lease";

/// The stored duration that marks the Lease of a reachable node.
pub const REACHABLE_SECONDS: i64 = 3600;

/// The time between two renewals, as for the kubelet.
pub const RENEW_SECONDS: i64 = 10;

/// The Lease of a reachable node as clients see it now; `None` for any other object.
pub fn renewed(object: &Object, now: impl FnOnce() -> Timestamp) -> Option<Value> {
    let key = Some(object.key()).filter(|key| key.namespace == NAMESPACE)?;
    let spec = object.view::<Lease>()?.spec.as_ref()?;
    let is_reachable = spec.holder_identity.as_deref() == Some(&key.name)
        && spec.lease_duration_seconds.map(i64::from) == Some(REACHABLE_SECONDS)
        && object.owners().iter().any(|owner| owner.kind == "Node");
    let stored = Timestamp::from(spec.renew_time.as_ref().filter(|_| is_reachable)?);
    let (now, mut value) = (now().0, object.value());
    value["spec"]["renewTime"] =
        json!(stored.max(Timestamp(now - now % (RENEW_SECONDS * 1000))).to_micro_time());
    value["spec"]["leaseDurationSeconds"] = json!(4 * RENEW_SECONDS);
    Some(value)
}
