//! Calculates the number of pods that brings a metric to its target value.
//!
//! In: the metric of each pod, and the target value. Out: a number of pods. The rules are those of
//! Kubernetes, also for pods without a metric or that are not ready yet
//! (kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale, algorithm details).

/// How far a metric may differ from its target value without a change of the number of pods, as
/// fractions of the target value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    pub(super) up: f64,
    pub(super) down: f64,
}

impl Tolerance {
    fn covers(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// The target value of a metric.
#[derive(Clone, Copy, Debug)]
pub(super) enum Aim {
    /// A percentage of the pods' requests.
    Percent(i32),
    /// An amount for each pod, in thousandths.
    Each(i64),
}

/// The metric of one pod.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// The pod's value, in thousandths; `None` when no value is known.
    pub(super) value: Option<i64>,
    /// The pod's request, for a target value in per cent.
    pub(super) request: i64,
    /// Whether the pod has just started, so that its value is ignored for now.
    pub(super) starts: bool,
}

/// The result of a calculation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) replicas: i32,
    /// The pods' average use, in per cent of their requests.
    pub(super) percent: Option<i32>,
    /// The pods' average value, in thousandths.
    pub(super) average: i64,
}

/// Compares pods with the target value: the ratio, the percentage of the requests, the average
/// value.
fn measure(pods: &[(i64, i64)], aim: Aim) -> Option<(f64, Option<i32>, i64)> {
    let count = i64::try_from(pods.len()).ok().filter(|count| *count > 0)?;
    let (all, requested) = pods.iter().fold((0i64, 0i64), |(all, requested), (value, request)| {
        (all.saturating_add(*value), requested.saturating_add(*request))
    });
    let average = all / count;
    match aim {
        Aim::Percent(aim) => {
            let percent = i128::from(all) * 100 / i128::from(Some(requested).filter(|n| *n > 0)?);
            let percent = i32::try_from(percent).unwrap_or(i32::MAX);
            Some((f64::from(percent) / f64::from(aim), Some(percent), average))
        }
        Aim::Each(aim) => Some((ratio(average, aim), None, average)),
    }
}

/// The ratio of a value to its target value.
#[expect(clippy::cast_precision_loss, reason = "a ratio of measured values")]
pub(super) fn ratio(value: i64, aim: i64) -> f64 {
    value as f64 / aim.max(1) as f64
}

/// `ratio` times `count`, rounded up.
#[expect(clippy::cast_possible_truncation, reason = "saturates")]
fn times(ratio: f64, count: usize) -> i32 {
    (ratio * f64::from(u32::try_from(count).unwrap_or(u32::MAX))).ceil() as i32
}

/// The number of pods for a metric that each pod has; `None` when no pod has a value.
pub(super) fn of_pods(
    current: i32,
    pods: &[Sample],
    aim: Aim,
    tolerance: Tolerance,
) -> Option<Count> {
    let starting = pods.iter().filter(|pod| pod.starts);
    let running = || pods.iter().filter(|pod| !pod.starts);
    let silent: Vec<i64> =
        running().filter(|pod| pod.value.is_none()).map(|pod| pod.request).collect();
    let measured: Vec<(i64, i64)> =
        running().filter_map(|pod| Some((pod.value?, pod.request))).collect();
    let (first, percent, average) = measure(&measured, aim)?;
    let count = |replicas| Some(Count { replicas, percent, average });
    let grows = first > 1.0;
    let mut all = measured.clone();
    if grows {
        // Pods that start or have no value count as idle, so that they do not raise the number
        // further.
        all.extend(
            silent.iter().chain(starting.map(|pod| &pod.request)).map(|requested| (0, *requested)),
        );
    } else if first < 1.0 {
        // Pods without a value count as fully used, so that the number does not fall because of
        // them.
        all.extend(silent.iter().map(|requested| match aim {
            Aim::Percent(aim) => (requested.saturating_mul(aim.max(100).into()) / 100, *requested),
            Aim::Each(aim) => (aim, *requested),
        }));
    }
    if all.len() == measured.len() && silent.is_empty() {
        return count(if tolerance.covers(first) { current } else { times(first, measured.len()) });
    }
    let (second, ..) = measure(&all, aim)?;
    let turned = first < 1.0 && second > 1.0 || grows && second < 1.0;
    let found = times(second, all.len());
    let backwards = second < 1.0 && found > current || second > 1.0 && found < current;
    count(if tolerance.covers(second) || turned || backwards { current } else { found })
}

/// The number of pods for a metric of another object or source; `ready` pods share the load now.
pub(super) fn of_total(current: i32, ready: usize, ratio: f64, tolerance: Tolerance) -> i32 {
    match current {
        0 => times(ratio, 1),
        _ if tolerance.covers(ratio) => current,
        _ => times(ratio, ready),
    }
}

/// The number of pods for a metric of another object or source, with the target value `aim` for
/// each pod.
pub(super) fn of_share(current: i32, value: i64, aim: i64, tolerance: Tolerance) -> i32 {
    let each = ratio(value, aim.saturating_mul(current.max(1).into()));
    if current > 0 && tolerance.covers(each) { current } else { times(ratio(value, aim), 1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Tolerance = Tolerance { up: 0.1, down: 0.1 };

    /// Reads `500` in thousandths, `-` for no value, `*` for a pod that starts; each pod requests
    /// 1000.
    fn pods(texts: &str) -> Vec<Sample> {
        let pod = |text: &str| Sample {
            value: text.trim_end_matches('*').parse().ok(),
            request: 1000,
            starts: text.ends_with('*'),
        };
        texts.split(' ').map(pod).collect()
    }

    /// The cases come from Kubernetes' replica_calculator_test.go.
    #[test]
    fn replica_count_for_utilization_targets_matches_kubernetes() {
        for (current, texts, percent, expected) in [
            (3, "300 500 700", 30, Some((5, 50))),
            (3, "300* 500 700", 30, Some((4, 60))),
            (3, "400* 500* 700", 30, Some((3, 70))),
            (5, "100 300 500 250 250", 50, Some((3, 28))),
            (3, "1010 1030 1020", 100, Some((3, 102))),
            (5, "100 300 500 250 -", 50, Some((5, 28))),
            (3, "800 600 -", 30, Some((5, 70))),
            (2, "1000 -", 100, Some((2, 100))),
            (2, "- 300*", 30, None),
        ] {
            let found = of_pods(current, &pods(texts), Aim::Percent(percent), USUAL);
            let found = found.map(|found| (found.replicas, found.percent.unwrap()));
            assert_eq!(found, expected, "{texts} at {percent} %");
        }
    }

    #[test]
    fn replica_count_is_computed_for_value_and_average_value_targets() {
        let each = |current, texts: &str, aim| {
            of_pods(current, &pods(texts), Aim::Each(aim), USUAL).unwrap().replicas
        };
        assert_eq!(each(3, "20000 10000 30000", 15000), 4);
        assert_eq!(each(5, "10 10 10 10 10", 20), 3);
        assert_eq!(of_total(3, 3, 20.0 / 15.0, USUAL), 4);
        assert_eq!(of_total(0, 0, 3.5, USUAL), 4);
        assert_eq!(of_total(4, 4, 1.05, USUAL), 4);
        assert_eq!(of_share(5, 8600, 2867, USUAL), 3);
        assert_eq!(of_share(3, 8600, 2867, USUAL), 3);
        assert_eq!(of_share(0, 8600, 2867, USUAL), 3);
    }
}
