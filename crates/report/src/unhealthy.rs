//! The objects that need attention: the first lines of `mainstay status` and of the status branch.

use std::collections::BTreeSet;

use k8s_openapi::{
    api::{batch::v1::CronJob, core::v1::Service, networking::v1::Ingress},
    jiff,
};
use model::{GroupKind, Key, Object, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{MAIN_SOURCE, View};

/// Seconds for which a workload without a known fault may be unavailable before it is reported.
/// After the same time, its commit is degraded.
const GRACE_SECONDS: i64 = 30;

/// The health of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HealthLine {
    /// The kind of the object, for example `Deployment`.
    pub kind: String,
    /// The namespace of the object; absent for cluster-scoped kinds.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The name of the object.
    pub name: String,
    /// How many parts of the object are ready.
    pub ready: u64,
    /// How many parts the object should have.
    pub desired: u64,
    /// Whether nothing is left to do for the object.
    pub settled: bool,
    /// Whether something is wrong. An object that is neither settled nor faulty only needs time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub faulty: bool,
    /// Since when a workload has had fewer available pods than it needs (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unavailable_since: Option<String>,
    /// The state in one word (`Complete`, `Progressing`, `CrashLoopBackOff`).
    pub state: String,
    /// The reason for the state, in one sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The full ID of the commit that last changed the object. Absent if the object is not managed
    /// by Git.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The source of the object, if it is not the main source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

impl HealthLine {
    pub(super) fn of(view: &View, object: &Object) -> Self {
        let (key, health) = (object.key(), health::of(view, object));
        let origin = view.origin(key);
        let source = origin.map(|origin| origin.source.to_string());
        Self {
            kind: key.kind.kind.to_string(),
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
            ready: health.ready,
            desired: health.desired,
            settled: health.settled,
            faulty: health.is_faulty,
            unavailable_since: health.unavailable_since.map(|since| since.to_string()),
            state: health.reason,
            message: health.message,
            commit: origin.map(|origin| origin.commit.to_string()),
            source: source.filter(|source| source != MAIN_SOURCE),
        }
    }

    /// Whether the object is a workload that is unavailable because of a fault.
    pub fn is_down(&self) -> bool {
        self.faulty && self.unavailable_since.is_some()
    }

    /// Whether the object is a Deployment whose canary has an unreadable record.
    pub fn is_held_deployment(&self) -> bool {
        self.kind == "Deployment" && self.state == health::UNREADABLE
    }

    /// The line at the given time: a workload that stays unavailable is faulty regardless of its
    /// pods' status, unless it is waiting for its turn.
    pub(super) fn at(mut self, now: Timestamp) -> Self {
        let since = self.unavailable_since.as_ref().and_then(|t| t.parse::<jiff::Timestamp>().ok());
        let end = since.map(|since| Timestamp(since.as_millisecond()).plus_seconds(GRACE_SECONDS));
        // The reason of a custom resource is its operator's.
        let is_workload = kinds::workloads().iter().any(|workload| workload.kind == self.kind);
        let is_waiting = is_workload && self.state == health::WAITING;
        if !self.faulty && !is_waiting && end.is_some_and(|end| end <= now) {
            self.faulty = true;
            if is_workload {
                health::UNAVAILABLE.clone_into(&mut self.state);
            }
        }
        self
    }

    /// `StatefulSet shop/db is down (0/1): Unschedulable: pod db-0: 0/3 nodes are available: …`
    pub fn sentence(&self) -> String {
        let Self { kind, namespace, name, ready, desired, state, message, .. } = self;
        let slash = if namespace.is_empty() { "" } else { "/" };
        let mut text = format!("{kind} {namespace}{slash}{name}");
        if self.is_down() {
            let how = if *ready == 0 { "is down" } else { "is partially down" };
            text += &format!(" {how} ({ready}/{desired})");
        }
        text += &format!(": {state}");
        if !message.is_empty() {
            // A container controls its own termination message.
            text += &format!(": {}", message.trim_end().replace(char::is_control, " "));
        }
        text
    }
}

/// The workloads that no other object controls, excluding mainstay's own components, Deployments
/// first.
pub(super) fn workloads(view: &View) -> Vec<&Object> {
    let kinds = kinds::workloads();
    let all = kinds.iter().flat_map(|kind| view.of_kind(kind, None));
    all.filter(|o| health::controller(view, o).is_none() && !kinds::is_part_pod(o)).collect()
}

/// The objects besides workloads whose health is reported: those of Git, all Services, Ingresses
/// and CronJobs, the custom resources that are not a part of another, the nodes, and the records
/// that cannot be read.
pub(super) fn others(view: &View) -> Vec<&Object> {
    let kinds =
        [GroupKind::of::<Service>(), GroupKind::of::<Ingress>(), GroupKind::of::<CronJob>()];
    let all = kinds.iter().flat_map(|kind| view.of_kind(kind, None)).map(Object::key);
    let nodes = view.agent_nodes().map(|(object, _)| object.key());
    let owned = view.origins().map(|(key, _)| key).filter(|key| !kinds::is_workload(key));
    let helm =
        crate::releases::records(view).filter(|one| kinds::helm::record_problem(one).is_some());
    let unreadable = helm.chain(canary::unreadable::records(view)).map(Object::key);
    let custom = view.kinds().custom().flat_map(|info| view.of_kind(&info.group_kind(), None));
    let custom =
        custom.filter(|one| !one.controller().is_some_and(|owner| health::is_custom(&owner.kind)));
    let keys: BTreeSet<&Key> =
        all.chain(custom.map(Object::key)).chain(nodes).chain(owned).chain(unreadable).collect();
    keys.into_iter().filter_map(|key| view.object(key)).collect()
}

/// The faulty or unavailable objects among those that `includes` accepts. A View has no clock, so
/// [`faults_at`] removes the workloads that are only starting.
pub(super) fn unhealthy(view: &View, includes: impl Fn(&Object) -> bool) -> Vec<HealthLine> {
    let objects = workloads(view).into_iter().chain(others(view)).filter(|o| includes(o));
    let lines = objects.map(|object| HealthLine::of(view, object));
    let mut lines: Vec<_> = lines.filter(|l| l.faulty || l.unavailable_since.is_some()).collect();
    lines.sort_by_key(rank);
    lines
}

/// The lines that are faulty at a time, workloads that are down first.
pub(super) fn faults_at(lines: Vec<HealthLine>, now: Timestamp) -> Vec<HealthLine> {
    let mut lines: Vec<_> = lines.into_iter().map(|l| l.at(now)).filter(|l| l.faulty).collect();
    lines.sort_by_key(rank);
    lines
}

fn rank(line: &HealthLine) -> (bool, bool) {
    (!line.is_down(), line.is_down() && line.ready > 0)
}
