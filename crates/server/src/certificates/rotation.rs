//! Rotates the cluster keys: the leader starts each step, and every server picks it up from State
//! (`renew`). `controllers::cluster::rotation` decides when a step can start.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use apiserver::{AuditAction, Peer};
use axum::{
    Extension, Json, Router,
    extract::{DefaultBodyLimit, State},
    http::StatusCode,
    routing::{get, post},
};
use controllers::cluster::rotation::{
    Machines, NodeProgress, Rotation, ServerProgress, Step, hindrances,
};
use futures_util::future::join_all;
use model::{NodeName, Revision, Timestamp};
use pki::{Identity, RequestLimits, Validity, root_hashes};
use report::{KeysReport, ReplacementReport};
use serde::{Deserialize, Serialize};
use state::Outcome;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    keys,
    keys::{KeyRecord, Keys},
};
use crate::{
    SERVERS_GROUP, Store, audit,
    audit::Asker,
    clock,
    http::leader_client::exchange,
    leader_tasks::dispatch::Dispatch,
    membership::{
        join::{JoinRejection, unavailable},
        members::administrator,
    },
};

/// The path where administrators read and control a key rotation.
const PATH: &str = "/mainstay/v1/keys";

/// The path where the leader queries another server's progress.
const SERVER_PATH: &str = "/mainstay/v1/keys/server";

/// The path where a follower requests the report from the leader.
const REPORT_PATH: &str = "/mainstay/v1/keys/report";

/// Interval for checking servers and nodes during key rotation.
const LOOK: Duration = Duration::from_secs(2);

/// Timeout for another server's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum request size in bytes.
const BODY_BYTES_MAX: usize = 1 << 10;

/// Maximum size of another server's response in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Maximum number of users with old certificates that a server tracks for reporting.
const PEOPLE_MAX: usize = 100;

/// Maximum number of days that the old CA can stay trusted: user kubeconfigs are valid for a year.
const KEEP_DAYS_MAX: u32 = 366;

const DAY_SECONDS: i64 = 86_400;

/// The request of an administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum KeysRequest {
    /// Rotate the cluster keys, and keep trusting the old CA for a number of days.
    #[serde(rename_all = "camelCase")]
    Replace {
        /// The number of days.
        keep_days: u32,
    },
    /// Stop waiting for users.
    Finish,
}

/// Rotates the cluster keys.
#[derive(Clone)]
pub(crate) struct Rotations {
    pub(crate) store: Store,
    pub(crate) agents: Dispatch,
    pub(crate) keys: watch::Receiver<Arc<Keys>>,
    pub(crate) latecomers: Latecomers,
}

/// Users who connected to this server with a certificate from the old CA, and when each was last
/// seen.
#[derive(Clone, Default)]
pub(crate) struct Latecomers(Arc<Mutex<BTreeMap<String, Timestamp>>>);

impl Latecomers {
    /// Records a peer if it is a user with an old certificate. Nodes and servers renew theirs
    /// automatically.
    pub(crate) fn note(&self, peer: &Identity, keys: &Keys) {
        let is_machine = |group: &String| ["system:nodes", SERVERS_GROUP].contains(&group.as_str());
        let is_renewed = || keys.ca.name().is_ok_and(|name| name == peer.issuer);
        if !keys.is_renewing() || peer.groups.iter().any(is_machine) || is_renewed() {
            return;
        }
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() < PEOPLE_MAX || all.contains_key(&peer.user) {
            all.insert(peer.user.clone(), clock::now());
        }
    }

    fn since(&self, begin: Timestamp) -> BTreeSet<String> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter(|(_, at)| **at >= begin).map(|(name, _)| name.clone()).collect()
    }
}

/// A server's report on its keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ServerKeys {
    /// The number of the last step that it has done.
    number: u64,
    /// The users it has seen with old certificates.
    people: BTreeSet<String>,
}

/// The routes; to be merged into the API's.
pub(crate) fn router(rotations: Rotations) -> Router {
    Router::new()
        .route(PATH, get(read).post(change))
        .route(SERVER_PATH, post(server_keys))
        .route(REPORT_PATH, post(report_of_leader))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(rotations)
}

impl Rotations {
    /// Starts the due steps while this server is the leader, until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut roles = self.store.roles();
        loop {
            let is_open = self.is_open();
            let leads = roles.borrow_and_update().is_leader;
            if leads
                && is_open
                && let Err(error) = self.advance().await
            {
                tracing::warn!(
                    event = "keys not replaced yet", %error,
                    "cannot advance the key rotation; will retry"
                );
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = self.keys.changed() => if changed.is_err() { return },
                changed = roles.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(LOOK), if is_open => {}
            }
        }
    }

    /// Whether steps are left.
    fn is_open(&self) -> bool {
        let keys = self.keys.borrow();
        keys.record.as_ref().is_some_and(|record| record.rotation.is_open())
    }

    async fn advance(&self) -> anyhow::Result<()> {
        let keys = self.keys.borrow().clone();
        let (record, stored) = self.record(&keys);
        let Some(record) = record else {
            let Some(known) = &keys.record else { return Ok(()) };
            tracing::warn!(event = "keys stored again", "the keys Secret had been modified");
            return self.write(stored, known).await;
        };
        if clock::now() < record.rotation.due_at() {
            return Ok(());
        }
        let (machines, _) = self.look(&keys).await;
        let Some(next) = record.rotation.next(&machines, clock::now()) else { return Ok(()) };
        self.write(stored, &record.at(next, &keys.token_key)).await?;
        tracing::info!(
            event = "keys are replaced", step = ?next.step, number = next.number,
            "the key rotation advanced to the next step"
        );
        Ok(())
    }

    /// The record in State, and the revision of its Secret.
    fn record(&self, keys: &Keys) -> (Option<KeyRecord>, Option<Revision>) {
        let view = self.store.view();
        (KeyRecord::read(&view, &keys.ca), keys::revision(&view))
    }

    /// Stores a record in place of the one with the revision `stored`.
    async fn write(&self, stored: Option<Revision>, record: &KeyRecord) -> anyhow::Result<()> {
        match self.store.propose(vec![record.command(stored)?]).await?.first() {
            Some(Outcome::Refused(why)) => Err(anyhow::anyhow!("{why}")),
            _ => Ok(()),
        }
    }

    /// The progress of servers and nodes, and the users that any server has seen with old
    /// certificates.
    async fn look(&self, keys: &Keys) -> (Machines, BTreeSet<String>) {
        let roots = root_hashes(&keys.roots);
        let signer = keys.ca.hash().unwrap_or_default();
        let progress = |node: &NodeName| {
            let shown = self.agents.shown_roots(node);
            NodeProgress {
                connected: self.agents.talks(node),
                accepts: roots.iter().all(|root| shown.contains(root)),
                renewed: shown.first() == Some(&signer),
            }
        };
        let nodes: Vec<NodeName> = {
            let view = self.store.view();
            view.agent_nodes().map(|(node, _)| NodeName::new(&node.key().name)).collect()
        };
        let nodes = nodes.into_iter().map(|node| (node.clone(), progress(&node))).collect();
        let found = self.servers(keys).await;
        let people = found.iter().filter_map(|(_, found)| found.as_ref().ok());
        let people = people.flat_map(|keys| keys.people.iter().cloned()).collect();
        (Machines { servers: progress_of(found), nodes }, people)
    }

    async fn servers(&self, keys: &Keys) -> ServerResponses {
        let own = self.store.id();
        let ask = |member: raft::Member| async move {
            let found = match member.id == own {
                true => Ok(self.own(keys)),
                false => self.ask(&member.address).await,
            };
            (member.address, found)
        };
        join_all(self.store.members().into_iter().map(ask)).await
    }

    fn own(&self, keys: &Keys) -> ServerKeys {
        let begin = keys.record.as_ref().map(|record| record.rotation.since);
        let people = begin.map(|begin| self.latecomers.since(begin)).unwrap_or_default();
        ServerKeys { number: keys.number(), people }
    }

    async fn ask(&self, address: &str) -> Result<ServerKeys, ServerProgress> {
        let limits = RequestLimits {
            connect: RESPONSE_TIMEOUT,
            answer: RESPONSE_TIMEOUT,
            bytes: RESPONSE_BYTES_MAX,
        };
        let answer = pki::post(self.store.tls(), address, SERVER_PATH, b"{}".to_vec(), limits);
        let answer = answer.await.map_err(|_| ServerProgress::Silent)?;
        if answer.status == StatusCode::NOT_FOUND {
            return Err(ServerProgress::Older);
        }
        let body = answer.body().map_err(|_| ServerProgress::Silent)?;
        serde_json::from_slice(&body).map_err(|_| ServerProgress::Silent)
    }

    async fn report(&self) -> KeysReport {
        let keys = self.keys.borrow().clone();
        let until = Validity::of(keys.ca.certificate()).map(|validity| validity.until.to_string());
        let open = keys.record.as_ref().filter(|record| record.rotation.is_open());
        let replacement = match open {
            Some(record) => {
                let (machines, people) = self.look(&keys).await;
                Some(printed(&record.rotation, machines, people))
            }
            None => None,
        };
        KeysReport {
            ca: keys.ca.hash().unwrap_or_default(),
            ca_until: until.unwrap_or_default(),
            accepted: root_hashes(&keys.roots),
            token_keys: keys.public_token_keys(clock::now()).len(),
            replacement,
        }
    }

    /// The record that results from a request, and a description of the action.
    async fn changed(
        &self,
        keys: &Keys,
        record: Option<KeyRecord>,
        request: KeysRequest,
    ) -> Result<(KeyRecord, String), JoinRejection> {
        let open = record.filter(|record| record.rotation.is_open());
        match (request, open) {
            (KeysRequest::Replace { keep_days }, None) => self.begin(keys, keep_days).await,
            (KeysRequest::Replace { .. }, Some(_)) => Err(conflict(
                "a key rotation is already in progress; run `mainstay keys list` to see the current step",
            )),
            (KeysRequest::Finish, Some(record)) => {
                let rotation = Rotation { keep_until: clock::now(), ..record.rotation };
                let what = "ended the grace period of the old CA";
                Ok((record.at(rotation, &keys.token_key), what.to_owned()))
            }
            (KeysRequest::Finish, None) => Err(conflict(
                "no key rotation is in progress; start one with `mainstay keys replace`",
            )),
        }
    }

    async fn begin(&self, keys: &Keys, days: u32) -> Result<(KeyRecord, String), JoinRejection> {
        if days > KEEP_DAYS_MAX {
            let why = format!("the old CA can be kept for at most {KEEP_DAYS_MAX} days");
            return Err(JoinRejection::new(StatusCode::BAD_REQUEST, "BadRequest", why));
        }
        let why = hindrances(&progress_of(self.servers(keys).await));
        if !why.is_empty() {
            return Err(conflict(format!(
                "all servers must take part in a key rotation: {}",
                why.join("; ")
            )));
        }
        let id = format!("{:016x}", rand::random::<u64>());
        let record = KeyRecord::begin(keys, &id, i64::from(days) * DAY_SECONDS, clock::now());
        let what =
            format!("started rotating the cluster keys; the old CA remains valid for {days} days");
        Ok((record.map_err(unavailable)?, what))
    }
}

fn conflict(why: impl ToString) -> JoinRejection {
    JoinRejection::new(StatusCode::CONFLICT, "Conflict", why)
}

/// Each server's response by address, or why it did not respond.
type ServerResponses = Vec<(String, Result<ServerKeys, ServerProgress>)>;

fn progress_of(found: ServerResponses) -> Vec<(String, ServerProgress)> {
    let progress = |found: Result<ServerKeys, ServerProgress>| match found {
        Ok(keys) => ServerProgress::Did(keys.number),
        Err(progress) => progress,
    };
    found.into_iter().map(|(address, found)| (address, progress(found))).collect()
}

fn printed(rotation: &Rotation, machines: Machines, people: BTreeSet<String>) -> ReplacementReport {
    let step = match rotation.step {
        Step::Accept => "accept",
        Step::Renew => "renew",
        Step::Show => "show",
        Step::Done => "done",
    };
    ReplacementReport {
        step: step.to_owned(),
        since: rotation.since.to_string(),
        keep_until: rotation.keeps_until().to_string(),
        waits_for: rotation.obstacles(&machines),
        latecomers: people.into_iter().collect(),
    }
}

async fn read(
    State(rotations): State<Rotations>,
    peer: Option<Extension<Peer>>,
) -> Result<Json<KeysReport>, JoinRejection> {
    administrator(peer)?;
    let leader = rotations.store.roles().borrow().leader.clone();
    // Only the leader knows the progress of the nodes.
    match leader.filter(|_| !rotations.store.is_leader()) {
        Some(leader) => {
            let tls = rotations.store.tls();
            let report =
                exchange(tls, &leader.address, REPORT_PATH, b"{}".to_vec(), 2 * RESPONSE_TIMEOUT);
            report.await.map(Json).map_err(unavailable)
        }
        None => Ok(Json(rotations.report().await)),
    }
}

async fn change(
    State(rotations): State<Rotations>,
    peer: Option<Extension<Peer>>,
    from: Asker,
    Json(request): Json<KeysRequest>,
) -> Result<(Extension<AuditAction>, Json<KeysReport>), JoinRejection> {
    let peer = administrator(peer)?;
    if !rotations.store.is_leader() {
        return Err(JoinRejection::elsewhere(&rotations.store));
    }
    let keys = rotations.keys.borrow().clone();
    let (record, stored) = rotations.record(&keys);
    let (record, what) = rotations.changed(&keys, record, request).await?;
    rotations.write(stored, &record).await.map_err(unavailable)?;
    let mut keys = rotations.keys.clone();
    let number = record.rotation.number;
    let taken = keys.wait_for(|keys| keys.number() >= number);
    if tokio::time::timeout(RESPONSE_TIMEOUT, taken).await.is_err() {
        tracing::warn!(
            event = "keys not taken yet",
            number,
            "this server has not loaded the new keys yet; the key rotation continues"
        );
    }
    let what = format!("{} {what}", peer.user);
    let deed = audit::record(&rotations.store, "KeysReplaced", None, what, from);
    Ok((deed, Json(rotations.report().await)))
}

/// Denies callers that are not servers.
fn is_server(peer: Option<Extension<Peer>>) -> Result<(), JoinRejection> {
    let is_one = |peer: Extension<Peer>| peer.groups.iter().any(|group| group == SERVERS_GROUP);
    match peer.is_some_and(is_one) {
        true => Ok(()),
        false => {
            Err(JoinRejection::forbidden("only servers of this cluster can make this request"))
        }
    }
}

async fn server_keys(
    State(rotations): State<Rotations>,
    peer: Option<Extension<Peer>>,
) -> Result<Json<ServerKeys>, JoinRejection> {
    is_server(peer)?;
    let keys = rotations.keys.borrow().clone();
    Ok(Json(rotations.own(&keys)))
}

async fn report_of_leader(
    State(rotations): State<Rotations>,
    peer: Option<Extension<Peer>>,
) -> Result<Json<KeysReport>, JoinRejection> {
    is_server(peer)?;
    Ok(Json(rotations.report().await))
}
