//! The annotations that control access to an Ingress. If a rule cannot be enforced, the Ingress
//! fails closed (docs/adr/0076-ingresses-fail-closed.md).

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Secret;
use model::Key;

use super::annotations::{Annotations, IGNORED_ANNOTATIONS};

/// Parts of the names of annotations with which ingress controllers restrict access.
const RESTRICTING: [&str; 29] = [
    "access-control",
    "acl",
    "allow",
    "app-protect",
    "auth",
    "blacklist",
    "block",
    "cidr",
    "client-ca",
    "client-cr",
    "deny",
    "headers.",
    "irule",
    "jwt",
    "methods",
    "middleware",
    "modsecurity",
    "oidc",
    "override",
    "owasp",
    "plugin",
    "polic",
    "rule",
    "security-groups",
    "snippet",
    "source-range",
    "tls.options",
    "waf",
    "whitelist",
];

/// Who may send requests to an Ingress. A request must pass all rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// Whether every request is denied, because a rule cannot be enforced.
    pub is_closed: bool,
    /// Whether that rule is meant for all Ingresses of the host.
    pub closes_host: bool,
    /// The addresses that may send requests; all when empty.
    pub allowed: Vec<Network>,
    /// The addresses that may not send requests.
    pub denied: Vec<Network>,
    /// The users who may log in.
    pub login: Option<Login>,
    /// The external service that authorizes each request.
    pub external: Option<ExternalAuth>,
    /// The certificates that clients must present.
    pub client: Option<ClientAuth>,
}

/// The users who may log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The Secret with user names and password hashes.
    pub secret: Key,
    /// Whether each key of the Secret is a user name; otherwise its key `auth` contains htpasswd
    /// lines.
    pub is_map: bool,
    /// The realm that the client shows its user.
    pub realm: String,
}

/// A service that allows a request by responding with a 2xx status. Strings may contain variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalAuth {
    /// The URL of the service.
    pub url: AuthUrl,
    /// The HTTP method of the auth request.
    pub method: String,
    /// The page to which a client is redirected after the status 401.
    pub sign_in: Option<String>,
    /// The parameter of that page with the address that the client wanted.
    pub redirect_parameter: String,
    /// Headers for the service, in addition to the client's.
    pub request_headers: Vec<(String, String)>,
    /// The auth response headers that are passed to the backend, in lower case.
    pub response_headers: Vec<String>,
    /// Whether its cookies reach the client even if the backend responds with an error.
    pub always_sets_cookies: bool,
}

/// The address of a service for authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthUrl {
    /// Whether the scheme is `https`.
    pub is_tls: bool,
    /// The host; `None` for that of the request.
    pub host: Option<String>,
    /// The port, if the address has one.
    pub port: Option<u16>,
    /// The path and the query.
    pub target: String,
}

impl AuthUrl {
    fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (host, port) = match authority.split_once(':') {
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (authority, None),
        };
        let is_own = ["$host", "$http_host", "$best_http_host"].contains(&host);
        let is_name = !host.is_empty()
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
        let has_scheme = ["http", "https"].contains(&scheme) || is_own && scheme == "$scheme";
        (has_scheme && (is_own || is_name)).then(|| Self {
            is_tls: scheme == "https",
            host: is_name.then(|| host.to_ascii_lowercase()),
            port,
            target: if target.starts_with('/') { target.to_owned() } else { format!("/{target}") },
        })
    }
}

/// The certificates that clients must present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientAuth {
    /// The Secret with the CA certificates in `ca.crt` and, optionally, `ca.crl`.
    pub secret: Key,
    /// What happens without a valid certificate.
    pub mode: ClientAuthMode,
    /// Maximum number of intermediate certificates.
    pub depth: usize,
    /// Whether the backend gets the certificate in a header.
    pub passes_certificate: bool,
    /// The page to which a client without a valid certificate is redirected.
    pub error_page: Option<String>,
}

/// What happens to a client without a valid certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuthMode {
    /// It is denied.
    Required,
    /// It is denied if it presents an invalid one.
    Optional,
    /// The backend decides.
    Unverified,
}

/// A range of IPv4 or IPv6 addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    base: IpAddr,
    prefix: u8,
}

impl Network {
    /// Reads `10.0.0.0/8`, `fd00::/8` or a single address.
    pub fn parse(text: &str) -> Option<Self> {
        let (base, prefix) = text.split_once('/').map_or((text, None), |(b, p)| (b, Some(p)));
        let base: IpAddr = base.parse().ok()?;
        let bits = if base.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Some(bits), |p| p.parse().ok()).filter(|p| *p <= bits)?;
        Some(Self { base, prefix })
    }

    /// Whether an address is in the range.
    pub fn contains(&self, address: IpAddr) -> bool {
        let shared = match (self.base, address.to_canonical()) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        shared >= u32::from(self.prefix)
    }
}

/// The message about a rule that cannot be enforced for this reason.
pub(crate) fn denial(why: &str) -> String {
    format!(
        "{why}, so all requests are denied; fix or remove it, or list it in the \
         {IGNORED_ANNOTATIONS} annotation to serve requests without it"
    )
}

/// Whether an annotation of an ingress controller may keep clients out.
pub(crate) fn may_restrict(name: &str, value: &str) -> bool {
    let own = name.split_once('/').map_or(name, |(_, own)| own).to_ascii_lowercase();
    if own.ends_with("entrypoints") || own.ends_with("entry-points") {
        // Traefik's other entry points are usually ports that only some clients reach.
        return value
            .split(',')
            .any(|one| !["web", "websecure", "http", "https"].contains(&one.trim()));
    }
    if own == "scheme" {
        return value == "internal";
    }
    let is_off = ["false", "off"].iter().any(|off| value.eq_ignore_ascii_case(off));
    let is_rule =
        RESTRICTING.iter().any(|part| own.contains(part)) || name.starts_with("appprotect");
    is_rule && !is_off && !own.contains("cors")
}

/// Whether ingress-nginx applies an annotation to all Ingresses of a host.
pub(crate) fn is_for_host(name: &str) -> bool {
    name.contains("/auth-tls-") || name.contains("/server-snippet")
}

/// Reads the rules that are implemented.
pub(crate) fn read(annotations: &mut Annotations<'_>) -> Access {
    let mut networks = |name| {
        annotations.rule(name, "a list of IP addresses and CIDRs", |text| {
            text.split(',').map(|one| Network::parse(one.trim())).collect::<Option<Vec<_>>>()
        })
    };
    let older = networks("whitelist-source-range");
    Access {
        is_closed: false,
        closes_host: false,
        allowed: networks("allowlist-source-range").or(older).unwrap_or_default(),
        denied: networks("denylist-source-range").unwrap_or_default(),
        login: login(annotations),
        external: external(annotations),
        client: client(annotations),
    }
}

/// The Secret that an annotation references. A user who can write Ingresses in one namespace might
/// not have permission to read Secrets in another.
fn secret(annotations: &mut Annotations<'_>, name: &'static str) -> Option<Key> {
    let own = annotations.namespace;
    annotations.rule(name, "a Secret in this namespace", |text| {
        let (namespace, name) = text.split_once('/').unwrap_or((own, text));
        (namespace == own).then(|| Key::of::<Secret>(own, name))
    })
}

fn login(annotations: &mut Annotations<'_>) -> Option<Login> {
    let is_map = annotations.rule("auth-secret-type", "auth-file or auth-map", |text| match text {
        "auth-file" => Some(false),
        "auth-map" => Some(true),
        _ => None,
    });
    let realm = annotations.text("auth-realm").unwrap_or("Authentication Required").to_owned();
    let has_secret = annotations.text("auth-secret").is_some();
    annotations
        .rule("auth-type", "basic", |text| text.eq_ignore_ascii_case("basic").then_some(()))?;
    if !has_secret {
        annotations.close("auth-type", "requires the auth-secret annotation".to_owned());
    }
    Some(Login { secret: secret(annotations, "auth-secret")?, is_map: is_map == Some(true), realm })
}

fn external(annotations: &mut Annotations<'_>) -> Option<ExternalAuth> {
    let names = annotations.rule("auth-response-headers", "a list of header names", |text| {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        names.map(header_name).collect()
    });
    let wanted = "a list of proxy_set_header directives (no other directive is supported)";
    let mut request_headers: Vec<_> =
        annotations.rule("auth-snippet", wanted, header_directives).unwrap_or_default();
    let redirect = annotations.text("auth-request-redirect").unwrap_or("$request_uri");
    request_headers.insert(0, ("x-auth-request-redirect".to_owned(), redirect.to_owned()));
    let method = annotations.rule("auth-method", "GET, HEAD or POST", |text| {
        ["GET", "HEAD", "POST"].contains(&text).then(|| text.to_owned())
    });
    let sign_in = annotations.owned("auth-signin");
    let parameter = annotations.text("auth-signin-redirect-param").unwrap_or("rd");
    let always_sets_cookies = annotations.flag("auth-always-set-cookie").unwrap_or(false);
    Some(ExternalAuth {
        url: annotations.rule("auth-url", "an http:// or https:// URL", AuthUrl::parse)?,
        method: method.unwrap_or_else(|| "GET".to_owned()),
        sign_in,
        redirect_parameter: parameter.to_owned(),
        request_headers,
        response_headers: names.unwrap_or_default(),
        always_sets_cookies,
    })
}

fn header_name(text: &str) -> Option<String> {
    let is_valid = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_valid.then(|| text.to_ascii_lowercase())
}

/// The headers of a snippet that has only directives like `proxy_set_header Name $value;`.
fn header_directives(snippet: &str) -> Option<Vec<(String, String)>> {
    let header = |directive: &str| match directive.split_whitespace().collect::<Vec<_>>()[..] {
        ["proxy_set_header", name, value] => {
            Some((header_name(name)?, value.trim_matches(['"', '\'']).to_owned()))
        }
        _ => None,
    };
    snippet.split(';').filter(|directive| !directive.trim().is_empty()).map(header).collect()
}

fn client(annotations: &mut Annotations<'_>) -> Option<ClientAuth> {
    let wanted = "on, off, optional or optional_no_ca";
    let mode = annotations.rule("auth-tls-verify-client", wanted, |text| match text {
        "on" => Some(Some(ClientAuthMode::Required)),
        "optional" => Some(Some(ClientAuthMode::Optional)),
        "optional_no_ca" => Some(Some(ClientAuthMode::Unverified)),
        "off" => Some(None),
        _ => None,
    });
    let depth = annotations.rule("auth-tls-verify-depth", "a number", |text| text.parse().ok());
    let passes_certificate = annotations.flag("auth-tls-pass-certificate-to-upstream");
    let error_page = annotations.owned("auth-tls-error-page");
    if annotations.text("auth-tls-secret").is_none() && mode.flatten().is_some() {
        let why = "requires the auth-tls-secret annotation".to_owned();
        annotations.close("auth-tls-verify-client", why);
    }
    Some(ClientAuth {
        mode: mode.unwrap_or(Some(ClientAuthMode::Required))?,
        secret: secret(annotations, "auth-tls-secret")?,
        depth: depth.unwrap_or(1),
        passes_certificate: passes_certificate.unwrap_or(false),
        error_page,
    })
}
