//! The lines of each list, from the JSON that the other subcommands print: pure.

use serde::Deserialize;
use serde_json::Value;

use crate::{
    kinds::CommitState,
    report::{ClusterStatus, CommitLine, HealthLine, TreeReport, quantities, state_word},
};

/// The kinds that run pods, in the list of workloads.
const WORKLOADS: [&str; 8] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "Pod",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
];

/// The pod columns to show, by their kubectl names.
const OF_PODS: [&str; 6] = ["Name", "Ready", "Status", "Restarts", "Age", "Node"];

/// What is listed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum List {
    #[default]
    Commits,
    Workloads,
    Pods,
    Nodes,
}

impl List {
    pub(super) const ALL: [Self; 4] = [Self::Commits, Self::Workloads, Self::Pods, Self::Nodes];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Commits => "Commits",
            Self::Workloads => "Workloads",
            Self::Pods => "Pods",
            Self::Nodes => "Nodes",
        }
    }

    /// The titles of the columns.
    pub(super) fn columns(self) -> &'static [&'static str] {
        match self {
            Self::Commits => &["COMMIT", "STATE", "HEALTHY AFTER", "CHANGES", "AUTHOR", "SUBJECT"],
            Self::Workloads => &["NAMESPACE", "KIND", "NAME", "FILE", "STATE"],
            Self::Pods => &["NAMESPACE", "NAME", "READY", "STATUS", "RESTARTS", "AGE", "NODE"],
            Self::Nodes => &["NODE", "STATE", "PODS", "CPU", "MEMORY", "NETWORK"],
        }
    }
}

/// One line of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) cells: Vec<String>,
    /// Whether the subject is healthy and nothing is in progress.
    pub(super) settled: bool,
    pub(super) subject: Subject,
}

/// What a line is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// A commit, with its details.
    Commit { id: String, details: Vec<String> },
    /// An object, as `mainstay why` takes it: `deployment/web`.
    Object { name: String, namespace: String },
}

impl Default for Subject {
    fn default() -> Self {
        Self::Commit { id: String::new(), details: Vec::new() }
    }
}

impl Subject {
    fn of(kind: &str, namespace: &str, name: &str) -> Self {
        let name = format!("{}/{name}", kind.to_lowercase());
        Self::Object { name, namespace: namespace.to_owned() }
    }

    /// Whether both refer to the same subject, ignoring details.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Commit { id, .. }, Self::Commit { id: other, .. }) => id == other,
            (one, other) => one == other,
        }
    }
}

pub(super) fn of_commits(commits: &[CommitLine]) -> Vec<Line> {
    let line = |commit: &CommitLine| {
        let after =
            commit.healthy_after_ms.map(|ms| format!("{}.{} s", ms / 1000, ms % 1000 / 100));
        let changes = &commit.changes;
        let short = commit.commit.get(..7).unwrap_or(&commit.commit);
        let running = if commit.running { "*" } else { "" };
        let mut details = vec![
            format!("{} {}", commit.commit, state_word(commit.state)),
            format!("{}, by {}", commit.subject, commit.author),
            commit.message.clone(),
        ];
        details.extend(commit.problems.iter().map(ToString::to_string));
        Line {
            cells: vec![
                format!("{short}{running}"),
                state_word(commit.state).to_owned(),
                after.unwrap_or_default(),
                format!("+{} ~{} -{}", changes.added, changes.changed, changes.pruned),
                commit.author.clone(),
                commit.subject.clone(),
            ],
            settled: matches!(commit.state, CommitState::Healthy | CommitState::Superseded),
            subject: Subject::Commit { id: commit.commit.clone(), details },
        }
    };
    commits.iter().map(line).collect()
}

pub(super) fn of_workloads(tree: &TreeReport) -> Vec<Line> {
    let line = |node: &crate::report::TreeNode| {
        // `Deployment shop/web`
        let (kind, name) = node.object.split_once(' ')?;
        let (namespace, name) = name.split_once('/').unwrap_or(("", name));
        WORKLOADS.contains(&kind).then(|| Line {
            cells: vec![
                namespace.to_owned(),
                kind.to_owned(),
                name.to_owned(),
                node.location.clone().unwrap_or_default(),
                node.says.clone(),
            ],
            settled: node.settled,
            subject: Subject::of(kind, namespace, name),
        })
    };
    let mut lines: Vec<Line> = tree.objects.iter().filter_map(line).collect();
    lines.sort_by_key(|line| line.settled);
    lines
}

/// The table of pods that the Kubernetes API makes for kubectl.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PodTable {
    column_definitions: Vec<Column>,
    #[serde(default)]
    rows: Vec<Row>,
}

#[derive(Clone, Debug, Deserialize)]
struct Column {
    name: String,
}

#[derive(Clone, Debug, Deserialize)]
struct Row {
    cells: Vec<Value>,
    object: Value,
}

pub(super) fn of_pods(table: &PodTable) -> Vec<Line> {
    let at = |name: &&str| table.column_definitions.iter().position(|column| column.name == **name);
    let columns: Vec<Option<usize>> = OF_PODS.iter().map(at).collect();
    let line = |row: &Row| {
        let cell = |at: &Option<usize>| match at.and_then(|at| row.cells.get(at)) {
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
            None => String::new(),
        };
        let cells: Vec<String> = columns.iter().map(cell).collect();
        let namespace = row.object["metadata"]["namespace"].as_str().unwrap_or_default();
        let is_ready = cells[1].split_once('/').is_some_and(|(ready, all)| ready == all);
        Line {
            settled: cells[2] == "Completed" || cells[2] == "Running" && is_ready,
            subject: Subject::of("pod", namespace, &cells[0]),
            cells: [vec![namespace.to_owned()], cells].concat(),
        }
    };
    table.rows.iter().map(line).collect()
}

pub(super) fn of_nodes(status: &ClusterStatus) -> Vec<Line> {
    let line = |node: &crate::report::NodeSummary| {
        let state = match (node.ready, node.schedulable, node.pods_leave_in_seconds) {
            (false, _, Some(seconds)) => format!("NotReady, eviction in {seconds} s"),
            (false, _, None) => "NotReady".to_owned(),
            (true, true, _) => "Ready".to_owned(),
            (true, false, _) => "Ready, unschedulable".to_owned(),
        };
        let state = [&[state], &node.pressure[..]].concat().join(", ");
        let of = |text: fn(i64) -> String, part, whole| format!("{}/{}", text(part), text(whole));
        Line {
            cells: vec![
                node.name.clone(),
                state,
                node.pods.to_string(),
                of(quantities::cores, node.requested_cpu_milli, node.allocatable_cpu_milli),
                of(quantities::bytes, node.requested_memory_bytes, node.allocatable_memory_bytes),
                node.network.clone().unwrap_or_default(),
            ],
            settled: node.ready && node.schedulable && node.pressure.is_empty(),
            subject: Subject::of("node", "", &node.name),
        }
    };
    status.nodes.iter().map(line).collect()
}

/// The cluster in one line: the first workload that is down, and the newest commit.
pub(super) fn headline(status: &ClusterStatus) -> String {
    let mut down = status.unhealthy.iter().filter(|line| line.is_down());
    let Some(first) = down.next() else { return commit_line(status) };
    // Without its message, the workload leaves space for the commit.
    let first = HealthLine { message: String::new(), ..first.clone() }.sentence();
    match down.count() {
        0 => format!("{first} · {}", commit_line(status)),
        more => format!("{first}, and {more} more · {}", commit_line(status)),
    }
}

fn commit_line(status: &ClusterStatus) -> String {
    let (Some(commit), Some(state)) = (&status.commit, status.state) else {
        return "no commit has been applied yet".to_owned();
    };
    let mut text = format!("{} {}", commit.get(..7).unwrap_or(commit), state_word(state));
    if !status.message.is_empty() {
        text += &format!(": {}", status.message);
    }
    text
}
