//! The status of the cluster in one value, which `mainstay status -o json` prints.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Node, Pod},
    jiff,
};
use kinds::{
    Commit, CommitState, Freeze, FreezeSpec, GitSource, REACH_CONDITION, REACHES_DIRECTLY,
};
use model::{CommitId, NodeName, Object, Problem, Quantity, Timestamp, leaves_at};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{MAIN_SOURCE, View};

use super::{
    canaries::{self, CanaryReport},
    committing_accounts::{CommittingAccount, committing_accounts},
    deletions::{self, PendingDeletion},
    runs::{is_of_job, staying_pods_of},
    source_state::{SourceState, source_state},
    unhealthy::{HealthLine, faults_at, unhealthy},
};

/// The state of the Raft log and its servers, which a View does not contain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LogFacts {
    /// The ID of the responding server.
    pub server: String,
    /// The role of that server: `leader`, `follower`, `candidate` or `learner`.
    pub role: String,
    /// The id of the leader, when the server knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The current Raft term.
    pub term: u64,
    /// The index of the last entry in the Raft log.
    pub last_log_index: u64,
    /// The index of the last entry applied to State.
    pub applied_index: u64,
    /// Every server of the cluster.
    #[serde(default)]
    pub members: Vec<Member>,
    /// How many more server failures the cluster can tolerate without losing quorum. Absent if the
    /// leader does not report which servers are reachable.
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
    /// Seconds since the server last responded to the leader. Absent if the leader does not report
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_seconds: Option<u64>,
    /// Whether the server cannot store entries because its disk is full or its Raft log is being
    /// repaired. Such a server is considered failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub impaired: bool,
}

/// A server that has not responded for this many seconds is considered failed; heartbeats are sent
/// several times per second.
const UNRESPONSIVE_SECONDS: u64 = 5;

impl Member {
    /// Whether the server responds to the leader; `None` if unknown.
    pub fn answers(&self) -> Option<bool> {
        self.silent_seconds.map(|seconds| seconds < UNRESPONSIVE_SECONDS)
    }
}

impl LogFacts {
    /// Why the cluster cannot accept writes; `None` when a leader has a quorum.
    pub fn unwritable(&self) -> Option<String> {
        let of = |why: &str| Some(format!("the cluster cannot accept writes: {why}"));
        let answer = self.members.iter().filter(|member| member.voter).map(Member::answers);
        let Some(answer) = answer.collect::<Option<Vec<bool>>>().filter(|_| self.leader.is_some())
        else {
            return of("no leader is reachable; check that a majority of the servers is running");
        };
        let (all, alive) = (answer.len(), answer.iter().filter(|answers| **answers).count());
        let majority = all / 2 + 1;
        if alive >= majority {
            return None;
        }
        of(&format!("of {all} servers, {alive} can be reached; quorum requires {majority}"))
    }
}

/// How many more server failures the cluster can tolerate without losing quorum; `None` if it is
/// unknown which servers are reachable.
pub fn losses_tolerated(members: &[Member]) -> Option<u64> {
    let voters = members.iter().filter(|member| member.voter);
    let answer = voters.map(|member| Some(member.answers()? && !member.impaired));
    let answer: Vec<bool> = answer.collect::<Option<_>>()?;
    let (all, alive) = (answer.len() as u64, answer.iter().filter(|answers| **answers).count());
    Some((alive as u64).saturating_sub(all / 2 + 1))
}

/// A summary of the cluster's status.
///
/// `commit`, `state`, `reason`, `message`, `problems` and `warnings` describe the latest commit of
/// the source, even if it was rejected. `running` is the applied commit, regardless of the state of
/// the latest commit.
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
    /// All problems for which the commit was rejected.
    pub problems: Vec<Problem>,
    /// Warnings for the commit's author. A commit with warnings is still accepted.
    pub warnings: Vec<Problem>,
    /// The certificates that [`at`](Self::at) warns about if they expire soon.
    #[serde(skip)]
    pub certificates: Vec<crate::releases::KeptCertificate>,
    /// The applied commit. Absent before the first commit.
    pub running: Option<CommitSummary>,
    /// The objects that need attention, whatever the state of the commits; workloads that are down
    /// come first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unhealthy: Vec<HealthLine>,
    /// The objects that have waited for their finalizers for more than 30 seconds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deletions: Vec<PendingDeletion>,
    /// The ServiceAccounts that committed before the upgrade, and have no annotation that says
    /// whether they should.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub committing_accounts: Vec<CommittingAccount>,
    /// The number of objects of each kind: objects managed by Git, pods and nodes.
    pub counts: BTreeMap<String, KindCount>,
    /// The nodes, by name.
    pub nodes: Vec<NodeSummary>,
    /// The sources that the cluster follows.
    pub sources: Vec<SourceSummary>,
    /// The freezes that block commits, or would block the next commit, sorted by end time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub freezes: Vec<FreezeSummary>,
    /// The canary and blue-green releases that have two versions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub canaries: Vec<CanaryReport>,
    /// In the status of a namespace: the commits of its source, if it has exactly one of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_source: Option<OwnSource>,
    /// The revision of the View that the status was made from.
    pub revision: u64,
    /// The state of the Raft log and its servers.
    pub log: LogFacts,
}

/// The commits of a namespace's own source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OwnSource {
    /// The name of the GitSource.
    pub name: String,
    /// The full ID of the latest commit, even if it was rejected.
    pub commit: Option<String>,
    /// The state of the latest commit.
    pub state: Option<CommitState>,
    /// The reason for the state, in one word.
    pub reason: String,
    /// The reason for the state, in one sentence.
    pub message: String,
    /// All problems for which the commit was rejected.
    pub problems: Vec<Problem>,
    /// Warnings for the commit's author.
    pub warnings: Vec<Problem>,
    /// The applied commit.
    pub running: Option<CommitSummary>,
}

/// A summary of one commit.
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
    /// When the commit was accepted (RFC 3339).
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

/// A summary of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeSummary {
    /// The name of the node.
    pub name: String,
    /// Whether the node is ready.
    pub ready: bool,
    /// Whether new pods can be scheduled on the node.
    pub schedulable: bool,
    /// The pressure conditions that are true for the node, such as `DiskPressure`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pressure: Vec<String>,
    /// The number of non-terminated pods bound to the node.
    pub pods: u64,
    /// The node's allocatable CPU, in millicores.
    pub allocatable_cpu_milli: i64,
    /// The CPU requested by the node's pods, in millicores.
    pub requested_cpu_milli: i64,
    /// The node's allocatable memory, in bytes.
    pub allocatable_memory_bytes: i64,
    /// The memory that the node's pods request, in bytes.
    pub requested_memory_bytes: i64,
    /// The maximum number of pods on the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocatable_pods: Option<u64>,
    /// When the first pods will be evicted because the node is lost or tainted (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods_leave_at: Option<String>,
    /// Seconds until the first pods are evicted from the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods_leave_in_seconds: Option<u64>,
    /// How the node's pods reach other nodes, if a tunnel is in use or a node is unreachable.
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
    /// The directory that is read. Empty for the whole tree.
    pub path: String,
    /// The full id of the newest commit that was seen at the remote.
    pub observed_commit: Option<String>,
    /// When that commit was first seen (RFC 3339).
    pub last_fetch_at: Option<String>,
    /// The conditions of the source, such as whether the remote is reachable and, if not, why.
    pub conditions: Vec<ConditionSummary>,
    /// For a unit, the source that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The state of the source, and its commits.
    #[serde(flatten)]
    pub current: SourceState,
}

/// A freeze, which blocks commits until a given time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FreezeSummary {
    /// The name of the Freeze.
    pub name: String,
    /// When the freeze expires (RFC 3339).
    pub until: String,
    /// The reason for the freeze.
    pub reason: String,
    /// The scope of the freeze: directories, files, `namespace shop`, `source team`. Empty for the
    /// whole cluster.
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
    /// The status with the commits of the namespace's own source in place of those of `main`.
    #[must_use]
    pub fn of_own_source(self) -> Self {
        let Some(own) = self.own_source.clone() else { return self };
        let OwnSource { commit, state, reason, message, problems, warnings, running, .. } = own;
        Self { commit, state, reason, message, problems, warnings, running, ..self }
    }

    /// The status at the given time: omits expired freezes and workloads that are only starting,
    /// and adds the seconds until pods are evicted.
    #[must_use]
    pub fn at(mut self, now: Timestamp) -> Self {
        let is_on = |freeze: &FreezeSummary| {
            let spec = FreezeSpec { until: freeze.until.clone(), ..FreezeSpec::default() };
            spec.end().is_some_and(|end| end > now)
        };
        self.freezes.retain(is_on);
        self.warnings.extend(self.certificates.drain(..).filter_map(|one| one.warning(now)));
        self.deletions.retain(|deletion| deletion.is_overdue(now));
        self.unhealthy = faults_at(self.unhealthy, now);
        for node in &mut self.nodes {
            let at = node.pods_leave_at.as_ref().and_then(|at| at.parse::<jiff::Timestamp>().ok());
            let at = at.map(|at| Timestamp(at.as_millisecond()));
            node.pods_leave_in_seconds = at.map(|at| at.since(now).as_secs());
        }
        self
    }
}

/// The status of the cluster. A View has no clock, so [`ClusterStatus::at`] removes the expired
/// freezes.
pub fn status(view: &View, log: LogFacts) -> ClusterStatus {
    let newest = newest_commit(view);
    let status = newest.map(|c| c.status.clone()).unwrap_or_default();
    ClusterStatus {
        commit: newest.and_then(|c| c.metadata.name.clone()),
        state: newest.map(|c| c.status.state),
        reason: status.reason,
        message: status.message,
        problems: status.problems,
        warnings: [
            super::rollbacks::warnings(view, &status.warnings, None),
            status.warnings,
            unit_warnings(view),
        ]
        .concat(),
        certificates: crate::releases::certificates(view, |_| true),
        running: running(view).map(summary),
        unhealthy: unhealthy(view, |_| true),
        committing_accounts: committing_accounts(view, |_| true),
        deletions: deletions::pending(view, |_| true),
        counts: counts(view, |_| true),
        own_source: None,
        nodes: view.agent_nodes().map(|(_, node)| node_summary(view, node)).collect(),
        sources: view
            .list::<GitSource>(None)
            .map(|(_, source)| source_summary(view, source))
            .collect(),
        freezes: freezes(view),
        canaries: canaries::all(view, None),
        revision: view.revision().0,
        log,
    }
}

/// The first warning of each unit, so that a directory that deploys nothing does not look healthy.
fn unit_warnings(view: &View) -> Vec<Problem> {
    let first = view.heads().filter_map(|(source, head)| {
        view.get::<GitSource>("", source)?.parent()?;
        let all = &view.commit_of(source, &head.commit)?.status.warnings;
        let mut first = all.iter().find(|warning| !warning.file.is_empty())?.clone();
        if all.len() > 1 {
            first.message +=
                &format!(" ({} more: kubectl describe gitsource {source})", all.len() - 1);
        }
        Some(first)
    });
    first.collect()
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

/// The applied commit.
pub(super) fn running(view: &View) -> Option<&Commit> {
    running_of(view, MAIN_SOURCE)
}

/// The applied commit of a source.
pub(super) fn running_of<'a>(view: &'a View, source: &str) -> Option<&'a Commit> {
    view.commit_of(source, &view.head_of(source)?.commit)
}

/// The latest commit of the main source: the head, unless a later commit was rejected, has failed
/// or is held.
pub(super) fn newest_commit(view: &View) -> Option<&Commit> {
    latest_of(view, MAIN_SOURCE)
}

/// The latest commit of a source: the head, unless a later commit was rejected, has failed or is
/// held.
pub(super) fn latest_of<'a>(view: &'a View, source: &str) -> Option<&'a Commit> {
    unapplied_of(view, source).or_else(|| running_of(view, source))
}

/// The latest commit seen at a source, if it is not applied: a rejected, held or rolled back
/// commit.
///
/// A rejected commit is no longer reported once it is not the latest of the source, because a later
/// commit followed or it was removed.
fn unapplied_of<'a>(view: &'a View, source: &str) -> Option<&'a Commit> {
    let observed = view.get::<GitSource>("", source)?.status.observed_commit.as_deref()?;
    view.commit_of(source, &CommitId::parse(observed)?).filter(|commit| is_not_run(commit))
}

/// Whether a commit was rejected, is held, or was rolled back because its rollout failed.
pub(super) fn is_not_run(commit: &Commit) -> bool {
    let waits = matches!(commit.status.state, CommitState::Refused | CommitState::Held);
    waits || commit.status.failure.is_some()
}

pub(super) fn summary(commit: &Commit) -> CommitSummary {
    CommitSummary {
        commit: id_of(commit).unwrap_or_default(),
        state: commit.status.state,
        subject: commit.spec.subject.clone(),
        author: commit.spec.author.clone(),
        admitted_at: commit.status.timings.admitted_at.map(moment),
    }
}

/// The full ID of a commit, without the name of its source.
pub(super) fn id_of(commit: &Commit) -> Option<String> {
    Some(model::CommitName::parse(commit.metadata.name.as_deref()?)?.id.to_string())
}

/// A time in milliseconds as RFC 3339.
pub(super) fn moment(at: i64) -> String {
    Timestamp(at).to_string()
}

pub(super) fn counts(
    view: &View,
    includes: impl Fn(&Object) -> bool,
) -> BTreeMap<String, KindCount> {
    let mut counts = BTreeMap::<String, KindCount>::new();
    let owned = view.origins().filter_map(|(key, _)| view.object(key));
    let pods = view.list::<Pod>(None).map(|(object, _)| object);
    let is_counted = |o: &&Object| view.origin(o.key()).is_none() && !kinds::is_part_pod(o);
    let pods = pods.filter(is_counted);
    let nodes = view.agent_nodes().map(|(object, _)| object);
    for object in owned.chain(pods).chain(nodes).filter(|object| includes(object)) {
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
    let reach = conditions
        .find(|condition| condition.type_ == REACH_CONDITION && condition.status != "Unknown")?;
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

pub(super) fn source_summary(view: &View, source: &GitSource) -> SourceSummary {
    let (spec, status) = (&source.spec, &source.status);
    let name = source.metadata.name.clone().unwrap_or_default();
    SourceSummary {
        current: source_state(view, &name),
        parent: source.parent().map(str::to_owned),
        name,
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

pub(super) fn reference(source: &GitSource) -> String {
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
