//! Converts a typed object to JSON, without the empty values that Go leaves out.

use serde::Serialize;
use serde_json::{Map, Value};

use crate::{FieldError, KindInfo, Reason, registry::info::Nature};

/// Fields that Kubernetes leaves out when they are false.
const FALSE_IS_ABSENT: [&str; 14] = [
    "hostNetwork",
    "hostPID",
    "hostIPC",
    "readOnly",
    "stdin",
    "stdinOnce",
    "tty",
    "paused",
    "unschedulable",
    "publishNotReadyAddresses",
    "disabled",
    "insecureSkipTLSVerify",
    "clusterScope",
    "globalDefault",
];
/// Fields that Kubernetes leaves out when they are zero.
const ZERO_IS_ABSENT: [&str; 12] = [
    "minReadySeconds",
    "hostPort",
    "nodePort",
    "initialDelaySeconds",
    "timeoutSeconds",
    "periodSeconds",
    "successThreshold",
    "failureThreshold",
    "healthCheckNodePort",
    "observedGeneration",
    "generation",
    "count",
];
/// String maps, which keep their empty values and are omitted when they have no entries.
const TEXT_MAPS: [&str; 20] = [
    "labels",
    "annotations",
    "matchLabels",
    "nodeSelector",
    "data",
    "binaryData",
    "stringData",
    "limits",
    "requests",
    "overhead",
    "capacity",
    "allocatable",
    "volumeAttributes",
    "deprecatedTopology",
    "counts",
    "hard",
    "used",
    "parameters",
    "attachmentMetadata",
    "unverifiedUserAnnotations",
];
/// Fields that are pointers in Kubernetes, and therefore keep an empty string.
const EMPTY_TEXT_STAYS: [&str; 5] =
    ["storageClassName", "service", "serviceName", "reportingComponent", "reportingInstance"];
/// Structs that Kubernetes writes with all their fields.
const WRITTEN_WHOLE: [&str; 2] = ["nodeInfo", "openAPIV3Schema"];

/// The canonical JSON value of a typed object.
pub(crate) fn to_value<T: Serialize>(info: &KindInfo, typed: &T) -> Result<Value, FieldError> {
    json(typed).map(|value| canonical(info, value))
}

/// The canonical form of a kind's value.
fn canonical(info: &KindInfo, mut value: Value) -> Value {
    tidy(&mut value);
    if info.kind == "Service"
        && let Some(spec) = value.get_mut("spec").and_then(Value::as_object_mut)
    {
        // This selector is a map; the selector of a Deployment is a struct, which stays when it is
        // empty.
        let empty = |v: &Value| v.as_object().is_some_and(Map::is_empty);
        if spec.get("selector").is_some_and(empty) {
            spec.remove("selector");
        }
    }
    if info.kind == "EndpointSlice" {
        // A port without a name gets the empty name.
        for port in value["ports"].as_array_mut().into_iter().flatten() {
            if port.get("name").is_none() {
                port["name"] = Value::String(String::new());
            }
        }
    }
    // A field of any JSON type keeps an empty value.
    if info.kind == "ControllerRevision" && value.get("data").is_none() {
        value["data"] = Value::Object(Map::new());
    }
    if info.kind == "Event" && info.group.is_empty() && value.get("eventTime").is_none() {
        value["eventTime"] = Value::Null;
    }
    if let Nature::BuiltIn { rules, .. } = &info.nature {
        (rules.written)(&mut value);
    }
    value
}

/// The JSON of a typed object.
pub(crate) fn json<T: Serialize>(typed: &T) -> Result<Value, FieldError> {
    serde_json::to_value(typed).map_err(|e| FieldError {
        field: String::new(),
        reason: Reason::Invalid,
        detail: e.to_string(),
    })
}

fn tidy(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|key, inner| {
                if !stays_whole(key) {
                    tidy(inner);
                }
                !is_empty_value(key, inner)
            });
            // `type: ""` of a host path means "do not check"; the field is a pointer in Kubernetes.
            if let Some(path) = map.get_mut("hostPath").and_then(Value::as_object_mut)
                && path.contains_key("path")
            {
                path.entry("type").or_insert_with(|| Value::String(String::new()));
            }
            if let Some(opaque) = map.get_mut("opaque").and_then(Value::as_object_mut) {
                opaque.entry("parameters").or_insert_with(|| Value::Object(Map::new()));
            }
            if let Some(disk) = map.get_mut("azureDisk").and_then(Value::as_object_mut) {
                disk.entry("readOnly").or_insert(Value::Bool(false));
            }
        }
        Value::Array(items) => items.iter_mut().for_each(tidy),
        _ => {}
    }
}

/// Whether [`tidy`] would leave a value unchanged.
pub(crate) fn is_tidy(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.iter().all(|(key, inner)| {
            !is_empty_value(key, inner) && (stays_whole(key) || is_tidy(inner))
        }),
        Value::Array(items) => items.iter().all(is_tidy),
        _ => true,
    }
}

/// Whether [`tidy`] leaves the value of a field unchanged.
fn stays_whole(key: &str) -> bool {
    WRITTEN_WHOLE.contains(&key) || TEXT_MAPS.contains(&key)
}

fn is_empty_value(key: &str, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag && FALSE_IS_ABSENT.contains(&key),
        Value::Number(number) => number.as_i64() == Some(0) && ZERO_IS_ABSENT.contains(&key),
        Value::String(text) => text.is_empty() && !EMPTY_TEXT_STAYS.contains(&key),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty() && TEXT_MAPS.contains(&key),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A value must not be considered tidy (and thus admitted) if admission would still remove part
    /// of it.
    #[test]
    fn is_tidy_is_true_exactly_when_tidy_removes_nothing() {
        let check = |value: Value, expected: bool| {
            let mut tidied = value.clone();
            tidy(&mut tidied);
            assert_eq!((is_tidy(&value), tidied == value), (expected, expected), "{value}");
        };
        check(json!({ "kind": "Pod", "spec": { "containers": [{ "name": "web" }] } }), true);
        check(json!({ "data": { "empty": "", "none": null } }), true);
        check(json!({ "status": { "conditions": [{ "lastProbeTime": null }] } }), false);
        check(json!({ "spec": { "containers": [{ "name": "web", "tty": false }] } }), false);
        check(json!({ "metadata": { "labels": {} } }), false);
        check(json!({ "items": [] }), false);
        check(json!({ "spec": { "minReadySeconds": 0 } }), false);
        check(json!({ "metadata": { "deletionGracePeriodSeconds": 0 } }), true);
    }
}
