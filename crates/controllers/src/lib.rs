//! Controllers compute commands from a View and the time.
//!
//! In: a [`View`], the changes since the last round, and [`Inputs`]. Out: a [`ReconcileResult`] for
//! each object that a change affects. `leader::Driver` holds an [`WorkQueue`]: it asks for a round,
//! and asks again when the commands are applied or when `wake_at` has come.
//!
//! A controller names the objects that a change affects and plans one object at a time, so that the
//! cost depends on the change; planning all objects gives the same result (a property test). Never
//! here: changing State, clocks, waiting.

pub mod cluster;
pub mod delivery;
mod network;
pub mod resume;
pub mod storage;
pub mod survivors;
pub mod workloads;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use model::{ClockSteps, Key, NodeName, Timestamp};
use state::{Change, Command, View};

use self::{cluster::roster::Witnesses, survivors::Survivors};

mod batch;
mod condition;
mod order;
pub mod oversized;
pub mod pods;
mod size;
#[cfg(test)]
mod tests;
mod work_queue;

pub use delivery::{
    forecast::{Forecast, forecast},
    notices::{Hearer, notices},
};
pub use network::{acme, load_balancer::clashes, pool::Pool};
pub use size::chunks_by_bytes;
pub use work_queue::{Proposal, WorkQueue};
pub use workloads::autoscaler;

/// The inputs of a controller in addition to the View.
#[derive(Clone, Debug)]
pub struct Inputs<'a> {
    /// The leader's clock.
    pub now: Timestamp,
    /// The time at which this server became the leader, as its clock counts now.
    pub leads_since: Timestamp,
    /// How that clock was set since this server started.
    pub steps: &'a ClockSteps,
    /// The time at which the leader last heard each node's agent, by the leader's clock. Leases are
    /// kept out of the log, so that an idle cluster writes nothing; a new leader begins with the
    /// time of its election for every node. A node that is missing here counts as heard just now:
    /// missing knowledge must not lead to evictions.
    pub last_heard: &'a BTreeMap<NodeName, Timestamp>,
    /// The nodes that this leader has not heard yet. One that was silent under the leader before is
    /// not taken for alive until it speaks.
    pub unheard: &'a BTreeSet<NodeName>,
    /// The leader's contacts with nodes, which show that these confirm no other node's lease.
    pub witnesses: &'a Witnesses,
    /// The times that an administrator may change.
    pub timing: &'a Timing,
    /// The bytes that State may grow until it reaches the storage quota.
    pub free_bytes: u64,
    /// The PEM certificates with which pods verify the cluster's API; empty when none exist.
    pub root_ca: &'a str,
    /// The addresses of the servers; empty when nothing in the cluster can reach a server.
    pub servers: &'a [SocketAddr],
    /// The pods of an earlier cluster that still run.
    pub survivors: &'a Survivors,
    /// The addresses for Services of type LoadBalancer; when empty, these Services get the
    /// addresses of the nodes.
    pub pool: &'a Pool,
}

impl Inputs<'_> {
    /// The time at which so many seconds have passed since a stored time. For limits whose end does
    /// harm: a clock that is set brings it no nearer.
    fn after(&self, since: Timestamp, seconds: i64) -> Timestamp {
        self.steps.corrected(since, self.now).plus_seconds(seconds)
    }

    /// As [`after`](Self::after), for a time that only leaders store. One in the future is from an
    /// earlier leader with a wrong clock, maybe by years. The seconds then count from this leader's
    /// start, which was surely later.
    fn after_leader(&self, since: Timestamp, seconds: i64) -> Timestamp {
        let since = self.steps.corrected(since, self.now);
        if since.is_future(self.now) { self.leads_since } else { since }.plus_seconds(seconds)
    }
}

/// Times that an administrator may change; the defaults are Kubernetes'.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Seconds of silence after which a node counts as unreachable (Kubernetes: 50 s).
    pub node_silence_seconds: i64,
    /// Seconds for which pods stay on a lost node, unless their tolerations differ (Kubernetes: 5
    /// min).
    pub lost_node_seconds: i64,
    /// Seconds for which an event is kept after its last occurrence (Kubernetes: 1 h).
    pub event_ttl_seconds: i64,
    /// Seconds that a commit may take to become healthy, without a `Deploy-Deadline:` trailer.
    pub commit_deadline_seconds: i64,
    /// Least seconds between the evictions of two nodes, so that a network fault that looks like a
    /// fault of nodes does not empty all nodes at once (Kubernetes: one node in 10 s).
    pub eviction_interval_seconds: i64,
    /// Seconds for which a new cluster awaits the nodes of the earlier cluster, which may still run
    /// its pods.
    pub node_return_seconds: i64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            node_silence_seconds: 50,
            lost_node_seconds: 300,
            event_ttl_seconds: 3600,
            commit_deadline_seconds: 600,
            eviction_interval_seconds: 10,
            // Enough to run one command on each machine; after that, the pods are needed.
            node_return_seconds: 120,
        }
    }
}

/// The commands for one object, the time to plan it again, and the reasons why it waits.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReconcileResult {
    /// The commands, in the order of their proposal; each is applied completely or refused.
    pub commands: Vec<Command>,
    /// The time to plan this object again, even if nothing changes.
    pub wake_at: Option<Timestamp>,
    /// The reasons why the object waits: the same words reach the condition, the event, the status
    /// file and `describe`.
    pub notes: Vec<Note>,
}

/// The reason why an object waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The object that waits.
    pub about: Key,
    /// The reason in one word, as in a condition.
    pub reason: String,
    /// The reason in one sentence.
    pub message: String,
}

/// One controller.
///
/// A plan is only valid for the View from which it was made. The caller waits until the plan's
/// commands are applied before it plans the same object again; otherwise pods would be created
/// twice.
#[derive(Debug)]
pub struct Controller {
    /// The controller's name in Kubernetes: `deployment-controller`.
    pub name: &'static str,
    /// The objects of this controller that a change affects.
    pub affected: fn(&Change, &View) -> BTreeSet<Key>,
    /// Every object of this controller.
    pub all: fn(&View) -> BTreeSet<Key>,
    /// Plans the next step towards the desired state of one object. A settled object gives no
    /// commands.
    pub reconcile: fn(&View, &Key, &Inputs<'_>) -> ReconcileResult,
}

/// Most commands of one log entry, however small: an entry is repeated as a whole when one of its
/// objects has changed meanwhile.
pub const ENTRY_COMMANDS_MAX: usize = 64;

/// Every controller, in the order in which a round plans them.
pub const CONTROLLERS: &[Controller] = &[
    cluster::namespace::CONTROLLER,
    cluster::times::CONTROLLER,
    network::api_service::CONTROLLER,
    network::dns_service::CONTROLLER,
    network::service_range::CONTROLLER,
    cluster::definition::CONTROLLER,
    cluster::rbac::CONTROLLER,
    cluster::aggregation::CONTROLLER,
    cluster::priority::CONTROLLER,
    storage::class::CONTROLLER,
    cluster::registration::CONTROLLER,
    cluster::garbage::CONTROLLER,
    delivery::units::CONTROLLER,
    cluster::node::CONTROLLER,
    cluster::lease::CONTROLLER,
    cluster::roster::CONTROLLER,
    cluster::eviction::CONTROLLER,
    workloads::deployment::CONTROLLER,
    workloads::replica_set::CONTROLLER,
    workloads::replica_set::REPLICATION_CONTROLLER,
    workloads::daemon_set::CONTROLLER,
    workloads::stateful_set::CONTROLLER,
    workloads::job::CONTROLLER,
    workloads::cron_job::CONTROLLER,
    delivery::hook::CONTROLLER,
    storage::ephemeral::CONTROLLER,
    cluster::scheduler::CONTROLLER,
    storage::claim::CONTROLLER,
    storage::volume::CONTROLLER,
    network::endpoint_slice::CONTROLLER,
    network::endpoints::CONTROLLER,
    network::endpoint_mirror::CONTROLLER,
    network::ingress_class::CONTROLLER,
    network::ingress::CONTROLLER,
    network::gateway::CONTROLLER,
    network::load_balancer::CONTROLLER,
    network::external_ips::CONTROLLER,
    cluster::quota::CONTROLLER,
    workloads::disruption::CONTROLLER,
    cluster::signing::CONTROLLER,
    delivery::commit::CONTROLLER,
    delivery::source_policy::CONTROLLER,
    cluster::events::CONTROLLER,
];

/// The key if its object exists.
fn still(key: &Key, view: &View) -> BTreeSet<Key> {
    view.object(key).map(|o| o.key().clone()).into_iter().collect()
}

/// Whether a change created an object.
fn is_new(change: &Change) -> bool {
    change.old.is_none() && change.new.is_some()
}
