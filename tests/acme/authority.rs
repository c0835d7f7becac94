//! A minimal ACME server (RFC 8555) with one account: it checks each host at an address of the
//! test, and signs with its own CA. It does not check the signatures of requests.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use axum::{
    Json, Router,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
    routing::{get, head, post},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use mainstay::{
    model::Timestamp,
    pki::{Ca, Terms, Usage},
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// The longest time until a host gives the right response.
const PATIENCE: Duration = Duration::from_secs(20);

/// The ACME server's record of requests and decisions.
#[derive(Debug, Default)]
pub(crate) struct Book {
    /// The payload of each new account.
    pub(crate) accounts: Vec<Value>,
    /// The hosts of each order.
    pub(crate) orders: Vec<Vec<String>>,
    /// Whether the server has lost its account, as after a reset.
    pub(crate) forgets_account: bool,
    nonces: BTreeSet<String>,
    thumbprint: String,
    /// The hosts that gave the right response, and those that did not.
    proven: BTreeSet<String>,
    refused: BTreeSet<String>,
    certificate: Option<String>,
}

pub(crate) struct Authority {
    pub(crate) book: Mutex<Book>,
    pub(crate) ca: Ca,
    url: String,
    /// The address of all hosts; `None` when they cannot be reached.
    hosts_at: Option<SocketAddr>,
}

type Shared = Arc<Authority>;

impl Authority {
    /// Starts an ACME server, which runs until the test ends.
    pub(crate) async fn start(hosts_at: Option<SocketAddr>) -> Shared {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let ca = Ca::generate("test", now()).unwrap();
        let authority = Arc::new(Self { book: Mutex::default(), ca, url, hosts_at });
        let router = Router::new()
            .route("/directory", get(directory))
            .route("/nonce", head(nonce))
            .route("/account", post(account))
            .route("/order", post(order))
            .route("/order/{id}", post(order_state))
            .route("/host/{host}", post(authorization))
            .route("/proof/{host}", post(proof))
            .route("/finalize", post(finalize))
            .route("/certificate", post(certificate))
            .with_state(authority.clone());
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        authority
    }

    pub(crate) fn directory(&self) -> String {
        format!("{}/directory", self.url)
    }

    /// A response with a fresh nonce.
    fn answer(&self, status: StatusCode, location: &str, body: impl IntoResponse) -> Response {
        let nonce = format!("{:032x}", rand::random::<u128>());
        self.book.lock().unwrap().nonces.insert(nonce.clone());
        let headers = [("replay-nonce", nonce), ("location", format!("{}{location}", self.url))];
        (status, headers, body).into_response()
    }

    fn order(&self) -> Value {
        let book = self.book.lock().unwrap();
        let hosts = book.orders.last().unwrap();
        let status = match () {
            () if book.certificate.is_some() => "valid",
            () if hosts.iter().any(|host| book.refused.contains(host)) => "invalid",
            () if hosts.iter().all(|host| book.proven.contains(host)) => "ready",
            () => "pending",
        };
        let identifiers = hosts.iter().map(|host| json!({ "type": "dns", "value": host }));
        let all = hosts.iter().map(|host| format!("{}/host/{host}", self.url));
        json!({
            "status": status, "identifiers": identifiers.collect::<Value>(),
            "authorizations": all.collect::<Vec<_>>(),
            "finalize": format!("{}/finalize", self.url),
            "certificate": book.certificate.as_ref().map(|_| format!("{}/certificate", self.url)),
        })
    }
}

fn now() -> Timestamp {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    Timestamp(i64::try_from(now.as_millis()).unwrap())
}

/// The header and payload of a request; its nonce must come from this server and be unused.
fn open(authority: &Authority, body: &Value) -> (Value, Value) {
    let part = |name: &str| {
        let bytes = URL_SAFE_NO_PAD.decode(body[name].as_str().unwrap()).unwrap();
        serde_json::from_slice::<Value>(&bytes).unwrap_or_default()
    };
    let header = part("protected");
    let nonce = header["nonce"].as_str().unwrap();
    assert!(authority.book.lock().unwrap().nonces.remove(nonce), "a nonce was used twice");
    (header, part("payload"))
}

async fn directory(State(authority): State<Shared>) -> Json<Value> {
    let url = |path: &str| format!("{}/{path}", authority.url);
    Json(json!({
        "newNonce": url("nonce"), "newAccount": url("account"), "newOrder": url("order"),
        "revokeCert": url("none"), "keyChange": url("none"),
    }))
}

async fn nonce(State(authority): State<Shared>) -> Response {
    authority.answer(StatusCode::OK, "", "")
}

async fn account(State(authority): State<Shared>, Json(body): Json<Value>) -> Response {
    let (header, payload) = open(&authority, &body);
    // The required members, sorted by name (RFC 7638).
    let key = &header["jwk"];
    let key = format!(
        r#"{{"crv":{},"kty":{},"x":{},"y":{}}}"#,
        key["crv"], key["kty"], key["x"], key["y"]
    );
    let mut book = authority.book.lock().unwrap();
    book.thumbprint = URL_SAFE_NO_PAD.encode(Sha256::digest(key));
    book.accounts.push(payload);
    drop(book);
    authority.answer(StatusCode::CREATED, "/account/1", Json(json!({ "status": "valid" })))
}

async fn order(State(authority): State<Shared>, Json(body): Json<Value>) -> Response {
    let (_, payload) = open(&authority, &body);
    if std::mem::take(&mut authority.book.lock().unwrap().forgets_account) {
        let problem = json!({ "type": "urn:ietf:params:acme:error:accountDoesNotExist" });
        return authority.answer(StatusCode::BAD_REQUEST, "", Json(problem));
    }
    let hosts = payload["identifiers"].as_array().unwrap().iter();
    let hosts = hosts.map(|host| host["value"].as_str().unwrap().to_owned()).collect();
    let mut book = authority.book.lock().unwrap();
    book.orders.push(hosts);
    book.certificate = None;
    drop(book);
    authority.answer(StatusCode::CREATED, "/order/1", Json(authority.order()))
}

async fn order_state(State(authority): State<Shared>, Json(body): Json<Value>) -> Response {
    open(&authority, &body);
    authority.answer(StatusCode::OK, "", Json(authority.order()))
}

fn token(host: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(host))
}

fn authorization_of(authority: &Authority, host: &str) -> Value {
    let book = authority.book.lock().unwrap();
    let problem = json!({ "type": "urn:ietf:params:acme:error:connection", "detail": "no answer" });
    let (status, error) = match () {
        () if book.proven.contains(host) => ("valid", Value::Null),
        () if book.refused.contains(host) => ("invalid", problem),
        () => ("pending", Value::Null),
    };
    let challenge = json!({
        "type": "http-01", "url": format!("{}/proof/{host}", authority.url),
        "token": token(host), "status": status, "error": error,
    });
    let identifier = json!({ "type": "dns", "value": host });
    json!({ "identifier": identifier, "status": status, "challenges": [challenge] })
}

async fn authorization(
    State(authority): State<Shared>,
    Path(host): Path<String>,
    Json(body): Json<Value>,
) -> Response {
    open(&authority, &body);
    let authorization = authorization_of(&authority, &host);
    authority.answer(StatusCode::OK, "", Json(authorization))
}

/// Asks the host for its response, without TLS.
async fn proof(
    State(authority): State<Shared>,
    Path(host): Path<String>,
    _headers: HeaderMap,
    Json(body): Json<Value>,
) -> Response {
    open(&authority, &body);
    let expected = format!("{}.{}", token(&host), authority.book.lock().unwrap().thumbprint);
    let until = Instant::now() + PATIENCE;
    let mut is_right = false;
    while let Some(at) = authority.hosts_at.filter(|_| !is_right && Instant::now() < until) {
        let path = format!("/.well-known/acme-challenge/{}", token(&host));
        is_right = read(at, &host, &path).await.ends_with(&format!("\r\n\r\n{expected}"));
    }
    let mut book = authority.book.lock().unwrap();
    let list = if is_right { &mut book.proven } else { &mut book.refused };
    list.insert(host.clone());
    drop(book);
    let challenge = authorization_of(&authority, &host)["challenges"][0].clone();
    authority.answer(StatusCode::OK, "", Json(challenge))
}

/// The whole response to a request.
async fn read(at: SocketAddr, host: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(at).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

async fn finalize(State(authority): State<Shared>, Json(body): Json<Value>) -> Response {
    let (_, payload) = open(&authority, &body);
    let request = URL_SAFE_NO_PAD.decode(payload["csr"].as_str().unwrap()).unwrap();
    let text = base64::engine::general_purpose::STANDARD.encode(request);
    let request =
        format!("-----BEGIN CERTIFICATE REQUEST-----\n{text}\n-----END CERTIFICATE REQUEST-----\n");
    let names = authority.book.lock().unwrap().orders.last().unwrap().clone();
    let terms = Terms {
        common_name: names[0].clone(),
        organizations: Vec::new(),
        names,
        usages: vec![Usage::DigitalSignature, Usage::ServerAuth],
        seconds: 90 * 86_400,
    };
    let certificate = authority.ca.certify(&request, &terms, now()).unwrap();
    authority.book.lock().unwrap().certificate = Some(certificate);
    authority.answer(StatusCode::OK, "/order/1", Json(authority.order()))
}

async fn certificate(State(authority): State<Shared>, Json(body): Json<Value>) -> Response {
    open(&authority, &body);
    let certificate = authority.book.lock().unwrap().certificate.clone().unwrap();
    authority.answer(StatusCode::OK, "", certificate)
}
