//! A single file at a URL, which a kustomization may name as in kustomize.

use std::time::{Duration, Instant};

use git::{Bases, FILE_BYTES_MAX};
use hyper::{StatusCode, Uri, header};
use pki::{HttpRequestError, TrustAnchors};

use super::remote_bases::Failure;
use crate::http::{REDIRECTS_MAX, ask, redirect_target};

/// Reads a file within the given time. The request carries no credentials. The source must be
/// allowed to reference every URL in the redirect chain.
pub(crate) fn read(bases: &Bases, url: &str, within: Duration) -> Result<Vec<u8>, Failure> {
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
                HttpRequestError::Malformed(_) => Failure::Never(why),
                HttpRequestError::Unreachable(_) | HttpRequestError::Unanswered(_) => {
                    Failure::Later(why)
                }
            }
        })?;
        let head = |name| answer.headers.get(name).and_then(|value| value.to_str().ok());
        match answer.status {
            status if status.is_redirection() => {
                let to = head(header::LOCATION);
                let to = to.ok_or_else(|| {
                    Failure::Never(problem("the redirect has no Location header"))
                })?;
                url = redirect_target(&place, to);
            }
            status if status.is_success() => {
                if head(header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html")) {
                    let why = "is an HTML page: use the URL of the raw file";
                    return Err(Failure::Never(problem(why)));
                }
                return answer.body().map_err(|error| Failure::Never(error.to_string()));
            }
            status => {
                let why = problem(&format!("the server returned {status}"));
                let may_change = status.is_server_error()
                    || [StatusCode::TOO_MANY_REQUESTS, StatusCode::REQUEST_TIMEOUT]
                        .contains(&status);
                return Err(if may_change { Failure::Later(why) } else { Failure::Never(why) });
            }
        }
    }
    Err(Failure::Never(format!("{url}: more than {REDIRECTS_MAX} redirects")))
}
