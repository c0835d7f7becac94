//! HTTP GET requests to hosts outside the cluster, and their redirects.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::body::Bytes;
use hyper::{Request, Uri, header};
use pki::{Answer, ExternalClient, HttpRequestError, RequestLimits};
use rustls::ClientConfig;

/// Maximum number of redirects of one URL; the hosts of releases use one or two.
pub const REDIRECTS_MAX: usize = 5;

/// Timeout in seconds for a connection.
const CONNECT_SECONDS_MAX: u64 = 10;

/// Reads a URL; the body has at most `bytes`.
pub async fn ask(
    place: &Uri,
    tls: Option<Arc<ClientConfig>>,
    until: Instant,
    bytes: usize,
) -> Result<Answer, HttpRequestError> {
    let request = Request::get(place)
        .header(header::USER_AGENT, concat!("mainstay/", env!("CARGO_PKG_VERSION")))
        .body(Bytes::new())
        .map_err(|e| HttpRequestError::Malformed(e.to_string()))?;
    let limits = RequestLimits {
        connect: Duration::from_secs(CONNECT_SECONDS_MAX),
        answer: until.saturating_duration_since(Instant::now()),
        bytes,
    };
    ExternalClient::new(tls).ask(request, limits).await
}

/// The URL that the `Location` of a response to `from` names.
pub fn redirect_target(from: &Uri, location: &str) -> String {
    let scheme = from.scheme_str().unwrap_or("https");
    let host = from.authority().map_or("", |host| host.as_str());
    let has_scheme = location.split(['/', '?']).next().is_some_and(|first| first.contains(':'));
    if has_scheme {
        location.to_owned()
    } else if location.starts_with("//") {
        format!("{scheme}:{location}")
    } else if location.starts_with('/') {
        format!("{scheme}://{host}{location}")
    } else if location.starts_with('?') {
        format!("{scheme}://{host}{}{location}", from.path())
    } else {
        let directory = from.path().rsplit_once('/').map_or("", |(directory, _)| directory);
        format!("{scheme}://{host}{directory}/{location}")
    }
}
