//! Transports the messages of the node's [`Fence`]: leases from the leader, queries to witnesses
//! and responses to other nodes.

mod files;

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use agent_core::{
    DesiredState,
    fencing::{Fence, LEASE, Poll, Witness},
};
use axum::{
    Extension, Json, Router,
    extract::{Query, State},
    http::StatusCode,
    routing::get,
};
use futures_util::{StreamExt, stream};
use hyper::{Request, body::Bytes, header::HOST};
use model::{
    NodeName, Revision, Timestamp,
    fencing::{Lease, LeaseAck, Roster, Testimony},
};
use pki::{Identity, RequestLimits};
use rustls::ClientConfig;
use serde::Deserialize;
use tokio::{net::TcpStream, sync::watch, time::timeout};

use self::files::FenceFiles;
use super::{clock, options::Options, pod_workers::PodsHandle, runtime::docker::DockerRuntime};

/// The path of an agent's witness endpoint.
const PATH: &str = "/witness";

/// The limits for one witness. A roster of a thousand nodes with the longest names has 250 KiB.
const LIMITS: RequestLimits = RequestLimits {
    connect: Duration::from_secs(2),
    answer: Duration::from_secs(3),
    bytes: 4 << 20,
};

/// Maximum number of witnesses that are asked at the same time.
const QUESTIONS_MAX: usize = 128;

/// How often to check whether a poll is due.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The variable with which tests shorten the lease, in seconds. Any shorter lease is safe.
const LEASE_VARIABLE: &str = "MAINSTAY_LEASE_SECONDS";

/// The node's fence and its files. Cheap to clone.
#[derive(Clone)]
pub(super) struct Fencing {
    shared: Arc<Mutex<StoredFence>>,
    pods: PodsHandle<DockerRuntime>,
}

struct StoredFence {
    fence: Fence,
    files: FenceFiles,
}

#[derive(Deserialize)]
struct Question {
    /// The serial of the querying node's roster.
    roster: Revision,
}

#[derive(Debug, thiserror::Error)]
enum WitnessError {
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error(transparent)]
    Request(#[from] hyper::http::Error),
    #[error(transparent)]
    ParsedRequest(#[from] pki::HttpRequestError),
    #[error("the witness responded with {0}")]
    Status(StatusCode),
    #[error(transparent)]
    Answer(#[from] serde_json::Error),
}

impl Fencing {
    /// Resumes with the lease and the roster of the previous agent process.
    pub(super) async fn open(options: &Options, pods: PodsHandle<DockerRuntime>) -> Self {
        let (mut files, clocks) = (FenceFiles::new(&options.dir, &options.memory), clock::both());
        let seconds = std::env::var(LEASE_VARIABLE).ok().and_then(|text| text.parse().ok());
        let length = seconds.map_or(LEASE, Duration::from_secs);
        let fence = Fence::new(options.node.clone(), length, files.load(clocks), clocks.uptime);
        let fencing = Self { shared: Arc::new(Mutex::new(StoredFence { fence, files })), pods };
        fencing.pass_lease().await;
        fencing
    }

    fn lock(&self) -> MutexGuard<'_, StoredFence> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the fence and stores it.
    fn change<T>(&self, change: impl FnOnce(&mut Fence) -> T) -> T {
        let StoredFence { fence, files } = &mut *self.lock();
        let result = change(fence);
        files.store(fence, clock::both());
        result
    }

    /// Sends the lease's start time to the pod worker loop.
    async fn pass_lease(&self) {
        let at = self.lock().fence.heard_at(clock::both());
        if let Some(at) = at
            && self.pods.heard(at).await.is_err()
        {
            tracing::error!(
                event = "the driver of pods has ended",
                "the pod worker loop has exited; restart the agent unless it is stopping"
            );
        }
    }

    /// Records the cluster of the connected server.
    pub(super) fn set_cluster(&self, cluster: &str) {
        self.change(|fence| fence.set_cluster(cluster));
    }

    /// Records the leader's response to a heartbeat.
    pub(super) async fn renew(&self, heartbeat: Timestamp, roster: Option<Roster>) {
        self.change(|fence| fence.renew(heartbeat, roster, clock::both()));
        self.pass_lease().await;
    }

    /// Records a lease and returns its acknowledgment.
    pub(super) async fn accept(&self, lease: Lease) -> LeaseAck {
        self.renew(lease.heartbeat, lease.roster).await;
        LeaseAck { token: lease.token, roster: self.lock().files.stored_roster() }
    }

    /// The route at which other nodes query this one.
    pub(super) fn router(&self) -> Router {
        Router::new().route(PATH, get(testify)).with_state(self.clone())
    }

    /// Queries the witnesses whenever the lease requires it. Never returns.
    pub(super) async fn poll_witnesses(
        self,
        known: watch::Receiver<DesiredState>,
        tls: watch::Receiver<Arc<ClientConfig>>,
    ) {
        // The start of the lease after the last poll, and the result of that poll.
        let mut last = None;
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let (before, poll) = {
                let fence = &mut self.lock().fence;
                (fence.renewal(), fence.start_poll(&known.borrow(), clock::both().uptime))
            };
            let Some(mut poll) = poll else { continue };
            let tls = tls.borrow().clone();
            collect(&mut poll, &tls).await;
            let is_renewed = self.change(|fence| fence.end_poll(poll, clock::both().uptime));
            self.pass_lease().await;
            if last != Some((before, is_renewed)) {
                log_result(is_renewed);
            }
            last = Some((self.lock().fence.renewal(), is_renewed));
        }
    }
}

fn log_result(is_renewed: bool) {
    if is_renewed {
        tracing::info!(event = "no leader, as a majority of nodes confirms; all pods keep running");
    } else {
        tracing::warn!(
            event = "no leader, and no majority of nodes confirms that; pods of StatefulSets \
                     without a local volume stop when the node's lease ends"
        );
    }
}

/// Queries the witnesses until a majority has confirmed or all have responded.
async fn collect(poll: &mut Poll, tls: &Arc<ClientConfig>) {
    let serial = poll.serial();
    let mut answers = stream::iter(std::mem::take(&mut poll.witnesses))
        .map(|witness: Witness| {
            let tls = tls.clone();
            async move { (query_witness(tls, &witness, serial).await, witness.name) }
        })
        .buffer_unordered(QUESTIONS_MAX);
    while !poll.is_won()
        && let Some((answer, name)) = answers.next().await
    {
        count(poll, &name, answer);
    }
}

fn count(poll: &mut Poll, witness: &NodeName, answer: Result<Testimony, WitnessError>) {
    match answer {
        Ok(testimony) => poll.count(witness, testimony, clock::both().uptime),
        Err(error) => tracing::debug!(event = "no testimony", %witness, %error),
    }
}

/// Queries one witness, which must present a certificate for its name.
async fn query_witness(
    tls: Arc<ClientConfig>,
    witness: &Witness,
    serial: Revision,
) -> Result<Testimony, WitnessError> {
    let name = witness.name.as_str();
    let connecting = timeout(LIMITS.connect, TcpStream::connect(witness.address));
    let stream = connecting.await.map_err(io::Error::from)??;
    let request = Request::get(format!("{PATH}?roster={}", serial.0)).header(HOST, name);
    let answer = pki::request_over(tls, name, stream, request.body(Bytes::new())?, LIMITS).await?;
    if !answer.status.is_success() {
        return Err(WitnessError::Status(answer.status));
    }
    Ok(serde_json::from_slice(&answer.body()?)?)
}

async fn testify(
    State(fencing): State<Fencing>,
    Extension(peer): Extension<Option<Identity>>,
    Query(question): Query<Question>,
) -> Result<Json<Testimony>, (StatusCode, &'static str)> {
    if !peer.is_some_and(|peer| peer.groups.iter().any(|group| group == "system:nodes")) {
        return Err((StatusCode::FORBIDDEN, "only cluster nodes are allowed to query a witness"));
    }
    let testimony = fencing.lock().fence.testify(question.roster, clock::both().uptime);
    testimony
        .map(Json)
        .ok_or((StatusCode::CONFLICT, "this node has not received the list of cluster nodes"))
}
