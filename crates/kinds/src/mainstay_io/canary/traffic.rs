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
    pub fn counter(release: &str, weight: u8, namespace: &str, service: &str) -> String {
        format!("{release}/{weight}/{namespace}/{service}")
    }
}

/// A node's counts by [`Split::counter`], indexed by [`Version`].
pub type TrafficReport = BTreeMap<String, [Traffic; 2]>;

/// The number of latency buckets; the last one starts at 33 seconds.
const BUCKETS: usize = 32;

/// The requests that one version has served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Those that failed.
    pub errors: u64,
    /// All of them, by the time until the response began: up to 1 ms, and then √2 times as long in
    /// each bucket.
    latency: [u64; BUCKETS],
}

impl Traffic {
    /// Counts a request.
    pub fn count(&mut self, is_error: bool, took: Duration) {
        let squared_ms = took.as_micros().saturating_pow(2) / 1_000_000;
        let bucket = squared_ms.checked_ilog2().map_or(0, |log| log as usize + 1);
        self.latency[bucket.min(BUCKETS - 1)] += 1;
        self.errors += u64::from(is_error);
    }

    /// Adds other counts.
    pub fn add(&mut self, other: &Self) {
        self.errors = self.errors.saturating_add(other.errors);
        self.latency
            .iter_mut()
            .zip(other.latency)
            .for_each(|(sum, n)| *sum = sum.saturating_add(n));
    }

    /// The number of requests.
    pub fn requests(&self) -> u64 {
        self.slower_than(0.0)
    }

    /// The number of requests in the buckets that end after this many milliseconds.
    pub fn slower_than(&self, ms: f64) -> u64 {
        let slow = bounds().zip(self.latency).filter(|(bound, _)| *bound > ms);
        slow.fold(0, |sum, (_, count)| sum.saturating_add(count))
    }

    /// An upper bound for the 90th percentile of the latency, in milliseconds.
    pub fn p90_ms(&self) -> Option<f64> {
        let all = Some(self.requests()).filter(|all| *all > 0)?;
        bounds().find(|bound| self.slower_than(*bound) <= all / 10)
    }
}

fn bounds() -> impl Iterator<Item = f64> {
    (0..BUCKETS).map(|at| f64::from(1 << (at / 2)) * [1.0, std::f64::consts::SQRT_2][at % 2])
}
