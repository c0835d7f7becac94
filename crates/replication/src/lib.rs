#![expect(clippy::disallowed_methods, reason = "I/O: logs on disk, connections, timers and seeds")]
//! Runs the replicated Services of one node (docs/adr/0083-replicated-services.md).
//!
//! In: the node's objects, the requests for its pods, and connections from other nodes. Out: those
//! requests to the pods, in order; a [`Report`] for the servers. Called by `agent`, which also
//! implements [`Host`]. The servers take no part in a request.
//!
//! A write arrives at the `proxy` inside any pod. The node's `member` of the `group` proposes it.
//! Once it is committed, each `replica` delivers it to its `application`, and the proxy returns the
//! response. `replication_core` makes the decisions.

mod application;
mod client_error;
mod group;
mod host;
mod manager;
mod proxy;
mod replica;
mod status;

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

pub use group::Group;
pub use host::{Host, PodNetwork};
pub use manager::{Manager, Report};
pub use raft::ByteStream;
use replication_core::journal::{LOG_BYTES_MAX, SNAPSHOT_BYTES_MAX};
pub use replication_core::topology::holdings;
pub use status::{GroupStatus, Phase, ReplicaStatus};

/// Maximum size of a backup, which may have a second snapshot that is being stored.
pub const BACKUP_BYTES_MAX: usize = 2 * (LOG_BYTES_MAX + SNAPSHOT_BYTES_MAX);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Milliseconds since the Unix epoch.
fn now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(i64::MAX)
}
