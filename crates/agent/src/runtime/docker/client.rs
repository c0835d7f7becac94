//! The connection to the Docker daemon: timeouts, errors and request counters.

use std::{
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::Duration,
};

use agent_core::runtime::Error;
use bollard::Docker;

use crate::{counters::Calls, runtime::engine::EngineFacts};

/// Maximum wait for an ordinary call. Starts take 0.3 s on an idle host and some seconds on a busy
/// one.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum wait for a request that only reads: a stuck container must not delay the others for
/// long.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum wait for the daemon to answer a ping or report its API version.
pub(super) const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for a pull. An unreachable registry costs 20 s before the pull fails; large images
/// take minutes.
pub(super) const PULL_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// A connection to a Docker daemon. Cheap to clone.
#[derive(Clone)]
pub struct DockerRuntime {
    /// The client for short requests.
    pub(super) client: Docker,
    /// The same client with a longer timeout, for pulls and streams.
    pub(super) streaming_client: Docker,
    pub(super) socket: Arc<str>,
    pub(super) facts: Arc<Mutex<EngineFacts>>,
    /// Whether the host rejects negative OOM scores (no `CAP_SYS_RESOURCE`).
    pub(super) oom_refused: Arc<AtomicBool>,
    calls: Arc<Calls>,
}

impl std::fmt::Debug for DockerRuntime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DockerRuntime").field("socket", &self.socket).finish_non_exhaustive()
    }
}

impl DockerRuntime {
    /// Connects to the daemon at `socket` (a path) and negotiates an API version.
    pub async fn connect(socket: &str) -> Result<Self, Error> {
        let client =
            Docker::connect_with_unix(socket, CALL_TIMEOUT.as_secs(), bollard::API_DEFAULT_VERSION)
                .map_err(|e| Error::Unreachable(e.to_string()))?;
        let client = with_timeout(PING_TIMEOUT, client.negotiate_version()).await?;
        Ok(Self {
            streaming_client: client.clone().with_timeout(PULL_TIMEOUT),
            client,
            socket: socket.into(),
            facts: Arc::default(),
            oom_refused: Arc::default(),
            calls: Arc::default(),
        })
    }

    /// The counters of requests to the daemon, for metrics.
    pub fn calls(&self) -> Arc<Calls> {
        self.calls.clone()
    }

    /// Waits up to `limit` for the response to a request, and counts the result.
    pub(super) async fn call<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, bollard::errors::Error>>,
    ) -> Result<T, Error> {
        let result = with_timeout(limit, request).await;
        match &result {
            Ok(_) | Err(Error::NotFound(_)) => self.calls.answered(),
            Err(Error::Refused(_)) => self.calls.refused(),
            Err(Error::Unreachable(_)) => self.calls.unanswered(),
        }
        result
    }
}

/// Waits up to `limit` for the response to a request, without counting it.
pub(super) async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, bollard::errors::Error>>,
) -> Result<T, Error> {
    match tokio::time::timeout(limit, call).await {
        Ok(result) => result.map_err(error),
        Err(_) => Err(Error::Unreachable(format!("no response within {}s", limit.as_secs()))),
    }
}

/// An error response from the daemon is a rejection; any other error means that the state is
/// unknown.
pub(super) fn error(e: bollard::errors::Error) -> Error {
    use bollard::errors::Error as E;
    match e {
        E::DockerResponseServerError { status_code: 404, message } => Error::NotFound(message),
        E::DockerResponseServerError { message, .. } => Error::Refused(message),
        E::DockerStreamError { error } => Error::Refused(error),
        E::JsonDataError { message, .. } => Error::Refused(message),
        other => Error::Unreachable(other.to_string()),
    }
}
