//! How a machine joins a cluster, as a node or as a server: it trades a token for a certificate,
//! and writes the files that it needs to run.

pub mod client;
pub mod node;
pub mod server;

/// What a machine needs to join a cluster.
#[derive(Clone, Copy)]
pub struct JoinCredentials<'a> {
    /// A server of the cluster, `host:port`.
    pub server: &'a str,
    /// The join token.
    pub token: &'a str,
    /// The hash of the CA key, used to verify the server.
    pub ca_hash: &'a str,
}
