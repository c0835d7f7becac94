//! The order in which the objects of a commit start.
//!
//! All objects of a commit are stored at once; only the start of its workloads is ordered. A
//! workload that waits starts no pod and no rollout until the objects before it are at their
//! desired state. These are the objects that it names (`depends-on`), and every workload of a lower
//! wave in its chain: the same kustomization, or the plain files of the same top directory. The
//! objects that its pods use (a namespace, an account, a ConfigMap, a volume) are stored together
//! with the workload, so they exist.
//!
//! The order counts only during the rollout that a workload belongs to, so it never delays scaling,
//! a rollback or the replacement of a pod.

use std::collections::{BTreeMap, BTreeSet};

use health::is_custom;
use k8s_openapi::api::{
    batch::v1::Job,
    coordination::v1::Lease,
    core::v1::{Event, Node, Pod},
};
use kinds::{Commit, CommitStatus, GitSource, HookPhase, Order, RolloutState, is_workload, order};
use model::{CommitId, Key, Object, Problem};
use render::Manifests;
use state::{Change, DesiredObject, Origin, View};

use crate::{
    canaries,
    health::{custom_resources, is_current, workloads},
    rollout,
    rollout::RolloutOrder,
};

/// Why a workload that has not started yet is not allowed to start; `None` if it can start.
///
/// The cost grows with the number of objects before the workload; for a wave above 0, with the
/// number of workloads in its source.
pub fn hold(view: &View, object: &Object) -> Option<String> {
    if was_retained_while_waiting(view, object) {
        return Some("was retained by a rollback before it started".to_owned());
    }
    if view.ordered().next().is_none() && view.hooks().next().is_none() {
        return None;
    }
    let key = object.key();
    let origin = view.origin(key)?;
    let own = order(object);
    if own.hook.is_some_and(|hook| hook.phase == HookPhase::SyncFail) {
        let failed = made_by(view, object).is_some_and(|commit| has_failed(&commit.status));
        return (!failed).then(|| "runs only if the rollout of the commit fails".to_owned());
    }
    if own.hook.is_some() && origin.ended.is_some() {
        return Some("has already run for this commit".to_owned());
    }
    let rollout = canaries::ordering(view, key)?;
    if let Some(why) = hold_in_phase(view, key, &own, &rollout) {
        return Some(why);
    }
    let is_awaited =
        |other: &Key| !is_current(view, other) && !canaries::lets_start(view, other, object);
    if let Some(dependency) = own.after.iter().find(|other| is_awaited(other)) {
        return Some(format!("waiting for {dependency}"));
    }
    if phase(&own) != HookPhase::Sync {
        return None;
    }
    let earlier = chain(view, origin, own.wave > 0).filter(|(_, wave)| *wave < own.wave);
    let counts = |other: &Key| {
        other.namespace == key.namespace
            || !view.object(other).is_some_and(|object| order(object).is_namespaced)
    };
    let missing = earlier.filter(|(other, _)| is_awaited(other) && counts(other));
    let (other, wave) = missing.min_by_key(|(other, wave)| (*wave, *other))?;
    Some(format!("waiting for {other} of wave {wave}"))
}

/// Whether a rollback took a workload out of Git while it waited for its turn. It keeps waiting
/// until a commit adopts it, since what it waited for may have failed.
fn was_retained_while_waiting(view: &View, object: &Object) -> bool {
    let key = object.key();
    if object.controller_uid().is_some() || view.origin(key).is_some() {
        return false;
    }
    let path = key.to_path();
    let mut heads = view.heads().filter_map(|(source, head)| view.commit_of(source, &head.commit));
    heads.any(|commit| commit.status.retained.contains(&path))
        && (key.is::<Pod>()
            || health::shortfall(view, object).is_some_and(|one| one.reason == health::WAITING))
}

/// Why a controller cannot update a running workload yet: the hooks of its commit run first.
pub fn hold_back(view: &View, object: &Object) -> Option<String> {
    view.hooks().next()?;
    let rollout = canaries::ordering(view, object.key())?;
    hold_in_phase(view, object.key(), &order(object), &rollout)
}

/// A workload that waits for a `PreSync` hook.
pub(crate) fn waiting_for<'a>(view: &'a View, key: &Key) -> Option<&'a Key> {
    let hook = order(view.object(key)?).hook.filter(|hook| hook.phase == HookPhase::PreSync)?;
    let source = &view.origin(key).filter(|_| !is_current(view, key))?.source;
    let waits = |other: &&Key| {
        let origin = view.origin_in(source, other).filter(|_| !view.is_hook(other));
        let rollout = origin.and_then(|origin| rollout::ordering(view, origin));
        is_in_scope(view, key, hook, other)
            && rollout.is_some_and(|rollout| rollout.awaits(view, key))
            && !is_current(view, other)
    };
    workloads(view).find(waits)
}

/// Whether the hook at `key` is ordered with another object of its source. A chart's hook is
/// ordered only with its own release.
fn is_in_scope(view: &View, key: &Key, hook: kinds::Hook, other: &Key) -> bool {
    let release = |key| view.object(key).and_then(kinds::helm::release_of);
    (!hook.is_namespaced || other.namespace == key.namespace)
        && release(key).is_none_or(|own| release(other) == Some(own))
}

/// Whether the last change of an object was an operational write, which waits for no hook.
pub fn is_from_operation(view: &View, object: &Object) -> bool {
    let origin = view.origin(object.key());
    let commit = origin.and_then(|origin| view.commit_of(&origin.source, &origin.commit));
    commit.is_some_and(rollout::is_operation)
}

/// The commit that created a hook.
pub(crate) fn made_by<'a>(view: &'a View, hook: &Object) -> Option<&'a Commit> {
    let source = &view.origin(hook.key())?.source;
    view.commit_of(source, &CommitId::parse(hook.annotation("mainstay.io/commit")?)?)
}

/// Whether the rollout of a commit failed.
pub(crate) fn has_failed(status: &CommitStatus) -> bool {
    match &status.rollout {
        Some(rollout) => rollout.state == RolloutState::Failed,
        None => status.timings.failed_at.is_some() && status.timings.healthy_at.is_none(),
    }
}

/// The phase of an object. Objects that are not hooks belong to the `Sync` phase.
fn phase(order: &Order) -> HookPhase {
    order.hook.map_or(HookPhase::Sync, |hook| hook.phase)
}

/// The reason why an object waits for an earlier phase; a hook also waits for the hooks of lower
/// waves.
fn hold_in_phase(
    view: &View,
    key: &Key,
    own: &Order,
    rollout: &RolloutOrder<'_>,
) -> Option<String> {
    let source = &view.origin(key)?.source;
    let of_source = |key: &Key| view.origin_in(source, key).is_some();
    let mut before: Vec<(HookPhase, i32, &Key)> = Vec::new();
    for other in view.hooks().filter(|other| *other != key && of_source(other)) {
        let Some(object) = view.object(other) else { continue };
        let of = order(object);
        let Some(hook) = of.hook else { continue };
        if !is_in_scope(view, other, hook, key) || !rollout.awaits(view, other) {
            continue;
        }
        let earlier = hook.phase < phase(own);
        let lower = hook.phase == phase(own) && own.hook.is_some() && of.wave < own.wave;
        if (earlier || lower && hook.phase != HookPhase::Sync) && !is_current(view, other) {
            before.push((hook.phase, of.wave, other));
        }
    }
    if let Some((phase, _, other)) = before.into_iter().min() {
        return Some(format!("waiting for the {} hook {other}", phase.as_str()));
    }
    if phase(own) != HookPhase::PostSync {
        return None;
    }
    let is_awaited = |other: &&Key| {
        let origin = view.origin_in(source, other).filter(|_| !view.is_hook(other));
        own.hook.is_some_and(|hook| is_in_scope(view, key, hook, other))
            && origin.is_some()
            && canaries::ordering(view, other).is_some()
    };
    let mut unready = workloads(view).filter(|other| !is_current(view, other));
    unready.find(is_awaited).map(|other| format!("waiting for {other}"))
}

/// The workloads and custom resources of an object's chain, with their waves; `with_plain` adds
/// those without an order.
fn chain<'a>(
    view: &'a View,
    origin: &'a Origin,
    with_plain: bool,
) -> impl Iterator<Item = (&'a Key, i32)> {
    let ordered = view.ordered().filter(|key| is_workload(key) || is_custom(&key.kind)).filter_map(
        move |key| {
            let order = view.object(key).map(order).unwrap_or_default();
            (phase(&order) == HookPhase::Sync).then_some((key, order.wave))
        },
    );
    let plain = with_plain
        .then(|| workloads(view).chain(custom_resources(view).map(|(key, _)| key)))
        .into_iter()
        .flatten();
    let plain = plain.filter(|key| !view.is_ordered(key));
    let with_workloads = |key: &&Key| {
        !view.is_hook(key) || view.object(key).is_none_or(|o| phase(&order(o)) == HookPhase::Sync)
    };
    let plain = plain.filter(with_workloads).map(|key| (key, 0));
    let same = |key: &Key| view.origin(key).is_some_and(|other| is_one_chain(origin, other));
    ordered.chain(plain).filter(move |(key, _)| same(key))
}

fn is_one_chain(a: &Origin, b: &Origin) -> bool {
    a.source == b.source && unit(a) == unit(b)
}

/// The chain that an object belongs to within its source.
fn unit(origin: &Origin) -> (bool, &str) {
    match &origin.made_by {
        Some(kustomization) => (true, kustomization),
        None => (false, origin.file.split_once('/').map_or("", |(top, _)| top)),
    }
}

/// The workloads that may start after a change.
pub fn waiters(change: &Change, view: &View) -> BTreeSet<Key> {
    let mut found = waiters_in_git(change, view);
    found.extend(newly_retained(change));
    found
}

/// The workloads that a change of a Commit records as retained.
fn newly_retained(change: &Change) -> Vec<Key> {
    fn retained(commit: Option<&Object>) -> &[String] {
        commit.and_then(Object::view::<Commit>).map_or(&[], |commit| &commit.status.retained)
    }
    let (before, after) = (retained(change.old.as_ref()), retained(change.new.as_ref()));
    let paths = if before == after { &[] } else { after };
    paths.iter().filter_map(|path| Key::parse(path).ok()).filter(is_workload).collect()
}

fn waiters_in_git(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = &change.key;
    let silent = key.is::<Event>() || key.is::<Lease>() || key.is::<Node>();
    if silent {
        return BTreeSet::new();
    }
    let has_order = view.ordered().next().is_some() || view.hooks().next().is_some();
    if has_order && (changes_ordering(change) || canary::is_record(key)) {
        return workloads(view).cloned().collect();
    }
    let mut found = hook_waiters(change, view);
    if view.ordered().next().is_none() {
        return found;
    }
    if affects_custom_health(change, view) {
        found.extend(workloads(view).cloned());
    }
    let by_name = view
        .ordered()
        .filter(|other| view.object(other).is_some_and(|object| order(object).after.contains(key)));
    found.extend(by_name.cloned());
    let waves = [&change.old, &change.new].into_iter().flatten().map(|o| order(o).wave);
    let wave = waves.min().unwrap_or(0);
    match view.origin(key).filter(|_| is_workload(key)) {
        Some(origin) => {
            let later = chain(view, origin, wave < 0).filter(|(_, other)| *other > wave);
            found.extend(later.map(|(other, _)| other.clone()));
        }
        // The object no longer comes from Git, so no other object waits for it anymore.
        None if is_workload(key) && is_nobodys(change) => {
            found.extend(workloads(view).cloned());
        }
        None => {}
    }
    found
}

/// Whether a change is to a health rule, to a custom resource, or to a workload that one controls.
fn affects_custom_health(change: &Change, view: &View) -> bool {
    let rules = |one: &Option<Object>| {
        Some(one.as_ref()?.view::<GitSource>()?.spec.health_check_exprs.clone())
    };
    let is_custom_owned =
        |one: &Object| one.controller().is_some_and(|owner| is_custom(&owner.kind));
    let is_concerned = is_custom(&change.key.kind)
        || rules(&change.old) != rules(&change.new)
        || is_workload(&change.key) && change.old.iter().chain(&change.new).any(is_custom_owned);
    // Once the applied commits have been healthy, nothing waits.
    let mut heads = view.heads().filter_map(|(source, head)| view.commit_of(source, &head.commit));
    is_concerned && heads.any(|commit| commit.status.timings.healthy_at.is_none())
}

/// Whether a change of a Commit may end the order of its rollout, or that of an earlier one.
fn changes_ordering(change: &Change) -> bool {
    let progress = |object: &Option<Object>| {
        let status = &object.as_ref()?.view::<Commit>()?.status;
        let rollout = status.rollout.as_ref().map(|rollout| (rollout.state, rollout.hooks.len()));
        let revert = status.failure.as_ref().map(|failure| failure.commit.is_some());
        Some((rollout, revert, status.timings.healthy_at))
    };
    change.key.is::<Commit>() && progress(&change.old) != progress(&change.new)
}

/// The objects that wait for a hook, and the hooks that wait for another object.
fn hook_waiters(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = &change.key;
    let mut found = BTreeSet::new();
    if is_workload(key) || key.is::<Commit>() {
        found.extend(view.hooks().cloned());
    }
    let was = [&change.old, &change.new];
    let may_be = key.is::<Job>() || key.is::<Pod>() && view.origin(key).is_some();
    if may_be && was.into_iter().flatten().any(|object| order(object).hook.is_some()) {
        found.extend(workloads(view).cloned());
    }
    found
}

/// Whether the object has no controller.
fn is_nobodys(change: &Change) -> bool {
    let object = change.new.as_ref().or(change.old.as_ref());
    object.is_some_and(|object| object.controller_uid().is_none())
}

/// An object of a commit that has an order, or that other objects wait for.
struct OrderedObject {
    order: Order,
    origin: Origin,
}

impl OrderedObject {
    fn position(&self) -> String {
        self.origin.location()
    }

    fn wave(&self) -> Wave<'_> {
        Wave { source: &self.origin.source, unit: unit(&self.origin), number: self.order.wave }
    }
}

/// The problems in the order of a commit: names of missing objects, and objects that wait for each
/// other.
///
/// The cost grows with the number of ordered and changed objects.
pub(crate) fn problems(
    view: &View,
    source: &str,
    manifests: &Manifests,
    wanted: &[DesiredObject],
) -> Vec<Problem> {
    let steps = steps(view, source, manifests, wanted);
    let mut problems = Vec::new();
    for (key, step) in &steps {
        let nowhere = |other: &&Key| {
            let gone = view.origin_in(source, other).is_some();
            let is_exempt = step.order.is_namespaced && other.namespace != key.namespace;
            !is_exempt && !manifests.contains(other) && (gone || view.object(other).is_none())
        };
        problems.extend(step.order.after.iter().filter(nowhere).map(|other| {
            problem(step, format!("{key} depends on {other}, which does not exist: add it"))
        }));
    }
    problems.extend(circle(&steps));
    problems
}

fn problem(step: &OrderedObject, message: String) -> Problem {
    let (file, line) = (step.origin.file.clone(), step.origin.line);
    Problem { file, line, field: "metadata.annotations".to_owned(), message, reason: None }
}

fn steps(
    view: &View,
    source: &str,
    manifests: &Manifests,
    wanted: &[DesiredObject],
) -> BTreeMap<Key, OrderedObject> {
    let new: BTreeMap<&Key, &DesiredObject> = wanted.iter().map(|d| (d.object.key(), d)).collect();
    let step = |key: &Key| match new.get(key) {
        Some(desired) => {
            Some(OrderedObject { order: order(&desired.object), origin: desired.origin.clone() })
        }
        None if manifests.contains(key) => {
            let origin = view.origin_in(source, key)?.clone();
            Some(OrderedObject { order: order(view.object(key)?), origin })
        }
        None => None,
    };
    let known = view.ordered().filter(|key| view.origin_in(source, key).is_some());
    let mut steps: BTreeMap<Key, OrderedObject> = BTreeMap::new();
    let all = known.chain(new.keys().copied());
    for (key, found) in all.filter_map(|key| Some((key, step(key)?))) {
        if found.order.is_ordered() {
            steps.insert(key.clone(), found);
        }
    }
    let named: BTreeSet<Key> = steps.values().flat_map(|s| s.order.after.clone()).collect();
    for key in named {
        if let Some(found) = step(&key) {
            steps.entry(key).or_insert(found);
        }
    }
    steps
}

/// The problem for a dependency cycle, reported at its first object. One cycle is enough to reject
/// the commit.
fn circle(steps: &BTreeMap<Key, OrderedObject>) -> Option<Problem> {
    let mut waves = Waves::new();
    for (key, step) in steps.iter().filter(|(key, _)| is_workload(key)) {
        waves.entry(step.wave()).or_default().push(key);
    }
    let (mut done, mut entered) = (BTreeSet::new(), BTreeSet::new());
    for start in steps.keys() {
        if !entered.insert(start) {
            continue;
        }
        let mut path: Vec<(&Key, Vec<&Key>)> = vec![(start, before(steps, &waves, start))];
        while let Some((key, open)) = path.last_mut() {
            let Some(next) = open.pop() else {
                // The wave below is done too, so no other object needs to visit it.
                if let Some(wave) = lower_wave(&waves, &steps[*key]) {
                    waves.insert(wave, Vec::new());
                }
                done.insert(*key);
                path.pop();
                continue;
            };
            if entered.insert(next) {
                path.push((next, before(steps, &waves, next)));
            } else if !done.contains(next) {
                let on_path = path.iter().map(|(key, _)| *key);
                let round: Vec<&Key> = on_path.skip_while(|key| *key != next).collect();
                return Some(describe_circle(steps, &round));
            }
        }
    }
    None
}

/// The workloads of each wave.
type Waves<'a> = BTreeMap<Wave<'a>, Vec<&'a Key>>;

/// One wave of one chain.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Wave<'a> {
    source: &'a str,
    unit: (bool, &'a str),
    number: i32,
}

/// The next lower wave with workloads in an object's chain.
fn lower_wave<'a>(waves: &Waves<'a>, step: &'a OrderedObject) -> Option<Wave<'a>> {
    let own = step.wave();
    let (lower, _) = waves.range(..own).next_back()?;
    (lower.source == own.source && lower.unit == own.unit).then_some(*lower)
}

/// The objects that an object waits for: the objects that it names, and the next lower wave.
fn before<'a>(
    steps: &'a BTreeMap<Key, OrderedObject>,
    waves: &Waves<'a>,
    key: &Key,
) -> Vec<&'a Key> {
    let Some(step) = steps.get(key) else { return Vec::new() };
    let named = step.order.after.iter().filter_map(|other| Some(steps.get_key_value(other)?.0));
    let wave = lower_wave(waves, step).and_then(|wave| waves.get(&wave));
    named.chain(wave.into_iter().flatten().copied()).collect()
}

fn describe_circle(steps: &BTreeMap<Key, OrderedObject>, round: &[&Key]) -> Problem {
    let name = |key: &Key| match steps.get(key) {
        Some(step) if step.order.wave != 0 => {
            format!("{key} ({}, wave {})", step.position(), step.order.wave)
        }
        Some(step) => format!("{key} ({})", step.position()),
        None => key.to_string(),
    };
    let mut all: Vec<String> = round.iter().map(|key| name(key)).collect();
    all.extend(round.first().map(|first| first.to_string()));
    let message = format!("{}: dependency cycle: remove one dependency", all.join(" waits for "));
    match round.first().and_then(|first| steps.get(*first)) {
        Some(step) => problem(step, message),
        None => Problem { message, ..Problem::default() },
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::Deployment;
    use serde_json::json;

    use super::*;

    /// A search that is quadratic in the objects or in the size of a wave takes minutes here.
    #[test]
    fn dependency_cycle_is_found_among_20000_objects() {
        const COUNT: i32 = 20_000;
        let origin = json!({ "commit": "a".repeat(40), "file": "a.yaml", "line": 1, "digest": "" });
        let origin: Origin = serde_json::from_value(origin).unwrap();
        let key = |number: i32| Key::of::<Deployment>("a", &format!("d{number}"));
        let step = |number: i32| {
            let after = (number > 0).then(|| key(number - 1)).into_iter().collect();
            let order = Order { wave: number / (COUNT / 2), after, ..Order::default() };
            (key(number), OrderedObject { order, origin: origin.clone() })
        };
        let mut steps: BTreeMap<Key, OrderedObject> = (0..COUNT).map(step).collect();
        assert_eq!(circle(&steps), None);
        // Only the waves close this cycle.
        steps.get_mut(&key(COUNT / 2)).unwrap().order.after.clear();
        steps.get_mut(&key(0)).unwrap().order.after.push(key(COUNT / 2));
        assert!(circle(&steps).unwrap().message.contains("dependency cycle"));
    }
}
