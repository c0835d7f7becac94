//! Proves that changed files have exactly the wanted effect: the repository is rendered with them,
//! and only the wanted object may differ.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kinds::helm::release_of;
use model::{Key, Object, Problem};
use serde_json::Value;

use super::{
    Repository,
    tree::{Changes, Tree},
};
use crate::{Budget, Manifests, PathContent, RenderedObject, Renderer};

/// Fields that kustomizations add to all their objects.
const MARKS: [&str; 4] = ["labels", "annotations", "matchLabels", "selector"];

/// The length of the hash at the end of a generated name.
const HASH_CHARS: usize = 10;

/// A planned commit.
#[derive(Clone, Debug, Default)]
pub struct Rewritten {
    /// The changed files; `None` removes a file.
    pub files: Changes,
    /// The objects of the commit's files.
    pub manifests: Manifests,
    /// The keys of added, removed and changed objects: the wanted one, and those that refer to it
    /// by name.
    pub changed: BTreeSet<Key>,
    /// The directories whose kustomizations were rendered again: they may depend on other files
    /// than before.
    pub rendered: BTreeSet<String>,
}

/// The wanted state of an object.
#[derive(Clone, Copy, Debug)]
pub(super) enum Expectation<'a> {
    /// The object must not exist.
    Gone,
    /// The object must equal this one.
    Exactly(&'a Object),
    /// The object must equal this one, except for labels and annotations that its kustomization
    /// adds to all objects.
    Marked(&'a Object),
}

/// The reason why changed files do not have the wanted effect.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Miss {
    /// The files cannot be changed in this way.
    Unsuited(String),
    /// The files would not be valid.
    Invalid(Problem),
    /// Another object would change too: its name, and its file and line.
    Other(String, Option<(String, u32)>),
    /// The object would get another name or namespace.
    Renamed(Key),
    /// The object would not equal the wanted one, or would not change.
    Unlike,
}

impl Rewritten {
    /// The commit without changes.
    pub fn nothing(manifests: Manifests) -> Self {
        Self { manifests, ..Self::default() }
    }
}

/// Proves that the changes of `tree` have the wanted effect on one object, and no other effect.
/// Returns the commit with the changes, and the object's new key.
pub(super) fn prove(
    repository: &Repository<'_>,
    now: &Rewritten,
    key: &Key,
    mut tree: Tree<'_>,
    wanted: Expectation<'_>,
) -> Result<(Rewritten, Key), Miss> {
    let mut next = now.clone();
    let mut touched = BTreeSet::new();
    put_together(repository, &mut next, &mut tree, &mut touched);
    let before = now.manifests.with_custom(repository.kinds, &mut BTreeSet::new());
    let after = next.manifests.with_custom(repository.kinds, &mut touched);
    if let Some(problem) = after.problems(repository.options).into_iter().next() {
        return Err(Miss::Invalid(problem));
    }
    let differs = |key: &&Key| digest(&before, key) != digest(&after, key);
    let changed: BTreeSet<Key> = touched.iter().filter(differs).cloned().collect();
    let pair = Pair { before: &before, after: &after, changed: &changed };
    let key = pair.verify(key, wanted)?;
    next.changed.extend(changed);
    next.files = tree.changes;
    // A file that has its original content again is not part of the commit.
    next.files.retain(|path, new| match (new, (repository.find)(path)) {
        (Some(new), PathContent::File(old)) => **new != *old,
        (None, PathContent::Nothing) => false,
        _ => true,
    });
    Ok((next, key))
}

fn digest(manifests: &Manifests, key: &Key) -> Option<u128> {
    manifests.object(key).map(|found| found.digest)
}

/// The commit with new content in one file, valid or not.
pub fn with_file(
    repository: &Repository<'_>,
    now: &Rewritten,
    path: &str,
    bytes: &[u8],
) -> Rewritten {
    let (mut next, mut tree) = (now.clone(), Tree::new(repository, now.files.clone()));
    tree.put(path, bytes);
    put_together(repository, &mut next, &mut tree, &mut BTreeSet::new());
    next.files = tree.changes;
    next
}

/// Renders all objects that depend on the changed files.
fn put_together(
    repository: &Repository<'_>,
    next: &mut Rewritten,
    tree: &mut Tree<'_>,
    touched: &mut BTreeSet<Key>,
) {
    let is_new = |path: &&String| tree.changes.get(*path) != next.files.get(*path);
    let paths: Vec<String> = tree.changes.keys().filter(is_new).cloned().collect();
    let (mut folders, mut budget) = (BTreeSet::new(), Budget::default());
    for path in &paths {
        match ((repository.is_plain)(path), &tree.changes[path]) {
            (true, Some(_)) => {
                next.manifests
                    .put(Arc::new(Renderer::File(path).render(tree, &mut budget)), touched);
            }
            (true, None) => next.manifests.remove(path, touched),
            (false, _) => folders.extend(next.rendered.iter().cloned()),
        }
        folders.extend((repository.readers)(path));
    }
    for folder in folders {
        budget = Budget::after(budget.total());
        let result = Renderer::of_directory(&folder, repository.helm).render(tree, &mut budget);
        next.manifests.put(Arc::new(result), touched);
        next.rendered.insert(folder);
    }
}

/// A commit before and after a change.
struct Pair<'a> {
    before: &'a Manifests,
    after: &'a Manifests,
    changed: &'a BTreeSet<Key>,
}

impl Pair<'_> {
    /// Proves that the wanted change happened, and no other one; returns the object's new key.
    fn verify(&self, key: &Key, wanted: Expectation<'_>) -> Result<Key, Miss> {
        let found = self.after.object(key);
        let now = match (wanted, &found) {
            (Expectation::Gone, None) => key.clone(),
            (Expectation::Exactly(wanted), Some(found)) if found.object == *wanted => key.clone(),
            (Expectation::Marked(wanted), Some(found))
                if has_marks_more(&wanted.value(), &found.object.value(), false) =>
            {
                key.clone()
            }
            (Expectation::Exactly(wanted), None) => {
                self.renamed(key, wanted).ok_or(Miss::Unlike)?
            }
            (Expectation::Marked(_), None) => match self.made(key) {
                Some(other) => return Err(Miss::Renamed(other)),
                None => return Err(Miss::Unlike),
            },
            _ => return Err(Miss::Unlike),
        };
        let others = self.changed.iter().filter(|other| *other != key && **other != now);
        let others = others.filter(|other| !self.is_hook_of(other, key));
        let is_wrong = |other: &&Key| now == *key || !self.follows(other, key, &now);
        match others.clone().find(is_wrong) {
            Some(other) => {
                let rendered = self.before.object(other).or_else(|| self.after.object(other));
                Err(Miss::Other(other.to_string(), rendered.map(|p| (p.file, p.line))))
            }
            None => Ok(now),
        }
    }

    /// Whether an object is a hook in the Helm release of `key`. It may change with the release's
    /// values: a migration must have the same image as its application.
    fn is_hook_of(&self, other: &Key, key: &Key) -> bool {
        self.after.object(other).zip(self.after.object(key)).is_some_and(|(hook, own)| {
            kinds::order(&hook.object).hook.is_some()
                && release_of(&own.object).is_some_and(|id| release_of(&hook.object) == Some(id))
        })
    }

    /// Finds the object under the new name that a generator gives it for its new content.
    fn renamed(&self, key: &Key, wanted: &Object) -> Option<Key> {
        let stem = |key: &Key| {
            let (stem, hash) = key.name.rsplit_once('-')?;
            (hash.len() == HASH_CHARS).then(|| stem.to_owned())
        };
        let mut value = wanted.value();
        let is_it = |found: &RenderedObject| {
            value["metadata"]["name"] = found.object.key().name.as_str().into();
            found.object.value() == value
        };
        let new =
            self.new_ones(key).filter(|other| stem(other).is_some() && stem(other) == stem(key));
        let mut found = new.filter_map(|other| self.after.object(other));
        found.find(is_it).map(|found| found.object.key().clone())
    }

    /// An unexpected new object of the same kind.
    fn made(&self, key: &Key) -> Option<Key> {
        self.new_ones(key).next().cloned()
    }

    fn new_ones<'s>(&'s self, key: &'s Key) -> impl Iterator<Item = &'s Key> {
        self.changed.iter().filter(|other| other.kind == key.kind && !self.before.contains(other))
    }

    /// Whether an object differs only in its references to the renamed object.
    fn follows(&self, other: &Key, old: &Key, new: &Key) -> bool {
        let (Some(before), Some(after)) = (self.before.object(other), self.after.object(other))
        else {
            return false;
        };
        let mut value = before.object.value();
        rename(&mut value, &old.name, &new.name);
        value == after.object.value()
    }
}

fn rename(value: &mut Value, old: &str, new: &str) {
    match value {
        Value::String(text) if text == old => *text = new.to_owned(),
        Value::Array(items) => items.iter_mut().for_each(|item| rename(item, old, new)),
        Value::Object(map) => map.values_mut().for_each(|value| rename(value, old, new)),
        _ => {}
    }
}

/// Whether `found` equals `wanted`, except for additional entries in its maps of labels and
/// annotations. `inside` such a map, every additional entry is allowed.
fn has_marks_more(wanted: &Value, found: &Value, inside: bool) -> bool {
    match (wanted, found) {
        (Value::Object(wanted), Value::Object(found)) => {
            let is_mark = |name: &str| MARKS.contains(&name);
            let kept = wanted.iter().all(|(name, value)| {
                found.get(name).is_some_and(|found| has_marks_more(value, found, is_mark(name)))
            });
            let more = found.keys().filter(|name| !wanted.contains_key(*name));
            kept && more.into_iter().all(|name| inside || is_mark(name))
        }
        (Value::Array(wanted), Value::Array(found)) => {
            let mut pairs = wanted.iter().zip(found);
            wanted.len() == found.len() && pairs.all(|(w, f)| has_marks_more(w, f, false))
        }
        (wanted, found) => wanted == found,
    }
}

/// The strings that differ between two versions of an object's map, by key; `None` for removed
/// entries.
pub(super) fn texts_between(
    old: &Value,
    new: &Value,
    field: &str,
) -> BTreeMap<String, Option<String>> {
    let map = |value: &Value| value.pointer(field).and_then(Value::as_object).cloned();
    let (old, new) = (map(old).unwrap_or_default(), map(new).unwrap_or_default());
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let gone = old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name.clone(), None));
    let set = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
    gone.chain(set.map(|(name, value)| (name.clone(), text(value)))).collect()
}
