//! Removes, adds and changes the headers of forwarded requests and answers.

use std::net::IpAddr;

use hyper::{
    HeaderMap,
    header::{CONNECTION, COOKIE, EXPECT, HOST, HeaderName, HeaderValue, TE, UPGRADE},
};
use node::ingress::{Header, HeaderChanges};

/// Headers for one connection only (RFC 9110, 7.6.1), and `Expect`, which the proxy answers itself.
static BETWEEN_NEIGHBOURS: [HeaderName; 8] = [
    CONNECTION,
    TE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    HeaderName::from_static("transfer-encoding"),
    HeaderName::from_static("http2-settings"),
    UPGRADE,
    EXPECT,
];

/// The protocol to which a client wants to switch, usually WebSocket. A switch to HTTP/2 is
/// ignored, because only the pod would see the headers of the requests that follow.
pub(super) fn upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocol = headers.get(UPGRADE)?;
    let is_meant = names(headers).any(|name| name.eq_ignore_ascii_case("upgrade"));
    let is_http2 = protocol.as_bytes().to_ascii_lowercase().starts_with(b"h2c");
    (is_meant && !is_http2).then(|| protocol.clone())
}

/// The headers that `Connection` names.
fn names(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lists = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|text| text.split(',').map(str::trim))
}

/// Removes the headers for one connection only.
pub(super) fn strip(headers: &mut HeaderMap) {
    if !headers.keys().any(|name| BETWEEN_NEIGHBOURS.contains(name)) {
        return;
    }
    let named: Vec<HeaderName> = names(headers).filter_map(|name| name.parse().ok()).collect();
    let has_trailers =
        headers.get_all(TE).iter().any(|te| te.to_str().is_ok_and(|te| te.contains("trailers")));
    for name in BETWEEN_NEIGHBOURS.iter().chain(&named) {
        headers.remove(name);
    }
    // gRPC refuses requests without this header.
    if has_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
}

/// The headers that tell pods about a client. They are written once for each connection.
#[derive(Debug)]
pub(super) struct CallerHeaders {
    address: HeaderValue,
    port: HeaderValue,
    scheme: HeaderValue,
}

impl CallerHeaders {
    /// The headers for a client with this address, which is connected to this port.
    pub(super) fn new(address: IpAddr, port: u16, is_tls: bool) -> Self {
        let address = HeaderValue::from_str(&address.to_canonical().to_string());
        Self {
            address: address.unwrap_or_else(|_| HeaderValue::from_static("")),
            port: port.into(),
            scheme: HeaderValue::from_static(if is_tls { "https" } else { "http" }),
        }
    }
}

/// Makes a client's headers the headers of the request to a pod. The headers about the client are
/// replaced, because the client may have forged them.
pub(super) fn prepare(headers: &mut HeaderMap, host: &HeaderValue, caller: &CallerHeaders) {
    strip(headers);
    let CallerHeaders { address, port, scheme } = caller;
    let added = [
        (const { HeaderName::from_static("x-forwarded-for") }, address),
        (const { HeaderName::from_static("x-real-ip") }, address),
        (const { HeaderName::from_static("x-forwarded-proto") }, scheme),
        (const { HeaderName::from_static("x-forwarded-scheme") }, scheme),
        (const { HeaderName::from_static("x-forwarded-host") }, host),
        (const { HeaderName::from_static("x-forwarded-port") }, port),
    ];
    headers.reserve(added.len() + 1);
    for (name, value) in added {
        headers.insert(name, value.clone());
    }
    headers.insert(HOST, host.clone());
}

/// Sets, adds and removes headers as the filters of a route say.
pub(super) fn change(headers: &mut HeaderMap, changes: &[HeaderChanges]) {
    let parsed = |header: &Header| {
        let value = HeaderValue::from_str(&header.value).ok()?;
        Some((header.name.parse::<HeaderName>().ok()?, value))
    };
    for change in changes {
        for (name, value) in change.set.iter().filter_map(parsed) {
            headers.insert(name, value);
        }
        for (name, value) in change.add.iter().filter_map(parsed) {
            headers.append(name, value);
        }
        for name in &change.remove {
            headers.remove(name.as_str());
        }
    }
}

/// Joins the cookies, which HTTP/2 may send in several headers, into the one header of HTTP/1.1
/// (RFC 9113, 8.2.3).
pub(super) fn join_cookies(headers: &mut HeaderMap) {
    let all: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if all.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}
