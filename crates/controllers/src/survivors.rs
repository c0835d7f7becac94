//! Survivors: pods that still run after their cluster was lost.
//!
//! A cluster that is set up again from its repository meets nodes on which containers of the
//! previous cluster still run. The agents report the pods of these containers as survivors, and
//! this module decides which of them are kept. A survivor replaces a pod that this cluster created
//! and that waits for a node, when both have the same spec and the same ReplicaSet, or the same
//! name when they have no controller. So an agent reports names, addresses and the state of
//! containers, and never decides what a pod may do. The node is not assigned the other survivors,
//! and its agent then removes them.
//!
//! While the cluster awaits nodes that the status branch names, it binds no pod to a node:
//! otherwise a survivor on an awaited node would run a second time. Nodes that were already lost in
//! the previous cluster are not awaited. They may still run its pods, so those that may exist only
//! once wait until the agents of such nodes have stopped them. While the missing nodes are a
//! majority of the previous cluster, they keep these pods running, and the wait has no end.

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

use super::cluster::roster;

/// The annotation of a node that was ready in the previous cluster: the time until which it is
/// awaited (RFC 3339).
const AWAITED: &str = "node.mainstay.io/awaited-until";

/// The annotation of a node of the previous cluster: the time from which its agent has stopped
/// the pods that may exist only once, unless witnesses have renewed its lease (RFC 3339).
const FENCED: &str = "node.mainstay.io/fenced-from";

/// The annotation of a node that is back with such a pod, which was not kept: the time until which
/// the pod may run (RFC 3339).
const STOPS: &str = "node.mainstay.io/stops-until";

/// The source of the events about survivors.
const NAME: &str = "survivor-controller";

/// The reason of the condition of a pod that waits for awaited nodes.
pub(super) const WAITING: &str = "AwaitingNodes";

/// Longest generated end of a pod's name. This cluster generates five characters.
const SUFFIX_MAX: usize = 10;

/// Most nodes that a reason names; it counts the others.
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
pub(super) fn keep(pod: &Object, node: &NodeName, survivor: &Survivor) -> Vec<Command> {
    let keep = Keep {
        pod: pod.key().clone(),
        uid: pod.uid().to_owned(),
        node: node.clone(),
        name: survivor.pod.key().name.clone(),
        survivor: survivor.pod.uid().to_owned(),
        status: serde_json::to_value(&*survivor.status).unwrap_or_default(),
    };
    let mut batch = Batch::default();
    let message = format!("Goes on running on {node}, as in the cluster before");
    batch.event(&survivor.pod, NAME, "Kept", message);
    let mut commands = vec![Command::Keep(Box::new(keep))];
    commands.extend(batch.into_commands());
    commands
}

/// The reason why a survivor was not kept.
fn why_not(view: &View, node: &NodeName, survivor: &Survivor) -> String {
    let Some(home) = home(&survivor.pod) else {
        return "pods of Jobs are not kept".to_owned();
    };
    if is_ending(survivor) {
        return "it does not run, or was deleted".to_owned();
    }
    if view.object(&home).is_none() {
        return format!("there is no {home} any more");
    }
    match is_on(view, node, survivor) {
        true => format!("{home} asks for another pod, or for no more of them"),
        false => "its address is not of the node's pod range".to_owned(),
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
    /// Waits `return_seconds` from now on, and with pods that may exist only once until every agent
    /// has stopped them.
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

/// The time until which the cluster waits for something that a node may still run; `None` for a
/// node that it does not wait for.
pub(super) fn waits_until(node: &Object) -> Option<Timestamp> {
    [AWAITED, FENCED, STOPS].into_iter().filter_map(|mark| time_in(node, mark)).max()
}

/// Whether a node of the previous cluster has not come back.
pub(super) fn is_missing(node: &Object) -> bool {
    node.annotation(FENCED).is_some()
}

/// As [`waits_until`], on the leader's clock and with the witnesses of the node. For a wait without
/// a known end, it is the time to ask again.
pub(super) fn end_of_wait(view: &View, node: &Object, inputs: &Inputs<'_>) -> Option<Timestamp> {
    let until = corrected(waits_until(node)?, inputs);
    Some(if until > inputs.now { until } else { until.max(outvoted_at(view, node, inputs)) })
}

/// The time from which witnesses cannot have renewed a missing node's lease, or else the time to
/// ask again.
fn outvoted_at(view: &View, node: &Object, inputs: &Inputs<'_>) -> Timestamp {
    roster::outvoted_in_previous_at(view, node, inputs)
        .unwrap_or(inputs.now.plus_seconds(roster::RECHECK_SECONDS))
}

/// The end of a wait of [`Patience`] on the leader's clock, which somebody may have set since.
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
    let why = format!("waits for what still runs on {names} of the cluster before, until {until}");
    Some(Wait { until, why })
}

/// The wait for missing nodes that may renew each other's leases.
fn wait_for_witnesses(view: &View, inputs: &Inputs<'_>) -> Option<Wait> {
    let ends = marked(view, FENCED).map(|(node, _)| (node, outvoted_at(view, node, inputs)));
    let missing: Vec<(&Object, Timestamp)> = ends.filter(|(_, at)| *at > inputs.now).collect();
    let until = missing.iter().map(|(_, at)| *at).min()?;
    let why = format!(
        "may still run on {} of the previous cluster: join these nodes to this cluster, or run \
         `kubectl delete node` for each whose machine is off",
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
        // A cluster that goes on from a backup has commits before it has read any source.
        let is_read = |(object, source): (&Object, &GitSource)| {
            let is_fetched = source.status.observed_commit.is_some();
            source.spec.suspend || is_fetched && has_commit((object, source))
        };
        self.nodes.contains(node)
            && self.view.head_of(MAIN_SOURCE).is_some()
            && self.view.list::<GitSource>(None).all(is_read)
    }
}

/// A node's session, from its hello until the agent gets its assignment.
///
/// An agent removes every pod that its assignment lacks. So an agent with survivors gets no
/// assignment before the cluster has decided on them and all awaited nodes are back; an earlier
/// assignment would lack endpoints that the agent's proxy sends to. The cluster decides nothing
/// before it runs a commit, however long that takes. From then on the agent waits at most as long
/// as nodes are awaited.
#[derive(Debug)]
pub struct NodeRejoin {
    node: NodeName,
    /// The number of survivors that the agent has reported; `None` before its report.
    brought: Option<usize>,
    /// The time at which the agent gets its assignment in any case.
    until: Option<Timestamp>,
    /// Whether events were recorded for the survivors that were not kept.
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
    pub fn is_asked(&self) -> bool {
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
        (now, return_seconds): (Timestamp, i64),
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

    /// Ends the wait for the node, and records once which survivors were not kept.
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

    /// The survivors that were not kept, each with the reason.
    pub fn lost(&self, view: &View, survivors: &Survivors) -> Vec<String> {
        let all = survivors.on_node(&self.node);
        let lost = all.filter(|survivor| !is_here(view, survivor));
        let why =
            |s: &Survivor| format!("{} is not kept: {}", s.pod.key(), why_not(view, &self.node, s));
        lost.map(why).collect()
    }
}
