//! The pods that a controller creates in one step: their number, their names and their events.

use std::collections::BTreeSet;

use admission::{Attempt, Ledger, Refusal};
use controller_core::batch::{Batch, controlled_by, fresh_name, object};
use k8s_openapi::{
    Metadata, Resource,
    api::core::v1::{Pod, PodTemplateSpec},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{GroupKind, Key, Object};
use serde::Serialize;
use state::View;

use super::storage_quota;

/// Maximum pods that one step creates or deletes, as in Kubernetes; the next step continues.
pub(super) const BURST_MAX: usize = 500;

/// The number of created pods, and the reason why further ones were rejected.
#[derive(Debug, Default)]
pub(super) struct CreationResult {
    pub(super) count: usize,
    /// The reason why no further pod was created.
    pub(super) refused: Option<Refusal>,
}

/// Creates a pod for each item of `wanted`, until the step is full or a pod is rejected, because
/// the next pod would be rejected too. `prefix` returns the prefix of the pod's name; `pod` creates
/// the pod from the item and the name.
pub(super) fn make<W>(
    view: &View,
    owner: &Object,
    controller: &'static str,
    wanted: impl IntoIterator<Item = W>,
    prefix: impl Fn(&W) -> String,
    pod: impl Fn(&W, &str, &str) -> Pod,
    batch: &mut Batch,
) -> CreationResult {
    let key = Key::of::<Pod>(&owner.key().namespace, "");
    let (mut ledger, mut made) = (Ledger::new(view), CreationResult::default());
    let (mut taken, mut nth) = (BTreeSet::new(), 0);
    for one in wanted.into_iter().take(BURST_MAX) {
        if batch.is_full() {
            break;
        }
        let prefix = prefix(&one);
        let name = loop {
            let name = fresh_name(view, &key, owner, &prefix, nth);
            nth += 1;
            if taken.insert(name.clone()) {
                break name;
            }
        };
        let allowed = storage_quota::check(view, owner, &name, batch);
        match allowed.and_then(|()| admitted(view, &pod(&one, &prefix, &name), &mut ledger)) {
            Ok(object) => batch.put_new(object),
            Err(refused) => {
                made.refused = Some(refused);
                break;
            }
        }
        batch.event(owner, controller, "SuccessfulCreate", format!("Created pod: {name}"));
        made.count += 1;
    }
    batch.first(ledger.charges());
    made
}

/// Admits an object that a controller creates, with the same rules as for user objects, and charges
/// it in the `ledger`. The template is not validated again, even if it would be rejected today: it
/// was valid when its owner was admitted.
pub(crate) fn admitted<T>(
    view: &View,
    typed: &T,
    ledger: &mut Ledger<'_>,
) -> Result<Object, Refusal>
where
    T: Resource + Metadata<Ty = ObjectMeta> + Serialize,
{
    let mut value = serde_json::to_value(typed).unwrap_or_default();
    let Some(info) = kinds::lookup(&GroupKind::of::<T>()) else { return Ok(object(typed)) };
    let attempt = Attempt { view, info, subresource: "", live: None };
    admission::complete(&attempt, &mut value)?;
    let admitted = kinds::admit(value, kinds::Strictness::Warn);
    let made = admitted.map_or_else(|_| object(typed), |admitted| admitted.object);
    admission::check(&attempt, &made, ledger)?;
    Ok(made)
}

/// A pod from a template, owned by `owner`.
pub(super) fn pod_of(template: &PodTemplateSpec, owner: &Object, prefix: &str, name: &str) -> Pod {
    let meta = template.metadata.clone().unwrap_or_default();
    Pod {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            generate_name: Some(prefix.to_owned()),
            namespace: Some(owner.key().namespace.to_string()),
            labels: meta.labels,
            annotations: meta.annotations,
            finalizers: meta.finalizers,
            owner_references: Some(vec![controlled_by(owner)]),
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        ..Pod::default()
    }
}
