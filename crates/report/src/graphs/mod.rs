//! The graphs of the web UI (docs/adr/0084-graphs.md).
//!
//! In: what the agents count, or the responses of a Prometheus. Out: [`Graphs`], which look the
//! same for both. Called by the server, which performs the requests.

mod history;
pub mod promql;
#[cfg(test)]
mod tests;

use model::Timestamp;
use serde::Serialize;
use state::View;

pub use self::history::{History, Reading};
use crate::deployments;

/// The time between two points of the history, and the least between two points of a graph.
pub const STEP_SECONDS: i64 = 15;

/// Maximum number of points of a series. The history has this many: one hour.
const POINTS_MAX: usize = 240;

/// Maximum number of series in a graph; those with the highest peaks are shown.
const SERIES_MAX: usize = 8;

/// Maximum number of commits that are marked; the latest are.
const MARKS_MAX: usize = 100;

/// What a graph shows: the first three for each Ingress or route, the others for each workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Measure {
    /// Requests per second.
    Requests,
    /// The share of responses with a 5xx status, from 0 to 1.
    Errors,
    /// The mean time until a response begins, in seconds.
    Latency,
    /// Cores.
    Cpu,
    /// The working set in bytes.
    Memory,
    /// Pods that should run and are not ready.
    Unready,
}

impl Measure {
    /// All, in the order of the page.
    pub const ALL: [Self; 6] =
        [Self::Requests, Self::Errors, Self::Latency, Self::Cpu, Self::Memory, Self::Unready];
}

/// The times of the points, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Range {
    /// The first point; a multiple of the step, so that points keep their values.
    pub start: i64,
    /// The time between two points.
    pub step: i64,
    /// The number of points.
    pub points: usize,
}

impl Range {
    /// The last `seconds` before `now`.
    pub fn last(seconds: u32, now: Timestamp) -> Self {
        let steps = (seconds as usize).div_ceil(STEP_SECONDS as usize).max(1);
        let stride = steps.div_ceil(POINTS_MAX);
        let (step, points) = (STEP_SECONDS * stride as i64, steps / stride);
        Self { start: (now.0 / 1000 / step + 1 - points as i64) * step, step, points }
    }

    fn time(self, point: usize) -> i64 {
        self.start + self.step * point as i64
    }
}

/// One line.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Series {
    /// `shop/web`
    pub name: String,
    /// A value for each point, if one is known.
    pub values: Vec<Option<f32>>,
}

/// One graph.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Graph {
    /// What it shows.
    pub id: Measure,
    /// Its lines, by name.
    pub series: Vec<Series>,
}

/// A commit on the time axis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Mark {
    /// Its source.
    pub source: String,
    /// Its full ID.
    pub commit: String,
    /// Its subject.
    pub subject: String,
    /// When it was applied, in seconds since the Unix epoch.
    pub at: i64,
    /// Whether it reverts another.
    pub is_rollback: bool,
}

/// The response of `/mainstay/v1/graphs`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Graphs {
    /// `prometheus` or `memory`.
    pub source: &'static str,
    /// Why data is missing, or Prometheus was not used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The times of the points.
    #[serde(flatten)]
    pub range: Range,
    /// One graph for each [`Measure`].
    pub graphs: Vec<Graph>,
    /// The commits in that time, the oldest first.
    pub commits: Vec<Mark>,
}

impl Graphs {
    /// These graphs of a Prometheus, unless the history has earlier points in the same range, or
    /// the only ones.
    #[must_use]
    pub fn or_older(self, history: Self) -> Self {
        let first = |all: &Self| {
            all.graphs
                .iter()
                .flat_map(|graph| &graph.series)
                .filter_map(|one| one.values.iter().position(Option::is_some))
                .min()
        };
        match (first(&self), first(&history)) {
            (None, Some(_)) => Self {
                warning: Some("Prometheus has no data for this range yet".to_owned()),
                ..history
            },
            (Some(own), Some(other)) if self.range == history.range && other < own => history,
            _ => self,
        }
    }
}

/// The commits since the start of a range for whose source and ID `is_shown` is true.
pub fn marks(view: &View, range: Range, is_shown: impl Fn(&str, &str) -> bool) -> Vec<Mark> {
    let all = deployments::all(view)
        .into_iter()
        .rev()
        .take_while(|one| one.applied_at / 1000 >= range.start);
    let shown = all.filter(|one| is_shown(one.source, one.id.as_str())).take(MARKS_MAX);
    let mut marks = Vec::from_iter(shown.map(|one| Mark {
        source: one.source.to_owned(),
        commit: one.id.to_string(),
        subject: one.commit.spec.subject.clone(),
        at: one.applied_at / 1000,
        is_rollback: one.purpose() == deployments::ROLLBACK,
    }));
    marks.reverse();
    // The units of a source share its commits.
    marks.dedup_by(|a, b| a.commit == b.commit);
    marks
}
