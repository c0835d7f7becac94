//! JSON schemas of the kinds, for editors and for `schemas/`.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{KindInfo, registry, registry::info::Nature};

/// The schemas of all built-in kinds by file name (`apps_v1_deployment.json`).
///
/// The schemas come from the Rust types. Each object with listed fields gets `additionalProperties:
/// false`, so that an editor marks misspelt fields.
pub fn schemas() -> BTreeMap<String, Value> {
    let file = |api_version: &str, kind: &str| {
        let version = api_version.replace(['/', '.'], "_");
        format!("{version}_{}.json", kind.to_lowercase())
    };
    registry().iter().filter_map(|i| Some((file(&i.api_version, &i.kind), of(i)?))).collect()
}

/// The schema of a built-in kind.
fn of(info: &KindInfo) -> Option<Value> {
    match &info.nature {
        Nature::BuiltIn { rules, .. } => Some((rules.schema)()),
        Nature::Custom(_) => None,
    }
}

/// The possible fields below `path` (`spec.template.spec.containers[0]`) of a kind; none for an
/// unknown path. This builds the schema of the kind each time, so it is for messages, not for every
/// object.
pub fn field_names(info: &KindInfo, path: &str) -> Vec<String> {
    let root = match &info.nature {
        Nature::BuiltIn { rules, .. } => (rules.schema)(),
        Nature::Custom(custom) => custom.schema(&info.api_version).cloned().unwrap_or_default(),
    };
    let mut here = resolve(&root, &root);
    for step in path.split(['.', '[']).filter(|s| !s.is_empty()) {
        let next = match step.strip_suffix(']') {
            Some(_) => here.get("items"),
            None => here.get("properties").and_then(|p| p.get(step)),
        };
        let Some(next) = next else { return Vec::new() };
        here = resolve(&root, next);
    }
    let properties = here.get("properties").and_then(Value::as_object);
    properties.into_iter().flatten().map(|(name, _)| name.clone()).collect()
}

/// Follows `$ref`, and the only alternative that is not null.
fn resolve<'a>(root: &'a Value, mut here: &'a Value) -> &'a Value {
    // A chain of references is short; the limit ends a cycle.
    for _ in 0..8 {
        let target = here.get("$ref").and_then(Value::as_str);
        if let Some(found) = target.and_then(|t| root.pointer(t.strip_prefix('#')?)) {
            here = found;
            continue;
        }
        let options = here.get("anyOf").or_else(|| here.get("allOf")).and_then(Value::as_array);
        match options.and_then(|o| o.iter().find(|v| v.get("$ref").is_some())) {
            Some(found) => here = found,
            None => break,
        }
    }
    here
}
