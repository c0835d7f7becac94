//! The status of ResourceQuotas: the usage of each resource is recalculated when it may have
//! changed.
//!
//! Admission adds the objects that it admits to the quota; this controller accounts for objects
//! that terminate, are deleted, or are created by controllers.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult};
use k8s_openapi::api::core::v1::ResourceQuota;
use kinds::usage::{self, Amounts};
use model::{GroupKind, Key, Object};
use state::{Change, Command, Expect, Op, Part, View};

/// Maintains the status of every ResourceQuota.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "resourcequota-controller", affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<ResourceQuota>(), None).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = &change.key;
    if key.namespace.is_empty() {
        return BTreeSet::new();
    }
    let mut quotas = BTreeSet::new();
    for (object, quota) in view.list::<ResourceQuota>(Some(&key.namespace)) {
        let counts = quota.spec.as_ref().is_some_and(|spec| {
            let hard = usage::hard(spec);
            let share = |o: &Option<Object>| {
                o.as_ref().map_or_else(Amounts::new, |o| usage::share(view.kinds(), spec, &hard, o))
            };
            usage::counted_kinds(view.kinds(), &hard).contains(&key.kind)
                && share(&change.old) != share(&change.new)
        });
        if counts || object.key() == key {
            quotas.insert(object.key().clone());
        }
    }
    quotas
}

fn reconcile(view: &View, key: &Key, _inputs: &Inputs<'_>) -> ReconcileResult {
    let put = view.object(key).and_then(|object| recounted(view, object));
    let commands = put.map(|put| Command::Write(vec![put])).into_iter().collect();
    ReconcileResult { commands, ..ReconcileResult::default() }
}

/// The quota with its new status; `None` when the counts are the same.
fn recounted(view: &View, object: &Object) -> Option<Op> {
    let spec = object.view::<ResourceQuota>()?.spec.as_ref()?;
    let hard = usage::hard(spec);
    let kinds = usage::counted_kinds(view.kinds(), &hard);
    let namespace = object.key().namespace.as_str();
    let all = kinds.iter().flat_map(|kind| view.of_kind(kind, Some(namespace)));
    let status = usage::status(&hard, &usage::used(view.kinds(), spec, &hard, all));
    let mut value = object.value();
    if value["status"] == status {
        return None;
    }
    value["status"] = status;
    let object = Object::from_value(&value).ok()?;
    let expect = Expect::At(Object::revision(&object));
    Some(Op::Put { object, expect, part: Part::Status })
}
