//! `mainstay freeze` and `thaw`: creates a commit that starts or ends a freeze, on behalf of the
//! requesting user.

use axum::{
    Json, Router,
    body::Bytes,
    extract::{Extension, State},
    routing::post,
};
use kinds::{Freeze, FreezeSpec};
use model::Key;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Api, CommitFailure, Failure, Peer, WriteRequest};

/// Maximum duration of a requested freeze: one year. A longer one needs a manifest.
const SECONDS_MAX: u64 = 366 * 24 * 3600;

/// A request to start or end a freeze.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FreezeRequest {
    /// The name of the Freeze.
    pub name: String,
    /// The duration from now, in seconds. If omitted, the freeze is ended.
    pub seconds: Option<u64>,
    /// The reason for the freeze.
    #[serde(default)]
    pub reason: String,
    /// Directories or files that the freeze protects.
    #[serde(default)]
    pub paths: Vec<String>,
    /// Namespaces that the freeze protects.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// The sources whose commits are blocked; all sources if empty.
    #[serde(default)]
    pub sources: Vec<String>,
}

/// The commit that starts or ends the freeze.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FreezeReport {
    /// The name of the Freeze.
    pub freeze: String,
    /// The full commit ID.
    pub commit: String,
    /// When the freeze expires (RFC 3339). Omitted if the request ended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

pub(super) fn routes() -> Router<Api> {
    Router::new().route("/mainstay/v1/freeze", post(freeze))
}

async fn freeze(
    State(api): State<Api>,
    Extension(peer): Extension<Peer>,
    body: Bytes,
) -> Result<Json<FreezeReport>, Failure> {
    let wrong = |e: serde_json::Error| Failure::bad_request(format!("invalid request: {e}"));
    let request: FreezeRequest = serde_json::from_slice(&body).map_err(wrong)?;
    let too_long = request.seconds.is_some_and(|seconds| seconds == 0 || seconds > SECONDS_MAX);
    if too_long {
        return Err(Failure::bad_request(
            "the freeze duration must be between one second and one year",
        ));
    }
    let until = request.seconds.map(|seconds| {
        let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
        api.backend.now().plus_seconds(seconds).to_string()
    });
    let write = write_request(&api, &request, until.clone(), &peer.user);
    let commit = api.backend.commit(write).await.map_err(|why| failure(&request.name, why))?;
    let (freeze, commit) = (request.name, commit.to_string());
    Ok(Json(FreezeReport { freeze, commit, until }))
}

fn write_request(
    api: &Api,
    request: &FreezeRequest,
    until: Option<String>,
    user: &str,
) -> WriteRequest {
    let key = Key::of::<Freeze>("", &request.name);
    let stored = api.view().object(&key).and_then(|object| object.view::<Freeze>().cloned());
    let spec = until.map(|until| FreezeSpec {
        until,
        reason: request.reason.clone(),
        paths: request.paths.clone(),
        namespaces: request.namespaces.clone(),
        sources: request.sources.clone(),
    });
    let verb = if spec.is_some() { "freeze" } else { "thaw" };
    let before = stored.map(|freeze| written(&request.name, &freeze.spec));
    WriteRequest {
        before: before.or_else(|| spec.is_none().then(|| json!({}))),
        after: spec.map(|spec| written(&request.name, &spec)),
        key,
        author: user.to_owned(),
        via: format!("mainstay {verb}"),
        adopt: false,
    }
}

fn written(name: &str, spec: &FreezeSpec) -> Value {
    let (api_version, kind) = (kinds::API_VERSION, "Freeze");
    json!({ "apiVersion": api_version, "kind": kind, "metadata": { "name": name }, "spec": spec })
}

fn failure(name: &str, why: CommitFailure) -> Failure {
    match why {
        CommitFailure::Conflict { other, .. } => {
            Failure::conflict(format!("{other} modified freeze {name} concurrently; try again"))
        }
        CommitFailure::Gone => Failure::not_found(format!("freeze {name} not found in Git")),
        CommitFailure::Exists => Failure::conflict(format!("freeze {name} already exists")),
        CommitFailure::Refused(problems) => {
            Failure::invalid("the freeze cannot be committed", problems)
        }
        CommitFailure::Forbidden(text) | CommitFailure::OverQuota(text) => Failure::forbidden(text),
        CommitFailure::Unavailable(text) => Failure::unavailable(text),
    }
}
