//! Structural schemas: applies the schema of a CustomResourceDefinition to JSON values.
//!
//! Input: a schema from `openAPIV3Schema`, and a value. [`prune`] removes unknown fields,
//! [`default_fields`] adds defaults, and [`validate()`] and [`Rules`] (in CEL) report errors in
//! Kubernetes' wording. [`is_structural`] validates the schema itself. Not here: the definition
//! that contains the schema.
//! (kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions)

mod rules;
mod shape;
mod strict;
mod validate;

#[cfg(test)]
mod tests;

use serde_json::{Map, Value};

use crate::meta::field::join;

pub(crate) use rules::{ParsedRequest, Rules};
pub(crate) use shape::is_structural;
pub(crate) use strict::validate_strictly;
pub(crate) use validate::{validate, validate_change};

/// The fields that an embedded object keeps even if its schema does not list them.
const OF_EVERY_OBJECT: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// Removes the fields that a schema does not have, and adds their paths to `gone`.
///
/// `is_object` is true for a whole object, whose `apiVersion`, `kind` and `metadata` need no
/// schema.
pub(crate) fn prune(
    value: &mut Value,
    schema: &Value,
    is_object: bool,
    at: &str,
    gone: &mut Vec<String>,
) {
    match value {
        Value::Object(map) => prune_map(map, schema, is_object, at, gone),
        Value::Array(items) => {
            let Some(schema) = schema.get("items") else { return };
            for (i, item) in items.iter_mut().enumerate() {
                prune(item, schema, false, &format!("{at}[{i}]"), gone);
            }
        }
        _ => {}
    }
}

fn prune_map(
    map: &mut Map<String, Value>,
    schema: &Value,
    is_object: bool,
    at: &str,
    gone: &mut Vec<String>,
) {
    let embedded = is_object || flag(schema, "x-kubernetes-embedded-resource");
    let keeps_all = flag(schema, "x-kubernetes-preserve-unknown-fields");
    map.retain(|key, value| {
        if embedded && OF_EVERY_OBJECT.contains(&key.as_str()) {
            return true;
        }
        let at = join(at, key);
        match field(schema, key) {
            Some(inner) => prune(value, inner, false, &at, gone),
            None if keeps_all || flag(schema, "additionalProperties") => {}
            None => {
                gone.push(at);
                return false;
            }
        }
        true
    });
}

/// Fills in the defaults of absent fields, and of nulls where null is not allowed; a null without a
/// default is removed.
pub(crate) fn default_fields(value: &mut Value, schema: &Value) {
    match value {
        Value::Object(map) => {
            for (key, inner) in
                schema.get("properties").and_then(Value::as_object).into_iter().flatten()
            {
                let absent = map.get(key).is_none_or(|v| v.is_null() && !flag(inner, "nullable"));
                match inner.get("default").filter(|_| absent) {
                    Some(default) => drop(map.insert(key.clone(), default.clone())),
                    None if absent => drop(map.remove(key)),
                    None => {}
                }
            }
            map.retain(|key, value| {
                let Some(inner) = field(schema, key) else { return true };
                if value.is_null() && !flag(inner, "nullable") && inner.get("type").is_some() {
                    let Some(default) = inner.get("default") else { return false };
                    *value = default.clone();
                }
                default_fields(value, inner);
                true
            });
        }
        Value::Array(items) => {
            if let Some(inner) = schema.get("items") {
                items.iter_mut().for_each(|item| default_fields(item, inner));
            }
        }
        _ => {}
    }
}

/// Whether the schema has any defaults.
pub(crate) fn has_defaults(schema: &Value) -> bool {
    let inner = |word: &str| schema.get(word).is_some_and(has_defaults);
    let fields = schema.get("properties").and_then(Value::as_object);
    schema.get("default").is_some()
        || inner("items")
        || inner("additionalProperties")
        || fields.is_some_and(|fields| fields.values().any(has_defaults))
}

/// The schema of a field: its own, or that of all additional fields.
fn field<'a>(schema: &'a Value, key: &str) -> Option<&'a Value> {
    let own = schema.get("properties").and_then(|fields| fields.get(key));
    own.or_else(|| schema.get("additionalProperties").filter(|inner| inner.is_object()))
}

fn flag(schema: &Value, word: &str) -> bool {
    schema.get(word) == Some(&Value::Bool(true))
}
