//! The engine's own network on the pod bridge.

use crate::network::{Error, Network};

/// Manages the network for pods that the engine connects itself
/// ([`NetworkMode::Engine`](agent_core::pod::sandbox::NetworkMode::Engine)). The network has the
/// name of the bridge.
pub trait NetworkService: Send + Sync {
    /// Creates the network unless it exists.
    fn ensure_network(
        &self,
        want: &Network,
        mtu: u32,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Removes the network if no container uses it, and then returns a description of the change.
    /// Fails if containers use a network with another range.
    fn remove_unused_network(
        &self,
        want: &Network,
    ) -> impl Future<Output = Result<Option<String>, Error>> + Send;

    /// Removes the network if it exists.
    fn remove_network(&self, name: &str) -> impl Future<Output = Result<(), Error>> + Send;
}
