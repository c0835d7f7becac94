//! API aggregation: proxies requests for groups served by extension servers.
//!
//! In: an authenticated and authorized request, and the APIServices in the View. Out: the response
//! of the extension server, which receives the user in headers ([`identity`]). [`catalog`] lists
//! these servers' resources for discovery. Not here: connections, certificates and availability
//! checks, which are in `server::leader_tasks::aggregation`.

pub(crate) mod catalog;
mod identity;
#[cfg(test)]
mod tests;

use axum::{
    body::Body,
    extract::Request,
    http::{StatusCode, header},
    response::Response,
};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kinds::ExtensionServer;
use state::View;

pub use identity::as_aggregator;

use crate::{
    Api, Failure, User,
    caller::unauthorized,
    gate::StreamGuards,
    query::percent_decoded,
    streams::{self, strip_hop_by_hop},
};

/// The extension server for a path, or why it is unavailable; `None` for a path served locally.
pub fn route(view: &View, path: &str) -> Option<Result<ExtensionServer, Failure>> {
    let mut segments = path.strip_prefix("/apis/")?.split('/');
    let (group, version) = (segments.next()?, segments.next()?);
    let name = format!("{version}.{group}");
    let registration = view.get::<APIService>("", &name)?;
    let server = ExtensionServer::of(registration)?;
    if server.group != group || server.is_shadowed(view.kinds()) {
        return None;
    }
    if !kinds::is_extension_available(registration) {
        // The built-in metrics API is served while its replacement is unavailable.
        let text = format!("service unavailable: see `kubectl describe apiservice {name}`");
        return (name != kinds::METRICS_API_SERVICE).then(|| Err(Failure::unavailable(text)));
    }
    if !is_unambiguous(path) {
        let text = "the path contains an empty segment, a dot segment or an escaped slash";
        return Some(Err(Failure::bad_request(text)));
    }
    Some(Ok(server))
}

/// Whether every server splits a path into the segments that were authorized here.
fn is_unambiguous(path: &str) -> bool {
    let mut segments = path.strip_suffix('/').unwrap_or(path).split('/').skip(1);
    segments.all(|segment| {
        let bytes = percent_decoded(segment);
        !matches!(bytes.as_slice(), b"" | b"." | b"..") && !bytes.contains(&b'/')
    })
}

/// Forwards a request and streams the response.
pub(crate) async fn proxy(
    api: &Api,
    server: &ExtensionServer,
    mut request: Request,
) -> Result<Response, Failure> {
    let guards = StreamGuards::of(&request);
    let wants_upgrade = request.headers().contains_key(header::UPGRADE);
    let client = wants_upgrade.then(|| hyper::upgrade::on(&mut request));
    let user = request.extensions().get::<User>().cloned().ok_or_else(unauthorized)?;
    let request = identity::on_behalf_of(&user, request)?;
    let mut answer = api.backend.send_to_extension(server, request).await?;
    let bad_gateway = |what: &str| {
        let text = format!("the extension server for {} {what}", server.path());
        Failure::of(StatusCode::BAD_GATEWAY, "InternalError", text)
    };
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        let client =
            client.ok_or_else(|| bad_gateway("switched protocols without an upgrade request"))?;
        streams::join(client, hyper::upgrade::on(&mut answer), guards);
        return Ok(answer.map(|_| Body::empty()));
    }
    // A client would follow a redirect with its credentials.
    if answer.status().is_redirection() && answer.headers().contains_key(header::LOCATION) {
        return Err(bad_gateway("returned a redirect, which is not forwarded"));
    }
    strip_hop_by_hop(answer.headers_mut());
    Ok(answer)
}
