//! Parses a request for a resource, and calls the handler of its verb.

use std::sync::Arc;

use axum::{
    body::{Body, to_bytes},
    extract::Request,
    http::{Method, request::Parts},
    response::{IntoResponse, Response},
};
use kinds::KindInfo;
use smol_str::SmolStr;
use state::View;

use super::{
    ParsedRequest, answer::Opener, component, delete, list, preview, read, sub, too_large, warning,
    watch, write,
};
use crate::{
    Api, BODY_BYTES_MAX, Failure, RequestInfo, ResourceInfo, User, audit::Record,
    caller::unauthorized, discovery, query::Query, request::decoded, streams,
};

/// Whether a request is for a resource that [`serve`] handles.
pub(crate) fn is_stored(info: &RequestInfo) -> bool {
    let resource = info.resource.as_ref().filter(|_| info.path.starts_with("/api"));
    resource.is_some_and(ResourceInfo::is_stored)
}

/// Handles a request for a resource.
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
    let opener = Opener(api.backend.clone());
    let draft = preview::is_requested(verb, &query)?.then(Default::default);
    let ask = ParsedRequest {
        user,
        verb,
        resource,
        info,
        api_version,
        query,
        headers,
        body,
        opener,
        draft,
    };
    if !ask.takes_any() {
        api.backend.barrier().await.map_err(|failure| ask.unconfirmed(failure))?;
    }
    let answer =
        dispatch(api, &ask).await.map(|response| preview::respond(&api.view(), &ask, response));
    let Some(warning) = ask.info.deprecation(&ask.api_version) else { return answer };
    let mut response = answer.unwrap_or_else(IntoResponse::into_response);
    warning::add_warning(&mut response, warning);
    Ok(response)
}

/// Dispatches a parsed request by verb.
async fn dispatch(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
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
