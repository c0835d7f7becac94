//! managedFields: the owner of each field of an object.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{fields::FieldSet, schema::Schema, walk};

/// Maximum number of `Update` managers with their own entry, as in Kubernetes; the oldest are
/// merged under [`ANCIENT`].
const UPDATE_MANAGERS_MAX: usize = 10;

/// Maximum number of entries read from an object. The server never writes more, and each entry
/// costs one pass over the object on every write.
const ENTRIES_MAX: usize = 200;

/// The manager that holds the oldest updates.
const ANCIENT: &str = "ancient-changes";

/// Fields without an owner: the identity of the object, and fields that the cluster writes.
const NEVER_OWNED: [&[&str]; 14] = [
    &["f:apiVersion"],
    &["f:kind"],
    &["f:metadata", "f:name"],
    &["f:metadata", "f:namespace"],
    &["f:metadata", "f:creationTimestamp"],
    &["f:metadata", "f:selfLink"],
    &["f:metadata", "f:uid"],
    &["f:metadata", "f:generation"],
    &["f:metadata", "f:managedFields"],
    &["f:metadata", "f:resourceVersion"],
    &["f:metadata", "f:annotations", "f:mainstay.io/commit"],
    &["f:metadata", "f:annotations", "f:mainstay.io/source"],
    &["f:metadata", "f:annotations", "f:local.mainstay.io/created-by"],
    &["f:metadata", "f:annotations", "f:local.mainstay.io/runtime-fields"],
];

/// The writer: manager, operation, subresource and time.
#[derive(Clone, Debug)]
pub(crate) struct Writer {
    /// `kubectl-edit`
    pub(crate) manager: String,
    /// The API version in which the object is written.
    pub(crate) api_version: String,
    /// `status`, `scale`, `approval`; empty for the object itself.
    pub(crate) subresource: &'static str,
    /// Whether the kind has a `/status` path; then writes to the main path do not change the
    /// status.
    pub(crate) has_status: bool,
    /// The time of the write, as RFC 3339 in whole seconds.
    pub(crate) time: String,
}

/// The identity of an entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Manager {
    /// Whether the manager uses server-side apply, rather than updates.
    pub(super) applies: bool,
    pub(super) name: String,
    /// Empty for server-side apply: the entry stays the same when the manager changes the version.
    pub(super) api_version: String,
    pub(super) subresource: String,
}

impl Manager {
    pub(super) fn of(writer: &Writer, applies: bool) -> Self {
        Self {
            applies,
            name: writer.manager.clone(),
            api_version: if applies { String::new() } else { writer.api_version.clone() },
            subresource: writer.subresource.to_owned(),
        }
    }

    /// The manager as conflict messages name it.
    pub(super) fn spoken(&self) -> String {
        let mut text = format!("{:?}", self.name);
        if !self.subresource.is_empty() {
            text.push_str(&format!(" with subresource {:?}", self.subresource));
        }
        if !self.applies {
            text.push_str(&format!(" using {}", self.api_version));
        }
        text
    }
}

/// The fields of one manager.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Ownership {
    pub(super) set: FieldSet,
    pub(super) api_version: String,
    pub(super) time: Option<String>,
}

pub(super) type Managers = BTreeMap<Manager, Ownership>;

/// The managers of an object; entries that cannot be read are left out.
pub(super) fn read(object: &Value) -> Managers {
    let entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
    entries.take(ENTRIES_MAX).filter_map(read_entry).collect()
}

fn read_entry(entry: &Value) -> Option<(Manager, Ownership)> {
    let text = |field: &str| entry[field].as_str().unwrap_or_default().to_owned();
    let applies = match entry["operation"].as_str()? {
        "Apply" => true,
        "Update" => false,
        _ => return None,
    };
    let api_version = text("apiVersion");
    let manager = Manager {
        applies,
        name: text("manager"),
        api_version: if applies { String::new() } else { api_version.clone() },
        subresource: text("subresource"),
    };
    let set = FieldSet::from_json(&entry["fieldsV1"]);
    let time = entry["time"].as_str().map(str::to_owned);
    Some((manager, Ownership { set, api_version, time }))
}

/// Writes the managers into an object, in Kubernetes' order: appliers first, then by time and name.
pub(super) fn write(object: &mut Value, managers: &Managers) {
    let mut entries: Vec<(&Manager, &Ownership)> =
        managers.iter().filter(|(_, owned)| !owned.set.is_empty()).collect();
    entries.sort_by_key(|(manager, owned)| {
        (!manager.applies, &owned.time, &manager.name, &owned.api_version, &manager.subresource)
    });
    let entries: Vec<Value> = entries.into_iter().map(|(m, owned)| entry(m, owned)).collect();
    let Some(object) = object.as_object_mut() else { return };
    let meta = object.entry("metadata").or_insert_with(|| json!({}));
    let Some(meta) = meta.as_object_mut() else { return };
    match entries.is_empty() {
        true => meta.remove("managedFields"),
        false => meta.insert("managedFields".to_owned(), Value::Array(entries)),
    };
}

fn entry(manager: &Manager, owned: &Ownership) -> Value {
    let mut entry = json!({
        "manager": manager.name,
        "operation": if manager.applies { "Apply" } else { "Update" },
        "apiVersion": owned.api_version,
        "fieldsType": "FieldsV1",
        "fieldsV1": owned.set.to_json(),
    });
    if let Some(time) = &owned.time {
        entry["time"] = time.as_str().into();
    }
    if !manager.subresource.is_empty() {
        entry["subresource"] = manager.subresource.as_str().into();
    }
    entry
}

/// A set without the fields that have no owner, and without those that a write to this path does
/// not change.
pub(super) fn owned_through(writer: &Writer, set: FieldSet) -> FieldSet {
    let set = NEVER_OWNED.iter().fold(set, |set, path| set.without(path));
    let set = set.without_member("f:metadata");
    match writer.subresource {
        "status" => set.without(&["f:spec"]),
        "approval" => set.without(&["f:spec"]).without(&["f:status", "f:certificate"]),
        _ if writer.has_status => set.without(&["f:status"]),
        _ => set,
    }
}

/// Updates the managedFields of a create (`before` absent), an update or a patch; returns `after`
/// with the new managedFields. `after` already has its defaults and has passed admission.
///
/// An update adds no entries to an object without any: the fields of objects from Git are not
/// tracked. A writer who sends `managedFields: [{}]` clears the entries, as in Kubernetes.
pub(crate) fn update(
    before: Option<&Value>,
    after: &Value,
    schema: Schema<'_>,
    writer: &Writer,
) -> Value {
    let mut result = after.clone();
    let sent = after["metadata"]["managedFields"].as_array();
    let cleared = sent.is_some_and(|e| e.len() == 1 && e[0].as_object().is_some_and(Map::is_empty));
    let untracked = before.is_some_and(|before| read(before).is_empty());
    if cleared || untracked {
        write(&mut result, &Managers::new());
        return result;
    }
    let managers = match (before, sent.is_some_and(|entries| !entries.is_empty())) {
        (Some(_), true) => read(after),
        (Some(before), false) => read(before),
        (None, _) => Managers::new(),
    };
    let empty = json!({});
    let before = without_managed_fields(before.unwrap_or(&empty));
    let managers = updated(managers, &before, &without_managed_fields(after), schema, writer);
    write(&mut result, &managers);
    result
}

/// An object without its managedFields, which have no owner and are large.
pub(super) fn without_managed_fields(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(meta) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        meta.remove("managedFields");
    }
    object
}

fn updated(
    mut managers: Managers,
    before: &Value,
    after: &Value,
    schema: Schema<'_>,
    writer: &Writer,
) -> Managers {
    let changed = walk::compare(before, after, schema).map(|set| owned_through(writer, set));
    let me = Manager::of(writer, false);
    let taken = changed.modified.union(&changed.added);
    let lost = taken.union(&changed.removed);
    for (_, owned) in managers.iter_mut().filter(|(manager, _)| **manager != me) {
        owned.set = owned.set.difference(&lost);
    }
    let mine = managers.get(&me).map(|owned| owned.set.clone()).unwrap_or_default();
    let set = mine.difference(&changed.removed).union(&taken);
    if set != mine {
        let (api_version, time) = (writer.api_version.clone(), Some(writer.time.clone()));
        managers.insert(me, Ownership { set, api_version, time });
    }
    managers.retain(|_, owned| !owned.set.is_empty());
    cap(managers)
}

/// Merges the oldest updates when there are more than [`UPDATE_MANAGERS_MAX`].
fn cap(mut managers: Managers) -> Managers {
    let mut updates: Vec<(Option<String>, Manager)> = managers
        .iter()
        .filter(|(manager, _)| !manager.applies && manager.subresource.is_empty())
        .map(|(manager, owned)| (owned.time.clone(), manager.clone()))
        .collect();
    updates.sort();
    let extra = updates.len().saturating_sub(UPDATE_MANAGERS_MAX);
    if extra == 0 {
        return managers;
    }
    for (_, old) in updates.into_iter().take(extra + 1) {
        let Some(owned) = managers.remove(&old) else { continue };
        let ancient = Manager { name: ANCIENT.to_owned(), ..old };
        let together = managers
            .get(&ancient)
            .map_or(owned.clone(), |found| Ownership { set: found.set.union(&owned.set), ..owned });
        managers.insert(ancient, together);
    }
    managers
}
