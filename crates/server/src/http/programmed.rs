//! Waits until the nodes have programmed the Services of a View, which only the leader knows.

use std::time::Duration;

use apiserver::{Failure, Peer};
use axum::{Extension, Json, Router, extract::State, routing::post};
use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};
use model::{GroupKind, Object, Revision};
use state::View;
use tokio::time::timeout;

use super::{forward::check, leader_client::exchange};
use crate::{Store, leader_tasks::dispatch::Dispatch};

const PATH: &str = "/mainstay/v1/programmed";

/// A node programs its rules in well under a second. One that is broken must not fail a wait.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The route on which followers wait.
pub(crate) fn router(agents: Dispatch) -> Router {
    Router::new().route(PATH, post(serve)).with_state(agents)
}

async fn serve(
    State(agents): State<Dispatch>,
    peer: Option<Extension<Peer>>,
    Json(revision): Json<Revision>,
) -> Result<Json<()>, Failure> {
    check(peer.as_ref())?;
    on_leader(&agents, revision).await;
    Ok(Json(()))
}

async fn on_leader(agents: &Dispatch, revision: Revision) {
    let mut reports = agents.reports();
    let _late = timeout(WAIT_MAX, reports.wait_for(|agents| agents.programmed() >= revision))
        .await
        .is_err();
}

/// Returns once the connected nodes have the Services and endpoints of `view` in their rules, or
/// after a few seconds.
pub(crate) async fn wait(store: &Store, agents: &Dispatch, view: &View) {
    let kinds = [GroupKind::of::<Service>(), GroupKind::of::<EndpointSlice>()];
    let newest = kinds.iter().flat_map(|kind| view.of_kind(kind, None)).map(Object::revision).max();
    let (revision, leader) = (newest.unwrap_or_default(), store.roles().borrow().leader.clone());
    if store.is_leader() {
        on_leader(agents, revision).await;
    } else if let (Some(leader), Ok(body)) = (leader, serde_json::to_vec(&revision))
        && let Err(error) =
            exchange::<()>(store.tls(), &leader.address, PATH, body, 2 * WAIT_MAX).await
    {
        tracing::debug!(event = "rules of the nodes not awaited", %error);
    }
}
