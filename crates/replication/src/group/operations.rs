//! What an operator can do to a group. An error is a message for that person.

use replication_core::{
    command::{Command, Outcome, Sequence, digest},
    decode, encode,
    journal::Journal,
    topology::GroupId,
};

use super::{
    Group,
    machine::{Machine, config},
    upkeep::describe,
};

/// The beginning of a backup; a checksum of 16 bytes and the journal follow.
const BACKUP_HEADER: &[u8] = b"mainstay replication backup\n";

impl Group {
    /// Takes a request out of the order.
    pub async fn skip(&self, sequence: Sequence) -> Result<(), String> {
        let member = self.member().ok_or("the Raft group is not running")?;
        match member.propose(Command::Skip(sequence)).await.map_err(|error| error.describe().1)? {
            Outcome::Done => Ok(()),
            _ => Err(format!(
                "request {sequence} is not stuck: a request can be skipped only if it has crashed replicas three times and no replica has responded to it"
            )),
        }
    }

    /// The snapshot and the requests after it. With a quorum, that is all that was acknowledged;
    /// without one, what this node has.
    pub async fn backup(&self) -> Result<Vec<u8>, String> {
        let _changing = self.changing.lock().await;
        let journal = match self.member() {
            Some(member)
                if member.barrier().await.is_some() && member.raft.read_barrier().await.is_ok() =>
            {
                member.journal.borrow().clone()
            }
            _ => self.salvage().await?,
        };
        let bytes = encode(&journal);
        Ok([BACKUP_HEADER, &digest(&[&bytes]).to_be_bytes(), &bytes].concat())
    }

    /// Replaces the group by one that continues a backup.
    pub async fn restore(&self, backup: &[u8]) -> Result<(), String> {
        let parts = backup.strip_prefix(BACKUP_HEADER).and_then(|rest| rest.split_first_chunk());
        let parts = parts.filter(|(sum, journal)| **sum == digest(&[journal]).to_be_bytes());
        let (_, journal) = parts
            .ok_or("the file is corrupt or was not created by `mainstay replication backup`")?;
        decode::<Journal>(journal)?;
        let _changing = self.changing.lock().await;
        self.replace(journal).await
    }

    /// Replaces a group without a quorum by one that continues this node's log.
    pub async fn recover(&self) -> Result<(), String> {
        let _changing = self.changing.lock().await;
        if let Some(member) = self.member()
            && member.barrier().await.is_some()
        {
            return Err("the group has a quorum, and needs no recovery".to_owned());
        }
        self.replace(&encode(&self.salvage().await?)).await
    }

    /// Sets the log of a Service aside that is no longer replicated.
    pub async fn delete(&self) -> Result<(), String> {
        let _changing = self.changing.lock().await;
        if self.desired().is_active {
            return Err(
                "the Service is still replicated: remove it or its annotation first".to_owned()
            );
        }
        self.stop_member().await;
        self.retire().map_err(describe)
    }

    /// Reads the log to its end, including requests that may not be committed.
    async fn salvage(&self) -> Result<Journal, String> {
        let none =
            || format!("node {} has no data for this Service: choose another node", self.node.name);
        let config = config(self.storage.log(self.log().ok_or_else(none)?), &self.node.name);
        self.stop_member().await;
        let machine =
            raft::salvage(&config, Machine::default()).await.map_err(|e| describe(e.into()))?;
        Some(machine.0.send_replace(Journal::default())).filter(Journal::is_open).ok_or_else(none)
    }

    async fn replace(&self, journal: &[u8]) -> Result<(), String> {
        let newest = self.desired().topology.groups().into_iter().chain(self.log()).max();
        let created_at = crate::now().max(newest.map_or(0, |group| group.created_at + 1));
        self.stop_member().await;
        tracing::warn!(
            event = "replication group replaced", service = %self.service,
            "recreating the replication group from a journal; later writes may be lost"
        );
        self.create(GroupId { created_at, is_recovered: true }, Some(journal))
            .await
            .map_err(describe)
    }
}
