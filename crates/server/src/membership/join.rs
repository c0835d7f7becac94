//! Joining and renewal: a host with a token gets a certificate for its key once; a host with a
//! certificate can renew it.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use admission::deleted_nodes;
use apiserver::{AuditAction, Peer};
use axum::{
    Extension, Json, Router,
    extract::{ConnectInfo, DefaultBodyLimit, Query, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use config::{ClusterSettings, SourceConfig};
use controllers::cluster::{
    name_conflict,
    token::{Role, Token, TokenUse, create, create_for_server, redeem},
};
use model::NodeName;
use pki::Leaf;
use raft::ProposeError;
use serde::{Deserialize, Serialize};
use serde_json::json;
use state::{ClusterConfig, Command, Outcome, Refusal};
use tokio::sync::{Mutex, watch};

use super::members;
use crate::{
    SERVERS_GROUP, Store, audit, audit::Asker, backup, certificates::keys::Keys, clock,
    leader_tasks::dispatch::Dispatch, settings::Settings,
};

/// Days for which the certificate of a node or a server is valid. It is renewed when a third of the
/// time is left.
pub const CERTIFICATE_DAYS: i64 = 90;

/// Maximum lifetime of a node token: 30 days.
const TOKEN_SECONDS_MAX: i64 = 30 * 86_400;

/// Maximum lifetime of a server token. It is short, because the token is created when the host is
/// ready.
const SERVER_TOKEN_SECONDS_MAX: i64 = 3600;

/// Maximum request size in bytes. A signing request is about 1 KiB.
const BODY_BYTES_MAX: usize = 16 << 10;

/// The request of a machine that joins.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JoinRequest {
    /// The token.
    pub token: String,
    /// The certificate signing request, PEM.
    pub csr: String,
    /// The role that the machine wants.
    pub role: JoinRole,
}

/// Details of a node's host. They are in the query, because older servers reject unknown fields in
/// the body.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Joiner {
    /// The machine id; empty when it is unknown.
    machine: String,
    /// Whether the machine replaces the node of the same name.
    replace: bool,
}

/// The request path for joining this host as a node.
pub fn join_path(machine: &str, replace: bool) -> String {
    let plain = machine.chars().filter(char::is_ascii_alphanumeric);
    format!("/mainstay/v1/join?machine={}&replace={replace}", plain.collect::<String>())
}

/// The role of a machine that joins.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JoinRole {
    /// A node of this name.
    Node(NodeName),
    /// A server with these names and addresses in its certificate.
    Server(Vec<String>),
}

/// The response to a join request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JoinResponse {
    /// The certificate of the machine, PEM.
    pub certificate: String,
    /// The certificate of the CA, PEM.
    pub ca_certificate: String,
    /// The key of the CA, PEM; only for servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_key: Option<String>,
    /// The key that signs tokens of service accounts, PEM; only for servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_key: Option<String>,
    /// The keys that decrypt sealed files, in key file format; only for servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_key: Option<String>,
    /// Addresses of all servers.
    pub servers: Vec<String>,
    /// The source that the cluster follows; only for servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SourceConfig>,
    /// The cluster-wide settings; only for servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<ClusterSettings>,
}

/// The request of an administrator for a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenRequest {
    /// Seconds for which the token is valid, at most 30 days.
    pub ttl_seconds: i64,
    /// The number of machines that may join with the token.
    pub joins: u32,
    /// The role of the machines; a server's token is valid for one machine.
    #[serde(default, rename = "for", skip_serializing_if = "Role::is_node")]
    pub role: Role,
}

impl TokenRequest {
    /// The problem with the request, if there is one.
    fn problem(&self) -> Option<String> {
        let longest = match self.role {
            Role::Node => TOKEN_SECONDS_MAX,
            Role::Server => SERVER_TOKEN_SECONDS_MAX,
        };
        if !(1..=longest).contains(&self.ttl_seconds) {
            return Some(format!(
                "the TTL for this type of token must be between 1 and {longest} s"
            ));
        }
        match (self.role, self.joins) {
            (_, 0) => Some("a token must allow at least 1 join".to_owned()),
            (Role::Server, 2..) => Some("a server token allows only 1 join".to_owned()),
            _ => None,
        }
    }
}

/// A token, and the other details that a host needs to join.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JoinTokenResponse {
    /// The token. Every machine that has it can join.
    pub token: String,
    /// The hash of the CA's key.
    pub ca_hash: String,
    /// The address of the server that created the token.
    pub server: String,
}

/// The request of a member for a new certificate with the same role. A member of a later release
/// may send further fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RenewRequest {
    /// The certificate signing request, PEM.
    pub csr: String,
    /// Names and addresses, for a server.
    #[serde(default)]
    pub names: Vec<String>,
}

/// The parts of the server that joining needs.
pub(crate) struct Joins {
    pub(crate) store: Store,
    pub(crate) agents: Dispatch,
    pub(crate) keys: watch::Receiver<Arc<Keys>>,
    pub(crate) source: SourceConfig,
    /// The text of the file that [`DecryptionConfig`](config::DecryptionConfig) names.
    pub(crate) age_key: Option<String>,
    /// The configuration of this server, for backups and for servers that join.
    pub(crate) settings: Arc<Settings>,
    /// Held while a token is written, so that parallel joins take turns instead of conflicting.
    pub(crate) redeeming: Mutex<()>,
}

/// The routes of joining; to be merged into the API's.
pub(crate) fn router(joins: Arc<Joins>) -> Router {
    Router::new()
        .route("/mainstay/v1/join", post(join))
        .route(backup::PATH, get(backup::answer))
        .route(members::PATH, post(members::add))
        .route(members::MOVE_PATH, post(members::relocate))
        .route(members::REMOVE_PATH, post(members::remove))
        .route("/mainstay/v1/renew", post(renew))
        .route("/mainstay/v1/tokens", post(create_join_token))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(joins)
}

/// A rejection: a Kubernetes Status, and the leader's address if the reason is that this server is
/// not the leader.
pub(crate) struct JoinRejection {
    code: StatusCode,
    reason: &'static str,
    message: String,
    leader: Option<String>,
}

impl JoinRejection {
    pub(crate) fn new(code: StatusCode, reason: &'static str, message: impl ToString) -> Self {
        Self { code, reason, message: message.to_string(), leader: None }
    }

    /// The rejection from a server that is not the leader.
    pub(crate) fn elsewhere(store: &Store) -> Self {
        ProposeError::NotLeader { leader: store.roles().borrow().leader.clone() }.into()
    }

    pub(crate) fn forbidden(message: impl ToString) -> Self {
        Self::new(StatusCode::FORBIDDEN, "Forbidden", message)
    }
}

impl From<ProposeError> for JoinRejection {
    fn from(error: ProposeError) -> Self {
        let message = error.to_string();
        let leader = match error {
            ProposeError::NotLeader { leader } => leader.map(|l| l.address),
            _ => None,
        };
        let (code, reason) = (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable");
        Self { leader, ..Self::new(code, reason, message) }
    }
}

impl From<raft::Error> for JoinRejection {
    fn from(error: raft::Error) -> Self {
        match error {
            raft::Error::NotLeader(leader) => ProposeError::NotLeader { leader }.into(),
            error => unavailable(error),
        }
    }
}

impl IntoResponse for JoinRejection {
    fn into_response(self) -> Response {
        let status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.message, "reason": self.reason, "code": self.code.as_u16(),
        });
        let mut response = (self.code, Json(status)).into_response();
        if let Some(leader) = self.leader.and_then(|l| l.parse().ok()) {
            response.headers_mut().insert(LEADER_HEADER, leader);
        }
        response
    }
}

/// The header with the leader's address in a follower's response.
pub const LEADER_HEADER: &str = "mainstay-leader";

async fn join(
    State(joins): State<Arc<Joins>>,
    Query(joiner): Query<Joiner>,
    from: Asker,
    Json(request): Json<JoinRequest>,
) -> Result<(Extension<AuditAction>, Json<JoinResponse>), JoinRejection> {
    let token = Token::parse(&request.token).map_err(JoinRejection::forbidden)?;
    let address = from.as_ref().map(|Extension(ConnectInfo(from))| from.ip().to_canonical());
    match joins.admit(&token, &joiner, address, &request).await {
        Ok((who, answer)) => {
            let (reason, subject) = match &request.role {
                JoinRole::Node(node) => ("NodeJoined", Some(node)),
                JoinRole::Server(_) => ("ServerJoined", None),
            };
            let what = format!("{who} joined with token {}", token.id());
            Ok((audit::record(&joins.store, reason, subject, what, from), Json(answer)))
        }
        Err(refused) => {
            let (why, from) = (&refused.message, from.map(|Extension(ConnectInfo(from))| from));
            tracing::warn!(event = "join refused", token = token.id(), why, ?from);
            Err(refused)
        }
    }
}

impl Joins {
    /// Certifies a machine's key, which uses up one join of its token; returns the machine's
    /// identity.
    async fn admit(
        &self,
        token: &Token,
        joiner: &Joiner,
        from: Option<IpAddr>,
        request: &JoinRequest,
    ) -> Result<(String, JoinResponse), JoinRejection> {
        self.store.barrier().await.map_err(unavailable)?;
        let view = self.store.view();
        // The certificate is issued first: a malformed request must not use up the token.
        let (leaf, role) = match &request.role {
            JoinRole::Node(node) => (node_leaf(node)?, Role::Node),
            JoinRole::Server(names) => (server_leaf(names, view.config()), Role::Server),
        };
        let keys = self.keys.borrow().clone();
        self.redemption(token, role, request)?;
        if let JoinRole::Node(node) = &request.role {
            self.is_no_server(node, from)?;
            if !joiner.replace {
                self.is_free(node, &joiner.machine)?;
            }
        }
        let issue_at = match &request.role {
            JoinRole::Node(node) => deleted_nodes::issue_at(&view, node, clock::now()),
            JoinRole::Server(_) => clock::now(),
        };
        let ca = match role {
            Role::Node => &keys.ca,
            Role::Server => &keys.server_ca,
        };
        let certificate = ca.sign(&request.csr, &leaf, issue_at).map_err(|e| malformed(&e))?;
        self.redeem(token, role, request).await?;
        let who = match &request.role {
            JoinRole::Node(node) => format!("node {node}"),
            JoinRole::Server(names) => format!("a server ({})", names.join(", ")),
        };
        Ok((who, self.answer(certificate, role == Role::Server)))
    }

    /// Checks the token, and returns the command that counts this join unless it is counted.
    fn redemption(
        &self,
        token: &Token,
        role: Role,
        request: &JoinRequest,
    ) -> Result<Option<Command>, JoinRejection> {
        let view = self.store.view();
        // A node that was deleted must not return by repeating its request.
        let deleted_at = match &request.role {
            JoinRole::Node(node) => deleted_nodes::deleted_at(&view, node),
            JoinRole::Server(_) => None,
        };
        let request = &json!([request.csr, request.role, deleted_at]).to_string();
        let keys = self.keys.borrow().clone();
        // The token may be older than the CA that signs now.
        let [current, older] = [&keys.ca, &keys.server_ca].map(|ca| {
            let mark = &ca.mark(&token.reveal());
            redeem(&view, TokenUse { token, mark, role, request }, clock::now())
        });
        current.or(older).map_err(JoinRejection::forbidden)
    }

    /// Counts this join. A conflict means that another server has counted one, so the attempts end
    /// with the token's joins at the latest.
    async fn redeem(
        &self,
        token: &Token,
        role: Role,
        request: &JoinRequest,
    ) -> Result<(), JoinRejection> {
        let _turn = self.redeeming.lock().await;
        while let Some(command) = self.redemption(token, role, request)? {
            match self.store.forward(vec![command]).await?.pop() {
                Some(Outcome::Refused(Refusal::Conflict { .. })) => {
                    self.store.barrier().await.map_err(unavailable)?
                }
                Some(Outcome::Refused(refusal)) => return Err(unavailable(refusal)),
                _ => break,
            }
        }
        Ok(())
    }

    /// Rejects a name that clients use to reach a server: the node's certificate would be valid for
    /// it. A server's own host is allowed, since it already has the cluster keys.
    fn is_no_server(&self, node: &NodeName, from: Option<IpAddr>) -> Result<(), JoinRejection> {
        let members = self.store.members().into_iter();
        let addresses: Vec<String> = members.map(|member| host(&member.address)).collect();
        let is_server = |from: IpAddr| from.is_loopback() || addresses.contains(&from.to_string());
        let names = [&addresses[..], &self.settings.active().config.names].concat();
        if from.is_some_and(is_server) || !calls_a_server(node, self.store.view().config(), &names)
        {
            return Ok(());
        }
        let why = format!(
            "the name {node} is reserved for the servers; choose a different node name with --node"
        );
        Err(JoinRejection::new(StatusCode::CONFLICT, "AlreadyExists", why))
    }

    /// Rejects the name of a live node. Only the leader knows which nodes are alive.
    fn is_free(&self, node: &NodeName, machine: &str) -> Result<(), JoinRejection> {
        if !self.store.is_leader() {
            return Err(JoinRejection::elsewhere(&self.store));
        }
        let talks = self.agents.talks(node);
        match name_conflict::taken(&self.store.view(), node, machine, talks) {
            Some(why) => Err(JoinRejection::new(StatusCode::CONFLICT, "AlreadyExists", why)),
            None => Ok(()),
        }
    }

    /// The response for a host that was issued a certificate; a server also gets the cluster keys.
    fn answer(&self, certificate: String, is_server: bool) -> JoinResponse {
        let keys = self.keys.borrow().clone();
        JoinResponse {
            certificate,
            ca_certificate: keys.roots_for_joiners(),
            ca_key: is_server.then(|| keys.ca.key().to_owned()),
            token_key: is_server.then(|| keys.token_key.pem().to_owned()),
            age_key: self.age_key.clone().filter(|_| is_server),
            servers: self.store.members().into_iter().map(|m| m.address).collect(),
            source: is_server.then(|| self.source.clone()),
            settings: is_server.then(|| self.settings.cluster()),
        }
    }
}

async fn create_join_token(
    State(joins): State<Arc<Joins>>,
    peer: Option<Extension<Peer>>,
    from: Asker,
    Json(request): Json<TokenRequest>,
) -> Result<(Extension<AuditAction>, Json<JoinTokenResponse>), JoinRejection> {
    let peer = members::administrator(peer)?;
    if let Some(problem) = request.problem() {
        return Err(JoinRejection::new(StatusCode::BAD_REQUEST, "BadRequest", problem));
    }
    let token = Token::from_random(rand::random());
    let expires = clock::now().plus_seconds(request.ttl_seconds);
    let keys = joins.keys.borrow().clone();
    let command = match request.role {
        Role::Node => create(&token, request.joins, expires),
        Role::Server => create_for_server(&token, &keys.ca.mark(&token.reveal()), expires),
    };
    let outcomes = joins.store.forward(vec![command.map_err(unavailable)?]).await?;
    if let Some(Outcome::Refused(refusal)) = outcomes.first() {
        return Err(unavailable(refusal));
    }
    let whom = match request.role {
        Role::Node => format!("{} nodes", request.joins),
        Role::Server => "a server".to_owned(),
    };
    let what =
        format!("{} created token {} for {whom}, valid until {expires}", peer.user, token.id());
    let answer = JoinTokenResponse {
        token: token.reveal(),
        ca_hash: keys.server_ca.hash().map_err(unavailable)?,
        server: joins.store.own_address(),
    };
    Ok((audit::record(&joins.store, "TokenCreated", None, what, from), Json(answer)))
}

async fn renew(
    State(joins): State<Arc<Joins>>,
    peer: Option<Extension<Peer>>,
    from: Asker,
    Json(request): Json<RenewRequest>,
) -> Result<(Extension<AuditAction>, Json<JoinResponse>), JoinRejection> {
    let peer =
        peer.ok_or_else(|| JoinRejection::forbidden("renewal requires a valid certificate"))?;
    let is_in = |group: &str| peer.groups.iter().any(|found| found == group);
    let node = peer.user.strip_prefix("system:node:").filter(|_| is_in("system:nodes"));
    let node = node.map(NodeName::new);
    let leaf = match &node {
        Some(node) => node_leaf(node)?,
        None if is_in(SERVERS_GROUP) => server_leaf(&request.names, joins.store.view().config()),
        None => {
            return Err(JoinRejection::forbidden(
                "only nodes and servers can renew certificates at this endpoint",
            ));
        }
    };
    let keys = joins.keys.borrow().clone();
    let ca = if node.is_some() { &keys.ca } else { &keys.server_ca };
    let certificate = ca.sign(&request.csr, &leaf, clock::now()).map_err(|e| malformed(&e))?;
    let what = format!("the certificate of {} was renewed", peer.user);
    let answer = joins.answer(certificate, false);
    Ok((audit::record(&joins.store, "CertificateRenewed", node.as_ref(), what, from), Json(answer)))
}

/// The subject of a node's certificate.
pub fn node_leaf_of(node: &NodeName, names: Vec<String>) -> Leaf {
    Leaf {
        common_name: format!("system:node:{node}"),
        organizations: vec!["system:nodes".to_owned()],
        names: [vec![node.to_string()], names].concat(),
        days: CERTIFICATE_DAYS,
    }
}

fn node_leaf(node: &NodeName) -> Result<Leaf, JoinRejection> {
    let plain = |b: u8| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
    if node.as_str().is_empty() || node.as_str().len() > 253 || !node.as_str().bytes().all(plain) {
        let message = format!(
            "invalid node name {:?}: use 1 to 253 lowercase letters, digits, '-' and '.'",
            node.as_str()
        );
        return Err(JoinRejection::new(StatusCode::BAD_REQUEST, "BadRequest", message));
    }
    Ok(node_leaf_of(node, Vec::new()))
}

/// The names by which pods reach the API on any server; the certificate of each server must have
/// them. Programs in pods connect to the address and expect it in the certificate.
fn api_names(cluster: &ClusterConfig) -> Vec<String> {
    let service = "kubernetes.default.svc";
    let mut names = vec!["kubernetes".to_owned(), "kubernetes.default".to_owned()];
    names.extend([service.to_owned(), format!("{service}.cluster.local")]);
    names.extend(cluster.api_addresses().map(|address| address.to_string()));
    names
}

/// The host of an address with a port.
fn host(address: &str) -> String {
    let parsed = address.parse::<SocketAddr>();
    parsed.map_or_else(|_| address.to_owned(), |address| address.ip().to_string())
}

/// Whether clients that dial this name mean a server; `servers` are the hosts of servers.
fn calls_a_server(node: &NodeName, cluster: Option<&ClusterConfig>, servers: &[String]) -> bool {
    let name = node.as_str();
    let is_loopback = name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    is_loopback
        || name == "localhost"
        || servers.iter().any(|server| server == name)
        || cluster.is_some_and(|cluster| api_names(cluster).iter().any(|known| known == name))
}

/// The subject of a server's certificate, which is valid for `names` and for [`api_names`].
pub fn server_leaf(names: &[String], cluster: Option<&ClusterConfig>) -> Leaf {
    let mut names = names.to_vec();
    names.extend(cluster.map(api_names).unwrap_or_default());
    names.sort();
    names.dedup();
    Leaf {
        common_name: "mainstay:server".to_owned(),
        organizations: vec![SERVERS_GROUP.to_owned(), "system:masters".to_owned()],
        names,
        days: CERTIFICATE_DAYS,
    }
}

fn malformed(error: &pki::Error) -> JoinRejection {
    JoinRejection::new(
        StatusCode::BAD_REQUEST,
        "BadRequest",
        format!("invalid certificate signing request: {error}"),
    )
}

pub(crate) fn unavailable(error: impl ToString) -> JoinRejection {
    JoinRejection::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", error)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node token must not yield a certificate that can impersonate a server.
    #[test]
    fn node_name_cannot_be_a_server_hostname_or_address() {
        let cluster = ClusterConfig::with_id("test");
        let servers = [host("10.0.0.1:6443"), host("k8s.example.org")];
        let calls = |name| calls_a_server(&NodeName::new(name), Some(&cluster), &servers);
        for name in [
            "10.0.0.1",
            "k8s.example.org",
            "localhost",
            "127.0.0.1",
            "kubernetes",
            "kubernetes.default.svc.cluster.local",
            "10.96.0.1",
        ] {
            assert!(calls(name), "{name}");
        }
        for name in ["worker-1", "10.0.0.2", "example.org", "kubernetes-1"] {
            assert!(!calls(name), "{name}");
        }
    }
}
