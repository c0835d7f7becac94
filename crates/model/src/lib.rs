//! The common types of the cluster: keys, ids, time, quantities, selectors and objects.
//!
//! Everything here is a value. All other crates use these types, and none of them redefines one.
//!
//! Glossary (one term for one thing, in code, metrics, status files and docs):
//!
//! | term | meaning |
//! |---|---|
//! | source | a repository, branch and directory that the cluster syncs from; the main source is set in the configuration, other sources are `GitSource` objects |
//! | unit | a directory of a source that is synced as a separate source |
//! | commit | a Git commit of the desired branch; [`CommitId`], or [`CommitName`] together with its source |
//! | manifest | the definition of an object in a file of a commit |
//! | kustomization | a directory whose manifests are built from its `kustomization.yaml` |
//! | origin | the file and line that define an object |
//! | problem | a user error: file, line, field and message; [`Problem`] |
//! | head | the applied commit: the latest one that was accepted |
//! | accept, apply (`admit` in code) | to take a whole commit: it is parsed, defaulted and validated, then one Raft log entry makes it visible |
//! | freeze | an object that blocks commits until a given time |
//! | wave | the position of an object in the order in which a commit is rolled out |
//! | hook | a Job or Pod that runs before a commit, after it, or when it fails |
//! | drift | an object that a commit defines but that is missing from the cluster |
//! | revert | a commit that undoes a failed commit |
//! | trailer | a `Key: value` line at the end of a commit message |
//! | note | the text that `git notes` stores for a commit: its outcome, or the changes that it would make |
//! | notification | a message to a chat, a webhook or the Git host |
//! | status branch | the branch to which the cluster writes its state |
//! | revision | the counter that every change of an object increments, called `resourceVersion` in Kubernetes; [`Revision`] |
//! | generation | of an object: the number of changes to its spec, as in Kubernetes; of an assignment: the [`Revision`] of the view from which it was built |
//! | object | one Kubernetes object, as canonical JSON with a typed view; [`Object`] |
//! | key | kind, namespace and name of an object; [`Key`] |
//! | collection | the objects of one kind in one namespace; [`Collection`] |
//! | kind | the type of an object, and the cluster's rules for this type |
//! | write | a request that creates, changes or deletes an object through the API |
//! | edit | the file changes that apply a write in Git |
//! | view | an immutable snapshot of all objects and commits at one revision |
//! | Raft log | the entries on which the servers agree, in order |
//! | entry | one record of the Raft log: commands, a time and random bits |
//! | command | one change of the state, which is applied completely or rejected |
//! | controller | the code that computes commands from a view and the time, for one kind |
//! | node | a host that runs an agent |
//! | agent | the process that runs a node's pods and programs its network |
//! | server | a control-plane replica |
//! | leader | the server that runs the controllers and writes to Git |
//! | session | the connection of an agent to the leader |
//! | PVC (`claim` in code) | a PersistentVolumeClaim: storage that pods request by name |
//! | volume | storage that is bound to a PVC; also anything that a pod mounts |
//! | sandbox | the container that owns a pod's network namespace; the others join it |
//! | assignment | the objects that the leader sends to one agent: its pods and everything that they need |
//! | observed | the state of pods and of a node that an agent reports |
//! | survivor | a pod of an earlier cluster that its node still runs; [`session::Survivor`] |
//! | awaited | of a node: it belonged to the earlier cluster and has not joined the new one yet |
//! | lease | of a node: the time for which it is allowed to run StatefulSet pods; [`fencing::Lease`] |
//! | witness | a node that confirms to another that it has no leader either |
//! | roster | the nodes of which a majority can renew each other's leases; [`fencing::Roster`] |
//! | token | the secret with which a host joins a cluster, or with which a pod uses the API |
//! | recipient | the public key for which a value is sealed |
//! | sealed | encrypted, so that only its recipients can decrypt it; [`Seal`] |

mod cidr;
mod clock;
mod commit_failure;
mod decoding;
pub mod fencing;
mod file_source;
mod hash;
mod ids;
mod key;
mod object;
mod objects;
mod problem;
mod quantity;
mod reading;
mod seal;
mod selector;
pub mod session;
mod signature;
pub mod text;
mod time;
mod toleration;
mod volume;

pub use cidr::{Address, Cidr, CidrError};
pub use clock::{ClockStep, ClockSteps, ClockWatch, Clocks};
pub use commit_failure::CommitFailure;
pub use decoding::{explain, reworded};
pub use file_source::{FileChanges, FileSource};
pub use hash::{fnv1a, fnv1a_from, name_suffix};
pub use ids::{CommitId, CommitName, MAIN_SOURCE, RequestId, Revision};
pub use key::{Collection, GroupKind, Key, KeyError, KeyParts, NodeName};
pub use object::{Controller, Object, ObjectError};
pub use objects::Objects;
pub use problem::{Problem, ProblemReason};
pub use quantity::{Quantity, QuantityError};
pub use reading::{FieldPath, PathStep, ReadError, read, read_noting, read_slice};
pub use seal::{Seal, SealScope, WrappedKey};
pub use selector::{Labels, Selector, SelectorError};
pub use signature::{Signature, SignedCommit};
pub use time::Timestamp;
pub use toleration::{leaves_at, tolerates};
pub use volume::{
    CommitRange, LOCAL_DRIVER, SIZES_CONDITION, TRASH_SECONDS, TrashedDir, VOLUME_DELETED_BY,
    VOLUME_EPHEMERAL, VOLUME_NODE, VolumeDir, VolumeDirError,
};
