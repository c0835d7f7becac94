//! Fairness: one user's requests do not block another's.
//!
//! In: a request and its [`User`]. Out: the response, or 429 with `Retry-After`. This layer comes
//! after [`authn`](super::authn), because the user determines the [`Lane`]. Each lane has its own
//! seats, which its users get round-robin ([`seats`]); a request without a seat waits briefly.
//! Watches and streams take no seats: they have their own limits and keep their slot until they
//! end. Git webhooks and sign-ins need no user and have their own [`budget`], and a tenant's
//! previews have a [`time_budget`]. Not here: authorization.

mod budget;
mod lanes;
mod seats;
#[cfg(test)]
mod tests;
pub(crate) mod time_budget;

use std::{
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::{
    extract::Request,
    http::{HeaderName, HeaderValue, header::UPGRADE},
    response::{IntoResponse, Response},
};
use tokio::sync::oneshot;

pub(super) use lanes::{Class, is_health};

use model::Timestamp;
use report::Sample;

use self::{
    budget::Budgets,
    lanes::Lane,
    seats::{Bounds, Seats},
};
use super::{
    Api, Failure, RequestInfo, STREAMS_MAX, User,
    gate::{StreamGuards, until_over},
};

/// Seconds that a request waits for a seat: a quarter of the request timeout, as in Kubernetes. A
/// client that gets 429 before its own timeout can react.
const WAIT_SECONDS_MAX: u64 = 15;

/// Maximum number of concurrent watches, equal to the connection limit. An idle watch needs a few
/// KiB.
const WATCHES_MAX: usize = 8192;

/// Kubernetes' message, which clients know.
const TOO_MANY: &str = "Too many requests, please try again later.";

/// Headers that name the rule and the lane of a request. Kubernetes sends ids here, mainstay the
/// name of the lane.
const SCHEMA: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const LEVEL: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// The shares of all lanes.
pub(super) struct Shares {
    lanes: [(Lane, Arc<Line>); 6],
    watches: Arc<Line>,
    streams: Arc<Line>,
    hooks: Mutex<Budgets>,
    logins: Mutex<Budgets>,
    pub(crate) previews: Mutex<time_budget::Accounts>,
    wait: Duration,
}

/// The seats of a lane, and the queue for them.
struct Line {
    seats: Mutex<Seats<oneshot::Sender<Seat>>>,
    dispatched: AtomicU64,
    full: AtomicU64,
    late: AtomicU64,
}

/// A taken seat; when it is dropped, the next waiting request gets it.
struct Seat {
    line: Option<Arc<Line>>,
    user: String,
}

impl Shares {
    pub(super) fn new() -> Self {
        Self::with(Duration::from_secs(WAIT_SECONDS_MAX), Lane::bounds)
    }

    fn with(wait: Duration, bounds: impl Fn(Lane) -> Bounds) -> Self {
        let long = |seats| Line::new(Bounds { seats, seats_user: seats * 3 / 4, waiting: 0 });
        Self {
            lanes: Lane::ALL.map(|lane| (lane, Line::new(bounds(lane)))),
            watches: long(WATCHES_MAX),
            streams: long(STREAMS_MAX),
            hooks: Mutex::default(),
            logins: Mutex::default(),
            previews: Mutex::default(),
            wait,
        }
    }

    /// A seat for one request, immediately or after a wait; 429 if the wait is too long.
    async fn seat(&self, lane: Lane, user: &str) -> Result<Seat, Failure> {
        let line = &self.lanes.iter().find(|(of, _)| *of == lane).unwrap_or(&self.lanes[5]).1;
        let Some(called) = line.enter(user)? else { return Ok(line.seat(user)) };
        match tokio::time::timeout(self.wait, called).await {
            Ok(Ok(seat)) => Ok(line.counted(seat)),
            // The request was dropped in favor of a user with a shorter queue.
            Ok(Err(_)) => Err(line.refuse(&line.full)),
            Err(_) => Err(line.refuse(&line.late)),
        }
    }

    /// Accepts a hook whose signature is not yet checked; 429 when its address, or all addresses
    /// together, sent too many.
    pub(super) fn hook(&self, from: Option<IpAddr>, now: Timestamp) -> Result<(), Failure> {
        let mut budgets = self.hooks.lock().unwrap_or_else(PoisonError::into_inner);
        budgets.take(from, now).map_err(|seconds| Failure::too_many_for(seconds, TOO_MANY))
    }

    /// As [`hook`](Self::hook), for a request that is relayed to an identity provider.
    pub(super) fn login(&self, from: Option<IpAddr>, now: Timestamp) -> Result<(), Failure> {
        let mut budgets = self.logins.lock().unwrap_or_else(PoisonError::into_inner);
        budgets.take(from, now).map_err(|seconds| Failure::too_many_for(seconds, TOO_MANY))
    }

    /// A slot for a watch or a stream.
    fn open(&self, class: Class, user: &str) -> Result<Seat, Failure> {
        let line = if class == Class::Watch { &self.watches } else { &self.streams };
        match line.seats().sit(user) {
            true => Ok(line.seat(user)),
            false => Err(line.refuse(&line.full)),
        }
    }

    /// Metrics of the lanes.
    pub(super) fn samples(&self) -> Vec<Sample> {
        let of = |(lane, line): &(Lane, Arc<Line>)| line.samples(lane.name());
        let mut samples: Vec<Sample> = self.lanes.iter().flat_map(of).collect();
        for (class, line) in [("watch", &self.watches), ("stream", &self.streams)] {
            let open = line.seats().seated() as f64;
            samples.push(Sample::new("mainstay_api_long_requests", &[class], open));
        }
        samples
    }
}

impl Line {
    fn new(bounds: Bounds) -> Arc<Self> {
        Arc::new(Self {
            seats: Mutex::new(Seats::new(bounds)),
            dispatched: AtomicU64::new(0),
            full: AtomicU64::new(0),
            late: AtomicU64::new(0),
        })
    }

    fn seats(&self) -> MutexGuard<'_, Seats<oneshot::Sender<Seat>>> {
        // No code panics while it holds this lock and leaves the seats half changed.
        self.seats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` when a seat was free; else the channel on which the seat will come.
    fn enter(&self, user: &str) -> Result<Option<oneshot::Receiver<Seat>>, Failure> {
        let mut seats = self.seats();
        if seats.sit(user) {
            return Ok(None);
        }
        seats.prune(oneshot::Sender::is_closed);
        let (ticket, called) = oneshot::channel();
        match seats.wait(user, ticket) {
            Ok(_turned_away) => Ok(Some(called)),
            Err(_) => Err(self.refuse(&self.full)),
        }
    }

    fn seat(self: &Arc<Self>, user: &str) -> Seat {
        self.counted(Seat { line: Some(self.clone()), user: user.to_owned() })
    }

    fn counted(&self, seat: Seat) -> Seat {
        self.dispatched.fetch_add(1, Ordering::Relaxed);
        seat
    }

    fn refuse(&self, counter: &AtomicU64) -> Failure {
        counter.fetch_add(1, Ordering::Relaxed);
        Failure::too_many(TOO_MANY)
    }

    /// Passes a seat on to the next waiting request.
    fn pass_on(self: &Arc<Self>, mut user: String) {
        loop {
            let next = self.seats().leave(&user);
            let Some((next, ticket)) = next else { return };
            let seat = Seat { line: Some(self.clone()), user: next };
            let Err(mut unwanted) = ticket.send(seat) else { return };
            // This loop offers the same seat to the next request, so dropping it must not pass it
            // on.
            unwanted.line = None;
            user = std::mem::take(&mut unwanted.user);
        }
    }

    fn samples(&self, name: &str) -> Vec<Sample> {
        let (seated, waiting) = {
            let mut seats = self.seats();
            seats.prune(oneshot::Sender::is_closed);
            (seats.seated(), seats.waiting())
        };
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
        let labels = &[name, name];
        let of = |what: &str| format!("apiserver_flowcontrol_{what}");
        let refused = |why, counter| {
            Sample::new(&of("rejected_requests_total"), &[name, name, why], count(counter))
        };
        vec![
            Sample::new(&of("current_executing_requests"), labels, seated as f64),
            Sample::new(&of("current_inqueue_requests"), labels, waiting as f64),
            Sample::new(&of("dispatched_requests_total"), labels, count(&self.dispatched)),
            refused("queue-full", &self.full),
            refused("time-out", &self.late),
        ]
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        if let Some(line) = self.line.take() {
            line.pass_on(std::mem::take(&mut self.user));
        }
    }
}

/// Passes a request on when it has a seat.
pub(super) async fn share<F: Future<Output = Response>>(
    api: &Api,
    info: &RequestInfo,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let nobody = User::anonymous();
    let user = request.extensions().get::<User>().unwrap_or(&nobody);
    let (lane, user) = (Lane::of(user, info), user.name.clone());
    // An extension server may switch protocols at any of its paths.
    let may_switch = info.path.starts_with("/apis/") && request.headers().contains_key(UPGRADE);
    let class = match Class::of(info) {
        Class::Short if may_switch => Class::Stream,
        class => class,
    };
    let answered = match class {
        Class::Free => Ok(next(request).await),
        Class::Short => match api.shares.seat(lane, &user).await {
            Ok(_place) => Ok(next(request).await),
            Err(full) => Err(full),
        },
        class => match api.shares.open(class, &user) {
            Ok(seat) => Ok(long(seat, request, next).await),
            Err(full) => Err(full),
        },
    };
    let mut response = answered.unwrap_or_else(IntoResponse::into_response);
    let name = HeaderValue::from_static(lane.name());
    response.headers_mut().insert(SCHEMA, name.clone());
    response.headers_mut().insert(LEVEL, name);
    response
}

/// Handles a request that keeps its seat until its stream ends.
async fn long<F: Future<Output = Response>>(
    seat: Seat,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let seat = Arc::new(seat);
    StreamGuards::add(&mut request, seat.clone());
    until_over(next(request).await, seat)
}
