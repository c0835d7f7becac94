//! Creates and updates objects of built-in kinds, by their types.

use std::collections::BTreeMap;

use model::Object;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::{
    decode, manifest,
    manifest::{KEPT, is_clusters},
    tidy,
};
use crate::{
    FieldError, Kind, KindInfo, Reason, Strictness, meta,
    meta::field::Check,
    registry::{
        inert,
        info::{Pair, Replaced, UpdateKind, Updated},
    },
};

/// Annotations that controllers write on objects of other owners; an update by the owner does not
/// change them.
const CONTROLLER_ANNOTATIONS: [&str; 2] =
    ["deployment.kubernetes.io/", "control-plane.alpha.kubernetes.io/"];

/// Removes the fields that a client cannot set on a new object.
pub(crate) fn start(info: &KindInfo, value: &mut Value) -> Option<()> {
    if let Some(meta) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        for field in ["uid", "resourceVersion", "creationTimestamp", "generation", "selfLink"] {
            meta.remove(field);
        }
        for field in ["deletionTimestamp", "deletionGracePeriodSeconds"] {
            meta.remove(field);
        }
    }
    // A new node may have a status.
    if info.status && info.kind != "Node" {
        value.as_object_mut()?.remove("status");
    }
    Some(())
}

pub(crate) fn create_as<T: Kind>(info: &KindInfo, mut value: Value) -> Option<Value> {
    start(info, &mut value)?;
    let mut typed: T = model::read(&value).ok()?;
    typed.prepare_create();
    if info.generation {
        typed.metadata_mut().generation = Some(1);
    }
    tidy::to_value(info, &typed).ok()
}

pub(crate) fn update_as<T: Kind>(info: &KindInfo, pair: Pair<'_>) -> Updated {
    let Pair { stored, live, mut new, update_kind } = pair;
    merge(info, &live, &mut new, update_kind);
    let new = typed(&new)?;
    let (updated, differs) = put_together::<T>(info, stored, live, new, update_kind)?;
    Ok(differs.then_some(updated))
}

/// Merges the value from a client with the fields that the live object keeps; decodes, defaults and
/// validates the result. This is a single step, because a client waits for it.
pub(crate) fn replace_as<T: Kind>(
    info: &KindInfo,
    stored: &Object,
    mut sent: Value,
    strictness: Strictness,
) -> Replaced {
    let (live, mut check) = (stored.value(), Check::default());
    if let Some(unheard) = unheard(info, &live, &sent) {
        decode::as_sent::<T>(unheard, strictness, &mut check);
    }
    merge(info, &live, &mut sent, UpdateKind::Update);
    T::drop_outgrown(&live, &mut sent);
    let new: T = decode::admitted(info, sent, strictness, &mut check)?;
    let (updated, differs) = put_together(info, stored, live, new, UpdateKind::Update)?;
    inert::warn(info, &updated, &mut check);
    Ok((differs.then_some(updated), check.warnings))
}

/// The fields in a client's value that the owner may not set and that differ from the stored ones.
/// They are ignored, but must be decodable.
fn unheard(info: &KindInfo, live: &Value, sent: &Value) -> Option<Value> {
    let other = |at: &Value, of: &Value, field: &str| {
        let value = at.get(field).filter(|value| Some(*value) != of.get(field))?;
        Some((field.to_owned(), value.clone()))
    };
    let (live_meta, sent_meta) = (&live["metadata"], &sent["metadata"]);
    let meta: Map<String, Value> =
        KEPT.iter().filter_map(|field| other(sent_meta, live_meta, field)).collect();
    let status = other(sent, live, "status").filter(|_| info.status);
    if meta.is_empty() && status.is_none() {
        return None;
    }
    let mut unheard = Map::from_iter(status);
    for field in ["apiVersion", "kind"] {
        unheard.insert(field.to_owned(), sent[field].clone());
    }
    unheard.insert("metadata".to_owned(), meta.into());
    Some(unheard.into())
}

/// The merged value of a new version, after its kind has prepared and checked it; also whether it
/// differs from the live one.
fn put_together<T: Kind>(
    info: &KindInfo,
    stored: &Object,
    live: Value,
    mut new: T,
    update_kind: UpdateKind,
) -> Result<(Value, bool), Vec<FieldError>> {
    let live_typed: &T = match stored.view_of(&live) {
        Some(typed) => typed,
        None => &typed(&live)?,
    };
    let mut check = Check::default();
    if update_kind != UpdateKind::Status {
        new.prepare_update(live_typed);
        if update_kind == UpdateKind::Adopt {
            new.prepare_adopt(live_typed);
        }
        check = changes(live_typed, &new);
        if !check.errors.is_empty() {
            // An older release stored the object without the defaults that are new in this one.
            // They must not be treated as a change by the author: a Job would run again, and a pod
            // would be rejected.
            let mut with_defaults: T = typed(&live)?;
            with_defaults.default_fields();
            check = changes(&with_defaults, &new);
        }
    }
    if !check.errors.is_empty() {
        return Err(check.errors);
    }
    let updated = tidy::to_value(info, &new).map_err(|e| vec![e])?;
    // An admitted object is tidy, but State may have filled in fields since.
    let before = match tidy::is_tidy(&live) {
        true => live,
        false => tidy::to_value(info, live_typed).map_err(|e| vec![e])?,
    };
    let generation = live_typed.metadata().generation.unwrap_or(0);
    Ok(with_generation(info, updated, &before, generation, update_kind))
}

/// The new value with its generation, and whether it differs from the one before it.
fn with_generation(
    info: &KindInfo,
    mut updated: Value,
    before: &Value,
    generation: i64,
    update_kind: UpdateKind,
) -> (Value, bool) {
    let differs = updated != *before;
    if differs
        && info.generation
        && update_kind != UpdateKind::Status
        && counts(info, &updated, before)
    {
        updated["metadata"]["generation"] = (generation + 1).into();
    }
    (updated, differs)
}

/// Finds changes of fields that must not change.
fn changes<T: Kind>(live: &T, new: &T) -> Check {
    let mut check = Check::default();
    meta::validate_update(live.metadata(), new.metadata(), &mut check);
    new.validate_update(live, &mut check);
    check
}

/// Whether a change increments `metadata.generation`: a change to the spec or, for kinds without a
/// spec, to any field outside the metadata. For an EndpointSlice every change does, for a
/// Deployment changes to user annotations also do, and for a PriorityClass none does.
fn counts(info: &KindInfo, new: &Value, old: &Value) -> bool {
    let content = |value: &Value| match value.get("spec") {
        Some(spec) => spec.clone(),
        None => {
            let mut value = value.clone();
            set(&mut value, "metadata", None);
            set(&mut value, "status", None);
            value
        }
    };
    match info.kind.as_str() {
        "EndpointSlice" => true,
        "PriorityClass" => false,
        "Deployment" => content(new) != content(old) || annotated(new) != annotated(old),
        _ => content(new) != content(old),
    }
}

/// The annotations that no controller writes.
fn annotated(value: &Value) -> BTreeMap<&str, &Value> {
    let all = value["metadata"]["annotations"].as_object();
    let all = all.into_iter().flatten().map(|(name, text)| (name.as_str(), text));
    all.filter(|(name, _)| !is_of_controller(name)).collect()
}

fn is_of_controller(annotation: &str) -> bool {
    manifest::is_origin(annotation)
        || CONTROLLER_ANNOTATIONS.iter().any(|prefix| annotation.starts_with(prefix))
}

fn typed<T: DeserializeOwned>(value: &Value) -> Result<T, Vec<FieldError>> {
    model::read(value).map_err(|e| {
        let detail = format!("stored object: {e}");
        vec![FieldError { field: String::new(), reason: Reason::TypeInvalid, detail }]
    })
}

/// Combines the fields from the writer with the fields that the live object keeps.
pub(crate) fn merge(info: &KindInfo, live: &Value, new: &mut Value, update_kind: UpdateKind) {
    let empty = Map::new();
    let live_meta = live.get("metadata").and_then(Value::as_object).unwrap_or(&empty);
    if update_kind == UpdateKind::Status {
        let status = new.get("status").cloned();
        let written = new.get("metadata").cloned().unwrap_or_default();
        *new = live.clone();
        set(new, "status", status);
        for field in ["labels", "annotations"] {
            set(&mut new["metadata"], field, written.get(field).cloned());
        }
        return;
    }
    if info.status {
        set(new, "status", live.get("status").cloned());
    }
    let Some(meta) = new.get_mut("metadata").and_then(Value::as_object_mut) else { return };
    // The finalizers in a file apply only when the object is created; later finalizers belong to
    // the controllers that set them.
    let stays = |field: &str| match update_kind {
        UpdateKind::Adopt => !manifest::is_in_manifest(field),
        _ => is_clusters(field),
    };
    meta.retain(|field, _| !stays(field));
    let kept = live_meta.iter().filter(|(field, _)| stays(field));
    meta.extend(kept.map(|(field, value)| (field.clone(), value.clone())));
    let live_notes = live_meta.get("annotations").and_then(Value::as_object).unwrap_or(&empty);
    for (key, value) in live_notes {
        if is_of_controller(key) || update_kind == UpdateKind::Adopt && manifest::is_note(key) {
            let sent_notes = meta.entry("annotations").or_insert(Value::Null);
            if sent_notes.is_null() {
                *sent_notes = Map::new().into();
            }
            // Annotations that are not a map are reported when the object is decoded.
            let Some(sent_notes) = sent_notes.as_object_mut() else { continue };
            if update_kind == UpdateKind::Update && manifest::is_origin(key) {
                sent_notes.remove(key);
            }
            sent_notes.entry(key).or_insert_with(|| value.clone());
        }
    }
}

fn set(parent: &mut Value, field: &str, value: Option<Value>) {
    if let Some(map) = parent.as_object_mut() {
        put(map, field, value);
    }
}

fn put(map: &mut Map<String, Value>, field: &str, value: Option<Value>) {
    match value {
        Some(value) => map.insert(field.to_owned(), value),
        None => map.remove(field),
    };
}
