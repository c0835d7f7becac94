//! Deletes one object, or all objects that match a selector.

use ::admission::deleted_nodes;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kinds::{KindInfo, Reason, SYSTEM_PRIORITY_CLASSES};
use model::{Key, Object};
use serde_json::{Value, json};
use state::{DELETED, Expect, NewEvent, Op, Part, View};

use super::{
    ParsedRequest,
    answer::{self, ListMeta, Shape},
    body, commit, conversion,
    options::{self, Filter},
    propose::{self, WriteResult},
    retry::ConflictRetries,
    warning, write_path,
};
use crate::{
    Api, Failure,
    admission::{self, Attempt},
    failure::{Details, qualified},
};

/// Namespaces that every cluster needs.
const KEPT: [&str; 3] = ["default", "kube-system", "kube-public"];

/// The rule for the objects that a deleted object owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Propagation {
    Background,
    Foreground,
    Orphan,
}

/// The options of a deletion
/// (kubernetes.io/docs/reference/kubernetes-api/common-definitions/delete-options).
#[derive(Clone, Debug, Default)]
pub(super) struct DeleteOptions {
    grace_seconds: Option<i64>,
    propagation: Option<Propagation>,
    uid: Option<String>,
    version: Option<String>,
    dry_run: bool,
}

fn not_valid(field: &str, reason: Reason, detail: String) -> Failure {
    options::not_valid("DeleteOptions", field, reason, detail)
}

impl DeleteOptions {
    /// Reads the options from the body; options that the body does not set come from the query.
    fn of(ask: &ParsedRequest) -> Result<Self, Failure> {
        let mut value = json!({});
        if !ask.body.is_empty() {
            value = body::decode(&ask.headers, &ask.body, "DeleteOptions")?;
            let kind = value["kind"].as_str().unwrap_or("DeleteOptions");
            if kind != "DeleteOptions" {
                let text = format!("no kind {kind:?} is registered for delete options");
                return Err(Failure::bad_request(text));
            }
        }
        for name in ["propagationPolicy", "gracePeriodSeconds", "orphanDependents", "dryRun"] {
            if let (Some(text), true) = (ask.query.get(name), value[name].is_null()) {
                value[name] = match name {
                    "gracePeriodSeconds" => json!(options::number(&ask.query, name)?),
                    "orphanDependents" => json!(ask.query.flag(name)),
                    "dryRun" => json!(ask.query.all(name).collect::<Vec<_>>()),
                    _ => text.into(),
                };
            }
        }
        if ask.draft.is_some() {
            value["dryRun"] = json!(["All"]);
        }
        Self::read(&value)
    }

    /// Reads the options from JSON.
    pub(super) fn read(value: &Value) -> Result<Self, Failure> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let dry_run: Vec<&str> =
            value["dryRun"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let sent = &value["gracePeriodSeconds"];
        let grace = sent.as_i64();
        if grace.is_none() && !sent.is_null() {
            return Err(Failure::bad_request(format!(
                "gracePeriodSeconds: {sent} is not an integer"
            )));
        }
        Ok(Self {
            // Kubernetes treats a negative grace period as one second.
            grace_seconds: grace.map(|seconds| if seconds < 0 { 1 } else { seconds }),
            propagation: propagation(value)?,
            uid: text(&value["preconditions"]["uid"]),
            version: text(&value["preconditions"]["resourceVersion"]),
            dry_run: options::dry_run("DeleteOptions", &dry_run)?,
        })
    }
}

impl DeleteOptions {
    /// Whether the request is a dry run, which changes nothing.
    pub(super) fn dry_run(&self) -> bool {
        self.dry_run
    }

    /// The operations that delete an object with these options, once their preconditions hold.
    pub(super) fn ops(&self, info: &KindInfo, live: &Object) -> Result<Vec<Op>, Failure> {
        preconditions(info, live, self)?;
        Ok(ops(info, live, self))
    }
}

fn propagation(value: &Value) -> Result<Option<Propagation>, Failure> {
    let field = "propagationPolicy";
    let policy = value[field].as_str().filter(|text| !text.is_empty());
    match (policy, value["orphanDependents"].as_bool()) {
        (Some(policy), Some(_)) => {
            let text = format!(
                "Invalid value: {policy:?}: orphanDependents and deletionPropagation cannot be \
                 both set"
            );
            Err(not_valid(field, Reason::Invalid, text))
        }
        (Some("Background"), _) | (None, Some(false)) => Ok(Some(Propagation::Background)),
        (Some("Foreground"), _) => Ok(Some(Propagation::Foreground)),
        (Some("Orphan"), _) | (None, Some(true)) => Ok(Some(Propagation::Orphan)),
        (None, None) => Ok(None),
        (Some(other), None) => {
            let text = format!(
                "Unsupported value: {other:?}: supported values: \"Foreground\", \"Background\", \
                 \"Orphan\", \"nil\""
            );
            Err(not_valid(field, Reason::NotSupported, text))
        }
    }
}

/// Deletes one object.
pub(super) async fn one(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    let shape = Shape::of(ask, false, api.backend.now())?;
    let options = DeleteOptions::of(ask)?;
    kept(&ask.info, &ask.resource.name)?;
    let view = api.view();
    let live = view.object(&ask.key());
    let live = live.ok_or_else(|| Failure::no_object(&ask.info, &ask.resource.name))?;
    let warnings = admit_deletion(api, ask, &view, live, &options).await?;
    let written = delete(api, ask, &view, live, &options).await?;
    let mut response = match written.gone && !ask.info.delete_gives_object() {
        true => shape.value(StatusCode::OK, &gone(&ask.info, &written.object)),
        false => {
            let object = conversion::shown(api, ask, &written.object).await?;
            shape.one(StatusCode::OK, &object)
        }
    };
    let back = comes_back(&view, live).filter(|_| live.key().is::<Pod>() && !options.dry_run);
    let back = back.map(|why| format!("the pod will be recreated: {why}"));
    let record = deleted_nodes::record(&view, live, api.backend.now());
    let is_shut_out = record.filter(|_| !options.dry_run).map(|_| {
        format!(
            "access for {} is revoked until it rejoins: its agent cannot open a session, and its certificate will \
             not be renewed",
            live.key().name
        )
    });
    for warning in warnings.iter().chain(&back).chain(&is_shut_out) {
        warning::add_warning(&mut response, warning);
    }
    if is_job(&ask.info) && options.propagation.is_none() {
        let text = "child pods are preserved by default when jobs are deleted; set \
                    propagationPolicy=Background to remove them or set \
                    propagationPolicy=Orphan to suppress this warning";
        warning::add_warning(&mut response, text);
    }
    Ok(response)
}

/// Runs admission for a deletion; returns the warnings for the client.
async fn admit_deletion(
    api: &Api,
    ask: &ParsedRequest,
    view: &View,
    live: &Object,
    options: &DeleteOptions,
) -> Result<Vec<String>, Failure> {
    let attempt = Attempt {
        user: &ask.user,
        view,
        info: &ask.info,
        api_version: &ask.api_version,
        subresource: "",
        live: Some(live),
    };
    let mut warnings = admission::validate_deletion(&attempt, options.dry_run)?;
    let more = admission::call_without_object(api, &attempt, None, options.dry_run).await?;
    warnings.extend(more);
    Ok(warnings)
}

fn is_job(info: &KindInfo) -> bool {
    info.group == "batch" && info.kind == "Job"
}

fn gone(info: &KindInfo, object: &Object) -> Value {
    let mut status = answer::success(StatusCode::OK);
    status["details"] =
        json!({ "name": object.key().name, "kind": info.plural, "uid": object.uid() });
    if !info.group.is_empty() {
        status["details"]["group"] = info.group.as_str().into();
    }
    status
}

/// Deletes every object that matches the selectors. Stops at the first object that cannot be
/// deleted, and returns that error.
pub(super) async fn collection(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    let shape = Shape::of(ask, true, api.backend.now())?;
    let filter = Filter::of(ask)?;
    let options = DeleteOptions::of(ask)?;
    let view = api.view();
    let kind = ask.info.group_kind();
    let found: Vec<&Object> = match conversion::to_select(api, ask, &view, &filter).await? {
        Some(all) => {
            let chosen = all.iter().filter(|object| filter.matches(object));
            chosen.filter_map(|object| view.object(object.key())).collect()
        }
        None => {
            view.of_kind(&kind, ask.namespace()).filter(|object| filter.matches(object)).collect()
        }
    };
    let mut deleted = Vec::new();
    for live in found {
        if let Err(failure) = admit_deletion(api, ask, &view, live, &options).await {
            return Ok(failure.into_response());
        }
        match delete(api, ask, &view, live, &options).await {
            Ok(written) => deleted.push(written.object),
            // Another client has already deleted the object.
            Err(failure) if failure.code == StatusCode::NOT_FOUND => {}
            Err(failure) => return Ok(failure.into_response()),
        }
    }
    let meta =
        ListMeta { resource_version: api.view().revision().to_string(), ..ListMeta::default() };
    let deleted = conversion::all_at(api, &ask.info, &ask.api_version, deleted).await?;
    Ok(shape.list(&meta, deleted))
}

/// Rejects deleting an object that every cluster needs.
fn kept(info: &KindInfo, name: &str) -> Result<(), Failure> {
    let system = |(class, _): &(&str, i32)| *class == name;
    match (info.group.as_str(), info.plural.as_str()) {
        ("", "namespaces") if KEPT.contains(&name) => {
            Err(Failure::refused(info, name, "this namespace may not be deleted"))
        }
        ("scheduling.k8s.io", "priorityclasses") if SYSTEM_PRIORITY_CLASSES.iter().any(system) => {
            let why = "this is a system priority class and cannot be deleted";
            Err(Failure::refused(info, name, why))
        }
        _ => Ok(()),
    }
}

/// Deletes a stored object with these options. When a controller writes the object at the same
/// time, tries again.
pub(super) async fn delete(
    api: &Api,
    ask: &ParsedRequest,
    view: &View,
    live: &Object,
    options: &DeleteOptions,
) -> Result<WriteResult, Failure> {
    let mut result = delete_once(api, ask, view, live, options).await;
    let mut retries = ConflictRetries::default();
    loop {
        match result {
            // A client that names a version wants to delete only this version.
            Err(failure) if failure.code == StatusCode::CONFLICT && options.version.is_none() => {
                retries.after(api, failure).await?
            }
            result => return result,
        }
        let view = api.view();
        let now = view.object(live.key()).filter(|now| now.uid() == live.uid());
        let now = now.ok_or_else(|| Failure::no_object(&ask.info, &live.key().name))?;
        result = delete_once(api, ask, &view, now, options).await;
    }
}

async fn delete_once(
    api: &Api,
    ask: &ParsedRequest,
    view: &View,
    live: &Object,
    options: &DeleteOptions,
) -> Result<WriteResult, Failure> {
    let (info, key) = (&*ask.info, live.key());
    kept(info, &key.name)?;
    let user = &ask.user.name;
    let change = write_path::Change {
        info,
        key,
        subresource: "",
        live: Some(live),
        wanted: None,
        user,
        is_controller: false,
    };
    let path = write_path::judge(view, api.backend.writes(), &change)?;
    let mut ops = options.ops(info, live)?;
    // The deletion comes last, because the response shows the last change.
    ops.splice(..0, behind_git(view, ask, live));
    ops.splice(..0, deleted_nodes::record(view, live, api.backend.now()));
    if path == write_path::WritePath::Git {
        commit::preview(api, ask, key, || [Some(live.value()), None]).await?;
    }
    if path == write_path::WritePath::Log || options.dry_run {
        return propose::write(api, info, key, ops, options.dry_run).await;
    }
    // The finalizer for the owned objects is first written to the live object, so that it is there
    // when the commit deletes the object.
    let marked = finalizer(info, options).and_then(|finalizer| with_finalizer(live, finalizer));
    let Some(marked) = marked else { return commit::delete(api, ask, live).await };
    commit::with_notes(api, ask, key, Some(live), &marked).await?;
    let deleted = commit::delete(api, ask, live).await;
    if deleted.is_err() {
        commit::with_notes(api, ask, key, Some(&marked), live).await?;
    }
    deleted
}

/// The warning that an object will be recreated because it is still in Git, with its file location.
fn comes_back(view: &View, live: &Object) -> Option<String> {
    let (key, origin) = (live.key(), view.origin(live.key())?);
    let namespace = view.object(&Key::of::<Namespace>("", &key.namespace));
    let ends = live.is_terminating() || namespace.is_some_and(Object::is_terminating);
    (!ends).then(|| {
        format!("it is defined at {}; remove it there to delete it permanently", origin.location())
    })
}

/// An event naming the user who deleted an object that is still in Git: the object will be
/// recreated, and the event shows who deleted it.
pub(super) fn behind_git(view: &View, ask: &ParsedRequest, live: &Object) -> Option<Op> {
    let (key, message) = (live.key(), comes_back(view, live)?);
    Some(Op::Event(NewEvent {
        regarding: key.clone(),
        uid: live.uid().to_owned(),
        warning: true,
        reason: DELETED.to_owned(),
        message,
        source: ask.user.name.clone(),
    }))
}

fn preconditions(info: &KindInfo, live: &Object, options: &DeleteOptions) -> Result<(), Failure> {
    let differs = |what: &str, wanted: &str, found: &str, end: &str| {
        let why = format!(
            "the {what} in the precondition ({wanted}) does not match the {what} in record \
             ({found}). The object might have been {end}"
        );
        let text = format!(
            "Operation cannot be fulfilled on {} {:?}: {why}",
            qualified(&info.kind, &info.group),
            live.key().name
        );
        let kind = info.kind.to_string();
        let details = Details { kind, ..Details::of(info, &live.key().name) };
        Err(Failure::conflict(text).with(details))
    };
    if let Some(uid) = options.uid.as_deref().filter(|uid| *uid != live.uid()) {
        return differs("UID", uid, live.uid(), "deleted and then recreated");
    }
    let found = live.revision().to_string();
    match options.version.as_deref().filter(|version| *version != found) {
        Some(version) => differs("ResourceVersion", version, &found, "modified"),
        None => Ok(()),
    }
}

/// The finalizer that delays the deletion until the owned objects are handled.
fn finalizer(info: &KindInfo, options: &DeleteOptions) -> Option<&'static str> {
    let is_replication_controller = info.group.is_empty() && info.kind == "ReplicationController";
    let usual = if is_job(info) || is_replication_controller {
        Propagation::Orphan
    } else {
        Propagation::Background
    };
    match options.propagation.unwrap_or(usual) {
        Propagation::Background => None,
        Propagation::Foreground => Some("foregroundDeletion"),
        Propagation::Orphan => Some("orphan"),
    }
}

/// The operations that add the finalizer for the owned objects, and delete the object.
fn ops(info: &KindInfo, live: &Object, options: &DeleteOptions) -> Vec<Op> {
    let put = finalizer(info, options).filter(|_| !live.is_terminating());
    let put = put.and_then(|finalizer| with_finalizer(live, finalizer));
    let put = put.map(|object| {
        let expect = Expect::At(live.revision());
        Op::Put { object, expect, part: Part::Main }
    });
    // A specified version must still be current when the Raft log applies the deletion: a put of
    // the same object changes nothing, and fails if there is a newer version.
    let still = options.version.is_some() && put.is_none();
    let still = still.then(|| Op::Put {
        object: live.clone(),
        expect: Expect::At(live.revision()),
        part: Part::Main,
    });
    let delete = Op::Delete {
        key: live.key().clone(),
        uid: live.uid().to_owned(),
        grace_seconds: grace(live, options),
    };
    put.into_iter().chain(still).chain([delete]).collect()
}

fn with_finalizer(live: &Object, finalizer: &str) -> Option<Object> {
    let mut value = live.value();
    let finalizers = &mut value["metadata"]["finalizers"];
    match finalizers.as_array_mut() {
        Some(list) if list.iter().any(|found| found == finalizer) => return None,
        Some(list) => list.push(finalizer.into()),
        None => *finalizers = json!([finalizer]),
    }
    Object::from_value(&value).ok()
}

/// A pod's grace period in seconds: 0 if the pod has already terminated.
fn grace(live: &Object, options: &DeleteOptions) -> Option<i64> {
    let status = live.view::<Pod>().and_then(|pod| pod.status.as_ref());
    let phase = status.and_then(|status| status.phase.as_deref());
    match phase {
        Some("Succeeded" | "Failed") => Some(0),
        _ => options.grace_seconds,
    }
}
