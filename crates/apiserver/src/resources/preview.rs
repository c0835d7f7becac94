//! `?dryRun=All&preview=true`: responds to a write with the commit that it would make.

use axum::{
    Json,
    http::header::WARNING,
    response::{IntoResponse, Response},
};
use serde_json::json;
use state::View;

use super::ParsedRequest;
use crate::{Failure, authz, query::Query};

/// Requiring `dryRun` keeps the request harmless on a server of an earlier release.
pub(super) fn is_requested(verb: &str, query: &Query) -> Result<bool, Failure> {
    let is_requested = query.flag("preview") == Some(true);
    let is_write = matches!(verb, "create" | "update" | "patch" | "delete");
    if is_requested && !(is_write && query.get("dryRun") == Some("All")) {
        return Err(Failure::bad_request(
            "preview=true requires a write of one object with dryRun=All",
        ));
    }
    Ok(is_requested)
}

/// Replaces the response of a successful dry run, if a preview was requested.
pub(super) fn respond(view: &View, request: &ParsedRequest, dry_run: Response) -> Response {
    let Some(draft) = request.draft.as_ref().filter(|_| dry_run.status().is_success()) else {
        return dry_run;
    };
    let user = &request.user;
    let commit = draft.get().map(|draft| {
        let mut commit =
            json!({ "source": draft.source, "subject": draft.subject, "file": draft.file });
        commit["author"] = json!(user.name);
        if authz::can_read_files(view, user, &draft.source) {
            commit["patch"] = json!(draft.patch);
        }
        if authz::can_plan(view, user, &draft.source) {
            commit["plan"] = json!(draft.plan);
        }
        commit
    });
    let mut response = Json(json!({ "commit": commit })).into_response();
    for warning in dry_run.headers().get_all(WARNING) {
        response.headers_mut().append(WARNING, warning.clone());
    }
    response
}
