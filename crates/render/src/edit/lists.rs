//! Creates and deletes objects: changes the file of an object, and the kustomization that refers to
//! the file.

use kinds::Kinds;
use model::{Key, Object, Problem, text::file_name};
use serde_json::{Map, Value, json};

use super::{
    Repository,
    document::{Fault, UNSUITED, fresh},
    lean, patches,
    proof::{Expectation, Miss, Rewritten, prove},
    site::{Candidate, Site},
    tree::Tree,
};
use crate::{
    Files as _, PathContent,
    kustomize::{self, Stage},
    render_file, sealed,
};

/// The bytes of a new file with one object: without defaults, and with the keys in the order in
/// which people write them.
pub fn new_file(kinds: &Kinds, value: &Value) -> Vec<u8> {
    fresh(&lean::of(kinds, None, value)).into_bytes()
}

/// The file names of a kustomization.
pub const KUSTOMIZATION_NAMES: [&str; 3] = kustomize::NAMES;

/// The text of a kustomization with one more entry in `resources`, whose objects must keep their
/// names and namespaces.
pub fn with_resource(file: &[u8], resource: &str) -> Result<String, String> {
    let text = std::str::from_utf8(file).map_err(|_| "is not valid UTF-8")?;
    let is_set = |field: &&str| text.lines().any(|line| line.split(':').next() == Some(field));
    if let Some(field) = ["namespace", "namePrefix", "nameSuffix"].into_iter().find(is_set) {
        return Err(format!(
            "its `{field}` would apply to {resource} too: move that field into the kustomizations of your applications"
        ));
    }
    super::document::changed(text, 0, |file| super::tree::push(file, "resources", resource.into()))
}

/// Writes a new object into the file `<namespace>/<kind>-<name>.yaml`, or `cluster/…` for an object
/// without a namespace. If a kustomization covers the directory, the file is added to it.
pub(super) fn create(
    repository: &Repository<'_>,
    now: &Rewritten,
    key: &Key,
    value: &Value,
    wanted: &Object,
    kept: Option<&Value>,
) -> Result<Rewritten, Problem> {
    let path = path_of(repository.root, key);
    let new = New { repository, now, key, path: &path, kept };
    if (repository.is_plain)(&path) {
        let (tree, wanted) = new.file(value, wanted)?;
        let made = prove(repository, now, key, tree, Expectation::Exactly(&wanted));
        return made.map(|(made, _)| made).map_err(|miss| new.refused(&path, miss));
    }
    let kustomizations = new.kustomizations();
    if kustomizations.is_empty() {
        let message = "cannot create the object in this file: the path is not rendered directly; commit the object \
             somewhere else";
        return Err(Problem { file: path, message: message.to_owned(), ..Problem::default() });
    }
    let mut refused = None;
    for file in kustomizations {
        match new.listed(&file, value, wanted) {
            Ok(made) => return Ok(made),
            Err(problem) => drop(refused.get_or_insert(problem)),
        }
    }
    Err(refused.unwrap_or_default())
}

fn path_of(root: &str, key: &Key) -> String {
    let folder = if key.namespace.is_empty() { "cluster" } else { &key.namespace };
    let kind = key.kind.kind.to_lowercase();
    // Names of some kinds contain characters that paths must not have.
    let name = key.name.replace([':', '/'], "-");
    let file = file_name(&format!("{kind}-{name}"), ".yaml");
    kustomize::join(root.trim_matches('/'), &format!("{folder}/{file}"))
}

/// A new object, and the file for it.
struct New<'a> {
    repository: &'a Repository<'a>,
    now: &'a Rewritten,
    key: &'a Key,
    path: &'a str,
    /// The fields that are written even if they have their default.
    kept: Option<&'a Value>,
}

impl<'a> New<'a> {
    /// The files with the new object, and the object that is expected from them.
    fn file(&self, value: &Value, wanted: &Object) -> Result<(Tree<'a>, Object), Problem> {
        let problem = |message: &str| {
            let (file, message) = (self.path.to_owned(), message.to_owned());
            Problem { file, message, ..Problem::default() }
        };
        let mut bytes = (self.repository.new_file)(value)?;
        let mut tree = Tree::new(self.repository, self.now.files.clone());
        let is_sealed = sealed::is_sealed(&bytes);
        if self.kept.is_some() && !is_sealed {
            bytes = fresh(&lean::of(self.repository.kinds, self.kept, value)).into_bytes();
        }
        let old = match tree.find(self.path) {
            PathContent::File(old) => Some(old),
            PathContent::Nothing => None,
            _ => {
                return Err(problem(
                    "cannot create the object in this file: the path exists and is not a regular file",
                ));
            }
        };
        let wanted = match is_sealed {
            false => wanted.clone(),
            // Without the key, only the sealed form of the object is known.
            true => render_file(self.path, &bytes)
                .objects
                .pop()
                .map(|found| found.object)
                .ok_or_else(|| problem("cannot parse the sealed file"))?,
        };
        if old.as_ref().is_some_and(|old| is_sealed || sealed::is_sealed(old)) {
            return Err(problem(
                "cannot add the object to this file: a sealed file can contain only one object",
            ));
        }
        let bytes = match old {
            None => bytes,
            Some(old) => match (String::from_utf8(old.to_vec()), String::from_utf8(bytes)) {
                (Ok(old), Ok(new)) if old.trim().is_empty() => new.into_bytes(),
                (Ok(old), Ok(new)) => format!("{}\n---\n{new}", old.trim_end()).into_bytes(),
                _ => {
                    return Err(problem(
                        "cannot add the object to this file: it is not valid UTF-8",
                    ));
                }
            },
        };
        tree.put(self.path, bytes);
        Ok((tree, wanted))
    }

    /// The kustomizations of the directories above the file, the nearest first.
    fn kustomizations(&self) -> Vec<String> {
        let mut tree = Tree::new(self.repository, self.now.files.clone());
        let mut named = |folder: &str| {
            let names = kustomize::NAMES.iter().map(|name| kustomize::join(folder, name));
            names.into_iter().find(|path| matches!(tree.find(path), PathContent::File(_)))
        };
        kustomize::ancestors(self.path).filter_map(&mut named).collect()
    }

    /// Writes the file and adds it to a kustomization.
    fn listed(&self, file: &str, value: &Value, wanted: &Object) -> Result<Rewritten, Problem> {
        let mut value = value.clone();
        // When the kustomization adds a prefix or suffix, the name in the file must be without it.
        // The first attempt shows the prefix or suffix.
        for is_last in [false, true] {
            let (mut tree, wanted) = self.file(&value, wanted)?;
            let folder = file.rsplit_once('/').map_or("", |(folder, _)| folder);
            let name = self.path.strip_prefix(folder).unwrap_or(self.path).trim_start_matches('/');
            let is_named = |item: &Value| {
                let path = item.as_str().and_then(|item| kustomize::resolve(folder, item).ok());
                path.as_deref() == Some(self.path)
            };
            let listed =
                tree.value(file)["resources"].as_array().is_some_and(|l| l.iter().any(is_named));
            if !listed {
                let edited = tree.add_item(file, "resources", name.into());
                edited.map_err(|why| self.refused(file, Miss::Unsuited(why)))?;
            }
            match prove(self.repository, self.now, self.key, tree, Expectation::Marked(&wanted)) {
                Ok((made, _)) => return Ok(made),
                Err(Miss::Renamed(other)) if !is_last => match inner_name(self.key, &other) {
                    Some(name) => value["metadata"]["name"] = name.into(),
                    None => return Err(self.refused(file, Miss::Renamed(other))),
                },
                Err(miss) => return Err(self.refused(file, miss)),
            }
        }
        Err(self.refused(file, Miss::Unlike))
    }

    fn refused(&self, file: &str, miss: Miss) -> Problem {
        let key = self.key;
        let message = match miss {
            Miss::Invalid(problem) => return problem,
            Miss::Unsuited(why) => {
                format!("{why}: add {} to the kustomization and commit", self.path)
            }
            Miss::Renamed(other) => format!(
                "this kustomization would rename {key} to {other}: request that name, or commit {key} where it is \
                 not renamed"
            ),
            Miss::Other(other, _) => {
                format!("{other} would also change: commit the change manually")
            }
            Miss::Unlike => format!(
                "this kustomization would render {key} differently than requested: edit it in Git and commit"
            ),
        };
        Problem { file: file.to_owned(), message, ..Problem::default() }
    }
}

/// The name to write in the file when the kustomization turns the wanted name into `made`.
fn inner_name(wanted: &Key, made: &Key) -> Option<String> {
    if wanted.namespace != made.namespace {
        return None;
    }
    let (before, after) = made.name.split_once(wanted.name.as_str())?;
    let inner = wanted.name.strip_prefix(before)?.strip_suffix(after)?;
    (!inner.is_empty()).then(|| inner.to_owned())
}

/// The places from which an object can be removed: its file, its generator, the overlay that adds
/// it.
pub(super) fn removals<'a>(site: &Site<'a>) -> Vec<Candidate<'a>> {
    let mut found = vec![Candidate { at: site.at(), tree: without(site) }];
    for (number, stage) in site.stages().iter().enumerate() {
        let mut tree = site.tree();
        let outer = &site.stages()[..=number];
        let silent = outer.iter().try_for_each(|stage| forget(&mut tree, stage));
        let mut patch = stage.head();
        patch.insert("$patch".to_owned(), "delete".into());
        let tree = silent.and_then(|()| patches::beside(tree, stage, &patch.into(), None));
        found.push(Candidate { at: stage.at("patches"), tree });
    }
    found
}

/// The files without the object, and without the entries that concern only this object.
fn without<'a>(site: &Site<'a>) -> Result<Tree<'a>, Fault> {
    let mut tree = site.tree();
    site.stages().iter().try_for_each(|stage| forget(&mut tree, stage))?;
    if let Some(position) = site.generators().next() {
        let (list, number) = position.prefix.split_once('[').ok_or(UNSUITED)?;
        let number = number.trim_end_matches(']').parse().map_err(|_| UNSUITED)?;
        tree.edit(&position.source.path, 0, |file| take(file, list, &[number]))?;
        return Ok(tree);
    }
    let object_position = site.object_position()?;
    if tree.take_out(&object_position)? {
        match site.stages().last() {
            Some(stage) => unlist(&mut tree, stage, &object_position.file)?,
            None => keep_root(site, &mut tree, &object_position.file),
        }
    }
    Ok(tree)
}

/// The synced directory must exist, and Git does not store empty directories.
fn keep_root(site: &Site<'_>, tree: &mut Tree<'_>, file: &str) {
    let is_last = site.now.manifests.len() == 1;
    if is_last && !site.repository.root.trim_matches('/').is_empty() {
        tree.put(file, "# This directory has no manifests yet.\n");
    }
}

/// Removes a file from the lists of a kustomization.
fn unlist(tree: &mut Tree<'_>, stage: &Stage, path: &str) -> Result<(), Fault> {
    tree.edit(stage.path(), 0, |file| {
        let names_it = |item: &Value| {
            let found = item.as_str().map(|item| kustomize::resolve(&stage.folder, item));
            found.is_some_and(|found| found.as_deref() == Ok(path))
        };
        for list in ["resources", "bases"] {
            let Some(items) = file.get_mut(list).and_then(Value::as_array_mut) else { continue };
            items.retain(|item| !names_it(item));
        }
        Some(())
    })
}

/// Removes the entries of a kustomization that concern only this object, since they would fail
/// without the object.
fn forget(tree: &mut Tree<'_>, stage: &Stage) -> Result<(), Fault> {
    let entries = stage.patches(tree);
    for list in ["patches", "patchesJson6902", "patchesStrategicMerge"] {
        let own = entries.iter().filter(|entry| entry.list == list && entry.is_alone);
        let numbers: Vec<usize> = own.clone().map(|entry| entry.number).collect();
        if !numbers.is_empty() {
            own.filter_map(|entry| entry.path.as_ref()).for_each(|path| tree.remove(path));
            tree.edit(stage.path(), 0, |file| take(file, list, &numbers))?;
        }
    }
    let file = tree.value(stage.path());
    let replicas = file["replicas"].as_array().cloned().unwrap_or_default();
    let named = |entry: &Value| entry["name"].as_str().is_some_and(|name| stage.is_called(name));
    let scaled = stage.value().pointer("/spec/template").is_some();
    let own = replicas.iter().enumerate().filter(|(_, entry)| scaled && named(entry));
    let numbers: Vec<usize> = own.map(|(number, _)| number).collect();
    match numbers.is_empty() {
        true => Ok(()),
        false => tree.edit(stage.path(), 0, |file| take(file, "replicas", &numbers)),
    }
}

/// Removes items from a list of a kustomization, and the list itself when it is empty.
fn take(file: &mut Value, list: &str, numbers: &[usize]) -> Option<()> {
    let items = file.get_mut(list)?.as_array_mut()?;
    let mut number = 0;
    items.retain(|_| {
        number += 1;
        !numbers.contains(&(number - 1))
    });
    let file: &mut Map<String, Value> = file.as_object_mut()?;
    if file[list].as_array().is_some_and(Vec::is_empty) {
        file.remove(list);
    }
    if file.keys().all(|name| ["apiVersion", "kind", "metadata"].contains(&name.as_str())) {
        file.insert("resources".to_owned(), json!([]));
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_name_for_the_longest_object_name_fits_in_255_bytes() {
        let path = |name: &str| path_of("", &Key::parse(&format!("ConfigMap/lab/{name}")).unwrap());
        assert_eq!(path("a"), "lab/configmap-a.yaml");
        assert_eq!(path(&"a".repeat(253)).len(), "lab/".len() + 255);
    }
}
