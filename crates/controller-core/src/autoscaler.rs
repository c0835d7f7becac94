//! Which workload an autoscaler scales, and when zero replicas in Git override the autoscaler.

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use model::{GroupKind, Key, Object};
use state::View;

/// Whether the replica count in a workload's manifest takes precedence over an autoscaler that
/// targets it: the manifest specifies zero, which deactivates the autoscaler, or has just stopped
/// specifying zero.
pub fn obeys_file(view: &View, file: &Object) -> bool {
    is_zero(file) || is_stopped_by_git(view, file.key())
}

/// Whether a workload has no replicas because its manifest specifies zero.
pub fn is_stopped_by_git(view: &View, workload: &Key) -> bool {
    view.origin(workload).is_some_and(|origin| !origin.open)
        && view.object(workload).is_some_and(is_zero)
}

/// An autoscaler that targets the workload.
pub fn of_workload<'a>(view: &'a View, workload: &Key) -> Option<&'a Object> {
    let kind = GroupKind::of::<HorizontalPodAutoscaler>();
    let mut all = view.of_kind(&kind, Some(&workload.namespace));
    all.find(|scaler| target(scaler).as_ref() == Some(workload))
}

fn is_zero(workload: &Object) -> bool {
    workload.value()["spec"]["replicas"] == 0
}

/// The workload that an autoscaler scales.
pub fn target(object: &Object) -> Option<Key> {
    let target = &object.view::<HorizontalPodAutoscaler>()?.spec.scale_target_ref;
    let version = target.api_version.as_deref().unwrap_or_default();
    let group = version.split_once('/').map_or("", |(group, _)| group);
    let kind = GroupKind { group: group.into(), kind: target.kind.as_str().into() };
    Some(Key::new(kind, &object.key().namespace, &target.name))
}
