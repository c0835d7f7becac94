//! Compares the responses of the replicas. It is part of the journal, so all members come to the
//! same result.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::command::{ReplicaId, Sequence};

/// The number of recent requests whose responses are compared.
const WINDOW: usize = 4096;

/// Maximum number of responses to one request, and of diverged replicas. Beyond that, the oldest
/// are from pods that are long gone.
const REPLICAS_MAX: usize = 32;

/// A response in which a replica differs from others of its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// The request.
    pub sequence: Sequence,
    /// Whether more replicas agree on another response. Otherwise nobody knows who is right.
    pub is_outvoted: bool,
}

/// The digests of recent responses.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    votes: BTreeMap<Sequence, Vec<(ReplicaId, u64)>>,
    diverged: Vec<(ReplicaId, Divergence)>,
}

impl Tally {
    pub(crate) fn add(
        &mut self,
        replica: ReplicaId,
        sequence: Sequence,
        digest: u64,
        is_skipped: bool,
    ) {
        if is_skipped {
            return self.judge(replica, sequence, Some(true));
        }
        let votes = self.votes.entry(sequence).or_default();
        votes.retain(|(other, _)| other.pod != replica.pod);
        votes.drain(..votes.len().saturating_sub(REPLICAS_MAX - 1));
        votes.push((replica, digest));
        if votes.iter().any(|(_, other)| *other != digest) || !self.diverged.is_empty() {
            let peers = Vec::from_iter(
                votes.iter().copied().filter(|(one, _)| one.version == replica.version),
            );
            for (voter, own) in &peers {
                let others = peers.iter().filter(|(_, other)| other != own);
                let (agreeing, opposed) =
                    (count(&peers, *own), others.map(|(_, d)| count(&peers, *d)).max());
                self.judge(
                    *voter,
                    sequence,
                    opposed.filter(|n| *n >= agreeing).map(|n| n > agreeing),
                );
            }
        }
        if self.votes.len() > WINDOW {
            self.votes.pop_first();
        }
    }

    /// Records whether a replica is outvoted, in a tie, or with `None` in the majority. It keeps
    /// its first divergence, unless later responses to that request settle it.
    fn judge(&mut self, replica: ReplicaId, sequence: Sequence, is_outvoted: Option<bool>) {
        let is_replaced = |old: Divergence| {
            old.sequence == sequence || !old.is_outvoted && is_outvoted == Some(true)
        };
        if self.divergence(replica).is_none_or(is_replaced) {
            self.diverged.retain(|(other, _)| *other != replica);
            self.diverged.extend(
                is_outvoted.map(|is_outvoted| (replica, Divergence { sequence, is_outvoted })),
            );
            self.diverged.drain(..self.diverged.len().saturating_sub(REPLICAS_MAX));
        }
    }

    /// The last request that any replica has answered.
    pub fn answered(&self) -> Sequence {
        self.votes.last_key_value().map_or(0, |(sequence, _)| *sequence)
    }

    /// Where a replica has diverged.
    pub fn divergence(&self, replica: ReplicaId) -> Option<Divergence> {
        self.diverged.iter().find(|(other, _)| *other == replica).map(|(_, found)| *found)
    }

    /// What a majority of this many replicas has responded to a request.
    pub fn agreement(&self, sequence: Sequence, replicas: usize) -> Agreement {
        let Some(votes) = self.votes.get(&sequence) else {
            let is_old = self.votes.len() == WINDOW && self.votes.keys().next() > Some(&sequence);
            return if is_old { Agreement::Forgotten } else { Agreement::Pending };
        };
        match votes.iter().map(|(_, digest)| (count(votes, *digest), *digest)).max() {
            Some((most, digest)) if most > replicas / 2 => Agreement::On(digest),
            _ if votes.len() >= replicas => Agreement::None,
            _ => Agreement::Pending,
        }
    }
}

/// See [`Tally::agreement`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agreement {
    /// The response with this digest.
    On(u64),
    /// More replicas have to respond.
    Pending,
    /// All have responded, and no majority agrees.
    None,
    /// The request is too old.
    Forgotten,
}

fn count(votes: &[(ReplicaId, u64)], digest: u64) -> usize {
    votes.iter().filter(|(_, other)| *other == digest).count()
}
