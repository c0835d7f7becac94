//! Checks that apply only to API writes: the less common formats, and embedded objects.
//!
//! Commits and stored objects may violate them and must stay valid. A format accepts at least the
//! strings that Kubernetes accepts.

use std::net::Ipv6Addr;

use model::Labels;
use serde::Deserialize;
use serde_json::Value;

use super::{field, flag, validate::is_ipv4};
use crate::{
    meta,
    meta::{
        field::{Check, Reason, join},
        names,
    },
};

/// Reports the errors in a value that has passed [`validate()`](super::validate()).
pub(crate) fn validate_strictly(value: &Value, schema: &Value, at: &str, check: &mut Check) {
    match value {
        Value::String(text) => {
            if let Some(format) = schema["format"].as_str().filter(|name| !has_format(text, name)) {
                let detail = format!(
                    "Invalid value: {text:?}: {at} in body must be of type {format}: {text:?}"
                );
                check.error(at, Reason::TypeUnfit, detail);
            }
        }
        Value::Array(items) => {
            let Some(inner) = schema.get("items") else { return };
            for (i, item) in items.iter().enumerate() {
                validate_strictly(item, inner, &format!("{at}[{i}]"), check);
            }
        }
        Value::Object(map) => {
            if flag(schema, "x-kubernetes-embedded-resource") {
                embedded(value, at, check);
            }
            for (key, value) in map {
                if let Some(inner) = field(schema, key) {
                    validate_strictly(value, inner, &join(at, key), check);
                }
            }
        }
        _ => {}
    }
}

fn embedded(object: &Value, at: &str, check: &mut Check) {
    for name in ["apiVersion", "kind"] {
        let at = join(at, name);
        match &object[name] {
            Value::Null => check.required(at, ""),
            Value::String(text) if text.is_empty() => check.invalid(at, text, "must not be empty"),
            Value::String(text) if name == "kind" => {
                check.text(&at, text, names::kind_name(text));
            }
            Value::String(text) if text.matches('/').count() > 1 => {
                check.invalid(at, text, format!("unexpected GroupVersion string: {text}"));
            }
            Value::String(_) => {}
            other => {
                let detail = format!("Invalid value: {other}: must be a string");
                check.error(at, Reason::TypeInvalid, detail);
            }
        }
    }
    let metadata = &object["metadata"];
    if let Some(name) = metadata["name"].as_str().filter(|name| !name.is_empty()) {
        check.text(&join(at, "metadata.name"), name, names::path_segment(name));
    }
    let labels = Labels::deserialize(&metadata["labels"]).ok();
    meta::validate_labels(&join(at, "metadata.labels"), labels.as_ref(), check);
}

fn has_format(text: &str, format: &str) -> bool {
    let is_uuid = || has_hex_digits(&text.replace('-', ""), &[32]);
    match format {
        "uuid" => is_uuid(),
        "uuid3" | "uuid4" | "uuid5" => {
            is_uuid() && text.chars().filter(|c| *c != '-').nth(12) == format.chars().last()
        }
        "bsonobjectid" => has_hex_digits(text, &[24]),
        "hexcolor" => has_hex_digits(text.strip_prefix('#').unwrap_or(text), &[3, 6]),
        "mac" => has_hex_digits(&text.replace([':', '-', '.'], ""), &[12, 16, 40]),
        "email" => text.rsplit_once('@').is_some_and(|(a, b)| !a.is_empty() && !b.is_empty()),
        "hostname" => text.len() <= 255 && text.split('.').all(is_host_label),
        "uri" => text == "*" || text.starts_with('/') || has_scheme(text),
        "cidr" => is_cidr(text),
        "duration" => is_duration(text),
        _ => true,
    }
}

fn has_hex_digits(text: &str, counts: &[usize]) -> bool {
    counts.contains(&text.len()) && text.bytes().all(|b| b.is_ascii_hexdigit())
}

/// Kubernetes allows letters and symbols of all scripts in a host name.
fn is_host_label(label: &str) -> bool {
    let allowed = |c: char| !c.is_ascii() || c.is_alphanumeric() || "-$+<=>^`|~".contains(c);
    (1..=63).contains(&label.len()) && !label.starts_with('-') && label.chars().all(allowed)
}

fn has_scheme(text: &str) -> bool {
    text.split_once(':').is_some_and(|(scheme, _)| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    })
}

fn is_cidr(text: &str) -> bool {
    let Some((address, bits)) = text.split_once('/') else { return false };
    let fits = |most: u8| bits.parse::<u8>().is_ok_and(|bits| bits <= most);
    is_ipv4(address) && fits(32) || address.parse::<Ipv6Addr>().is_ok() && fits(128)
}

/// Zero, or a string with a number followed by a unit: `1h30m`, `3 days`.
fn is_duration(text: &str) -> bool {
    let mut after_digits = text.split(|c: char| c.is_ascii_digit()).skip(1);
    let is_unit = |rest: &str| {
        rest.trim_start_matches('.').trim_start().starts_with(|c: char| c.is_alphabetic())
    };
    matches!(text, "0" | "+0" | "-0") || after_digits.any(is_unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_formats_accept_valid_and_reject_invalid_values() {
        for (format, good, bad) in [
            ("uuid", "123E4567e89b-12d3-a456-426614174000", "123e4567"),
            ("uuid4", "123e4567-e89b-42d3-a456-426614174000", "123e4567e89b12d3a456426614174000"),
            ("bsonobjectid", "507f1f77bcf86cd799439011", "x"),
            ("hexcolor", "#fff", "#ffff"),
            ("mac", "0011.2233.4455", "00:11"),
            ("email", "A <a@b.example>", "a@"),
            ("hostname", "bücher.example", "a..example"),
            ("uri", "mailto:a@b.example", "a.example/b:c"),
            ("cidr", "fd00::/64", "10.0.0.0/33"),
            ("duration", "3 days", "30"),
            ("duration", "1.5µs", "h"),
        ] {
            assert!(has_format(good, format) && !has_format(bad, format), "{format}");
        }
    }
}
