//! Keeps the size of a PVC that has grown. It cannot shrink, and rejecting the smaller size would
//! block the revert of everything that came with the growth.

use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PersistentVolumeClaim};
use model::{Object, Problem, Quantity};
use serde_json::Value;
use state::{DesiredObject, View};

use crate::candidate::differs;

const REQUEST: &str = "/spec/resources/requests/storage";

/// Raises the sizes of PVCs and PVC templates to those in the cluster, each with a warning.
pub(crate) fn keep_grown(view: &View, wanted: &mut [DesiredObject]) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for desired in wanted {
        let key = desired.object.key().clone();
        if !(key.is::<PersistentVolumeClaim>() || key.is::<StatefulSet>())
            || !differs(view, desired)
        {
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
                "{key} keeps its storage size of {}, because a PVC cannot shrink: set that size in the manifest",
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
