//! Unknown fields in the metadata of objects that a custom resource embeds. Only API writes are
//! checked: commits and stored objects may have such fields, and must stay valid.

use model::Object;
use serde_json::Value;

use crate::{
    FieldError, KindInfo, Strictness,
    codec::{decode, types},
    meta::field::{Check, join},
};

/// Removes these fields, unless `live` has some already. Returns the errors of a strict write.
pub fn prune_embedded_metadata(
    info: &KindInfo,
    live: Option<&Object>,
    value: &mut Value,
    strictness: Strictness,
    warnings: &mut Vec<FieldError>,
) -> Vec<FieldError> {
    let Some(schema) = info.structural_schema(value["apiVersion"].as_str().unwrap_or_default())
    else {
        return Vec::new();
    };
    let mut check = Check::default();
    if live.is_none_or(|live| prune(&mut live.value(), schema, "").is_empty()) {
        decode::report_unknown(prune(value, schema, ""), strictness, &mut check);
    }
    warnings.extend(check.warnings);
    check.errors
}

/// Returns the paths of the removed fields.
fn prune(value: &mut Value, schema: &Value, at: &str) -> Vec<String> {
    let mut removed = Vec::new();
    if schema["x-kubernetes-embedded-resource"] == true
        && let Some(Value::Object(metadata)) = value.get_mut("metadata")
        && let Some(known) = types::message("meta.v1.ObjectMeta")
    {
        removed.extend(
            metadata
                .keys()
                .filter(|key| known.field(key).is_none())
                .map(|key| join(&join(at, "metadata"), key)),
        );
        metadata.retain(|key, _| known.field(key).is_some());
    }
    match value {
        _ if !schema.is_object() => {}
        Value::Array(items) => {
            for (i, item) in items.iter_mut().enumerate() {
                removed.extend(prune(item, &schema["items"], &format!("{at}[{i}]")));
            }
        }
        Value::Object(map) => {
            for (key, inner) in map {
                let schema =
                    schema["properties"].get(key).unwrap_or(&schema["additionalProperties"]);
                removed.extend(prune(inner, schema, &join(at, key)));
            }
        }
        _ => {}
    }
    removed
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn only_metadata_of_embedded_resources_is_pruned() {
        let embedded = json!({ "x-kubernetes-embedded-resource": true });
        let schema = json!({ "properties": { "all": { "items": embedded }, "plain": {} } });
        let object = json!({ "metadata": { "name": "a", "lables": {} } });
        let mut value = json!({ "all": [object], "plain": object });
        assert_eq!(super::prune(&mut value, &schema, ""), ["all[0].metadata.lables"]);
        assert_eq!(value, json!({ "all": [{ "metadata": { "name": "a" } }], "plain": object }));
    }
}
