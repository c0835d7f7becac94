//! The managedFields of an object: the owners of its fields.
//!
//! An object that a controller wrote has none, and an update does not add any, as in Kubernetes. An
//! object from Git has none until a client writes it: then the writer owns the fields that it
//! changed, and the manager of earlier changes owns all others.

use axum::http::header;
use kinds::Reason;
use model::Object;
use serde_json::{Map, Value};

use super::{ParsedRequest, options};
use crate::{
    Api, Failure,
    patch::{
        Schema,
        managed::{self, Writer},
        serverside,
    },
    resources::{
        options::{MANAGER_CHARS_MAX, is_apply},
        refusal::failure,
    },
};

/// Subresources whose writes get entries of their own.
const WRITTEN: [&str; 5] = ["approval", "ephemeralcontainers", "resize", "scale", "status"];

/// Rejects a patch with invalid options: an apply must specify a manager, and other patches cannot
/// use `force`.
pub(super) fn check(ask: &ParsedRequest) -> Result<(), Failure> {
    let refuse = |field: &str, reason: Reason, detail: &str| {
        Err(options::not_valid("PatchOptions", field, reason, detail.to_owned()))
    };
    match (is_apply(ask), ask.query.flag("force"), ask.query.get("fieldManager")) {
        (false, Some(_), _) => {
            let detail = "Forbidden: may not be specified for non-apply patch";
            refuse("force", Reason::Forbidden, detail)
        }
        (true, _, None) => {
            let detail = "Required value: is required for apply patch";
            refuse("fieldManager", Reason::Required, detail)
        }
        _ => Ok(()),
    }
}

/// The field manager: the one specified in the request, or else the client name.
fn manager(ask: &ParsedRequest) -> String {
    if let Some(name) = ask.query.get("fieldManager") {
        return name.to_owned();
    }
    let agent = ask.headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok());
    let program = agent.and_then(|agent| agent.split('/').next()).unwrap_or_default();
    let name: String = program.chars().take(MANAGER_CHARS_MAX).collect();
    if name.is_empty() { "unknown".to_owned() } else { name }
}

fn writer(api: &Api, ask: &ParsedRequest) -> Writer {
    Writer {
        manager: manager(ask),
        api_version: ask.api_version.to_string(),
        subresource: WRITTEN
            .into_iter()
            .find(|name| ask.resource.subresource == *name)
            .unwrap_or_default(),
        has_status: ask.info.subresource(&ask.api_version, "status").is_some(),
        time: serde_json::json!(api.backend.now().to_time())
            .as_str()
            .unwrap_or_default()
            .to_owned(),
    }
}

fn schema(ask: &ParsedRequest) -> Schema<'_> {
    Schema::of(&ask.info, &ask.api_version)
}

/// The live object after a server-side apply, or the new one, with its managedFields.
pub(super) fn apply(
    api: &Api,
    ask: &ParsedRequest,
    live: Option<&Object>,
    wanted: &Value,
) -> Result<Value, Failure> {
    let force = ask.query.flag("force").unwrap_or_default();
    let live = live.map(|live| ask.shown(live));
    serverside::apply(live.as_ref(), wanted, schema(ask), &writer(api, ask), force).map_err(failure)
}

/// The managedFields of an object that is about to be stored: `sent` is the object as the client
/// sent it, `next` as it will be stored.
pub(super) fn after(
    api: &Api,
    ask: &ParsedRequest,
    live: Option<&Object>,
    sent: &Object,
    next: &Object,
) -> Value {
    if is_apply(ask) {
        return sent.value()["metadata"]["managedFields"].take();
    }
    let is_untracked = live.is_some_and(|live| live.meta().managed_fields.is_none());
    // An update adds managedFields only to objects from Git.
    if is_untracked && api.view().origin(next.key()).is_none() {
        return Value::Null;
    }
    // Where a webhook converts, both objects have the version at which they are stored.
    let is_converted = ask.info.conversion().is_some();
    let version = if is_converted { next.api_version() } else { &ask.api_version };
    let writer = Writer { api_version: version.to_owned(), ..writer(api, ask) };
    let schema = Schema::of(&ask.info, version);
    let shown = |object: &Object| ask.info.served_at(version, object.value());
    let live = live.map(|live| serverside::tracked(shown(live), schema, &writer));
    let mut kept = managed::update(live.as_ref(), &shown(next), schema, &writer);
    kept["metadata"]["managedFields"].take()
}

/// An object with these managedFields.
pub(super) fn with(object: &Object, books: Value) -> Result<Object, Failure> {
    if books.is_null() && object.meta().managed_fields.is_none() {
        return Ok(object.clone());
    }
    let mut value = object.value();
    if let Some(meta) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        set(meta, books);
    }
    Object::from_value(&value).map_err(|e| Failure::internal(e.to_string()))
}

fn set(meta: &mut Map<String, Value>, books: Value) {
    match books {
        Value::Null => meta.remove("managedFields"),
        books => meta.insert("managedFields".to_owned(), books),
    };
}
