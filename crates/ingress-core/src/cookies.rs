//! The cookies that choose a version or an endpoint.

use model::fnv1a;

use crate::Request;

pub(crate) fn cookie<'a>(request: &Request<'a>, name: &str) -> Option<&'a str> {
    let cookies = (request.header)("cookie")?.split(';');
    let pairs = cookies.filter_map(|cookie| cookie.trim().split_once('='));
    pairs.into_iter().find_map(|(key, value)| (key == name).then_some(value))
}

/// The value by which an affinity cookie names an endpoint.
pub(crate) fn endpoint_mark(at: &std::net::SocketAddr) -> String {
    format!("{:016x}", fnv1a(at.to_string().as_bytes()))
}
