//! The types of values, and the types that a schema gives.

use std::{collections::BTreeMap, fmt, sync::Arc};

use serde_json::Value as Json;

use super::lex::RESERVED;

/// The type of a value.
#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    /// A type that is known only during the evaluation.
    Any,
    /// `null`
    Null,
    /// `true` or `false`
    Bool,
    /// An integer.
    Int,
    /// An unsigned integer: `1u`.
    Uint,
    /// A floating-point number.
    Double,
    /// A string.
    Text,
    /// Bytes.
    Bytes,
    /// A timestamp.
    Time,
    /// A duration.
    Duration,
    /// A quantity: `100m`.
    Quantity,
    /// An IP address.
    Ip,
    /// A range of addresses.
    Cidr,
    /// A URL.
    Url,
    /// A type as a value.
    Meta,
    /// A list whose items have the same type.
    List(Arc<Type>),
    /// A map whose values have the same type; its keys are strings or other values.
    Map(Arc<Type>),
    /// A map with known fields.
    Object(Arc<Fields>),
    /// A value that may be absent.
    Optional(Arc<Type>),
}

/// The fields of an object, by their names in rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Fields(BTreeMap<String, Field>);

/// One field of an object.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Field {
    /// The name of the field in the object.
    pub(super) key: String,
    pub(super) type_: Type,
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Any => "dyn",
            Self::Null => "null",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::Text => "string",
            Self::Bytes => "bytes",
            Self::Time => "timestamp",
            Self::Duration => "duration",
            Self::Quantity => "kubernetes.Quantity",
            Self::Ip => "net.IP",
            Self::Cidr => "net.CIDR",
            Self::Url => "kubernetes.URL",
            Self::Meta => "type",
            Self::Object(_) => "object",
            Self::List(item) => return write!(f, "list({item})"),
            Self::Map(value) => return write!(f, "map(string, {value})"),
            Self::Optional(value) => return write!(f, "optional_type({value})"),
        })
    }
}

impl Type {
    /// A list with items of this type.
    pub fn list(item: Type) -> Self {
        Self::List(Arc::new(item))
    }

    /// A map with values of this type.
    pub fn map(value: Type) -> Self {
        Self::Map(Arc::new(value))
    }

    /// An optional value of this type.
    pub fn optional(value: Type) -> Self {
        Self::Optional(Arc::new(value))
    }

    /// An object with these fields; their names in rules are escaped as needed.
    pub fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Type)>) -> Self {
        let mut all = Fields::default();
        for (name, type_) in fields {
            all.add(name, type_);
        }
        Self::Object(Arc::new(all))
    }

    /// The type of a schema; `None` for a schema without a type, which no rule can read.
    pub fn of_schema(schema: &Json) -> Option<Self> {
        Self::of(schema, schema["x-kubernetes-embedded-resource"] == true)
    }

    /// As [`Type::of_schema`], for a whole object: rules may also read its kind and its name.
    pub fn of_resource(schema: &Json) -> Option<Self> {
        Self::of(schema, true)
    }

    fn of(schema: &Json, is_resource: bool) -> Option<Self> {
        if schema["x-kubernetes-int-or-string"] == true {
            return Some(Self::Any);
        }
        if is_resource {
            return Some(Self::Object(Arc::new(Fields::of(schema, true))));
        }
        let format = schema["format"].as_str().unwrap_or_default();
        Some(match schema["type"].as_str()? {
            "array" => Self::list(Self::of_schema(&schema["items"])?),
            "object" if schema["additionalProperties"].is_object() => {
                Self::map(Self::of_schema(&schema["additionalProperties"])?)
            }
            "object" => Self::Object(Arc::new(Fields::of(schema, false))),
            "boolean" => Self::Bool,
            "integer" => Self::Int,
            "number" => Self::Double,
            "string" => match format {
                "byte" => Self::Bytes,
                "duration" => Self::Duration,
                "date" | "date-time" | "datetime" => Self::Time,
                _ => Self::Text,
            },
            _ => return None,
        })
    }

    /// Whether a value of this type may be used where `wanted` is expected.
    pub(super) fn fits(&self, wanted: &Type) -> bool {
        match (self, wanted) {
            (Self::Any | Self::Null, _) | (_, Self::Any | Self::Null) => true,
            (Self::List(own), Self::List(other))
            | (Self::Map(own), Self::Map(other))
            | (Self::Optional(own), Self::Optional(other)) => own.fits(other),
            (Self::Map(_), Self::Object(_)) | (Self::Object(_), Self::Map(_)) => true,
            (Self::Object(_), Self::Object(_)) => true,
            (own, other) => own == other,
        }
    }

    /// A type for the values of both types.
    pub(super) fn with(self, other: Type) -> Type {
        match self == other {
            true => self,
            false => match (self, other) {
                (Self::Null, other) => other,
                (own, Self::Null) => own,
                (Self::Optional(own), Self::Optional(other)) => {
                    Self::optional(own.as_ref().clone().with(other.as_ref().clone()))
                }
                _ => Self::Any,
            },
        }
    }
}

impl Fields {
    fn of(schema: &Json, is_resource: bool) -> Self {
        let mut all = Self::default();
        for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
            let type_ = match is_resource && name == "metadata" {
                true => None,
                false => Type::of_schema(inner),
            };
            if let Some(type_) = type_ {
                all.add(name, type_);
            }
        }
        if is_resource {
            all.add("apiVersion", Type::Text);
            all.add("kind", Type::Text);
            let named = [("name", Type::Text), ("generateName", Type::Text)];
            all.add("metadata", Type::object(named));
        }
        all
    }

    fn add(&mut self, key: &str, type_: Type) {
        self.0.insert(escaped(key), Field { key: key.to_owned(), type_ });
    }

    /// The field with this name in rules: its escaped name, or its original name in backticks.
    pub(super) fn get(&self, name: &str) -> Option<&Field> {
        self.0.get(name).or_else(|| self.0.get(&escaped(name)).filter(|field| field.key == name))
    }

    /// The field with this name in the object.
    pub(super) fn by_key(&self, key: &str) -> Option<&Field> {
        self.0.get(&escaped(key))
    }
}

/// Keywords of CEL.
const KEYWORDS: [&str; 4] = ["true", "false", "null", "in"];

/// The name of a field in rules; names that are not identifiers are escaped.
fn escaped(name: &str) -> String {
    if KEYWORDS.contains(&name) || RESERVED.contains(&name) {
        return format!("__{name}__");
    }
    name.replace("__", "__underscores__")
        .replace('.', "__dot__")
        .replace('-', "__dash__")
        .replace('/', "__slash__")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_are_no_identifiers_are_escaped() {
        for (name, in_rules) in [
            ("plain", "plain"),
            ("a.b", "a__dot__b"),
            ("a-b/c", "a__dash__b__slash__c"),
            ("namespace", "__namespace__"),
            ("a__b", "a__underscores__b"),
        ] {
            assert_eq!(escaped(name), in_rules);
        }
    }
}
