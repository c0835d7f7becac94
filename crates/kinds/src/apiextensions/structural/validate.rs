//! Validates a value against a schema.

use std::collections::BTreeMap;

use regex::Regex;
use serde_json::{Map, Value};

use super::{field, flag};
use crate::meta::field::{Check, FieldError, Reason, join};

/// Maximum nesting depth of a value. Deeper values are rejected, so that a client cannot exhaust
/// the stack.
const DEPTH_MAX: usize = 64;

/// Validates a value.
pub(crate) fn validate(value: &Value, schema: &Value, at: &str, check: &mut Check) {
    Validator { check, depth: 0 }.value(value, None, schema, at);
}

/// Validates the parts of an object that differ from its `old` version (validation ratcheting), so
/// that a stricter schema does not block updates of other fields.
pub(crate) fn validate_change(
    value: &Value,
    old: Option<&Value>,
    schema: &Value,
    check: &mut Check,
) {
    Validator { check, depth: 0 }.value(value, old, schema, "");
}

struct Validator<'a> {
    check: &'a mut Check,
    depth: usize,
}

impl Validator<'_> {
    fn value(&mut self, value: &Value, old: Option<&Value>, schema: &Value, at: &str) {
        if old == Some(value) || value.is_null() && flag(schema, "nullable") {
            return;
        }
        if self.depth == DEPTH_MAX {
            self.check.error(
                at,
                Reason::Invalid,
                format!("exceeds the maximum nesting depth of {DEPTH_MAX}"),
            );
            return;
        }
        self.depth += 1;
        if self.type_fits(value, schema, at) {
            match value {
                Value::String(text) => self.text(text, schema, at),
                Value::Number(number) => self.number(number.as_f64(), value, schema, at),
                Value::Array(items) => self.list(items, old, schema, at),
                Value::Object(map) => self.map(map, old, schema, at),
                Value::Null | Value::Bool(_) => {}
            }
        }
        self.one_of_known(value, schema, at);
        self.alternatives(value, schema, at);
        self.depth -= 1;
    }

    fn type_fits(&mut self, value: &Value, schema: &Value, at: &str) -> bool {
        let is = type_of(value);
        if flag(schema, "x-kubernetes-int-or-string") {
            let fits = matches!(is, "integer" | "string");
            if !fits {
                self.wrong_type(at, "integer,string", is);
            }
            return fits;
        }
        let Some(wanted) = schema.get("type").and_then(Value::as_str) else { return true };
        let fits = is == wanted || (wanted, is) == ("number", "integer");
        if !fits {
            self.wrong_type(at, wanted, is);
        }
        fits
    }

    fn wrong_type(&mut self, at: &str, wanted: &str, is: &str) {
        let detail =
            format!("Invalid value: {is:?}: {at} in body must be of type {wanted}: {is:?}");
        self.check.error(at, Reason::TypeUnfit, detail);
    }

    /// Reports the first rule that a string violates.
    fn text(&mut self, text: &str, schema: &Value, at: &str) {
        let length = text.chars().count() as u64;
        if let Some(most) = bound(schema, "maxLength").filter(|most| length > *most) {
            let detail = format!("Too long: may not be more than {}", counted(most, "byte"));
            return self.check.error(at, Reason::TooLong, detail);
        }
        if let Some(least) = bound(schema, "minLength").filter(|least| length < *least) {
            let detail = format!("{at} in body should be at least {least} chars long");
            return self.check.invalid(at, text, detail);
        }
        if let Some(pattern) = schema.get("pattern").and_then(Value::as_str)
            && Regex::new(pattern).is_ok_and(|regex| !regex.is_match(text))
        {
            return self.check.invalid(at, text, format!("{at} in body should match '{pattern}'"));
        }
        if let Some(format) = schema.get("format").and_then(Value::as_str)
            && !has_format(text, format)
        {
            let detail =
                format!("Invalid value: {text:?}: {at} in body must be of type {format}: {text:?}");
            self.check.error(at, Reason::TypeUnfit, detail);
        }
    }

    fn number(&mut self, number: Option<f64>, value: &Value, schema: &Value, at: &str) {
        let Some(number) = number else { return };
        let limit = |word: &str| Some((schema.get(word)?.as_f64()?, schema.get(word)?));
        if let Some((most, shown)) = limit("maximum") {
            let strict = flag(schema, "exclusiveMaximum");
            if number > most || strict && number >= most {
                let than = if strict { "less than" } else { "less than or equal to" };
                self.check.invalid(at, value, format!("{at} in body should be {than} {shown}"));
            }
        }
        if let Some((least, shown)) = limit("minimum") {
            let strict = flag(schema, "exclusiveMinimum");
            if number < least || strict && number <= least {
                let than = if strict { "greater than" } else { "greater than or equal to" };
                self.check.invalid(at, value, format!("{at} in body should be {than} {shown}"));
            }
        }
        if let Some((step, shown)) = limit("multipleOf")
            && step > 0.0
            && !is_multiple(number, step)
        {
            self.check.invalid(at, value, format!("{at} in body should be a multiple of {shown}"));
        }
    }

    fn list(&mut self, items: &[Value], old: Option<&Value>, schema: &Value, at: &str) {
        let count = items.len() as u64;
        if let Some(least) = bound(schema, "minItems").filter(|least| count < *least) {
            self.check.invalid(
                at,
                count,
                format!("{at} in body should have at least {least} items"),
            );
        }
        if let Some(most) = bound(schema, "maxItems").filter(|most| count > *most) {
            let detail = format!("Too many: {count}: must have at most {}", counted(most, "item"));
            self.check.error(at, Reason::TooMany, detail);
        }
        if let Some(inner) = schema.get("items") {
            // Only the items of a list with keys can be matched with their old versions.
            let key = |item: &Value| identity(item, schema).map(|key| key.to_string());
            let old = old.filter(|_| schema["x-kubernetes-list-type"] == "map");
            let old = old.and_then(Value::as_array).into_iter().flatten();
            let old: BTreeMap<_, _> = old.map(|item| (key(item), item)).collect();
            for (i, item) in items.iter().enumerate() {
                let old = if old.is_empty() { None } else { old.get(&key(item)).copied() };
                self.value(item, old, inner, &format!("{at}[{i}]"));
            }
        }
        self.unique(items, schema, at);
    }

    /// The items of a set, and the keys of a list that is treated as a map, must be unique.
    fn unique(&mut self, items: &[Value], schema: &Value, at: &str) {
        let mut seen = BTreeMap::<String, usize>::new();
        for (i, item) in items.iter().enumerate() {
            let Some(identity) = identity(item, schema) else { return };
            let count = seen.entry(identity.to_string()).or_default();
            *count += 1;
            if *count == 2 {
                self.check.duplicate(format!("{at}[{i}]"), identity);
            }
        }
    }

    fn map(&mut self, map: &Map<String, Value>, old: Option<&Value>, schema: &Value, at: &str) {
        let count = map.len() as u64;
        if let Some(least) = bound(schema, "minProperties").filter(|least| count < *least) {
            let text = format!("{at} in body should have at least {least} properties");
            self.check.invalid(at, count, text);
        }
        if let Some(most) = bound(schema, "maxProperties").filter(|most| count > *most) {
            let detail = format!("Too many: {count}: must have at most {}", counted(most, "item"));
            self.check.error(at, Reason::TooMany, detail);
        }
        for name in texts(schema, "required").filter(|name| !map.contains_key(*name)) {
            self.check.required(join(at, name), "");
        }
        for (key, value) in map {
            if let Some(inner) = field(schema, key) {
                self.value(value, old.and_then(|old| old.get(key)), inner, &join(at, key));
            }
        }
    }

    fn one_of_known(&mut self, value: &Value, schema: &Value, at: &str) {
        let Some(known) = schema.get("enum").and_then(Value::as_array) else { return };
        if !known.contains(value) {
            let quoted = |one: &Value| match one {
                Value::String(_) => one.to_string(),
                _ => format!("{:?}", one.to_string()),
            };
            let list: Vec<String> = known.iter().map(quoted).collect();
            let text = format!("Unsupported value: {value}: supported values: {}", list.join(", "));
            self.check.error(at, Reason::NotSupported, text);
        }
    }

    fn alternatives(&mut self, value: &Value, schema: &Value, at: &str) {
        for word in ["allOf", "anyOf", "oneOf"] {
            let Some(list) = schema.get(word).and_then(Value::as_array) else { continue };
            let results: Vec<_> = list.iter().map(|one| errors(value, one, at)).collect();
            let valid = results.iter().filter(|errors| errors.is_empty()).count();
            let one = "one and only one schema (oneOf). Found";
            let rule = match (word, valid) {
                ("allOf", _) if valid == list.len() => continue,
                ("allOf", 0) => "all the schemas (allOf). None validated".to_owned(),
                ("allOf", _) => "all the schemas (allOf)".to_owned(),
                ("anyOf", 0) => "at least one schema (anyOf)".to_owned(),
                ("oneOf", 0) => format!("{one} none valid"),
                ("oneOf", 2..) => format!("{one} {valid} valid alternatives"),
                _ => continue,
            };
            self.check.invalid(at, "", format!("{at:?} must validate {rule}"));
            // The errors of the closest alternative say what to change.
            self.check.errors.extend(match word {
                "allOf" => results.concat(),
                _ => results.into_iter().min_by_key(Vec::len).unwrap_or_default(),
            });
        }
        if schema.get("not").is_some_and(|not| errors(value, not, at).is_empty()) {
            self.check.invalid(at, "", format!("{at:?} must not validate the schema (not)"));
        }
    }
}

fn errors(value: &Value, schema: &Value, at: &str) -> Vec<FieldError> {
    let mut check = Check::default();
    validate(value, schema, at, &mut check);
    check.errors
}

/// `1 item`, `2 items`.
fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Allows for the rounding of a fractional step: 0.3 is a multiple of 0.1.
fn is_multiple(number: f64, step: f64) -> bool {
    let times = number / step;
    let tolerance = if step.fract() == 0.0 { 0.0 } else { 4.0 * f64::EPSILON * times.abs() };
    (times - times.round()).abs() <= tolerance
}

/// Whether a text is an IPv4 address; Kubernetes allows leading zeros in this format.
pub(super) fn is_ipv4(text: &str) -> bool {
    let is_byte = |part: &str| !part.starts_with('+') && part.parse::<u8>().is_ok();
    text.split('.').count() == 4 && text.split('.').all(is_byte)
}

/// The fields by which items of a list must be unique; `None` when items may repeat.
fn identity(item: &Value, schema: &Value) -> Option<Value> {
    match schema.get("x-kubernetes-list-type").and_then(Value::as_str) {
        Some("set") => Some(item.clone()),
        Some("map") => {
            let keys = texts(schema, "x-kubernetes-list-map-keys");
            let found = keys.filter_map(|key| Some((key.to_owned(), item.get(key)?.clone())));
            Some(Value::Object(found.collect()))
        }
        _ => flag(schema, "uniqueItems").then(|| item.clone()),
    }
}

fn texts<'a>(schema: &'a Value, word: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    schema.get(word).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

fn bound(schema: &Value, word: &str) -> Option<u64> {
    schema.get(word)?.as_u64()
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.as_f64().is_some_and(|n| n.fract() == 0.0) => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Whether a text has a format; unknown formats are not checked, as in Kubernetes.
fn has_format(text: &str, format: &str) -> bool {
    match format {
        "date" => text.parse::<jiff::civil::Date>().is_ok() && text.len() == 10,
        "date-time" | "datetime" => text.parse::<jiff::Timestamp>().is_ok(),
        "ipv4" => is_ipv4(text),
        "ipv6" => text.parse::<std::net::Ipv6Addr>().is_ok(),
        "byte" => {
            use base64::{Engine, prelude::BASE64_STANDARD};
            BASE64_STANDARD.decode(text).is_ok()
        }
        _ => true,
    }
}
