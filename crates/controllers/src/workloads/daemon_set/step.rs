//! The next step of a DaemonSet: first missing and surplus pods, then the update.

use k8s_openapi::{api::apps::v1::DaemonSet, apimachinery::pkg::util::intstr::IntOrString};
use model::{Object, Timestamp};

use super::places::{DaemonPod, Place};
use crate::workloads::{availability::Availability, rollout::share};

/// How an update replaces pods, and how many at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limits {
    /// A user deletes the old pods.
    OnDelete,
    /// Maximum nodes without an available pod.
    Unavailable(usize),
    /// Maximum nodes with a new pod alongside the old one.
    Surge(usize),
}

impl Limits {
    /// The limits of a DaemonSet that should run on `nodes` nodes. Percentages round up, as in
    /// Kubernetes.
    pub(super) fn of(set: &DaemonSet, nodes: usize) -> Self {
        let strategy = set.spec.update_strategy.as_ref();
        if strategy.and_then(|s| s.type_.as_deref()) == Some("OnDelete") {
            return Self::OnDelete;
        }
        let rolling = strategy.and_then(|s| s.rolling_update.as_ref());
        let nodes = i32::try_from(nodes).unwrap_or(i32::MAX);
        let of = |value: Option<&IntOrString>, usual: i32| {
            let n = value.map_or(usual, |value| share(Some(value), nodes, true));
            usize::try_from(n).unwrap_or(0)
        };
        match of(rolling.and_then(|r| r.max_surge.as_ref()), 0) {
            0 => Self::Unavailable(of(rolling.and_then(|r| r.max_unavailable.as_ref()), 1).max(1)),
            surge => Self::Surge(surge),
        }
    }
}

/// A pod to create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Creation<'a> {
    pub(super) node: &'a str,
    /// How many pods failed on the node one after the other before this one.
    pub(super) failures: u32,
}

/// The pods that one step creates and deletes.
#[derive(Debug, Default)]
pub(super) struct Work<'a> {
    pub(super) creates: Vec<Creation<'a>>,
    pub(super) deletes: Vec<&'a Object>,
}

impl<'a> Work<'a> {
    fn create(&mut self, place: &Place<'a>) {
        self.creates.push(Creation { node: place.node, failures: 0 });
    }
}

/// Creates the pods that survivors of the previous cluster then replace.
pub(super) fn survivors<'a>(places: &[Place<'a>], count: usize) -> Work<'a> {
    let mut work = Work::default();
    let empty = places.iter().filter(|place| place.should_run && place.pods.is_empty());
    empty.take(count).for_each(|place| work.create(place));
    work
}

/// How many nodes have an available pod, and how many an update may leave without one.
pub(super) fn availability(places: &[Place<'_>], limits: Limits) -> Availability {
    let desired = || places.iter().filter(|place| place.should_run);
    let has_old = desired().flat_map(|place| &place.pods).any(|pod| !pod.is_new);
    Availability {
        desired: desired().count(),
        available: desired().filter(|place| place.pods.iter().any(|pod| pod.is_available)).count(),
        has_outdated: has_old && limits != Limits::OnDelete,
        max_unavailable: match limits {
            Limits::Unavailable(most) => most,
            Limits::OnDelete | Limits::Surge(_) => 0,
        },
    }
}

/// The next step.
pub(super) fn next<'a>(places: &[Place<'a>], limits: Limits, now: Timestamp) -> Work<'a> {
    let mut work = Work::default();
    places.iter().for_each(|place| converge(place, limits, now, &mut work));
    if work.creates.is_empty() && work.deletes.is_empty() {
        match limits {
            Limits::OnDelete => {}
            Limits::Unavailable(most) => replace(places, most, &mut work),
            Limits::Surge(most) => surge(places, most, &mut work),
        }
    }
    work
}

/// Converges one node to exactly one pod, regardless of its version.
fn converge<'a>(place: &Place<'a>, limits: Limits, now: Timestamp, work: &mut Work<'a>) {
    if place.pods.is_empty() {
        if place.should_run {
            work.create(place);
        }
        return;
    }
    let staying = place.pods.iter().filter(|pod| !pod.object.is_terminating());
    if !place.may_stay {
        work.deletes.extend(staying.map(|pod| pod.object));
        return;
    }
    let (over, running): (Vec<&DaemonPod<'a>>, Vec<_>) =
        staying.partition(|pod| pod.replace_at.is_some());
    for pod in over.into_iter().filter(|pod| pod.replace_at.is_some_and(|at| at <= now)) {
        work.deletes.push(pod.object);
        // The pod has ended, so the next pod can start beside it.
        if place.should_run && place.pods.len() == 1 {
            work.creates.push(Creation { node: place.node, failures: pod.failures });
        }
    }
    let surplus = match limits {
        Limits::Surge(_) => beside(&running),
        _ => running.get(1..).unwrap_or_default().to_vec(),
    };
    work.deletes.extend(surplus.into_iter().map(|pod| pod.object));
}

/// The surplus pods of a node whose update may run a new pod beside the old one. The old pod is
/// surplus when the new one is available, or when the old one is not ready.
fn beside<'a, 'p>(running: &[&'p DaemonPod<'a>]) -> Vec<&'p DaemonPod<'a>> {
    let new = running.iter().find(|pod| pod.is_new).copied();
    let old = running.iter().find(|pod| !pod.is_new).copied();
    let keep = match (new, old) {
        (Some(new), Some(old)) if new.is_available || !old.is_ready => [Some(new), None],
        both => [both.0, both.1],
    };
    let kept = |pod: &DaemonPod<'_>| {
        keep.iter().flatten().any(|kept| kept.object.uid() == pod.object.uid())
    };
    running.iter().copied().filter(|pod| !kept(pod)).collect()
}

/// Deletes old pods while enough nodes have an available one. An old pod that is not available is
/// replaced in any case, because its deletion makes nothing worse.
fn replace<'a>(places: &[Place<'a>], most: usize, work: &mut Work<'a>) {
    let served = places.iter().filter(|place| place.should_run);
    let working = |place: &&Place<'a>| place.pods.iter().any(|pod| pod.is_available);
    let away = served.filter(|place| !working(place)).count();
    let mut left = most.saturating_sub(away);
    for pod in places.iter().filter_map(|place| old(place)) {
        if !pod.is_available {
            work.deletes.push(pod.object);
        } else if left > 0 {
            work.deletes.push(pod.object);
            left -= 1;
        }
    }
}

/// Creates new pods beside old ones, up to the surge limit; the old pod is deleted when the new one
/// is available.
fn surge<'a>(places: &[Place<'a>], most: usize, work: &mut Work<'a>) {
    let updating = places.iter().filter(|place| place.pods.len() > 1).count();
    let mut left = most.saturating_sub(updating);
    for place in places.iter().filter(|place| place.should_run) {
        let Some(pod) = old(place) else { continue };
        if !pod.is_available {
            work.create(place);
        } else if left > 0 {
            work.create(place);
            left -= 1;
        }
    }
}

/// The node's only pod, if it is of an earlier version.
fn old<'p, 'a>(place: &'p Place<'a>) -> Option<&'p DaemonPod<'a>> {
    let [pod] = place.pods.as_slice() else { return None };
    (!pod.is_new && !pod.object.is_terminating() && pod.replace_at.is_none()).then_some(pod)
}
