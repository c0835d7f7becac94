//! `mainstay disown`: turns what a controller has committed into runtime state.

use axum::{
    Json, Router,
    extract::{Extension, Query, State},
    routing::post,
};

use super::{Api, DisownReport, DisownRequest, Failure, Peer};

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
