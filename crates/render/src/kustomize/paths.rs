//! Follows a path of the tables into an object.

use serde_json::{Map, Value};

use super::{resource::Resource, specs::Spec};

/// Maximum depth of a path that is followed, and of an object that is created; parsed files have
/// the same limit.
pub(super) const DEPTH_MAX: usize = 64;

/// The kind of value that is created for a missing field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leaf {
    Map,
    Scalar,
}

/// A function that changes a value at a path.
pub(super) type Setter<'s> = dyn FnMut(&mut Value) -> Result<(), String> + 's;

/// Calls `set` for each value at the path, if the object has the right kind. `leaf` is the value to
/// create for a missing field, if the path allows it.
pub(super) fn visit(
    resource: &mut Resource,
    spec: &Spec<'_>,
    leaf: Option<Leaf>,
    set: &mut Setter<'_>,
) -> Result<(), String> {
    let api_version = resource.api_version();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    if !spec.gvk.fits(group, version, resource.kind()) {
        return Ok(());
    }
    let parts = split(spec.path, '/');
    bounded(parts.len())?;
    let walk = Walk { leaf: leaf.filter(|_| spec.create) };
    walk.value(&mut resource.value, &parts, set)
        .map_err(|message| format!("{}: {message}", parts.join(".")))
}

/// Rejects a value that is nested too deep.
pub(super) fn bounded(depth: usize) -> Result<(), String> {
    match depth <= DEPTH_MAX {
        true => Ok(()),
        false => Err(format!("nested more than {DEPTH_MAX} levels deep")),
    }
}

/// The depth of a value; levels below [`DEPTH_MAX`] are not counted.
pub(super) fn depth(value: &Value) -> usize {
    fn below(value: &Value, left: usize) -> usize {
        let Some(left) = left.checked_sub(1) else { return 0 };
        match value {
            Value::Array(items) => items.iter().map(|i| below(i, left) + 1).max().unwrap_or(1),
            Value::Object(map) => map.values().map(|v| below(v, left) + 1).max().unwrap_or(1),
            _ => 0,
        }
    }
    below(value, DEPTH_MAX + 1)
}

/// Splits a path into parts; a backslash before a separator keeps the separator inside the part.
pub(super) fn split(path: &str, separator: char) -> Vec<String> {
    let path = path.strip_prefix(separator).filter(|rest| !rest.is_empty()).unwrap_or(path);
    let mut parts: Vec<String> = Vec::new();
    let mut open = false;
    for part in path.split(separator) {
        let kept = part.strip_suffix('\\');
        let text = kept.unwrap_or(part);
        match parts.last_mut().filter(|_| open) {
            Some(last) => {
                last.push(separator);
                last.push_str(text);
            }
            None => parts.push(text.to_owned()),
        }
        open = kept.is_some();
    }
    parts
}

struct Walk {
    leaf: Option<Leaf>,
}

impl Walk {
    fn value(
        &self,
        value: &mut Value,
        parts: &[String],
        set: &mut Setter<'_>,
    ) -> Result<(), String> {
        let Some((part, rest)) = parts.split_first() else { return set(value) };
        match value {
            Value::Null => Ok(()),
            Value::Array(items) => {
                items.iter_mut().try_for_each(|item| self.value(item, parts, set))
            }
            Value::Object(map) => self.field(map, part, rest, set),
            _ => Err(format!("cannot look up {part:?} in a scalar")),
        }
    }

    fn field(
        &self,
        map: &mut Map<String, Value>,
        part: &str,
        rest: &[String],
        set: &mut Setter<'_>,
    ) -> Result<(), String> {
        let name = part.strip_suffix("[]");
        let leaf = self.leaf.filter(|_| name.is_none());
        let name = name.unwrap_or(part);
        let made = match leaf {
            Some(Leaf::Scalar) if rest.is_empty() => Value::Null,
            _ => Value::Object(Map::new()),
        };
        let found = match leaf {
            Some(_) => Some(map.entry(name.to_owned()).or_insert_with(|| made.clone())),
            None => map.get_mut(name),
        };
        let Some(found) = found else { return Ok(()) };
        if leaf.is_some() && found.is_null() {
            *found = made;
        }
        self.value(found, rest, set)
    }
}
