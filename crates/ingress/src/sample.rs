//! Follows a request to the end of its response, for the analysis of a release.

use std::sync::Arc;

use hyper::{
    HeaderMap, Response, StatusCode,
    header::{CONTENT_TYPE, HeaderValue},
};
use ingress_core::{RequestOutcome, Route};
use tokio::time::Instant;

use super::counts::Counts;

/// A request to one version. Its outcome is recorded when it is dropped.
pub(super) struct RequestSample {
    counts: Arc<Counts>,
    route: Arc<Route>,
    began: Instant,
    /// Whether its latency is counted.
    is_counted: bool,
    /// Whether another protocol takes over, whose end the proxy cannot judge.
    is_upgraded: bool,
    /// The outcome if the response ends now.
    outcome: RequestOutcome,
    /// Whether the status is still to come, in the trailers.
    awaits_grpc_status: bool,
}

impl RequestSample {
    pub(super) fn start(counts: Arc<Counts>, route: Arc<Route>, began: Instant) -> Self {
        counts.update_version(&route, |traffic| traffic.in_flight += 1);
        let outcome = RequestOutcome::Canceled;
        Self {
            counts,
            route,
            began,
            is_counted: false,
            is_upgraded: false,
            outcome,
            awaits_grpc_status: false,
        }
    }

    /// Counts the request, and keeps the sample if the outcome depends on the body.
    pub(super) fn on_headers<B>(mut self, response: &Response<B>) -> Option<Self> {
        let outcome = match response.status().as_u16() {
            500.. => Some(RequestOutcome::Failed),
            400.. => Some(RequestOutcome::Rejected),
            301..=303 | 307 | 308 => Some(RequestOutcome::Redirected),
            _ => grpc_outcome(response.headers()),
        };
        if let Some(outcome) = outcome {
            self.outcome = outcome;
            return None;
        }
        self.is_counted = true;
        self.is_upgraded = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        self.counts.update_version(&self.route, |traffic| traffic.count(self.began.elapsed()));
        self.awaits_grpc_status = response.headers().get(CONTENT_TYPE).is_some_and(is_grpc);
        Some(self)
    }

    /// The whole body was passed on.
    pub(super) fn on_end(mut self, trailers: Option<&HeaderMap>) {
        self.outcome = match trailers.and_then(grpc_outcome) {
            Some(outcome) => outcome,
            None if self.awaits_grpc_status => RequestOutcome::Failed,
            None => RequestOutcome::Succeeded,
        };
    }

    /// The body broke off, or timed out.
    pub(super) fn on_error(mut self) {
        self.outcome = RequestOutcome::Failed;
    }
}

impl Drop for RequestSample {
    fn drop(&mut self) {
        self.counts.update_version(&self.route, |traffic| {
            let took = self.began.elapsed();
            if !self.is_counted {
                traffic.count(took);
            }
            if self.outcome == RequestOutcome::Succeeded && !self.is_upgraded {
                traffic.duration.count(took);
            }
            traffic.record(self.outcome);
            traffic.in_flight = traffic.in_flight.saturating_sub(1);
        });
    }
}

/// gRPC-Web has its status in the body, which the proxy does not parse.
fn is_grpc(content_type: &HeaderValue) -> bool {
    let rest = content_type.as_bytes().strip_prefix(b"application/grpc");
    rest.is_some_and(|rest| !rest.starts_with(b"-web"))
}

/// Classifies a gRPC status like the HTTP status that it corresponds to.
fn grpc_outcome(headers: &HeaderMap) -> Option<RequestOutcome> {
    Some(match headers.get("grpc-status")?.as_bytes() {
        b"0" => RequestOutcome::Succeeded,
        b"2" | b"4" | b"12" | b"13" | b"14" | b"15" => RequestOutcome::Failed,
        _ => RequestOutcome::Rejected,
    })
}
