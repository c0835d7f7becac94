//! Limits how fast the number of pods changes, by recent recommendations, policies and bounds.

use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules};
use model::Timestamp;

/// Seconds for which a lower number must have been enough before pods are deleted, unless the
/// autoscaler sets another time (the default of Kubernetes).
const DOWN_WINDOW_SECONDS: i32 = 300;
/// Longest window or period of an autoscaler.
const MEMORY_SECONDS_MAX: i64 = 3600;

/// The recent recommendations and changes of one autoscaler. A new leader starts with the current
/// number of pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Memory {
    /// The recommended numbers of pods.
    recommended: Vec<(Timestamp, i32)>,
    /// The changes of the number of pods.
    changed: Vec<(Timestamp, i32)>,
}

/// The minimum and maximum replica count, and the scaling rules.
pub(super) struct Bounds<'a> {
    pub(super) least: i32,
    pub(super) most: i32,
    pub(super) up: Option<&'a HPAScalingRules>,
    pub(super) down: Option<&'a HPAScalingRules>,
}

/// The next number of pods, and the limits that applied to the recommendation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) replicas: i32,
    /// Reason and message of the condition `AbleToScale`.
    pub(super) able: (&'static str, &'static str),
    /// Reason and message of the condition `ScalingLimited`; `None` when no limit applied.
    pub(super) limited: Option<(&'static str, &'static str)>,
}

impl Memory {
    /// Notes a change of the number of pods.
    pub(super) fn scaled(&mut self, now: Timestamp, from: i32, to: i32) {
        self.changed.push((now, to - from));
    }

    /// The next number of pods for a recommendation.
    pub(super) fn pace(
        &mut self,
        current: i32,
        wanted: i32,
        bounds: &Bounds<'_>,
        now: Timestamp,
    ) -> Step {
        let is_recent = |(at, _): &(Timestamp, i32)| at.plus_seconds(MEMORY_SECONDS_MAX) > now;
        self.recommended.retain(is_recent);
        self.changed.retain(is_recent);
        if self.recommended.is_empty() {
            self.recommended.push((now, current));
        }
        let steady = self.steady(current, wanted, bounds, now);
        self.recommended.push((now, wanted));
        let able = match steady {
            _ if steady == wanted => ("ReadyForNewScale", "recommended size matches current size"),
            _ if steady > wanted => (
                "ScaleDownStabilized",
                "recent recommendations were higher than current one, applying the highest recent \
                 recommendation",
            ),
            _ => (
                "ScaleUpStabilized",
                "recent recommendations were lower than current one, applying the lowest recent \
                 recommendation",
            ),
        };
        let (replicas, limited) = self.limit(current, steady, bounds, now);
        Step { replicas, able, limited }
    }

    /// The number after the stabilization windows: pods are only added when all recent
    /// recommendations are higher, and only deleted when all are lower.
    fn steady(&self, current: i32, wanted: i32, bounds: &Bounds<'_>, now: Timestamp) -> i32 {
        let recent = |rules: Option<&HPAScalingRules>, usual: i32| {
            let window = rules.and_then(|r| r.stabilization_window_seconds).unwrap_or(usual);
            let recent = self.recommended.iter();
            let recent = recent.filter(move |(at, _)| at.plus_seconds(window.into()) > now);
            recent.map(|(_, replicas)| *replicas).chain([wanted])
        };
        let up = recent(bounds.up, 0).min().unwrap_or(wanted);
        let down = recent(bounds.down, DOWN_WINDOW_SECONDS).max().unwrap_or(wanted);
        current.max(up).min(down)
    }

    fn limit(
        &self,
        current: i32,
        wanted: i32,
        bounds: &Bounds<'_>,
        now: Timestamp,
    ) -> (i32, Option<(&'static str, &'static str)>) {
        if wanted > current {
            let allowed = self.allowed(current, bounds.up, true, now).max(current);
            let most = bounds.most.min(allowed);
            if wanted > most {
                let why = match allowed < bounds.most {
                    true => (
                        "ScaleUpLimit",
                        "the desired replica count is increasing faster than the maximum scale rate",
                    ),
                    false => (
                        "TooManyReplicas",
                        "the desired replica count is more than the maximum replica count",
                    ),
                };
                return (most, Some(why));
            }
        } else {
            let allowed = self.allowed(current, bounds.down, false, now).min(current);
            let least = bounds.least.max(allowed);
            if wanted < least {
                let why = match allowed > bounds.least {
                    true => (
                        "ScaleDownLimit",
                        "the desired replica count is decreasing faster than the maximum scale rate",
                    ),
                    false => (
                        "TooFewReplicas",
                        "the desired replica count is less than the minimum replica count",
                    ),
                };
                return (least, Some(why));
            }
        }
        (wanted, None)
    }

    /// The replica count farthest from the current one that the policies allow now.
    fn allowed(
        &self,
        current: i32,
        rules: Option<&HPAScalingRules>,
        up: bool,
        now: Timestamp,
    ) -> i32 {
        let select = rules.and_then(|rules| rules.select_policy.as_deref()).unwrap_or("Max");
        if select == "Disabled" {
            return current;
        }
        let usual = usual(up);
        let policies = rules.and_then(|rules| rules.policies.as_deref()).unwrap_or(&usual);
        let reach = policies.iter().map(|policy| {
            let period = i64::from(policy.period_seconds);
            let recent = self.changed.iter().filter(|(at, _)| at.plus_seconds(period) > now);
            let before = i64::from(current - recent.map(|(_, change)| change).sum::<i32>());
            let value = i64::from(policy.value);
            let reach = match (policy.type_.as_str(), up) {
                ("Pods", true) => before + value,
                ("Pods", false) => before - value,
                (_, true) => before + (before * value + 99).div_euclid(100),
                (_, false) => (before * (100 - value)).div_euclid(100),
            };
            i32::try_from(reach).unwrap_or(i32::MAX)
        });
        // The policy with the biggest change allows the farthest number.
        let farthest = if up == (select == "Max") { reach.max() } else { reach.min() };
        farthest.unwrap_or(current)
    }
}

/// Kubernetes' default policies: in 15 s the pods may double or grow by four, or all be deleted.
fn usual(up: bool) -> Vec<HPAScalingPolicy> {
    let policy = |type_: &str, value| HPAScalingPolicy {
        type_: type_.to_owned(),
        value,
        period_seconds: 15,
    };
    let pods = up.then(|| policy("Pods", 4));
    pods.into_iter().chain([policy("Percent", 100)]).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The numbers of pods that follow from recommendations at intervals of `seconds`.
    fn run(start: i32, seconds: i64, up: &Value, down: &Value, wanted: &[i32]) -> Vec<i32> {
        let rules =
            |value: &Value| serde_json::from_value::<Option<HPAScalingRules>>(value.clone());
        let (up, down) = (rules(up).unwrap(), rules(down).unwrap());
        let bounds = Bounds { least: 1, most: 40, up: up.as_ref(), down: down.as_ref() };
        let (mut memory, mut current, mut now) = (Memory::default(), start, Timestamp(0));
        let mut next = |wanted: &i32| {
            now = now.plus_seconds(seconds);
            let next = memory.pace(current, *wanted, &bounds, now).replicas;
            if next != current {
                memory.scaled(now, current, next);
            }
            current = next;
            current
        };
        wanted.iter().map(&mut next).collect()
    }

    #[test]
    fn default_behavior_scales_up_fast_and_stabilizes_scale_down() {
        let none = Value::Null;
        assert_eq!(run(1, 15, &none, &none, &[30, 30, 30, 99]), [5, 10, 20, 40]);
        // The highest recommendation of the last five minutes wins.
        let mut lower = vec![3; 19];
        lower.extend([4, 2, 2]);
        let found = run(10, 15, &none, &none, &lower);
        assert_eq!((found[19], found[20], found[21]), (10, 4, 4));
        let at_once = json!({ "stabilizationWindowSeconds": 0 });
        assert_eq!(run(10, 15, &none, &at_once, &[3, 0]), [3, 1]);
    }

    #[test]
    fn scaling_policies_limit_the_change_per_period() {
        let slow = json!({ "stabilizationWindowSeconds": 0, "selectPolicy": "Min", "policies": [
            { "type": "Pods", "value": 2, "periodSeconds": 60 },
            { "type": "Percent", "value": 50, "periodSeconds": 60 },
        ] });
        assert_eq!(run(10, 20, &slow, &Value::Null, &[30; 5]), [12, 12, 12, 14, 14]);
        assert_eq!(run(10, 20, &Value::Null, &slow, &[1; 5]), [8, 8, 8, 6, 6]);
        let never = json!({ "stabilizationWindowSeconds": 0, "selectPolicy": "Disabled" });
        assert_eq!(run(10, 20, &never, &never, &[30, 1]), [10, 10]);
        let waits = json!({ "stabilizationWindowSeconds": 60 });
        assert_eq!(run(2, 20, &waits, &Value::Null, &[5, 4, 5, 5]), [2, 2, 2, 4]);
    }
}
