//! Objects over HTTP: all paths below `/api/…` and `/apis/…` that name a resource.
//!
//! In: a request that [`authz`](super::authz) allowed, with its [`User`]. Out: Kubernetes' answer.
//! [`serve`] reads the request into an [`Ask`] and hands it to the file for its verb: [`read`]
//! (get, list), [`watch`], [`mod@write`] (create, update, patch), [`delete`], [`sub`]
//! (subresources). Reads come from a View. Writes become commands: [`propose`] writes them to the
//! log or, for a dry run, applies them to a temporary State. Never here: changing State, the
//! decisions of controllers, waiting without a deadline.
//!
//! The places where other modules connect:
//!
//! | module | place |
//! |---|---|
//! | authorization | [`authorize`](super::authz::authorize), a layer before this |
//! | admission | [`mod@write`]: on the value before it is decoded, on the object after it is validated |
//! | request bodies | [`body::decode`]: bytes and media type to a JSON value |
//! | patches | [`patching`]: applies a patch to a live value |
//! | field ownership | [`managed_fields`]: managedFields, before an object is stored |
//! | tables | [`kinds::table`]: columns and cells of a kind |
//! | streams | [`streams::serve`], before a body is read |
//! | tokens | [`token::create`]; [`tokens`](super::tokens) decides the content of a token |
//! | right and path of a write | [`write_path::judge`], pure |
//! | writes that become commits | [`commit`]: the change that the repository needs |
//! | versions of custom kinds | [`conversion`]: objects at the requested version |
//!
//! Lists and watches send the bytes that State keeps, without parsing them. So each item of a list
//! carries its `kind` and `apiVersion`, which Kubernetes leaves out. Clients accept both forms:
//! they fill in absent fields from the list.

mod answer;
mod approval;
pub(crate) mod body;
mod budget;
mod commit;
mod component;
mod conversion;
mod delete;
mod error_paths;
mod fields;
mod list;
mod managed_fields;
mod options;
mod patching;
mod propose;
mod read;
mod refusal;
mod running;
mod sub;
mod table;
mod token;
mod warning;
mod watch;
mod write;
mod write_path;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::{
    body::{Body, Bytes, to_bytes},
    extract::Request,
    http::{HeaderMap, Method, StatusCode, request::Parts},
    response::{IntoResponse, Response},
};
use kinds::KindInfo;
use model::{Key, Object};
use serde_json::Value;
use smol_str::SmolStr;
use state::View;

pub use commit::{Draft, NO_KEY, WriteRequest};
pub(crate) use watch::Lines;
pub use write_path::Writes;

use super::{
    Api, BODY_BYTES_MAX, Failure, RequestInfo, ResourceInfo, User, audit::Record,
    caller::unauthorized, discovery, query::Query, request::decoded, streams,
};

/// A request for a resource, with its parts read.
pub(crate) struct Ask {
    pub(crate) user: User,
    pub(crate) verb: &'static str,
    pub(crate) resource: ResourceInfo,
    pub(crate) info: Arc<KindInfo>,
    /// The version on the path (`apps/v1`), which may differ from the stored version.
    pub(crate) api_version: SmolStr,
    pub(crate) query: Query,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    opener: answer::Opener,
}

impl Ask {
    /// The requested object.
    pub(crate) fn key(&self) -> Key {
        Key::new(self.info.group_kind(), self.namespace().unwrap_or_default(), &self.resource.name)
    }

    /// The namespace of the path; `None` for cluster-scoped kinds and lists over all namespaces.
    pub(crate) fn namespace(&self) -> Option<&str> {
        let namespace = self.resource.namespace.as_str();
        (self.info.namespaced && !namespace.is_empty()).then_some(namespace)
    }

    /// An object at the requested version.
    fn shown(&self, object: &Object) -> Value {
        self.info.served_at(&self.api_version, object.value())
    }

    /// Whether the client accepts any state that this server has, however old.
    fn takes_any(&self) -> bool {
        self.query.get("resourceVersion") == Some("0")
    }

    /// The answer when this server cannot confirm that its state is the newest. After any error but
    /// 429, client-go does not resume a watch: it lists again, and skips the changes in between.
    fn unconfirmed(&self, failure: Failure) -> Failure {
        let has_version = self.query.get("resourceVersion").is_some_and(|v| !v.is_empty());
        if self.verb == "watch" && has_version {
            Failure::too_many(failure.message)
        } else {
            failure
        }
    }
}

/// Whether a request is for a resource that [`serve`] answers.
pub(crate) fn is_stored(info: &RequestInfo) -> bool {
    let resource = info.resource.as_ref().filter(|_| info.path.starts_with("/api"));
    resource.is_some_and(ResourceInfo::is_stored)
}

/// Answers a request for a resource.
pub(crate) async fn serve(api: &Api, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    match answer(api, parts, body).await {
        Ok(response) => response,
        Err(failure) => failure.into_response(),
    }
}

async fn answer(api: &Api, parts: Parts, body: Body) -> Result<Response, Failure> {
    let query = Query::of(&parts.uri);
    let request = parts.extensions.get::<Arc<RequestInfo>>().cloned();
    let request = request.ok_or_else(unauthorized)?;
    let Some(mut resource) = request.resource.clone() else { return Ok(discovery::no_page()) };
    for part in [&mut resource.name, &mut resource.namespace] {
        *part = decoded(part).ok_or_else(|| Failure::bad_request("the path is not UTF-8"))?;
    }
    let user = parts.extensions.get::<User>().cloned().ok_or_else(unauthorized)?;
    if streams::is_stream(&resource) {
        return streams::serve(api, &resource, Request::from_parts(parts, body)).await;
    }
    let found = find(&api.view(), &mut resource);
    let Some((info, api_version)) = found else {
        return match discovery::has_group(&api.view(), &resource.group) {
            true => Err(Failure::no_resource()),
            false => Ok(discovery::no_page()),
        };
    };
    fits(&info, &api_version, &resource, request.verb, &parts.method)?;
    let body = to_bytes(body, BODY_BYTES_MAX).await.map_err(|_| too_large())?;
    if let Some(record) = parts.extensions.get::<Arc<Record>>() {
        record.keep(&parts.headers, &body);
    }
    let (verb, headers) = (request.verb, parts.headers);
    let opener = answer::Opener(api.backend.clone());
    let ask = Ask { user, verb, resource, info, api_version, query, headers, body, opener };
    if !ask.takes_any() {
        api.backend.barrier().await.map_err(|failure| ask.unconfirmed(failure))?;
    }
    let answer = dispatch(api, &ask).await;
    let Some(warning) = ask.info.deprecation(&ask.api_version) else { return answer };
    let mut response = answer.unwrap_or_else(IntoResponse::into_response);
    warning::add_warning(&mut response, warning);
    Ok(response)
}

/// Answers a read request, by verb.
async fn dispatch(api: &Api, ask: &Ask) -> Result<Response, Failure> {
    if ask.info.is_found_out() {
        return component::serve(api, ask).await;
    }
    match (ask.resource.subresource.as_str(), ask.verb) {
        ("", "get") => read::get(api, ask).await,
        ("", "list") => list::list(api, ask).await,
        ("", "watch") => watch::watch(api, ask).await,
        ("", "create") => write::create(api, ask).await,
        ("", "update") => write::update(api, ask).await,
        ("", "patch") => write::patch(api, ask).await,
        ("", "delete") => delete::one(api, ask).await,
        ("", "deletecollection") => delete::collection(api, ask).await,
        _ => sub::serve(api, ask).await,
    }
}

fn too_large() -> Failure {
    let text = format!("the body is larger than {BODY_BYTES_MAX} bytes");
    Failure::of(StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge", text)
}

/// The kind of a path, and the requested group and version. `POST /api/v1/namespaces/x/bindings`
/// names the pod in its body.
fn find(view: &View, resource: &mut ResourceInfo) -> Option<(Arc<KindInfo>, SmolStr)> {
    if (resource.group.as_str(), resource.resource.as_str()) == ("", "bindings") {
        resource.resource = "pods".to_owned();
        resource.subresource = "binding".to_owned();
    }
    let api_version = match resource.group.as_str() {
        "" => resource.version.clone(),
        group => format!("{group}/{}", resource.version),
    };
    let (info, _) = view.kinds().served_resource(&api_version, &resource.resource)?;
    Some((info.clone(), api_version.into()))
}

/// Checks that the path has a namespace when the kind needs one, and that the method fits the path.
fn fits(
    info: &KindInfo,
    api_version: &str,
    resource: &ResourceInfo,
    verb: &str,
    method: &Method,
) -> Result<(), Failure> {
    let known = ["GET", "POST", "PUT", "PATCH", "DELETE"].contains(&method.as_str());
    let inside = !resource.namespace.is_empty() && resource.resource != "namespaces";
    let named = !resource.name.is_empty();
    let sub = resource.subresource.as_str();
    if inside != info.namespaced && (inside || named) {
        return Err(Failure::no_resource());
    }
    let allowed: &[&str] = match sub {
        "" => info.verbs(),
        sub => info.subresource(api_version, sub).ok_or_else(Failure::no_resource)?.verbs,
    };
    let on_collection = matches!(verb, "list" | "create" | "deletecollection");
    let misplaced = sub.is_empty()
        && (named == on_collection && verb != "watch"
            || verb == "create" && info.namespaced && !inside);
    if !known || !allowed.contains(&verb) || misplaced {
        return Err(Failure::no_method());
    }
    Ok(())
}
