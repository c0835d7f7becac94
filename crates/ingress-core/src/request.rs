//! The parts of a request that decide how it is handled, and nginx's variables for them.

use std::net::IpAddr;

use kinds::ClientAuth;
use regex::bytes::Captures;

/// Maximum size of a text after variable expansion; no server accepts a longer URL.
const EXPANSION_BYTES_MAX: usize = 32 << 10;

/// The parts of a request that decide how the request is handled.
pub struct Request<'a> {
    /// The host, in the form that [`host_of`](super::host_of) returns.
    pub host: &'a str,
    /// The host and port, as the client sent them.
    pub authority: &'a str,
    /// The path, in the form that [`normal_path`](super::normal_path) returns.
    pub path: &'a str,
    /// The path and query, as the client sent them.
    pub target: &'a str,
    /// The method.
    pub method: &'a str,
    /// The address of the client.
    pub client: IpAddr,
    /// Whether the client used TLS, with this proxy or with a trusted one before it.
    pub is_tls: bool,
    /// The port for requests with TLS.
    pub https_port: u16,
    /// The address of this node at which the connection arrived.
    pub destination: IpAddr,
    /// The port to which the client connected.
    pub port: u16,
    /// The same port as Gateways number it: 80 and 443 stand for the node's Ingress ports, whatever
    /// their actual numbers are.
    pub listener: u16,
    /// Returns the value of a header, by its name in lower case.
    pub header: &'a dyn Fn(&str) -> Option<&'a str>,
    /// Checks the certificate of the client.
    pub certificate: &'a dyn Fn(&ClientRule) -> CertificateState,
    /// Whether the proxy has run the [`PasswordCheck`](super::PasswordCheck) of this request.
    pub is_password_checked: bool,
    /// A random number, by which a canary, a Service or an endpoint is chosen.
    pub random: u32,
}

/// The certificates that the clients of a host must present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientRule {
    /// The annotations of the Ingress.
    pub settings: ClientAuth,
    /// The certificates of the authorities (PEM); empty without the Secret.
    pub authorities: Vec<u8>,
    /// Their revocation lists (PEM).
    pub revocations: Vec<u8>,
}

/// The result of checking a client's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateState {
    /// The connection was opened for a host that requests no certificate.
    NotRequested,
    /// The client presented no certificate.
    Absent,
    /// The certificate is not trusted by any of the CAs.
    Invalid,
    /// The certificate is trusted by one of the CAs.
    Valid,
}

/// The part of a URL that a text is inserted into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Path,
    Query,
}

impl Request<'_> {
    pub(super) fn query(&self) -> Option<&str> {
        self.target.split_once('?').map(|(_, query)| query)
    }

    /// Replaces `$name` and `${name}` by the variables of nginx, and `$1` to `$9` by `groups`. An
    /// unknown variable stays. `None` if the result is too long.
    pub(super) fn expand(&self, template: &str, groups: Option<&Captures<'_>>) -> Option<String> {
        let (mut text, mut rest, mut part) = (String::new(), template, Part::Path);
        while let Some((literal, after)) = rest.split_once('$') {
            text += literal;
            if literal.contains('?') {
                part = Part::Query;
            }
            let (name, length) = variable_at(after);
            let value = match name.parse::<usize>() {
                Ok(number) => {
                    let group = groups.and_then(|groups| groups.get(number));
                    Some(group.map_or_else(String::new, |group| escape(group.as_bytes(), part)))
                }
                Err(_) => self.variable(name, part),
            };
            (text, rest) = match value {
                Some(value) => (text + &value, &after[length..]),
                None => (text + "$", after),
            };
            if text.len() > EXPANSION_BYTES_MAX {
                return None;
            }
        }
        Some(text + rest)
    }

    fn variable(&self, name: &str, part: Part) -> Option<String> {
        Some(match name {
            "scheme" | "pass_access_scheme" => if self.is_tls { "https" } else { "http" }.into(),
            "host" | "server_name" => self.host.into(),
            "http_host" | "best_http_host" => self.authority.into(),
            "server_port" => self.port.to_string(),
            "remote_addr" => self.client.to_string(),
            "request_method" => self.method.into(),
            "request_uri" => self.target.into(),
            "escaped_request_uri" => percent_encode(self.target.as_bytes(), b"-._~"),
            "uri" => escape(self.path.as_bytes(), part),
            "args" | "query_string" => self.query().unwrap_or_default().into(),
            "is_args" => self.query().map_or("", |_| "?").into(),
            _ => {
                let header = name.strip_prefix("http_")?.replace('_', "-");
                (self.header)(&header).unwrap_or_default().into()
            }
        })
    }
}

/// The name of the variable at the start of a text, and the number of bytes that it takes.
fn variable_at(text: &str) -> (&str, usize) {
    let end = |text: &str| {
        text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
    };
    if let Some(inner) = text.strip_prefix('{')
        && inner[end(inner)..].starts_with('}')
    {
        return (&inner[..end(inner)], end(inner) + 2);
    }
    let length = if text.starts_with(|c: char| c.is_ascii_digit()) { 1 } else { end(text) };
    (&text[..length], length)
}

/// Encodes decoded bytes, so that they have no special meaning in their part of an address.
pub(super) fn escape(bytes: &[u8], part: Part) -> String {
    match part {
        Part::Path => percent_encode(bytes, b"-._~/:@!$&'()*+,;="),
        Part::Query => percent_encode(bytes, b"-._~/:@!$'()*,="),
    }
}

/// Writes bytes other than letters, digits and `kept` as `%XX`.
pub(super) fn percent_encode(bytes: &[u8], kept: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for byte in bytes {
        if byte.is_ascii_alphanumeric() || kept.contains(byte) {
            text.push(char::from(*byte));
        } else {
            text += &format!("%{byte:02X}");
        }
    }
    text
}
