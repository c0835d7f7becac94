//! The limits of all requests: how many run at once, how long an answer may take, and the count of
//! answers.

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

/// Most requests that are answered at once. Each request holds at most a body of 2 MiB and a view,
/// so this bounds memory. [`fairness`](super::fairness) divides them among the lanes.
pub const REQUESTS_MAX: usize = 256;
/// Most requests at once that wait for the cluster or for the start of a stream, and most open
/// streams (logs, exec, port-forward, proxies); they need little memory, but for a long time.
/// [`fairness`](super::fairness) divides them too.
pub const STREAMS_MAX: usize = 256;
/// Seconds that an answer may take before the client gets a timeout; waits and streams have limits
/// of their own.
pub const REQUEST_SECONDS_MAX: u64 = 60;

/// Counts running and answered requests.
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

    /// The number of answered requests, by HTTP status.
    pub(super) fn samples(&self) -> Vec<Sample> {
        let answered = self.answered.lock().unwrap_or_else(PoisonError::into_inner);
        let sample = |(code, n): (&u16, &u64)| {
            Sample::new("mainstay_api_requests_total", &[&code.to_string()], *n as f64)
        };
        answered.iter().map(sample).collect()
    }
}

/// Values that live as long as a request's stream, even after the head of the answer: the request's
/// seat and its audit record.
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

/// Holds a value until the body of an answer ends. After a switch of protocols, the task that
/// carries the bytes holds it, by [`StreamGuards`].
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

/// Counts answers, and ends those that take too long. A stream has limits of its own from the head
/// of its answer on.
pub(super) async fn counted<F: Future<Output = Response>>(
    gate: &Gate,
    info: &RequestInfo,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let response = match Class::of(info).is_long() {
        true => next(request).await,
        false => {
            let limit = Duration::from_secs(REQUEST_SECONDS_MAX);
            // The code is inline because a function with the future as its argument would hold the
            // future twice.
            let answer = tokio::time::timeout(limit, next(request)).await;
            answer.unwrap_or_else(|_late| late().into_response())
        }
    };
    gate.count(response.status().as_u16());
    response
}

fn late() -> Failure {
    Failure::timeout(format!("no answer within {REQUEST_SECONDS_MAX}s: the server is busy"))
}
