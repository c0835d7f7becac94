//! What the pipeline needs from a server.

use std::sync::Arc;

use apiserver::webhooks::WebhookCaller;
use futures_util::future::BoxFuture;
use raft::{ProposeError, Role};
use state::{Command, Outcome, Quota, View};
use tokio::sync::watch;

/// Access to the replicated state of the cluster.
pub trait ClusterStore: Send + Sync {
    /// The newest View of this server.
    fn view(&self) -> View;

    /// A channel with the newest View and all later ones.
    fn views(&self) -> watch::Receiver<View>;

    /// A channel with the Raft role of this server.
    fn roles(&self) -> watch::Receiver<Role>;

    /// Whether this server is the leader.
    fn is_leader(&self) -> bool;

    /// Proposes commands, and returns their outcomes once they are applied. Fails on a follower.
    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Vec<Outcome>, ProposeError>>;

    /// The newest Raft log version that all servers read.
    fn log_version(&self) -> u16;

    /// How large State may become.
    fn quota(&self) -> Quota;

    /// The cluster-wide setting `timing.commitDeadlineSeconds`.
    fn commit_deadline_seconds(&self) -> Option<i64>;

    /// A client for the cluster's admission webhooks.
    fn webhook_caller(&self) -> Box<dyn WebhookCaller>;
}

/// A shared [`ClusterStore`].
pub(crate) type Store = Arc<dyn ClusterStore>;
