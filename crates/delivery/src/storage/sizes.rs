//! Keeps the size of a PVC that has grown. It cannot shrink, and rejecting the smaller size would
//! block the revert of everything that came with the growth.

use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PersistentVolumeClaim};
use model::{GroupKind, Key, Object, Problem, Quantity};
use serde_json::Value;
use state::{DesiredObject, View};

const REQUEST: &str = "/spec/resources/requests/storage";

/// The objects that every commit checks again, so that a warning stays until its file is corrected.
pub(crate) fn with_warnings<'a>(view: &'a View, source: &'a str) -> impl Iterator<Item = &'a Key> {
    let head = view.head_of(source).and_then(|head| view.commit_of(source, &head.commit));
    let warnings = head.map_or(&[][..], |commit| &commit.status.warnings);
    let kinds = [GroupKind::of::<PersistentVolumeClaim>(), GroupKind::of::<StatefulSet>()];
    let origins =
        kinds.into_iter().filter(|_| !warnings.is_empty()).flat_map(|kind| view.origins_of(&kind));
    origins
        .filter(move |(_, origin)| {
            origin.source == source && warnings.iter().any(|one| one.file == origin.file)
        })
        .map(|(key, _)| key)
}

/// Raises the sizes of PVCs and PVC templates to those in the cluster, each with a warning.
pub(crate) fn keep_grown(view: &View, wanted: &mut [DesiredObject]) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for desired in wanted {
        let key = desired.object.key().clone();
        if !(key.is::<PersistentVolumeClaim>() || key.is::<StatefulSet>()) {
            continue;
        }
        let Some(live) = view.object(&key).filter(|live| !live.is_terminating()) else { continue };
        for (pointer, size) in minimum_sizes(&live.value()) {
            let mut value = desired.object.value();
            let Some(request) = value.pointer_mut(&pointer).filter(|one| bytes(one) < bytes(size))
            else {
                continue;
            };
            request.clone_from(size);
            let Ok(object) = Object::from_value(&value) else { continue };
            desired.object = object;
            let message = format!(
                "{key} keeps its storage size of {}, because a PVC cannot shrink: set that size in the manifest, from which a rebuilt cluster takes it",
                size.as_str().unwrap_or_default()
            );
            warnings.push(Problem {
                file: desired.origin.file.clone(),
                line: desired.origin.line,
                message,
                ..Problem::default()
            });
        }
    }
    warnings
}

/// The place of each size in a PVC or StatefulSet, with the lowest value that it can get.
fn minimum_sizes(live: &Value) -> Vec<(String, &Value)> {
    if let Some(templates) = live["spec"]["volumeClaimTemplates"].as_array() {
        let pointers =
            (0..templates.len()).map(|at| format!("/spec/volumeClaimTemplates/{at}{REQUEST}"));
        return pointers
            .filter_map(|pointer| live.pointer(&pointer).map(|size| (pointer, size)))
            .collect();
    }
    let sizes = live.pointer(REQUEST).into_iter().chain(live.pointer("/status/capacity/storage"));
    Vec::from_iter(sizes.min_by_key(|size| bytes(size)).map(|size| (REQUEST.to_owned(), size)))
}

fn bytes(size: &Value) -> Option<i64> {
    Some(Quantity::parse(size.as_str()?).ok()?.as_units())
}
