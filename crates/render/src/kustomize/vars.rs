//! `vars`: values of objects that replace `$(NAME)` in fields of other objects.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::{
    fields::Field,
    paths::visit,
    replace,
    resource::{Gvk, Resource},
    specs::{self, Spec},
    tables,
};

/// An entry of `vars`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Var {
    pub(super) name: String,
    objref: ObjectReference,
    fieldref: FieldReference,
}

/// The object from which the value comes.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct ObjectReference {
    api_version: String,
    group: String,
    version: String,
    kind: String,
    name: String,
    namespace: String,
}

/// The field from which the value comes.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct FieldReference {
    fieldpath: String,
}

impl Var {
    /// Marks the object from which the value comes, found by its current identity or an earlier
    /// one.
    pub(super) fn mark(&self, set: &mut [Resource]) -> Result<(), String> {
        let wanted = &self.objref;
        let (group, version) = match wanted.api_version.as_str() {
            "" => (wanted.group.as_str(), wanted.version.as_str()),
            text => text.split_once('/').unwrap_or(("", text)),
        };
        let is_it = |resource: &&mut Resource| {
            resource.ids().iter().any(|id| {
                (id.group.as_str(), id.version.as_str()) == (group, version)
                    && (&id.kind, &id.name) == (&wanted.kind, &wanted.name)
                    && (wanted.namespace.is_empty() || wanted.namespace == id.namespace)
            })
        };
        let mut found: Vec<&mut Resource> = set.iter_mut().filter(is_it).collect();
        match found.as_mut_slice() {
            [] => Ok(()),
            [one] => {
                one.vars.push(self.name.clone());
                Ok(())
            }
            several => Err(format!(
                "found {} matches for {} {:?}: specify the namespace",
                several.len(),
                wanted.kind,
                wanted.name
            )),
        }
    }

    /// The value of the field after all changes of the objects.
    pub(super) fn value(&self, set: &[Resource]) -> Result<Value, String> {
        let ObjectReference { kind, name, .. } = &self.objref;
        let meant = set.iter().find(|resource| resource.vars.contains(&self.name));
        let Some(resource) = meant else {
            return Err(format!("cannot resolve the var: {kind} {name:?} not found"));
        };
        let path = if self.fieldref.fieldpath.is_empty() {
            "metadata.name"
        } else {
            &self.fieldref.fieldpath
        };
        let found = replace::value_at(&resource.value, &path.replace('[', ".").replace(']', ""));
        found.cloned().ok_or_else(|| format!("{} has no field {path:?}", resource.shown()))
    }
}

/// Replaces names by their values, as long as the additional bytes are within `room`.
pub(super) fn put(
    set: &mut [Resource],
    values: &BTreeMap<&str, Value>,
    more: &[Field],
    mut room: usize,
) -> Result<(), String> {
    let built_in = places();
    let built_in = built_in.iter().map(|(kind, path)| Spec {
        gvk: Gvk { group: "", version: "", kind },
        path,
        create: false,
    });
    let specs = tables::with(&built_in.collect::<Vec<_>>(), more);
    for resource in set.iter_mut() {
        for spec in &specs {
            let spec = Spec { create: false, ..*spec };
            visit(resource, &spec, None, &mut |value| expand(value, values, &mut room))?;
        }
    }
    Ok(())
}

/// The fields in which names are replaced, each with its kind.
fn places() -> Vec<(&'static str, String)> {
    const OF_CONTAINERS: [&str; 4] = ["args", "command", "env/value", "volumeMounts/mountPath"];
    let mut places = Vec::new();
    for (kind, pod) in specs::WITH_VARS {
        for list in ["containers", "initContainers"] {
            places.extend(OF_CONTAINERS.map(|field| (*kind, format!("{pod}/{list}/{field}"))));
        }
    }
    places.extend(specs::VARS.iter().map(|(kind, path)| (*kind, (*path).to_owned())));
    places
}

fn expand(
    value: &mut Value,
    values: &BTreeMap<&str, Value>,
    room: &mut usize,
) -> Result<(), String> {
    match value {
        Value::String(text) => {
            *value = expanded(text, values, room).ok_or("the values of vars are too large")?;
            Ok(())
        }
        Value::Array(items) => {
            items.iter_mut().filter(|v| v.is_string()).try_for_each(|v| expand(v, values, room))
        }
        Value::Object(map) => {
            map.values_mut().filter(|v| v.is_string()).try_for_each(|v| expand(v, values, room))
        }
        _ => Ok(()),
    }
}

/// Replaces the names in a text by their values; `None` when they need more than `room` bytes. A
/// text that is only a name becomes the value itself, so that a number stays a number. `$$` is a
/// `$` that does not begin a name.
fn expanded(text: &str, values: &BTreeMap<&str, Value>, room: &mut usize) -> Option<Value> {
    let known = |name: &str| values.get(name).filter(|v| !v.is_object() && !v.is_array());
    let mut made = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        made.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            made.push('$');
            rest = after;
        } else if let Some((name, after)) = rest.strip_prefix('(').and_then(|r| r.split_once(')')) {
            let value = match known(name) {
                Some(value) if text.len() == name.len() + 3 => return Some(value.clone()),
                Some(Value::String(value)) => value.clone(),
                Some(value) => value.to_string(),
                None => format!("$({name})"),
            };
            *room = room.checked_sub(value.len())?;
            made.push_str(&value);
            rest = after;
        } else {
            made.push('$');
        }
    }
    made.push_str(rest);
    Some(made.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn var_references_in_strings_are_expanded() {
        let values = BTreeMap::from([("A", Value::from("a")), ("N", Value::from(8080))]);
        for (text, wanted) in [
            ("$(A)", Value::from("a")),
            ("$(N)", Value::from(8080)),
            ("http://$(A):$(N)/$(B)", Value::from("http://a:8080/$(B)")),
            ("$$(A) $x $(A $", Value::from("$(A) $x $(A $")),
            ("€$€", Value::from("€$€")),
        ] {
            assert_eq!(expanded(text, &values, &mut 100), Some(wanted), "{text}");
        }
        assert_eq!(expanded("$(A)$(A)$(A)", &values, &mut 2), None);
    }
}
