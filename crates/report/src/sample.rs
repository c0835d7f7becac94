//! The value of one series of a metric.

use crate::metrics::{Metric, metric};

/// The value of one series at one time.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The metric; listed in [`METRICS`](super::metrics::METRICS) or in
    /// [`kubelet`](super::kubelet).
    pub metric: &'static Metric,
    /// The values of the metric's labels, in the order of the labels.
    pub labels: Vec<String>,
    /// The value in the metric's unit; for a histogram, the sum of the values.
    pub value: f64,
    /// The distribution of a histogram's values; absent for other metrics.
    pub spread: Option<Spread>,
}

/// The distribution of a histogram's values.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Spread {
    /// For each bound, how many values are not above it; bounds and counts are ascending.
    pub buckets: Vec<(f64, u64)>,
    /// The number of all values.
    pub count: u64,
}

impl Sample {
    /// Makes a sample of a metric in the list. Panics when the list has no such metric or the
    /// metric has other labels: every name in the code is a literal, and a test scrapes all
    /// metrics.
    pub fn new(name: &str, labels: &[&str], value: f64) -> Self {
        let metric = metric(name).unwrap_or_else(|| panic!("{name} is not in the list of metrics"));
        assert_eq!(metric.labels.len(), labels.len(), "labels of {name}");
        let labels = labels.iter().map(|&l| l.to_owned()).collect();
        Self { metric, labels, value, spread: None }
    }

    /// Makes a sample of a metric on one of the pages that agents serve under the kubelet's names;
    /// panics as [`new`](Self::new) does.
    pub fn on(page: &'static [Metric], name: &str, labels: &[&str], value: f64) -> Self {
        let metric = page.iter().find(|metric| metric.name == name);
        let metric = metric.unwrap_or_else(|| panic!("{name} is not on the page"));
        assert_eq!(metric.labels.len(), labels.len(), "labels of {name}");
        let labels = labels.iter().map(|&l| l.to_owned()).collect();
        Self { metric, labels, value, spread: None }
    }

    /// Makes a sample of a histogram, with the sum and the spread of its values.
    pub fn histogram(name: &str, labels: &[&str], sum: f64, spread: Spread) -> Self {
        Self { spread: Some(spread), ..Self::new(name, labels, sum) }
    }
}

/// Counts stay far below 2^53, up to which an f64 is exact.
pub(super) fn number(n: u64) -> f64 {
    n as f64
}

pub(super) fn flag(on: bool) -> f64 {
    if on { 1.0 } else { 0.0 }
}
