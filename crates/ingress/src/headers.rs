//! Removes, adds and changes the headers of forwarded requests and responses.

use std::net::{IpAddr, SocketAddr};

use hyper::{
    HeaderMap,
    header::{CONNECTION, COOKIE, EXPECT, HOST, HeaderName, HeaderValue, TE, UPGRADE},
};
use ingress_core::{Header, HeaderChanges};

/// Hop-by-hop headers (RFC 9110, 7.6.1), and `Expect`, which the proxy handles itself.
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

/// Removes the hop-by-hop headers.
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
    // gRPC rejects requests without this header.
    if has_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
}

/// The headers about the client, which only the proxy may write.
const FORWARDED: [&str; 6] = [
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-forwarded-scheme",
    "x-real-ip",
];

/// The client of a request, as it is reported to pods.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) address: IpAddr,
    /// The port to which it connected.
    pub(super) port: u16,
    pub(super) is_tls: bool,
    /// The host that it requested, if a proxy in front of this one reports it.
    host: Option<HeaderValue>,
    /// The address and the port as text, written once for each connection.
    texts: [HeaderValue; 2],
}

impl Client {
    pub(super) fn new(address: IpAddr, port: u16, is_tls: bool) -> Self {
        let text = HeaderValue::from_str(&address.to_string());
        let texts = [text.unwrap_or_else(|_| HeaderValue::from_static("")), port.into()];
        Self { address, port, is_tls, host: None, texts }
    }

    /// The client that this one, a trusted proxy, reports in its headers. Each proxy appends the
    /// address of its peer, so the last untrusted address is the first hop that could forge them.
    pub(super) fn behind(&self, headers: &HeaderMap, trusts: impl Fn(IpAddr) -> bool) -> Self {
        let list = |name: &str| {
            let lines = headers.get_all(name).into_iter().rev();
            lines.flat_map(|line| line.to_str().unwrap_or_default().rsplit(',').map(str::trim))
        };
        let parse = |text: &str| {
            let with_port = || text.parse::<SocketAddr>().ok().map(|socket| socket.ip());
            text.parse::<IpAddr>().ok().or_else(with_port).map(|address| address.to_canonical())
        };
        let mut address = self.address;
        for earlier in list("x-forwarded-for").map_while(parse) {
            address = earlier;
            if !trusts(earlier) {
                break;
            }
        }
        let is_tls = list("x-forwarded-proto").next().map(|s| s.eq_ignore_ascii_case("https"));
        let usual_port = is_tls.map_or(self.port, |is_tls| if is_tls { 443 } else { 80 });
        let port = list("x-forwarded-port").next().and_then(|port| port.parse().ok());
        let host = list("x-forwarded-host").next().and_then(|host| host.parse().ok());
        Self {
            host,
            ..Self::new(address, port.unwrap_or(usual_port), is_tls.unwrap_or(self.is_tls))
        }
    }
}

/// Removes headers, also where a name has `_` for `-`: many servers read both as the same.
pub(super) fn remove(headers: &mut HeaderMap, names: &[impl AsRef<str>]) {
    let is_named = |own: &&HeaderName| {
        let own = || own.as_str().bytes().map(|byte| if byte == b'_' { b'-' } else { byte });
        names.iter().any(|name| own().eq(name.as_ref().replace('_', "-").bytes()))
    };
    let named: Vec<HeaderName> = headers.keys().filter(is_named).cloned().collect();
    for name in named {
        headers.remove(name);
    }
}

/// Converts a client's headers into the headers of the request to a pod. The headers about the
/// client are replaced, because the client may have forged them.
pub(super) fn prepare(headers: &mut HeaderMap, host: &HeaderValue, client: &Client) {
    strip(headers);
    // CGI would make it the variable HTTP_PROXY.
    headers.remove(const { HeaderName::from_static("proxy") });
    if headers.keys().any(|name| name.as_str().contains('_')) {
        remove(headers, &FORWARDED);
    }
    let [address, port] = &client.texts;
    let scheme = &HeaderValue::from_static(if client.is_tls { "https" } else { "http" });
    let added = [
        (const { HeaderName::from_static("x-forwarded-for") }, address),
        (const { HeaderName::from_static("x-real-ip") }, address),
        (const { HeaderName::from_static("x-forwarded-proto") }, scheme),
        (const { HeaderName::from_static("x-forwarded-scheme") }, scheme),
        (
            const { HeaderName::from_static("x-forwarded-host") },
            client.host.as_ref().unwrap_or(host),
        ),
        (const { HeaderName::from_static("x-forwarded-port") }, port),
    ];
    headers.reserve(added.len() + 1);
    for (name, value) in added {
        headers.insert(name, value.clone());
    }
    headers.insert(HOST, host.clone());
}

/// Sets, adds and removes headers as the filters of a route specify.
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
