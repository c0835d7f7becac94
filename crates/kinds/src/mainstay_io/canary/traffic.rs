//! How a Service's traffic is divided between two versions, and what each version did with it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One of the two versions in a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Version {
    /// The version that ran before.
    Stable,
    /// The new version.
    Canary,
}

impl Version {
    /// `stable` or `canary`.
    pub fn as_str(self) -> &'static str {
        if self == Self::Stable { "stable" } else { "canary" }
    }
}

/// The annotation of the EndpointSlices of a Service that has ready pods of both versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Split {
    /// The name of the release's record.
    pub release: String,
    /// The percentage of traffic for the canary.
    pub weight: u8,
    /// The names of the canary's pods.
    pub pods: BTreeSet<String>,
    /// The value of the header or cookie with which testers select the canary.
    pub tester_value: String,
    /// Increases after a node was lost, so that requests from before then are counted apart.
    #[serde(skip_serializing_if = "is_zero")]
    pub epoch: u64,
}

impl Split {
    /// The name of the annotation.
    pub const NAME: &'static str = "mainstay.io/traffic-split";

    /// The split of a slice.
    pub fn of(slice: &EndpointSlice) -> Option<Self> {
        let text = slice.metadata.annotations.as_ref()?.get(Self::NAME)?;
        serde_json::from_str(text).ok().filter(|split: &Self| split.weight < 100)
    }

    /// Whether an endpoint belongs to the canary.
    pub fn contains(&self, endpoint: &Endpoint) -> bool {
        endpoint.target_ref.iter().flat_map(|pod| &pod.name).any(|name| self.pods.contains(name))
    }

    /// The key in a [`TrafficReport`]. Each weight is counted apart: an outage of both versions
    /// during one step would otherwise weigh more on one of them.
    pub fn counter(&self, namespace: &str, service: &str) -> String {
        let Self { release, weight, epoch, .. } = self;
        match epoch {
            0 => format!("{release}/{weight}/{namespace}/{service}"),
            _ => format!("{release}/{weight}/{namespace}/{service}/{epoch}"),
        }
    }
}

/// A node's counts by [`Split::counter`], indexed by [`Version`].
pub type TrafficReport = BTreeMap<String, [Traffic; 2]>;

/// The number of latency buckets; the last one starts at 33 seconds.
const BUCKETS: usize = 32;

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    /// The client has the whole response, and its status is good.
    Succeeded,
    /// The status is a server error, or the response broke off or timed out.
    Failed,
    /// The status is a client error.
    Rejected,
    /// The status sends the client elsewhere.
    Redirected,
    /// The client left before it had the whole response.
    Canceled,
}

/// The requests that one version has served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Those that failed.
    pub errors: u64,
    /// Those that got a client error.
    #[serde(default)]
    pub rejected: u64,
    /// Those whose client left.
    #[serde(default)]
    pub canceled: u64,
    /// Those that have no outcome yet. Unlike the other numbers, this one also decreases.
    #[serde(default)]
    pub in_flight: u64,
    /// Those that were redirected.
    #[serde(default)]
    pub redirected: u64,
    /// All of them, by the time until the response began.
    pub latency: LatencyHistogram,
    /// Those that succeeded, by the time until the response ended.
    #[serde(default)]
    pub duration: LatencyHistogram,
}

impl Traffic {
    /// Counts a request whose response has begun, or that has ended without one.
    pub fn count(&mut self, took: Duration) {
        self.latency.count(took);
    }

    /// Records the outcome of a request that is counted.
    pub fn record(&mut self, outcome: RequestOutcome) {
        match outcome {
            RequestOutcome::Succeeded => {}
            RequestOutcome::Failed => self.errors += 1,
            RequestOutcome::Rejected => self.rejected += 1,
            RequestOutcome::Redirected => self.redirected += 1,
            RequestOutcome::Canceled => self.canceled += 1,
        }
    }

    /// The increase since an earlier reading; `None` if the counting has started again.
    pub fn increase_since(&self, earlier: &Self) -> Option<Self> {
        let mut increase = self.clone();
        for (count, before) in increase.counters().zip(earlier.clone().counters()) {
            *count = count.checked_sub(*before)?;
        }
        Some(increase)
    }

    /// Adds other counts.
    pub fn add(&mut self, other: &Self) {
        self.in_flight = self.in_flight.saturating_add(other.in_flight);
        for (sum, count) in self.counters().zip(other.clone().counters()) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// The number of requests.
    pub fn requests(&self) -> u64 {
        self.latency.slower_than(0.0)
    }

    /// The numbers that only increase.
    fn counters(&mut self) -> impl Iterator<Item = &mut u64> {
        let Self { errors, rejected, canceled, redirected, latency, duration, in_flight: _ } = self;
        [errors, rejected, canceled, redirected]
            .into_iter()
            .chain(&mut latency.0)
            .chain(&mut duration.0)
    }
}

/// Requests by their time: up to 1 ms, and then √2 times as long in each bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyHistogram([u64; BUCKETS]);

impl LatencyHistogram {
    /// Counts a request.
    pub fn count(&mut self, took: Duration) {
        let squared_ms = took.as_micros().saturating_pow(2) / 1_000_000;
        let bucket = squared_ms.checked_ilog2().map_or(0, |log| log as usize + 1);
        self.0[bucket.min(BUCKETS - 1)] += 1;
    }

    /// The number of requests in the buckets that end after this many milliseconds.
    pub fn slower_than(&self, ms: f64) -> u64 {
        let slow = bounds().zip(self.0).filter(|(bound, _)| *bound > ms);
        slow.fold(0, |sum, (_, count)| sum.saturating_add(count))
    }

    /// An upper bound for the 90th percentile, in milliseconds.
    pub fn p90_ms(&self) -> Option<f64> {
        let all = Some(self.slower_than(0.0)).filter(|all| *all > 0)?;
        bounds().find(|bound| self.slower_than(*bound) <= all / 10)
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn bounds() -> impl Iterator<Item = f64> {
    (0..BUCKETS).map(|at| f64::from(1 << (at / 2)) * [1.0, std::f64::consts::SQRT_2][at % 2])
}
