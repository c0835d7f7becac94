//! Errors in a custom resource that only the API rejects, as Kubernetes does.
//!
//! Stored objects and old commits may have such errors and must stay valid.

use model::Object;
use serde_json::Value;

use super::without_status;
use crate::{FieldError, KindInfo, apiextensions::structural, meta::field::Check};

/// The errors that a write would introduce in a custom resource; none for a built-in kind.
pub fn new_object_mistakes(
    info: &KindInfo,
    live: Option<&Object>,
    wanted: &Object,
) -> Vec<FieldError> {
    let api_version = wanted.api_version();
    let Some(schema) = info.structural_schema(api_version) else { return Vec::new() };
    let mistakes = |value: &Value| {
        let mut check = Check::default();
        structural::validate_strictly(value, schema, "", &mut check);
        if let Some(paths) = info.scale_paths(api_version) {
            check_replicas(value, &paths.spec, &mut check);
            check_replicas(value, &paths.status, &mut check);
        }
        check.errors
    };
    let mut value = wanted.value();
    if live.is_none() {
        without_status(info, &mut value);
    }
    let mut found = mistakes(&value);
    if let Some(live) = live.filter(|_| !found.is_empty()) {
        let mut live = live.value();
        structural::default_fields(&mut live, schema);
        let known = mistakes(&live);
        found.retain(|mistake| !known.contains(mistake));
    }
    found
}

fn check_replicas(value: &Value, pointer: &str, check: &mut Check) {
    let Some(replicas) = value.pointer(pointer).and_then(Value::as_i64) else { return };
    let field = pointer.replace('/', ".");
    if replicas < 0 {
        check.invalid(field, replicas, "should be a non-negative integer");
    } else if replicas > i64::from(i32::MAX) {
        check.invalid(field, replicas, format!("should be less than or equal to {}", i32::MAX));
    }
}
