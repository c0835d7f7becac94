//! Commits: their Git metadata and the state of their rollout.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use model::{CommitName, Problem, ProblemReason};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    BlockedRollback, CommitRollout, DroppedCommit, OnFailure, UnpushedCommits, canary::CanaryStatus,
};
use crate::{CommitTally, Kind, meta::field::Check};

/// A Git commit that the cluster has seen. Its name is the full commit ID, or `<source>.<id>` for a
/// source other than `main`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Commit {
    /// `mainstay.io/v1`
    pub api_version: String,
    /// `Commit`
    pub kind: String,
    /// Object metadata. The name is the full commit ID, or `<source>.<id>` for a source other than
    /// `main`.
    pub metadata: ObjectMeta,
    /// Git metadata of the commit.
    #[serde(default)]
    pub spec: CommitSpec,
    /// The state of the commit in the cluster.
    #[serde(default)]
    pub status: CommitStatus,
}

/// Git metadata of a commit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitSpec {
    /// The name of the GitSource that the commit belongs to.
    #[serde(default)]
    pub source: String,
    /// The author's name.
    #[serde(default)]
    pub author: String,
    /// The author's email address.
    #[serde(default)]
    pub email: String,
    /// The author date, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub authored_at: i64,
    /// The commit date, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub committed_at: i64,
    /// The first line of the commit message.
    #[serde(default)]
    pub subject: String,
    /// The full IDs of the parent commits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<String>,
    /// The signer and key, if the source verifies signatures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
    /// The other repositories that the commit uses as bases, each with the commit that its tag
    /// pointed to when the cluster first used it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub bases: BTreeMap<String, String>,
    /// The volumes that are restored to PVCs because the commit reverts their deletion.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restored_volumes: Vec<RestoredVolume>,
}

/// A volume whose deletion a commit reverts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredVolume {
    /// The name of the PersistentVolume.
    pub name: String,
    /// The full ID of the commit that deleted the volume's PVC.
    pub deleted_by: String,
}

/// The state of a commit.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum CommitState {
    /// The cluster has accepted the commit but has not started its rollout.
    #[default]
    Admitted,
    /// The rollout is updating pods.
    Progressing,
    /// All objects of the commit are healthy. With the reason `OthersNotReady`, workloads that it
    /// did not change were not ready before it, and still are not.
    Healthy,
    /// The deadline was exceeded, or an object that was healthy no longer is.
    Degraded,
    /// The cluster rejected the commit; `problems` lists the reasons. The previous commit stays
    /// applied.
    Refused,
    /// A later commit replaced this commit before it became healthy.
    Superseded,
    /// A freeze blocks the commit (reason `Frozen`), or it waits for an input such as a chart. The
    /// previous commit stays applied until then.
    Held,
}

/// The state of a commit in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitStatus {
    /// The state of the commit.
    #[serde(default)]
    pub state: CommitState,
    /// A machine-readable reason for the state, such as `ProgressDeadlineExceeded`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// A human-readable explanation of the state.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// All reasons why the commit was rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// Warnings for the author. They do not cause the commit to be rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Problem>,
    /// The number of objects of each kind in the commit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub counts: BTreeMap<String, u64>,
    /// The changes since the previous commit.
    #[serde(default)]
    pub changes: CommitChanges,
    /// The times at which the commit reached each state.
    #[serde(default)]
    pub timings: CommitTimings,
    /// The deadline for the commit to become healthy, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_seconds: Option<i64>,
    /// The action to take on failure, if the commit message sets one (`On-Failure:`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<OnFailure>,
    /// The conditions that `kubectl wait` and kstatus read: `Ready`, and `Reconciling` or `Stalled`
    /// while the commit is not ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// The generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The rollout of the workloads that the commit changed. Set only if the commit was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<CommitRollout>,
    /// The canary or blue-green release that the commit started, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<Box<CanaryStatus>>,
    /// The commits up to this one that have not been pushed yet. Set only on the applied commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unpushed: Option<UnpushedCommits>,
    /// The unpushed commits that were dropped in the day before this commit was accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<DroppedCommit>,
    /// On the first commit of a rebuilt cluster: the last commit of each source that the previous
    /// cluster applied, if it was healthy there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previously_healthy: Vec<String>,
    /// The objects that rollbacks removed from Git but kept in the cluster, as
    /// `Kind.group/namespace/name`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<String>,
    /// The generated ConfigMaps and Secrets that have left Git, and are deleted once nothing uses
    /// them, as `Kind/namespace/name`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prune_when_unused: Vec<String>,
    /// The objects that have left a unit, and are deleted once it is known that they have not moved
    /// to another unit. Each has the time at which its removal was first seen, in milliseconds
    /// since the Unix epoch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deferred_deletions: BTreeMap<String, i64>,
    /// The objects of the commit that existed before it and did not belong to its source, as object
    /// paths. If the commit is not applied, it would adopt them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub adopted: Vec<String>,
    /// While the commit waits for another unit: the objects that it removes from its own, as object
    /// paths. The other units of its source may adopt them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub released: Vec<String>,
    /// The rollout failure that caused the commit to be rolled back. The commit is not applied
    /// again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<CommitFailure>,
    /// The freeze that is currently blocking the commit, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<CommitHold>,
    /// Additional counts for metrics: commits that the cluster no longer stores, and earlier
    /// rollouts of this commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<CommitTally>,
}

impl CommitStatus {
    /// The reason of a healthy commit while its [`CommitRollout::earlier_faults`] last.
    pub const OTHERS_NOT_READY: &str = "OthersNotReady";

    /// Whether the commit waits for an input, such as a chart or a CustomResourceDefinition.
    pub fn is_waiting(&self) -> bool {
        self.state == CommitState::Held && self.hold.is_none()
    }

    /// Whether a freeze blocks the commit.
    pub fn is_frozen(&self) -> bool {
        self.state == CommitState::Held && self.hold.is_some()
    }

    /// Whether only a freeze or unapproved deletions keep the commit from being applied.
    pub fn awaits_approval(&self) -> bool {
        let is_deletion = |problem: &Problem| problem.reason() == ProblemReason::UnapprovedDeletion;
        let are_deletions = |all: &[Problem]| !all.is_empty() && all.iter().all(is_deletion);
        match self.problems.split_first() {
            _ if self.is_frozen() => true,
            // The commit waits to see whether the objects have moved.
            Some((first, rest)) if self.is_waiting() => {
                first.reason() == ProblemReason::UnitPending && are_deletions(rest)
            }
            _ => self.state == CommitState::Refused && are_deletions(&self.problems),
        }
    }

    /// Whether the commit is healthy although other workloads of its source are not.
    pub fn has_earlier_faults(&self) -> bool {
        self.state == CommitState::Healthy && self.reason == Self::OTHERS_NOT_READY
    }

    /// Whether an object was not ready before the commit, which did not change it.
    pub fn is_earlier_fault(&self, key: &model::Key) -> bool {
        let faults = self.rollout.as_ref().map(|rollout| &rollout.earlier_faults);
        faults.is_some_and(|faults| !faults.is_empty() && faults.contains(&key.to_path()))
    }

    /// The rollback that waits for a person to decide, if there is one.
    pub fn pending_rollback(&self) -> Option<&BlockedRollback> {
        self.rollout.as_ref()?.blocked.as_ref().filter(|blocked| blocked.pending)
    }
}

/// A freeze that blocks a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CommitHold {
    /// The name of the Freeze.
    pub freeze: String,
    /// The end of the freeze, in milliseconds since the Unix epoch.
    pub until_at: i64,
    /// The reason for the freeze.
    pub reason: String,
}

/// A failed rollout and the action taken in response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CommitFailure {
    /// The full ID of the commit that was applied before the faulty commits.
    pub good: String,
    /// A human-readable reason for the failure.
    pub problem: String,
    /// A digest of all objects of the commit. A commit with the same objects is not applied again.
    pub content: String,
    /// The files of the objects that failed.
    pub files: Vec<String>,
    /// The full IDs of the faulty commits that were accepted, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commits: Vec<String>,
    /// The workloads that failed and the configuration that they refer to, as
    /// `Kind.group/namespace/name`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<String>,
    /// The namespaces to which the rollback is limited, because only hooks with that scope failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// Diagnostics from the time of the failure: objects, exit codes and events.
    pub evidence: Vec<String>,
    /// The state of the revert.
    pub revert: RevertState,
    /// The full ID of the revert, or of the commit that replaced the failed commit in the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The reason why the revert is not on the desired branch.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub why: String,
}

/// The state of the revert of a failed commit.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum RevertState {
    /// The revert has not been pushed yet.
    #[default]
    Due,
    /// The revert is on the desired branch.
    Pushed,
    /// The desired branch rejected the revert, so it was pushed to `mainstay/revert/<name of the
    /// Commit>`.
    Proposed,
    /// No revert is pushed, because the source sets `onFailure: hold` or its repository does not
    /// accept pushes.
    Held,
    /// Another commit was pushed first, and the cluster applies it instead.
    Overtaken,
}

/// The number of objects that a commit changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitChanges {
    /// The number of added objects.
    #[serde(default)]
    pub added: u64,
    /// The number of changed objects.
    #[serde(default)]
    pub changed: u64,
    /// The number of deleted objects.
    #[serde(default)]
    pub pruned: u64,
}

/// The times at which a commit reached each state, in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitTimings {
    /// When the cluster first saw the commit on the remote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen_at: Option<i64>,
    /// When the cluster accepted the commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admitted_at: Option<i64>,
    /// When the last pod of the rollout was scheduled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_at: Option<i64>,
    /// When the last pod of the rollout started running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_at: Option<i64>,
    /// When the commit first became healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy_at: Option<i64>,
    /// When the commit missed its deadline or was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_at: Option<i64>,
}

impl Kind for Commit {
    fn validate(&self, check: &mut Check) {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        if CommitName::parse(name).is_none() {
            let why = "must be a full commit ID, or <source>.<id> for a source other than main";
            check.invalid("metadata.name", name, why);
        }
    }
}
