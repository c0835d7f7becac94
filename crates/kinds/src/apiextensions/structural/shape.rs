//! Checks that a schema is structural: each value has a type, and the schema needs no references or
//! conditions.

use serde_json::{Map, Value};

use super::{default_fields, prune, validate};
use crate::meta::field::Check;

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
/// Keywords of JSON Schema that structural schemas must not use.
const FORBIDDEN: [&str; 7] = [
    "$ref",
    "additionalItems",
    "definitions",
    "dependencies",
    "id",
    "patternProperties",
    "$schema",
];

/// The position of a schema inside another, for the message about a missing type.
#[derive(Clone, Copy)]
enum SchemaPosition {
    Root,
    Field,
    Item,
    Other,
}

/// Validates a schema; `at` is its path.
pub(crate) fn is_structural(schema: &Value, at: &str, check: &mut Check) {
    let Some(map) = schema.as_object() else { return };
    if map.get("type").is_some_and(|kind| kind != "object") {
        let detail = "must be object at the root";
        check.invalid(format!("{at}.type"), map.get("type"), detail);
    }
    level(map, SchemaPosition::Root, at, check);
}

fn level(map: &Map<String, Value>, position: SchemaPosition, at: &str, check: &mut Check) {
    has_type(map, position, at, check);
    for word in FORBIDDEN.into_iter().filter(|word| map.contains_key(*word)) {
        check.forbidden(format!("{at}.{word}"), &format!("{word} is not supported"));
    }
    if flag_of(map, "uniqueItems") {
        let text =
            "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        check.forbidden(format!("{at}.uniqueItems"), text);
    }
    if map.get("type").is_some_and(|kind| kind == "array") && !map.contains_key("items") {
        check.required(format!("{at}.items"), "must be specified");
    }
    if map.contains_key("properties") && map.get("additionalProperties").is_some_and(|v| v != true)
    {
        let text = "additionalProperties and properties are mutual exclusive";
        check.forbidden(format!("{at}.additionalProperties"), text);
    }
    // Only a warning, because stored definitions and their commits must stay valid.
    if map.get("pattern").and_then(Value::as_str).is_some_and(|text| !is_expression(text)) {
        check.warn(
            format!("{at}.pattern"),
            "is not a valid regular expression, and is not enforced",
        );
    }
    list_keys(map, at, check);
    default_fits(map, at, check);
    for (name, inner) in map.get("properties").and_then(Value::as_object).into_iter().flatten() {
        inside(inner, SchemaPosition::Field, &format!("{at}.properties[{name}]"), check);
    }
    for (word, position) in
        [("items", SchemaPosition::Item), ("additionalProperties", SchemaPosition::Other)]
    {
        if let Some(inner) = map.get(word) {
            inside(inner, position, &format!("{at}.{word}"), check);
        }
    }
}

fn inside(schema: &Value, position: SchemaPosition, at: &str, check: &mut Check) {
    if let Some(map) = schema.as_object() {
        level(map, position, at, check);
    }
}

fn has_type(map: &Map<String, Value>, position: SchemaPosition, at: &str, check: &mut Check) {
    let at = format!("{at}.type");
    match map.get("type").and_then(Value::as_str).filter(|kind| !kind.is_empty()) {
        Some(kind) => check.one_of(at, kind, &TYPES),
        None if flag_of(map, "x-kubernetes-int-or-string") => {}
        None if flag_of(map, "x-kubernetes-preserve-unknown-fields") => {}
        // The reference is reported instead.
        None if map.contains_key("$ref") => {}
        None => {
            let text = match position {
                SchemaPosition::Root => "must not be empty at the root",
                SchemaPosition::Field => "must not be empty for specified object fields",
                SchemaPosition::Item => "must not be empty for specified array items",
                SchemaPosition::Other => "must not be empty for specified object fields",
            };
            check.required(at, text);
        }
    }
}

/// A list that is treated as a map needs keys, which its items must have.
fn list_keys(map: &Map<String, Value>, at: &str, check: &mut Check) {
    let list = map.get("x-kubernetes-list-type").and_then(Value::as_str);
    let keys = map.get("x-kubernetes-list-map-keys").and_then(Value::as_array);
    let field = format!("{at}.x-kubernetes-list-map-keys");
    if let Some(list) = list {
        let field = format!("{at}.x-kubernetes-list-type");
        check.one_of(field, list, &["atomic", "set", "map"]);
    }
    match (list, keys) {
        (Some("map"), None) => {
            check.required(field, "must not be empty if x-kubernetes-list-type is map")
        }
        (Some("map"), Some(keys)) => {
            let items = map.get("items").unwrap_or(&Value::Null);
            let known =
                |key: &Value| key.as_str().is_some_and(|key| !items["properties"][key].is_null());
            if keys.iter().all(known) {
                return;
            }
            if items["type"] == "object" {
                check.invalid(field, keys, "entries must all be names of item properties");
            } else {
                let text = "must be object if parent array's x-kubernetes-list-type is map";
                check.invalid(format!("{at}.items.type"), &items["type"], text);
            }
        }
        (_, Some(_)) => {
            let field = format!("{at}.x-kubernetes-list-type");
            let text = "must be map if x-kubernetes-list-map-keys is non-empty";
            match list {
                Some(list) => check.invalid(field, list, text),
                None => check.required(field, text),
            }
        }
        _ => {}
    }
}

/// A default must fit its schema, and must not have fields that pruning would remove.
fn default_fits(map: &Map<String, Value>, at: &str, check: &mut Check) {
    let Some(default) = map.get("default") else { return };
    let schema = Value::Object(map.clone());
    let field = format!("{at}.default");
    let mut filled = default.clone();
    default_fields(&mut filled, &schema);
    let mut found = Check::default();
    validate(&filled, &schema, "", &mut found);
    for error in found.errors {
        let end = if error.field.is_empty() { String::new() } else { format!(".{}", error.field) };
        check.error(format!("{field}{end}"), error.reason, error.detail);
    }
    let mut gone = Vec::new();
    prune(&mut filled, &schema, false, "", &mut gone);
    if !gone.is_empty() {
        check.invalid(field, default, "must not have unknown fields");
    }
}

/// Whether a pattern parses. It is not compiled, which would take long for a large definition.
fn is_expression(pattern: &str) -> bool {
    let compiled = regex::RegexBuilder::new(pattern).size_limit(0).build();
    !matches!(compiled, Err(regex::Error::Syntax(_)))
}

fn flag_of(map: &Map<String, Value>, word: &str) -> bool {
    map.get(word) == Some(&Value::Bool(true))
}
