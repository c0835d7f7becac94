//! The state of a workload with replicas, in the same terms for all kinds.

use std::borrow::Cow;

use k8s_openapi::{
    api::{
        apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
        core::v1::ReplicationController,
    },
    apimachinery::pkg::apis::meta::v1::Time,
};
use model::{Object, Timestamp};

use crate::value::{Health, Shortfall, WAITING, count, progress};

/// The type of the condition that records since when a workload has had too few available pods. The
/// pods cannot record that, because they are replaced or missing.
pub const UNAVAILABLE: &str = "Unavailable";

const DEADLINE_EXCEEDED: &str = "ProgressDeadlineExceeded";

/// A condition of any kind of workload.
#[derive(Clone, Debug)]
struct Condition {
    kind: String,
    status: String,
    reason: String,
    message: String,
    since: Option<Timestamp>,
}

/// Converts the conditions of a status. Each kind has its own type with the same fields, and some
/// of these types have an `Option<String>` where others have a `String`.
macro_rules! conditions {
    ($status:expr) => {
        $status.conditions.into_iter().flatten().map(|c| Condition {
            kind: text(c.type_),
            status: text(c.status),
            reason: text(c.reason),
            message: text(c.message),
            since: c.last_transition_time.as_ref().map(|time: &Time| Timestamp::from(time)),
        })
    };
}

fn text(field: impl Into<Option<String>>) -> String {
    field.into().unwrap_or_default()
}

/// The state of a workload with replicas, from its own status.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replicas {
    /// Whether the status describes the current spec.
    is_observed: bool,
    /// Whether the pods are replaced when the template changes.
    is_rolled: bool,
    /// Whether pods of an earlier version may stay, because the rollout is paused or users replace
    /// the pods.
    is_partial: bool,
    is_paused: bool,
    desired: i32,
    /// The number of pods that should have the newest version.
    renewed: i32,
    all: i32,
    updated: i32,
    available: i32,
    /// The reason why the workload waits for others.
    waiting: Option<String>,
    unavailable_since: Option<Timestamp>,
    /// The condition that explains why the rollout is not progressing, or why pods are rejected.
    obstacle: Option<Box<Condition>>,
}

impl Replicas {
    /// `None` for other kinds. All workloads are checked at each change of any object, and decoding
    /// a status takes fifty times as long as reading this, so a stored object caches the result.
    pub(crate) fn of(object: &Object) -> Option<Cow<'_, Self>> {
        let key = object.key();
        let has_replicas = key.is::<Deployment>()
            || key.is::<StatefulSet>()
            || key.is::<DaemonSet>()
            || key.is::<ReplicaSet>()
            || key.is::<ReplicationController>();
        if !has_replicas {
            return None;
        }
        match object.gist(Self::decode) {
            Some(cached) => cached.as_ref().map(Cow::Borrowed),
            None => Self::decode(object).map(Cow::Owned),
        }
    }

    fn decode(object: &Object) -> Option<Self> {
        let object = object.apart();
        let deployment = object.view().map(Self::of_deployment);
        deployment
            .or_else(|| object.view().map(Self::of_replica_set))
            .or_else(|| object.view().map(Self::of_replication_controller))
            .or_else(|| object.view().map(Self::of_stateful_set))
            .or_else(|| object.view().map(Self::of_daemon_set))
    }

    fn of_conditions(conditions: impl Iterator<Item = Condition>) -> Self {
        let mut state = Self::default();
        let mut was_aborted = false;
        for condition in conditions {
            match (condition.kind.as_str(), condition.status.as_str()) {
                (canary::ABORTED, _) => was_aborted = true,
                (WAITING, _) => state.waiting = Some(condition.message),
                ("Available", "False") | (UNAVAILABLE, "True") => {
                    state.unavailable_since = condition.since;
                }
                ("Progressing", "False") => state.obstacle = Some(Box::new(condition)),
                ("ReplicaFailure", "True") if state.obstacle.is_none() => {
                    state.obstacle = Some(Box::new(condition));
                }
                _ => {}
            }
        }
        // The release reports its abort. The condition is for kubectl, and may outlast the revert.
        state.obstacle.take_if(|_| was_aborted);
        state
    }

    fn of_deployment(deployment: &Deployment) -> Self {
        let status = deployment.status.clone().unwrap_or_default();
        let is_paused = deployment.spec.paused == Some(true);
        let desired = deployment.spec.replicas.unwrap_or(1);
        Self {
            is_observed: status.observed_generation >= deployment.metadata.generation,
            is_rolled: true,
            is_partial: is_paused,
            is_paused,
            desired,
            renewed: if is_paused { 0 } else { desired },
            all: status.replicas.unwrap_or(0),
            updated: status.updated_replicas.unwrap_or(0),
            available: status.available_replicas.unwrap_or(0),
            ..Self::of_conditions(conditions!(status))
        }
    }

    fn of_replica_set(set: &ReplicaSet) -> Self {
        let status = set.status.clone().unwrap_or_default();
        let desired = set.spec.replicas.unwrap_or(1);
        Self {
            is_observed: status.observed_generation >= set.metadata.generation,
            desired,
            renewed: desired,
            all: status.replicas,
            updated: status.replicas,
            available: status.available_replicas.unwrap_or(0),
            ..Self::of_conditions(conditions!(status))
        }
    }

    fn of_replication_controller(controller: &ReplicationController) -> Self {
        let status = controller.status.clone().unwrap_or_default();
        let desired = controller.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
        Self {
            is_observed: status.observed_generation >= controller.metadata.generation,
            desired,
            renewed: desired,
            all: status.replicas,
            updated: status.replicas,
            available: status.available_replicas.unwrap_or(0),
            ..Self::of_conditions(conditions!(status))
        }
    }

    fn of_stateful_set(set: &StatefulSet) -> Self {
        let status = set.status.clone().unwrap_or_default();
        let strategy = set.spec.update_strategy.clone().unwrap_or_default();
        let desired = set.spec.replicas.unwrap_or(1);
        let partition = strategy.rolling_update.and_then(|rolling| rolling.partition);
        let old = match strategy.type_.as_deref() {
            Some("OnDelete") => desired,
            _ => partition.unwrap_or(0).min(desired),
        };
        Self {
            is_observed: status.observed_generation >= set.metadata.generation,
            is_rolled: true,
            is_partial: old > 0,
            desired,
            renewed: desired - old,
            all: status.replicas,
            updated: status.updated_replicas.unwrap_or(0),
            available: status.available_replicas.unwrap_or(0),
            ..Self::of_conditions(conditions!(status))
        }
    }

    fn of_daemon_set(set: &DaemonSet) -> Self {
        let status = set.status.clone().unwrap_or_default();
        let strategy = set.spec.update_strategy.as_ref().and_then(|s| s.type_.as_deref());
        let (desired, is_manual) = (status.desired_number_scheduled, strategy == Some("OnDelete"));
        Self {
            is_observed: status.observed_generation >= set.metadata.generation,
            is_rolled: true,
            is_partial: is_manual,
            desired,
            renewed: if is_manual { 0 } else { desired },
            all: status.current_number_scheduled,
            updated: status.updated_number_scheduled.unwrap_or(0),
            available: status.number_available.unwrap_or(0),
            ..Self::of_conditions(conditions!(status))
        }
    }

    /// How the workload falls short; `None` at its desired state. `cause` gives the reason of a pod
    /// that does not run.
    pub(crate) fn shortfall(&self, cause: impl FnOnce() -> Option<String>) -> Option<Shortfall> {
        let shortfall = if !self.is_observed {
            Shortfall::in_progress("waiting for the controller to observe the latest change")
        } else if let Some(message) = &self.waiting {
            Shortfall::waiting(message)
        } else {
            let text = self.missing(cause)?;
            match self.obstacle.as_deref().filter(|c| c.reason == DEADLINE_EXCEEDED) {
                Some(c) => Shortfall::failure(DEADLINE_EXCEEDED, format!("{text}; {}", c.message)),
                None => Shortfall::in_progress(text),
            }
        };
        let unavailable_since = self.unavailable_since.filter(|_| self.is_unavailable());
        Some(Shortfall { unavailable_since, ..shortfall })
    }

    /// The replica counts take precedence: a server of an earlier release does not update the
    /// condition.
    fn is_unavailable(&self) -> bool {
        self.unavailable_since.is_some() && self.available < self.desired
    }

    fn missing(&self, cause: impl FnOnce() -> Option<String>) -> Option<String> {
        let &Self { desired, renewed, all, updated, available, .. } = self;
        // A pod that is missing or being deleted has no version: that is an outage, not an update.
        let is_updating = self.is_rolled && !(self.is_unavailable() && available <= updated);
        let text = if is_updating && updated < renewed {
            format!("{updated} of {renewed} pods are updated")
        } else if is_updating && all > updated && !self.is_partial {
            // Old pods remain because a new one is not ready, so that pod's cause is the full
            // explanation.
            return Some(cause().unwrap_or_else(|| match all - updated {
                1 => "1 old pod is pending termination".to_owned(),
                old => format!("{old} old pods are pending termination"),
            }));
        } else if available < desired {
            format!("{available} of {desired} pods are available")
        } else if !self.is_rolled && all > desired {
            format!("{all} pods exist, {desired} desired")
        } else {
            return None;
        };
        let refusal = self.obstacle.as_deref().filter(|c| c.kind == "ReplicaFailure");
        Some(match cause().or_else(|| refusal.map(|c| c.message.clone())) {
            Some(cause) => format!("{text}; {cause}"),
            None => text,
        })
    }

    /// Pods count as ready when they are available and, as far as the update strategy replaces
    /// pods, of the newest version. A status that is older than the spec does not count.
    pub(crate) fn health(&self) -> Health {
        let shortfall = self.shortfall(|| None);
        let current = self.updated.saturating_add(self.desired - self.renewed);
        let ready =
            if self.is_observed { self.available.min(current).min(self.desired) } else { 0 };
        let obstacle = self.obstacle.as_deref().filter(|_| shortfall.is_some());
        let (reason, message) = match (obstacle, &self.waiting) {
            (Some(obstacle), _) => (obstacle.reason.as_str(), obstacle.message.as_str()),
            (None, Some(message)) => (WAITING, message.as_str()),
            (None, None) if self.is_paused => ("Paused", ""),
            (None, None) => (progress(shortfall.is_none()), ""),
        };
        Health {
            settled: shortfall.is_none(),
            is_faulty: obstacle.is_some(),
            unavailable_since: shortfall.and_then(|shortfall| shortfall.unavailable_since),
            ..Health::new(count(Some(ready)), count(Some(self.desired)), reason, message)
        }
    }
}

/// Whether `there` pods of the newest version are all that a workload should have; `None` for
/// objects without replicas.
pub fn has_pods(object: &Object, there: i64) -> Option<bool> {
    let state = Replicas::of(object)?;
    Some(there >= i64::from(state.renewed) && (state.is_observed || !state.is_rolled))
}
