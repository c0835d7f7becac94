//! The Lease of each node, which Kubernetes clients expect.
//!
//! Heartbeats are not written to the Raft log (docs/adr/0011-leases-out-of-the-log.md), so a Lease
//! is not renewed on each heartbeat. It is written when its content changes; the API renews it
//! in between ([`kinds::node_lease`]).

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::{
    api::{
        coordination::v1::{Lease, LeaseSpec},
        core::v1::{Namespace, Node},
    },
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use kinds::node_lease::{NAMESPACE, REACHABLE_SECONDS};
use model::{GroupKind, Key, NodeName, Object, Timestamp};
use state::{Change, View};

use super::node;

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
    let seconds = match node::is_unknown(node) {
        true => inputs.timing.node_silence_seconds.min(REACHABLE_SECONDS - 1),
        false => REACHABLE_SECONDS,
    };
    let mut batch = Batch::default();
    match view.object(&Key::of::<Lease>(NAMESPACE, &key.name)) {
        Some(stored) if is_current(stored, seconds) => {}
        Some(stored) => batch.update(stored, &lease(object, last_contacts, seconds)),
        None => batch.create(&lease(object, last_contacts, seconds)),
    }
    batch.into_result(None)
}

fn is_current(lease: &Object, seconds: i64) -> bool {
    lease.view::<Lease>().and_then(|lease| lease.spec.as_ref()).is_some_and(|spec| {
        spec.holder_identity.as_deref() == Some(&lease.key().name)
            && spec.lease_duration_seconds.map(i64::from) == Some(seconds)
            && spec.renew_time.is_some()
            && !lease.owners().is_empty()
    })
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
