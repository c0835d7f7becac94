//! What replication needs from its node.

use std::{io, sync::Arc};

use futures_util::future::BoxFuture;
use model::Object;
use raft::ByteStream;
use tokio::net::{TcpListener, TcpStream};

/// The node: its pods, and its connections to other nodes.
pub trait Host: Send + Sync + 'static {
    /// Opens an authenticated stream to a node, which passes it to
    /// [`Manager::serve`](crate::Manager::serve).
    fn dial<'a>(&'a self, node: &'a str) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>>;

    /// The network of the pod with a UID; `None` while it has no running sandbox.
    fn network<'a>(
        &'a self,
        uid: &'a str,
    ) -> BoxFuture<'a, io::Result<Option<Arc<dyn PodNetwork>>>>;

    /// Kills the containers of a pod, which then start again.
    fn restart<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, io::Result<()>>;

    /// Records a warning event.
    fn warn(&self, pod: &Object, reason: &str, message: &str);
}

/// The network namespace of one pod.
pub trait PodNetwork: Send + Sync {
    /// Differs for each sandbox.
    fn id(&self) -> &str;

    /// Redirects all connections from outside the pod to a port, and listens for them. Without the
    /// listener they are refused.
    fn intercept(&self, port: u16) -> BoxFuture<'_, io::Result<TcpListener>>;

    /// Ends the redirection.
    fn release(&self) -> BoxFuture<'_, io::Result<()>>;

    /// Connects to a port from inside the pod.
    fn connect(&self, port: u16) -> BoxFuture<'_, io::Result<TcpStream>>;
}
