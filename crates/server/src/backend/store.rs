//! Reads and writes the replicated state.

use apiserver::{Failure, StoreBackend};
use axum::http::StatusCode;
use futures_util::{FutureExt, future::BoxFuture};
use raft::{ProposeError, ReadError};
use state::{Command, Outcome, View};
use tokio::sync::watch;

use super::Backend;

impl StoreBackend for Backend {
    fn programmed<'a>(&'a self, view: &'a View) -> BoxFuture<'a, ()> {
        crate::http::programmed::wait(&self.store, &self.agents, view).boxed()
    }

    fn views(&self) -> watch::Receiver<View> {
        self.store.views()
    }

    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Vec<Outcome>, Failure>> {
        async move { self.store.forward(commands).await.map_err(|e| not_proposed(&e)) }.boxed()
    }

    fn barrier(&self) -> BoxFuture<'_, Result<(), Failure>> {
        async move {
            let unavailable = |e: ReadError| {
                Failure::unavailable(format!("cannot confirm the latest state: {e}"))
            };
            self.store.barrier().await.map_err(unavailable)
        }
        .boxed()
    }

    fn writes(&self) -> apiserver::Writes {
        crate::configuration::api::writes(self.settings.active().config.writes)
    }
}

/// The error for a write that did not reach the Raft log.
fn not_proposed(error: &ProposeError) -> Failure {
    match error {
        ProposeError::TooLarge { .. } => Failure::of(
            StatusCode::PAYLOAD_TOO_LARGE,
            "RequestEntityTooLarge",
            format!("the write is too large for the Raft log: {error}"),
        ),
        ProposeError::NoRoom(why) => {
            Failure::of(StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage", why.clone())
        }
        ProposeError::Busy => Failure::too_many(error.to_string()),
        ProposeError::Uncertain | ProposeError::Stopped(_) => Failure::timeout(
            "the leader changed and the write may or may not have been applied; check before retrying",
        ),
        _ => Failure::unavailable(error.to_string()),
    }
}
