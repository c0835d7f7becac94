//! The path to one field. Its steps are those of FieldsV1, which need no schema to be followed.

use std::fmt;

use serde_json::{Map, Value};

use super::field_set::{spoken, to_field};

/// The base64 of a line break, with which generated manifests fill a required `caBundle`.
const PLACEHOLDER: &str = "Cg==";

/// The path to a field, a key of a map, or an item of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FieldPath(pub(super) Vec<String>);

impl FieldPath {
    pub(super) fn of_fields(names: &[&str]) -> Self {
        Self(names.iter().map(|name| to_field(name)).collect())
    }

    pub(super) fn join(&self, step: String) -> Self {
        Self(self.0.iter().cloned().chain([step]).collect())
    }

    /// The names of the fields on the path, without the steps into lists.
    pub(super) fn names(&self) -> Vec<&str> {
        self.0.iter().filter_map(|step| field_name(step)).collect()
    }

    /// The paths above this one, outermost first, each with the step that follows it.
    pub(super) fn ancestors(&self) -> impl Iterator<Item = (Self, &str)> {
        (1..self.0.len()).map(|length| (Self(self.0[..length].to_vec()), self.0[length].as_str()))
    }

    pub(super) fn is_item(&self) -> bool {
        self.0.last().is_some_and(|step| field_name(step).is_none())
    }

    /// The value at this path.
    pub fn get<'a>(&self, object: &'a Value) -> Option<&'a Value> {
        self.0.iter().try_fold(object, |value, step| child(value, step))
    }

    /// Whether an object has no value at this path, or an empty one.
    pub(super) fn is_empty_in(&self, object: &Value) -> bool {
        self.get(object).is_none_or(|value| {
            is_empty(value) || value == PLACEHOLDER && self.names().last() == Some(&"caBundle")
        })
    }

    /// The index of the item at this path.
    pub(super) fn index_in(&self, object: &Value) -> Option<usize> {
        let (list, step) = self.ancestors().last()?;
        position(list.get(object)?.as_array()?, step)
    }

    /// Copies the value at this path, and adds the maps and lists around it.
    pub(super) fn copy(&self, from: &Value, to: &mut Value) {
        if self.get(from).is_some() {
            copy(&self.0, from, to);
        }
    }

    /// Removes the value at this path, and the empty fields around it.
    pub(super) fn remove(&self, object: &mut Value) {
        remove(&self.0, object);
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            String::from_iter(self.0.iter().map(|step| spoken(step))).trim_start_matches('.'),
        )
    }
}

pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

pub(super) fn field_name(step: &str) -> Option<&str> {
    step.strip_prefix("f:")
}

fn position(items: &[Value], step: &str) -> Option<usize> {
    match step.split_at_checked(2)? {
        ("i:", index) => index.parse().ok().filter(|index| *index < items.len()),
        ("v:", value) => {
            let value: Value = serde_json::from_str(value).ok()?;
            items.iter().position(|item| *item == value)
        }
        ("k:", keys) => {
            let keys: Map<String, Value> = serde_json::from_str(keys).ok()?;
            items.iter().position(|item| keys.iter().all(|(key, value)| item[key] == *value))
        }
        _ => None,
    }
}

fn child<'a>(value: &'a Value, step: &str) -> Option<&'a Value> {
    match field_name(step) {
        Some(name) => value.get(name),
        None => value.get(position(value.as_array()?, step)?),
    }
}

fn copy(steps: &[String], from: &Value, to: &mut Value) -> Option<()> {
    let Some((step, rest)) = steps.split_first() else {
        to.clone_from(from);
        return Some(());
    };
    if to.is_null() {
        *to = if from.is_array() { Value::Array(Vec::new()) } else { Map::new().into() };
    }
    let source = child(from, step)?;
    if let Some(name) = field_name(step) {
        return copy(rest, source, to.as_object_mut()?.entry(name).or_insert(Value::Null));
    }
    let (items, old_index) = (to.as_array_mut()?, position(from.as_array()?, step)?);
    match position(items, step) {
        Some(index) => copy(rest, source, &mut items[index]),
        None => rest.is_empty().then(|| items.insert(old_index.min(items.len()), source.clone())),
    }
}

fn remove(steps: &[String], value: &mut Value) -> Option<Value> {
    let (step, rest) = steps.split_first()?;
    if let Some(name) = field_name(step) {
        let fields = value.as_object_mut()?;
        let field = fields.get_mut(name)?;
        let removed = remove(rest, field);
        return if rest.is_empty() || is_empty(field) { fields.remove(name) } else { removed };
    }
    let items = value.as_array_mut()?;
    let index = position(items, step)?;
    if rest.is_empty() { Some(items.remove(index)) } else { remove(rest, &mut items[index]) }
}
