//! Limits for all requests (concurrency and timeout), and response counters.

use std::{
    any::Any,
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::{
    body::Body,
    extract::Request,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use futures_util::StreamExt;
use report::Sample;

use super::{Failure, RequestInfo, fairness::Class};

/// Maximum number of concurrent requests. Each holds at most a 2 MiB body and a view, so this
/// bounds memory. [`fairness`](super::fairness) divides them among the lanes.
pub const REQUESTS_MAX: usize = 256;
/// Maximum number of concurrent requests that wait for the cluster or for a stream to start, and of
/// open streams (logs, exec, port-forward, proxies); they need little memory, but for a long time.
/// [`fairness`](super::fairness) divides these too.
pub const STREAMS_MAX: usize = 256;
/// The request timeout in seconds; waits and streams have their own limits.
pub const REQUEST_SECONDS_MAX: u64 = 60;

/// Counts in-flight and completed requests.
#[derive(Default)]
pub(super) struct Gate {
    answered: Mutex<BTreeMap<u16, u64>>,
}

impl Gate {
    fn count(&self, code: u16) {
        // A panic while counting leaves a count that is at most one too low.
        let mut answered = self.answered.lock().unwrap_or_else(PoisonError::into_inner);
        *answered.entry(code).or_default() += 1;
    }

    /// The number of completed requests, by HTTP status.
    pub(super) fn samples(&self) -> Vec<Sample> {
        let answered = self.answered.lock().unwrap_or_else(PoisonError::into_inner);
        let sample = |(code, n): (&u16, &u64)| {
            Sample::new("mainstay_api_requests_total", &[&code.to_string()], *n as f64)
        };
        answered.iter().map(sample).collect()
    }
}

/// Values that live as long as a request's stream, even after the response headers are sent: the
/// request's seat and its audit record.
#[derive(Clone, Default)]
pub(super) struct StreamGuards(Vec<Arc<dyn Any + Send + Sync>>);

impl StreamGuards {
    /// The values held for a request so far.
    pub(super) fn of(request: &Request) -> Self {
        request.extensions().get::<Self>().cloned().unwrap_or_default()
    }

    /// Holds one more value.
    pub(super) fn add(request: &mut Request, what: Arc<dyn Any + Send + Sync>) {
        let mut held = Self::of(request);
        held.0.push(what);
        request.extensions_mut().insert(held);
    }
}

/// Holds a value until the response body ends. After a protocol upgrade, the relay task holds it
/// via [`StreamGuards`].
pub(super) fn until_over(response: Response, what: Arc<dyn Any + Send + Sync>) -> Response {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return response;
    }
    response.map(|body| {
        Body::from_stream(body.into_data_stream().map(move |part| {
            let _held = &what;
            part
        }))
    })
}

/// Counts responses and enforces the request timeout. Once its response headers are sent, a stream
/// has its own limits.
pub(super) async fn counted<F: Future<Output = Response>>(
    gate: &Gate,
    info: &RequestInfo,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let response = match Class::of(info).is_long() {
        true => next(request).await,
        false => match timeout(&request) {
            Err(failure) => failure.into_response(),
            // The code is inline because a function with the future as its argument would hold the
            // future twice.
            Ok(limit) => tokio::time::timeout(limit, next(request))
                .await
                .unwrap_or_else(|_late| late(limit).into_response()),
        },
    };
    gate.count(response.status().as_u16());
    response
}

/// The time limit of a request, which the parameter `timeout` can shorten.
fn timeout(request: &Request) -> Result<Duration, Failure> {
    let (query, max) =
        (crate::query::Query::of(request.uri()), Duration::from_secs(REQUEST_SECONDS_MAX));
    let Some(text) = query.get("timeout").filter(|text| !text.is_empty()) else { return Ok(max) };
    let own = kinds::parse_duration(text).map_err(|why| {
        Failure::bad_request(format!("invalid timeout specified in the request URL - time: {why}"))
    })?;
    Ok(if own.is_positive() { own.unsigned_abs().min(max) } else { max })
}

fn late(limit: Duration) -> Failure {
    Failure::timeout(format!("request timed out after {limit:?}: the server is busy"))
}
