//! The leases that the leader grants, and its proof that a node receives them
//! (docs/adr/0039-fencing.md).

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use controllers::cluster::{roster, roster::Contact};
use imbl::OrdMap;
use model::{
    Clocks, NodeName, Revision, Timestamp,
    fencing::{Lease, LeaseAck, WITNESS_NO_CONTACT_SECONDS, majority},
    session::ToAgent,
};
use state::View;

/// The gap that breaks a contact: the node may have confirmed to others that it has no leader.
const GAP: Duration = Duration::from_secs(WITNESS_NO_CONTACT_SECONDS.unsigned_abs());

/// Maximum unacknowledged leases per node. Older ones are beyond [`GAP`] anyway.
const LEASES_MAX: usize = 8;

/// How long a leader keeps granting leases without a response from the other servers. Another
/// leader may exist by then, so this time is part of the margin in the fencing period.
const QUORUM_CONTACT_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a leader is allowed to grant leases: a quorum of the `voters` has recently accepted it.
/// `answered` has the time since each other server's last response. A leader that is partitioned
/// from the other servers does not learn that it was deposed.
pub fn may_give_leases(voters: &[u64], own: u64, answered: &BTreeMap<u64, Duration>) -> bool {
    let accepts = |id: &&u64| {
        **id == own || answered.get(*id).is_some_and(|ago| *ago < QUORUM_CONTACT_TIMEOUT)
    };
    voters.iter().filter(accepts).count() >= majority(voters.len())
}

/// The contact with each node, in uptimes of this server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contacts(OrdMap<NodeName, NodeContact>);

#[derive(Clone, Debug, Default)]
struct NodeContact {
    /// Whether the agent acknowledges leases. An older agent does not, and never confirms.
    reads_leases: bool,
    /// The times of the last leases.
    leases: VecDeque<Duration>,
    /// The start of the last unbroken contact, and the earliest time of its last lease.
    span: Option<(Duration, Duration)>,
    /// The roster on the node's disk, and the time of its first acknowledgement.
    roster: Option<(Revision, Duration)>,
}

impl NodeContact {
    /// Records that the node received a message from the leader between `sent` and `now`.
    fn extend(&mut self, sent: Duration, now: Duration) {
        let unbroken = self.span.filter(|(_, last)| now < *last + GAP);
        self.span = Some(unbroken.map_or((now, sent), |(since, last)| (since, last.max(sent))));
    }
}

impl Contacts {
    pub(crate) fn begin(&mut self, node: &NodeName, reads_leases: bool) {
        self.0.entry(node.clone()).or_default().reads_leases = reads_leases;
    }

    pub(crate) fn note_heartbeat(&mut self, node: &NodeName, uptime: Duration) {
        let contact = self.0.entry(node.clone()).or_default();
        if !contact.reads_leases {
            return contact.extend(uptime, uptime);
        }
        if contact.leases.len() == LEASES_MAX {
            contact.leases.pop_front();
        }
        contact.leases.push_back(uptime);
    }

    /// Notes an acknowledgement; one of another server's lease proves nothing.
    pub(crate) fn note_ack(&mut self, node: &NodeName, ack: LeaseAck, uptime: Duration) {
        let Some(contact) = self.0.get_mut(node) else { return };
        let sent = contact.leases.iter().copied().find(|sent| token(*sent) == ack.token);
        let Some(sent) = sent else { return };
        contact.extend(sent, uptime);
        if contact.roster.map(|(serial, _)| serial) != ack.roster {
            contact.roster = ack.roster.map(|serial| (serial, uptime));
        }
    }

    /// The response to the last recorded heartbeat.
    pub(crate) fn answer(&self, view: &View, node: &NodeName, heartbeat: Timestamp) -> ToAgent {
        let contact = self.0.get(node).filter(|contact| contact.reads_leases);
        let Some((contact, sent)) = contact.and_then(|c| Some((c, c.leases.back()?))) else {
            return ToAgent::Heard(heartbeat);
        };
        let is_outdated = roster::newest_serial(view) != contact.roster.map(|(serial, _)| serial);
        let roster = is_outdated.then(|| roster::newest(view)).flatten();
        ToAgent::Lease(Lease { heartbeat, token: token(*sent), roster })
    }

    /// The contacts by the wall clock, for the controllers.
    pub(crate) fn at(&self, clocks: Clocks) -> BTreeMap<NodeName, Contact> {
        let contact = |(node, contact): (&NodeName, &NodeContact)| {
            let (since, last) = contact.span?;
            let (since, last) = (clocks.time_at(since), clocks.time_at(last));
            let roster = contact.roster.map(|(serial, at)| (serial, clocks.time_at(at)));
            Some((node.clone(), Contact { since, last, roster }))
        };
        self.0.iter().filter_map(contact).collect()
    }
}

fn token(sent: Duration) -> u64 {
    u64::try_from(sent.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// The start and the last second of a contact, after leases that were sent and acknowledged at
    /// these seconds.
    fn span(leases: &[(u64, Option<u64>)]) -> Option<(i64, i64)> {
        let (mut contacts, node) = (Contacts::default(), NodeName::new("a"));
        contacts.begin(&node, true);
        for (sent, acknowledged) in leases {
            contacts.note_heartbeat(&node, at(*sent));
            if let Some(second) = acknowledged {
                let ack = LeaseAck { token: token(at(*sent)), roster: None };
                contacts.note_ack(&node, ack, at(*second));
            }
        }
        contacts.note_ack(&node, LeaseAck { token: 7, roster: None }, at(99));
        let found = contacts.at(Clocks { now: Timestamp(100_000), uptime: at(100) });
        found.get(&node).map(|contact| (contact.since.0 / 1000, contact.last.0 / 1000))
    }

    /// A node that can send but not receive must not count as having a leader.
    #[test]
    fn node_contact_requires_acknowledged_heartbeats() {
        assert_eq!(span(&[(3, None), (6, None)]), None);
        assert_eq!(span(&[(3, Some(4)), (6, None), (16, Some(17))]), Some((4, 16)));
        assert_eq!(span(&[(3, Some(4)), (6, Some(18))]), Some((18, 6)), "it may have come late");
    }

    /// A deposed leader must not keep a pod running that the new leader replaces.
    #[test]
    fn leader_without_a_quorum_grants_no_leases() {
        let gives = |voters: &[u64], answered: &[(u64, u64)]| {
            may_give_leases(voters, 1, &answered.iter().map(|(id, s)| (*id, at(*s))).collect())
        };
        assert!(gives(&[1], &[]));
        assert!(gives(&[1, 2, 3], &[(2, 60), (3, 1)]));
        assert!(!gives(&[1, 2, 3], &[(2, 60), (3, 10)]));
        assert!(!gives(&[1, 2, 3], &[(4, 0)]), "a learner");
    }
}
