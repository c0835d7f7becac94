//! Requests to the API servers for data that nodes only get on request.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use agent_core::{
    Assignment,
    pod::credentials::{Credential, CredentialNeed},
    runtime::Error,
};
use hyper::{Method, Request, body::Bytes, header::CONTENT_TYPE};
use k8s_openapi::api::authentication::v1::TokenRequest;
use model::Timestamp;
use pki::RequestLimits;
use rustls::ClientConfig;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::pod_certificate::CertificateRequests;

/// The limits for one response; if they are exceeded, the next server is tried. A token is about 1
/// KiB.
const LIMITS: RequestLimits = RequestLimits {
    connect: Duration::from_secs(5),
    answer: Duration::from_secs(10),
    bytes: 64 << 10,
};

/// The servers of the cluster, for requests by a node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Servers {
    tls: watch::Receiver<Arc<ClientConfig>>,
    addresses: watch::Receiver<Vec<String>>,
    /// The index of the server that answered last.
    preferred: Arc<AtomicUsize>,
    requests: CertificateRequests,
}

impl Servers {
    /// Requests go to these servers in turn, with the node's keys.
    pub fn new(
        tls: watch::Receiver<Arc<ClientConfig>>,
        addresses: watch::Receiver<Vec<String>>,
    ) -> Self {
        Self { tls, addresses, preferred: Arc::default(), requests: CertificateRequests::default() }
    }

    /// A credential for the volumes of a pod.
    pub async fn credential(
        &self,
        want: &Assignment,
        need: &CredentialNeed,
    ) -> Result<Credential, Error> {
        match need {
            CredentialNeed::Token { audience, seconds } => {
                self.token(want, audience, *seconds).await
            }
            CredentialNeed::Certificate(need) => self.requests.certificate(self, want, need).await,
        }
    }

    /// A token of a pod's service account, which is bound to the pod
    /// (kubernetes.io/docs/reference/kubernetes-api/authentication-resources/token-request-v1).
    async fn token(
        &self,
        want: &Assignment,
        audience: &str,
        seconds: i64,
    ) -> Result<Credential, Error> {
        let (key, account) = (&want.key, &want.account);
        let path = format!("/api/v1/namespaces/{}/serviceaccounts/{account}/token", key.namespace);
        let audiences = Vec::from_iter(Some(audience).filter(|audience| !audience.is_empty()));
        let body = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {
                "audiences": audiences, "expirationSeconds": seconds,
                "boundObjectRef": {
                    "apiVersion": "v1", "kind": "Pod", "name": key.name, "uid": want.uid,
                },
            },
        });
        let odd = |e: model::ReadError| Error::Refused(format!("invalid token response: {e}"));
        let answer: TokenRequest = model::read(&self.post(&path, &body).await?).map_err(odd)?;
        let status = answer.status.unwrap_or_default();
        let token = status.token.zip(status.expiration_timestamp);
        let (text, expires) =
            token.ok_or_else(|| Error::Refused("the response contains no token".to_owned()))?;
        Ok(Credential { text, expires: Timestamp::from(&expires), renew_at: None })
    }

    /// The user that a token belongs to, as the servers report it; `None` when the token is
    /// invalid.
    pub async fn user_of(&self, token: &str) -> Result<Option<Value>, Error> {
        let path = "/apis/authentication.k8s.io/v1/tokenreviews";
        let mut answer = self.post(path, &token_review(token)).await?;
        let known = answer["status"]["authenticated"] == true;
        Ok(known.then(|| answer["status"]["user"].take()))
    }

    /// Whether a user is allowed to get a node subresource (`nodes/metrics`).
    pub async fn may_get(&self, user: &Value, node: &str, part: &str) -> Result<bool, Error> {
        let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        let answer = self.post(path, &access_review(user, node, part)).await?;
        Ok(answer["status"]["allowed"] == true)
    }

    /// The object at this path.
    pub(crate) async fn get(&self, path: &str) -> Result<Value, Error> {
        self.request(Method::GET, path, Bytes::new()).await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<Value, Error> {
        self.request(Method::POST, path, body.to_string().into()).await
    }

    /// If this host's clock rejects the certificate of a server: a time at which it is valid, and
    /// the servers as at that time (see [`pki::client_at`]).
    pub(crate) async fn despite_the_clock(&self) -> Option<(Timestamp, Self)> {
        let (tls, addresses) = (self.tls.borrow().clone(), self.addresses.borrow().clone());
        for address in addresses {
            let found =
                tokio::time::timeout(LIMITS.connect, pki::valid_time(tls.clone(), &address));
            if let Ok(Some(time)) = found.await {
                let (tls, only) =
                    (watch::channel(pki::client_at(&tls, time)).1, watch::channel(vec![address]).1);
                return Some((time, Self::new(tls, only)));
            }
        }
        None
    }

    /// Sends a strategic merge patch.
    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> Result<Value, Error> {
        self.request(Method::PATCH, path, patch.to_string().into()).await
    }

    /// The first response from a server, even if it is a rejection. The server that answered last
    /// is asked first, so that an address that is gone delays only one request.
    async fn request(&self, method: Method, path: &str, body: Bytes) -> Result<Value, Error> {
        let addresses = self.addresses.borrow().clone();
        let mut last = "no known servers".to_owned();
        let media_type = match method {
            Method::PATCH => "application/strategic-merge-patch+json",
            _ => "application/json",
        };
        let in_turn = addresses.iter().enumerate().cycle().skip(self.preferred.load(Relaxed));
        for (index, address) in in_turn.take(addresses.len()) {
            let tls = self.tls.borrow().clone();
            let request = Request::builder().method(method.clone()).uri(path);
            let request = request.header(CONTENT_TYPE, media_type).body(body.clone());
            let request = request.map_err(|e| Error::Refused(format!("{path:?}: {e}")))?;
            let answer = pki::request(Some(tls), address, request, LIMITS).await;
            let answer = answer.and_then(|answer| Ok((answer.status, answer.body()?)));
            if answer.as_ref().is_ok_and(|(status, _)| !status.is_server_error()) {
                self.preferred.store(index, Relaxed);
            }
            let value = |reply: &[u8]| serde_json::from_slice::<Value>(reply).unwrap_or_default();
            match answer {
                Ok((status, reply)) if status.is_success() => return Ok(value(&reply)),
                Ok((status, reply)) if status.is_client_error() => {
                    let value = value(&reply);
                    let message = value["message"].as_str().unwrap_or(status.as_str());
                    return Err(Error::Refused(message.to_owned()));
                }
                Ok((status, _)) => last = format!("{address} responded with {status}"),
                Err(error) => last = format!("{address}: {error}"),
            }
        }
        // This is not an error of the host, so the known state of the host stays valid.
        Err(Error::Refused(last))
    }
}

/// The TokenReview for a token.
fn token_review(token: &str) -> Value {
    json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": { "token": token },
    })
}

/// The access review for a user.
fn access_review(user: &Value, node: &str, part: &str) -> Value {
    json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
        "spec": {
            "user": user["username"], "uid": user["uid"], "groups": user["groups"],
            "extra": user["extra"],
            "resourceAttributes": {
                "verb": "get", "version": "v1", "resource": "nodes", "subresource": part,
                "name": node,
            },
        },
    })
}
