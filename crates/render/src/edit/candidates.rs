//! Finds the places in which a change of an object can be written. Each candidate contains the
//! files as they would be after the change.
//!
//! The likeliest candidates come first. `proof` decides which candidate is right, not this file.

use serde_json::{Map, Value};

use super::{
    generators, lean, patches,
    proof::texts_between,
    secret,
    site::{Candidate, Change, FindCandidates, Site},
    values,
};
use crate::kustomize;

/// Searches for places that contain the value already.
pub(super) const AMENDMENTS: [FindCandidates; 7] =
    [images, replicas, own_file, patches::amended, generators::entries, marks, values::candidates];

/// Searches for places to which the value can be added.
pub(super) const ADDITIONS: [FindCandidates; 1] = [patches::made];

/// The file that contains the object itself.
fn own_file<'a>(site: &Site<'a>, change: &Change<'_>) -> Vec<Candidate<'a>> {
    if site.generators().next().is_some() {
        return Vec::new();
    }
    let (kinds, delta) = (site.repository.kinds, change.delta);
    let made = || {
        let (mut tree, object_position) = (site.tree(), site.object_position()?);
        tree.edit(&object_position.file, object_position.document, |document| {
            let value = object_position.of(document)?;
            if site.trail.is_some() && !delta.finds_all(Some(value)) {
                return None;
            }
            let mut new = delta.apply(Some(value))?;
            secret::settle_texts(value, &mut new, &change.new);
            *value = lean::of(kinds, Some(value), &new);
            Some(())
        })?;
        Ok(tree)
    };
    vec![Candidate { at: site.at(), tree: made() }]
}

/// The entries of a list in a kustomization, each with its number, the last one first.
fn entries(file: &Value, list: &'static str) -> Vec<(usize, Value)> {
    let items = file.get(list).and_then(Value::as_array).cloned().unwrap_or_default();
    items.into_iter().enumerate().rev().collect()
}

/// `images` in the kustomizations that set them.
fn images<'a>(site: &Site<'a>, change: &Change<'_>) -> Vec<Candidate<'a>> {
    let mut changed = Vec::new();
    images_between(&change.old, &change.new, &mut changed);
    let mut tree = site.tree();
    let mut at = None;
    for (old, new) in &changed {
        let setter = site.stages().iter().find_map(|stage| {
            let file = tree.value(stage.path());
            let all = ["images", "imageTags"].into_iter();
            let mut all =
                all.flat_map(|list| entries(&file, list).into_iter().map(move |e| (list, e)));
            let (list, (number, _)) = all.find(|(_, (_, entry))| makes(entry, old))?;
            Some((stage, list, number))
        });
        let Some((stage, list, number)) = setter else { return Vec::new() };
        let edited = tree.edit(stage.path(), 0, |file| {
            set_image(file.get_mut(list)?.get_mut(number)?.as_object_mut()?, new);
            Some(())
        });
        let problem = stage.at(&format!("{list}[{number}]"));
        if let Err(why) = edited {
            return vec![Candidate { at: problem, tree: Err(why) }];
        }
        at = Some(problem);
    }
    at.map(|at| Candidate { at, tree: Ok(tree) }).into_iter().collect()
}

/// The images of containers that differ, each with its old and new name.
fn images_between(old: &Value, new: &Value, found: &mut Vec<(String, String)>) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (name, old) in old {
                let Some(new) = new.get(name) else { continue };
                match (name.as_str(), old.as_str(), new.as_str()) {
                    ("image", Some(old), Some(new)) if old != new => {
                        found.push((old.to_owned(), new.to_owned()));
                    }
                    _ => images_between(old, new, found),
                }
            }
        }
        (Value::Array(old), Value::Array(new)) => {
            old.iter().zip(new).for_each(|(old, new)| images_between(old, new, found));
        }
        _ => {}
    }
}

/// Whether an image can be the result of an entry of `images`.
pub(super) fn makes(entry: &Value, image: &str) -> bool {
    let text = |field: &str| entry.get(field).and_then(Value::as_str).filter(|t| !t.is_empty());
    let (name, tag, digest) = kustomize::image_parts(image);
    let fits =
        |selected: Option<&str>, found: &str| selected.is_none_or(|selected| selected == found);
    text("newName").or(text("name")) == Some(name)
        && fits(text("newTag"), tag)
        && fits(text("digest"), digest)
}

fn set_image(entry: &mut Map<String, Value>, image: &str) {
    let (name, tag, digest) = kustomize::image_parts(image);
    let is_own = entry.get("name").is_some_and(|own| own == name);
    let name = if is_own { "" } else { name };
    for (field, text) in [("newName", name), ("newTag", tag), ("digest", digest)] {
        match text {
            "" => entry.remove(field),
            text => entry.insert(field.to_owned(), text.into()),
        };
    }
}

/// `replicas` in the kustomizations.
fn replicas<'a>(site: &Site<'a>, change: &Change<'_>) -> Vec<Candidate<'a>> {
    let count = |value: &Value| value["spec"]["replicas"].clone();
    let new = count(&change.new);
    if new == count(&change.old) || !new.is_number() {
        return Vec::new();
    }
    let mut found = Vec::new();
    for stage in site.stages() {
        let file = site.tree().value(stage.path());
        let named =
            |entry: &Value| entry["name"].as_str().is_some_and(|name| stage.is_called(name));
        for (number, _) in entries(&file, "replicas").into_iter().filter(|(_, e)| named(e)) {
            let mut tree = site.tree();
            let edited = tree.edit(stage.path(), 0, |file| {
                *file.get_mut("replicas")?.get_mut(number)?.get_mut("count")? = new.clone();
                Some(())
            });
            let at = stage.at(&format!("replicas[{number}]"));
            found.push(Candidate { at, tree: edited.map(|()| tree) });
        }
    }
    found
}

/// Labels and annotations that a kustomization adds to all its objects.
fn marks<'a>(site: &Site<'a>, change: &Change<'_>) -> Vec<Candidate<'a>> {
    let mut found = Vec::new();
    for (field, common) in [("labels", "commonLabels"), ("annotations", "commonAnnotations")] {
        let pointer = format!("/metadata/{field}");
        let texts = texts_between(&change.old, &change.new, &pointer);
        for stage in site.stages().iter().filter(|_| !texts.is_empty()) {
            let file = site.tree().value(stage.path());
            let mut maps = vec![(format!("/{common}"), common.to_owned())];
            if field == "labels" {
                let pairs = entries(&file, "labels").into_iter();
                maps.extend(
                    pairs.map(|(n, _)| (format!("/labels/{n}/pairs"), format!("labels[{n}]"))),
                );
            }
            for (pointer, name) in maps {
                let marks = file.pointer(&pointer).and_then(Value::as_object);
                let is_here =
                    |marks: &&Map<String, Value>| texts.keys().any(|text| marks.contains_key(text));
                let Some(marks) = marks.filter(is_here) else { continue };
                let mut tree = site.tree();
                let edited = tree.edit(stage.path(), 0, |file| {
                    let map = file.pointer_mut(&pointer)?.as_object_mut()?;
                    for (name, text) in texts.iter().filter(|(name, _)| marks.contains_key(*name)) {
                        match text {
                            Some(text) => map.insert(name.clone(), text.clone().into()),
                            None => map.remove(name),
                        };
                    }
                    Some(())
                });
                found.push(Candidate { at: stage.at(&name), tree: edited.map(|()| tree) });
            }
        }
    }
    found
}
