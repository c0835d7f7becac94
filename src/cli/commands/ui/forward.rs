//! Forwards the web UI's requests to the cluster's servers, as the user.

use axum::{
    body::{Body, to_bytes},
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use crate::{
    apiserver::{BODY_BYTES_MAX, RequestInfo},
    cli::{
        Error, Kind,
        client::{Client, quoted},
    },
};

/// The paths that the web UI needs. `proxy` is excluded, because a page served by a pod would get
/// all the permissions of the web UI.
const PATHS: [&str; 5] = ["/ui", "/mainstay", "/api", "/apis", "/version"];

/// Headers that apply only between the browser and this process.
const OWN: [HeaderName; 12] = [
    header::AUTHORIZATION,
    header::CONNECTION,
    header::COOKIE,
    header::HOST,
    header::ORIGIN,
    header::REFERER,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("sec-fetch-site"),
    HeaderName::from_static("proxy-authorization"),
];

/// The servers of a cluster, which receive the web UI's requests with the user's credentials.
pub(super) struct Servers {
    client: Client,
    /// The part of the cluster that the web UI shows, if not all of it.
    pub(super) scope: Option<Scope>,
}

/// One namespace.
pub(super) struct Scope {
    pub(super) namespace: String,
}

impl Scope {
    /// A request of the web UI, limited to this namespace unless it names another.
    pub(super) fn limit(&self, uri: &Uri) -> Option<Uri> {
        uri.path().strip_prefix("/mainstay/v1/")?;
        let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let mut pairs: Vec<String> = pairs.map(str::to_owned).collect();
        if !pairs.iter().any(|pair| pair.starts_with("namespace=")) {
            pairs.push(format!("namespace={}", quoted(&self.namespace)));
        }
        format!("{}?{}", uri.path(), pairs.join("&")).parse().ok()
    }
}

impl Servers {
    /// Discovers the other servers through the client's server.
    pub(super) async fn of(client: Client) -> Result<Self, Error> {
        match client.find_servers().await {
            // A user who is not allowed to list the servers uses only one.
            Err(error) if error.kind != Kind::Usage => Err(error),
            _ => Ok(Self { client, scope: None }),
        }
    }

    /// Forwards a web UI request to the first reachable server.
    pub(super) async fn answer(&self, mut request: Request) -> Response {
        if !is_of_page(request.method(), request.uri().path()) {
            let text = "`mainstay ui` serves only the cluster's web UI and API; to reach a pod, use kubectl port-forward\n";
            return (StatusCode::FORBIDDEN, text).into_response();
        }
        let browser = hyper::upgrade::on(&mut request);
        let protocol = request.headers().get(header::UPGRADE).cloned();
        let (mut parts, body) = request.into_parts();
        let Ok(body) = to_bytes(body, BODY_BYTES_MAX).await else {
            let text = format!("the request body exceeds {BODY_BYTES_MAX} bytes\n");
            return (StatusCode::PAYLOAD_TOO_LARGE, text).into_response();
        };
        if let Some(limited) = self.scope.as_ref().and_then(|scope| scope.limit(&parts.uri)) {
            parts.uri = limited;
        }
        remove_own(&mut parts.headers);
        if let Some(protocol) = protocol {
            parts.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            parts.headers.insert(header::UPGRADE, protocol);
        }
        match self.client.first(hyper::Request::from_parts(parts, body)).await {
            Ok(answer) => joined(answer, browser),
            Err(error) => (StatusCode::BAD_GATEWAY, format!("{error}\n")).into_response(),
        }
    }
}

/// Whether the web UI needs a path.
fn is_of_page(method: &Method, path: &str) -> bool {
    let below = |top: &&str| {
        path.strip_prefix(*top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let resource = RequestInfo::of(method.as_str(), path, "").resource;
    PATHS.iter().any(below) && resource.is_none_or(|resource| resource.subresource != "proxy")
}

fn remove_own(headers: &mut HeaderMap) {
    for name in OWN {
        headers.remove(name);
    }
}

/// The response for the browser. After a protocol upgrade, the two connections are joined.
fn joined(mut answer: Response<hyper::body::Incoming>, browser: OnUpgrade) -> Response {
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        let server = hyper::upgrade::on(&mut answer);
        tokio::spawn(async move {
            let Ok((browser, server)) = tokio::try_join!(browser, server) else { return };
            let (mut browser, mut server) = (TokioIo::new(browser), TokioIo::new(server));
            // An error means that one side closed, which closes the other.
            tokio::io::copy_bidirectional(&mut browser, &mut server).await.ok();
        });
        return answer.map(|_| Body::empty());
    }
    let (mut parts, body) = answer.into_parts();
    remove_own(&mut parts.headers);
    Response::from_parts(parts, Body::new(body))
}
