//! Removes the defaults of Kubernetes from new parts of an object.

use k8s_openapi::{
    Resource, api::networking::v1::Ingress,
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kinds::{Kinds, Strictness};
use model::Object;
use serde_json::{Value, json};

/// Maximum number of fields that are tried: each attempt parses and validates the whole object.
/// Further fields are written as they are.
const TRIES_MAX: usize = 400;

/// Maximum number of bytes that all attempts parse together, which takes about 0.1 s.
const PARSED_BYTES_MAX: usize = 4 << 20;

/// Maximum number of attempts for an Ingress, whose validation compiles regular expressions. It has
/// no defaults, so only its empty fields, its metadata and its status are tried.
const INGRESS_TRIES_MAX: usize = 12;

/// Fields that are always written, even if an object has the same meaning without them.
const KEPT: [&str; 4] = ["apiVersion", "kind", "name", "namespace"];

/// An object as a person would write it: without the fields that have their default.
pub fn as_written(kinds: &Kinds, object: &Object) -> Value {
    of(kinds, None, &object.value())
}

/// The new value without the fields that `old` does not have and that make no difference.
pub(super) fn of(kinds: &Kinds, old: Option<&Value>, new: &Value) -> Value {
    if new["kind"] == CustomResourceDefinition::KIND
        && new["apiVersion"] == CustomResourceDefinition::API_VERSION
    {
        return of_definition(kinds, old, new);
    }
    without_defaults(kinds, old, new)
}

/// The schemas of a definition have no defaults and take most of the time of its validation, so
/// the attempts are made with a placeholder in their place.
fn of_definition(kinds: &Kinds, old: Option<&Value>, new: &Value) -> Value {
    let placeholder = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    let mut small = new.clone();
    let taken: Vec<Value> =
        schemas(&mut small).map(|schema| std::mem::replace(schema, placeholder.clone())).collect();
    let mut lean = without_defaults(kinds, old, &small);
    schemas(&mut lean).zip(taken).for_each(|(place, schema)| *place = schema);
    lean
}

fn schemas(definition: &mut Value) -> impl Iterator<Item = &mut Value> {
    let versions = definition.pointer_mut("/spec/versions").and_then(Value::as_array_mut);
    let versions = versions.into_iter().flatten();
    versions.filter_map(|version| version.pointer_mut("/schema/openAPIV3Schema"))
}

fn without_defaults(kinds: &Kinds, old: Option<&Value>, new: &Value) -> Value {
    let Some(whole) = admitted(kinds, new) else { return new.clone() };
    let left = tries(&whole);
    let mut lean = Lean { kinds, whole, value: new.clone(), left };
    lean.walk(old, Vec::new());
    lean.value
}

/// The number of attempts to allow for an object.
fn tries(object: &Object) -> usize {
    let most = if object.key().is::<Ingress>() { INGRESS_TRIES_MAX } else { TRIES_MAX };
    most.min(PARSED_BYTES_MAX / object.bytes().len().max(1))
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.values().all(is_empty),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

fn admitted(kinds: &Kinds, value: &Value) -> Option<Object> {
    kinds.admit(value.clone(), Strictness::Ignore).ok().map(|admitted| admitted.object)
}

struct Lean<'k> {
    kinds: &'k Kinds,
    whole: Object,
    value: Value,
    left: usize,
}

impl Lean<'_> {
    fn at(&mut self, path: &[String]) -> Option<&mut Value> {
        path.iter().try_fold(&mut self.value, |here, step| match here {
            Value::Object(map) => map.get_mut(step),
            Value::Array(items) => items.get_mut(step.parse::<usize>().ok()?),
            _ => None,
        })
    }

    fn walk(&mut self, old: Option<&Value>, path: Vec<String>) {
        if self.left == 0 {
            return;
        }
        let here = self.at(&path).map(|value| value.clone()).unwrap_or_default();
        if old == Some(&here) {
            return;
        }
        match &here {
            Value::Object(map) => {
                for (key, value) in map {
                    let below = [path.as_slice(), std::slice::from_ref(key)].concat();
                    let was = old.and_then(|old| old.get(key));
                    let gone = was.is_none() && !KEPT.contains(&key.as_str());
                    let may_go = !self.whole.key().is::<Ingress>()
                        || is_empty(value)
                        || key == "status"
                        || path == ["metadata"];
                    if !(gone && may_go && self.goes(&path, key)) {
                        self.walk(was, below);
                    }
                }
            }
            Value::Array(items) => {
                let olds = old.and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
                let identity = super::delta::identity(olds, items);
                let matched = super::delta::aligned(olds, items, identity);
                let was: Vec<Option<&Value>> =
                    matched.into_iter().map(|(_, at)| at.map(|at| &olds[at])).collect();
                for (at, was) in was.into_iter().enumerate() {
                    self.walk(was, [path.as_slice(), &[at.to_string()]].concat());
                }
            }
            _ => {}
        }
    }

    /// Removes a field if the object stays the same.
    fn goes(&mut self, path: &[String], key: &str) -> bool {
        if self.left == 0 {
            return false;
        }
        self.left -= 1;
        let Some(Value::Object(map)) = self.at(path) else { return false };
        let Some(taken) = map.remove(key) else { return false };
        if admitted(self.kinds, &self.value).is_some_and(|object| object == self.whole) {
            return true;
        }
        if let Some(Value::Object(map)) = self.at(path) {
            map.insert(key.to_owned(), taken);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_crd_is_stripped_of_defaults_and_keeps_its_schema() {
        let field = json!({ "type": "string", "description": "x".repeat(1_000_000) });
        let schema = json!({ "type": "object", "properties": { "a": field } });
        let written = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": "plums.fruit.example" },
            "spec": {
                "group": "fruit.example", "scope": "Namespaced",
                "names": { "plural": "plums", "kind": "Plum" },
                "versions": [{
                    "name": "v1", "served": true, "storage": true,
                    "schema": { "openAPIV3Schema": schema },
                }],
            },
        });
        let kinds = Kinds::default();
        let defaulted = admitted(&kinds, &written).unwrap();
        assert_eq!(defaulted.value()["spec"]["names"]["listKind"], "PlumList");
        assert!(of(&kinds, None, &defaulted.value()) == written);
    }

    #[test]
    fn large_and_costly_objects_are_validated_fewer_times() {
        let tries_of = |api_version: &str, kind: &str, bytes: usize| {
            let metadata = json!({ "name": "a", "annotations": { "a": "x".repeat(bytes) } });
            let value = json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata });
            tries(&Object::from_value(&value).unwrap())
        };
        assert_eq!(tries_of("v1", "ConfigMap", 5_000), TRIES_MAX);
        assert_eq!(tries_of("v1", "ConfigMap", 300_000), 13);
        assert_eq!(tries_of("networking.k8s.io/v1", "Ingress", 10), INGRESS_TRIES_MAX);
    }
}
