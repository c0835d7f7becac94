//! Decodes JSON values into typed values, for all callers.
//!
//! The decoder of a Kubernetes type is compiled once for each input format, and there are hundreds
//! of types. So all formats are decoded here from JSON values: a value is read once, unknown fields
//! are reported at the same time, and an error has its position. For the same reason, functions
//! that are generic over the type do as little as possible themselves.
//!
//! An optimised build compiles a generic function again in each crate that calls it, unless the
//! function is never inlined: then crates share the decoders that `kinds` has.

use std::fmt;

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess,
    SeqAccess, Unexpected, VariantAccess, Visitor, value::StrDeserializer,
};
use serde_json::{Map, Value};

/// One step from a value to a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathStep {
    /// A field of a map.
    Key(String),
    /// An item of a list.
    Index(usize),
}

/// The reason why a value cannot be decoded as a type, and the position.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ReadError {
    /// serde's error message.
    pub message: String,
    /// The path to the error, innermost step first.
    path: Vec<PathStep>,
}

impl ReadError {
    /// The path from the root value to the error.
    pub fn path(&self) -> impl DoubleEndedIterator<Item = &PathStep> + ExactSizeIterator {
        self.path.iter().rev()
    }

    #[cold]
    fn inside_field(mut self, key: &str) -> Self {
        self.path.push(PathStep::Key(key.to_owned()));
        self
    }

    #[cold]
    fn inside_item(mut self, index: usize) -> Self {
        self.path.push(PathStep::Index(index));
        self
    }
}

impl de::Error for ReadError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self { message: message.to_string(), path: Vec::new() }
    }

    /// Writes `null` in place of serde's "unit value".
    fn invalid_type(found: Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        match found {
            Unexpected::Unit => {
                Self::custom(format_args!("invalid type: null, expected {expected}"))
            }
            found => Self::custom(format_args!("invalid type: {found}, expected {expected}")),
        }
    }
}

/// The position of a reader, for reports of unknown fields.
#[derive(Clone, Copy, Debug)]
pub enum FieldPath<'a> {
    /// The whole value.
    Root,
    /// The position of a map, and the name of a field in it.
    Key(&'a Self, &'a str),
    /// The position of a list, and the index of an item in it.
    Index(&'a Self, usize),
}

impl fmt::Display for FieldPath<'_> {
    /// Writes `spec.containers[0].image`, as Kubernetes does.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Key(Self::Root, key) => f.write_str(key),
            Self::Key(parent, key) => write!(f, "{parent}.{key}"),
            Self::Index(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

/// Decodes a value; fields that the type does not have are ignored.
pub fn read<T: DeserializeOwned>(value: &Value) -> Result<T, ReadError> {
    read_noting(value, &mut |_| {})
}

/// As [`read`], and calls `unknown` for each field that the type does not have.
#[inline(never)]
pub fn read_noting<T: DeserializeOwned>(
    value: &Value,
    unknown: &mut dyn FnMut(&FieldPath<'_>),
) -> Result<T, ReadError> {
    T::deserialize(Reader { value, at: &FieldPath::Root, unknown })
}

/// Decodes JSON text.
pub fn read_slice<T: DeserializeOwned>(json: &[u8]) -> Result<T, ReadError> {
    let value: Value = serde_json::from_slice(json).map_err(de::Error::custom)?;
    read(&value)
}

/// The time that Go writes when a time was never set; clients in Go read it as no time.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// The types with a required time, and the name of this field.
const TIMES: [(&str, &str); 2] =
    [("Condition", "lastTransitionTime"), ("EventSeries", "lastObservedTime")];

struct Reader<'de, 'a> {
    value: &'de Value,
    at: &'a FieldPath<'a>,
    unknown: &'a mut dyn FnMut(&FieldPath<'_>),
}

impl<'de, 'a> Reader<'de, 'a> {
    fn fields(self, map: &'de Map<String, Value>, absent: Option<&'static str>) -> Fields<'de, 'a> {
        Fields { fields: map.iter(), absent, value: None, at: self.at, unknown: self.unknown }
    }

    /// The error about a value of another type than the expected one.
    #[cold]
    fn mismatch(&self, expected: &dyn de::Expected) -> ReadError {
        let found = match self.value {
            Value::Null => Unexpected::Unit,
            Value::Bool(is) => Unexpected::Bool(*is),
            Value::Number(number) => match (number.as_u64(), number.as_i64(), number.as_f64()) {
                (Some(n), _, _) => Unexpected::Unsigned(n),
                (_, Some(n), _) => Unexpected::Signed(n),
                (_, _, n) => Unexpected::Float(n.unwrap_or_default()),
            },
            Value::String(text) => Unexpected::Str(text),
            Value::Array(_) => Unexpected::Seq,
            Value::Object(_) => Unexpected::Map,
        };
        de::Error::invalid_type(found, expected)
    }

    fn list<V: Visitor<'de>>(self, items: &'de [Value], visitor: V) -> Result<V::Value, ReadError> {
        let mut access = Items { items, next: 0, at: self.at, unknown: self.unknown };
        let list = visitor.visit_seq(&mut access)?;
        match access.next < items.len() {
            true => Err(de::Error::invalid_length(items.len(), &"fewer elements in array")),
            false => Ok(list),
        }
    }
}

impl<'de> Deserializer<'de> for Reader<'de, '_> {
    type Error = ReadError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(is) => visitor.visit_bool(*is),
            Value::Number(number) => match (number.as_u64(), number.as_i64(), number.as_f64()) {
                (Some(n), _, _) => visitor.visit_u64(n),
                (_, Some(n), _) => visitor.visit_i64(n),
                (_, _, n) => visitor.visit_f64(n.unwrap_or_default()),
            },
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Array(items) => self.list(items, visitor),
            Value::Object(map) => visitor.visit_map(self.fields(map, None)),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.value {
            Value::Array(items) => self.list(items, visitor),
            _ => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.value {
            Value::Object(map) => visitor.visit_map(self.fields(map, None)),
            _ => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    /// A required time may be null: clients in Go write null for a time that was never set.
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        if self.value.is_null() && matches!(name, "Time" | "MicroTime") {
            let never: StrDeserializer<'_, ReadError> = NEVER.into_deserializer();
            return visitor.visit_newtype_struct(never);
        }
        visitor.visit_newtype_struct(self)
    }

    /// A required time may also be missing.
    #[inline(never)]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        match self.value {
            Value::Object(map) => visitor.visit_map(self.fields(map, absent_time(name, map))),
            _ => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        match self.value {
            Value::String(name) => visitor.visit_enum(Variant { name, content: None, of: self }),
            Value::Object(map) if map.len() == 1 => match map.iter().next() {
                Some((name, content)) => {
                    visitor.visit_enum(Variant { name, content: Some(content), of: self })
                }
                None => Err(de::Error::invalid_type(Unexpected::Map, &"string or map")),
            },
            Value::Object(_) => {
                Err(de::Error::invalid_value(Unexpected::Map, &"map with a single key"))
            }
            _ => self.deserialize_any(NoVariant).map(|never| match never {}),
        }
    }

    /// Called only for the value of an unknown field.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        (self.unknown)(self.at);
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit
        unit_struct tuple tuple_struct identifier
    }
}

/// The required time of a type, if the map does not have it.
fn absent_time(name: &str, map: &Map<String, Value>) -> Option<&'static str> {
    let (_, time) = TIMES.iter().find(|(of, _)| *of == name)?;
    (!map.contains_key(*time)).then_some(time)
}

/// Returns an error with the type that was found instead of a variant's name.
struct NoVariant;

impl<'de> Visitor<'de> for NoVariant {
    type Value = std::convert::Infallible;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("string or map")
    }
}

struct Items<'de, 'a> {
    items: &'de [Value],
    next: usize,
    at: &'a FieldPath<'a>,
    unknown: &'a mut dyn FnMut(&FieldPath<'_>),
}

impl<'de> SeqAccess<'de> for &mut Items<'de, '_> {
    type Error = ReadError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, ReadError> {
        let index = self.next;
        let Some(value) = self.items.get(index) else { return Ok(None) };
        self.next += 1;
        let at = &FieldPath::Index(self.at, index);
        match seed.deserialize(Reader { value, at, unknown: &mut *self.unknown }) {
            Ok(item) => Ok(Some(item)),
            Err(error) => Err(error.inside_item(index)),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len() - self.next)
    }
}

struct Fields<'de, 'a> {
    fields: serde_json::map::Iter<'de>,
    /// A missing field, which is read as null after all others.
    absent: Option<&'static str>,
    value: Option<(&'de str, &'de Value)>,
    at: &'a FieldPath<'a>,
    unknown: &'a mut dyn FnMut(&FieldPath<'_>),
}

impl<'de> Fields<'de, '_> {
    fn next_key(&mut self) -> Option<&'de str> {
        let next = self.fields.next().map(|(key, value)| (key.as_str(), value));
        self.value = next.or_else(|| self.absent.take().map(|key| (key, &Value::Null)));
        self.value.map(|(key, _)| key)
    }
}

impl<'de> MapAccess<'de> for Fields<'de, '_> {
    type Error = ReadError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, ReadError> {
        match self.next_key() {
            Some(key) => seed.deserialize(Name(key)).map(Some),
            None => Ok(None),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, ReadError> {
        let Some((key, value)) = self.value.take() else {
            return Err(de::Error::custom("a value without its key"));
        };
        let at = &FieldPath::Key(self.at, key);
        match seed.deserialize(Reader { value, at, unknown: &mut *self.unknown }) {
            Ok(value) => Ok(value),
            Err(error) => Err(error.inside_field(key)),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.fields.len() + usize::from(self.absent.is_some()))
    }
}

/// The name of a field.
struct Name<'de>(&'de str);

impl<'de> Deserializer<'de> for Name<'de> {
    type Error = ReadError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_borrowed_str(self.0)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        let text: StrDeserializer<'_, ReadError> = self.0.into_deserializer();
        text.deserialize_enum(name, variants, visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

/// A variant of an enum: a name, or a map with the name and the content.
struct Variant<'de, 'a> {
    name: &'de str,
    content: Option<&'de Value>,
    of: Reader<'de, 'a>,
}

/// The content of a variant.
struct Content<'de, 'a>(Option<Reader<'de, 'a>>);

impl<'de, 'a> EnumAccess<'de> for Variant<'de, 'a> {
    type Error = ReadError;
    type Variant = Content<'de, 'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Content<'de, 'a>), ReadError> {
        let variant = seed.deserialize(Name(self.name))?;
        let content = self.content.map(|value| Reader { value, ..self.of });
        Ok((variant, Content(content)))
    }
}

impl<'de> Content<'de, '_> {
    fn held(self, kind: &'static str) -> Result<Self, ReadError> {
        match self.0 {
            Some(_) => Ok(self),
            None => Err(de::Error::invalid_type(Unexpected::UnitVariant, &kind)),
        }
    }

    fn any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.0 {
            Some(reader) => reader.deserialize_any(visitor),
            None => visitor.visit_unit(),
        }
    }
}

impl<'de> VariantAccess<'de> for Content<'de, '_> {
    type Error = ReadError;

    fn unit_variant(self) -> Result<(), ReadError> {
        match self.0 {
            Some(reader) => de::Deserialize::deserialize(reader),
            None => Ok(()),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, ReadError> {
        match self.0 {
            Some(reader) => seed.deserialize(reader),
            None => Err(de::Error::invalid_type(Unexpected::UnitVariant, &"newtype variant")),
        }
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        self.held("tuple variant")?.any(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        self.held("struct variant")?.any(visitor)
    }
}
