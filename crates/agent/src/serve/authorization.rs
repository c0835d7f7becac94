//! Decides who is allowed to read a node's metrics: servers, and users with that permission in the
//! cluster.
//!
//! Like the kubelet, the agent asks the servers to authenticate a token and to authorize its user
//! for this subresource of the node
//! (kubernetes.io/docs/reference/access-authn-authz/kubelet-authn-authz).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use agent_core::runtime::Error;
use axum::{
    Extension,
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use model::NodeName;
use pki::Identity;
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::session::servers::Servers;

/// The groups that are allowed to read all of a node's data: servers and administrators.
const GROUPS: [&str; 2] = ["mainstay:servers", "system:masters"];

/// How long an allow decision is cached, so that a scrape rarely needs the servers and works for a
/// while without them.
const YES_KEPT: Duration = Duration::from_secs(120);
/// How long a denial is cached. It is short, so that a new permission takes effect quickly.
const NO_KEPT: Duration = Duration::from_secs(10);
/// Maximum number of cached decisions; above it, the cache is cleared.
const RESPONSES_MAX: usize = 1024;

/// Asks servers whether a caller is allowed to read the node's data. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Readers {
    servers: Servers,
    node: NodeName,
    /// The cached decisions, by a hash of the caller and by node subresource.
    answers: Arc<Mutex<BTreeMap<Question, (Instant, Permission)>>>,
}

type Question = ([u8; 32], &'static str);

/// Success, or the status and message of the denial.
type Permission = Result<(), (StatusCode, String)>;

impl Readers {
    pub(crate) fn new(servers: Servers, node: NodeName) -> Self {
        Self { servers, node, answers: Arc::default() }
    }

    async fn check(&self, peer: Option<&Identity>, headers: &HeaderMap, path: &str) -> Permission {
        let token = token(headers);
        let who = match (token, peer) {
            (Some(token), _) => Sha256::digest(format!("token {token}")),
            (None, Some(peer)) => Sha256::digest(format!("{} {:?}", peer.user, peer.groups)),
            (None, None) => return Err((StatusCode::UNAUTHORIZED, "Unauthorized".to_owned())),
        };
        let part = part(path);
        let key = (who.into(), part);
        if let Some(known) = self.known(&key) {
            return known;
        }
        let answer = self.review(token, peer, part).await;
        let permission =
            answer.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        if answers.len() >= RESPONSES_MAX {
            answers.clear();
        }
        answers.insert(key, (Instant::now(), permission.clone()));
        permission
    }

    fn known(&self, key: &Question) -> Option<Permission> {
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let (at, permission) = answers.get(key)?;
        let kept = if permission.is_ok() { YES_KEPT } else { NO_KEPT };
        (at.elapsed() < kept).then(|| permission.clone())
    }

    async fn review(
        &self,
        token: Option<&str>,
        peer: Option<&Identity>,
        part: &str,
    ) -> Result<Permission, Error> {
        let user = match (token, peer) {
            (Some(token), _) => self.servers.user_of(token).await?,
            (None, peer) => peer.map(|p| json!({ "username": p.user, "groups": p.groups })),
        };
        let Some(user) = user else {
            return Ok(Err((StatusCode::UNAUTHORIZED, "Unauthorized".to_owned())));
        };
        // A user with permission to proxy to a node through a server can also read all its
        // subresources.
        let parts =
            if matches!(part, "metrics" | "stats") { vec![part] } else { vec![part, "proxy"] };
        for part in &parts {
            if self.servers.may_get(&user, self.node.as_str(), part).await? {
                return Ok(Ok(()));
            }
        }
        let name = user["username"].as_str().unwrap_or_default();
        let text =
            format!("Forbidden (user={name}, verb=get, resource=nodes, subresource(s)={parts:?})");
        Ok(Err((StatusCode::FORBIDDEN, text)))
    }
}

/// Whether the caller is a server or an administrator.
pub(crate) fn is_server(peer: &Identity) -> bool {
    peer.groups.iter().any(|group| GROUPS.contains(&group.as_str()))
}

/// Lets requests from servers and authorized readers through.
pub(crate) async fn readers_only(
    State(readers): State<Readers>,
    Extension(peer): Extension<Option<Identity>>,
    request: Request,
    next: Next,
) -> Response {
    if !peer.as_ref().is_some_and(is_server) {
        let (headers, path) = (request.headers().clone(), request.uri().path().to_owned());
        if let Err(refused) = readers.check(peer.as_ref(), &headers, &path).await {
            return refused.into_response();
        }
    }
    next.run(request).await
}

fn token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    Some(token.trim()).filter(|token| scheme.eq_ignore_ascii_case("bearer") && !token.is_empty())
}

/// The node subresource (`nodes/metrics`) that a path belongs to.
fn part(path: &str) -> &'static str {
    match path.trim_start_matches('/').split('/').next() {
        Some("metrics") => "metrics",
        Some("stats") => "stats",
        Some("healthz") => "healthz",
        Some("pods" | "runningpods") => "pods",
        Some("logs") => "log",
        _ => "proxy",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_paths_map_to_node_subresources() {
        for (path, expected) in [
            ("/metrics", "metrics"),
            ("/metrics/cadvisor", "metrics"),
            ("/stats/summary", "stats"),
            ("/healthz", "healthz"),
            ("/pods", "pods"),
            ("/metricsandmore", "proxy"),
            ("/exec/a/b/c", "proxy"),
        ] {
            assert_eq!(part(path), expected, "{path}");
        }
    }

    #[test]
    fn only_the_bearer_scheme_yields_a_token() {
        let of = |value: &str| {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]);
            token(&headers).map(str::to_owned)
        };
        assert_eq!(of("Bearer abc").as_deref(), Some("abc"));
        assert_eq!(of("bearer abc").as_deref(), Some("abc"));
        assert_eq!(of("Basic abc"), None);
        assert_eq!(of("Bearer "), None);
        assert_eq!(token(&HeaderMap::new()), None);
    }
}
