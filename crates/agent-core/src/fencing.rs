//! The lease under which a node runs at-most-once pods, and the node's role as a witness for other
//! nodes (docs/adr/0039-fencing.md).
//!
//! All times are host uptimes, so wall-clock steps have no effect. `agent::fencing` and the
//! simulator transport the messages; [`Pods`](crate::pod_manager::Pods) stops the pods.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{Node, Pod},
};
use model::{
    Clocks, GroupKind, Key, NodeName, Object, Revision, Timestamp,
    fencing::{FENCE_SECONDS, Roster, Testimony, WITNESS_NO_CONTACT_SECONDS, majority},
};

use super::DesiredState;

#[cfg(test)]
mod tests;

/// The length of a lease. The leader relies on it: a node may only choose a shorter one.
pub const LEASE: Duration = Duration::from_secs(FENCE_SECONDS.unsigned_abs());

/// The time without leader contact that a witness must report.
const WITNESS_NO_CONTACT: Duration = Duration::from_secs(WITNESS_NO_CONTACT_SECONDS.unsigned_abs());

/// Witnesses are polled after this fraction of the lease has passed: a quarter. The rest covers the
/// restart of a witness.
const FIRST_POLL_DIVISOR: u32 = 4;

/// The fraction of the lease between two failed polls: five seconds for a full-length lease.
const NEXT_POLL_DIVISOR: u32 = 24;

/// What an agent knows of its lease, of the leader and of its witnesses.
#[derive(Clone, Debug)]
pub struct Fence {
    node: NodeName,
    length: Duration,
    /// The start of the lease; `None` if the node has had no lease since boot.
    renewal: Option<Duration>,
    /// The last time at which this node may have had a lease from a leader.
    contact: Duration,
    roster: Option<Roster>,
    /// The earliest time of the next poll.
    next_poll: Duration,
}

/// The values of a [`Fence`] that outlive the agent's process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FenceRecord {
    /// The start of the lease. Has no meaning after a reboot.
    pub renewal: Option<Duration>,
    /// The roster. Must be on the disk before the agent acknowledges it.
    pub roster: Option<Roster>,
}

/// Another member of the roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Witness {
    /// The name for which the witness must present a certificate.
    pub name: NodeName,
    /// The address of its agent.
    pub address: SocketAddr,
}

/// One attempt to have the lease renewed by witnesses.
#[derive(Clone, Debug)]
pub struct Poll {
    /// The nodes to query.
    pub witnesses: Vec<Witness>,
    roster: Roster,
    start: Duration,
    lease_end: Duration,
    /// The members that have no leader, this node included.
    confirmations: BTreeSet<NodeName>,
    later_roster: Option<Roster>,
}

impl Fence {
    /// Creates the fence of a starting agent, with leases of `length` (at most [`LEASE`]). The
    /// previous agent may have had leader contact until now.
    pub fn new(node: NodeName, length: Duration, record: FenceRecord, uptime: Duration) -> Self {
        let FenceRecord { renewal, roster } = record;
        let length = length.min(LEASE);
        Self { node, length, renewal, contact: uptime, roster, next_poll: uptime }
    }

    /// The start of the lease.
    pub fn renewal(&self) -> Option<Duration> {
        self.renewal
    }

    /// The roster.
    pub fn roster(&self) -> Option<&Roster> {
        self.roster.as_ref()
    }

    /// The time for [`Event::Heard`](crate::pod_manager::Event::Heard): [`LEASE`] before the lease
    /// ends.
    pub fn heard_at(&self, clocks: Clocks) -> Option<Timestamp> {
        let start = clocks.time_at(self.renewal?);
        Some((start + self.length).plus_seconds(-FENCE_SECONDS))
    }

    /// Records a server's cluster. Discards the roster of any other cluster, because the new
    /// cluster does not know it.
    pub fn set_cluster(&mut self, cluster: &str) {
        self.roster.take_if(|roster| roster.cluster != cluster);
    }

    /// Records the leader's response to the heartbeat sent at this time, and the roster that came
    /// with it.
    pub fn renew(&mut self, heartbeat: Timestamp, roster: Option<Roster>, clocks: Clocks) {
        self.contact = clocks.uptime;
        self.renewal = self.renewal.max(uptime_at(heartbeat, clocks));
        if let Some(roster) = roster {
            self.adopt(roster);
        }
    }

    fn adopt(&mut self, roster: Roster) {
        if self.roster.as_ref().is_none_or(|own| own.serial < roster.serial) {
            self.roster = Some(roster);
        }
    }

    /// The response to a node whose roster has this serial; `None` if this node has no roster.
    pub fn testify(&self, serial: Revision, uptime: Duration) -> Option<Testimony> {
        let roster = self.roster.as_ref()?;
        let silence = uptime.saturating_sub(self.contact);
        Some(Testimony {
            cluster: roster.cluster.clone(),
            silence_ms: u64::try_from(silence.as_millis()).unwrap_or(u64::MAX),
            later_roster: (roster.serial > serial).then(|| roster.clone()),
        })
    }

    /// The time of the next poll if no leader renews the lease before; `None` when witnesses cannot
    /// renew it, or no pod needs it.
    pub fn poll_at(&self, known: &DesiredState) -> Option<Duration> {
        let (roster, renewal) = (self.roster.as_ref()?, self.renewal?);
        let is_of_set = |pod: &Object| {
            pod.controller().is_some_and(|owner| owner.kind == GroupKind::of::<StatefulSet>())
        };
        let is_useful = roster.cluster == known.cluster()
            && roster.members.contains(&self.node)
            && known.objects.of_kind::<Pod>(None).any(is_of_set);
        is_useful.then(|| self.next_poll.max(renewal + self.length / FIRST_POLL_DIVISOR))
    }

    /// Starts a poll if one is due.
    pub fn start_poll(&mut self, known: &DesiredState, uptime: Duration) -> Option<Poll> {
        self.poll_at(known).filter(|at| *at <= uptime)?;
        self.next_poll = uptime + self.length / NEXT_POLL_DIVISOR;
        let roster = self.roster.clone()?;
        let others = roster.members.iter().filter(|name| **name != self.node);
        let witness =
            |name: &NodeName| Some(Witness { name: name.clone(), address: address(known, name)? });
        Some(Poll {
            witnesses: others.filter_map(witness).collect(),
            roster,
            start: uptime,
            lease_end: self.renewal? + self.length,
            confirmations: [self.node.clone()].into(),
            later_roster: None,
        })
    }

    /// Ends a poll, and returns whether it has renewed the lease.
    pub fn end_poll(&mut self, poll: Poll, uptime: Duration) -> bool {
        if self.roster.as_ref() != Some(&poll.roster) {
            return false;
        }
        let is_won = poll.is_won();
        if is_won {
            self.renewal = self.renewal.max(Some(poll.start));
        }
        // After the lease expires the pods may run elsewhere, and the majority of a later roster
        // may not know that.
        if let Some(roster) = poll.later_roster.filter(|_| uptime < poll.lease_end) {
            self.adopt(roster);
        }
        is_won
    }
}

impl Poll {
    /// The serial of the roster, for the request.
    pub fn serial(&self) -> Revision {
        self.roster.serial
    }

    /// Counts a witness's response. It is a confirmation if the witness has no later roster, has no
    /// leader now, and has had none since this node's lease expired.
    pub fn count(&mut self, witness: &NodeName, testimony: Testimony, uptime: Duration) {
        if testimony.cluster != self.roster.cluster || !self.roster.members.contains(witness) {
            return;
        }
        let silence = Duration::from_millis(testimony.silence_ms);
        if testimony.later_roster.is_some() {
            let both = self.later_roster.take().into_iter().chain(testimony.later_roster);
            self.later_roster = both.max_by_key(|roster| roster.serial);
        } else if silence >= WITNESS_NO_CONTACT && uptime.saturating_sub(silence) <= self.lease_end
        {
            self.confirmations.insert(witness.clone());
        }
    }

    /// Whether a majority has confirmed, so that further responses do not matter.
    pub fn is_won(&self) -> bool {
        self.confirmations.len() >= majority(self.roster.members.len())
    }
}

/// The uptime at a past wall-clock time; `None` for a time in the future or before boot, which must
/// predate a clock step.
pub fn uptime_at(at: Timestamp, clocks: Clocks) -> Option<Duration> {
    clocks.uptime.checked_sub(clocks.now.since(at)).filter(|_| at <= clocks.now)
}

fn address(known: &DesiredState, name: &NodeName) -> Option<SocketAddr> {
    agent_address(known.objects.get(&Key::of::<Node>("", name.as_str()))?.view()?)
}

/// The address of a node's agent.
pub fn agent_address(node: &Node) -> Option<SocketAddr> {
    let status = node.status.as_ref()?;
    let internal = status.addresses.as_ref()?.iter().find(|a| a.type_ == "InternalIP")?;
    let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
    Some(SocketAddr::new(internal.address.parse().ok()?, u16::try_from(port).ok()?))
}
