//! Events and their counts: a repeated event raises a count instead of adding an object.

use model::{GroupKind, Key, Object, Timestamp, fnv1a};
use serde_json::{Map, Value, json};

use super::command::NewEvent;

/// The reason of the event for a deletion of an object that Git owns. The source of the event is
/// the user who deleted the object.
pub const DELETED: &str = "DeletedBehindGit";

/// The key of an event. Its name is computed from the content, so that a repetition has the same
/// key.
pub(super) fn key(new: &NewEvent) -> Key {
    let text = format!("{}\0{}\0{}\0{}", new.uid, new.reason, new.source, new.message);
    let name = format!("{}.{:016x}", new.regarding.name, fnv1a(text.as_bytes()));
    Key::new(GroupKind::new("", "Event"), namespace(new), &name)
}

/// The namespace of an event. Events about cluster-scoped objects are in `default`, as in
/// Kubernetes.
fn namespace(new: &NewEvent) -> &str {
    if new.regarding.namespace.is_empty() { "default" } else { &new.regarding.namespace }
}

/// The event after one more occurrence at `at`, in stored form, independent of any release's types.
pub(super) fn count(before: Option<&Object>, new: &NewEvent, at: Timestamp) -> Value {
    if let Some(before) = before {
        let mut value = before.value();
        value["count"] = (value["count"].as_i64().unwrap_or(1) + 1).into();
        value["lastTimestamp"] = json!(at.to_time());
        return value;
    }
    let key = key(new);
    let about = &new.regarding;
    let (version, group) = ("v1", &about.kind.group);
    let api_version =
        if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    let involved = texts([
        ("apiVersion", &api_version),
        ("kind", &about.kind.kind),
        ("namespace", &about.namespace),
        ("name", &about.name),
        ("uid", &new.uid),
    ]);
    let mut value = json!({
        "apiVersion": "v1", "kind": "Event",
        "metadata": { "name": key.name, "namespace": key.namespace },
        "involvedObject": involved,
        "type": if new.warning { "Warning" } else { "Normal" },
        "source": texts([("component", &new.source)]),
        "reportingComponent": new.source, "reportingInstance": "",
        "count": 1,
        "firstTimestamp": at.to_time(), "lastTimestamp": at.to_time(), "eventTime": null,
    });
    for (field, text) in texts([("reason", &new.reason), ("message", &new.message)]) {
        value[field] = text;
    }
    value
}

/// The fields whose texts are not empty.
fn texts<const N: usize>(fields: [(&str, &str); N]) -> Map<String, Value> {
    let fields = fields.into_iter().filter(|(_, text)| !text.is_empty());
    fields.map(|(field, text)| (field.to_owned(), text.into())).collect()
}
