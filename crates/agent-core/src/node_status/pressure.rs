//! Shortages of memory, disk or process ids on a node: their thresholds, the node's conditions, and
//! the eviction of pods (kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction).

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::core::v1::NodeCondition;
use model::{Quantity, Timestamp};

/// A resource that a node can run out of, in the order in which shortages are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    /// Memory.
    Memory,
    /// The disk with the files of pods.
    PodDisk,
    /// The inodes of the disk with the files of pods.
    PodFiles,
    /// The disk with the images and the files that containers write.
    ImageDisk,
    /// The inodes of the disk with the images.
    ImageFiles,
    /// Process ids.
    Processes,
}

impl Signal {
    /// All signals.
    pub const ALL: [Self; 6] = [
        Self::Memory,
        Self::PodDisk,
        Self::PodFiles,
        Self::ImageDisk,
        Self::ImageFiles,
        Self::Processes,
    ];

    /// Kubernetes' name of the signal.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory.available",
            Self::PodDisk => "nodefs.available",
            Self::PodFiles => "nodefs.inodesFree",
            Self::ImageDisk => "imagefs.available",
            Self::ImageFiles => "imagefs.inodesFree",
            Self::Processes => "pid.available",
        }
    }

    /// The name of the resource in messages about pods.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::PodDisk | Self::ImageDisk => "ephemeral-storage",
            Self::PodFiles | Self::ImageFiles => "inodes",
            Self::Processes => "pids",
        }
    }

    /// The condition of a node that is short of the resource.
    pub fn condition(self) -> Condition {
        match self {
            Self::Memory => Condition::Memory,
            Self::Processes => Condition::Processes,
            _ => Condition::Disk,
        }
    }
}

/// A condition of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// `MemoryPressure`
    Memory,
    /// `DiskPressure`
    Disk,
    /// `PIDPressure`
    Processes,
}

impl Condition {
    /// All conditions.
    pub const ALL: [Self; 3] = [Self::Memory, Self::Disk, Self::Processes];

    /// The type of the condition, then two pairs of reason and message: for false and for true.
    fn words(self) -> (&'static str, [(&'static str, &'static str); 2]) {
        match self {
            Self::Memory => (
                "MemoryPressure",
                [
                    ("KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
                    ("KubeletHasInsufficientMemory", "kubelet has insufficient memory available"),
                ],
            ),
            Self::Disk => (
                "DiskPressure",
                [
                    ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
                    ("KubeletHasDiskPressure", "kubelet has disk pressure"),
                ],
            ),
            Self::Processes => (
                "PIDPressure",
                [
                    ("KubeletHasSufficientPID", "kubelet has sufficient PID available"),
                    ("KubeletHasInsufficientPID", "kubelet has insufficient PID available"),
                ],
            ),
        }
    }
}

impl Condition {
    /// The condition in the status of a Node.
    pub fn of_node(self, holds: bool, since: Timestamp) -> NodeCondition {
        let (type_, words) = self.words();
        let (reason, message) = words[usize::from(holds)];
        NodeCondition {
            type_: type_.to_owned(),
            status: if holds { "True" } else { "False" }.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_transition_time: Some(since.to_time()),
            last_heartbeat_time: Some(since.to_time()),
        }
    }
}

/// The amount of a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Supply {
    /// The available amount.
    pub available: u64,
    /// The total amount.
    pub capacity: u64,
}

/// The amount that must be available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    /// An absolute amount.
    Amount(u64),
    /// A percentage of the total amount.
    Percent(u64),
}

impl Threshold {
    /// Reads `100Mi` or `10%`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is neither a quantity (100Mi) nor a percentage (10%)");
        if let Some(percent) = text.strip_suffix('%') {
            let percent = percent.parse().ok().filter(|percent| *percent <= 100);
            return percent.map(Self::Percent).ok_or_else(wrong);
        }
        let amount = Quantity::parse(text).ok().and_then(|q| u64::try_from(q.as_units()).ok());
        amount.map(Self::Amount).ok_or_else(wrong)
    }

    /// The threshold as an absolute amount of this supply.
    pub fn of(self, supply: Supply) -> u64 {
        match self {
            Self::Amount(amount) => amount,
            Self::Percent(percent) => supply.capacity / 100 * percent,
        }
    }
}

/// The rules for evicting pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictionRules {
    /// Thresholds below which a pod is evicted immediately.
    pub hard: BTreeMap<Signal, Threshold>,
    /// Thresholds below which a pod is evicted when the shortage has lasted for this time.
    pub soft: BTreeMap<Signal, (Threshold, Duration)>,
    /// The maximum grace period of a pod that is evicted for a soft threshold.
    pub soft_grace_max: Duration,
    /// The time for which a condition stays true after the end of the shortage.
    pub transition: Duration,
}

impl Default for EvictionRules {
    /// The defaults of the kubelet.
    fn default() -> Self {
        Self {
            hard: BTreeMap::from([
                (Signal::Memory, Threshold::Amount(100 << 20)),
                (Signal::PodDisk, Threshold::Percent(10)),
                (Signal::PodFiles, Threshold::Percent(5)),
                (Signal::ImageDisk, Threshold::Percent(15)),
                (Signal::ImageFiles, Threshold::Percent(5)),
            ]),
            soft: BTreeMap::new(),
            soft_grace_max: Duration::ZERO,
            transition: Duration::from_secs(5 * 60),
        }
    }
}

/// A shortage for which a pod has to be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The resource.
    pub of: Signal,
    /// The amount that must be available.
    pub threshold: u64,
    /// The available amount.
    pub available: u64,
    /// The longest time that a pod may take to stop.
    pub grace_max: Duration,
}

/// The grace period of a pod that is evicted for a hard threshold (as in the kubelet).
pub const HARD_GRACE: Duration = Duration::from_secs(1);

/// The agent's memory of earlier shortages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// The time since which each supply has been below its soft threshold.
    short_since: BTreeMap<Signal, Timestamp>,
    /// The last time at which there was a cause for each condition.
    last_short: BTreeMap<Condition, Timestamp>,
}

impl Pressure {
    /// Compares the supplies with the thresholds; returns the first shortage, if there is one.
    pub fn look(
        &mut self,
        supplies: &BTreeMap<Signal, Supply>,
        rules: &EvictionRules,
        now: Timestamp,
    ) -> Option<Shortage> {
        let below = |signal: &Signal, threshold: Threshold| {
            let supply = *supplies.get(signal)?;
            let threshold = threshold.of(supply);
            (supply.available < threshold).then_some((threshold, supply.available))
        };
        let mut first: Option<Shortage> = None;
        for of in Signal::ALL {
            let hard = rules.hard.get(&of).and_then(|threshold| below(&of, *threshold));
            let soft = rules
                .soft
                .get(&of)
                .and_then(|(threshold, after)| Some((below(&of, *threshold)?, *after)));
            if soft.is_some() {
                self.short_since.entry(of).or_insert(now);
            } else {
                self.short_since.remove(&of);
            }
            if hard.is_some() || soft.is_some() {
                self.last_short.insert(of.condition(), now);
            }
            let since = self.short_since.get(&of);
            let is_over = |after: Duration| since.is_some_and(|since| *since + after <= now);
            let due = match (hard, soft) {
                (Some(found), _) => Some((found, HARD_GRACE)),
                (None, Some((found, after))) if is_over(after) => {
                    Some((found, rules.soft_grace_max))
                }
                _ => None,
            };
            first = first.or(due.map(|((threshold, available), grace_max)| Shortage {
                of,
                threshold,
                available,
                grace_max,
            }));
        }
        first
    }

    /// Whether a condition is true, according to the last comparison.
    pub fn holds(&self, condition: Condition, rules: &EvictionRules, now: Timestamp) -> bool {
        let last = self.last_short.get(&condition);
        last.is_some_and(|last| *last == now || *last + rules.transition > now)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn supplies(memory: u64) -> BTreeMap<Signal, Supply> {
        [(Signal::Memory, Supply { available: memory, capacity: 1 << 30 })].into()
    }

    #[test]
    fn thresholds_are_amounts_or_percentages() {
        let supply = Supply { available: 0, capacity: 2000 };
        assert_eq!(Threshold::parse("1Ki").unwrap().of(supply), 1024);
        assert_eq!(Threshold::parse("10%").unwrap().of(supply), 200);
        for wrong in ["", "-1", "101%", "lots"] {
            assert!(Threshold::parse(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn pressure_condition_persists_for_the_transition_period() {
        let (mut pressure, rules) = (Pressure::default(), EvictionRules::default());
        let at = Timestamp(0);
        assert_eq!(pressure.look(&supplies(1 << 29), &rules, at), None);
        assert!(!pressure.holds(Condition::Memory, &rules, at));
        let short = pressure.look(&supplies(50 << 20), &rules, at.plus_seconds(10)).unwrap();
        assert_eq!(
            (short.of, short.threshold, short.grace_max),
            (Signal::Memory, 100 << 20, HARD_GRACE)
        );
        for (seconds, holds) in [(20, true), (309, true), (310, false)] {
            let now = at.plus_seconds(seconds);
            assert_eq!(pressure.look(&supplies(1 << 29), &rules, now), None);
            assert_eq!(pressure.holds(Condition::Memory, &rules, now), holds, "{seconds}");
            assert!(!pressure.holds(Condition::Disk, &rules, now));
        }
    }

    #[test]
    fn soft_threshold_evicts_only_after_its_grace_period() {
        let soft = (Threshold::Amount(500 << 20), Duration::from_secs(60));
        let rules = EvictionRules {
            soft: [(Signal::Memory, soft)].into(),
            soft_grace_max: Duration::from_secs(30),
            ..EvictionRules::default()
        };
        let mut pressure = Pressure::default();
        let mut look = |memory: u64, seconds| {
            let short =
                pressure.look(&supplies(memory), &rules, Timestamp(0).plus_seconds(seconds));
            short.map(|short| short.grace_max.as_secs())
        };
        assert_eq!(look(300 << 20, 0), None);
        assert_eq!(look(300 << 20, 59), None);
        assert_eq!(look(300 << 20, 60), Some(30));
        assert_eq!(look(600 << 20, 70), None, "enough again: the time counts anew");
        assert_eq!(look(300 << 20, 80), None);
        assert_eq!(look(50 << 20, 90), Some(1), "a hard threshold does not wait");
    }

    proptest! {
        /// Only a supply below its threshold causes an eviction or a condition.
        #[test]
        fn no_pressure_while_resources_are_above_their_thresholds(looks in proptest::collection::vec(
            (proptest::collection::vec(0u64..=100, 6), 0i64..1000), 1..20,
        )) {
            let rules = EvictionRules::default();
            let (mut pressure, mut now) = (Pressure::default(), Timestamp(0));
            let mut last_short = BTreeMap::new();
            for (percent, seconds) in looks {
                now = now.plus_seconds(seconds);
                let all = Signal::ALL.into_iter().zip(&percent);
                let supplies: BTreeMap<Signal, Supply> = all
                    .map(|(of, percent)| (of, Supply { available: percent << 30, capacity: 100 << 30 }))
                    .collect();
                let is_short = |of: &Signal| {
                    let threshold = rules.hard.get(of).map(|t| t.of(supplies[of]));
                    threshold.is_some_and(|threshold| supplies[of].available < threshold)
                };
                let short = pressure.look(&supplies, &rules, now);
                prop_assert_eq!(short.map(|s| s.of), Signal::ALL.into_iter().find(is_short));
                for of in Signal::ALL.into_iter().filter(is_short) {
                    last_short.insert(of.condition(), now);
                }
                for condition in Condition::ALL {
                    let since = last_short.get(&condition).map(|at: &Timestamp| now.since(*at));
                    let expected = since.is_some_and(|since| since < rules.transition);
                    prop_assert_eq!(pressure.holds(condition, &rules, now), expected);
                }
            }
        }
    }
}
