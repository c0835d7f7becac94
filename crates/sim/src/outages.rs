//! The invariant that a Healthy commit is really running: a commit is not Healthy while one of its
//! workloads has had no pod for longer than the cluster may take to notice.
//!
//! The evidence is the pods in State and the containers on the machines, never the status of a
//! workload or the code that evaluates health.

use std::{collections::BTreeMap, time::Duration};

use controllers::Proposal;
use k8s_openapi::api::{
    apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
    core::v1::{Pod, ReplicationController},
};
use kinds::{Commit, CommitState};
use model::{Key, Object, Revision, Timestamp};
use state::View;

use super::machine::Machine;

/// The time between two searches for outages.
const SEARCH_EVERY: Duration = Duration::from_secs(1);

/// The longest time without a ready pod: the 30 s of a commit's grace, and some for its controller.
const UNREADY_MAX: Duration = Duration::from_secs(35);

/// The longest time without a running container: before the grace period starts, the pods' node may
/// be unreachable for 50 s.
const STOPPED_MAX: Duration = Duration::from_secs(95);

/// The workloads that are down, as an observer of the whole world sees them.
#[derive(Debug, Default)]
pub(super) struct Outages {
    /// By the uid of the workload.
    open: BTreeMap<String, Outage>,
    searched_at: Timestamp,
    revision: Revision,
    /// The term and the offset of the servers' clocks at the last check.
    leader: (u64, i64),
    was_clock_set: bool,
    /// Whether stored times may come from a clock that no present server knows.
    are_times_void: bool,
}

#[derive(Debug)]
struct Outage {
    key: Key,
    unready_since: Option<Timestamp>,
    stopped_since: Option<Timestamp>,
    /// Whether the last search already found the commit wrongly Healthy. One search is not enough,
    /// because a commit that has just become the head has not been evaluated yet.
    is_overdue: bool,
}

impl Outages {
    /// Checks the invariant after an event, and returns its violation. Time counts only under one
    /// leader that can write; `view` is that leader's.
    pub(super) fn check(
        &mut self,
        view: Option<&View>,
        machines: &[&Machine],
        now: Timestamp,
    ) -> Option<String> {
        let Some(view) = view.filter(|_| !self.are_times_void) else {
            self.open.clear();
            return None;
        };
        self.examine(view, machines, now)
    }

    /// Records the current term and the offset of the servers' clocks.
    pub(super) fn follow_leader(&mut self, term: u64, clock_ahead_ms: i64) {
        if self.leader != (term, clock_ahead_ms) {
            self.open.clear();
            self.was_clock_set |= self.leader.1 != clock_ahead_ms;
            self.are_times_void |= self.was_clock_set && self.leader.0 != term;
            self.leader = (term, clock_ahead_ms);
        }
    }

    fn examine(&mut self, view: &View, machines: &[&Machine], now: Timestamp) -> Option<String> {
        let is_due = self.searched_at + SEARCH_EVERY <= now;
        if is_due {
            self.searched_at = now;
            self.search(view);
        }
        // A pod may be ready for less than the time between two searches.
        if is_due || self.revision != view.revision() {
            self.revision = view.revision();
            self.open.retain(|uid, outage| outage.update(view, uid, machines, now));
        }
        let mut all = self.open.values_mut().filter(|_| is_due);
        all.find_map(|outage| outage.violation(view, now))
    }

    /// Adds every workload of Git; [`Outage::update`] drops those that run.
    fn search(&mut self, view: &View) {
        let keys = view.origins().map(|(key, _)| key).filter(|key| kinds::is_workload(key));
        for object in keys.filter_map(|key| view.object(key)) {
            self.open.entry(object.uid().to_owned()).or_insert_with(|| Outage {
                key: object.key().clone(),
                unready_since: None,
                stopped_since: None,
                is_overdue: false,
            });
        }
    }
}

impl Outage {
    /// Returns whether the workload is still down.
    fn update(&mut self, view: &View, uid: &str, machines: &[&Machine], now: Timestamp) -> bool {
        let workload = view.object(&self.key).filter(|o| o.uid() == uid && wants_pods(o));
        let Some(workload) = workload else { return false };
        let pods = report::pods_of(view, workload);
        let is_ready =
            pods.iter().filter_map(|pod| pod.view::<Pod>()).any(controllers::pods::is_ready);
        let runs =
            |pod: &&Object| machines.iter().flat_map(|m| m.uids()).any(|u| u == (pod.uid(), true));
        // It is impossible to know what is running under a hung container runtime.
        let may_run = machines.iter().any(|machine| machine.hangs) || pods.iter().any(runs);
        let since = |before: Option<Timestamp>| before.unwrap_or(now);
        self.unready_since = (!is_ready).then(|| since(self.unready_since));
        self.stopped_since = (!may_run).then(|| since(self.stopped_since));
        !is_ready || !may_run
    }

    fn violation(&mut self, view: &View, now: Timestamp) -> Option<String> {
        let was_overdue = std::mem::take(&mut self.is_overdue);
        let source = &view.origin(&self.key)?.source;
        let head = &view.head_of(source)?.commit;
        view.commit_of(source, head).filter(|commit| is_healthy(commit))?;
        let limits = [
            ("ready pod", self.unready_since, UNREADY_MAX),
            ("running container", self.stopped_since, STOPPED_MAX),
        ];
        let (what, seconds) = limits.into_iter().find_map(|(what, since, limit)| {
            Some((what, Some(now.since(since?)).filter(|time| *time > limit)?.as_secs()))
        })?;
        self.is_overdue = true;
        let (commit, key) = (head.short(), &self.key);
        was_overdue
            .then(|| format!("{commit} is Healthy, but {key} has had no {what} for {seconds} s"))
    }
}

/// A commit with earlier faults reports them, and its source is degraded.
fn is_healthy(commit: &Commit) -> bool {
    commit.status.state == CommitState::Healthy && !commit.status.has_earlier_faults()
}

/// Whether a workload should have a pod at all times.
fn wants_pods(object: &Object) -> bool {
    let replicas = |number: Option<i32>| number.unwrap_or(1) > 0;
    object.view::<Deployment>().is_some_and(|d| replicas(d.spec.replicas))
        || object.view::<StatefulSet>().is_some_and(|set| replicas(set.spec.replicas))
        || object.view::<ReplicaSet>().is_some_and(|set| replicas(set.spec.replicas))
        || object
            .view::<ReplicationController>()
            .is_some_and(|of| replicas(of.spec.as_ref().and_then(|spec| spec.replicas)))
        || object
            .view::<DaemonSet>()
            .is_some_and(|set| set.status.as_ref().is_some_and(|s| s.desired_number_scheduled > 0))
        || object.view::<Pod>().is_some_and(|pod| !controllers::pods::is_over(pod))
}

/// For [`Defect::UnseenOutage`](super::Defect::UnseenOutage): whether a proposal changes a healthy
/// commit although every Deployment is available.
pub(super) fn is_unseen(view: &View, proposal: &Proposal) -> bool {
    let is_unavailable = |deployment: &Deployment| {
        let mut conditions = deployment.status.iter().flat_map(|s| s.conditions.iter().flatten());
        conditions.any(|c| c.reason.as_deref() == Some("MinimumReplicasUnavailable"))
    };
    view.object(&proposal.key).and_then(Object::view).is_some_and(is_healthy)
        && !view.list::<Deployment>(None).any(|(_, deployment)| is_unavailable(deployment))
}
