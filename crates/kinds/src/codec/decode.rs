//! Decodes JSON into a typed object; reports unknown fields, wrong types and invalid quantities.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use model::{FieldPath, Object, PathStep, ReadError, read_noting, reworded};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::tidy;
use crate::{
    FieldError, Kind, KindInfo, Reason, Strictness, meta,
    meta::{
        field::{Check, join},
        quantity,
    },
    registry::{inert, info::Decoded},
};

/// Maximum number of type errors reported per object: each costs another decoding pass.
const WRONG_TYPES_MAX: usize = 16;

/// Decodes a value, adds the defaults and validates the object.
pub(crate) fn admit<T: Kind>(
    info: &KindInfo,
    value: Value,
    strictness: Strictness,
) -> Result<Decoded, Vec<FieldError>> {
    let mut check = Check::default();
    let typed: T = admitted(info, value, strictness, &mut check)?;
    tidy::to_value(info, &typed).and_then(|value| decoded(info, &value, check)).map_err(|e| vec![e])
}

fn decoded(info: &KindInfo, value: &Value, mut check: Check) -> Result<Decoded, FieldError> {
    inert::warn(info, value, &mut check);
    Ok((object(value)?, check.warnings))
}

/// As [`admit`], for an object that is not stored yet; `check` receives the warnings. Errors
/// already in `check` are reported together with the new ones.
pub(crate) fn admitted<T: Kind>(
    info: &KindInfo,
    value: Value,
    strictness: Strictness,
    check: &mut Check,
) -> Result<T, Vec<FieldError>> {
    let absent = |field: &&&str| value.pointer(field).is_none_or(Value::is_null);
    check.absent = T::NEEDED.iter().filter(absent).copied().collect();
    let typed = as_sent::<T>(value, strictness, check);
    // The rest of an object with an unknown field can still be validated; with a wrong type it
    // cannot.
    let readable = check.errors.iter().all(|e| e.reason == Reason::Unknown);
    let Some(mut typed) = typed.filter(|_| readable) else {
        return Err(std::mem::take(&mut check.errors));
    };
    typed.default_fields();
    meta::validate(info, typed.metadata(), check);
    typed.validate(check);
    match check.errors.is_empty() {
        true => Ok(typed),
        false => Err(std::mem::take(&mut check.errors)),
    }
}

/// Decodes a value from a client, with quantities in any form.
pub(crate) fn as_sent<T: Kind>(
    mut value: Value,
    strictness: Strictness,
    check: &mut Check,
) -> Option<T> {
    let own = Quantities { own: T::QUANTITIES, inside: false };
    read_quantities(&mut value, &FieldPath::Root, own, check);
    typed(value, strictness, check)
}

/// Decodes a value as `T`; returns it without the fields that `T` does not have.
pub(crate) fn shaped<T: Serialize + DeserializeOwned>(
    value: Value,
    strictness: Strictness,
) -> Result<(Value, Vec<FieldError>), Vec<FieldError>> {
    let mut check = Check::default();
    let typed = typed::<T>(value, strictness, &mut check);
    match typed.filter(|_| check.errors.is_empty()) {
        Some(typed) => Ok((tidy::json(&typed).map_err(|e| vec![e])?, check.warnings)),
        None => Err(check.errors),
    }
}

/// The object of a value with a kind and a name.
pub(crate) fn object(value: &Value) -> Result<Object, FieldError> {
    Object::from_value(value).map_err(|e| FieldError {
        field: String::new(),
        reason: Reason::Invalid,
        detail: e.to_string(),
    })
}

/// Whether an object decodes as `T`; `value` is the JSON of the object, which keeps the decoded
/// view.
pub(crate) fn decodes<T: Kind>(object: &Object, value: &Value) -> bool {
    object.view_of::<T>(value).is_some()
}

/// Decodes a value and collects all wrong types: a field with a wrong type is removed, then the
/// rest is decoded again.
fn typed<T: DeserializeOwned>(
    mut value: Value,
    strictness: Strictness,
    check: &mut Check,
) -> Option<T> {
    // All strings of one map are joined together, so each map costs at most one extra pass.
    for _ in 0..2 * WRONG_TYPES_MAX {
        let mut unknown = Vec::new();
        match read_noting(&value, &mut |at| unknown.push(at.to_string())) {
            Ok(typed) => {
                report_unknown(unknown, strictness, check);
                return Some(typed);
            }
            Err(error) if join_base64(&mut value, &error) => {}
            Err(error) => {
                check.errors.push(wrong_type(&value, &error));
                if !remove(&mut value, &error) {
                    return None;
                }
            }
        }
    }
    None
}

pub(crate) fn report_unknown(unknown: Vec<String>, strictness: Strictness, check: &mut Check) {
    for field in unknown {
        let detail = format!("unknown field {field:?}");
        let error = FieldError { field, reason: Reason::Unknown, detail };
        match strictness {
            Strictness::Strict => check.errors.push(error),
            Strictness::Warn => check.warnings.push(error),
            Strictness::Ignore => {}
        }
    }
}

fn wrong_type(value: &Value, error: &ReadError) -> FieldError {
    let (mut field, mut here) = (String::new(), Some(value));
    for step in error.path() {
        match step {
            PathStep::Index(index) => {
                field.push_str(&format!("[{index}]"));
                here = here.and_then(|v| v.get(*index));
            }
            PathStep::Key(key) => {
                field = join(&field, key);
                here = here.and_then(|v| v.get(key));
            }
        }
    }
    let message = error.message.as_str();
    let detail = match (expected(message), here) {
        (Some(expected), Some(found)) if expected != kind_of(found) => {
            let remedy = match (expected, found) {
                ("string", Value::Bool(_) | Value::Number(_)) => ": put it in quotes",
                _ => "",
            };
            format!("expected {expected}, found {}{remedy}", kind_of(found))
        }
        _ if is_base64_error(message) => match field.split('.').next() {
            Some("data") => "invalid base64; use `stringData` for plain text".to_owned(),
            Some("binaryData") => "invalid base64; use `data` for plain text".to_owned(),
            _ => "invalid base64".to_owned(),
        },
        _ => reworded(message).unwrap_or_else(|| format!("cannot be decoded: {message}")),
    };
    FieldError { field, reason: Reason::TypeInvalid, detail }
}

/// The JSON type that a decoding error expected.
fn expected(message: &str) -> Option<&'static str> {
    let (_, wanted) = message.rsplit_once("expected ")?;
    Some(match wanted {
        "i32" | "i64" | "u32" | "u64" | "u16" => "integer",
        "a string" | "string" => "string",
        "a boolean" | "bool" => "boolean",
        "f64" => "number",
        w if w.contains("sequence") => "list",
        w if w.starts_with("struct ") || w.contains("map") => "map",
        w if w.chars().next().is_some_and(char::is_uppercase) && !w.contains(' ') => {
            if matches!(w, "Quantity" | "IntOrString" | "Time" | "MicroTime" | "ByteString") {
                return None;
            }
            "map"
        }
        _ => return None,
    })
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(n) if n.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "list",
        Value::Object(_) => "map",
    }
}

/// Removes line breaks from base64 strings: `base64 FILE` writes them, and Kubernetes accepts them.
/// Changes the string that an error points at and its siblings. Returns false if there are no line
/// breaks.
fn join_base64(value: &mut Value, error: &ReadError) -> bool {
    if !is_base64_error(&error.message) {
        return false;
    }
    let steps: Vec<&PathStep> = error.path().collect();
    let Some((_, above)) = steps.split_last() else { return false };
    let around = above.iter().try_fold(value, |here, step| match step {
        PathStep::Index(index) => here.get_mut(*index),
        PathStep::Key(key) => here.get_mut(key),
    });
    let Some(Value::Object(texts)) = around else { return false };
    let mut is_joined = false;
    for text in texts.values_mut() {
        let Value::String(text) = text else { continue };
        let joined = text.replace(['\n', '\r'], "");
        if joined != *text && STANDARD.decode(&joined).is_ok() {
            *text = joined;
            is_joined = true;
        }
    }
    is_joined
}

/// Whether an error is about base64, by the messages of the crate that `ByteString` uses.
fn is_base64_error(message: &str) -> bool {
    ["Invalid symbol", "Invalid input length", "Invalid last symbol", "Invalid padding"]
        .iter()
        .any(|words| message.starts_with(words))
}

/// Removes the field that an error points at; returns false when that is the whole value.
fn remove(value: &mut Value, error: &ReadError) -> bool {
    let mut path = error.path();
    let Some(last) = path.next_back() else { return false };
    let mut here = value;
    for step in path {
        let next = match step {
            PathStep::Index(index) => here.get_mut(*index),
            PathStep::Key(key) => here.get_mut(key),
        };
        let Some(next) = next else { return false };
        here = next;
    }
    match (last, here) {
        (PathStep::Index(index), Value::Array(items)) if *index < items.len() => {
            items.remove(*index);
            true
        }
        (PathStep::Key(key), Value::Object(map)) => map.remove(key).is_some(),
        _ => false,
    }
}

/// Maps whose values are quantities, and single fields that are quantities.
const QUANTITY_MAPS: [&str; 6] =
    ["limits", "requests", "capacity", "allocatable", "overhead", "hard"];
const QUANTITY_FIELDS: [&str; 2] = ["sizeLimit", "divisor"];

/// Parts of objects that never contain quantities: maps with user-chosen keys, and the drivers of a
/// CSINode, whose `allocatable` is a number of volumes.
const NO_QUANTITIES: [&str; 9] = [
    "drivers",
    "metadata",
    "data",
    "stringData",
    "matchLabels",
    "nodeSelector",
    "selector",
    "parameters",
    "openAPIV3Schema",
];

/// The places of quantities in an object.
#[derive(Clone, Copy)]
struct Quantities {
    /// [`Kind::QUANTITIES`]
    own: &'static [&'static str],
    /// Whether the place is inside a map of quantities, where every plain value is a quantity.
    inside: bool,
}

impl Quantities {
    fn is_field(self, key: &str) -> bool {
        self.inside || QUANTITY_FIELDS.contains(&key) || self.own.contains(&key)
    }

    fn under(self, key: &str) -> Self {
        Self { inside: QUANTITY_MAPS.contains(&key) || self.own.contains(&key), ..self }
    }
}

/// Writes every quantity in Kubernetes' canonical form; numbers become text.
fn read_quantities(value: &mut Value, at: &FieldPath<'_>, here: Quantities, check: &mut Check) {
    match value {
        Value::Object(map) => {
            for (key, inner) in map {
                let key = key.as_str();
                if NO_QUANTITIES.contains(&key) {
                    continue;
                }
                let at = FieldPath::Key(at, key);
                let plain = !inner.is_object() && !inner.is_array();
                if plain && here.is_field(key) {
                    read_quantity(inner, &at, check);
                } else if !plain {
                    read_quantities(inner, &at, here.under(key), check);
                }
            }
        }
        Value::Array(items) => {
            for (i, inner) in items.iter_mut().enumerate() {
                let here = Quantities { inside: false, ..here };
                read_quantities(inner, &FieldPath::Index(at, i), here, check);
            }
        }
        _ => {}
    }
}

fn read_quantity(value: &mut Value, at: &FieldPath<'_>, check: &mut Check) {
    let text = match &*value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => return,
    };
    match quantity::canonical(&text) {
        Ok(canonical) => *value = Value::String(canonical),
        Err(error) => check.error(at.to_string(), Reason::TypeInvalid, error.to_string()),
    }
}
