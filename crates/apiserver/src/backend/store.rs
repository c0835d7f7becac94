//! The part of the backend that reads and writes the replicated state.

use futures_util::future::BoxFuture;
use state::{Command, Outcome, View};
use tokio::sync::watch;

use crate::{Failure, Writes};

/// Reads and writes the replicated state.
pub trait StoreBackend: Send + Sync {
    /// The newest view, now and whenever it changes.
    fn views(&self) -> watch::Receiver<View>;

    /// Returns once the connected nodes have the Services of a View in their rules, or after a few
    /// seconds.
    fn programmed<'a>(&'a self, _view: &'a View) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Appends commands to the Raft log through the leader, and returns their outcomes once they
    /// are in this server's View.
    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Vec<Outcome>, Failure>>;

    /// Waits until this server's View shows every write that any server acknowledged before the
    /// call.
    fn barrier(&self) -> BoxFuture<'_, Result<(), Failure>>;

    /// The default for writes, for namespaces that do not set their own.
    fn writes(&self) -> Writes;
}
