//! Creates, updates and patches objects: builds a command from the request body.

use axum::{http::StatusCode, response::Response};
use k8s_openapi::api::core::v1::Namespace;
use kinds::{Admitted, FieldError, KindInfo, Reason, Strictness, ownership};
use model::{Key, Object, Revision, Seal};
use serde_json::Value;
use state::{Expect, Op, Part, View};

use super::{
    ParsedRequest, answer::Shape, body, caller, commit, conversion, error_paths::ErrorPaths,
    managed_fields, options, options::WriteOptions, patching, propose, propose::WriteResult,
    runtime_write, warning, write_path,
};
use crate::{
    Api, Failure,
    admission::{self, AdmissionResult, Attempt},
    authz,
    failure::{Cause, Details},
    patch::{Patch, Schema},
    resources::{refusal::not_admitted, retry::ConflictRetries, warning::warned},
};

/// Maximum length of the prefix of a generated name: 63 minus the five random characters.
const PREFIX_MAX: usize = 58;

/// The letters at the end of generated names: without vowels, so that they form no words, and
/// without characters that are easily confused.
const LETTERS: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// Creates an object.
pub(super) async fn create(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    let shape = Shape::of(ask, false, api.backend.now())?;
    let options = WriteOptions::of("CreateOptions", &ask.query)?;
    takes_new(ask)?;
    let (mut value, field_warnings) = body::sent(api, ask, options.strictness)?;
    body::identify(ask, &mut value)?;
    set_namespace(ask, &mut value)?;
    let named = value["metadata"]["name"].as_str().is_some_and(|name| !name.is_empty());
    let mut retries = ConflictRetries::default();
    loop {
        let wanted = with_name(api, value.clone());
        match created(api, ask, &shape, options, wanted, &field_warnings).await {
            // The generated name is taken: try another name.
            Err(failure) if !named && failure.reason == "AlreadyExists" => {
                retries.after(api, failure).await?
            }
            // Another write charged the quota concurrently: recompute.
            Err(failure) if failure.reason == "Conflict" => retries.after(api, failure).await?,
            result => return result,
        }
    }
}

/// A custom kind whose definition is being deleted accepts no new objects.
fn takes_new(ask: &ParsedRequest) -> Result<(), Failure> {
    if !ask.info.is_terminating() {
        return Ok(());
    }
    let text = "create not allowed while custom resource definition is terminating";
    Err(Failure::of(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", text.to_owned()))
}

async fn created(
    api: &Api,
    ask: &ParsedRequest,
    shape: &Shape,
    options: WriteOptions,
    value: Value,
    field_warnings: &[FieldError],
) -> Result<Response, Failure> {
    let view = api.view();
    let sent = value.clone();
    let (admitted, admission) = prepare(api, ask, &view, options, value, Onto::Nothing).await?;
    if version_of(&sent).is_some() && ask.verb == "create" {
        let text = "resourceVersion should not be set on objects to be created";
        return Err(options::without_reason(text));
    }
    let key = admitted.object.key().clone();
    let change = write_path::Change {
        info: &ask.info,
        key: &key,
        subresource: "",
        live: None,
        wanted: Some(&admitted.object),
        user: &ask.user.name,
        is_controller: caller::is_controller(&view, ask, &key),
    };
    let path = write_path::judge(&view, api.backend.writes(), &change)?;
    if path == write_path::WritePath::Git {
        commit::check_sealable(api, ask, &key)?;
        commit::preview(api, ask, &key, || [None, Some(sent.clone())]).await?;
    }
    let made = view.kinds().create(&admitted.object);
    let kept = managed_fields::after(api, ask, None, &admitted.object, &made);
    let object = managed_fields::with(&admitted.object, kept)?;
    let object = match path {
        write_path::WritePath::Git if !options.dry_run => {
            commit::create(api, ask, sent, &object).await?
        }
        _ => {
            let is_generated = change.is_controller && view.origin(&key).is_none();
            let object =
                if is_generated { runtime_write::with_creator(ask, object)? } else { object };
            let mut ops = admission.charges;
            ops.push(Op::Put { object, expect: Expect::Absent, part: Part::Main });
            propose::write(api, &ask.info, &key, ops, options.dry_run).await?.object
        }
    };
    let object = if options.dry_run { as_before(&object, None) } else { object };
    let object = conversion::shown(api, ask, &object).await?;
    let mut response = warning::warn(shape.one(StatusCode::CREATED, &object), field_warnings);
    response = warning::warn(response, &admitted.warnings);
    for warning in &admission.warnings {
        warning::add_warning(&mut response, warning);
    }
    Ok(response)
}

/// The result of a dry run: nothing was stored, so the version is that of the live object, if any.
fn as_before(object: &Object, live: Option<&Object>) -> Object {
    let mut value = object.value();
    if let Some(meta) = value["metadata"].as_object_mut() {
        meta.remove("resourceVersion");
        let version = live.map(|live| live.revision().to_string().into());
        meta.extend(version.map(|version| ("resourceVersion".to_owned(), version)));
    }
    Object::from_value(&value).unwrap_or_else(|_| object.clone())
}

/// Sets a value's namespace from the path, and rejects a value with a different namespace.
pub(super) fn set_namespace(ask: &ParsedRequest, value: &mut Value) -> Result<(), Failure> {
    if !value["metadata"].is_object() {
        value["metadata"] = serde_json::json!({});
    }
    let Some(namespace) = ask.namespace() else { return Ok(()) };
    match value["metadata"]["namespace"].as_str().filter(|found| !found.is_empty()) {
        Some(found) if found != namespace => Err(Failure::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        )),
        _ => {
            value["metadata"]["namespace"] = namespace.into();
            Ok(())
        }
    }
}

/// The version that a body names; `None` when the field is absent, empty or 0.
fn version_of(value: &Value) -> Option<&str> {
    value["metadata"]["resourceVersion"].as_str().filter(|text| !matches!(*text, "" | "0"))
}

/// Gives a complete name to a value that has only a prefix.
fn with_name(api: &Api, mut value: Value) -> Value {
    let meta = &mut value["metadata"];
    let named = meta["name"].as_str().is_some_and(|name| !name.is_empty());
    let prefix = meta["generateName"].as_str().filter(|prefix| !prefix.is_empty());
    if let Some(prefix) = prefix.filter(|_| !named) {
        let kept: String = prefix.chars().take(PREFIX_MAX).collect();
        meta["name"] = format!("{kept}{}", ending(api.backend.random())).into();
    }
    value
}

/// Five characters of random bits.
fn ending(mut bits: u128) -> String {
    let count = LETTERS.len() as u128;
    let letter = || {
        let letter = LETTERS[(bits % count) as usize];
        bits /= count;
        char::from(letter)
    };
    std::iter::repeat_with(letter).take(5).collect()
}

/// The part of an object that a value replaces.
#[derive(Clone, Copy)]
pub(super) enum Onto<'a> {
    /// No part: the value is a new object.
    Nothing,
    /// The whole of a stored object, merged with the fields that only the cluster writes.
    All(&'a Object),
    /// The status of a stored object; the value is the object that the client sent, from which only
    /// the status is taken.
    Status(&'a Object),
}

/// Turns the desired value into a storable object: admission, decoding, defaulting and validation,
/// with the webhooks in between and at the end.
async fn prepare(
    api: &Api,
    ask: &ParsedRequest,
    view: &View,
    options: WriteOptions,
    mut value: Value,
    onto: Onto<'_>,
) -> Result<(Admitted, AdmissionResult), Failure> {
    let (strictness, dry_run) = (options.strictness, options.dry_run);
    let (live, subresource) = match onto {
        Onto::Nothing => (None, ""),
        Onto::All(live) | Onto::Status(live) => (Some(live), ask.resource.subresource.as_str()),
    };
    if live.is_none() {
        place_exists(&ask.info, view, &value)?;
    }
    if let Onto::Status(live) = onto {
        keep_rest(&mut value, ask.shown(&*conversion::shown(api, ask, live).await?));
    }
    let name = value["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    let paths = ErrorPaths::of(&ask.info, &value);
    let refused = |errors: Vec<FieldError>| match ask.verb {
        "patch" => patching::not_admitted(ask, &name, paths.rename(errors)),
        _ => not_admitted(&ask.info, &name, paths.rename(errors)),
    };
    let converted = conversion::to_stored(api, ask, view, value, live, strictness).await?;
    let conversion::StoredForm { mut value, api_version, mut warnings } =
        converted.map_err(refused)?;
    let (user, info, api_version) = (&ask.user, &*ask.info, api_version.as_str());
    let attempt = Attempt { user, view, info, api_version, subresource, live };
    admission::mutate(&attempt, &mut value)?;
    let admit = |mut value: Value, strictness: Strictness| {
        ownership::reset_annotations(&mut value, live);
        match onto {
            Onto::Nothing => view.kinds().admit(value, strictness),
            Onto::All(live) => view.kinds().replace(live, value, strictness),
            Onto::Status(live) => view.kinds().admit_status(live, value, strictness),
        }
    };
    let unknown = kinds::prune_embedded_metadata(info, live, &mut value, strictness, &mut warnings);
    if !unknown.is_empty() {
        return Err(refused(
            [admit(value, strictness).err().unwrap_or_default(), unknown].concat(),
        ));
    }
    let is_hooked = ::admission::webhooks::concerns(view, info);
    let unread = is_hooked.then(|| value.clone());
    let mut admitted = admit(value, strictness);
    let mut webhook_warnings = Vec::new();
    if let Some(unread) = unread {
        // Webhooks may make an invalid object valid: many of them fill in missing fields.
        let object = match &admitted {
            Ok(admitted) => Some(admitted.object.clone()),
            Err(_) => Object::from_value(&unread).ok(),
        };
        if let Some(object) = object {
            let review = admission::call_mutating(api, &attempt, &object, dry_run).await?;
            webhook_warnings = review.warnings;
            if let Some(changed) = review.object {
                let mut value = changed.value();
                admission::mutate(&attempt, &mut value)?;
                let again = admit(value, strictness);
                let before = admitted.map(|admitted| admitted.warnings).unwrap_or_default();
                admitted = again.map(|again| Admitted { warnings: before, ..again });
            }
        }
    }
    let mut admitted = admitted.map_err(refused)?;
    admitted.warnings.splice(0..0, warnings);
    let mut mistakes = kinds::new_object_mistakes(info, live, &admitted.object);
    // A status is validated later, together with the rest of the live object.
    if !matches!(onto, Onto::Status(_)) {
        view.kinds().validate_rules(live, &admitted.object).map_err(refused)?;
        mistakes.extend(kinds::new_definition_mistakes(live, &admitted.object));
    }
    if !mistakes.is_empty() {
        return Err(refused(mistakes));
    }
    let mut admission = admission::validate(&attempt, &admitted.object, dry_run)?;
    admission.warnings.append(&mut webhook_warnings);
    if is_hooked {
        let object = &admitted.object;
        let warnings = admission::call_validating(api, &attempt, object, dry_run).await?;
        admission.warnings.extend(warnings);
    }
    Ok((admitted, admission))
}

/// Replaces all fields that a write of the status does not change with the fields of the live
/// object, because clients also send an empty spec.
fn keep_rest(value: &mut Value, live: Value) {
    const WRITTEN: [&str; 4] = ["apiVersion", "kind", "metadata", "status"];
    let (Some(value), Value::Object(live)) = (value.as_object_mut(), live) else { return };
    value.retain(|field, _| WRITTEN.contains(&field.as_str()));
    value.extend(live.into_iter().filter(|(field, _)| !WRITTEN.contains(&field.as_str())));
}

/// Rejects a new object if its namespace does not exist or is being deleted.
fn place_exists(info: &KindInfo, view: &View, value: &Value) -> Result<(), Failure> {
    let Some(namespace) = value["metadata"]["namespace"].as_str().filter(|_| info.namespaced)
    else {
        return Ok(());
    };
    let Some(found) = view.object(&Key::of::<Namespace>("", namespace)) else {
        let details = Details {
            name: namespace.to_owned(),
            kind: "namespaces".to_owned(),
            ..Details::default()
        };
        return Err(Failure::not_found(format!("namespaces {namespace:?} not found")).with(details));
    };
    if !found.is_terminating() {
        return Ok(());
    }
    let name = value["metadata"]["name"].as_str().unwrap_or_default();
    let why = format!(
        "unable to create new content in namespace {namespace} because it is being terminated"
    );
    let cause = Cause {
        reason: "NamespaceTerminating".to_owned(),
        message: format!("namespace {namespace} is being terminated"),
        field: "metadata.namespace".to_owned(),
    };
    let details = Details { causes: vec![cause], ..Details::of(info, name) };
    Err(Failure::refused(info, name, &why).with(details))
}

/// Replaces an object.
pub(super) async fn update(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    let shape = Shape::of(ask, false, api.backend.now())?;
    let options = WriteOptions::of("UpdateOptions", &ask.query)?;
    let (mut value, mut field_warnings) = replacement(api, ask, options.strictness)?;
    if ask.info.is_created_by_update() && api.view().object(&ask.key()).is_none() {
        if let Some(meta) = value["metadata"].as_object_mut() {
            meta.remove("resourceVersion");
        }
        return created(api, ask, &shape, options, value, &field_warnings).await;
    }
    let mut read = Some(value);
    let mut replace = |_: &Object| match read.take() {
        Some(value) => Ok(value),
        None => replacement(api, ask, options.strictness).map(|(value, _)| value),
    };
    let (written, warnings) = replaced(api, ask, options, Part::Main, &mut replace).await?;
    field_warnings.extend(warnings);
    let object = conversion::shown(api, ask, &written.object).await?;
    Ok(warning::warn(shape.one(StatusCode::OK, &object), &field_warnings))
}

/// The object from a body, which must match the path.
fn replacement(
    api: &Api,
    ask: &ParsedRequest,
    strictness: Strictness,
) -> Result<(Value, Vec<FieldError>), Failure> {
    let (mut value, field_warnings) = body::sent(api, ask, strictness)?;
    body::identify(ask, &mut value)?;
    set_namespace(ask, &mut value)?;
    named_as_path(ask, &value)?;
    Ok((value, field_warnings))
}

/// Rejects a value whose name is missing or differs from the name in the path.
pub(super) fn named_as_path(ask: &ParsedRequest, value: &Value) -> Result<(), Failure> {
    let on_path = ask.resource.name.as_str();
    match value["metadata"]["name"].as_str().filter(|name| !name.is_empty()) {
        Some(name) if name == on_path => Ok(()),
        Some(name) => Err(Failure::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({on_path})"
        ))),
        None => Err(Failure::bad_request(format!(
            "the name of the object ({on_path} based on URL) was undeterminable: name must be \
             provided"
        ))),
    }
}

/// Changes an object by a patch.
pub(super) async fn patch(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    patched(api, ask, Part::Main).await
}

/// Changes an object, or its status, by a patch. A server-side apply creates an object that does
/// not exist.
pub(super) async fn patched(
    api: &Api,
    ask: &ParsedRequest,
    part: Part,
) -> Result<Response, Failure> {
    let shape = Shape::of(ask, false, api.backend.now())?;
    let options = WriteOptions::of("PatchOptions", &ask.query)?;
    let (patch, mut field_warnings) = patching::read(ask, options.strictness)?;
    let absent = api.view().object(&ask.key()).is_none();
    if let (Patch::Apply(applied), Part::Main, true) = (&patch, part, absent) {
        match create_by_apply(api, ask, &shape, options, applied, &field_warnings).await {
            // Another client created the object first: the apply now changes it.
            Err(failure) if failure.reason == "AlreadyExists" => {}
            result => return result,
        }
    }
    let mut replace = |live: &Object| {
        let mut value = match &patch {
            Patch::Apply(applied) => managed_fields::apply(api, ask, Some(live), applied)?,
            patch => {
                let schema = Schema::of(&ask.info, &ask.api_version);
                patching::apply(schema, patch, &ask.shown(live))?
            }
        };
        fits_path(ask, &mut value)?;
        super::last_applied::remove_omitted_keys(api, ask, live, &mut value);
        super::last_applied::check_removals(api, ask, live, &value)?;
        Ok(value)
    };
    let (written, warnings) = replaced(api, ask, options, part, &mut replace).await?;
    field_warnings.extend(warnings);
    let object = conversion::shown(api, ask, &written.object).await?;
    let object = super::last_applied::for_patch(api, ask, object).await?;
    Ok(warning::warn(shape.one(StatusCode::OK, &object), &field_warnings))
}

fn fits_path(ask: &ParsedRequest, value: &mut Value) -> Result<(), Failure> {
    body::identify(ask, value)?;
    set_namespace(ask, value)?;
    named_as_path(ask, value)
}

/// Creates the object of an apply, for users who may create it.
async fn create_by_apply(
    api: &Api,
    ask: &ParsedRequest,
    shape: &Shape,
    options: WriteOptions,
    applied: &Value,
    field_warnings: &[FieldError],
) -> Result<Response, Failure> {
    authz::demand(&api.view(), &ask.user, "create", &ask.resource)?;
    takes_new(ask)?;
    let mut value = managed_fields::apply(api, ask, None, applied)?;
    fits_path(ask, &mut value)?;
    if let Some(uid) = value["metadata"]["uid"].as_str().filter(|uid| !uid.is_empty()) {
        let why = format!(
            "uid mismatch: the provided object specified uid {uid}, and no existing object was \
             found"
        );
        return Err(Failure::cannot(&ask.info, &ask.resource.name, &why));
    }
    if let Some(meta) = value["metadata"].as_object_mut() {
        meta.remove("resourceVersion");
    }
    created(api, ask, shape, options, value, field_warnings).await
}

/// Writes the value that `wanted` derives from the live object at the requested version. If the
/// value specifies no version and another write changes the object concurrently, retries with the
/// latest version.
pub(super) async fn replaced(
    api: &Api,
    ask: &ParsedRequest,
    options: WriteOptions,
    part: Part,
    wanted: &mut (dyn FnMut(&Object) -> Result<Value, Failure> + Send),
) -> Result<(WriteResult, Vec<FieldError>), Failure> {
    let mut retries = ConflictRetries::default();
    loop {
        let view = api.view();
        let stored = view.object(&ask.key());
        let stored = stored.ok_or_else(|| Failure::no_object(&ask.info, &ask.resource.name))?;
        // A sealed object is modified in the form that clients read: with decrypted values, which
        // are never stored.
        let opened = api.backend.opened(stored);
        let to = conversion::stored_version(&ask.info, &view, Some(stored));
        let live = &*conversion::at(api, &ask.info, &to, &opened).await?;
        let value = wanted(&*conversion::shown(api, ask, live).await?)?;
        // A patched value always has a version: that of the live object, unless the patch names
        // another version, which is compared in each attempt.
        let named = checked_version(ask, live, &value)? && ask.verb != "patch";
        if ask.resource.subresource.is_empty() {
            keeps_alive(ask, live, &value)?;
        }
        let result = replace_once(api, ask, options, part, &view, live, value).await;
        match result {
            // The race may have been for a quota. If not, the next attempt rejects a named version.
            Err(failure) if failure.is_lost_race || failure.reason == "Conflict" && !named => {
                retries.after(api, failure).await?
            }
            result => return result,
        }
    }
}

/// Whether a value names a version. A named version or uid must be that of the live object.
pub(super) fn checked_version(
    ask: &ParsedRequest,
    live: &Object,
    value: &Value,
) -> Result<bool, Failure> {
    let name = &ask.resource.name;
    let uid = value["metadata"]["uid"].as_str().filter(|uid| !uid.is_empty());
    if let Some(uid) = uid.filter(|uid| *uid != live.uid()) {
        if ask.verb == "patch" {
            return Err(immutable(&ask.info, name, "uid", &uid.into()));
        }
        let why = format!(
            "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
            live.uid()
        );
        return Err(Failure::cannot(&ask.info, name, &why));
    }
    let Some(text) = version_of(value) else {
        // A Scale without a version applies to the newest version.
        return match ask.info.needs_version() && ask.resource.subresource != "scale" {
            true => Err(needs_version(&ask.info, name)),
            false => Ok(false),
        };
    };
    let number = text.parse::<u64>();
    let number =
        number.map_err(|_| options::without_reason(options::no_number("ParseUint", text)))?;
    match Revision(number) == live.revision() {
        true => Ok(true),
        false => Err(Failure::modified(&ask.info, name)),
    }
}

/// Rejects an update that would start deleting an object.
fn keeps_alive(ask: &ParsedRequest, live: &Object, value: &Value) -> Result<(), Failure> {
    let fields = ["deletionTimestamp", "deletionGracePeriodSeconds"].into_iter();
    let mut set =
        fields.filter(|field| !live.is_terminating() && !value["metadata"][field].is_null());
    set.next().map_or(Ok(()), |field| {
        Err(immutable(&ask.info, &ask.resource.name, field, &value["metadata"][field]))
    })
}

fn immutable(info: &KindInfo, name: &str, field: &str, value: &Value) -> Failure {
    let error = FieldError {
        field: format!("metadata.{field}"),
        reason: Reason::Invalid,
        detail: format!("Invalid value: {value}: field is immutable"),
    };
    Failure::not_valid((&info.kind, &info.group), name, &[error])
}

fn needs_version(info: &KindInfo, name: &str) -> Failure {
    let error = FieldError {
        field: "metadata.resourceVersion".to_owned(),
        reason: Reason::Invalid,
        detail: "Invalid value: 0: must be specified for an update".to_owned(),
    };
    Failure::not_valid((&info.plural, &info.group), name, &[error])
}

async fn replace_once(
    api: &Api,
    ask: &ParsedRequest,
    options: WriteOptions,
    part: Part,
    view: &View,
    live: &Object,
    value: Value,
) -> Result<(WriteResult, Vec<FieldError>), Failure> {
    let onto = if part == Part::Main { Onto::All(live) } else { Onto::Status(live) };
    let sent = runtime_write::sent_fields(live, &value);
    let (mut admitted, admission) = prepare(api, ask, view, options, value, onto).await?;
    admitted.warnings.extend(admission.warnings.into_iter().map(warned));
    let key = live.key();
    let change = write_path::Change {
        info: &ask.info,
        key,
        subresource: &ask.resource.subresource,
        live: Some(live),
        wanted: Some(&admitted.object),
        user: &ask.user.name,
        is_controller: caller::is_controller(view, ask, key),
    };
    let is_controller = change.is_controller;
    let path = write_path::judge(view, api.backend.writes(), &change)?;
    let next = match part {
        Part::Main => whole(api, ask, live, &admitted.object)?,
        _ => admitted.object,
    };
    let ops = match part {
        Part::Main if next == *live => Vec::new(),
        Part::Main => vec![put(ask, view, live, &next, path)?],
        _ => status(api, ask, view, live, &next)?,
    };
    let warnings = admitted.warnings;
    if ops.is_empty() {
        return Ok((WriteResult { object: live.clone(), gone: false }, warnings));
    }
    let update = runtime_write::Update { api, ask, view, live, next: &next };
    if let Some(write) = update.divide(path, is_controller, sent.as_ref()).await {
        let mut written = update.perform(write, admission.charges, options.dry_run).await?;
        if options.dry_run {
            written.object = as_before(&written.object, Some(live));
        }
        return Ok((written, warnings));
    }
    if path == write_path::WritePath::Git && !options.dry_run {
        // The commit is checked against the version that was read; unchanged fields stay as they
        // are.
        let manifests = [live, &next].map(|one| kinds::as_manifest(one.value()));
        let object = commit::change(api, ask, manifests, live, &next).await?;
        return Ok((WriteResult { object, gone: false }, warnings));
    }
    if path == write_path::WritePath::Git {
        commit::preview(api, ask, key, || [Some(live.value()), Some(next.value())]).await?;
    }
    let ops = admission.charges.into_iter().chain(ops).collect();
    let mut written = propose::write(api, &ask.info, key, ops, options.dry_run).await?;
    if written.gone && part == Part::Main {
        // The last finalizer was removed: the response is the object without it.
        written.object = next;
    }
    if options.dry_run {
        written.object = as_before(&written.object, Some(live));
    }
    Ok((written, warnings))
}

/// The new version of a whole object, with its managedFields.
fn whole(api: &Api, ask: &ParsedRequest, live: &Object, next: &Object) -> Result<Object, Failure> {
    let own_path = kinds::only_by_own_path(live, next);
    if let Some(error) = own_path.filter(|_| ask.resource.subresource.is_empty()) {
        return Err(not_admitted(&ask.info, &live.key().name, vec![error]));
    }
    managed_fields::with(next, managed_fields::after(api, ask, Some(live), next, next))
}

/// The operation that stores a new version. For a sealed object, only the bookkeeping fields are
/// stored, because `live` and `next` contain decrypted values.
fn put(
    ask: &ParsedRequest,
    view: &View,
    live: &Object,
    next: &Object,
    path: write_path::WritePath,
) -> Result<Op, Failure> {
    let (expect, part) = (Expect::At(live.revision()), Part::Whole);
    let sealed = view.object(live.key()).filter(|o| o.annotation(Seal::NAME).is_some());
    let Some(sealed) = sealed.filter(|_| path == write_path::WritePath::Log) else {
        return Ok(Op::Put { object: next.clone(), expect, part });
    };
    if kinds::as_manifest(live.value()) != kinds::as_manifest(next.value()) {
        let why =
            "it is sealed, and Git no longer updates it after creation; edit its file and commit";
        return Err(Failure::refused(&ask.info, &live.key().name, why));
    }
    Ok(Op::Put { object: commit::noted(sealed, Some(live), next)?, expect, part })
}

/// The operations that write the status of `new` to the live object; none when the status is the
/// same.
fn status(
    api: &Api,
    ask: &ParsedRequest,
    view: &View,
    live: &Object,
    new: &Object,
) -> Result<Vec<Op>, Failure> {
    let refused = |errors: Vec<FieldError>| not_admitted(&ask.info, &live.key().name, errors);
    let expect = Expect::At(live.revision());
    // A write of the status may also change labels and annotations, which State stores separately.
    let next = view.kinds().update_status(live, new).map_err(refused)?;
    view.kinds().validate_rules(Some(live), &next).map_err(refused)?;
    let kept = managed_fields::after(api, ask, Some(live), new, &next);
    let next = managed_fields::with(&next, kept)?;
    let (before, after) = (live.value(), next.value());
    let mut ops = Vec::new();
    let differs = |field: &str| before["metadata"][field] != after["metadata"][field];
    if ["labels", "annotations", "managedFields"].into_iter().any(differs) {
        ops.push(Op::Put { object: next.clone(), expect, part: Part::Main });
    }
    if after.get("status") != before.get("status") {
        let expect = if ops.is_empty() { expect } else { Expect::Any };
        ops.push(Op::Put { object: next, expect, part: Part::Status });
    }
    Ok(ops)
}
