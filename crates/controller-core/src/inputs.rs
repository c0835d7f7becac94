//! Controller inputs besides the View: the time, node contacts, and settings.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use model::{ClockSteps, NodeName, Timestamp};

use crate::{Pool, Witnesses, survivors::Survivors};

/// The inputs of a controller in addition to the View.
#[derive(Clone, Debug)]
pub struct Inputs<'a> {
    /// The leader's clock.
    pub now: Timestamp,
    /// The time at which this server became the leader, adjusted to its current clock.
    pub leads_since: Timestamp,
    /// The steps of that clock since this server started.
    pub steps: &'a ClockSteps,
    /// The time of the last message from each node's agent, by the leader's clock. Leases are kept
    /// out of the Raft log, so that an idle cluster writes nothing; a new leader initializes every
    /// node with the time of its election. A node that is missing here is treated as just seen,
    /// because missing information must not cause evictions.
    pub last_contacts: &'a BTreeMap<NodeName, Timestamp>,
    /// The nodes that have not contacted this leader yet. A node that was unreachable under the
    /// previous leader is not considered alive until it does.
    pub unheard: &'a BTreeSet<NodeName>,
    /// The leader's contacts with nodes, which prove that those nodes are not confirming another
    /// node's lease.
    pub witnesses: &'a Witnesses,
    /// The configurable timeouts.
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
    /// The time `seconds` after a stored time. For timeouts whose expiry is harmful: a clock step
    /// never makes them expire sooner.
    pub fn after(&self, since: Timestamp, seconds: i64) -> Timestamp {
        self.steps.corrected(since, self.now).plus_seconds(seconds)
    }

    /// As [`after`](Self::after), for a time that only leaders store. A time in the future comes
    /// from an earlier leader whose clock was wrong, possibly by years. The seconds then count from
    /// this leader's start, which is known to be later.
    pub fn after_leader(&self, since: Timestamp, seconds: i64) -> Timestamp {
        let since = self.steps.corrected(since, self.now);
        if since.is_future(self.now) { self.leads_since } else { since }.plus_seconds(seconds)
    }
}

/// Configurable timeouts; the defaults match Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Seconds without a heartbeat after which a node is considered unreachable (Kubernetes: 50 s).
    pub node_silence_seconds: i64,
    /// Seconds for which pods stay on a lost node, unless their tolerations differ (Kubernetes: 5
    /// min).
    pub lost_node_seconds: i64,
    /// Seconds for which an event is kept after its last occurrence (Kubernetes: 1 h).
    pub event_ttl_seconds: i64,
    /// Seconds that a commit may take to become healthy, without a `Deploy-Deadline:` trailer.
    pub commit_deadline_seconds: i64,
    /// Minimum seconds between the evictions of two nodes, so that a network failure that looks
    /// like node failures does not drain all nodes at once (Kubernetes: one node in 10 s).
    pub eviction_interval_seconds: i64,
    /// Seconds that a new cluster waits for the nodes of the previous cluster, which may still be
    /// running its pods.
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
