//! `mainstay disown`: turns what a controller has committed into runtime state.

use axum::{
    Json, Router,
    extract::{Extension, Query, State},
    routing::post,
};
use serde::{Deserialize, Serialize};

use super::{Api, Failure, Peer};

/// The ServiceAccount whose commits leave a source.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DisownRequest {
    /// The namespace of the ServiceAccount.
    pub namespace: String,
    /// The name of the ServiceAccount.
    pub account: String,
    /// The name of the source.
    pub source: String,
    /// Whether to only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of `mainstay disown`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DisownReport {
    /// The full commit ID. Omitted for a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The objects that leave Git, as a whole or with the fields that the account has set.
    pub objects: Vec<String>,
    /// The objects that stay as they are, because removing the account's commits would change them.
    pub skipped: Vec<String>,
    /// The files that are changed or deleted.
    pub files: Vec<String>,
}

pub(super) fn routes() -> Router<Api> {
    Router::new().route("/mainstay/v1/disown", post(disown))
}

async fn disown(
    State(api): State<Api>,
    Extension(peer): Extension<Peer>,
    Query(request): Query<DisownRequest>,
) -> Result<Json<DisownReport>, Failure> {
    api.backend.barrier().await?;
    api.backend.disown(request, peer).await.map(Json)
}
