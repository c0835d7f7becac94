//! Strategic merge patches, as in kustomize: new items come first in a merged list, and a list
//! without a known schema is replaced.

use kinds::codec::{
    types,
    types::{Field, Message, Type},
};
use serde_json::{Map, Value};

use super::paths::DEPTH_MAX;

type Object = Map<String, Value>;

const PATCH: &str = "$patch";

/// The schema at a position in an object.
#[derive(Clone, Copy, Default)]
struct At {
    typ: Option<&'static Type>,
    /// The type of the object's kind; set only at the top of the object.
    top: Option<&'static str>,
    /// The field that contains the value.
    field: Option<&'static Field>,
}

impl At {
    fn message(self) -> Option<&'static Message> {
        match (self.top, self.typ) {
            (Some(name), _) => types::message(name),
            (None, Some(Type::Message(name))) => types::message(name),
            _ => None,
        }
    }

    fn below(self, name: &str) -> Self {
        if let Some(Type::Map(item)) = self.typ {
            return Self { typ: Some(item), ..Self::default() };
        }
        let field = self.message().and_then(|message| message.field(name));
        Self { typ: field.map(|field| &field.typ), top: None, field }
    }

    fn item(self) -> Self {
        match self.typ {
            Some(Type::List(item)) => Self { typ: Some(item), ..Self::default() },
            _ => Self::default(),
        }
    }

    /// The keys that identify the items of a merged list; empty when the items identify themselves.
    /// `None` for a list that is replaced.
    fn keys(self) -> Option<Vec<&'static str>> {
        let field = self.field.filter(|field| field.merge)?;
        match (field.keys.is_empty(), field.merge_key) {
            (false, Some(_)) => Some(field.keys.clone()),
            (_, key) => Some(key.into_iter().collect()),
        }
    }
}

/// The object after a patch; `None` when the patch deletes it.
pub(super) fn apply(object: Value, patch: &Value) -> Result<Option<Value>, String> {
    let text = |field: &str| object.get(field).and_then(Value::as_str).unwrap_or_default();
    let top = types::of_kind(text("apiVersion"), text("kind"));
    merge(Some(object), Some(patch), At { top, ..At::default() }, 0)
}

/// The patch that turns `old` into `new`; `None` when no patch can.
pub(crate) fn between(old: &Value, new: &Value) -> Option<Value> {
    let text = |field: &str| old.get(field).and_then(Value::as_str).unwrap_or_default();
    let top = types::of_kind(text("apiVersion"), text("kind"));
    let patch = difference(old, new, At { top, ..At::default() })?;
    // Items of the patch come first in a merged list, so a patch cannot express every order.
    let made = apply(old.clone(), &patch).ok()??;
    (made == *new).then_some(patch)
}

fn difference(old: &Value, new: &Value, at: At) -> Option<Value> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let gone = old.keys().filter(|name| !new.contains_key(*name));
            let mut patch: Object = gone.map(|name| (name.clone(), Value::Null)).collect();
            for (name, value) in new.iter().filter(|(name, value)| old.get(*name) != Some(value)) {
                let changed = match old.get(name) {
                    Some(old) => difference(old, value, at.below(name))?,
                    None => value.clone(),
                };
                patch.insert(name.clone(), changed);
            }
            Some(patch.into())
        }
        (Value::Array(old), Value::Array(new)) => match at.keys() {
            Some(keys) if !keys.is_empty() => items_between(old, new, &keys, at.item()),
            // A patch cannot remove items from a merged list of plain values.
            Some(_) if !old.iter().all(|value| new.contains(value)) => None,
            Some(_) => {
                let more = new.iter().filter(|value| !old.contains(value));
                Some(more.cloned().collect())
            }
            None => Some(new.clone().into()),
        },
        (_, new) => Some(new.clone()),
    }
}

fn items_between(old: &[Value], new: &[Value], keys: &[&str], at: At) -> Option<Value> {
    let named = |item: &Value| -> Object {
        let keys = keys.iter().filter_map(|key| Some(((*key).to_owned(), item.get(*key)?.clone())));
        keys.collect()
    };
    let mut patch = Vec::new();
    for item in new {
        match old.iter().find(|old| same(old, item, keys)) {
            Some(old) if old == item => {}
            Some(old) => {
                let mut item_patch = named(item);
                item_patch.extend(difference(old, item, at)?.as_object()?.clone());
                patch.push(item_patch.into());
            }
            None => patch.push(item.clone()),
        }
    }
    for item in old.iter().filter(|old| !new.iter().any(|item| same(old, item, keys))) {
        let mut item_patch = named(item);
        item_patch.insert(PATCH.to_owned(), "delete".into());
        patch.push(item_patch.into());
    }
    Some(patch.into())
}

fn merge(
    old: Option<Value>,
    patch: Option<&Value>,
    at: At,
    depth: usize,
) -> Result<Option<Value>, String> {
    if depth > DEPTH_MAX {
        return Err(format!("the patch is nested more than {DEPTH_MAX} levels deep"));
    }
    let Some(patch) = patch else { return Ok(old) };
    match (old, patch) {
        (_, Value::Null) => Ok(None),
        (None | Some(Value::Null), patch) => taken(patch, at, depth),
        (Some(Value::Object(old)), Value::Object(patch)) => match directive(patch)? {
            Some("delete") => Ok(None),
            Some("replace") => taken(&Value::Object(without_directive(patch)), at, depth),
            _ => merge_map(old, patch, at, depth).map(Some),
        },
        (Some(Value::Array(old)), Value::Array(patch)) => merge_list(old, patch, at, depth),
        (Some(Value::Object(_)), _) => Err(mismatch(at, "a map", patch)),
        (Some(Value::Array(_)), _) => Err(mismatch(at, "a list", patch)),
        (Some(_), Value::Object(_) | Value::Array(_)) => Err(mismatch(at, "a scalar", patch)),
        (Some(_), patch) => Ok(Some(patch.clone())),
    }
}

fn mismatch(at: At, is: &str, patch: &Value) -> String {
    let name = at.field.map_or("the field", |field| field.name);
    let patch_type = match patch {
        Value::Object(_) => "a map",
        Value::Array(_) => "a list",
        _ => "a scalar",
    };
    format!("{name} is {is} in the object and {patch_type} in the patch")
}

/// The value that a patch adds where there was none before: the patch without directives and nulls.
fn taken(patch: &Value, at: At, depth: usize) -> Result<Option<Value>, String> {
    match patch {
        Value::Object(map) => match directive(map)? {
            Some("delete") => Ok(None),
            _ => merge_map(Object::new(), map, at, depth).map(Some),
        },
        Value::Array(items) => merge_list(Vec::new(), items, at, depth),
        other => Ok(Some(other.clone())),
    }
}

fn merge_map(mut old: Object, patch: &Object, at: At, depth: usize) -> Result<Value, String> {
    for (name, value) in patch.iter().filter(|(name, _)| *name != PATCH) {
        let new = merge(old.remove(name), Some(value), at.below(name), depth + 1)?;
        if let Some(new) = new {
            old.insert(name.clone(), new);
        }
    }
    Ok(Value::Object(old))
}

/// The directive in a map.
fn directive(map: &Object) -> Result<Option<&str>, String> {
    match map.get(PATCH) {
        None => Ok(None),
        Some(Value::String(word)) if ["delete", "replace", "merge"].contains(&word.as_str()) => {
            Ok(Some(word))
        }
        Some(other) => Err(format!("unknown $patch {other}: use delete, replace or merge")),
    }
}

fn without_directive(map: &Object) -> Object {
    let mut map = map.clone();
    map.remove(PATCH);
    map
}

fn merge_list(
    old: Vec<Value>,
    patch: &[Value],
    at: At,
    depth: usize,
) -> Result<Option<Value>, String> {
    let Some(keys) = at.keys() else { return Ok(Some(Value::Array(patch.to_vec()))) };
    let lone = |item: &&Value| item.as_object().is_some_and(|map| map.len() == 1);
    let word = match patch.iter().filter(lone).find_map(|item| item.get(PATCH)) {
        Some(_) => patch
            .iter()
            .filter_map(Value::as_object)
            .find_map(|map| directive(map).transpose().filter(|_| map.len() == 1)),
        None => None,
    };
    let old = match word.transpose()? {
        Some("delete") => return Ok(None),
        Some("replace") => Vec::new(),
        _ => old,
    };
    let is_item = |item: &&Value| !(lone(item) && item.get(PATCH).is_some());
    let patch: Vec<&Value> = patch.iter().filter(is_item).collect();
    let merged = match keys.is_empty() {
        true => merge_values(old, &patch),
        false => merge_items(old, &patch, &keys, at.item(), depth)?,
    };
    Ok(Some(Value::Array(merged)))
}

/// Merges a list of plain values: the values of the patch come first.
fn merge_values(old: Vec<Value>, patch: &[&Value]) -> Vec<Value> {
    let mut merged: Vec<Value> = Vec::new();
    for value in patch.iter().copied().cloned().chain(old) {
        if !merged.contains(&value) {
            merged.push(value);
        }
    }
    merged
}

/// Merges a list of maps, each identified by `keys`.
fn merge_items(
    mut old: Vec<Value>,
    patch: &[&Value],
    keys: &[&str],
    at: At,
    depth: usize,
) -> Result<Vec<Value>, String> {
    let is_used = |key: &&&str| {
        let has = |item: &Value| item.get(**key).is_some_and(|value| !value.is_null());
        old.iter().any(has) || patch.iter().copied().any(has)
    };
    let used: Vec<&str> = keys.iter().filter(is_used).copied().collect();
    let mut new = Vec::new();
    for item in patch {
        let Some(map) = item.as_object() else {
            return Err(format!(
                "a list with merge key {} must contain only maps",
                keys.join(", ")
            ));
        };
        if used.is_empty() || !used.iter().any(|key| map.get(*key).is_some_and(|v| !v.is_null())) {
            return Err(format!("a list item is missing its merge key {}", keys.join(", ")));
        }
        match old.iter().position(|found| same(found, item, &used)) {
            Some(_) if directive(map)? == Some("replace") => {
                return Err("$patch: replace is not supported on a single list item, because some kustomize versions \
                     leave the item unchanged; patch its fields, or replace the whole list"
                    .to_owned());
            }
            Some(at_old) if has_partial_key(&old[at_old], item, &used) => {
                return Err(format!(
                    "item {} has the merge keys {} in only one of the object and the patch: set them in both or \
                     in neither",
                    plain(item.get(used[0]).unwrap_or(&Value::Null)),
                    used.join(" and ")
                ));
            }
            Some(at_old) => {
                let merged = merge(Some(old[at_old].take()), Some(item), at, depth + 1)?;
                match (merged.filter(|value| !is_empty(value)), used.len()) {
                    (None, _) => drop(old.remove(at_old)),
                    // With one key, the order of the patch applies.
                    (Some(merged), 1) => {
                        old.remove(at_old);
                        new.push(merged);
                    }
                    (Some(merged), _) => old[at_old] = merged,
                }
            }
            None => new.extend(taken(item, at, depth + 1)?.filter(|value| !is_empty(value))),
        }
    }
    new.extend(old);
    Ok(new)
}

fn is_empty(value: &Value) -> bool {
    value.as_object().is_some_and(Map::is_empty)
}

/// Whether two items have the same keys. A key that one item leaves out does not count as
/// different, but at least one key must be equal.
fn same(one: &Value, other: &Value, keys: &[&str]) -> bool {
    let pair = |key: &&str| (one.get(*key), other.get(*key));
    let differs = |(one, other)| matches!((one, other), (Some(a), Some(b)) if plain(a) != plain(b));
    let agrees = |(one, other)| matches!((one, other), (Some(a), Some(b)) if plain(a) == plain(b));
    !keys.iter().map(pair).any(differs) && keys.iter().map(pair).any(agrees)
}

/// Whether one of two items leaves out a key that the other has: kustomize then drops one of the
/// two.
fn has_partial_key(one: &Value, other: &Value, keys: &[&str]) -> bool {
    keys.iter().any(|key| one.get(*key).is_some() != other.get(*key).is_some())
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
