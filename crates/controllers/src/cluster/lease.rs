//! The Lease of each node, which Kubernetes clients expect.
//!
//! Heartbeats are not written to the Raft log (docs/adr/0011-leases-out-of-the-log.md), so a Lease
//! is not renewed on each heartbeat. It is written when its content changes, and periodically while
//! its node is alive, so that `renewTime` plus `leaseDurationSeconds` is always in the future for
//! such a node.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::{
    api::{
        coordination::v1::{Lease, LeaseSpec},
        core::v1::{Namespace, Node},
    },
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use model::{GroupKind, Key, NodeName, Object, Timestamp};
use state::{Change, View};

use super::node;

/// The namespace of the nodes' Leases.
const NAMESPACE: &str = "kube-node-lease";

/// Seconds for which a renewed Lease is valid. It is renewed after half of this time, so that a
/// node needs two small log entries an hour; when a node becomes unreachable, its Lease expires
/// immediately.
const LEASE_SECONDS: i64 = 3600;

/// Maintains the Lease of every node.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "node-lease-controller", affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<Node>(), None).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let namespace = || change.key.is::<Namespace>() && change.key.name == NAMESPACE;
    let lease = || change.key.is::<Lease>() && change.key.namespace == NAMESPACE;
    match () {
        () if change.key.is::<Node>() => controller_core::still(&change.key, view),
        () if lease() => controller_core::still(&Key::of::<Node>("", &change.key.name), view),
        () if namespace() && controller_core::is_new(change) => all(view),
        () => BTreeSet::new(),
    }
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some((object, node)) = view.object(key).and_then(|o| Some((o, o.view::<Node>()?))) else {
        return ReconcileResult::default();
    };
    let namespace = view.object(&Key::of::<Namespace>("", NAMESPACE));
    if object.is_terminating() || namespace.is_none_or(Object::is_terminating) {
        return ReconcileResult::default();
    }
    let last_contacts =
        inputs.last_contacts.get(&NodeName::new(&key.name)).copied().unwrap_or(inputs.now);
    let silence = node::is_unknown(node).then_some(inputs.timing.node_silence_seconds);
    let live = view.object(&Key::of::<Lease>(NAMESPACE, &key.name));
    let live = live.and_then(|o| Some((o, o.view::<Lease>()?)));
    let kept = live.and_then(|(_, lease)| valid_renew_time(lease, &key.name, silence, inputs.now));
    let mut batch = Batch::default();
    let renewed = kept.unwrap_or_else(|| {
        let lease = lease(object, last_contacts, silence.unwrap_or(LEASE_SECONDS));
        match live {
            Some((stored, _)) => batch.update(stored, &lease),
            None => batch.create(&lease),
        }
        last_contacts
    });
    let next = renewed.plus_seconds(LEASE_SECONDS / 2).max(inputs.now.plus_seconds(1));
    batch.into_result(silence.is_none().then_some(next))
}

/// The time of a Lease's last renewal, if its content is still correct.
fn valid_renew_time(
    lease: &Lease,
    node: &str,
    silence: Option<i64>,
    now: Timestamp,
) -> Option<Timestamp> {
    let spec = lease.spec.as_ref()?;
    let renewed = Timestamp::from(spec.renew_time.as_ref()?);
    let fresh = silence.is_some() || now < renewed.plus_seconds(LEASE_SECONDS / 2);
    let lasts = spec.lease_duration_seconds.map(i64::from);
    let ours = spec.holder_identity.as_deref() == Some(node)
        && lasts == Some(silence.unwrap_or(LEASE_SECONDS));
    (ours && fresh).then_some(renewed)
}

fn lease(node: &Object, renewed: Timestamp, seconds: i64) -> Lease {
    let name = node.key().name.to_string();
    Lease {
        metadata: ObjectMeta {
            name: Some(name.clone()),
            namespace: Some(NAMESPACE.to_owned()),
            owner_references: Some(vec![OwnerReference {
                api_version: node.api_version().to_owned(),
                kind: node.key().kind.kind.to_string(),
                name: name.clone(),
                uid: node.uid().to_owned(),
                ..OwnerReference::default()
            }]),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec {
            holder_identity: Some(name),
            lease_duration_seconds: i32::try_from(seconds).ok(),
            renew_time: Some(renewed.to_micro_time()),
            ..LeaseSpec::default()
        }),
    }
}
