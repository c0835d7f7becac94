//! Watch: sends every change of a collection, in order, from a given revision.
//!
//! A watcher holds only a cursor. The server builds its next lines from the history when the
//! connection can accept them, so a client that does not read costs nothing and slows no other
//! client; it gets 410 once its cursor falls out of the history. Each line is encoded once for all
//! watchers, and cached while they are likely to need it (`Lines`).

use std::{collections::BTreeMap, time::Duration};

use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use futures_util::stream;
use k8s_openapi::api::coordination::v1::Lease;
use kinds::node_lease;
use model::{GroupKind, Key, Object, Revision};
use serde_json::{Value, json};
use state::{Change, View};
use tokio::{sync::watch, time::Instant};

use super::{
    ParsedRequest, answer,
    answer::Shape,
    conversion,
    fields::Fields,
    options,
    options::{Filter, ReadVersion},
    table,
};
use crate::{
    Api, Failure,
    negotiate::{Form, Format},
    protobuf::encode::watch_frames,
};

/// Seconds between two bookmarks: Kubernetes' minute. A client that reconnects at a revision older
/// than the history must list again.
const BOOKMARK_SECONDS: u64 = 60;

/// Seconds after which the server ends a watch without a timeout of its own. Kubernetes ends such
/// watches after half an hour to an hour, so that the load spreads over the servers again.
const WATCH_SECONDS_MAX: u64 = 3600;

const RENEWAL_PERIOD: Duration = Duration::from_secs(node_lease::RENEW_SECONDS.unsigned_abs());

/// Bytes of lines that are sent together when many lines wait.
const CHUNK_BYTES: usize = 64 << 10;

/// The meaning of a change to one watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Added,
    Modified,
    Deleted,
}

impl Event {
    fn name(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

/// One watch under way.
struct Watcher {
    api: Api,
    shape: Shape,
    kind: GroupKind,
    namespace: Option<String>,
    filter: Filter,
    views: watch::Receiver<View>,
    /// The revision up to which all changes are sent.
    cursor: Revision,
    /// The objects that are sent first.
    initial: std::vec::IntoIter<Object>,
    /// Whether a bookmark marks the end of these objects.
    tell_initial_end: bool,
    bookmarks: bool,
    next_bookmark: Instant,
    /// For a watch that covers the Leases of nodes.
    next_renewal: Option<Instant>,
    until: Instant,
    /// Whether a table has been sent, so that later tables need no columns.
    columns_sent: bool,
    /// The next changes at the requested version, by revision, where a webhook converts.
    converted: BTreeMap<Revision, Change>,
    over: bool,
}

/// Streams the changes of a collection.
pub(super) async fn watch(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    let shape = Shape::of(ask, true, api.backend.now())?;
    options::no_continue(&ask.query)?;
    options::matching(&ask.query, true)?;
    let mut filter = Filter::of(ask)?;
    if !ask.resource.name.is_empty() {
        filter.fields = filter.fields.and(Fields::name(&ask.resource.name));
    }
    let version = options::version(&ask.query).map_err(options::without_reason)?;
    let seconds = options::number(&ask.query, "timeoutSeconds")?.filter(|s| *s > 0);
    let seconds = seconds.map_or(WATCH_SECONDS_MAX, |s| s.unsigned_abs().min(WATCH_SECONDS_MAX));
    let bookmarks = ask.query.flag("allowWatchBookmarks").unwrap_or_default();
    let wants_initial = ask.query.flag("sendInitialEvents");
    let from_start = wants_initial.unwrap_or(!matches!(version, ReadVersion::At(_)));
    let views = api.backend.views();
    let view = views.borrow().clone();
    let kind = ask.info.group_kind();
    let initial: Vec<Object> = match from_start {
        false => Vec::new(),
        true => {
            let matches = |object: &&Object| filter.matches(object);
            let found = match conversion::to_select(api, ask, &view, &filter).await? {
                Some(all) => all.iter().filter(matches).cloned().collect(),
                None => view.of_kind(&kind, ask.namespace()).filter(matches).cloned().collect(),
            };
            conversion::all_at(api, &ask.info, &ask.api_version, found).await?
        }
    };
    let cursor = match version {
        ReadVersion::At(revision) if !from_start => revision,
        _ => view.revision(),
    };
    let now = Instant::now();
    let has_node_leases = kind == GroupKind::of::<Lease>()
        && ask.namespace().is_none_or(|name| name == node_lease::NAMESPACE);
    let watcher = Watcher {
        next_renewal: has_node_leases.then_some(now + RENEWAL_PERIOD),
        api: api.clone(),
        shape,
        kind,
        namespace: ask.namespace().map(str::to_owned),
        filter,
        views,
        cursor,
        initial: initial.into_iter(),
        tell_initial_end: bookmarks && from_start,
        bookmarks,
        next_bookmark: now + Duration::from_secs(BOOKMARK_SECONDS),
        until: now + Duration::from_secs(seconds),
        columns_sent: false,
        converted: BTreeMap::new(),
        over: false,
    };
    let is_protobuf = watcher.shape.accepted.format == Format::Protobuf;
    let media = if is_protobuf {
        "application/vnd.kubernetes.protobuf;stream=watch"
    } else {
        "application/json"
    };
    let lines = stream::unfold(watcher, move |mut watcher| async move {
        let bytes = watcher.next().await?;
        let bytes = if is_protobuf { watch_frames(&bytes)?.into() } else { bytes };
        Some((Ok::<_, std::io::Error>(bytes), watcher))
    });
    let headers = [(header::CONTENT_TYPE, HeaderValue::from_static(media))];
    Ok((headers, Body::from_stream(lines)).into_response())
}

impl Watcher {
    /// The next lines; `None` at the end.
    async fn next(&mut self) -> Option<Bytes> {
        if self.over {
            return None;
        }
        if self.initial.len() > 0 {
            return Some(self.initial_lines());
        }
        if std::mem::take(&mut self.tell_initial_end) {
            return Some(self.bookmark(true));
        }
        loop {
            let view = self.views.borrow_and_update().clone();
            if let Err(failure) = self.convert(&view).await {
                self.over = true;
                return Some(failed(&failure));
            }
            let lines = self.lines(&view);
            if !lines.is_empty() {
                return Some(lines);
            }
            if let Some(lines) = self.renewals(&view).await {
                return Some(lines);
            }
            let wake =
                self.until.min(self.next_bookmark).min(self.next_renewal.unwrap_or(self.until));
            match tokio::time::timeout_at(wake, self.views.changed()).await {
                Ok(Ok(())) => {}
                // The server is stopping.
                Ok(Err(_)) => return None,
                Err(_) if Instant::now() >= self.until => return None,
                Err(_) if Instant::now() < self.next_bookmark => {}
                Err(_) => {
                    self.next_bookmark += Duration::from_secs(BOOKMARK_SECONDS);
                    if self.bookmarks {
                        return Some(self.bookmark(false));
                    }
                }
            }
        }
    }

    /// Converts the objects of the next changes, where a webhook does that: before and after the
    /// change, because the selector may read both.
    async fn convert(&mut self, view: &View) -> Result<(), Failure> {
        let info = self.shape.info.clone();
        if info.conversion().is_none() {
            return Ok(());
        }
        let changes = view.changes_since(self.cursor).into_iter().flatten();
        let is_new = |change: &&Change| {
            self.is_watched(&change.key) && !self.converted.contains_key(&change.revision)
        };
        let changes: Vec<&Change> = changes.filter(is_new).collect();
        let objects = changes.iter().flat_map(|change| change.old.iter().chain(&change.new));
        let to = self.shape.api_version.clone();
        let objects = objects.cloned().collect();
        let mut objects = conversion::all_at(&self.api, &info, &to, objects).await?.into_iter();
        for Change { revision, key, old, new } in changes {
            let old = old.as_ref().and_then(|_| objects.next());
            let new = new.as_ref().and_then(|_| objects.next());
            let change = Change { revision: *revision, key: key.clone(), old, new };
            self.converted.insert(*revision, change);
        }
        Ok(())
    }

    /// The renewals of node Leases, if they are due. They carry the cursor as their version, since
    /// the client resumes from it.
    async fn renewals(&mut self, view: &View) -> Option<Bytes> {
        self.next_renewal.filter(|at| *at <= Instant::now())?;
        self.next_renewal = Some(Instant::now() + RENEWAL_PERIOD);
        // Without a leader, nobody would notice that a node has failed.
        self.api.backend.barrier().await.ok()?;
        let mut out = Vec::new();
        for lease in view.of_kind(&self.kind.clone(), Some(node_lease::NAMESPACE)) {
            if self.filter.matches(lease)
                && let Some(mut value) = node_lease::renewed(lease, || self.api.backend.now())
            {
                value["metadata"]["resourceVersion"] = self.cursor.to_string().into();
                self.line(Event::Modified, &Object::from_value(&value).ok()?, &mut out);
            }
        }
        (!out.is_empty()).then(|| out.into())
    }

    fn initial_lines(&mut self) -> Bytes {
        let mut out = Vec::new();
        while out.len() < CHUNK_BYTES {
            let Some(object) = self.initial.next() else { break };
            self.line(Event::Added, &object, &mut out);
        }
        out.into()
    }

    /// The lines of the changes after the cursor, which moves to the end of them. Empty when there
    /// are none.
    fn lines(&mut self, view: &View) -> Bytes {
        let Some(changes) = view.changes_since(self.cursor) else {
            self.over = true;
            return too_old(self.cursor, view.revision());
        };
        let mut out: Vec<u8> = Vec::new();
        let mut only: Option<Bytes> = None;
        for change in changes {
            if out.len() >= CHUNK_BYTES {
                break;
            }
            self.cursor = change.revision;
            let converted = self.converted.remove(&change.revision);
            let change = converted.as_ref().unwrap_or(change);
            let Some(event) = self.event(change) else { continue };
            let line = self.line_of(event, change);
            match only.take() {
                None if out.is_empty() => only = Some(line),
                first => {
                    out.extend_from_slice(&first.unwrap_or_default());
                    out.extend_from_slice(&line);
                }
            }
        }
        only.unwrap_or_else(|| out.into())
    }

    /// Whether an object belongs to the watched collection.
    fn is_watched(&self, key: &Key) -> bool {
        let namespace = self.namespace.as_deref();
        key.kind == self.kind && namespace.is_none_or(|name| key.namespace == name)
    }

    /// The event for a change, as this watcher sees it: an object that starts matching is added,
    /// and one that stops matching is deleted.
    fn event(&self, change: &Change) -> Option<Event> {
        if !self.is_watched(&change.key) {
            return None;
        }
        let matched = |o: &Option<Object>| o.as_ref().is_some_and(|o| self.filter.matches(o));
        match (matched(&change.old), matched(&change.new)) {
            (false, false) => None,
            (false, true) => Some(Event::Added),
            (true, true) => Some(Event::Modified),
            (true, false) => Some(Event::Deleted),
        }
    }

    /// The line of a change: all watchers share the plain form of the stored object.
    fn line_of(&mut self, event: Event, change: &Change) -> Bytes {
        let write = |watcher: &mut Self| {
            let mut out = Vec::new();
            if let Some(object) = body(event, change) {
                watcher.line(event, &object, &mut out);
            }
            Bytes::from(out)
        };
        if self.shape.accepted.form != Form::Objects || !self.shape.is_stored() {
            return write(self);
        }
        let written = self.api.lines.of(change.revision);
        let cell = match event {
            Event::Added => &written.added,
            Event::Modified => &written.modified,
            Event::Deleted => &written.deleted,
        };
        cell.get_or_init(|| write(self)).clone()
    }

    fn line(&mut self, event: Event, object: &Object, out: &mut Vec<u8>) {
        out.extend_from_slice(format!(r#"{{"type":"{}","object":"#, event.name()).as_bytes());
        match self.shape.accepted.form {
            Form::Objects => out.extend_from_slice(&self.shape.json(object)),
            Form::Metadata => out.extend(answer::metadata_of(object)),
            Form::Table(version) => {
                let meta = json!({ "resourceVersion": object.revision().to_string() }).to_string();
                let first = !std::mem::replace(&mut self.columns_sent, true);
                out.extend(match first {
                    true => table::head(&self.shape, version, &meta),
                    false => table::later_head(version, &meta),
                });
                let now = self.api.backend.now();
                table::row(&self.shape, object, now, out);
                out.extend_from_slice(b"]}");
            }
        }
        out.extend_from_slice(b"}\n");
    }

    /// A bookmark: tells the client the revision that the watch has reached, without an object.
    fn bookmark(&self, initial_end: bool) -> Bytes {
        let mut metadata = json!({ "resourceVersion": self.cursor.to_string() });
        if initial_end {
            metadata["annotations"] = json!({ "k8s.io/initial-events-end": "true" });
        }
        let info = &self.shape.info;
        let object = match self.shape.accepted.form {
            Form::Objects => json!({
                "kind": info.kind, "apiVersion": self.shape.api_version, "metadata": metadata,
            }),
            Form::Metadata => json!({
                "kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1",
                "metadata": metadata,
            }),
            Form::Table(version) => bookmark_table(version, metadata),
        };
        Bytes::from(format!("{}\n", json!({ "type": "BOOKMARK", "object": object })))
    }
}

/// A bookmark for a watch of tables: a table with one row, which has metadata but no cells.
fn bookmark_table(version: &str, metadata: Value) -> Value {
    let object = json!({
        "kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": metadata,
    });
    json!({
        "kind": "Table", "apiVersion": version,
        "metadata": { "resourceVersion": metadata["resourceVersion"] },
        "columnDefinitions": null, "rows": [{ "cells": [], "object": object }],
    })
}

/// The object that an event shows. For a deletion this is the last state of the object, with the
/// revision of the change.
fn body(event: Event, change: &Change) -> Option<Object> {
    if event != Event::Deleted {
        return change.new.clone();
    }
    let mut value = change.old.as_ref()?.value();
    value["metadata"]["resourceVersion"] = change.revision.to_string().into();
    Object::from_value(&value).ok()
}

fn too_old(wanted: Revision, current: Revision) -> Bytes {
    failed(&Failure::expired(format!("too old resource version: {wanted} ({current})")))
}

/// The last event of a watch that cannot continue.
fn failed(failure: &Failure) -> Bytes {
    let event = json!({ "type": "ERROR", "object": failure.status() });
    Bytes::from(format!("{event}\n"))
}
