//! Requests of a machine that joins: first over TLS that is pinned to the CA's hash, later with the
//! machine's own certificate.

use std::{sync::Arc, time::Duration};

use pki::{HttpRequestError, RequestLimits};
use rustls::ClientConfig;
use serde::{Serialize, de::DeserializeOwned};
use server::{JoinRequest, JoinResponse, LEADER_HEADER, MemberRequest};
use tokio::time::Instant;

use crate::error::Error;

/// Response limits. A response contains only certificates and a configuration.
const LIMITS: RequestLimits = RequestLimits {
    connect: Duration::from_secs(10),
    answer: Duration::from_secs(300),
    bytes: 1 << 20,
};

/// The limits for a request that is repeated. A leader whose host fails never closes the
/// connection.
const JOIN_LIMITS: RequestLimits = RequestLimits { answer: Duration::from_secs(30), ..LIMITS };

/// How long a host keeps trying while the servers elect a leader or are busy.
const RETRY_TIME_MAX: Duration = Duration::from_secs(120);

/// The same for a new server, which may have to copy a snapshot.
const MEMBER_TIME_MAX: Duration = Duration::from_secs(420);

/// The same if no server was ever reached: enough for a restart, and short for a wrong address.
const UNREACHED_TIME_MAX: Duration = Duration::from_secs(15);

/// The pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Maximum number of redirects to another server.
const HOPS_MAX: usize = 4;

/// The address of a server, and the TLS settings for mutual trust.
pub struct JoinClient {
    /// The server, `host:port`.
    pub address: String,
    /// The TLS settings.
    pub tls: Arc<ClientConfig>,
}

impl JoinClient {
    /// A client that knows only the hash of the CA's key.
    pub fn pinned(address: &str, ca_hash: &str) -> Result<Self, Error> {
        let plain = ca_hash.strip_prefix("sha256:").unwrap_or_default();
        if plain.len() != 64 || !plain.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(Error::InvalidCaHash(ca_hash.to_owned()));
        }
        let tls = pki::client_pinned(&ca_hash.to_lowercase(), b"http/1.1")?;
        Ok(Self { address: address.to_owned(), tls })
    }

    /// Sends a request, following redirects to the leader.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Error> {
        self.post_to_leader(path, body, LIMITS).await
    }

    /// Requests a certificate. The servers count a repeated request as one join.
    pub(super) async fn join(
        &self,
        path: &str,
        request: &JoinRequest,
    ) -> Result<JoinResponse, Error> {
        self.post_with_retries(path, request, RETRY_TIME_MAX).await
    }

    /// Requests Raft membership, and returns the members. A repeated request continues the first.
    pub(super) async fn add_member(&self, request: &MemberRequest) -> Result<Vec<String>, Error> {
        self.post_with_retries("/mainstay/v1/members", request, MEMBER_TIME_MAX).await
    }

    async fn post_with_retries<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        retry_time_max: Duration,
    ) -> Result<T, Error> {
        let mut first_failure = None;
        let mut time_max = UNREACHED_TIME_MAX;
        loop {
            let error = match self.post_to_leader(path, body, JOIN_LIMITS).await {
                Err(error) if error.is_temporary() => error,
                result => return result,
            };
            if self.was_reached(&error) {
                time_max = retry_time_max;
            }
            if first_failure.get_or_insert_with(Instant::now).elapsed() >= time_max {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn was_reached(&self, error: &Error) -> bool {
        match error {
            Error::Unreachable { address, cause: HttpRequestError::Unreachable(_) } => {
                *address != self.address
            }
            _ => true,
        }
    }

    async fn post_to_leader<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        limits: RequestLimits,
    ) -> Result<T, Error> {
        let body = serde_json::to_vec(body)?;
        let mut address = self.address.clone();
        for _ in 0..HOPS_MAX {
            match self.once(&address, path, body.clone(), limits).await? {
                Answer::Body(bytes) => {
                    return serde_json::from_slice(&bytes).map_err(Error::InvalidAnswer);
                }
                Answer::Redirect(leader) => address = leader,
            }
        }
        Err(Error::TooManyRedirects)
    }

    async fn once(
        &self,
        address: &str,
        path: &str,
        body: Vec<u8>,
        limits: RequestLimits,
    ) -> Result<Answer, Error> {
        let unreachable = |e: HttpRequestError| match e {
            HttpRequestError::Malformed(_) => Error::InvalidInput(e.to_string()),
            // The prefix under which rustls passes on the pinned verifier's own message.
            HttpRequestError::Unreachable(ref why)
                if let Some(why) = why.strip_prefix("unexpected error: ") =>
            {
                Error::InvalidInput(why.to_owned())
            }
            HttpRequestError::Unreachable(_) | HttpRequestError::Unanswered(_) => {
                Error::Unreachable { address: address.to_owned(), cause: e }
            }
        };
        let answer = pki::post(self.tls.clone(), address, path, body, limits).await;
        let answer = answer.map_err(unreachable)?;
        if let Some(leader) = answer.headers.get(LEADER_HEADER).and_then(|v| v.to_str().ok()) {
            return Ok(Answer::Redirect(leader.to_owned()));
        }
        let status = answer.status;
        let bytes = answer.body().map_err(unreachable)?;
        if status.is_success() {
            return Ok(Answer::Body(bytes));
        }
        let refusal: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let message = refusal["message"].as_str().unwrap_or("no reason was given");
        Err(Error::Refused { address: address.to_owned(), message: message.to_owned(), status })
    }
}

enum Answer {
    Body(Vec<u8>),
    Redirect(String),
}
