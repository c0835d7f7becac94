//! PodDisruptionBudgets: how many of their pods may be evicted now
//! (kubernetes.io/docs/concepts/workloads/pods/disruptions).
//!
//! An eviction decrements `status.disruptionsAllowed` and records its pod in the status. This fails
//! if the budget changed after the eviction read it. This controller then recounts the pods. A
//! recorded pod is treated as disrupted until it is deleted, or until it has existed for longer
//! than an eviction takes.

use std::collections::{BTreeMap, BTreeSet};

use canary::PodRoles;
use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch, condition, pods};
use k8s_openapi::{
    api::{
        apps::v1::{Deployment, ReplicaSet, StatefulSet},
        core::v1::{Pod, ReplicationController},
        policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus},
    },
    apimachinery::pkg::{apis::meta::v1::Condition, util::intstr::IntOrString},
};
use model::{GroupKind, Key, Object, Selector, Timestamp};
use scheduler::Budget;
use state::{Change, View};

use super::rollout;

/// Seconds for which a pod with a recorded eviction is treated as disrupted. After that its
/// deletion is considered failed, as in Kubernetes.
const EVICTION_SECONDS_MAX: i64 = 120;

/// Maintains the status of every PodDisruptionBudget.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "disruption-controller", affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<PodDisruptionBudget>(), None).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = &change.key;
    if key.is::<PodDisruptionBudget>() {
        return controller_core::still(key, view);
    }
    if let Some(namespaces) = PodRoles::changed_namespaces(change, view) {
        let budgets =
            namespaces.iter().flat_map(|name| view.list::<PodDisruptionBudget>(Some(name)));
        return budgets.map(|(budget, _)| budget.key().clone()).collect();
    }
    let budgets = || view.list::<PodDisruptionBudget>(Some(&key.namespace));
    let versions = || [&change.old, &change.new].into_iter().flatten();
    if key.is::<Pod>() {
        if shown(change.old.as_ref()) == shown(change.new.as_ref()) {
            return BTreeSet::new();
        }
        let guards = |(_, budget): &(&Object, &PodDisruptionBudget)| {
            selector(budget)
                .is_some_and(|s| versions().any(|p| s.matches(p.meta().labels.as_ref())))
        };
        return budgets().filter(guards).map(|(o, _)| o.key().clone()).collect();
    }
    let size = |o: &Option<Object>| o.as_ref().map(|o| (o.uid().to_owned(), replicas(o)));
    if is_scaled(&key.kind) && size(&change.old) != size(&change.new) {
        return budgets().map(|(o, _)| o.key().clone()).collect();
    }
    BTreeSet::new()
}

/// The fields of a pod that a budget depends on.
fn shown(object: Option<&Object>) -> Option<impl PartialEq> {
    let (object, pod) = (object?, object?.view::<Pod>()?);
    let owner = object.controller_uid().map(str::to_owned);
    let labels = object.meta().labels.clone();
    Some((object.uid().to_owned(), labels, owner, object.is_terminating(), pods::is_ready(pod)))
}

/// The selector of a budget's pods. A budget without a selector has no pods; an empty selector
/// matches every pod of the namespace.
fn selector(budget: &PodDisruptionBudget) -> Option<Selector> {
    Selector::from_label_selector(budget.spec.as_ref()?.selector.as_ref()?).ok()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key).filter(|o| !o.is_terminating()) else {
        return ReconcileResult::default();
    };
    let Some(budget) = object.view::<PodDisruptionBudget>() else {
        return ReconcileResult::default();
    };
    let mut status = budget.status.clone().unwrap_or_default();
    let Tally { noted, counts } = tally(view, object, budget, inputs.now);
    let wake_at = noted.values().map(|at| at.plus_seconds(EVICTION_SECONDS_MAX)).min();
    let generation = object.meta().generation;
    match counts {
        Ok(Counts { expected, desired, healthy, allowed }) => {
            status.expected_pods = Some(expected);
            status.desired_healthy = Some(desired);
            status.current_healthy = Some(healthy);
            status.disruptions_allowed = Some(allowed);
            let reason = if allowed > 0 { "SufficientPods" } else { "InsufficientPods" };
            set_condition(&mut status, allowed > 0, reason, String::new(), generation, inputs.now);
        }
        Err(why) => {
            // No pod may be evicted while the desired number of pods is unknown.
            status.disruptions_allowed = Some(0);
            set_condition(&mut status, false, "SyncFailed", why, generation, inputs.now);
        }
    }
    let times = noted.into_iter().map(|(pod, at)| (pod, at.to_time()));
    status.disrupted_pods = Some(times.collect()).filter(|all: &BTreeMap<_, _>| !all.is_empty());
    status.observed_generation = generation;
    let mut batch = Batch::default();
    if budget.status.as_ref() != Some(&status) {
        batch.status(object, &status);
    }
    batch.into_result(wake_at)
}

/// The evictions that every budget allows now, for callers that evict many pods at once.
pub(crate) fn budgets(view: &View, now: Timestamp) -> Vec<Budget> {
    let budget = |(object, budget): (&Object, &PodDisruptionBudget)| {
        let counts = tally(view, object, budget, now).counts;
        Some(Budget {
            namespace: object.key().namespace.to_string(),
            selector: selector(budget)?,
            allowed: counts.map_or(0, |counts| counts.allowed),
        })
    };
    view.list::<PodDisruptionBudget>(None).filter_map(budget).collect()
}

/// The counts of a budget's pods.
struct Tally {
    noted: BTreeMap<String, Timestamp>,
    counts: Result<Counts, String>,
}

struct Counts {
    expected: i32,
    desired: i32,
    healthy: i32,
    allowed: i32,
}

fn tally(view: &View, object: &Object, budget: &PodDisruptionBudget, now: Timestamp) -> Tally {
    let guarded: Vec<(&Object, &Pod)> = match selector(budget) {
        Some(selector) => {
            let pods = view.list::<Pod>(Some(&object.key().namespace));
            let roles = PodRoles::in_namespace(view, &object.key().namespace);
            pods.filter(|(pod, _)| {
                selector.matches(pod.meta().labels.as_ref()) && roles.of(pod).is_replica()
            })
            .collect()
        }
        None => Vec::new(),
    };
    let noted = noted(budget.status.as_ref(), &guarded, now);
    let spec = budget.spec.clone().unwrap_or_default();
    let counts = wanted(view, &spec, &guarded).map(|(expected, desired)| {
        let healthy = |(o, pod): &&(&Object, &Pod)| {
            !o.is_terminating() && pods::is_ready(pod) && !noted.contains_key(&*o.key().name)
        };
        let healthy = count(guarded.iter().filter(healthy).count());
        let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
        Counts { expected, desired, healthy, allowed }
    });
    Tally { noted, counts }
}

/// The pods whose eviction has started, each with the time of its start.
fn noted(
    status: Option<&PodDisruptionBudgetStatus>,
    guarded: &[(&Object, &Pod)],
    now: Timestamp,
) -> BTreeMap<String, Timestamp> {
    let stays =
        |name: &str| guarded.iter().any(|(o, _)| o.key().name == name && !o.is_terminating());
    let noted = status.iter().flat_map(|status| status.disrupted_pods.iter().flatten());
    let noted = noted.map(|(name, at)| (name.clone(), Timestamp::from(at)));
    noted.filter(|(name, at)| stays(name) && at.plus_seconds(EVICTION_SECONDS_MAX) > now).collect()
}

/// The desired number of pods, and how many of them must stay healthy; or the reason why these
/// numbers are unknown.
fn wanted(
    view: &View,
    spec: &PodDisruptionBudgetSpec,
    guarded: &[(&Object, &Pod)],
) -> Result<(i32, i32), String> {
    if let Some(most) = &spec.max_unavailable {
        let expected = expected(view, guarded)?;
        let missing = rollout::share(Some(most), expected, true);
        return Ok((expected, (expected - missing).max(0)));
    }
    match &spec.min_available {
        None => Ok((0, 0)),
        Some(IntOrString::Int(least)) => Ok((count(guarded.len()), *least)),
        Some(share) => {
            let expected = expected(view, guarded)?;
            Ok((expected, rollout::share(Some(share), expected, true)))
        }
    }
}

/// The number of pods that the controllers of these pods want. Pods without a controller do not
/// count.
fn expected(view: &View, guarded: &[(&Object, &Pod)]) -> Result<i32, String> {
    let mut scales: BTreeMap<String, i32> = BTreeMap::new();
    for (object, _) in guarded.iter().filter(|(o, _)| o.controller_uid().is_some()) {
        let scale = controller(view, object);
        // The Deployment's replica count applies, not that of its ReplicaSets: during an update
        // there are several.
        let scale = scale.map(|set| controller(view, set).unwrap_or(set));
        let scale = scale.and_then(|o| Some((o.uid().to_owned(), replicas(o)?)));
        let name = &object.key().name;
        let (uid, replicas) =
            scale.ok_or_else(|| format!("found no controllers for pod {name:?}"))?;
        scales.insert(uid, replicas);
    }
    Ok(scales.values().sum())
}

fn controller<'a>(view: &'a View, object: &Object) -> Option<&'a Object> {
    let owner = object.controller()?;
    let key = Key::new(owner.kind.clone(), &object.key().namespace, &owner.name);
    view.object(&key).filter(|found| found.uid() == owner.uid)
}

/// Whether objects of a kind have their number of pods in `spec.replicas`.
fn is_scaled(kind: &GroupKind) -> bool {
    kind.is::<Deployment>()
        || kind.is::<ReplicaSet>()
        || kind.is::<StatefulSet>()
        || kind.is::<ReplicationController>()
}

fn replicas(object: &Object) -> Option<i32> {
    if !is_scaled(&object.key().kind) {
        return None;
    }
    let replicas = object.value()["spec"]["replicas"].as_i64().unwrap_or(1);
    i32::try_from(replicas).ok()
}

fn count(n: usize) -> i32 {
    i32::try_from(n).unwrap_or(i32::MAX)
}

fn set_condition(
    status: &mut PodDisruptionBudgetStatus,
    allowed: bool,
    reason: &str,
    message: String,
    generation: Option<i64>,
    now: Timestamp,
) {
    let new = Condition {
        type_: "DisruptionAllowed".to_owned(),
        status: if allowed { "True" } else { "False" }.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: generation,
        last_transition_time: now.to_time(),
    };
    condition::set(status.conditions.get_or_insert_default(), new);
}
