//! The commands that the Raft log can contain.

use kinds::CommitState;
use model::{
    CommitId, CommitName, Key, Labels, NodeName, Object, Problem, RequestId, Revision, Timestamp,
    session::ObservedPod,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use smol_str::SmolStr;

use super::view::{ClusterConfig, Origin, main_source};

/// The newest version of [`Entry`] that this binary reads. It rejects newer ones, since an old
/// replica must not guess their meaning.
///
/// Version 3 has no new entries: its servers can also read a Raft log that is encrypted on disk.
/// Nor do version 5 ([`ROSTERS_SINCE`]) and versions 6 and 7.
pub const LOG_VERSION: u16 = 7;

/// From the first entry of this version on, a commit keeps the runtime fields of its objects.
pub const RUNTIME_FIELDS_SINCE: u16 = 7;

/// From the first entry of this version on, a source can hand an object over to another.
pub(super) const HANDOVER_SINCE: u16 = 7;

/// From the first entry of this version on, Services get addresses from all ServiceCIDRs, and
/// their health check port together with their node ports.
pub(super) const SERVICE_CIDRS_SINCE: u16 = 6;

/// From the first entry of this version on, `PodScheduled` has the generation that the agent saw.
pub(super) const SCHEDULED_GENERATION_SINCE: u16 = 6;

/// The first version whose servers honor witness rosters (docs/adr/0039-fencing.md). An older
/// server must not lead once a roster exists, and stops at an entry of this version.
pub const ROSTERS_SINCE: u16 = 5;

/// The version of all entries that use nothing newer.
const FIRST_VERSION: u16 = 1;

/// The first version whose entries have merged objects ([`Part::Merged`], [`Base`]).
pub(super) const MERGED_SINCE: u16 = 2;

/// The first version in whose entries no object of a built-in kind is merged when it is applied.
pub(super) const FINAL_SINCE: u16 = 4;

/// Maximum bytes of one log entry. A larger commit is sent in parts, which become visible together.
/// At 1 MiB, an entry takes less than a heartbeat interval on a 100 Mbit/s link, and a follower's
/// memory use is bounded.
pub const ENTRY_BYTES_MAX: usize = 1 << 20;

/// One log entry: commands of one proposer, applied in order, each completely or not at all.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The version whose rules apply to the entry. The proposer never uses a version that some
    /// server cannot read.
    pub version: u16,
    /// Random bits from the proposer. An entry whose id was applied before returns its old outcomes
    /// and is not applied again. New uids are computed from the id.
    pub id: RequestId,
    /// The time of the proposer's clock.
    pub at: Timestamp,
    /// The commands.
    pub commands: Vec<Command>,
}

impl Entry {
    /// An entry of the first version, whose objects are merged when it is applied. Entries for the
    /// log come from a [`Draft`](super::Draft).
    pub fn new(id: RequestId, at: Timestamp, commands: Vec<Command>) -> Self {
        Self { version: FIRST_VERSION, id, at, commands }
    }
}

/// One command, which is applied completely or not at all.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Command {
    /// Sets the address and port ranges of the cluster; once, before all other commands.
    Configure(ClusterConfig),
    /// Makes a commit the head.
    Adopt(Box<Adopt>),
    /// Changes objects: all of them or none.
    Write(Vec<Op>),
    /// Assigns a pod to a node.
    Bind {
        /// The pod, which must not have a node yet.
        pod: Key,
        /// The uid of the pod.
        uid: String,
        /// The node, which must exist.
        node: NodeName,
    },
    /// Replaces a pod that has no node yet by a survivor.
    Keep(Box<Keep>),
    /// Stores an agent's report about its pods. A report about a pod that is not on `node` is
    /// ignored.
    Observe {
        /// The reporting node.
        node: NodeName,
        /// The pods of the report.
        pods: Vec<PodReport>,
    },
    /// Stores an agent's report about its node, and creates the Node object for a new node.
    ObserveNode {
        /// The node.
        node: NodeName,
        /// Labels that the agent sets; other labels are not changed.
        labels: Labels,
        /// The complete `status`.
        status: Value,
        /// The pod CIDR that a new Node requests; if it is taken, the Node gets another one.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        pod_range: String,
        /// The Node object of a new node, as the proposer built it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        merged: Option<Object>,
    },
    /// Adds an item to the outbox.
    Enqueue(OutboxItem),
    /// Removes an item from the outbox, since it has been delivered.
    Done(u64),
    /// Records that the status branch shows State as of this revision.
    Exported(Revision),
}

/// An agent's report about one pod ([`ObservedPod`]). The status is JSON: a server of an older
/// release stores the fields that its own type does not have, too.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodReport {
    /// The pod.
    pub key: Key,
    /// The uid of the pod.
    pub uid: String,
    /// The whole status.
    pub status: Value,
    /// Whether the node has removed everything of the pod.
    pub gone: bool,
}

impl From<ObservedPod> for PodReport {
    fn from(ObservedPod { key, uid, status, gone }: ObservedPod) -> Self {
        // A status is plain data, so its conversion to JSON cannot fail.
        Self { key, uid, status: serde_json::to_value(status).unwrap_or_default(), gone }
    }
}

/// A pod of an earlier cluster that its node still runs, and the pod that it replaces. The object
/// of the replaced pod continues with the survivor's name and uid, so that the containers need not
/// change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Keep {
    /// The pod to replace, which must not have a node yet.
    pub pod: Key,
    /// The uid of that pod.
    pub uid: String,
    /// The node that runs the survivor, which must exist.
    pub node: NodeName,
    /// The name of the survivor, which no other pod may have.
    pub name: SmolStr,
    /// The uid of the survivor.
    pub survivor: String,
    /// The complete `status` of the survivor.
    pub status: Value,
}

/// The difference between the head and a newer commit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Adopt {
    /// The source of the commit.
    #[serde(default = "main_source")]
    pub source: SmolStr,
    /// The commit that becomes the head.
    pub commit: CommitId,
    /// The source's head from which the diff was computed; the command is rejected if the head has
    /// changed since.
    pub base: Option<CommitId>,
    /// The object that stores the commit's status: the `Commit` object, with the state `Admitted`.
    /// In older logs, for another source than the main one, its `GitSource`.
    pub record: Object,
    /// The `GitSource` with its new status; absent for the main source.
    #[serde(rename = "told", default, skip_serializing_if = "Option::is_none")]
    pub git_source: Option<Object>,
    /// Objects that are new or changed, defaulted and validated.
    pub upserts: Vec<DesiredObject>,
    /// Objects that the commit no longer has.
    pub deletes: Vec<Key>,
    /// Objects that the commit no longer has, but that stay because of a setting in them; they have
    /// no owner afterwards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left: Vec<Key>,
    /// The number of this part, from 0.
    pub part: u32,
    /// The number of parts; the commit becomes visible with the last one.
    pub parts: u32,
    /// The proposer's results that are not in `upserts`; absent in entries before version 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged: Option<MergeResult>,
}

/// What a proposer found when it merged a part of a commit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MergeResult {
    /// The merged `Commit` object, with the first part.
    pub record: Option<(Object, Base)>,
    /// The reasons why objects cannot be changed as the commit specifies; these objects are not
    /// among the upserts.
    pub problems: Vec<Problem>,
}

/// One object of a commit, and its origin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DesiredObject {
    /// The object, defaulted and validated.
    pub object: Object,
    /// The commit, the file and the line of the object.
    pub origin: Origin,
    /// Set when the proposer has merged the object; otherwise it is merged when it is applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<Base>,
}

/// The stored object from which a proposer merged an object of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Base {
    /// The revision of the stored object; 0 when there was none.
    pub revision: Revision,
    /// Whether the stored object is removed first: a Job or a hook that runs again.
    pub is_anew: bool,
    /// A hash of the stored object without its status, when the merged one fits any status: the
    /// status of a workload may change many times while the parts of a commit are written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<u64>,
}

impl DesiredObject {
    /// The object as State stores it: with its commit and file location in annotations.
    pub fn stored(&self) -> Value {
        let mut value = self.object.value();
        let annotations = &mut value["metadata"]["annotations"];
        annotations["mainstay.io/commit"] = self.origin.commit.as_str().into();
        annotations["mainstay.io/source"] = self.origin.location().into();
        value
    }
}

/// The condition of a write on the stored object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Expect {
    /// The object does not exist.
    Absent,
    /// The object exists, at this revision.
    At(Revision),
    /// The object may exist or not.
    Any,
}

/// The part of an object that a put replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Part {
    /// Everything except the status.
    Main,
    /// Only the status; the object must exist.
    Status,
    /// Everything: the proposer has merged the object already, by the rules for
    /// [`Main`](Self::Main), from the version that [`Expect::At`] names. Nothing has to be merged
    /// when the entry is applied.
    Whole,
    /// Everything except the status, merged by the proposer from the version at this revision, or
    /// as a new object (0). When the object has another revision by now, the entry is
    /// [outdated](Refusal::Outdated); up to version 3 the object is merged again.
    Merged(Revision),
}

/// One change to one object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Op {
    /// Stores an object.
    Put {
        /// The new object; State sets uid, creation time, revision and generation.
        object: Object,
        /// The condition on the stored object.
        expect: Expect,
        /// The part to replace.
        part: Part,
    },
    /// Deletes an object: immediately, or after the grace period (pods on a node) or the
    /// finalizers.
    Delete {
        /// The object.
        key: Key,
        /// The uid of the object; empty for any object with this key.
        uid: String,
        /// Seconds that a pod gets to stop; `None` means its own `terminationGracePeriodSeconds`.
        /// With 0 the pod is removed immediately.
        grace_seconds: Option<i64>,
    },
    /// Records an event for users; a repetition of the event raises its count.
    Event(NewEvent),
    /// Rejects the command, in place of a put whose object the proposer could not merge.
    Refuse(Refusal),
}

/// An event before it is counted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewEvent {
    /// The object that the event is about.
    pub regarding: Key,
    /// The uid of that object.
    pub uid: String,
    /// Whether the type is `Warning`, not `Normal`.
    pub warning: bool,
    /// One word (`ScalingReplicaSet`).
    pub reason: String,
    /// One sentence.
    pub message: String,
    /// The reporter (`deployment-controller`).
    pub source: String,
}

/// An item that must leave the cluster exactly once, even if the leader changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OutboxItem {
    /// The note on a commit must be updated with the commit's outcome.
    Note(CommitName),
    /// A commit whose rollout failed must be reverted on the desired branch. Its `Commit` object
    /// has the reason, and the state of the revert.
    Revert(CommitName),
    /// A receiver outside the cluster must be notified of a commit's outcome.
    Notice(Notice),
}

/// The outcome of a commit, for one receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Notice {
    /// The receiver's name in the servers' configuration.
    pub to: String,
    /// The commit.
    pub commit: CommitName,
    /// The outbox number of the commit's note for which this notification is sent; a repeated
    /// notification has the same number.
    #[serde(alias = "revision")]
    pub note: u64,
    /// The state of the commit.
    pub state: CommitState,
    /// One word.
    pub reason: String,
    /// One sentence.
    pub message: String,
    /// The time of this state; an old notification is no longer sent.
    pub at: Timestamp,
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The command was applied; State is at this revision.
    Done(Revision),
    /// The command was rejected, and nothing was changed.
    Refused(Refusal),
}

/// The reason why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
pub enum Refusal {
    /// The object exists already.
    #[error("{0} already exists")]
    AlreadyExists(Key),
    /// The object does not exist, or has another uid by now.
    #[error("{0} not found")]
    NotFound(Key),
    /// The object was changed after the proposer read it.
    #[error(
        "Operation cannot be fulfilled on {key}: the object has been modified; \
         please apply your changes to the latest version and try again"
    )]
    Conflict {
        /// The object.
        key: Key,
        /// The present revision of the object.
        found: Revision,
    },
    /// The object is not valid, or the command changes an immutable field.
    #[error("{}", problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Invalid {
        /// The validation errors.
        problems: Vec<Problem>,
    },
    /// An object was changed after the proposer merged it. Nothing of the entry was applied.
    #[error("{key} was modified concurrently; please try again")]
    Outdated {
        /// The object.
        key: Key,
        /// The revision of State: a View from there on shows the change.
        revision: Revision,
    },
    /// Another commit became the head in the meantime.
    #[error("the applied commit has changed to {found:?}")]
    HeadMoved {
        /// The present head.
        found: Option<CommitId>,
    },
    /// A range has no free address or port left.
    #[error("{0}")]
    Exhausted(String),
    /// The command is not valid in the current state.
    #[error("{0}")]
    Misplaced(String),
}

impl Refusal {
    /// The rejection of one field.
    pub(super) fn of_field(field: &str, message: String) -> Self {
        let problems = vec![Problem { field: field.into(), message, ..Problem::default() }];
        Self::Invalid { problems }
    }
}
