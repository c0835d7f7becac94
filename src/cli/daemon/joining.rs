//! Requests of a machine that joins: first over TLS that is pinned to the CA's hash, later with the
//! machine's own certificate.

use std::{sync::Arc, time::Duration};

use rustls::ClientConfig;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    cli::Error,
    pki,
    pki::{AskError, AskLimits},
    server::LEADER_HEADER,
};

/// The limits of an answer. The answer takes long when the log admits a new server meanwhile, which
/// may copy a snapshot; it holds only certificates and a configuration.
const LIMITS: AskLimits = AskLimits {
    connect: Duration::from_secs(10),
    answer: Duration::from_secs(300),
    bytes: 1 << 20,
};

/// How often a request is sent on to another server.
const HOPS_MAX: usize = 4;

/// The address of a server, and the TLS settings by which both sides trust each other.
pub(crate) struct JoinClient {
    pub(crate) address: String,
    pub(crate) tls: Arc<ClientConfig>,
}

impl JoinClient {
    /// A client that knows only the hash of the CA's key.
    pub(crate) fn pinned(address: &str, ca_hash: &str) -> Result<Self, Error> {
        let plain = ca_hash.strip_prefix("sha256:").unwrap_or_default();
        if plain.len() != 64 || !plain.bytes().all(|b| b.is_ascii_hexdigit()) {
            let text = format!("--ca-hash {ca_hash:?} is not a hash: it looks like sha256:1f3a…");
            return Err(Error::yours(text).hint("`mainstay token create` on a server prints it"));
        }
        let tls = pki::client_pinned(&ca_hash.to_lowercase(), b"http/1.1");
        let tls = tls.map_err(|e| Error::ours(e.to_string()))?;
        Ok(Self { address: address.to_owned(), tls })
    }

    /// Sends a request, to the leader when the first server does not lead.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Error> {
        let body = serde_json::to_vec(body).map_err(|e| Error::ours(e.to_string()))?;
        let mut address = self.address.clone();
        for _ in 0..HOPS_MAX {
            match self.once(&address, path, body.clone()).await? {
                Answer::Here(bytes) => {
                    return serde_json::from_slice(&bytes)
                        .map_err(|e| Error::ours(format!("the answer cannot be read: {e}")));
                }
                Answer::Elsewhere(leader) => address = leader,
            }
        }
        Err(Error::ours("the servers do not agree who leads; try again"))
    }

    async fn once(&self, address: &str, path: &str, body: Vec<u8>) -> Result<Answer, Error> {
        let unreachable = |e: AskError| match e {
            AskError::Malformed(_) => Error::yours(e.to_string()),
            AskError::Unreachable(_) | AskError::Unanswered(_) => {
                Error::ours(format!("cannot join at {address}: {e}"))
                    .hint("is the address right, and does the server run?")
            }
        };
        let answer = pki::post(self.tls.clone(), address, path, body, LIMITS).await;
        let answer = answer.map_err(unreachable)?;
        if let Some(leader) = answer.headers.get(LEADER_HEADER).and_then(|v| v.to_str().ok()) {
            return Ok(Answer::Elsewhere(leader.to_owned()));
        }
        let status = answer.status;
        let bytes = answer.body().map_err(unreachable)?;
        if status.is_success() {
            return Ok(Answer::Here(bytes));
        }
        let refusal: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let message = refusal["message"].as_str().unwrap_or("no reason was given");
        let text = format!("{address} refused: {message}");
        Err(if status.is_client_error() { Error::no(text) } else { Error::ours(text) })
    }
}

enum Answer {
    Here(Vec<u8>),
    Elsewhere(String),
}
