//! The workloads of a source that are not at their desired state. The `health` crate evaluates each
//! workload; this module adds commit-specific information: files, hooks, and objects that are in
//! the commit but missing from the cluster.

use std::collections::BTreeSet;

use controller_core::{Inputs, pods, revisions, revisions::REVISION};
use health::Shortfall;
pub(crate) use health::{has_pods, newest_pods};
use k8s_openapi::api::{
    apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
    core::v1::{Pod, Service},
};
use kinds::{HookPhase, order};
use model::{GroupKind, Key, Object, Problem, Timestamp};
use state::{Ending, Origin, View};

/// The pods of a workload's newest version.
pub(crate) fn version<'a>(view: &'a View, object: &'a Object) -> Vec<&'a Object> {
    if object.key().is::<StatefulSet>() || object.key().is::<DaemonSet>() {
        let mut pods = newest_pods(view, object);
        pods.retain(|pod| revisions::is_newest(view, object, pod));
        return pods;
    }
    let Some(deployment) = object.view::<Deployment>() else { return newest_pods(view, object) };
    let sets = view.owned_by(object.uid()).filter(|o| o.key().is::<ReplicaSet>());
    let sets = sets.map(|set| (set, newest_pods(view, set)));
    // With the `Recreate` strategy, the previous set has the newest revision until its pods are
    // gone.
    let template = canary::versions::template(view, object.key(), deployment);
    let is_newest = |set: &Object| {
        set.annotation(REVISION) == object.annotation(REVISION)
            && set.view().is_some_and(|set| revisions::same_template(set, &template))
    };
    // The pods are checked first: most sets have none, and reading the revision means decoding the
    // set.
    let newest = sets.filter(|(set, pods)| !pods.is_empty() && is_newest(set));
    newest.flat_map(|(_, pods)| pods).collect()
}

/// The workloads that are not at their desired state, and the number of all workloads.
pub(crate) struct HealthSummary {
    pub(crate) count: usize,
    pub(crate) waiting: Vec<Waiting>,
}

/// One workload that is not at its desired state.
pub(crate) struct Waiting {
    pub(crate) key: Key,
    /// Whether the workload will not become ready by itself.
    pub(crate) failed: bool,
    pub(crate) reason: String,
    /// The time since which the workload has had fewer available pods than required.
    pub(crate) away_since: Option<Timestamp>,
    pub(crate) problem: Problem,
}

impl Waiting {
    /// Whether its release was aborted. That is final, whatever happens to its nodes.
    pub(crate) fn is_aborted(&self) -> bool {
        self.reason == canary::ABORTED
    }

    /// Whether it waits for other workloads, or for steps that have deadlines of their own.
    pub(crate) fn waits_for_others(&self) -> bool {
        [health::WAITING, canary::IN_PROGRESS].contains(&&*self.reason)
    }
}

/// Checks all workloads and custom resources of a source. Other objects are at their desired state
/// as soon as they are stored.
pub(crate) fn health_summary(view: &View, source: &str) -> HealthSummary {
    let mut summary = HealthSummary { count: 0, waiting: Vec::new() };
    let head = view.head_of(source).and_then(|head| view.commit_of(source, &head.commit));
    let ran = head.is_some_and(|commit| commit.status.timings.healthy_at.is_some());
    for kind in kinds::workloads() {
        let all = view.origins_of(&kind);
        for (key, origin) in all.filter(|(_, origin)| origin.source == source) {
            let hook = view.object(key).filter(|_| view.is_hook(key));
            let hook = hook.and_then(|object| order(object).hook);
            if hook.is_some_and(|hook| hook.phase == HookPhase::SyncFail) {
                continue;
            }
            // Hooks count only until the commit is healthy.
            let shortfall = shortfall(view, key).filter(|_| hook.is_none() || !ran);
            // A hook that failed for a commit that was rolled back is neither awaited nor ready.
            let ending = hook.and_then(|_| Ending::of(view.object(key)?));
            summary.count += usize::from(shortfall.is_some() || ending != Some(Ending::Failed));
            if let Some(health) = shortfall {
                let what = hook.map(|hook| format!("{} hook ", hook.phase.as_str()));
                let message = format!("{}{key}: {}", what.unwrap_or_default(), health.text);
                let (file, line) = (origin.file.clone(), origin.line);
                summary.waiting.push(Waiting {
                    key: key.clone(),
                    failed: health.failed,
                    reason: health.reason,
                    away_since: health.unavailable_since,
                    problem: Problem { file, line, field: String::new(), message, reason: None },
                });
            }
        }
    }
    for (key, origin) in custom_resources(view).filter(|(_, origin)| origin.source == source) {
        let Some(object) = view.object(key) else { continue };
        let own = health::of(view, object);
        summary.count += usize::from(own.reason != health::NOT_REPORTED);
        let Some(health) = (!own.settled).then(|| health::shortfall(view, object)).flatten() else {
            continue;
        };
        // Its pods get the deadline of the commit to start, as those of a workload do.
        let is_starting =
            !ran && !own.is_faulty && !health::owned_workloads(view, object).is_empty();
        let (file, line, message) =
            (origin.file.clone(), origin.line, format!("{key}: {}", health.text));
        summary.waiting.push(Waiting {
            key: key.clone(),
            failed: health.failed,
            reason: health.reason,
            away_since: health.unavailable_since.filter(|_| !is_starting),
            problem: Problem { file, line, message, ..Problem::default() },
        });
    }
    skip_grace(view, source, &mut summary.waiting);
    add_doubted(view, source, &mut summary.waiting);
    summary
}

/// The reason of a workload that looks ready, but has a pod on a node with a fault. That is never
/// the fault of a commit.
pub(crate) const NODE_FAULT: &str = "NodeFault";

/// Seconds for which a workload may be unavailable before the applied commit counts as degraded. A
/// replaced pod is ready by then, so Git does not get a note for every restart.
pub(crate) const AWAY_SECONDS: i64 = 30;

/// The object of a source that a pod belongs to.
fn owner_in<'a>(view: &'a View, source: &str, pod: &'a Object) -> Option<(&'a Key, &'a Origin)> {
    let mut owners = std::iter::successors(Some(pod), |one| health::controller(view, one)).take(4);
    owners.find_map(|one| Some((one.key(), view.origin_in(source, one.key())?)))
}

/// A Service of a source that clients reach at the ports of every node.
fn exposed_service<'a>(view: &'a View, source: &str) -> Option<(&'a Key, &'a Origin)> {
    let has_node_ports = |key: &Key| {
        let spec = view.object(key).and_then(|one| one.view::<Service>()?.spec.as_ref());
        spec.iter()
            .flat_map(|spec| spec.ports.iter().flatten())
            .any(|port| port.node_port.is_some())
    };
    view.origins_of(&GroupKind::of::<Service>())
        .find(|(key, origin)| origin.source == source && has_node_ports(key))
}

/// Adds the workloads that have a ready pod on a node with a fault, or else a Service whose
/// requests that node drops.
fn add_doubted(view: &View, source: &str, waiting: &mut Vec<Waiting>) {
    let mut known = BTreeSet::from_iter(waiting.iter().map(|one| one.key.clone()));
    for (node, doubt) in health::doubted_nodes(view) {
        let ready = view.pods_on(&node).filter(|pod| pod.view().is_some_and(pods::is_ready));
        let mut owners = Vec::from_iter(ready.filter_map(|pod| owner_in(view, source, pod)));
        if owners.is_empty() && doubt.blocks_services {
            owners.extend(exposed_service(view, source));
        }
        for (key, origin) in owners.into_iter().filter(|(key, _)| known.insert((*key).clone())) {
            let (file, line) = (origin.file.clone(), origin.line);
            let message = format!("{key}: {}", doubt.message);
            waiting.push(Waiting {
                key: key.clone(),
                failed: false,
                reason: NODE_FAULT.to_owned(),
                away_since: doubt.since,
                problem: Problem { file, line, message, ..Problem::default() },
            });
        }
    }
}

/// A workload that an unreachable node has taken down gets no grace period: noticing the node took
/// longer than that.
fn skip_grace(view: &View, source: &str, waiting: &mut [Waiting]) {
    for (node, noticed_at) in health::unreachable_nodes(view) {
        let owners = view.pods_on(&node).filter_map(|pod| owner_in(view, source, pod));
        let keys = BTreeSet::from_iter(owners.map(|(key, _)| key));
        for one in waiting.iter_mut().filter(|one| keys.contains(&one.key)) {
            one.away_since = one.away_since.min(Some(noticed_at.plus_seconds(-AWAY_SECONDS)));
        }
    }
}

/// The custom resources that have just changed, and whose good status may be about their previous
/// version, each with the time until which its operator can object.
pub(crate) fn unconfirmed(
    view: &View,
    source: &str,
    inputs: &Inputs<'_>,
) -> Vec<(Waiting, Timestamp)> {
    const REACTION_SECONDS: i64 = 10;
    let waiting = |(key, origin): (&Key, &Origin)| {
        let changed_at = view.commit_of(source, &origin.commit)?.status.timings.admitted_at?;
        let until = inputs.after_leader(Timestamp(changed_at), REACTION_SECONDS);
        let object =
            view.object(key).filter(|one| inputs.now < until && one.meta().generation > Some(1))?;
        let own = Some(health::of(view, object))
            .filter(|own| own.settled && !health::reports_generation(object))?;
        let problem = Problem {
            message: format!("{key}: waiting for its controller to react to the change"),
            ..Problem::default()
        };
        let waiting = Waiting {
            key: key.clone(),
            failed: false,
            reason: health::WAITING.to_owned(),
            away_since: None,
            problem,
        };
        (own.reason != health::NOT_REPORTED).then_some((waiting, until))
    };
    custom_resources(view)
        .filter(|(_, origin)| origin.source == source)
        .filter_map(waiting)
        .collect()
}

/// The workloads that come from Git.
pub(crate) fn workloads(view: &View) -> impl Iterator<Item = &Key> {
    kinds::workloads().into_iter().flat_map(|kind| view.origins_of(&kind)).map(|(key, _)| key)
}

/// The custom resources that come from Git.
pub(crate) fn custom_resources(view: &View) -> impl Iterator<Item = (&Key, &Origin)> {
    let kinds = view.kinds().custom().map(|info| info.group_kind()).filter(health::is_custom);
    kinds.flat_map(|kind| view.origins_of(&kind))
}

/// Whether an object exists and is at its desired state.
pub(crate) fn is_current(view: &View, key: &Key) -> bool {
    shortfall(view, key).is_none()
}

fn shortfall(view: &View, key: &Key) -> Option<Shortfall> {
    if let Some(ending) = view.origin(key).and_then(|origin| origin.ended) {
        return (ending == Ending::Failed).then(|| Shortfall::failure("Failed", "has failed"));
    }
    let Some(object) = view.object(key) else {
        let text = "not found: it was deleted but is still defined in the commit";
        let unavailable_since = Some(Timestamp(0));
        return Some(Shortfall { unavailable_since, ..Shortfall::in_progress(text) });
    };
    let shortfall = health::shortfall(view, object);
    if !view.is_hook(key) || order(object).hook.is_none() {
        return shortfall;
    }
    // A hook must run to completion, and is never unavailable.
    let is_running = object.view::<Pod>().is_some_and(|pod| pods::phase(pod) != "Succeeded");
    let shortfall =
        shortfall.or_else(|| is_running.then(|| Shortfall::in_progress("has not completed")))?;
    Some(Shortfall { unavailable_since: None, ..shortfall })
}
