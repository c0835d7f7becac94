//! The HTTPS client for a cluster.

pub(crate) mod access;
pub(crate) mod kubeconfig;
pub(crate) mod login;
pub(crate) mod revision;
mod route;
pub(crate) mod scope;

use std::{
    path::Path,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use axum::{
    body::Bytes,
    http::{HeaderValue, StatusCode, header},
};
use futures_util::{Stream, TryStreamExt};
use http_body_util::Full;
use hyper::{Method, Request, Response, Uri, body::Incoming};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::{Instant, timeout};

use super::{
    Common, Error, Kind,
    client::{
        login::{Credential, Login},
        route::Route,
    },
    output::progress::Progress,
};
use crate::{
    pki,
    pki::{Answer, HttpRequestError, KeyFiles},
    report::ClusterStatus,
};

/// The time limit for the connection to the only server that is known.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// The time limit for the connection to one of several servers; then the next one is tried.
const NEXT_AFTER: Duration = Duration::from_secs(3);
/// Response timeout in seconds; the server itself times out after 60.
const RESPONSE_SECONDS_MAX: u64 = 70;
/// Maximum response size in bytes; the status and plan of 10,000 objects are a few MiB.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// The fields of `endpoints.json` that the subcommands need.
#[derive(Deserialize)]
struct Endpoints {
    api: String,
}

/// A connection to the API of a cluster.
pub(crate) struct Client {
    api: Uri,
    /// The addresses of the known servers as `host:port`, starting with the last one that
    /// responded.
    servers: Mutex<Vec<String>>,
    login: Login,
    route: Route,
    /// The namespace of the kubeconfig's context.
    pub(super) namespace: Option<String>,
}

impl Client {
    /// The client for the cluster and user that the options select.
    pub(super) fn find(common: &Common) -> Result<Self, Error> {
        common.access.client()
    }

    /// The administrator's client for the cluster in a directory.
    pub(super) fn in_directory(dir: &Path) -> Result<Self, Error> {
        let path = dir.join("endpoints.json");
        let text = std::fs::read_to_string(&path).map_err(|e| {
            Error::yours(format!("no cluster found in {}: {e}", dir.display())).hint(
                "set KUBECONFIG, start a cluster with `mainstay dev`, or specify its directory with --dir or MAINSTAY_DIR",
            )
        })?;
        let wrong = |e: String| Error::yours(format!("{}: {e}", path.display()));
        let endpoints: Endpoints = serde_json::from_str(&text).map_err(|e| wrong(e.to_string()))?;
        let keys = KeyFiles::new(dir.join("pki"));
        let tls = keys
            .ca_certificate()
            .and_then(|ca| Ok((ca, keys.issued("admin")?)))
            .and_then(|(ca, admin)| pki::client(&ca, &admin, b"http/1.1"))
            .map_err(|e| {
                Error::yours(format!("cannot load the keys in {}: {e}", dir.join("pki").display()))
            })?;
        let login = Credential::new(tls, None).map(Login::Fixed).map_err(&wrong)?;
        Self::new(&endpoints.api, login).map_err(wrong)
    }

    /// A client for the server at an https:// address; the error is a mistake in an argument.
    pub(super) fn new(server: &str, login: Login) -> Result<Self, String> {
        let api: Uri = server.parse().map_err(|e| format!("{server:?}: {e}"))?;
        if api.scheme_str() != Some("https") || api.host().is_none() {
            return Err(format!("{server:?} is not an https:// URL"));
        }
        let port = api.port_u16().unwrap_or(443);
        let address = format!("{}:{port}", api.host().unwrap_or_default());
        let route =
            Route { prefix: api.path().trim_end_matches('/').to_owned(), ..Route::default() };
        Ok(Self { api, servers: Mutex::new(vec![address]), login, route, namespace: None })
    }

    /// Fetches the addresses of the other servers, for failover when the first is unreachable.
    pub(super) async fn find_servers(&self) -> Result<(), Error> {
        let status: ClusterStatus = self.get("/mainstay/v1/status").await?;
        let mut servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
        for member in status.log.members.into_iter().filter(|_| self.route.is_direct()) {
            if !servers.contains(&member.address) {
                servers.push(member.address);
            }
        }
        Ok(())
    }

    /// Sends a `GET` and reads the response.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.ask(Method::GET, path, RESPONSE_SECONDS_MAX).await
    }

    /// Gets a collection in the form in which kubectl prints it (`meta.k8s.io/v1`, `Table`).
    pub(super) async fn table<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        let mut request = self.request(Method::GET, path, Bytes::new())?;
        let table = HeaderValue::from_static("application/json;as=Table;v=v1;g=meta.k8s.io");
        request.headers_mut().insert(header::ACCEPT, table);
        self.answer(request, RESPONSE_SECONDS_MAX).await
    }

    /// Sends a `POST` without a body and reads the response.
    pub(super) async fn post<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.ask(Method::POST, path, RESPONSE_SECONDS_MAX).await
    }

    /// Sends the change described by `body`, to the leader if the first server is not the leader.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl serde::Serialize,
    ) -> Result<T, Error> {
        if !self.route.is_direct() {
            return Err(Error::yours(
                "this command connects to the leader itself, and cannot use the kubeconfig's proxy",
            )
            .hint("run it on a server, or with a kubeconfig that has a server's own address"));
        }
        let address = self.api.authority().map(ToString::to_string).unwrap_or_default();
        let tls = self.login.credential().await?.tls;
        Ok(daemon::join::client::JoinClient { address, tls }.post(path, body).await?)
    }

    /// Sends a request with a timeout of `seconds` and reads the response.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        seconds: u64,
    ) -> Result<T, Error> {
        self.answer(self.request(method, path, Bytes::new())?, seconds).await
    }

    /// Creates an object.
    pub(super) async fn create<T: DeserializeOwned>(
        &self,
        path: &str,
        object: &serde_json::Value,
    ) -> Result<T, Error> {
        let mut request = self.request(Method::POST, path, object.to_string().into())?;
        let json = HeaderValue::from_static("application/json");
        request.headers_mut().insert(header::CONTENT_TYPE, json);
        self.answer(request, RESPONSE_SECONDS_MAX).await
    }

    /// Sends bytes and reads the response.
    pub(super) async fn upload<T: DeserializeOwned>(
        &self,
        path: &str,
        bytes: Vec<u8>,
        seconds: u64,
    ) -> Result<T, Error> {
        self.answer(self.request(Method::POST, path, bytes.into())?, seconds).await
    }

    async fn answer<T: DeserializeOwned>(
        &self,
        request: Request<Bytes>,
        seconds: u64,
    ) -> Result<T, Error> {
        // A login may wait for the user, so it has no time limit.
        let credential = self.login.credential().await?;
        let limit = Duration::from_secs(seconds);
        let begun = Instant::now();
        let late = |_| {
            self.unanswered(&HttpRequestError::Unanswered(format!("no response within {limit:?}")))
        };
        let response =
            timeout(limit, self.first_as(credential, request)).await.map_err(late).flatten()?;
        let rest = limit.saturating_sub(begun.elapsed());
        let answer = Answer::read(response, RESPONSE_BYTES_MAX, rest).await;
        if !matches!(answer.status, StatusCode::OK | StatusCode::CREATED) {
            return Err(refusal(&answer));
        }
        let bytes = answer.body().map_err(|e| self.unanswered(&e))?;
        serde_json::from_slice(&bytes)
            .map_err(|e| Error::ours(format!("cannot parse the response: {e}")))
    }

    /// Sends a request and returns the response as a stream.
    pub(super) async fn open(
        &self,
        method: Method,
        path: &str,
    ) -> Result<Response<Incoming>, Error> {
        let response = self.first(self.request(method, path, Bytes::new())?).await?;
        if response.status() == StatusCode::OK {
            return Ok(response);
        }
        let limit = Duration::from_secs(RESPONSE_SECONDS_MAX);
        Err(refusal(&Answer::read(response, RESPONSE_BYTES_MAX, limit).await))
    }

    /// Sends a stream, with no time limit, and reads the response.
    pub(super) async fn put_stream(
        &self,
        path: &str,
        stream: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
        progress: &Progress,
    ) -> Result<(), Error> {
        let count = progress.counter();
        let stream = stream.inspect_ok(move |piece| count(piece.len()));
        let credential = self.login.credential().await?;
        let mut request = self.request(Method::PUT, path, Bytes::new())?;
        credential.authorize(&mut request);
        let request = request.map(|_| axum::body::Body::from_stream(stream));
        let server = self.servers().first().cloned().unwrap_or_default();
        let sent = self.route.send(credential.tls, &server, request, CONNECT_MAX).await;
        let response = sent.map_err(|e| self.unanswered(&e))?;
        if response.status().is_success() {
            return Ok(());
        }
        let limit = Duration::from_secs(RESPONSE_SECONDS_MAX);
        Err(refusal(&Answer::read(response, RESPONSE_BYTES_MAX, limit).await))
    }

    fn request(&self, method: Method, path: &str, body: Bytes) -> Result<Request<Bytes>, Error> {
        let request = Request::builder().method(method).uri(path).body(body);
        request.map_err(|e| Error::yours(format!("{path}: {e}")))
    }

    fn servers(&self) -> Vec<String> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn prefer(&self, server: &str) {
        let mut servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(at) = servers.iter().position(|known| known == server) {
            servers[..=at].rotate_right(1);
        }
    }

    /// Sends a request as this user and returns the response of the first reachable server. A write
    /// that was sent is not retried, because it may have taken effect.
    pub(super) async fn first(&self, request: Request<Bytes>) -> Result<Response<Incoming>, Error> {
        self.first_as(self.login.credential().await?, request).await
    }

    async fn first_as(
        &self,
        credential: Credential,
        mut request: Request<Bytes>,
    ) -> Result<Response<Incoming>, Error> {
        credential.authorize(&mut request);
        let servers = self.servers();
        let connect = if servers.len() > 1 { NEXT_AFTER } else { CONNECT_MAX };
        let mut last = HttpRequestError::Unreachable("no known server address".to_owned());
        for server in servers {
            match self
                .route
                .send(credential.tls.clone(), &server, request.clone().map(Full::new), connect)
                .await
            {
                Ok(response) => {
                    self.prefer(&server);
                    if response.status() == StatusCode::UNAUTHORIZED {
                        self.login.forget().await;
                    }
                    return Ok(response);
                }
                Err(error) => last = error,
            }
            if matches!(last, HttpRequestError::Unanswered(_)) && !request.method().is_safe() {
                break;
            }
        }
        Err(self.unanswered(&last))
    }

    fn unanswered(&self, error: &HttpRequestError) -> Error {
        match error {
            HttpRequestError::Malformed(_) => Error::yours(error.to_string()),
            HttpRequestError::Unreachable(_) | HttpRequestError::Unanswered(_) => Error::ours(
                format!("cannot reach the cluster at {}: {error}", self.api),
            )
            .hint("check that it is running; start it with `mainstay dev` or `mainstay server`"),
        }
    }
}

/// The error of a Kubernetes `Status`; the code decides the exit code.
fn refusal(answer: &Answer) -> Error {
    #[derive(Deserialize, Default)]
    struct Status {
        #[serde(default)]
        message: String,
        details: Option<Details>,
    }
    #[derive(Deserialize)]
    struct Details {
        #[serde(default)]
        causes: Vec<Cause>,
    }
    #[derive(Deserialize)]
    struct Cause {
        message: String,
    }
    let code = answer.status;
    let status: Status = serde_json::from_slice(&answer.beginning).unwrap_or_default();
    let mut message = match status.message.is_empty() {
        true => format!("the server responded with {code}"),
        false => status.message,
    };
    for cause in status.details.iter().flat_map(|d| &d.causes) {
        message += &format!("\n{}", cause.message);
    }
    let kind = match code {
        StatusCode::UNPROCESSABLE_ENTITY => Kind::No,
        code if code.is_server_error() || code == StatusCode::TOO_MANY_REQUESTS => Kind::Failure,
        _ => Kind::Usage,
    };
    let hint = match code {
        StatusCode::UNAUTHORIZED => {
            Some("the credentials are invalid or have expired; log in again")
        }
        StatusCode::FORBIDDEN if message.contains(" path \"/mainstay/") => Some(
            "in your own namespace (-n), read-only commands need the `view` role, and diff, plan, sync and rollback need `edit`; everything else needs a ClusterRole with this path in nonResourceURLs",
        ),
        _ => None,
    };
    Error { kind, message, hint: hint.map(str::to_owned) }
}

/// Escapes a value for a query.
pub(super) fn quoted(value: &str) -> String {
    let mut out = String::with_capacity(value.len());
    for byte in value.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                out.push(char::from(byte));
            }
            _ => out += &format!("%{byte:02X}"),
        }
    }
    out
}

#[cfg(test)]
pub(super) mod tests {
    use axum::{
        Router,
        routing::{any, get},
    };
    use hyper_util::{rt::TokioIo, service::TowerToHyperService};
    use serde_json::{Value, json};
    use tokio::{net::TcpListener, task::JoinHandle};
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::{
        model::Timestamp,
        pki::{Ca, Leaf},
    };

    /// The directory of a cluster whose servers a test starts and stops.
    pub(in crate::cli) struct SourceDirectory {
        pub(in crate::cli) dir: tempfile::TempDir,
        ca: Ca,
    }

    impl SourceDirectory {
        pub(in crate::cli) fn new() -> Self {
            let ca = Ca::generate("test", now()).unwrap();
            let dir = tempfile::tempdir().unwrap();
            let folder = Self { dir, ca };
            let keys = KeyFiles::new(folder.dir.path().join("pki"));
            keys.write_ca_certificate(folder.ca.certificate()).unwrap();
            keys.write_issued("admin", &folder.ca.issue(&leaf("ada"), now()).unwrap()).unwrap();
            folder
        }

        /// Serves with mutual TLS until the task is aborted.
        pub(in crate::cli) async fn serve(&self, routes: Router) -> (String, JoinHandle<()>) {
            let server = self.ca.issue(&leaf("server"), now()).unwrap();
            let tls = pki::server(self.ca.certificate(), &server, &[b"http/1.1"]).unwrap();
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let acceptor = TlsAcceptor::from(tls);
            let serving = tokio::spawn(async move {
                let mut connections = tokio::task::JoinSet::new();
                while let Ok((tcp, _)) = listener.accept().await {
                    let Ok(tls) = acceptor.accept(tcp).await else { continue };
                    let service = TowerToHyperService::new(routes.clone());
                    let connection = hyper::server::conn::http1::Builder::new();
                    let connection = connection.serve_connection(TokioIo::new(tls), service);
                    connections.spawn(connection.with_upgrades());
                }
            });
            (address, serving)
        }

        /// The client for this directory, with its server at `address`.
        pub(in crate::cli) fn client(&self, address: &str) -> Client {
            let api = format!("https://{address}");
            let endpoints = json!({ "api": api, "metrics": "", "agentMetrics": "" });
            let path = self.dir.path().join("endpoints.json");
            std::fs::write(path, endpoints.to_string()).unwrap();
            Client::in_directory(self.dir.path()).unwrap()
        }
    }

    fn now() -> Timestamp {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
        Timestamp(i64::try_from(now).unwrap())
    }

    fn leaf(user: &str) -> Leaf {
        Leaf {
            common_name: user.to_owned(),
            organizations: vec!["system:masters".to_owned()],
            names: vec!["127.0.0.1".to_owned()],
            days: 1,
        }
    }

    #[tokio::test]
    async fn client_uses_data_directory_credentials_and_classifies_errors() {
        let host = async |headers: axum::http::HeaderMap| {
            json!({ "host": headers["host"].to_str().unwrap() }).to_string()
        };
        let causes = json!({ "causes": [{ "message": "a.yaml:1: x" }] });
        let bad = json!({ "message": "1 problem", "details": causes }).to_string();
        let other = json!({ "message": "Pod shop/x not found" }).to_string();
        let routes = Router::new()
            .route("/good", get(host))
            .route("/bad", any((StatusCode::UNPROCESSABLE_ENTITY, bad)))
            .fallback((StatusCode::NOT_FOUND, other));
        let folder = SourceDirectory::new();
        let (address, serving) = folder.serve(routes).await;
        let client = folder.client(&address);
        let good: Value = client.get("/good").await.unwrap();
        assert_eq!(good["host"], address);
        let no = client.get::<Value>("/bad").await.unwrap_err();
        assert_eq!((no.kind, no.message.as_str()), (Kind::No, "1 problem\na.yaml:1: x"));
        let yours = client.get::<Value>("/other").await.unwrap_err();
        assert_eq!((yours.kind, yours.message.as_str()), (Kind::Usage, "Pod shop/x not found"));
        serving.abort();
        assert!(serving.await.is_err());
        let ours = client.get::<Value>("/good").await.unwrap_err();
        assert_eq!(ours.kind, Kind::Failure);
        assert!(ours.hint.is_some(), "{ours:?}");
    }

    #[test]
    fn directory_without_a_cluster_fails_with_a_hint() {
        let dir = tempfile::tempdir().unwrap();
        let Err(error) = Client::in_directory(dir.path()) else { panic!("there is no cluster") };
        assert_eq!(error.kind, Kind::Usage);
        assert!(error.hint.unwrap().contains("mainstay dev"));
    }
}
