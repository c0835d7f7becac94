//! Negotiates the entry format that all servers can read.
//!
//! During an upgrade, servers of two releases run side by side. Each server queries the others for
//! the newest format that they can read, and writes entries in the newest format that all of them
//! support. These queries also keep the connections between all members open.

use std::{
    collections::BTreeMap,
    io,
    sync::{Weak, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use openraft::rt::WatchReceiver;

use super::{
    FORMAT_MIN, StateMachine,
    node::{Inner, RaftNode},
    types::NodeId,
    wire::Kind,
};

/// The interval between rounds of queries.
const EVERY: Duration = Duration::from_secs(5);

/// The timeout for another server's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl<M: StateMachine> RaftNode<M> {
    /// The newest entry format that every member can read; [`FORMAT_MIN`] until each of them has
    /// responded once.
    pub fn format(&self) -> u16 {
        self.0.format.load(Ordering::Relaxed)
    }

    /// Whether a member runs a release that supports fewer formats than this one.
    pub fn has_older_member(&self) -> bool {
        self.0.has_older_member.load(Ordering::Relaxed)
    }
}

/// The newest format that each other member can read. For an unreachable member, its last response
/// is kept.
#[derive(Debug, Default, PartialEq)]
struct Answers(BTreeMap<NodeId, u16>);

impl Answers {
    fn note(&mut self, member: NodeId, answer: io::Result<u16>) {
        match answer {
            Ok(format) => drop(self.0.insert(member, format)),
            // A server of an older release does not know this request, and closes the connection.
            Err(error) if closed(&error) => drop(self.0.insert(member, FORMAT_MIN)),
            Err(error) => {
                tracing::debug!(%error, member, "member did not report its supported log format")
            }
        }
    }

    /// The newest format that these members and this server (`own`) read.
    fn newest(&self, others: impl IntoIterator<Item = NodeId>, own: u16) -> u16 {
        let known = |id| self.0.get(&id).copied().unwrap_or(FORMAT_MIN);
        others.into_iter().map(known).fold(own, u16::min)
    }

    /// Whether one of these members reported an older format than this server's.
    fn has_older(&self, others: impl IntoIterator<Item = NodeId>, own: u16) -> bool {
        others.into_iter().any(|id| self.0.get(&id).is_some_and(|format| *format < own))
    }
}

fn closed(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe)
}

/// Polls the other members until the node stops.
pub(super) async fn watch<M: StateMachine>(inner: Weak<Inner<M>>) {
    let Some(mut server) = inner.upgrade().map(|inner| inner.raft.server_metrics()) else { return };
    let mut answers = Answers::default();
    while let Some(node) = inner.upgrade().map(RaftNode) {
        let (own, pool, mut others) = (node.id(), node.0.pool.clone(), node.members());
        // A node without members may still join a cluster of older servers.
        let newest = if others.is_empty() { FORMAT_MIN } else { M::FORMAT };
        others.retain(|member| member.id != own);
        // Pending requests must not keep a stopped node alive.
        drop(node);
        let requests =
            others.iter().map(|member| pool.request(member, Kind::Format, &(), REQUEST_TIMEOUT));
        let mut reachable = Vec::new();
        for (member, answer) in others.iter().zip(join_all(requests).await) {
            reachable.extend(answer.is_ok().then_some(member));
            answers.note(member.id, answer);
        }
        let ids = || others.iter().map(|member| member.id);
        let format = answers.newest(ids(), newest);
        let Some(inner) = inner.upgrade() else { return };
        inner.has_older_member.store(answers.has_older(ids(), M::FORMAT), Ordering::Relaxed);
        if inner.format.swap(format, Ordering::Relaxed) != format {
            tracing::info!(
                event = "log format",
                format,
                newest = M::FORMAT,
                "the Raft log format version in use has changed"
            );
        }
        drop(inner);
        join_all(reachable.into_iter().map(|member| pool.replenish(member))).await;
        // The members or the leader have changed, or a member may now run a different release.
        tokio::select! {
            changed = server.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(EVERY) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server must not receive entries that it cannot read because another server is newer.
    #[test]
    fn log_format_is_limited_by_the_oldest_member() {
        let mut answers = Answers::default();
        assert_eq!(answers.newest([], 3), 3, "a single server");
        assert_eq!(answers.newest([2], 3), FORMAT_MIN, "nobody has answered");
        assert!(!answers.has_older([2], 3));
        answers.note(2, Ok(2));
        answers.note(3, Ok(4));
        assert_eq!(answers.newest([2, 3], 3), 2);
        answers.note(2, Ok(3));
        assert_eq!(answers.newest([2, 3], 3), 3);
        assert_eq!(answers.newest([2, 3, 4], 3), FORMAT_MIN, "one that has just joined");
        answers.note(2, Err(io::ErrorKind::TimedOut.into()));
        assert_eq!(answers.newest([2, 3], 3), 3, "a server that is away stays what it was");
        answers.note(2, Err(io::ErrorKind::UnexpectedEof.into()));
        assert_eq!(answers.newest([2, 3], 3), FORMAT_MIN, "an older release is back");
        assert!(answers.has_older([2, 3], 3) && !answers.has_older([3], 3));
    }
}
