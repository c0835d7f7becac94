//! The definitions of OpenAPI: the schemas of all served types, under Kubernetes' names.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{authentication::v1::TokenRequest, autoscaling::v1::Scale, policy::v1::Eviction},
    apimachinery::pkg::apis::meta::v1::{
        APIGroup, APIGroupList, APIResourceList, DeleteOptions, ListMeta, Patch, Status, WatchEvent,
    },
};
use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

use super::{schema::define, types};
use crate::{
    KindInfo,
    registry::{info::Nature, unstored::SERVED_ONLY},
};

/// The prefix of the names of mainstay's own definitions.
const OWN: &str = "io.mainstay.v1";
const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";
/// The definition from which the fields of every object are copied.
const PLAIN_KIND: &str = "io.k8s.api.core.v1.ConfigMap";

/// Schemas by name, and the names of the kinds.
#[derive(Clone, Debug, Default)]
pub struct Definitions {
    /// By name (`io.k8s.api.apps.v1.Deployment`). References read `#/definitions/NAME`.
    pub schemas: BTreeMap<String, Value>,
    /// The name of each kind's definition, by `apiVersion` and `kind`.
    names: BTreeMap<(String, String), String>,
}

impl Definitions {
    /// The definitions of these kinds, of their lists, and of the other requests and responses.
    pub fn of<'a>(kinds: impl IntoIterator<Item = &'a KindInfo>) -> Self {
        let mut generator = SchemaSettings::draft2020_12().into_generator();
        let mut named = Vec::new();
        let mut custom = Vec::new();
        for info in kinds {
            let Nature::BuiltIn { rules, .. } = &info.nature else {
                custom.push(info);
                continue;
            };
            let name = (rules.define)(&mut generator);
            let list = Some(info.list_kind.to_string());
            named.push((info.api_version.clone(), info.kind.clone(), name, list.clone()));
            for other in &info.also {
                let Some(name) = other.define(&mut generator) else { continue };
                named.push((other.api_version.clone(), info.kind.clone(), name, list.clone()));
            }
        }
        for of in SERVED_ONLY {
            let name = (of.define)(&mut generator);
            named.push((of.api_version().into(), of.kind.into(), name, of.list_kind()));
        }
        for (api_version, kind, define) in BESIDE {
            named.push((api_version.into(), kind.into(), define(&mut generator), None));
        }
        let mut all = Self::default();
        for (name, mut schema) in generator.take_definitions(false) {
            plain(&mut schema);
            if name.ends_with(".IntOrString") {
                schema["format"] = "int-or-string".into();
            }
            if is_any_json(&name) {
                retain_description(&mut schema);
            }
            all.schemas.insert(qualified(&name), schema);
        }
        for (api_version, kind, name, list) in named {
            all.name(&api_version, &kind, qualified(&name), list);
        }
        all.add_rules();
        custom.into_iter().for_each(|info| all.add_custom(info));
        all
    }

    /// Adds the schemas of a custom kind, one for each version.
    fn add_custom(&mut self, info: &KindInfo) {
        for (group, version, api_version) in info.group_versions() {
            let Some(schema) = info.structural_schema(api_version) else { continue };
            let mut words: Vec<&str> = group.split('.').rev().collect();
            words.extend([version.as_str(), info.kind.as_str()]);
            let name = words.join(".");
            let schema = with_object_fields(schema.clone(), &self.object_fields());
            self.schemas.insert(name.clone(), schema);
            self.name(api_version, &info.kind, name, Some(info.list_kind.to_string()));
        }
    }

    /// The fields that every object has, from the definition of a kind without a spec.
    fn object_fields(&self) -> Map<String, Value> {
        let fields = self.schemas.get(PLAIN_KIND).and_then(|schema| schema.get("properties"));
        let field = |name: &str| Some((name.to_owned(), fields?.get(name)?.clone()));
        ["apiVersion", "kind", "metadata"].into_iter().filter_map(field).collect()
    }

    /// The name of a kind's definition.
    pub fn name_of(&self, api_version: &str, kind: &str) -> Option<&str> {
        let key = (api_version.to_owned(), kind.to_owned());
        self.names.get(&key).map(String::as_str)
    }

    /// Records the kind of a definition, and adds the definition of its list, if the kind has one.
    fn name(&mut self, api_version: &str, kind: &str, name: String, list_kind: Option<String>) {
        if let Some(schema) = self.schemas.get_mut(&name) {
            // In Kubernetes' documents, metadata is not required: a server may name the object.
            drop_required(schema, "metadata");
            mark(schema, api_version, kind);
        }
        if let Some(list_kind) = list_kind {
            let list_name = format!("{name}List");
            let mut schema = list_of(kind, &name);
            mark(&mut schema, api_version, &list_kind);
            self.schemas.insert(list_name.clone(), schema);
            self.names.insert((api_version.to_owned(), list_kind), list_name);
        }
        self.names.insert((api_version.to_owned(), kind.to_owned()), name);
    }

    /// Adds merge strategies, list types and map types, which the Rust types do not have.
    fn add_rules(&mut self) {
        for (name, schema) in &mut self.schemas {
            let Some(message) = types::message(short(name)) else { continue };
            write_rules(schema, &message.rules);
            let fields = schema.get_mut("properties").and_then(Value::as_object_mut);
            for (name, field) in fields.into_iter().flatten() {
                write_rules(field, message.field(name).map_or(&[][..], |field| &field.rules));
            }
        }
    }
}

/// `io.k8s.api.core.v1.Pod` is `core.v1.Pod` in the table of types.
fn short(name: &str) -> &str {
    name.rmatch_indices('.').nth(2).map_or(name, |(at, _)| &name[at + 1..])
}

/// Requests and responses that are not kinds.
type Define = fn(&mut SchemaGenerator) -> String;
const BESIDE: [(&str, &str, Define); 11] = [
    ("authentication.k8s.io/v1", "TokenRequest", define::<TokenRequest>),
    ("autoscaling/v1", "Scale", define::<Scale>),
    ("policy/v1", "Eviction", define::<Eviction>),
    ("v1", "APIGroup", define::<APIGroup>),
    ("v1", "APIGroupList", define::<APIGroupList>),
    ("v1", "APIResourceList", define::<APIResourceList>),
    ("v1", "DeleteOptions", define::<DeleteOptions>),
    ("v1", "ListMeta", define::<ListMeta>),
    ("v1", "Patch", define::<Patch>),
    ("v1", "Status", define::<Status>),
    ("v1", "WatchEvent", define::<WatchEvent<k8s_openapi::api::core::v1::Pod>>),
];

/// Whether a definition stands for any JSON value, or for one of several types. Kubernetes omits
/// the type of these definitions, because clients would reject values of any other type.
fn is_any_json(name: &str) -> bool {
    const ANY: [&str; 4] = [
        ".JSON",
        ".JSONSchemaPropsOrArray",
        ".JSONSchemaPropsOrBool",
        ".JSONSchemaPropsOrStringArray",
    ];
    ANY.iter().any(|end| name.ends_with(end))
}

fn retain_description(schema: &mut Value) {
    if let Some(map) = schema.as_object_mut() {
        map.retain(|word, _| word == "description");
    }
}

/// The full name of a definition: those of Kubernetes have a prefix already, mainstay's own get
/// one.
fn qualified(name: &str) -> String {
    if name.contains('.') { name.to_owned() } else { format!("{OWN}.{name}") }
}

/// Adds the kind to its definition.
fn mark(schema: &mut Value, api_version: &str, kind: &str) {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    schema["x-kubernetes-group-version-kind"] =
        json!([{ "group": group, "kind": kind, "version": version }]);
}

/// The schema of a custom kind, with the fields of every object added at each place of an object.
/// `fields` has their definitions by name, from the built-in kinds.
fn with_object_fields(mut schema: Value, fields: &Map<String, Value>) -> Value {
    add_object_fields(&mut schema, fields);
    if let Some(map) = schema.as_object_mut() {
        each_subschema(map, &mut |inner| add_to_embedded(inner, fields));
    }
    schema
}

fn add_to_embedded(schema: &mut Value, fields: &Map<String, Value>) {
    if schema.get("x-kubernetes-embedded-resource") == Some(&Value::Bool(true)) {
        add_object_fields(schema, fields);
        let required = schema.get("required").and_then(Value::as_array).cloned();
        let mut required = required.unwrap_or_default();
        for name in ["kind", "apiVersion"] {
            if !required.iter().any(|found| found == name) {
                required.push(name.into());
            }
        }
        schema["required"] = required.into();
    }
    if let Some(map) = schema.as_object_mut() {
        each_subschema(map, &mut |inner| add_to_embedded(inner, fields));
    }
}

fn add_object_fields(schema: &mut Value, fields: &Map<String, Value>) {
    if !schema["properties"].is_object() {
        schema["properties"] = json!({});
    }
    for (name, field) in fields {
        schema["properties"][name] = field.clone();
    }
}

/// The definition of the list of a kind.
fn list_of(kind: &str, name: &str) -> Value {
    let text = |description: &str| json!({ "type": "string", "description": description });
    json!({
        "description": format!("{kind}List is a list of {kind}."),
        "type": "object",
        "required": ["items"],
        "properties": {
            "apiVersion": text("API group and version of the list."),
            "kind": text("Kind of the list."),
            "items": {
                "description": "List of objects.",
                "type": "array",
                "items": { "$ref": format!("#/definitions/{name}") },
            },
            "metadata": {
                "description": "List metadata: the resource version and the continue token.",
                "$ref": format!("#/definitions/{META}.ListMeta"),
            },
        },
    })
}

fn drop_required(schema: &mut Value, field: &str) {
    let Some(map) = schema.as_object_mut() else { return };
    let Some(required) = map.get_mut("required").and_then(Value::as_array_mut) else { return };
    required.retain(|name| name != field);
    if required.is_empty() {
        map.remove("required");
    }
}

fn write_rules(schema: &mut Value, rules: &[(&'static str, &'static str)]) {
    let Some(map) = schema.as_object_mut() else { return };
    for (word, rule) in rules {
        let value = match *word {
            types::LIST_MAP_KEYS => rule.split(',').collect(),
            _ => Value::from(*rule),
        };
        map.insert((*word).to_owned(), value);
    }
}

/// Calls `visit` with each schema directly inside another.
pub fn each_subschema(schema: &mut Map<String, Value>, visit: &mut dyn FnMut(&mut Value)) {
    for (word, value) in schema.iter_mut() {
        match (word.as_str(), value) {
            ("properties", Value::Object(fields)) => fields.values_mut().for_each(&mut *visit),
            ("items" | "additionalProperties" | "not", value @ Value::Object(_)) => visit(value),
            ("allOf" | "anyOf" | "oneOf", Value::Array(all)) => {
                all.iter_mut().for_each(&mut *visit);
            }
            _ => {}
        }
    }
}

/// Turns JSON Schema from schemars into the form of Kubernetes: one type for each value, no
/// alternatives for optional values, long names.
fn plain(schema: &mut Value) {
    if *schema == Value::Bool(true) {
        *schema = json!({});
    }
    let Some(map) = schema.as_object_mut() else { return };
    map.retain(|word, _| word != "$schema" && word != "title");
    one_type(map);
    one_of_texts(map);
    match map.get("format").and_then(Value::as_str) {
        Some("uint8" | "uint16" | "uint32") => drop(map.insert("format".into(), "int32".into())),
        Some("uint64" | "uint") => drop(map.insert("format".into(), "int64".into())),
        _ => {}
    }
    if let Some(name) = map.get("$ref").and_then(Value::as_str) {
        let name = qualified(name.trim_start_matches("#/$defs/"));
        map.insert("$ref".to_owned(), format!("#/definitions/{name}").into());
    }
    each_subschema(map, &mut plain);
}

/// Turns `["string", "null"]` into a string, and `anyOf: [X, null]` into X.
fn one_type(map: &mut Map<String, Value>) {
    if let Some(Value::Array(types)) = map.get("type") {
        let first = types.iter().find(|name| *name != "null").cloned().unwrap_or_default();
        map.insert("type".to_owned(), first);
    }
    let is_null = |schema: &Value| schema.get("type").is_some_and(|name| name == "null");
    let Some(Value::Array(options)) = map.get("anyOf") else { return };
    if !options.iter().any(is_null) {
        return;
    }
    let Some(Value::Array(options)) = map.remove("anyOf") else { return };
    for option in options.into_iter().filter(|option| !is_null(option)) {
        let Value::Object(words) = option else { continue };
        for (word, value) in words {
            map.entry(word).or_insert(value);
        }
    }
}

/// Converts documented string alternatives into a single string enum.
fn one_of_texts(map: &mut Map<String, Value>) {
    let texts = |options: &Vec<Value>| -> Option<Vec<Value>> {
        options.iter().map(|option| option.get("const").cloned()).collect()
    };
    let found = map.get("oneOf").and_then(Value::as_array).and_then(texts);
    if let Some(values) = found {
        map.remove("oneOf");
        map.insert("type".to_owned(), "string".into());
        map.insert("enum".to_owned(), values.into());
    }
}
