//! Which objects of a commit webhooks see, and which webhooks the commit need not wait for.

use k8s_openapi::api::{
    admissionregistration::v1::{
        MutatingWebhookConfiguration, ValidatingWebhookConfiguration, WebhookClientConfig,
    },
    core::v1::Service,
};
use model::{GroupKind, Key, Object, ObjectError};
use serde_json::Value;
use state::{DesiredObject, View};

use crate::{
    candidate::{Candidate, differs, hook},
    recovery, template,
};

/// The live object, if a commit leaves its content as it is. It may have moved in the repository,
/// or be terminating. A hook is a new object each time.
pub fn unchanged<'a>(view: &'a View, desired: &DesiredObject) -> Option<&'a Object> {
    let key = desired.object.key();
    let before = view.origin_in(&desired.origin.source, key)?;
    let is_same = before.has_same_manifest(&desired.origin) && before.open == desired.origin.open;
    view.object(key).filter(|_| is_same && hook(desired).is_none())
}

/// The webhook configurations that a commit may repair, as it leaves them but with `failurePolicy:
/// Ignore`. They are those whose own manifest or whose backend it changes. A source cannot relax
/// the webhooks of another.
pub fn relaxed_for_repair(view: &View, candidate: &Candidate) -> Result<Vec<Object>, ObjectError> {
    let changed =
        candidate.wanted.iter().filter(|one| differs(view, one) && unchanged(view, one).is_none());
    let changed = Vec::from_iter(changed.map(|desired| &desired.object));
    let source = candidate.name().source;
    let configurations = configurations(view).filter(|live| {
        !candidate.deletes.contains(live.key())
            && view.origin(live.key()).is_none_or(|origin| origin.source == source)
    });
    let repaired = configurations.filter_map(|live| {
        let edited = changed.iter().copied().find(|new| new.key() == live.key());
        edited.or_else(|| {
            services(live).any(|one| changes_backend(view, &one, &changed)).then_some(live)
        })
    });
    repaired.map(ignoring_failures).collect()
}

/// All webhook configurations with `failurePolicy: Ignore`, if the previous cluster has reviewed
/// and applied the commit.
pub fn relaxed_for_rebuild(view: &View, candidate: &Candidate) -> Result<Vec<Object>, ObjectError> {
    let was_applied = recovery::was_applied_before_the_rebuild(view, &candidate.name());
    configurations(view).filter(|_| was_applied).map(ignoring_failures).collect()
}

fn configurations(view: &View) -> impl Iterator<Item = &Object> {
    let kinds = [
        GroupKind::of::<MutatingWebhookConfiguration>(),
        GroupKind::of::<ValidatingWebhookConfiguration>(),
    ];
    kinds.into_iter().flat_map(|kind| view.of_kind(&kind, None))
}

/// The Services that the webhooks of a configuration call.
fn services(configuration: &Object) -> impl Iterator<Item = Key> {
    let mutating = configuration.view::<MutatingWebhookConfiguration>().into_iter();
    let mutating =
        mutating.flat_map(|all| all.webhooks.iter().flatten()).map(|one| &one.client_config);
    let validating = configuration.view::<ValidatingWebhookConfiguration>().into_iter();
    let validating =
        validating.flat_map(|all| all.webhooks.iter().flatten()).map(|one| &one.client_config);
    mutating.chain(validating).filter_map(|WebhookClientConfig { service, .. }| {
        service.as_ref().map(|service| Key::of::<Service>(&service.namespace, &service.name))
    })
}

/// Whether the changes include a Service, a workload that it selects, or what its pods need.
fn changes_backend(view: &View, key: &Key, changed: &[&Object]) -> bool {
    let is_changed = |key: &Key| changed.iter().any(|object| object.key() == key);
    let Some(service) = view.object(key).and_then(Object::view::<Service>) else {
        return is_changed(key);
    };
    let kinds = kinds::workloads();
    let live = kinds.iter().flat_map(|kind| view.of_kind(kind, Some(&key.namespace)));
    let new = changed.iter().copied().filter(|object| object.key().namespace == key.namespace);
    let mut selected = live
        .chain(new)
        .filter(|one| kinds::replication::selects(service, Some(&template::pod_labels(one))));
    is_changed(key)
        || selected
            .any(|one| is_changed(one.key()) || template::dependencies(one).iter().any(is_changed))
}

fn ignoring_failures(configuration: &Object) -> Result<Object, ObjectError> {
    let mut value = configuration.value();
    for webhook in value.get_mut("webhooks").and_then(Value::as_array_mut).into_iter().flatten() {
        webhook["failurePolicy"] = "Ignore".into();
    }
    Object::from_value(&value)
}
