//! The common types of the cluster: keys, ids, time, quantities, selectors and objects.
//!
//! Everything here is a value. All other crates use these types, and none of them defines such a
//! type again.
//!
//! Glossary (one word for one thing, in code, metrics, status files and docs):
//!
//! | word | meaning |
//! |---|---|
//! | source | a repository, branch and folder that the cluster follows; the main source is in the configuration, other sources are `GitSource` objects |
//! | unit | one folder of a source that the cluster follows as a separate source |
//! | commit | a Git commit of the desired branch; [`CommitId`], or [`CommitName`] together with its source |
//! | manifest | the text of an object in a file of a commit |
//! | kustomization | a folder whose manifests are built from its `kustomization.yaml` |
//! | origin | the file and line from which an object comes |
//! | problem | a mistake of a user: file, line, field and message; [`Problem`] |
//! | head | the newest commit that was admitted |
//! | admit | accept a commit whole: parsed, defaulted, validated, then one log entry makes it visible |
//! | freeze | an object that holds commits back until a time |
//! | wave | the position of an object in the order in which the objects of a commit start |
//! | hook | a Job or Pod that runs before a commit, after it, or when it fails |
//! | drift | an object that a commit has but that is missing in the cluster |
//! | revert | a commit that undoes a failed commit |
//! | trailer | a line `Key: value` at the end of a commit's message |
//! | note | the text that `git notes` stores for a commit: its outcome, or the changes that it would make |
//! | notice | a message to a chat, a webhook or the Git host |
//! | status branch | the branch to which the cluster writes its state |
//! | revision | the counter that every change of an object raises, called `resourceVersion` in Kubernetes; [`Revision`] |
//! | generation | of an object: the number of changes of its spec (Kubernetes' word); of an assignment: the [`Revision`] of the view from which it was made |
//! | object | one Kubernetes object, as canonical JSON with a typed view; [`Object`] |
//! | key | kind, namespace and name of an object; [`Key`] |
//! | collection | the objects of one kind in one namespace; [`Collection`] |
//! | kind | the type of an object, and the cluster's rules for this type |
//! | write | a request that creates, changes or deletes an object through the API |
//! | edit | the change of files that carries out a write in Git |
//! | view | all objects and commits at one revision; it never changes |
//! | log | the entries on which the servers agree, in order |
//! | entry | one step of the log: commands, a time and random bits |
//! | command | one change of the state, which is applied completely or refused |
//! | controller | the code that computes commands from a view and the time, for one kind |
//! | node | a machine with an agent |
//! | agent | the process that runs a node's pods and programs its network |
//! | server | a control-plane replica |
//! | leader | the server whose controllers act and which writes to Git |
//! | session | the connection of an agent to the leader |
//! | claim | a PersistentVolumeClaim: storage that pods ask for by name |
//! | volume | storage that a claim gets; also what a pod mounts |
//! | sandbox | the container that holds a pod's network; the others join it |
//! | assignment | the objects that the leader sends to one agent: its pods and everything that they need |
//! | observed | the state of pods and of a node that an agent reports |
//! | survivor | a pod of an earlier cluster that its node still runs; [`session::Survivor`] |
//! | awaited | of a node: the earlier cluster had this node, and it has not joined the new cluster yet |
//! | lease | of a node: the time for which it may run pods of StatefulSets; [`fencing::Lease`] |
//! | witness | a node that confirms to another that it has no leader either |
//! | roster | the nodes of which a majority can renew each other's leases; [`fencing::Roster`] |
//! | token | the secret with which a machine joins a cluster, or with which a pod uses the API |
//! | recipient | the public key for which a value is sealed |
//! | sealed | encrypted, so that only its recipients can read it; [`Seal`] |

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
pub use problem::Problem;
pub use quantity::{Quantity, QuantityError};
pub use reading::{FieldPath, PathStep, ReadError, read, read_noting, read_slice};
pub use seal::{Seal, SealScope, WrappedKey};
pub use selector::{Labels, Selector, SelectorError};
pub use signature::{Signature, SignedCommit};
pub use time::Timestamp;
pub use toleration::{leaves_at, tolerates};
pub use volume::{
    CommitRange, LOCAL_DRIVER, SIZES_CONDITION, TRASH_SECONDS, TrashedFolder, VOLUME_DELETED_BY,
    VOLUME_EPHEMERAL, VOLUME_NODE, VolumeFolder, VolumeFolderError,
};
