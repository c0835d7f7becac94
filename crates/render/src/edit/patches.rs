//! Writes a change into the patches of kustomizations: into a patch that contains the value
//! already, or into a small new patch.

use serde_json::{Map, Value, json};

use super::{
    Delta,
    delta::Item,
    document::{self, Fault, fresh},
    lean,
    site::{Candidate, Change, Site},
    tree::Tree,
};
use crate::kustomize::{self, Entry, Stage};

/// Patches that contain the value.
pub(super) fn amended<'a>(site: &Site<'a>, change: &Change<'_>) -> Vec<Candidate<'a>> {
    let mut found = Vec::new();
    for stage in site.stages() {
        for entry in stage.patches(&mut site.tree()).iter().rev() {
            // Without its entry in the patch, the value that the patch replaced may appear again;
            // the second attempt sets the entry to null, which removes that value.
            for nulls in [false, true] {
                let mut tree = site.tree();
                let amend = |patch: &mut Value| match patch {
                    Value::Array(operations) => {
                        in_operations(operations, change.delta, stage.value())
                    }
                    patch => {
                        *patch = in_patch(change.delta, patch, nulls)?;
                        Some(())
                    }
                };
                let edited = edit(&mut tree, stage, entry, &amend);
                // Most patches contain other values.
                if edited.is_ok() {
                    found.push(Candidate { at: at(stage, entry), tree: Ok(tree) });
                }
            }
        }
    }
    found
}

fn at(stage: &Stage, entry: &Entry) -> model::Problem {
    let at = stage.at(&format!("{}[{}]", entry.list, entry.number));
    match &entry.path {
        Some(path) => model::Problem { file: path.clone(), line: 1, ..at },
        None => at,
    }
}

/// Changes the documents of a patch that concern the object.
fn edit(
    tree: &mut Tree<'_>,
    stage: &Stage,
    entry: &Entry,
    change: &dyn Fn(&mut Value) -> Option<()>,
) -> Result<(), Fault> {
    for number in &entry.documents {
        match &entry.path {
            Some(path) => tree.edit(path, *number, change)?,
            None => tree.edit(stage.path(), 0, |file| {
                let patch = file.get_mut(entry.list)?.get_mut(entry.number)?;
                let text = match patch {
                    Value::Object(patch) => patch.get_mut("patch")?,
                    text => text,
                };
                *text = document::changed(text.as_str()?, *number, change).ok()?.into();
                Some(())
            })?,
        }
    }
    Ok(())
}

/// Applies a change to a patch that sets all changed fields; `None` when a changed field is missing
/// in the patch.
fn in_patch(delta: &Delta, patch: &Value, nulls: bool) -> Option<Value> {
    match delta {
        Delta::Same => Some(patch.clone()),
        Delta::Set(new) => Some(new.clone()),
        Delta::Remove => nulls.then_some(Value::Null),
        Delta::Map(entries) => {
            let mut map = patch.as_object()?.clone();
            for (name, delta) in entries {
                let old = map.get(name)?;
                match in_patch(delta, old, nulls) {
                    Some(new) => map.insert(name.clone(), new),
                    None if *delta == Delta::Remove => map.remove(name),
                    None => return None,
                };
            }
            Some(map.into())
        }
        Delta::List { items, gone, length, whole, .. } => {
            let mut list = patch.as_array()?.clone();
            let is_told = |item: &Item| matches!(item, Item::Old { identity: Some(_), .. });
            if items.len() != *length || !gone.is_empty() || !items.iter().all(is_told) {
                return (list.len() == *length).then(|| whole.clone());
            }
            for item in items {
                let Item::Old { identity: Some((field, name)), delta, .. } = item else { continue };
                if *delta != Delta::Same {
                    let old = list.iter_mut().find(|old| old.get(field) == Some(name))?;
                    *old = in_patch(delta, old, nulls)?;
                }
            }
            Some(list.into())
        }
    }
}

/// Applies a change to the last operation that sets the value.
fn in_operations(operations: &mut Vec<Value>, delta: &Delta, object: &Value) -> Option<()> {
    for number in (0..operations.len()).rev() {
        let operation = &operations[number];
        if !["add", "replace"].contains(&operation["op"].as_str()?) {
            continue;
        }
        let path: Vec<String> =
            operation["path"].as_str()?.split('/').skip(1).map(unescaped).collect();
        let patch_value = operation.get("value");
        let Some(delta) = below(delta, &path, Some(object), patch_value) else { continue };
        match delta.apply(patch_value).filter(|_| delta.finds_all(patch_value)) {
            Some(new) => operations[number]["value"] = new,
            None if *delta == Delta::Remove => drop(operations.remove(number)),
            None => continue,
        }
        return Some(());
    }
    None
}

fn unescaped(part: &str) -> String {
    part.replace("~1", "/").replace("~0", "~")
}

/// The part of a change at a path or below it; `None` when the change also has other parts.
fn below<'d>(
    delta: &'d Delta,
    path: &[String],
    object: Option<&Value>,
    patch_value: Option<&Value>,
) -> Option<&'d Delta> {
    let Some((step, rest)) = path.split_first() else { return Some(delta) };
    match delta {
        Delta::Map(entries) => match entries.as_slice() {
            [(name, delta)] if name == step => {
                below(delta, rest, object.and_then(|value| value.get(name)), patch_value)
            }
            _ => None,
        },
        Delta::List { items, gone, .. } if gone.is_empty() => {
            let there = step.parse::<usize>().ok().and_then(|at| object?.get(at));
            let item = if rest.is_empty() { patch_value } else { there };
            let is_changed = |item: &&Item| !matches!(item, Item::Old { delta: Delta::Same, .. });
            let changed: Vec<&Item> = items.iter().filter(is_changed).collect();
            match changed.as_slice() {
                [Item::Old { identity: Some((field, name)), delta, .. }]
                    if item?.get(field) == Some(name) =>
                {
                    below(delta, rest, item, patch_value)
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// Small patches in the kustomizations, the outermost first: as a part of a patch for the same
/// object, or as a new file.
pub(super) fn made<'a>(site: &Site<'a>, change: &Change<'_>) -> Vec<Candidate<'a>> {
    let mut found = Vec::new();
    for stage in site.stages() {
        let old = stage.value();
        let new = change.delta.apply(Some(old)).filter(|_| change.delta.finds_all(Some(old)));
        let Some(new) = new.map(|new| lean::of(site.repository.kinds, Some(old), &new)) else {
            continue;
        };
        if let Some(Value::Object(more)) = kustomize::between(old, &new) {
            let mut patch = stage.head();
            join(&mut patch, &more);
            found.extend(joined(site, stage, &patch));
            let tree = beside(site.tree(), stage, &patch.into(), None);
            found.push(Candidate { at: stage.at("patches"), tree });
        }
        // JSON patches can express every change, also those that a strategic merge patch cannot.
        if let Ok(operations) = serde_json::to_value(json_patch::diff(old, &new)) {
            let tree = beside(site.tree(), stage, &operations, Some(stage.target()));
            found.push(Candidate { at: stage.at("patches"), tree });
        }
    }
    found
}

/// Adds the patch to each existing patch that concerns only this object.
fn joined<'a>(site: &Site<'a>, stage: &Stage, more: &Map<String, Value>) -> Vec<Candidate<'a>> {
    let is_fit = |entry: &&Entry| entry.is_alone && !entry.is_json && entry.documents.len() == 1;
    let entries = stage.patches(&mut site.tree());
    let join = |entry: &Entry| {
        let mut tree = site.tree();
        let edited = edit(&mut tree, stage, entry, &|patch| {
            let mut more = more.clone();
            // The patch keeps the name by which its author identified the object.
            ["apiVersion", "kind"].iter().for_each(|field| drop(more.remove(*field)));
            if let Some(meta) = more.get_mut("metadata").and_then(Value::as_object_mut) {
                ["name", "namespace"].iter().for_each(|field| drop(meta.remove(*field)));
            }
            more.retain(|_, value| value.as_object().is_none_or(|map| !map.is_empty()));
            join(patch.as_object_mut()?, &more);
            Some(())
        });
        Candidate { at: at(stage, entry), tree: edited.map(|()| tree) }
    };
    entries.iter().rev().filter(is_fit).map(join).collect()
}

/// The files with the patch as a new file.
pub(super) fn beside<'a>(
    mut tree: Tree<'a>,
    stage: &Stage,
    patch: &Value,
    target: Option<Map<String, Value>>,
) -> Result<Tree<'a>, Fault> {
    let name = free_name(&mut tree, stage);
    tree.put(&kustomize::join(&stage.folder, &name), fresh(patch));
    let mut entry = json!({ "path": name });
    if let Some(target) = target {
        entry["target"] = target.into();
    }
    tree.add_item(stage.path(), "patches", entry)?;
    Ok(tree)
}

/// `deployment-web-patch.yaml`, with a number if that name is taken.
fn free_name(tree: &mut Tree<'_>, stage: &Stage) -> String {
    let value = stage.value();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_lowercase();
    // Names of some kinds contain characters that paths must not have.
    let name = text(&value["metadata"]["name"]).replace([':', '/'], "-");
    let stem = format!("{}-{name}-patch", text(&value["kind"]));
    let names = (2..).map(|number| model::text::file_name(&stem, &format!("-{number}.yaml")));
    let mut names = std::iter::once(model::text::file_name(&stem, ".yaml")).chain(names);
    let is_free = |name: &String| !tree.has(&kustomize::join(&stage.folder, name));
    names.find(is_free).unwrap_or(stem)
}

/// Merges one patch into another.
fn join(patch: &mut Map<String, Value>, more: &Map<String, Value>) {
    for (name, value) in more {
        match (patch.get_mut(name), value) {
            (Some(Value::Object(old)), Value::Object(new)) => join(old, new),
            (Some(Value::Array(old)), Value::Array(new)) => join_lists(old, new),
            _ => drop(patch.insert(name.clone(), value.clone())),
        }
    }
}

fn join_lists(old: &mut Vec<Value>, new: &[Value]) {
    let Some(field) = super::delta::identity(old, new) else {
        *old = new.to_vec();
        return;
    };
    for item in new {
        let known = old.iter_mut().find(|old| old.get(field) == item.get(field));
        match (known, item) {
            (Some(Value::Object(known)), Value::Object(item)) => join(known, item),
            _ => old.push(item.clone()),
        }
    }
}
