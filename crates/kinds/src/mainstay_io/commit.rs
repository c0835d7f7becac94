//! Commits: the facts from Git, and the state of their rollout.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use model::{CommitName, Problem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{CommitRollout, OnFailure, UnpushedCommits};
use crate::{CommitTally, Kind, meta::field::Check};

/// A Git commit that the cluster has seen. Its name is the full id; for a source other than `main`,
/// `<source>.<id>`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Commit {
    /// `mainstay.io/v1`
    pub api_version: String,
    /// `Commit`
    pub kind: String,
    /// The name is the commit's full id; for a source other than `main`, `<source>.<id>`.
    pub metadata: ObjectMeta,
    /// The facts that Git has of the commit.
    #[serde(default)]
    pub spec: CommitSpec,
    /// The state of the commit in the cluster.
    #[serde(default)]
    pub status: CommitStatus,
}

/// The facts that Git has of a commit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitSpec {
    /// The name of the GitSource of the commit.
    #[serde(default)]
    pub source: String,
    /// The author's name.
    #[serde(default)]
    pub author: String,
    /// The author's e-mail address.
    #[serde(default)]
    pub email: String,
    /// The time of the author's change, in milliseconds since 1970.
    #[serde(default)]
    pub authored_at: i64,
    /// The time of the commit, in milliseconds since 1970.
    #[serde(default)]
    pub committed_at: i64,
    /// The first line of the commit's message.
    #[serde(default)]
    pub subject: String,
    /// The full ids of the commit's parents.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<String>,
    /// The signer and the key, when the source verifies signatures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
    /// The other repositories that the commit builds on, each with the commit that its tag named
    /// when the cluster first used it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub bases: BTreeMap<String, String>,
    /// The volumes that claims get back, because the commit reverts their deletion.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restored_volumes: Vec<RestoredVolume>,
}

/// A volume whose deletion a commit reverts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredVolume {
    /// The name of the PersistentVolume.
    pub name: String,
    /// The full id of the commit with which its claim was deleted.
    pub deleted_by: String,
}

/// The progress of a commit.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum CommitState {
    /// The cluster has accepted the commit, and has not begun its rollout.
    #[default]
    Admitted,
    /// The rollout changes pods.
    Progressing,
    /// All objects of the commit run.
    Healthy,
    /// The deadline passed, or an object that ran does not run any more.
    Degraded,
    /// The cluster did not accept the commit; `problems` has the reasons. The commit before stays.
    Refused,
    /// A later commit replaced this commit before it was healthy.
    Superseded,
    /// A freeze holds the commit: the commit before stays until the freeze ends.
    Held,
}

/// The state of a commit in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitStatus {
    /// The progress of the commit.
    #[serde(default)]
    pub state: CommitState,
    /// The reason for the state, in one word (`ProgressDeadlineExceeded`).
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The explanation of the state, in one sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// All reasons for which the commit was refused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// Warnings for the author; they do not refuse the commit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Problem>,
    /// The number of objects of each kind in the commit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub counts: BTreeMap<String, u64>,
    /// The changes since the commit before.
    #[serde(default)]
    pub changes: CommitChanges,
    /// The times at which the commit reached its states.
    #[serde(default)]
    pub timings: CommitTimings,
    /// Seconds that the commit may take to become healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_seconds: Option<i64>,
    /// The reaction to a failure, when the commit's message sets one (`On-Failure:`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<OnFailure>,
    /// The conditions that `kubectl wait` and kstatus read: `Ready`, and `Reconciling` or `Stalled`
    /// while the commit is not ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// The generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The rollout of the workloads that the commit changed; absent unless the commit was admitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<CommitRollout>,
    /// The commits up to this one that are not pushed yet; only on the running commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unpushed: Option<UnpushedCommits>,
    /// The objects that rollbacks removed from Git and kept in the cluster because they may hold
    /// data, as `Kind.group/namespace/name`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<String>,
    /// The failure of the rollout, for which the commit is rolled back. The commit is not run
    /// again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<CommitFailure>,
    /// The freeze that holds the commit, while it is held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<CommitHold>,
    /// Further commits for the metrics: those that the cluster has forgotten, and the earlier runs
    /// of this commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<CommitTally>,
}

/// A freeze that holds a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CommitHold {
    /// The name of the Freeze.
    pub freeze: String,
    /// The end of the freeze, in milliseconds since 1970.
    pub until_at: i64,
    /// The reason for the freeze.
    pub reason: String,
}

/// A failed rollout, and the reaction to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CommitFailure {
    /// The full id of the commit that ran before the commits at fault.
    pub good: String,
    /// The reason for the failure, in one sentence.
    pub problem: String,
    /// A digest of all objects of the commit: a commit with the same objects is not run again.
    pub content: String,
    /// The files of the objects that failed.
    pub files: Vec<String>,
    /// The full ids of the admitted commits at fault, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commits: Vec<String>,
    /// The workloads that failed and the configuration that they refer to, as
    /// `Kind.group/namespace/name`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<String>,
    /// The namespaces to which the rollback is limited, because only hooks with that scope failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// The observations at the time of the failure: objects, exit codes, events.
    pub evidence: Vec<String>,
    /// The state of the revert.
    pub revert: RevertState,
    /// The full id of the revert, or of the commit that replaced the failed commit at the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The reason why the desired branch has no revert.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub why: String,
}

/// The state of the revert of a failed commit.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum RevertState {
    /// The revert is not pushed yet.
    #[default]
    Due,
    /// The revert is on the desired branch.
    Pushed,
    /// The desired branch did not accept the revert, which is on `mainstay/revert/<name of the
    /// Commit>`.
    Proposed,
    /// There is no revert: the source says so (`onFailure: hold`), or its repository accepts no
    /// pushes.
    Held,
    /// Another commit was pushed first, and the cluster follows it instead.
    Overtaken,
}

/// The number of objects that a commit changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitChanges {
    /// New objects.
    #[serde(default)]
    pub added: u64,
    /// Changed objects.
    #[serde(default)]
    pub changed: u64,
    /// Deleted objects.
    #[serde(default)]
    pub pruned: u64,
}

/// The times at which a commit reached its states, in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitTimings {
    /// The cluster first saw the commit at the remote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen_at: Option<i64>,
    /// The cluster accepted the commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admitted_at: Option<i64>,
    /// The last pod of the rollout got a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_at: Option<i64>,
    /// The last pod of the rollout was running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_at: Option<i64>,
    /// The commit was healthy for the first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy_at: Option<i64>,
    /// The commit missed its deadline or was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_at: Option<i64>,
}

impl Kind for Commit {
    fn validate(&self, check: &mut Check) {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        if CommitName::parse(name).is_none() {
            let why = "must be a full commit id, of another source than main <source>.<id>";
            check.invalid("metadata.name", name, why);
        }
    }
}
