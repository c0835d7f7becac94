//! Survivors: pods that are still running after their cluster was lost.
//!
//! A cluster that is rebuilt from its repository finds nodes that are still running containers of
//! the previous cluster. The agents report the pods of these containers as survivors, and this
//! module decides which of them are adopted. A survivor replaces an unscheduled pod that this
//! cluster created, when both have the same spec and the same ReplicaSet, or the same name when
//! they have no controller. An agent therefore only reports names, addresses and container states,
//! and never decides what a pod is allowed to do. The other survivors are not assigned to the node,
//! so its agent removes them.
//!
//! While the cluster waits for nodes listed on the status branch, it binds no pod to a node:
//! otherwise a survivor on such a node would run twice. It does not wait for nodes that were
//! already lost in the previous cluster. These may still be running its pods, so at-most-one pods
//! wait until the agents of such nodes have stopped them. While the missing nodes are a majority of
//! the previous cluster, they keep these pods running, and the wait is indefinite.

use std::collections::{BTreeMap, BTreeSet};

pub use controller_core::survivors::Survivors;
use controller_core::{
    Inputs,
    batch::{Batch, PREFIX_MAX},
    pods,
    survivors::{home, is_ending, is_here},
};
use k8s_openapi::{
    api::core::v1::{Node, Pod},
    jiff,
};
use kinds::GitSource;
use model::{
    Cidr, GroupKind, Key, NodeName, Object, Timestamp,
    session::{Hello, Survivor},
};
use serde_json::Value;
use state::{Command, Keep, MAIN_SOURCE, View};

use super::cluster::{roster, stale_clients};

/// The annotation of a node that was ready in the previous cluster: the time until which the
/// cluster waits for it (RFC 3339).
const AWAITED: &str = "node.mainstay.io/awaited-until";

/// The annotation of a node of the previous cluster: the time by which its agent has stopped its
/// at-most-one pods, unless witnesses have renewed its lease (RFC 3339).
const FENCED: &str = "node.mainstay.io/fenced-from";

/// The annotation of a node that rejoined with such a pod, which was not adopted: the time until
/// which the pod may still be running (RFC 3339).
const STOPS: &str = "node.mainstay.io/stops-until";

/// The source of the events about survivors.
const NAME: &str = "survivor-controller";

/// The condition reason of a pod that is waiting for nodes of the previous cluster.
pub(super) const WAITING: &str = "AwaitingNodes";

/// Longest generated suffix of a pod name. This cluster generates five characters.
const SUFFIX_MAX: usize = 10;

/// Maximum nodes listed by name in a message; the rest are counted.
const NAMED_MAX: usize = 3;

/// The survivors that may replace a pod, by the key of [`home`].
pub(super) struct Offers<'a> {
    view: &'a View,
    by_home: BTreeMap<Key, Vec<(&'a NodeName, &'a Survivor)>>,
}

impl<'a> Offers<'a> {
    /// The survivors of all nodes whose addresses are valid in this cluster.
    pub(super) fn of(view: &'a View, survivors: &'a Survivors) -> Self {
        let mut by_home: BTreeMap<Key, Vec<_>> = BTreeMap::new();
        for (node, survivor) in survivors.unadopted(view) {
            let good = !is_ending(survivor) && is_on(view, node, survivor);
            if let Some(home) = home(&survivor.pod).filter(|_| good) {
                by_home.entry(home).or_default().push((node, survivor));
            }
        }
        Self { view, by_home }
    }

    /// Takes the survivor that replaces a pod without a node.
    pub(super) fn take(&mut self, pod: &Object) -> Option<(&'a NodeName, &'a Survivor)> {
        let offers = self.by_home.get_mut(&home(pod)?)?;
        let view = self.view;
        let is_free = |survivor: &Survivor| {
            survivor.pod.key() == pod.key() || view.object(survivor.pod.key()).is_none()
        };
        let at =
            offers.iter().position(|(_, survivor)| is_free(survivor) && is_same(pod, survivor));
        at.map(|at| offers.remove(at))
    }
}

/// Whether the ReplicaSet could have generated the survivor's name. The name comes from the node,
/// and names become parts of paths.
fn is_named_as(pod: &Object, survivor: &Survivor) -> bool {
    let name = survivor.pod.key().name.as_str();
    let Some(prefix) = &pod.meta().generate_name else { return name == pod.key().name };
    let suffix = name.strip_prefix(&prefix[..prefix.floor_char_boundary(PREFIX_MAX)]);
    suffix.is_some_and(|suffix| {
        let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
        !suffix.is_empty() && suffix.len() <= SUFFIX_MAX && suffix.bytes().all(plain)
    })
}

/// Whether the survivor has the name and the spec that the pod could have, apart from the node.
fn is_same(pod: &Object, survivor: &Survivor) -> bool {
    if !is_named_as(pod, survivor) {
        return false;
    }
    let spec = |mut value: Value| {
        let mut spec = value["spec"].take();
        if let Some(fields) = spec.as_object_mut() {
            fields.remove("nodeName");
        }
        spec
    };
    let renamed = kinds::renamed_pod(pod, &survivor.pod.key().name);
    spec(renamed) == spec(survivor.pod.value())
}

/// Whether a survivor's spec names the node of its agent, and its address is in that node's range.
fn is_on(view: &View, node: &NodeName, survivor: &Survivor) -> bool {
    let spec = survivor.pod.view::<Pod>().and_then(|pod| pod.spec.as_ref());
    if spec.is_none_or(|spec| spec.node_name.as_deref() != Some(node.as_str())) {
        return false;
    }
    let node = view.get::<Node>("", node.as_str()).and_then(|node| node.spec.as_ref());
    let range: Option<Cidr> = node.and_then(|node| node.pod_cidr.as_ref()?.parse().ok());
    let ip = survivor.status.pod_ip.as_deref().and_then(|ip| ip.parse().ok());
    let of_host = spec.is_some_and(|spec| spec.host_network == Some(true));
    of_host || range.zip(ip).is_some_and(|(range, ip)| range.contains(ip))
}

/// Replaces a pod by a survivor, and records an event.
pub(super) fn keep(
    view: &View,
    pod: &Object,
    node: &NodeName,
    survivor: &Survivor,
) -> Vec<Command> {
    let keep = Keep {
        pod: pod.key().clone(),
        uid: pod.uid().to_owned(),
        node: node.clone(),
        name: survivor.pod.key().name.clone(),
        survivor: survivor.pod.uid().to_owned(),
        status: serde_json::to_value(&*survivor.status).unwrap_or_default(),
    };
    let mut batch = Batch::default();
    let message = format!("Adopted from the previous cluster; still running on {node}");
    batch.event(&survivor.pod, NAME, "Kept", message);
    let mut commands = stale_clients::mark(view, pod, &survivor.pod);
    commands.push(Command::Keep(Box::new(keep)));
    commands.extend(batch.into_commands());
    commands
}

/// The reason why a survivor was not adopted.
fn why_not(view: &View, node: &NodeName, survivor: &Survivor) -> String {
    let Some(home) = home(&survivor.pod) else {
        let operated = survivor.pod.controller().filter(|owner| health::is_custom(&owner.kind));
        return operated.map_or_else(
            || "Job pods are never adopted".to_owned(),
            |owner| format!("the operator of {} {} creates a new pod", owner.kind.kind, owner.name),
        );
    };
    if is_ending(survivor) {
        return "it is not running or was deleted".to_owned();
    }
    if view.object(&home).is_none() {
        return format!("{home} no longer exists");
    }
    match is_on(view, node, survivor) {
        true => format!("{home} specifies a different pod template or already has enough pods"),
        false => "its IP address is outside the node's pod CIDR".to_owned(),
    }
}

// --- awaited nodes ---

/// How long a new cluster waits for a node of the previous one.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    until: Timestamp,
    fenced_from: Timestamp,
}

impl Patience {
    /// Waits `return_seconds` from now; at-most-one pods wait until every agent has stopped them.
    pub fn new(now: Timestamp, return_seconds: i64) -> Self {
        Self {
            until: now.plus_seconds(return_seconds),
            fenced_from: now.plus_seconds(pods::FENCED_SECONDS.max(return_seconds)),
        }
    }

    /// Marks a node of the previous cluster. `was_ready` is for a node that is awaited.
    pub(super) fn mark(self, node: &mut Value, was_ready: bool) {
        let annotations = &mut node["metadata"]["annotations"];
        annotations[FENCED] = self.fenced_from.to_string().into();
        if was_ready {
            annotations[AWAITED] = self.until.to_string().into();
        }
    }
}

/// The time until which the cluster waits for pods that a node may still be running; `None` for a
/// node that it does not wait for.
pub(super) fn waits_until(node: &Object) -> Option<Timestamp> {
    [AWAITED, FENCED, STOPS].into_iter().filter_map(|mark| time_in(node, mark)).max()
}

/// Whether a node of the previous cluster has not come back.
pub(super) fn is_missing(node: &Object) -> bool {
    node.annotation(FENCED).is_some()
}

/// As [`waits_until`], on the leader's clock and considering the node's witnesses. For an
/// indefinite wait, it is the time to check again.
pub(super) fn end_of_wait(view: &View, node: &Object, inputs: &Inputs<'_>) -> Option<Timestamp> {
    let until = corrected(waits_until(node)?, inputs);
    Some(if until > inputs.now { until } else { until.max(outvoted_at(view, node, inputs)) })
}

/// The time from which witnesses cannot have renewed a missing node's lease, or else the time to
/// check again.
fn outvoted_at(view: &View, node: &Object, inputs: &Inputs<'_>) -> Timestamp {
    roster::outvoted_in_previous_at(view, node, inputs)
        .unwrap_or(inputs.now.plus_seconds(roster::RECHECK_SECONDS))
}

/// The end of a [`Patience`] wait on the leader's clock, which may have been stepped since.
fn corrected(until: Timestamp, inputs: &Inputs<'_>) -> Timestamp {
    let longest = pods::FENCED_SECONDS.max(inputs.timing.node_return_seconds);
    inputs.after_leader(until.plus_seconds(-longest), longest)
}

fn time_in(node: &Object, annotation: &str) -> Option<Timestamp> {
    let until: jiff::Timestamp = node.annotation(annotation)?.parse().ok()?;
    Some(Timestamp(until.as_millisecond()))
}

/// The node without the annotations that make the cluster wait for it.
pub(super) fn arrived(node: &Node) -> Node {
    let mut node = node.clone();
    if let Some(annotations) = node.metadata.annotations.as_mut() {
        annotations.remove(AWAITED);
        annotations.remove(FENCED);
        annotations.remove(STOPS);
    }
    node
}

/// The reason why no pod may be bound to a node yet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Wait {
    pub(super) until: Timestamp,
    pub(super) why: String,
}

/// The number of awaited nodes.
pub fn awaited(view: &View, now: Timestamp) -> usize {
    marked(view, AWAITED).filter(|(_, until)| *until > now).count()
}

/// The nodes with a time in an annotation, and that time. Decodes only nodes that have annotations,
/// because a large cluster has thousands of nodes.
fn marked<'a>(
    view: &'a View,
    annotation: &'a str,
) -> impl Iterator<Item = (&'a Object, Timestamp)> {
    let nodes = view.of_kind(&GroupKind::of::<Node>(), None);
    nodes.filter_map(move |node| Some((node, time_in(node, annotation)?)))
}

/// The waits for nodes of the previous cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Waits {
    every: Option<Wait>,
    single: Option<Wait>,
}

impl Waits {
    /// Reads every node.
    pub(super) fn of(view: &View, inputs: &Inputs<'_>) -> Self {
        let wait = |annotation| {
            let ends = marked(view, annotation).map(|(node, at)| (node, corrected(at, inputs)));
            wait_for(ends, inputs.now)
        };
        let single = wait(FENCED).or_else(|| wait_for_witnesses(view, inputs));
        Self { every: wait(AWAITED), single: single.or_else(|| wait(STOPS)) }
    }

    /// The reason why this pod may not be bound to a node yet.
    pub(super) fn with(&self, pod: &Object) -> Option<&Wait> {
        let single = self.single.as_ref().filter(|_| pods::is_single(pod));
        self.every.as_ref().or(single)
    }

    /// The time at which the first wait ends.
    pub(super) fn next(&self) -> Option<Timestamp> {
        [&self.every, &self.single].into_iter().flatten().map(|wait| wait.until).min()
    }
}

fn wait_for<'a>(
    ends: impl Iterator<Item = (&'a Object, Timestamp)>,
    now: Timestamp,
) -> Option<Wait> {
    let awaited: Vec<(&Object, Timestamp)> = ends.filter(|(_, until)| *until > now).collect();
    let (until, names) = (awaited.iter().map(|(_, until)| *until).max()?, names(&awaited));
    let why = format!(
        "waiting for pods of the previous cluster that may still be running on {names}, until {until}"
    );
    Some(Wait { until, why })
}

/// The wait for missing nodes that may renew each other's leases.
fn wait_for_witnesses(view: &View, inputs: &Inputs<'_>) -> Option<Wait> {
    let ends = marked(view, FENCED).map(|(node, _)| (node, outvoted_at(view, node, inputs)));
    let missing: Vec<(&Object, Timestamp)> = ends.filter(|(_, at)| *at > inputs.now).collect();
    let until = missing.iter().map(|(_, at)| *at).min()?;
    let why = format!(
        "may still be running on {} from the previous cluster; join these nodes to this cluster, or run `kubectl \
         delete node` for each one that is powered off",
        names(&missing)
    );
    Some(Wait { until, why })
}

fn names(awaited: &[(&Object, Timestamp)]) -> String {
    let named = awaited.iter().take(NAMED_MAX).map(|(node, _)| node.key().name.as_str());
    let mut names = named.collect::<Vec<_>>().join(", ");
    if awaited.len() > NAMED_MAX {
        names += &format!(" and {} more", awaited.len() - NAMED_MAX);
    }
    names
}

// --- sessions ---

/// The last View for which the controllers had no commands left, and the nodes whose survivors they
/// knew.
#[derive(Clone, Debug, Default)]
pub struct SettledView {
    view: View,
    nodes: BTreeSet<NodeName>,
}

impl SettledView {
    /// Notes that the controllers have no commands left for `view` and these survivors.
    pub fn new(view: &View, survivors: &Survivors) -> Self {
        Self { view: view.clone(), nodes: survivors.nodes().cloned().collect() }
    }

    /// Whether the cluster has decided on the survivors of a node: every source was read, and the
    /// controllers have handled the result.
    fn has_decided(&self, node: &NodeName) -> bool {
        let has_commit = |(object, source): (&Object, &GitSource)| {
            self.view.head_of(&object.key().name).is_some()
                || source.spec.is_by_unit() && source.status.admitted_commit.is_some()
        };
        // A cluster that resumes from a backup has commits before it has read any source.
        let is_read = |(object, source): (&Object, &GitSource)| {
            let is_fetched = source.status.observed_commit.is_some();
            source.spec.suspend || is_fetched && has_commit((object, source))
        };
        self.nodes.contains(node)
            && self.view.head_of(MAIN_SOURCE).is_some()
            && self.view.list::<GitSource>(None).all(is_read)
    }
}

/// A node's session, from its hello until the agent receives its assignment.
///
/// An agent removes every pod that is missing from its assignment. An agent with survivors
/// therefore gets no assignment until the cluster has decided on them and all awaited nodes are
/// back; an earlier assignment would be missing endpoints that the agent's proxy sends traffic to.
/// The cluster decides nothing until it has applied a commit, however long that takes. After that,
/// the agent waits at most as long as the cluster waits for nodes.
#[derive(Debug)]
pub struct NodeRejoin {
    node: NodeName,
    /// The number of survivors that the agent has reported; `None` before its report.
    brought: Option<usize>,
    /// The time at which the agent gets its assignment in any case.
    until: Option<Timestamp>,
    /// Whether events were recorded for the survivors that were not adopted.
    reported_lost: bool,
    /// Whether the agent has its assignment, so that the session waits for nothing.
    is_home: bool,
}

/// The next step of a session.
#[derive(Debug, PartialEq)]
pub enum Next {
    /// Wait for a change, or until this time.
    Wait(Option<Timestamp>),
    /// Propose these commands, then ask for the next step again.
    Propose(Vec<Command>),
    /// Send the agent its assignment.
    Tell,
}

impl NodeRejoin {
    /// A new session, in the cluster with this id.
    pub fn of(hello: &Hello, cluster: &str) -> Self {
        let elsewhere = !hello.cluster.is_empty() && hello.cluster != cluster;
        let brought = (!elsewhere).then_some(0);
        Self {
            node: hello.node.clone(),
            brought,
            until: None,
            reported_lost: false,
            is_home: false,
        }
    }

    /// The session's node.
    pub fn node(&self) -> &NodeName {
        &self.node
    }

    /// Whether the agent comes from another cluster and has not reported its survivors yet.
    pub fn needs_survivor_report(&self) -> bool {
        self.brought.is_none()
    }

    /// Notes how many survivors the agent has reported.
    pub fn bring(&mut self, count: usize) {
        self.brought = Some(count);
    }

    /// Decides the next step. `return_seconds` is how long nodes are awaited.
    pub fn next(
        &mut self,
        view: &View,
        rested: &SettledView,
        survivors: &Survivors,
        now: Timestamp,
        return_seconds: i64,
    ) -> Next {
        let Some(brought) = self.brought else { return Next::Wait(None) };
        if view.head_of(MAIN_SOURCE).is_some() {
            self.until.get_or_insert(now.plus_seconds(return_seconds));
        }
        let in_time = self.until.is_none_or(|until| now < until);
        let patient = brought > 0 && in_time && !self.is_home;
        if patient && !rested.has_decided(&self.node) {
            return Next::Wait(self.until);
        }
        let commands = self.arrive(view, survivors, now);
        if !commands.is_empty() {
            return Next::Propose(commands);
        }
        match wait_for(marked(view, AWAITED), now).filter(|_| patient) {
            Some(wait) => Next::Wait(self.until.map(|until| until.min(wait.until))),
            None => {
                self.is_home = true;
                Next::Tell
            }
        }
    }

    /// Ends the wait for the node, and records once which survivors were not adopted.
    fn arrive(&mut self, view: &View, survivors: &Survivors, now: Timestamp) -> Vec<Command> {
        let object = view.object(&Key::of::<Node>("", self.node.as_str()));
        let Some((object, node)) = object.and_then(|o| Some((o, o.view::<Node>()?))) else {
            return Vec::new();
        };
        let (mut arrival, mut events) = (Batch::default(), Batch::default());
        if time_in(object, AWAITED).or(time_in(object, FENCED)).is_some() {
            let mut node = arrived(node);
            if let Some(seconds) = survivors.stop_seconds(view, &self.node) {
                let until = now.plus_seconds(seconds).to_string();
                node.metadata.annotations.get_or_insert_default().insert(STOPS.to_owned(), until);
            }
            arrival.update(object, &node);
        }
        if !std::mem::replace(&mut self.reported_lost, true) {
            for why in self.lost(view, survivors) {
                events.warning(object, NAME, "NotKept", why);
            }
        }
        [arrival.into_commands(), events.into_commands()].concat()
    }

    /// The survivors that were not adopted, each with the reason.
    pub fn lost(&self, view: &View, survivors: &Survivors) -> Vec<String> {
        let all = survivors.on_node(&self.node);
        let lost = all.filter(|survivor| !is_here(view, survivor));
        let why = |s: &Survivor| {
            format!("{} was not adopted: {}", s.pod.key(), why_not(view, &self.node, s))
        };
        lost.map(why).collect()
    }
}
