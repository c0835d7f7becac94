//! The status of the cluster in one value, which `mainstay status -o json` prints.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Node, Pod},
    jiff,
};
use kinds::{
    Commit, CommitState, Freeze, FreezeSpec, GitSource, REACH_CONDITION, REACHES_DIRECTLY,
};
use model::{NodeName, Object, Problem, Quantity, Timestamp, leaves_at};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{MAIN_SOURCE, View};

use super::{
    runs::{is_of_job, staying_pods_of},
    unhealthy::{HealthLine, faults_at, unhealthy},
};

/// Facts of the log and its servers, which a View does not hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LogFacts {
    /// The id of the server that answers.
    pub server: String,
    /// The role of that server: `leader`, `follower`, `candidate` or `learner`.
    pub role: String,
    /// The id of the leader, when the server knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The term of the log.
    pub term: u64,
    /// The index of the last entry in the log.
    pub last_log_index: u64,
    /// The index of the last entry applied to State.
    pub applied_index: u64,
    /// Every server of the cluster.
    #[serde(default)]
    pub members: Vec<Member>,
    /// How many more servers may be lost before nothing can be written; absent when the leader does
    /// not report which servers answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub losses_tolerated: Option<u64>,
}

/// One server of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The id of the server.
    pub id: String,
    /// The address at which the other servers reach this server.
    pub address: String,
    /// Whether the server votes (a learner does not).
    pub voter: bool,
    /// For how many seconds the server has not answered the leader; absent when the leader does not
    /// report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_seconds: Option<u64>,
    /// Whether the server cannot store entries, because its disk is full or its log is being
    /// repaired. Such a server counts as lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub impaired: bool,
}

/// A server that has been silent for this many seconds counts as lost; heartbeats come several
/// times a second.
const SILENT_SECONDS: u64 = 5;

impl Member {
    /// Whether the server answers the leader; `None` when that is not known.
    pub fn answers(&self) -> Option<bool> {
        self.silent_seconds.map(|seconds| seconds < SILENT_SECONDS)
    }
}

impl LogFacts {
    /// The reason why nothing can be written; `None` when a majority answers a leader.
    pub fn unwritable(&self) -> Option<String> {
        let of = |why: &str| Some(format!("nothing can be written: {why}"));
        let answer = self.members.iter().filter(|member| member.voter).map(Member::answers);
        let Some(answer) = answer.collect::<Option<Vec<bool>>>().filter(|_| self.leader.is_some())
        else {
            return of("no server that leads answers; is a majority of servers up?");
        };
        let (all, alive) = (answer.len(), answer.iter().filter(|answers| **answers).count());
        let majority = all / 2 + 1;
        if alive >= majority {
            return None;
        }
        of(&format!("of {all} servers {alive} can be reached, and {majority} must"))
    }
}

/// How many more servers may be lost before nothing can be written; `None` when it is not known
/// which servers answer.
pub fn losses_tolerated(members: &[Member]) -> Option<u64> {
    let voters = members.iter().filter(|member| member.voter);
    let answer = voters.map(|member| Some(member.answers()? && !member.impaired));
    let answer: Vec<bool> = answer.collect::<Option<_>>()?;
    let (all, alive) = (answer.len() as u64, answer.iter().filter(|answers| **answers).count());
    Some((alive as u64).saturating_sub(all / 2 + 1))
}

/// The status of the cluster on one page.
///
/// `commit`, `state`, `reason`, `message`, `problems` and `warnings` describe the newest commit of
/// the source, also a refused one. `running` is the commit that the cluster runs, whatever the
/// state of the newest commit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The full id of the newest commit; absent before the first commit.
    pub commit: Option<String>,
    /// The state of the newest commit; absent before the first commit.
    pub state: Option<CommitState>,
    /// The reason for the state, in one word.
    pub reason: String,
    /// The reason for the state, in one sentence.
    pub message: String,
    /// The problems for which the commit was refused, all at once.
    pub problems: Vec<Problem>,
    /// Warnings for the commit's author; a commit with warnings is still admitted.
    pub warnings: Vec<Problem>,
    /// The commit that the cluster runs; absent before the first commit.
    pub running: Option<CommitSummary>,
    /// The objects that need attention, whatever the state of the commits; workloads that are down
    /// come first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unhealthy: Vec<HealthLine>,
    /// The number of objects of each kind: the objects that Git owns, the pods and the nodes.
    pub counts: BTreeMap<String, KindCount>,
    /// The nodes, by name.
    pub nodes: Vec<NodeSummary>,
    /// The sources that the cluster follows.
    pub sources: Vec<SourceSummary>,
    /// The freezes that hold commits, or would hold the next commit, sorted by their end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub freezes: Vec<FreezeSummary>,
    /// The revision of the View that the status was made from.
    pub revision: u64,
    /// The state of the log and its servers.
    pub log: LogFacts,
}

/// One commit in a few words.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitSummary {
    /// The full id of the commit.
    pub commit: String,
    /// The state of the commit.
    pub state: CommitState,
    /// The first line of the commit's message.
    pub subject: String,
    /// The author of the commit.
    pub author: String,
    /// When the commit was admitted (RFC 3339).
    pub admitted_at: Option<String>,
}

/// The number of objects of a kind, or of the replicas of an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KindCount {
    /// How many objects there are, or how many replicas there should be.
    pub desired: u64,
    /// How many of these objects or replicas are ready.
    pub ready: u64,
}

/// One node in a few words.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeSummary {
    /// The name of the node.
    pub name: String,
    /// Whether the node is ready.
    pub ready: bool,
    /// Whether the node takes new pods.
    pub schedulable: bool,
    /// The pressure conditions that are true for the node, such as `DiskPressure`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pressure: Vec<String>,
    /// How many pods are bound to the node and have not ended.
    pub pods: u64,
    /// The CPU that all pods together may request on the node, in thousandths of a core.
    pub allocatable_cpu_milli: i64,
    /// The CPU that the node's pods request, in thousandths of a core.
    pub requested_cpu_milli: i64,
    /// The memory that all pods together may request on the node, in bytes.
    pub allocatable_memory_bytes: i64,
    /// The memory that the node's pods request, in bytes.
    pub requested_memory_bytes: i64,
    /// How many pods the node takes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocatable_pods: Option<u64>,
    /// The time at which the first pods leave the node, because it is lost or tainted (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods_leave_at: Option<String>,
    /// The seconds until the first pods leave the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods_leave_in_seconds: Option<u64>,
    /// How the node's pods reach other nodes, where a tunnel is in use or a node does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
}

/// One source that the cluster follows, and its state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceSummary {
    /// The name of the GitSource.
    pub name: String,
    /// The URL of the repository, without credentials.
    pub url: String,
    /// The followed branch, tag or commit: `branch main`, `tag v1` or `commit 1a2b3c4…`.
    pub reference: String,
    /// The folder that is read; empty for the whole tree.
    pub path: String,
    /// The full id of the newest commit that was seen at the remote.
    pub observed_commit: Option<String>,
    /// When that commit was first seen (RFC 3339).
    pub last_fetch_at: Option<String>,
    /// The conditions of the source: for example, whether the remote answers, and if not, why.
    pub conditions: Vec<ConditionSummary>,
}

/// A freeze, which holds commits back until a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FreezeSummary {
    /// The name of the Freeze.
    pub name: String,
    /// When the freeze ends by itself (RFC 3339).
    pub until: String,
    /// The reason for the freeze.
    pub reason: String,
    /// The parts of the cluster that the freeze is for: folders, files, `namespace shop`, `source
    /// team`; the whole cluster when empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<String>,
}

/// One condition of an object, without the times that change while the condition stays the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConditionSummary {
    /// The type of the condition, for example `Available`.
    #[serde(rename = "type")]
    pub type_: String,
    /// The status of the condition: `True`, `False` or `Unknown`.
    pub status: String,
    /// The reason for the status, in one word.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The reason for the status, in one sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Since when the condition has this status (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
}

impl ClusterStatus {
    /// As it is at a time: without the freezes that have ended by then and the workloads that are
    /// only starting, and with the seconds until pods leave their nodes.
    #[must_use]
    pub fn at(mut self, now: Timestamp) -> Self {
        let is_on = |freeze: &FreezeSummary| {
            let spec = FreezeSpec { until: freeze.until.clone(), ..FreezeSpec::default() };
            spec.end().is_some_and(|end| end > now)
        };
        self.freezes.retain(is_on);
        self.unhealthy = faults_at(self.unhealthy, now);
        for node in &mut self.nodes {
            let at = node.pods_leave_at.as_ref().and_then(|at| at.parse::<jiff::Timestamp>().ok());
            let at = at.map(|at| Timestamp(at.as_millisecond()));
            node.pods_leave_in_seconds = at.map(|at| at.since(now).as_secs());
        }
        self
    }
}

/// The status of the cluster. A View knows no time: [`ClusterStatus::at`] leaves out the freezes
/// that have ended.
pub fn status(view: &View, log: LogFacts) -> ClusterStatus {
    let newest = newest_commit(view);
    let status = newest.map(|c| c.status.clone()).unwrap_or_default();
    ClusterStatus {
        commit: newest.and_then(|c| c.metadata.name.clone()),
        state: newest.map(|c| c.status.state),
        reason: status.reason,
        message: status.message,
        problems: status.problems,
        warnings: [super::rollbacks::warnings(view), status.warnings].concat(),
        running: running(view).map(summary),
        unhealthy: unhealthy(view, |_| true),
        counts: counts(view),
        nodes: view.agent_nodes().map(|(_, node)| node_summary(view, node)).collect(),
        sources: view.list::<GitSource>(None).map(|(_, source)| source_summary(source)).collect(),
        freezes: freezes(view),
        revision: view.revision().0,
        log,
    }
}

fn freezes(view: &View) -> Vec<FreezeSummary> {
    let summary = |(object, freeze): (&Object, &Freeze)| {
        let spec = &freeze.spec;
        let namespaces = spec.namespaces.iter().map(|name| format!("namespace {name}"));
        let sources = spec.sources.iter().map(|name| format!("source {name}"));
        FreezeSummary {
            name: object.key().name.to_string(),
            until: spec.until.clone(),
            reason: spec.reason.clone(),
            only: spec.paths.iter().cloned().chain(namespaces).chain(sources).collect(),
        }
    };
    let mut freezes: Vec<(Option<Timestamp>, FreezeSummary)> =
        view.list::<Freeze>(None).map(|found| (found.1.spec.end(), summary(found))).collect();
    freezes.sort_by(|(a, x), (b, y)| (a, &x.name).cmp(&(b, &y.name)));
    freezes.into_iter().map(|(_, summary)| summary).collect()
}

/// The commit that the cluster runs.
pub(super) fn running(view: &View) -> Option<&Commit> {
    running_of(view, MAIN_SOURCE)
}

/// The commit of a source that the cluster runs.
pub(super) fn running_of<'a>(view: &'a View, source: &str) -> Option<&'a Commit> {
    view.commit_of(source, &view.head_of(source)?.commit)
}

/// The newest commit of the main source: the head, unless a later commit was refused, has failed or
/// is held.
pub(super) fn newest_commit(view: &View) -> Option<&Commit> {
    refused_commit(view).or_else(|| running(view))
}

/// The newest commit that was seen at the main source, if the cluster does not run it: a refused,
/// held or rolled back commit.
///
/// A refused commit is history once it is no longer the newest of the source: a later commit
/// followed, or the refused commit was removed.
pub(super) fn refused_commit(view: &View) -> Option<&Commit> {
    let main = view.get::<GitSource>("", MAIN_SOURCE)?;
    view.get::<Commit>("", main.status.observed_commit.as_deref()?).filter(|c| is_not_run(c))
}

/// Whether a commit was refused, is held by a freeze, or was rolled back because its rollout
/// failed.
pub(super) fn is_not_run(commit: &Commit) -> bool {
    let waits = matches!(commit.status.state, CommitState::Refused | CommitState::Held);
    waits || commit.status.failure.is_some()
}

fn summary(commit: &Commit) -> CommitSummary {
    CommitSummary {
        commit: commit.metadata.name.clone().unwrap_or_default(),
        state: commit.status.state,
        subject: commit.spec.subject.clone(),
        author: commit.spec.author.clone(),
        admitted_at: commit.status.timings.admitted_at.map(moment),
    }
}

/// A time in milliseconds as RFC 3339.
pub(super) fn moment(at: i64) -> String {
    Timestamp(at).to_string()
}

fn counts(view: &View) -> BTreeMap<String, KindCount> {
    let mut counts = BTreeMap::<String, KindCount>::new();
    let owned = view.origins().filter_map(|(key, _)| view.object(key));
    let pods = view.list::<Pod>(None).map(|(object, _)| object);
    let is_counted = |o: &&Object| view.origin(o.key()).is_none() && !kinds::is_part_pod(o);
    let pods = pods.filter(is_counted);
    let nodes = view.agent_nodes().map(|(object, _)| object);
    for object in owned.chain(pods).chain(nodes) {
        let entry = counts.entry(object.key().kind.kind.to_string()).or_default();
        entry.desired += 1;
        let health = health::of(view, object);
        // A node under pressure is still ready.
        entry.ready += if object.key().is::<Node>() { health.ready } else { health.settled.into() };
    }
    counts
}

pub(super) fn node_summary(view: &View, node: &Node) -> NodeSummary {
    let name = NodeName::new(node.metadata.name.as_deref().unwrap_or_default());
    let staying = view.pods_on(&name).filter(|pod| !pod.is_terminating());
    let leaves_at =
        staying.filter_map(|pod| leaves_at(pod.view()?, node, Timestamp::plus_seconds)).min();
    let pods_leave_at = leaves_at.map(|at| at.max(Timestamp(0)).to_string());
    let allocatable = node.status.as_ref().and_then(|status| status.allocatable.as_ref());
    let pods = allocatable.and_then(|amounts| amounts.get("pods")).map(Quantity::of);
    NodeSummary {
        pods_leave_at,
        network: network_of(node),
        allocatable_pods: pods.and_then(|pods| u64::try_from(pods.as_units()).ok()),
        ..summary_of(view, node, |_| true)
    }
}

fn network_of(node: &Node) -> Option<String> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    let reach = conditions.find(|condition| condition.type_ == REACH_CONDITION)?;
    reach.message.clone().filter(|_| reach.reason.as_deref() != Some(REACHES_DIRECTLY))
}

/// The summary without terminating pods and pods of Jobs: neither a rolling update nor a Job
/// changes this summary.
pub(super) fn lasting_node_summary(view: &View, node: &Node) -> NodeSummary {
    summary_of(view, node, |pod| !pod.is_terminating() && !is_of_job(pod))
}

fn summary_of(view: &View, node: &Node, counts: impl Fn(&Object) -> bool) -> NodeSummary {
    let name = node.metadata.name.clone().unwrap_or_default();
    let node_name = NodeName::new(&name);
    let pods = view.pods_on(&node_name).filter(|o| counts(o) && !kinds::is_part_pod(o));
    let pods: Vec<&Pod> = pods.filter_map(|o| o.view()).collect();
    let pods: Vec<&Pod> = pods.into_iter().filter(|pod| !has_ended(pod)).collect();
    let allocatable = node.status.as_ref().and_then(|s| s.allocatable.as_ref());
    let allocatable = |resource: &str| {
        allocatable.and_then(|a| a.get(resource)).map(Quantity::of).unwrap_or_default()
    };
    let requested = |resource: &str| {
        pods.iter().map(|p| requests(p, resource)).fold(Quantity::ZERO, Quantity::plus)
    };
    let conditions = node.status.iter().flat_map(|s| s.conditions.iter().flatten());
    NodeSummary {
        ready: conditions.into_iter().any(|c| c.type_ == "Ready" && c.status == "True"),
        schedulable: node.spec.as_ref().and_then(|s| s.unschedulable) != Some(true),
        pressure: health::pressure(node),
        pods: pods.len() as u64,
        allocatable_cpu_milli: allocatable("cpu").as_milli(),
        requested_cpu_milli: requested("cpu").as_milli(),
        allocatable_memory_bytes: allocatable("memory").as_units(),
        requested_memory_bytes: requested("memory").as_units(),
        allocatable_pods: None,
        pods_leave_at: None,
        pods_leave_in_seconds: None,
        network: None,
        name,
    }
}

pub(super) fn has_ended(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// The amount of a resource that a pod requests: the sum of its containers, or its largest init
/// container if that is more (kubernetes.io/docs/concepts/workloads/pods/init-containers, resource
/// sharing).
pub(super) fn requests(pod: &Pod, resource: &str) -> Quantity {
    let Some(spec) = &pod.spec else { return Quantity::ZERO };
    let of = |container: &k8s_openapi::api::core::v1::Container| {
        let requests = container.resources.as_ref().and_then(|r| r.requests.as_ref());
        requests.and_then(|r| r.get(resource)).map(Quantity::of).unwrap_or_default()
    };
    let together = spec.containers.iter().map(of).fold(Quantity::ZERO, Quantity::plus);
    let inits = spec.init_containers.iter().flatten().map(of).max().unwrap_or_default();
    let overhead = spec.overhead.as_ref().and_then(|o| o.get(resource)).map(Quantity::of);
    together.max(inits).plus(overhead.unwrap_or_default())
}

fn source_summary(source: &GitSource) -> SourceSummary {
    let (spec, status) = (&source.spec, &source.status);
    SourceSummary {
        name: source.metadata.name.clone().unwrap_or_default(),
        url: without_credentials(&spec.url),
        reference: reference(source),
        path: spec.path.clone(),
        observed_commit: status.observed_commit.clone(),
        last_fetch_at: status.last_fetch_at.map(moment),
        conditions: status
            .conditions
            .iter()
            .map(|c| ConditionSummary {
                type_: c.type_.clone(),
                status: c.status.clone(),
                reason: c.reason.clone(),
                message: c.message.clone(),
                since: Some(c.last_transition_time.0.to_string()),
            })
            .collect(),
    }
}

fn reference(source: &GitSource) -> String {
    let wanted = &source.spec.reference;
    match (&wanted.commit, &wanted.tag, &wanted.branch) {
        (Some(id), _, _) => format!("commit {id}"),
        (None, Some(tag), _) => format!("tag {tag}"),
        (None, None, Some(branch)) if branch == "HEAD" => "its default branch".to_owned(),
        (None, None, Some(branch)) => format!("branch {branch}"),
        // The main source follows `main` by default; other sources follow the remote's default
        // branch.
        (None, None, None) if source.metadata.name.as_deref() == Some(MAIN_SOURCE) => {
            "branch main".to_owned()
        }
        (None, None, None) => "its default branch".to_owned(),
    }
}

/// A URL without its user and password.
pub(super) fn without_credentials(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (authority, path) = rest.find('/').map_or((rest, ""), |at| rest.split_at(at));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    format!("{scheme}://{host}{path}")
}

/// The first seven digits of a commit id, as `git log --oneline` prints them.
pub(super) fn short(id: &str) -> &str {
    id.get(..7).unwrap_or(id)
}

/// The nodes that a workload's pods run on, each once.
pub(super) fn nodes_of(view: &View, object: &Object) -> Vec<String> {
    let pods = staying_pods_of(view, object);
    let names = pods.iter().filter_map(|o| o.view::<Pod>()?.spec.as_ref()?.node_name.clone());
    names.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}
