//! What a controller knows besides the View: the time, contacts with nodes, and settings.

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
    pub fn after(&self, since: Timestamp, seconds: i64) -> Timestamp {
        self.steps.corrected(since, self.now).plus_seconds(seconds)
    }

    /// As [`after`](Self::after), for a time that only leaders store. One in the future is from an
    /// earlier leader with a wrong clock, maybe by years. The seconds then count from this leader's
    /// start, which was surely later.
    pub fn after_leader(&self, since: Timestamp, seconds: i64) -> Timestamp {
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
