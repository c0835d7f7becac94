//! The schema at a position in an object: a map, a type of list, or a single value.

use std::collections::BTreeMap;

use super::field_set;
use crate::{
    KindInfo,
    codec::{
        types,
        types::{Field, ListType, Type},
    },
};
use serde_json::Value;

/// A position in an object, with its schema.
#[derive(Clone, Copy, Debug)]
pub enum Schema<'a> {
    /// Without a schema: maps are merged, lists are single values.
    Deduced,
    /// A position in a built-in kind of Kubernetes.
    Typed {
        /// The type of the value here.
        typ: &'a Type,
        /// The field that contains the value, and specifies how its list or map is owned.
        field: Option<&'a Field>,
    },
    /// The top of an object of a built-in kind.
    Kind(&'a str),
    /// The structural schema of a custom kind; the `bool` is true at the top of the object.
    Structural(&'a Value, bool),
}

/// The way in which a value is owned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape<'a> {
    /// A single value, whatever its type.
    Leaf,
    /// Each field has its own owners.
    Map,
    /// Each value of the list has its own owners.
    Set,
    /// Each item of the list has its own owners; these keys identify an item.
    Keyed(Vec<&'a str>),
}

static META: Type = Type::Message("meta.v1.ObjectMeta");
static TEXT: Type = Type::String;

impl<'a> Schema<'a> {
    /// The schema of a kind at `api_version`: that of its definition, that of a built-in kind, or
    /// else none.
    pub fn of(info: &'a KindInfo, api_version: &str) -> Self {
        match info.structural_schema(api_version) {
            Some(schema) => Schema::Structural(schema, true),
            None => Schema::named(api_version, &info.kind),
        }
    }

    /// The schema of a built-in kind, by name.
    pub fn named(api_version: &str, kind: &str) -> Schema<'static> {
        match types::of_kind(api_version, kind) {
            Some(name) => Schema::<'static>::Kind(name),
            None => Schema::<'static>::Deduced,
        }
    }

    /// Whether this is the schema of a built-in kind.
    pub fn is_built_in(self) -> bool {
        matches!(self, Schema::Kind(_) | Schema::Typed { .. })
    }

    fn message(self) -> Option<&'a types::Message> {
        match self {
            Schema::Kind(name) => types::message(name),
            Schema::Typed { typ: Type::Message(name), .. } => types::message(name),
            _ => None,
        }
    }

    /// The way in which `value` is owned at this position.
    pub fn shape(self, value: &Value) -> Shape<'a> {
        match value {
            Value::Object(_) => self.map_shape(),
            Value::Array(_) => self.list_shape(),
            _ => Shape::Leaf,
        }
    }

    fn map_shape(self) -> Shape<'a> {
        let atomic = match self {
            Schema::Typed { typ: Type::Json | Type::OneOf(_), .. } => false,
            Schema::Typed { typ, field } => {
                let by_type = self.message().is_some_and(|message| message.atomic);
                let held = matches!(typ, Type::Message(_) | Type::Map(_));
                // Values such as sets of fields and raw objects are single values.
                !held || field.and_then(|field| field.atomic).unwrap_or(by_type)
            }
            Schema::Structural(schema, _) => schema["x-kubernetes-map-type"] == "atomic",
            Schema::Kind(_) | Schema::Deduced => false,
        };
        if atomic { Shape::Leaf } else { Shape::Map }
    }

    fn list_shape(self) -> Shape<'a> {
        match self {
            Schema::Typed { typ: Type::List(_), field: Some(field) } => match field.list {
                ListType::Atomic => Shape::Leaf,
                ListType::Set => Shape::Set,
                ListType::Map => Shape::Keyed(field.keys.clone()),
            },
            Schema::Structural(schema, _) => {
                let keys = schema["x-kubernetes-list-map-keys"].as_array().into_iter().flatten();
                match schema["x-kubernetes-list-type"].as_str() {
                    Some("set") => Shape::Set,
                    Some("map") => Shape::Keyed(keys.filter_map(Value::as_str).collect()),
                    _ => Shape::Leaf,
                }
            }
            _ => Shape::Leaf,
        }
    }

    /// The schema of a field; `None` when there is no such field.
    pub fn field(self, name: &str) -> Option<Schema<'a>> {
        match self {
            Schema::Deduced => Some(Schema::Deduced),
            Schema::Typed { typ: Type::Map(item), .. } => {
                Some(Schema::Typed { typ: item, field: None })
            }
            Schema::Kind(_) | Schema::Typed { typ: Type::Message(_), .. } => {
                let field = self.message()?.field(name)?;
                Some(Schema::Typed { typ: &field.typ, field: Some(field) })
            }
            Schema::Typed { .. } => Some(Schema::Deduced),
            Schema::Structural(schema, top) if name == "metadata" && (top || is_object(schema)) => {
                Some(Schema::Typed { typ: &META, field: None })
            }
            Schema::Structural(schema, top)
                if (name == "apiVersion" || name == "kind") && (top || is_object(schema)) =>
            {
                Some(Schema::Typed { typ: &TEXT, field: None })
            }
            Schema::Structural(schema, _) => structural_field(schema, name),
        }
    }

    /// The schema of a list's items.
    pub fn item(self) -> Schema<'a> {
        match self {
            Schema::Typed { typ: Type::List(item), .. } => Schema::Typed { typ: item, field: None },
            Schema::Structural(schema, _) if schema["items"].is_object() => {
                Schema::Structural(&schema["items"], false)
            }
            _ => Schema::Deduced,
        }
    }

    /// Whether the schema names a field; false for a key of a map.
    pub fn declares(self, name: &str) -> bool {
        match self {
            Schema::Kind(_) | Schema::Typed { typ: Type::Message(_), .. } => true,
            Schema::Structural(_, true) => true,
            Schema::Structural(schema, _) => schema["properties"].get(name).is_some(),
            Schema::Deduced | Schema::Typed { .. } => false,
        }
    }

    /// The value that Kubernetes writes for an absent field: an empty struct, or a list that is
    /// written even when it is empty.
    pub fn always(self, name: &str) -> Option<Value> {
        match self {
            Schema::Kind(_) | Schema::Typed { typ: Type::Message(_), .. } => {}
            Schema::Structural(_, true) if name == "metadata" => {
                return Some(Value::Object(serde_json::Map::new()));
            }
            _ => return None,
        }
        let field = self.message()?.field(name).filter(|field| !field.pointer)?;
        match &field.typ {
            Type::Message(_) => Some(Value::Object(serde_json::Map::new())),
            Type::List(_) | Type::Map(_) if !field.omit_empty => Some(Value::Null),
            _ => None,
        }
    }

    /// The default of an item's key.
    pub fn key_default(self, key: &str) -> Option<Value> {
        match self {
            // The only defaulted keys of Kubernetes' own lists: ports of containers and Services.
            Schema::Typed { typ: Type::Message("core.v1.ContainerPort"), .. }
            | Schema::Typed { typ: Type::Message("core.v1.ServicePort"), .. } => {
                (key == "protocol").then(|| "TCP".into())
            }
            Schema::Structural(schema, _) => schema["properties"][key].get("default").cloned(),
            _ => None,
        }
    }

    /// The field that holds this position, with its strategy for strategic merge patches.
    pub fn strategy(self) -> Option<&'a Field> {
        match self {
            Schema::Typed { field, .. } => field,
            _ => None,
        }
    }
}

/// The step to an item of a list that is owned item by item.
fn step(shape: &Shape<'_>, item: &Value, schema: Schema<'_>) -> String {
    let Shape::Keyed(keys) = shape else { return field_set::to_value(item) };
    let mut found = BTreeMap::new();
    for key in keys {
        if let Some(value) = item.get(*key).cloned().or_else(|| schema.key_default(key)) {
            found.insert(*key, value);
        }
    }
    field_set::to_item(&found)
}

/// The items of a list with their steps.
pub fn steps(shape: &Shape<'_>, items: &[Value], schema: Schema<'_>) -> Vec<String> {
    items.iter().map(|item| step(shape, item, schema)).collect()
}

/// Whether the value is a whole object, whose metadata no schema lists.
fn is_object(schema: &Value) -> bool {
    schema["x-kubernetes-embedded-resource"] == true
}

fn structural_field<'a>(schema: &'a Value, name: &str) -> Option<Schema<'a>> {
    if let Some(property) = schema["properties"].get(name) {
        return Some(Schema::Structural(property, false));
    }
    match &schema["additionalProperties"] {
        Value::Object(_) => Some(Schema::Structural(&schema["additionalProperties"], false)),
        Value::Bool(true) => Some(Schema::Deduced),
        _ if schema["x-kubernetes-preserve-unknown-fields"] == true => Some(Schema::Deduced),
        _ => None,
    }
}
