//! The last hour in memory, for a cluster without Prometheus.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use model::{
    Key, NodeName, Object, Timestamp,
    session::{IngressTraffic, NodeUsage},
};
use state::View;

use super::{Graph, Graphs, Measure, POINTS_MAX, Range, SERIES_MAX, STEP_SECONDS, Series};

/// Maximum number of Ingresses, and of workloads. With their names, they take less than 10 MiB.
pub(super) const SUBJECTS_MAX: usize = 1_500;

/// Counters that are older than this many steps say nothing about the present rate.
const GAP_STEPS_MAX: i64 = 4;

/// The three measures of an Ingress or a workload; NaN where unknown.
type Point = [f32; 3];
const UNKNOWN: Point = [f32::NAN; 3];

/// Sums by `NAMESPACE/NAME`.
type Sums = BTreeMap<String, [f64; 3]>;

/// What the agents that have responded report.
#[derive(Default)]
pub struct Reading {
    /// The counters of their proxies.
    pub traffic: BTreeMap<NodeName, Vec<IngressTraffic>>,
    /// The usage of their containers.
    pub usage: BTreeMap<NodeName, NodeUsage>,
}

/// A ring of points for each `NAMESPACE/NAME`, indexed by the number of the step.
#[derive(Default)]
struct Rings {
    all: BTreeMap<String, Box<[Point; POINTS_MAX]>>,
    is_full: bool,
}

fn slot(step: i64) -> usize {
    step.rem_euclid(POINTS_MAX as i64) as usize
}

impl Rings {
    fn record(&mut self, last: i64, step: i64, points: Sums) {
        // After the clock was set back, no point has the right time.
        let passed = usize::try_from(step - last).unwrap_or(POINTS_MAX).min(POINTS_MAX);
        self.all.retain(|_, ring| {
            (0..passed).for_each(|back| ring[slot(step - back as i64)] = UNKNOWN);
            ring.as_flattened().iter().any(|value| !value.is_nan())
        });
        self.is_full = false;
        for (name, point) in points {
            if self.all.len() < SUBJECTS_MAX || self.all.contains_key(&name) {
                self.all.entry(name).or_insert_with(|| Box::new([UNKNOWN; POINTS_MAX]))
                    [slot(step)] = point.map(|value| value as f32);
            } else {
                self.is_full = true;
            }
        }
    }
}

/// The history of one server.
#[derive(Default)]
pub struct History {
    /// The number of the latest step.
    last: i64,
    ingresses: Rings,
    workloads: Rings,
    /// The latest counters of each node, with their step.
    counters: BTreeMap<NodeName, (i64, Sums)>,
}

impl History {
    /// Adds the point for the step that `now` is in.
    pub fn record(&mut self, view: &View, reading: &Reading, now: Timestamp) {
        let step = now.0 / 1000 / STEP_SECONDS;
        if step != self.last {
            let rates = self.rates(reading, step);
            self.ingresses.record(self.last, step, rates);
            self.workloads.record(self.last, step, workloads(view, reading));
            self.last = step;
        }
    }

    fn rates(&mut self, reading: &Reading, step: i64) -> Sums {
        self.counters.retain(|_, (then, _)| (1..=GAP_STEPS_MAX).contains(&(step - *then)));
        let mut sums = Sums::new();
        for (node, traffic) in &reading.traffic {
            let counted = |one: &IngressTraffic| {
                (
                    format!("{}/{}", one.namespace, one.ingress),
                    [one.requests as f64, one.errors as f64, one.seconds],
                )
            };
            let counters = traffic.iter().take(SUBJECTS_MAX + 1).map(counted).collect();
            let Some((then, before)) = self.counters.insert(node.clone(), (step, counters)) else {
                continue;
            };
            for (name, new) in &self.counters[node].1 {
                // A smaller counter is from an agent that has restarted.
                let old = before.get(name).filter(|old| old[0] <= new[0]).unwrap_or(&[0.0; 3]);
                for (at, sum) in sums.entry(name.clone()).or_default().iter_mut().enumerate() {
                    *sum += (new[at] - old[at]).max(0.0) / ((step - then) * STEP_SECONDS) as f64;
                }
            }
        }
        sums.values_mut().for_each(|sum| *sum = [sum[0], sum[1] / sum[0], sum[2] / sum[0]]);
        sums
    }

    /// The graphs of a namespace or of all, for at most the last hour, without commits.
    pub fn graphs(&self, namespace: Option<&str>, seconds: u32, now: Timestamp) -> Graphs {
        let range = Range::last(seconds.min(POINTS_MAX as u32 * STEP_SECONDS as u32), now);
        let graph = |(index, id): (usize, Measure)| {
            let rings = if index < 3 { &self.ingresses } else { &self.workloads };
            let value = |ring: &[Point; POINTS_MAX], point| {
                let step = range.time(point) / STEP_SECONDS;
                Some(ring[slot(step)][index % 3]).filter(|value| {
                    value.is_finite() && (0..POINTS_MAX as i64).contains(&(self.last - step))
                })
            };
            let own = rings
                .all
                .iter()
                .filter(|(name, _)| namespace.is_none() || name.split('/').next() == namespace);
            let mut peaks = Vec::from_iter(own.filter_map(|(name, ring)| {
                Some((
                    (0..range.points).filter_map(|at| value(ring, at)).reduce(f32::max)?,
                    name,
                    ring,
                ))
            }));
            peaks.sort_by(|a, b| b.0.total_cmp(&a.0));
            peaks.truncate(SERIES_MAX);
            peaks.sort_by_key(|(_, name, _)| *name);
            let series = peaks.into_iter().map(|(_, name, ring)| Series {
                name: name.clone(),
                values: (0..range.points).map(|at| value(ring, at)).collect(),
            });
            Graph { id, series: series.collect() }
        };
        let warning = (self.ingresses.is_full || self.workloads.is_full).then(|| format!("only {SUBJECTS_MAX} workloads and as many Ingresses are recorded: to record all, run `mainstay monitoring enable`"));
        Graphs {
            source: "memory",
            warning,
            range,
            graphs: Measure::ALL.into_iter().enumerate().map(graph).collect(),
            commits: Vec::new(),
        }
    }
}

/// The CPU, the memory and the unready pods of each workload.
fn workloads(view: &View, reading: &Reading) -> Sums {
    let mut sums = Sums::new();
    let mut add = |pod: &Object, at: usize, amount: f64| {
        // A ReplicaSet or a Job may have an owner too.
        let owners = std::iter::successors(Some(pod), |one| health::controller(view, one)).take(3);
        let key = owners.filter(|one| !one.key().namespace.is_empty()).last().unwrap_or(pod).key();
        let sum =
            &mut sums.entry(format!("{}/{}", key.namespace, key.name)).or_insert([f64::NAN; 3])[at];
        *sum = sum.max(0.0) + amount;
    };
    for one in reading.usage.values().flat_map(|usage| &usage.containers) {
        if let Some(pod) = view.object(&Key::of::<Pod>(&one.namespace, &one.pod)) {
            add(pod, 0, one.amount.cpu_nano as f64 / 1e9);
            add(pod, 1, one.amount.memory_bytes as f64);
        }
    }
    for (object, pod) in view
        .list::<Pod>(None)
        .filter(|(object, pod)| health::pod::is_active(object, pod) && !kinds::is_part_pod(object))
    {
        add(object, 2, u8::from(!health::pod::is_ready(pod)).into());
    }
    sums
}
