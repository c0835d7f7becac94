//! A single file at a URL, which a kustomization may name as in kustomize.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::body::Bytes;
use git::{Bases, FILE_BYTES_MAX};
use hyper::{Request, StatusCode, Uri, header};
use pki::{Answer, AskError, AskLimits, ExternalClient, TrustAnchors};
use rustls::ClientConfig;

use super::remote_bases::Failure;

/// Most redirects of one URL; the hosts of releases use one or two.
pub(super) const REDIRECTS_MAX: usize = 5;

/// Seconds that a connection may take.
const CONNECT_SECONDS_MAX: u64 = 10;

/// Reads a file within the given time. The request carries no credentials. The source must be
/// allowed to name each URL on the way.
pub(super) fn read(bases: &Bases, url: &str, within: Duration) -> Result<Vec<u8>, Failure> {
    let asking = async || follow(bases, url, Instant::now() + within).await;
    // The caller is a thread that may block, inside or outside a runtime.
    std::thread::scope(|scope| {
        let reading = scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(|e| Failure::Later(e.to_string()))?;
            runtime.block_on(asking())
        });
        reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

async fn follow(bases: &Bases, url: &str, until: Instant) -> Result<Vec<u8>, Failure> {
    let mut tls = None;
    let mut url = url.to_owned();
    for _ in 0..=REDIRECTS_MAX {
        bases.may_name(&url).map_err(|error| Failure::of(&error))?;
        let problem = |what: &str| format!("{url}: {what}");
        let place: Uri = url.parse().map_err(|e| Failure::Never(problem(&format!("{e}"))))?;
        if place.scheme_str() == Some("https") && tls.is_none() {
            tls = Some(TrustAnchors::System.client().map_err(|e| Failure::Later(e.to_string()))?);
        }
        let bytes = usize::try_from(FILE_BYTES_MAX).unwrap_or(usize::MAX);
        let answer = ask(&place, tls.clone(), until, bytes).await.map_err(|error| {
            let why = problem(&error.to_string());
            match error {
                AskError::Malformed(_) => Failure::Never(why),
                AskError::Unreachable(_) | AskError::Unanswered(_) => Failure::Later(why),
            }
        })?;
        let head = |name| answer.headers.get(name).and_then(|value| value.to_str().ok());
        match answer.status {
            status if status.is_redirection() => {
                let to = head(header::LOCATION);
                let to =
                    to.ok_or_else(|| Failure::Never(problem("its redirect has no Location")))?;
                url = redirect_target(&place, to);
            }
            status if status.is_success() => {
                if head(header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html")) {
                    let why = "is a page for people: write the address of the file itself";
                    return Err(Failure::Never(problem(why)));
                }
                return answer.body().map_err(|error| Failure::Never(error.to_string()));
            }
            status => {
                let why = problem(&format!("it answered {status}"));
                let may_change = status.is_server_error()
                    || [StatusCode::TOO_MANY_REQUESTS, StatusCode::REQUEST_TIMEOUT]
                        .contains(&status);
                return Err(if may_change { Failure::Later(why) } else { Failure::Never(why) });
            }
        }
    }
    Err(Failure::Never(format!("{url}: it leads on more than {REDIRECTS_MAX} times")))
}

/// Reads a URL; the body has at most `bytes`.
pub(super) async fn ask(
    place: &Uri,
    tls: Option<Arc<ClientConfig>>,
    until: Instant,
    bytes: usize,
) -> Result<Answer, AskError> {
    let request = Request::get(place)
        .header(header::USER_AGENT, concat!("mainstay/", env!("CARGO_PKG_VERSION")))
        .body(Bytes::new())
        .map_err(|e| AskError::Malformed(e.to_string()))?;
    let limits = AskLimits {
        connect: Duration::from_secs(CONNECT_SECONDS_MAX),
        answer: until.saturating_duration_since(Instant::now()),
        bytes,
    };
    ExternalClient::new(tls).ask(request, limits).await
}

/// The URL that the `Location` of a response to `from` names.
pub(super) fn redirect_target(from: &Uri, location: &str) -> String {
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
