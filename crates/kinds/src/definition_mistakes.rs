//! Mistakes in a CustomResourceDefinition that only the API refuses, as Kubernetes does.
//!
//! Stored logs and old commits may hold such definitions and must stay valid, and a revert may
//! remove a stored version. These checks are therefore not a part of a kind's validation.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use model::Object;
use serde_json::Value;

use super::field::{Check, FieldError};

/// The mistakes that a write would add to a definition; none for an object of another kind.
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
        // Kubernetes names the fields of a single version as they were before there were several.
        let (at, schema_at) = match versions.len() {
            1 => ("spec".to_owned(), "spec.validation.openAPIV3Schema".to_owned()),
            _ => (
                format!("spec.versions[{i}]"),
                format!("spec.versions[{i}].schema.openAPIV3Schema"),
            ),
        };
        let schema = &version["schema"]["openAPIV3Schema"];
        check_metadata(&schema["properties"]["metadata"], &schema_at, &mut check);
        check_schema(schema, &schema_at, &mut check);
        for (j, field) in items(&version["selectableFields"]).iter().enumerate() {
            let path = field["jsonPath"].as_str().unwrap_or_default();
            if let Some(text) = selectable_mistake(schema, path) {
                check.invalid(format!("{at}.selectableFields[{j}].jsonPath"), path, text);
            }
        }
    }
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

fn check_metadata(schema: &Value, at: &str, check: &mut Check) {
    let mut fields = schema["properties"].as_object().into_iter().flat_map(|fields| fields.keys());
    if fields.any(|name| name != "name" && name != "generateName") {
        let text = "must not specify anything other than name and generateName, but metadata is \
                    implicitly specified";
        check.forbidden(format!("{at}.properties[metadata]"), text);
    }
}

fn check_schema(schema: &Value, at: &str, check: &mut Check) {
    const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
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
