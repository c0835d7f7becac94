//! Divides a write to an object from Git into a commit and changes of runtime fields.

use std::collections::BTreeSet;

use model::{Object, Quantity};
use serde_json::Value;

use super::{
    RuntimeFields, WrittenFields,
    diff::changed_fields,
    path::{FieldPath, is_empty},
    protected::is_protected,
    schema::Schema,
};
use crate::as_manifest;

/// Who writes.
#[derive(Clone, Copy, Debug)]
pub enum Author<'a> {
    /// A controller, which may set the fields that the manifest does not.
    Controller {
        /// The name of its user.
        user: &'a str,
        /// The fields of the manifest in Git.
        manifest: &'a WrittenFields,
    },
    /// A person or a pipeline, who may clear runtime fields, and commits everything else.
    Person {
        /// The fields of the object that was sent.
        sent: &'a WrittenFields,
    },
}

/// The two parts of a write.
#[derive(Clone, Debug)]
pub struct SplitWrite {
    /// The manifests before and after the commit; `None` if the write needs no commit.
    pub commit: Option<[Value; 2]>,
    /// The runtime fields that get a value.
    set: RuntimeFields,
    /// The runtime fields that are removed, or return to their defaults.
    cleared: BTreeSet<FieldPath>,
    /// The object with the new values.
    next: Value,
}

/// Divides the write that changes `live` to `next`.
pub fn split(live: &Object, next: &Object, schema: Schema<'_>, author: Author<'_>) -> SplitWrite {
    let (before, mut after) = (as_manifest(live.value()), as_manifest(next.value()));
    let (mut set, mut cleared) = (RuntimeFields::default(), BTreeSet::new());
    let owned = RuntimeFields::of(live);
    let mut uncommitted = owned.clone();
    for changed in changed_fields(&before, &after, schema) {
        let path = owning_field(&owned, changed, &before);
        let (is_owned, is_removed) = (owned.0.contains_key(&path), path.get(&after).is_none());
        match author {
            _ if is_owned && is_removed => cleared.extend([path]),
            Author::Person { sent }
                if is_owned && (path.is_empty_in(&after) || !sent.contains(&path)) =>
            {
                cleared.extend([path])
            }
            Author::Controller { .. }
                if !is_owned && is_reencoded(&path, &before, &after, schema) =>
            {
                path.copy(&before, &mut after)
            }
            Author::Controller { user, manifest }
                if (is_owned || path.is_empty_in(&before) || !manifest.contains(&path))
                    && !is_removed
                    && !is_protected(live.key(), &path, &after) =>
            {
                set.0.extend([(path, user.to_owned())])
            }
            _ => uncommitted.0.retain(|other, _| !path.0.starts_with(&other.0)),
        }
    }
    let before = set.removed_from(owned.removed_from(before));
    let after = set.removed_from(uncommitted.removed_from(after));
    let commit = (before != after).then_some([before, after]);
    SplitWrite { commit, set, cleared, next: next.value() }
}

/// The runtime field that contains a changed one, or else the changed one. The owner of an empty
/// map does not own the keys that others add.
fn owning_field(owned: &RuntimeFields, changed: FieldPath, before: &Value) -> FieldPath {
    let is_owner = |path: &FieldPath| owned.0.contains_key(path) && !path.is_empty_in(before);
    let owner = changed.ancestors().map(|(path, _)| path).find(is_owner);
    owner.unwrap_or(changed)
}

/// Whether a difference only comes from a controller's types: Go omits zero values, and writes
/// `1h` as `1h0m0s` and `0.5` CPUs as `500m`.
fn is_reencoded(path: &FieldPath, before: &Value, after: &Value, schema: Schema<'_>) -> bool {
    let names = path.names();
    let is_custom = !schema.is_built_in() && names.first() != Some(&"metadata") && !path.is_item();
    let Some(old) = path.get(before) else { return false };
    let Some(new) = path.get(after) else {
        return is_empty(old) && (is_custom || !old.is_string())
            || is_custom && (old == false || old == 0);
    };
    let [old, new] =
        [old, new].map(|one| one.as_str().map_or_else(|| one.to_string(), str::to_owned));
    is_custom
        && match names[..] {
            [.., "requests" | "limits", _] => {
                Quantity::parse(&old).is_ok_and(|old| Quantity::parse(&new) == Ok(old))
            }
            _ => cel::parse_duration(&old)
                .is_ok_and(|old| cel::parse_duration(&new).ok() == Some(old)),
        }
}

impl SplitWrite {
    /// Whether the write changes runtime fields.
    pub fn has_runtime_changes(&self) -> bool {
        !self.set.is_empty() || !self.cleared.is_empty()
    }

    /// Makes the changes of runtime fields in the stored object. Its other values stay as they are,
    /// and so stay sealed.
    pub fn apply_runtime_changes(&self, stored: &mut Value) {
        if !self.has_runtime_changes() {
            return;
        }
        let mut fields = RuntimeFields::of_value(stored);
        for path in &self.cleared {
            fields.0.remove(path);
            if path.get(&self.next).is_some() {
                path.copy(&self.next, stored);
                continue;
            }
            path.remove(stored);
            let parents = path.ancestors().map(|(parent, _)| parent);
            parents
                .filter(|one| one.is_empty_in(&self.next))
                .for_each(|one| one.copy(&self.next, stored));
        }
        for (path, user) in &self.set.0 {
            path.ancestors().for_each(|(parent, _)| drop(fields.0.remove(&parent)));
            fields.0.insert(path.clone(), user.clone());
        }
        self.set.copy(&self.next, stored);
        fields.annotate(stored);
    }
}
