//! The current CPU and memory usage of the node and its containers, for `kubectl top`: CPU time
//! between two samples.
//!
//! In: [`Vitals`] and the kernel's counters. Out: [`NodeUsage`], at a server's request. As with
//! metrics, there is no sampling loop: the first caller after an idle period waits for two samples.

use std::{sync::Arc, time::Duration};

use model::session::{ContainerUse, NodeUsage, Use};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use super::usage::{Usage, Vitals};
use crate::clock;

/// Shortest time over which CPU is counted: the kernel counts the host's CPU time in hundredths of
/// a second.
const WINDOW_MIN: Duration = Duration::from_secs(1);
/// Maximum time over which CPU is counted: an older sample tells nothing about the current usage.
const WINDOW_MAX: Duration = Duration::from_secs(60);
/// The time for which a result is reused.
const KEPT: Duration = Duration::from_secs(5);
/// The unit of `/proc/stat`, in ticks a second; the same on every host.
const TICKS_PER_SECOND: f64 = 100.0;

/// Measures on request. Cheap to clone.
#[derive(Clone)]
pub struct Rates {
    /// The containers' statistics; `None` on a host without an agent.
    vitals: Option<Vitals>,
    last: Arc<Mutex<Option<Last>>>,
}

/// The last sample, and the usage since the sample before.
struct Last {
    sample: Sample,
    answer: Option<NodeUsage>,
}

/// The counts at one moment.
struct Sample {
    at: Instant,
    node: Counts,
    containers: Vec<Usage>,
}

/// The kernel's counts for the whole host.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counts {
    /// CPU time since the host started.
    pub cpu_seconds: f64,
    /// Memory in use.
    pub memory_bytes: u64,
    /// Memory that is not free, including caches.
    pub usage_bytes: u64,
    /// Anonymous memory.
    pub rss_bytes: u64,
}

impl Counts {
    /// Reads the current counts.
    pub fn now() -> Self {
        let text = |path| std::fs::read_to_string(path).unwrap_or_default();
        counts(&text("/proc/stat"), &text("/proc/meminfo"))
    }
}

impl Rates {
    pub(crate) fn new(vitals: Vitals) -> Self {
        Self { vitals: Some(vitals), last: Arc::default() }
    }

    /// Measures a host without an agent.
    pub fn of_machine() -> Self {
        Self { vitals: None, last: Arc::default() }
    }

    /// The current usage. A caller that comes during a measurement gets its result.
    pub async fn measure(&self) -> NodeUsage {
        let mut last = self.last.lock().await;
        let answered = last.as_ref().filter(|last| last.sample.at.elapsed() < KEPT);
        if let Some(answer) = answered.and_then(|last| last.answer.clone()) {
            return answer;
        }
        let before = last.take().map(|last| last.sample);
        let before = match before.filter(|sample| sample.at.elapsed() < WINDOW_MAX) {
            Some(sample) => sample,
            None => self.sample().await,
        };
        sleep(WINDOW_MIN.saturating_sub(before.at.elapsed())).await;
        let sample = self.sample().await;
        let answer = between(&before, &sample);
        *last = Some(Last { sample, answer: Some(answer.clone()) });
        answer
    }

    async fn sample(&self) -> Sample {
        let containers = match &self.vitals {
            Some(vitals) => vitals.measure().await,
            None => Vec::new(),
        };
        Sample { at: Instant::now(), node: Counts::now(), containers }
    }
}

/// The usage between two samples. A container that is missing in one of them is left out.
fn between(before: &Sample, after: &Sample) -> NodeUsage {
    let window = after.at.duration_since(before.at);
    let amount = |from: f64, to: f64, memory_bytes: u64| {
        let nano = (to - from).max(0.0) / window.as_secs_f64().max(f64::EPSILON) * 1e9;
        Use { cpu_nano: nano.round() as u64, memory_bytes }
    };
    let container = |now: &Usage| {
        let then = before.containers.iter().find(|then| then.of.id == now.of.id)?;
        Some(ContainerUse {
            namespace: now.of.namespace.clone(),
            pod: now.of.pod.clone(),
            container: now.of.container.clone(),
            amount: amount(then.cpu_seconds, now.cpu_seconds, now.working_set_bytes),
        })
    };
    NodeUsage {
        at: clock::now(),
        window_ms: u64::try_from(window.as_millis()).unwrap_or(u64::MAX),
        node: amount(before.node.cpu_seconds, after.node.cpu_seconds, after.node.memory_bytes),
        containers: after.containers.iter().filter_map(container).collect(),
    }
}

/// The host's CPU time that was not idle, and its memory that is not available (proc_stat(5),
/// proc_meminfo(5)).
fn counts(stat: &str, meminfo: &str) -> Counts {
    let total = stat.lines().find_map(|line| line.strip_prefix("cpu "));
    let times: Vec<u64> =
        total.unwrap_or_default().split_whitespace().map_while(|n| n.parse().ok()).collect();
    // user nice system idle iowait irq softirq steal; guests are in user and nice already.
    let busy = times.iter().take(8).enumerate().filter(|(i, _)| !matches!(i, 3 | 4));
    let ticks: u64 = busy.map(|(_, ticks)| ticks).sum();
    let kib = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|l| l.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or_default()
    };
    let used = kib("MemTotal:").saturating_sub(kib("MemAvailable:"));
    Counts {
        cpu_seconds: ticks as f64 / TICKS_PER_SECOND,
        memory_bytes: used * 1024,
        usage_bytes: kib("MemTotal:").saturating_sub(kib("MemFree:")) * 1024,
        rss_bytes: kib("AnonPages:") * 1024,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::usage::Running;

    fn usage(id: &str, cpu_seconds: f64) -> Usage {
        let of = Running {
            namespace: "shop".into(),
            pod: "web".into(),
            uid: "u1".into(),
            container: format!("c-{id}"),
            id: id.into(),
            image: "web:1".into(),
            started: model::Timestamp(0),
        };
        let (name, detail) = Default::default();
        Usage { of, cpu_seconds, working_set_bytes: 1024, name, detail }
    }

    #[test]
    fn cpu_rate_is_computed_between_two_samples() {
        let at = Instant::now();
        let sample = |seconds: u64, cpu_seconds, containers| Sample {
            at: at + Duration::from_secs(seconds),
            node: Counts { cpu_seconds, memory_bytes: 4096, ..Counts::default() },
            containers,
        };
        let before = sample(0, 10.0, vec![usage("a", 1.0), usage("gone", 1.0)]);
        let after = sample(4, 12.0, vec![usage("a", 1.5), usage("new", 9.0)]);
        let rates = between(&before, &after);
        assert_eq!((rates.window_ms, rates.node.cpu_nano), (4000, 500_000_000));
        let containers: Vec<_> =
            rates.containers.iter().map(|c| (c.container.as_str(), c.amount.cpu_nano)).collect();
        assert_eq!(containers, [("c-a", 125_000_000)]);
        // A counter that starts again at zero does not give a negative usage.
        let again = sample(5, 1.0, vec![usage("a", 0.0)]);
        assert_eq!(between(&after, &again).node.cpu_nano, 0);
    }

    #[test]
    fn node_cpu_and_memory_are_parsed_from_proc() {
        let stat = "cpu  100 20 30 4000 500 6 7 8 90 10\ncpu0 1 2 3\n";
        let meminfo = "MemTotal:  2048 kB\nMemFree: 10 kB\nMemAvailable:   1024 kB\n";
        let counts = counts(stat, meminfo);
        assert_eq!((counts.cpu_seconds, counts.memory_bytes), (1.71, 1 << 20));
        assert_eq!(super::counts("", ""), Counts::default());
    }
}
