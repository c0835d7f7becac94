//! The leader's side of requests from followers: Raft log entries, writes that become commits, and
//! sync requests.
//!
//! A follower decides using its own View, which is as recent as the write requires (after a
//! barrier). Each entry carries its preconditions, so the leader only has to propose it. Only
//! servers can send these requests, and they authenticate by certificate
//! (docs/adr/0012-writes-through-any-server.md).

use std::sync::Arc;

use apiserver::{
    CommitFailure, Draft, Failure, Peer, RollbackRequest, WriteRequest, cli_routes::RollbackReport,
};
use axum::{
    Extension, Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Request, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use gitops::{SourceSync, Sources};
use model::CommitId;
use raft::{ENTRY_BYTES_MAX, ProposeError};
use state::Entry;

use crate::{
    SERVERS_GROUP, Store,
    http::leader_client::{
        COMMIT_PATH, DRAFT_PATH, PATH, ROLLBACK_PATH, SOURCE_ROLLBACK_PATH, SOURCE_SYNC_PATH,
        SYNC_PATH, SyncScope,
    },
    leader_tasks::{
        presence,
        presence::{NodePages, PAGES_PATH},
    },
    membership::{
        silence,
        silence::{REACHABILITY_PATH, Silence},
    },
    nudge::SyncTrigger,
};

/// Maximum size of a sync request in bytes.
const SYNC_BYTES_MAX: usize = 1 << 10;

/// Maximum size of a write in bytes: two versions of an object, plus JSON overhead.
const WRITE_BYTES_MAX: usize = 8 << 20;

/// The routes for entries, writes and sync requests from other servers.
pub(crate) fn router(store: Store, main_source: Arc<SourceSync>, nudge: SyncTrigger) -> Router {
    let entries = Router::new()
        .route(PATH, post(propose))
        .route(REACHABILITY_PATH, post(silence))
        .layer(DefaultBodyLimit::max(ENTRY_BYTES_MAX))
        .with_state(store);
    let writes = Router::new()
        .route(COMMIT_PATH, post(commit))
        .route(DRAFT_PATH, post(draft))
        .layer(DefaultBodyLimit::max(WRITE_BYTES_MAX))
        .with_state((main_source.clone(), nudge.sources.clone()));
    let rollbacks = Router::new()
        .route(ROLLBACK_PATH, post(rollback))
        .route(SOURCE_ROLLBACK_PATH, post(rollback))
        .route(SOURCE_SYNC_PATH, post(sync_source))
        .with_state((main_source, nudge.sources.clone()));
    let syncs = Router::new()
        .route(SYNC_PATH, post(sync))
        .layer(DefaultBodyLimit::max(SYNC_BYTES_MAX))
        .with_state(nudge);
    entries.merge(writes).merge(rollbacks).merge(syncs)
}

/// The path where other servers reach this host's kubelet endpoints.
pub(crate) fn pages(pages: NodePages) -> Router {
    let path = format!("{PAGES_PATH}/{{*page}}");
    Router::new().route(&path, get(page)).with_state(pages)
}

async fn page(
    State(pages): State<NodePages>,
    peer: Option<Extension<Peer>>,
    mut request: Request,
) -> Result<Response, Failure> {
    check(peer.as_ref())?;
    let path = request.uri().path_and_query().map_or("", |path| path.as_str());
    let below = path.strip_prefix(PAGES_PATH).unwrap_or(path);
    *request.uri_mut() = below.parse().map_err(|_| Failure::bad_request("invalid path"))?;
    presence::page(&pages, request).await
}

async fn propose(
    State(store): State<Store>,
    peer: Option<Extension<Peer>>,
    entry: Bytes,
) -> Result<Response, Failure> {
    check(peer.as_ref())?;
    // An entry of a newer release would stop this server, and every other server of its release.
    let read = Entry::read(&entry);
    read.map_err(|e| refusal(&ProposeError::Refused(format!("the forwarded entry was {e}"))))?;
    let outcomes = store.propose_entry(entry.to_vec()).await.map_err(|e| refusal(&e))?;
    Ok(Json(outcomes).into_response())
}

/// The error response for a failed entry; [`crate::http::leader_client::forward_entry`] parses it.
fn refusal(error: &ProposeError) -> Failure {
    let (code, reason) = match error {
        ProposeError::NotLeader { .. } => (StatusCode::MISDIRECTED_REQUEST, "NotLeader"),
        ProposeError::Busy => (StatusCode::TOO_MANY_REQUESTS, "TooManyRequests"),
        ProposeError::StorageFull | ProposeError::NoRoom(_) => {
            (StatusCode::INSUFFICIENT_STORAGE, "StorageFull")
        }
        ProposeError::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge"),
        ProposeError::Refused(_) => (StatusCode::UNPROCESSABLE_ENTITY, "Invalid"),
        ProposeError::Uncertain | ProposeError::Stopped(_) => {
            (StatusCode::GATEWAY_TIMEOUT, "Timeout")
        }
    };
    Failure::of(code, reason, error.to_string())
}

async fn silence(
    State(store): State<Store>,
    peer: Option<Extension<Peer>>,
) -> Result<Json<Silence>, Failure> {
    check(peer.as_ref())?;
    let none = || refusal(&ProposeError::NotLeader { leader: None });
    silence::silence(&store).map(Json).ok_or_else(none)
}

/// Denies callers that are not servers.
pub(crate) fn check(peer: Option<&Extension<Peer>>) -> Result<(), Failure> {
    let trusted = |peer: &Extension<Peer>| peer.groups.iter().any(|g| g == SERVERS_GROUP);
    match peer.is_some_and(trusted) {
        true => Ok(()),
        false => Err(Failure::forbidden("only servers of this cluster can submit proposals")),
    }
}

async fn commit(
    State((main_source, sources)): State<(Arc<SourceSync>, Arc<Sources>)>,
    peer: Option<Extension<Peer>>,
    Json(request): Json<WriteRequest>,
) -> Result<Json<Result<CommitId, CommitFailure>>, Failure> {
    check(peer.as_ref())?;
    // The task continues if the client disconnects: an unfinished commit would never be applied.
    let made = tokio::spawn(async move { sources.commit(&main_source, request).await });
    made.await.map(Json).map_err(|e| Failure::internal(e.to_string()))
}

async fn rollback(
    State((main_source, sources)): State<(Arc<SourceSync>, Arc<Sources>)>,
    peer: Option<Extension<Peer>>,
    Json(request): Json<RollbackRequest>,
) -> Result<Json<Result<RollbackReport, CommitFailure>>, Failure> {
    check(peer.as_ref())?;
    let made = tokio::spawn(async move { sources.rollback(&main_source, request).await });
    made.await.map(Json).map_err(|e| Failure::internal(e.to_string()))
}

async fn sync_source(
    State((main_source, sources)): State<(Arc<SourceSync>, Arc<Sources>)>,
    peer: Option<Extension<Peer>>,
    Json(source): Json<String>,
) -> Result<Json<Result<(), CommitFailure>>, Failure> {
    check(peer.as_ref())?;
    let task = tokio::spawn(async move { sources.sync_again(&main_source, &source).await });
    task.await.map(Json).map_err(|e| Failure::internal(e.to_string()))
}

async fn sync(
    State(nudge): State<SyncTrigger>,
    peer: Option<Extension<Peer>>,
    Json(news): Json<SyncScope>,
) -> Result<Json<()>, Failure> {
    check(peer.as_ref())?;
    // Do not forward the request again: two servers that each consider the other the leader would
    // loop forever.
    nudge.here(news);
    Ok(Json(()))
}

async fn draft(
    State((main_source, sources)): State<(Arc<SourceSync>, Arc<Sources>)>,
    peer: Option<Extension<Peer>>,
    Json(request): Json<WriteRequest>,
) -> Result<Json<Result<Draft, CommitFailure>>, Failure> {
    check(peer.as_ref())?;
    Ok(Json(sources.draft(&main_source, request).await))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::leader_client::error_of;

    /// A follower must not report "not written" for an entry that may have been written.
    #[test]
    fn leader_proposal_errors_survive_forwarding() {
        let says = |error: ProposeError| {
            let answer = refusal(&error).into_response().status();
            let arrived = error_of(answer, &error.to_string(), 7);
            std::mem::discriminant(&arrived) == std::mem::discriminant(&error)
        };
        assert!(says(ProposeError::NotLeader { leader: None }));
        assert!(says(ProposeError::Busy));
        assert!(says(ProposeError::StorageFull));
        assert!(says(ProposeError::TooLarge { bytes: 7 }));
        assert!(says(ProposeError::Refused("x".into())));
        assert!(says(ProposeError::Uncertain));
        for status in [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT] {
            assert!(matches!(error_of(status, "", 7), ProposeError::Uncertain), "{status}");
        }
    }
}
