//! Errors in a CustomResourceDefinition that only the API rejects, as Kubernetes does.
//!
//! Stored Raft logs and old commits may contain such definitions and must stay valid, and a revert
//! may remove a stored version. These checks are therefore not part of the kind's validation.

use std::collections::BTreeSet;

use k8s_openapi::{
    api::admissionregistration::v1::WebhookClientConfig,
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use model::Object;
use serde::Deserialize;
use serde_json::Value;

use crate::{
    admission::webhook,
    meta::field::{Check, FieldError},
};

/// Formats of printer columns.
const COLUMN_FORMATS: [&str; 8] =
    ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const LIST_TYPE: &str = "x-kubernetes-list-type";
const MAP_TYPE: &str = "x-kubernetes-map-type";

/// The errors that a write would introduce in a definition; none for an object of another kind.
pub fn new_definition_mistakes(live: Option<&Object>, wanted: &Object) -> Vec<FieldError> {
    if !wanted.key().is::<CustomResourceDefinition>() {
        return Vec::new();
    }
    let live = live.map(Object::value).unwrap_or_default();
    let stored = &live["status"]["storedVersions"];
    let known = mistakes(&live, stored);
    let mut found = mistakes(&wanted.value(), stored);
    found.retain(|mistake| !known.contains(mistake));
    found
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn mistakes(definition: &Value, stored: &Value) -> Vec<FieldError> {
    let mut check = Check::default();
    let versions = items(&definition["spec"]["versions"]);
    for (i, version) in versions.iter().enumerate() {
        check_version(version, &format!("spec.versions[{i}]"), &mut check);
    }
    check_conversion(&definition["spec"]["conversion"], &mut check);
    for (i, name) in items(stored).iter().filter_map(Value::as_str).enumerate() {
        if versions.iter().all(|version| version["name"] != name) {
            let text = format!(
                "missing from spec.versions; {name} was previously a storage version, and must \
                 remain in spec.versions until a storage migration ensures no data remains \
                 persisted in {name} and removes {name} from status.storedVersions"
            );
            check.invalid(format!("status.storedVersions[{i}]"), name, text);
        }
    }
    check.errors
}

fn check_version(version: &Value, at: &str, check: &mut Check) {
    let schema = &version["schema"]["openAPIV3Schema"];
    let schema_at = format!("{at}.schema.openAPIV3Schema");
    if schema["nullable"] == true {
        check.forbidden(format!("{schema_at}.nullable"), "nullable cannot be true at the root");
    }
    check_metadata(&schema["properties"]["metadata"], &schema_at, check);
    check_schema(schema, &schema_at, check);
    check_costs(schema, Some(1), &schema_at, check);
    let fields = items(&version["selectableFields"]);
    let mut seen = BTreeSet::new();
    for (i, path) in fields.iter().filter_map(|field| field["jsonPath"].as_str()).enumerate() {
        let at = format!("{at}.selectableFields[{i}].jsonPath");
        if let Some(text) = selectable_mistake(schema, path) {
            check.invalid(at, path, text);
        } else if !seen.insert(path) {
            check.duplicate(at, path);
        }
    }
    for (i, column) in items(&version["additionalPrinterColumns"]).iter().enumerate() {
        let format = column["format"].as_str().unwrap_or_default();
        if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
            let text = format!("must be one of {}", COLUMN_FORMATS.join(","));
            check.invalid(format!("{at}.additionalPrinterColumns[{i}].format"), format, text);
        }
    }
    let path = version["subresources"]["scale"]["labelSelectorPath"].as_str().unwrap_or_default();
    if !path.is_empty() && !path.starts_with(".spec.") && !path.starts_with(".status.") {
        let text = "should be a json path under either .spec or .status";
        check.invalid(format!("{at}.subresources.scale.labelSelectorPath"), path, text);
    }
    if let Some(warning) = version["deprecationWarning"].as_str()
        && version["deprecated"] != true
    {
        let text = "can only be set for deprecated versions";
        check.invalid(format!("{at}.deprecationWarning"), warning, text);
    }
}

fn check_conversion(conversion: &Value, check: &mut Check) {
    if conversion["strategy"] != "Webhook" {
        return;
    }
    let (hook, at) = (&conversion["webhook"], "spec.conversion.webhook.clientConfig");
    match Option::<WebhookClientConfig>::deserialize(&hook["clientConfig"]) {
        Ok(Some(client)) => webhook::validate_client(at, &client, check),
        _ => check.required(at, "required when strategy is set to Webhook"),
    }
    let versions = items(&hook["conversionReviewVersions"]).iter().filter_map(Value::as_str);
    let versions: Vec<String> = versions.map(str::to_owned).collect();
    webhook::validate_reviews("spec.conversion.webhook.conversionReviewVersions", &versions, check);
}

/// The extensions that control merging must match the type.
fn check_merging(schema: &Value, at: &str, check: &mut Check) {
    if let Some(map_type) = schema[MAP_TYPE].as_str() {
        check.one_of(format!("{at}.{MAP_TYPE}"), map_type, &["atomic", "granular"]);
    }
    for (word, type_) in [(LIST_TYPE, "array"), (MAP_TYPE, "object")] {
        if !schema[word].is_null() && schema["type"].as_str().is_some_and(|own| own != type_) {
            let text = format!("must be {type_} if {word} is specified");
            check.invalid(format!("{at}.type"), &schema["type"], text);
        }
    }
    let item = &schema["items"];
    if schema[LIST_TYPE] == "set" && item["type"] == "object" && item[MAP_TYPE] != "atomic" {
        let text = "must be atomic as item of a list with x-kubernetes-list-type=set";
        check.invalid(format!("{at}.items.{MAP_TYPE}"), &item[MAP_TYPE], text);
    }
}

fn check_embedded(schema: &Value, at: &str, check: &mut Check) {
    const EMBEDDED: &str = "x-kubernetes-embedded-resource";
    if schema[EMBEDDED] != true {
        return;
    }
    if schema["type"] != "object" {
        let text = format!("must be object if {EMBEDDED} is true");
        check.invalid(format!("{at}.type"), &schema["type"], text);
    }
    if schema[PRESERVE] != true && schema["properties"].is_null() {
        let text = format!("must not be empty if {EMBEDDED} is true without {PRESERVE}");
        check.required(format!("{at}.properties"), &text);
    }
}

fn check_metadata(schema: &Value, at: &str, check: &mut Check) {
    let mut fields = schema["properties"].as_object().into_iter().flat_map(|fields| fields.keys());
    if fields.any(|name| name != "name" && name != "generateName") {
        let text = "must not specify anything other than name and generateName, but metadata is \
                    implicitly specified";
        check.forbidden(format!("{at}.properties[metadata]"), text);
    }
}

fn check_schema(schema: &Value, at: &str, check: &mut Check) {
    check_merging(schema, at, check);
    check_embedded(schema, at, check);
    if schema[PRESERVE] == false {
        check.invalid(format!("{at}.{PRESERVE}"), false, "must be true or undefined");
    }
    if let Some(pattern) = schema["pattern"].as_str().filter(|text| has_unmatched_bracket(text)) {
        let text = "must be a valid regular expression, but isn't: a parenthesis is not matched";
        check.invalid(format!("{at}.pattern"), pattern, text);
    }
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        check_schema(inner, &format!("{at}.properties[{name}]"), check);
    }
    for word in ["items", "additionalProperties"].into_iter().filter(|w| schema[w].is_object()) {
        check_schema(&schema[word], &format!("{at}.{word}"), check);
    }
}

/// `count` is the maximum number of values of this schema in an object, if it is bounded.
fn check_costs(schema: &Value, count: Option<u64>, at: &str, check: &mut Check) {
    const COST_MAX: u64 = 10_000_000;
    for (i, rule) in items(&schema["x-kubernetes-validations"]).iter().enumerate() {
        let once = cel::estimated_cost(rule["rule"].as_str().unwrap_or_default(), schema);
        if once.saturating_mul(count.unwrap_or_else(|| cel::occurrences_max(schema))) > COST_MAX {
            let text = "estimated rule cost exceeds budget: simplify the rule, or add maxItems \
                        and maxProperties to the arrays and maps that it reads or is inside of";
            check.forbidden(format!("{at}.x-kubernetes-validations[{i}].rule"), text);
        }
    }
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        check_costs(inner, count, &format!("{at}.properties[{name}]"), check);
    }
    for (word, bound) in [("items", "maxItems"), ("additionalProperties", "maxProperties")] {
        if schema[word].is_object() {
            let count = count.zip(schema[bound].as_u64()).map(|(a, b)| a.saturating_mul(b));
            check_costs(&schema[word], count, &format!("{at}.{word}"), check);
        }
    }
}

/// Other patterns that do not parse here may be valid in Go, and only get a warning. So do those
/// with Go's `\Q`, which quotes parentheses.
fn has_unmatched_bracket(pattern: &str) -> bool {
    match regex::RegexBuilder::new(pattern).size_limit(0).build() {
        Err(regex::Error::Syntax(text)) if !pattern.contains(r"\Q") => {
            text.ends_with("unclosed group") || text.ends_with("unopened group")
        }
        _ => false,
    }
}

fn selectable_mistake(schema: &Value, path: &str) -> Option<&'static str> {
    let mut names = path.split('.').skip(1).peekable();
    if names.peek() == Some(&"metadata") {
        return Some("must not point to fields in metadata");
    }
    let field = names
        .fold(schema, |at, name| at["properties"].get(name).unwrap_or(&at["additionalProperties"]));
    match field["type"].as_str() {
        _ if !field.is_object() => Some("is an invalid path: does not refer to a valid field"),
        Some("string" | "boolean" | "integer") => None,
        _ => Some(
            "must point to a field of type string, boolean or integer. Enum string fields and \
             strings with formats are allowed.",
        ),
    }
}
