//! The audit log: requests to this server, their users and their results.
//!
//! In: requests that passed through [`authn`](super::authn), and their responses. Out: JSON lines
//! in Kubernetes' format, in the configured file. [`mod@event`] decides what is logged, and is
//! pure; [`mod@file`] writes it. Auditing never fails a request: if the file cannot be written, the
//! lines are dropped, counted and reported. Bodies that carry credentials are never logged.

mod event;
mod file;
pub(crate) mod id;
#[cfg(test)]
mod tests;

use std::{
    panic::AssertUnwindSafe,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::{
    body::Bytes,
    extract::Request,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::FutureExt;

pub use event::{AuditAction, AuditLevel};
pub use file::{Audit, AuditSettings};

use self::event::{RequestBody, RequestFacts, ResponseDetails, Stage};
use super::{
    Api, Backend, Failure, User,
    fairness::Class,
    gate::{StreamGuards, until_over},
};

/// The details of one request so far. Dropping the record writes the request's final event if it is
/// still missing: at the end of a stream, or when the client disconnects.
pub(super) struct Record {
    audit: Audit,
    level: AuditLevel,
    backend: Arc<dyn Backend>,
    request: RequestFacts,
    sent: OnceLock<RequestBody>,
    answer: OnceLock<ResponseDetails>,
    over: AtomicBool,
}

impl Record {
    fn of(api: &Api, request: &Request) -> Option<Self> {
        let level = api.audit.level()?;
        let (audit, backend) = (api.audit.clone(), api.backend.clone());
        let request = RequestFacts::of(request, backend.now());
        let (sent, answer, over) = (OnceLock::new(), OnceLock::new(), AtomicBool::new(false));
        Some(Self { audit, level, backend, request, sent, answer, over })
    }

    /// Keeps the body of a request.
    pub(super) fn keep(&self, headers: &HeaderMap, bytes: &Bytes) {
        let media = headers.get(header::CONTENT_TYPE).and_then(|media| media.to_str().ok());
        let media = media.unwrap_or_default().to_owned();
        self.sent.get_or_init(|| RequestBody { media, bytes: bytes.clone() });
    }

    fn event(&self, stage: Stage) -> Option<serde_json::Value> {
        let (sent, answer) = (self.sent.get(), self.answer.get());
        event::event(&self.request, sent, answer, self.level, stage, self.backend.now())
    }

    async fn write(&self, stage: Stage) {
        if let Some(event) = self.event(stage) {
            self.audit.write(&event).await;
        }
    }

    async fn end(&self, stage: Stage) {
        self.over.store(true, Ordering::Relaxed);
        self.write(stage).await;
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if !self.over.load(Ordering::Relaxed)
            && let Some(event) = self.event(Stage::ResponseComplete)
        {
            self.audit.offer(&event);
        }
    }
}

/// Audits a request and its completion. A handler panic returns 500.
pub(super) async fn record<F: Future<Output = Response>>(
    api: &Api,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let Some(record) = Record::of(api, &request).map(Arc::new) else {
        return caught(request, next).await.unwrap_or_else(IntoResponse::into_response);
    };
    let long = Class::of(&record.request.info).is_long();
    if record.request.is_logged_early() {
        record.write(Stage::RequestReceived).await;
    }
    request.extensions_mut().insert(record.clone());
    StreamGuards::add(&mut request, record.clone());
    let (response, stage) = match caught(request, next).await {
        Ok(response) => (response, Stage::ResponseComplete),
        Err(panic) => (panic.into_response(), Stage::Panic),
    };
    record.answer.get_or_init(|| ResponseDetails::of(&response));
    let goes_on = [StatusCode::OK, StatusCode::SWITCHING_PROTOCOLS].contains(&response.status());
    if long && goes_on {
        record.write(Stage::ResponseStarted).await;
        until_over(response, record)
    } else {
        record.end(stage).await;
        response
    }
}

async fn caught<F: Future<Output = Response>>(
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Result<Response, Failure> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    AssertUnwindSafe(next(request)).catch_unwind().await.map_err(|_| {
        tracing::error!(event = "request panicked", %method, path = uri.path());
        Failure::internal(
            "internal error while handling the request; see the server log for details",
        )
    })
}

/// Audits and responds to a request that failed authentication. `user` is the user, if known.
pub(super) async fn refused(
    api: &Api,
    mut request: Request,
    user: Option<User>,
    failure: Failure,
) -> Response {
    if let Some(user) = user {
        request.extensions_mut().insert(user);
    }
    let response = failure.into_response();
    if let Some(record) = Record::of(api, &request) {
        record.answer.get_or_init(|| ResponseDetails::of(&response));
        record.end(Stage::ResponseComplete).await;
    }
    response
}
