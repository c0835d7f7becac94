//! The JSON schema of one type.

use k8s_openapi::Resource;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

/// The schema of a kind, or of another shape of a kind.
pub(crate) fn schema_of<T: Resource + JsonSchema>() -> Value {
    let schema = schemars::generate::SchemaSettings::draft2020_12();
    let schema = schema.into_generator().into_root_schema_for::<T>();
    closed(schema.to_value(), T::API_VERSION, T::KIND)
}

/// The schema that rejects other fields, versions and kinds.
fn closed(mut value: Value, api_version: &str, kind: &str) -> Value {
    close(&mut value);
    if let Some(properties) = value.get_mut("properties").and_then(Value::as_object_mut) {
        properties.insert("apiVersion".to_owned(), json!({ "const": api_version }));
        properties.insert("kind".to_owned(), json!({ "const": kind }));
    }
    value
}

/// Rejects fields that the schema does not list.
fn close(value: &mut Value) {
    match value {
        Value::Object(map) => {
            for (name, definition) in
                map.get_mut("$defs").and_then(Value::as_object_mut).into_iter().flatten()
            {
                // `cpu: 2` is as valid as `cpu: "2"`.
                if name.ends_with("Quantity") {
                    definition["type"] = json!(["string", "number"]);
                }
            }
            let lists_fields = map.get("properties").is_some_and(Value::is_object)
                && map.get("type").is_none_or(|t| t == "object");
            if lists_fields && !map.contains_key("additionalProperties") {
                map.insert("additionalProperties".to_owned(), Value::Bool(false));
            }
            map.values_mut().for_each(close);
        }
        Value::Array(items) => items.iter_mut().for_each(close),
        _ => {}
    }
}

/// Registers a type with a generator; returns its name.
pub(crate) fn define<T: JsonSchema>(generator: &mut SchemaGenerator) -> String {
    generator.subschema_for::<T>();
    T::schema_name().into_owned()
}
