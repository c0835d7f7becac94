//! Reports on the cluster: converts a [`View`](state::View) into values and text.
//!
//! Input: a View, plus arguments for what a View does not contain (the time, the state of the Raft
//! log, the reasons why a node does not fit). Output: [`ClusterStatus`] for `mainstay status`, the
//! files of the status branch with a drawing of the cluster, the time when they are due ([`Burst`])
//! and their commit messages, the note on a desired commit, metric samples, the steps of `mainstay
//! why`, the lines of `mainstay history`, the drawing of `mainstay tree --svg`, the [`Overview`]
//! for the web UI, the [`PlanReport`] of `mainstay plan`, the [`RebalanceReport`] of `mainstay
//! rebalance`, and security findings ([`security()`]). `apiserver`, `gitops::status` and `cli` call
//! this crate. It does not use Git, the metrics registry, clocks or Secret data.

pub mod applications;
mod branches;
mod burst;
pub mod canaries;
mod canary_samples;
mod claims;
mod cluster;
mod commit_message;
mod commit_samples;
mod committing_accounts;
pub mod compat_metrics;
mod connection;
mod crashes;
pub mod deletions;
mod deployments;
mod diff;
mod drawing;
mod events;
mod files;
pub mod git_host;
pub mod graphs;
mod history;
mod keys;
pub mod kubelet;
pub mod manifest;
pub mod metrics;
mod namespace;
mod node_report;
mod notification;
mod overview;
mod plan_text;
pub mod quantities;
mod readme;
mod rebalance;
pub mod releases;
mod rollbacks;
mod runs;
mod sample;
mod samples;
mod security;
mod source_state;
mod steps;
pub mod targets;
mod tree;
mod unhealthy;
mod wait;
mod why;
mod workload_samples;

pub use branches::{BranchLine, PlanVerdict};
pub use burst::Burst;
pub use claims::{ClaimLine, claims};
pub use cluster::{
    ClusterStatus, CommitSummary, ConditionSummary, FreezeSummary, KindCount, LogFacts, Member,
    NodeSummary, OwnSource, SourceSummary, losses_tolerated, status,
};
pub use commit_message::{commit_note, note, status_commit_message};
pub use connection::{Target, why_connection};
pub use crashes::Crash;
pub use diff::{
    FieldChange, HookLine, ObjectChange, ObjectLine, PlacedPods, PlanReport, UnplacedPods, diff,
    difference, hooks,
};
pub use drawing::tree_svg;
pub use events::{EventLine, events};
pub use files::{
    CommitFile, NodeFile, ObjectFile, PodLine, ServiceLine, StatusFiles, TimingLines,
    is_remembered, object_file, status_branch,
};
pub use health::{Health, of_status as own_health, pod_state, pods_of};
pub use history::{CommitLine, history, state_word};
pub use keys::{KeysReport, ReplacementReport, keys_text};
pub use namespace::NamespaceReports;
pub use node_report::{NodePod, NodeReport, node_report};
pub use notification::{NotificationRequest, notice, notification_id};
pub use overview::{Overview, overview};
pub use plan_text::{
    NOTE_BYTES_MAX, is_note_of, plan_note, plan_text, unmergeable, verdict_of_note,
};
pub use rebalance::{MoveLine, ObstacleLine, RebalanceReport};
pub use sample::{Sample, Spread};
pub use samples::samples;
pub use security::{SecurityLine, security, tenant_security};
pub use source_state::{ApplicationState, SourceState, source_state};
pub use steps::{CommitStep, StepState};
pub use tree::{TreeNode, TreeReport, tree, tree_text};
pub use unhealthy::HealthLine;
pub use wait::{WaitOutcome, WaitReport, wait_on, wait_on_rollout, wait_on_units};
pub use why::{NodeVerdict, WhyStep, why};

#[cfg(test)]
mod health_tests;
#[cfg(test)]
mod tests;
