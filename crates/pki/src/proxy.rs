//! Selects the HTTP proxy for a host outside the cluster, from `HTTPS_PROXY`, `HTTP_PROXY` and
//! `NO_PROXY`, and builds and checks the messages that open a tunnel (RFC 9110, 9.3.6).

use std::{
    net::IpAddr,
    sync::{Arc, LazyLock},
};

use hyper::Uri;
use hyper_util::client::proxy::matcher::Matcher;

/// Maximum header size in bytes of a proxy's response to `CONNECT`; real ones have a few hundred.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Domains that are never reached through a proxy: this machine, and Services.
const INTERNAL_DOMAINS: [&str; 3] = ["localhost", "svc", "cluster.local"];

/// The proxy settings of a process. The default has no proxy.
#[derive(Clone, Debug, Default)]
pub struct ProxySettings {
    http: Option<Result<Proxy, ProxyError>>,
    https: Option<Result<Proxy, ProxyError>>,
    exceptions: Vec<String>,
}

/// An HTTP proxy. `Debug` never shows its password.
#[derive(Clone)]
pub struct Proxy {
    address: String,
    authorization: Option<String>,
}

/// The reason why a proxy cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProxyError {
    /// The variable with this name has an unsupported value, which may contain a password.
    #[error("{0} is not a valid HTTP proxy URL; use http://[user:password@]host:port")]
    Variable(&'static str),
    /// The proxy requires valid credentials.
    #[error("proxy {0} requires valid credentials; use http://user:password@host:port")]
    Login(String),
    /// The proxy did not open the tunnel.
    #[error(
        "proxy {address} responded with {status:?}; allow the host in the proxy, or add it to NO_PROXY"
    )]
    Refusal {
        /// The proxy's host and port.
        address: String,
        /// The first line of its response.
        status: String,
    },
}

impl ProxySettings {
    /// The settings in this process's environment.
    pub fn from_environment() -> Arc<Self> {
        static SETTINGS: LazyLock<Arc<ProxySettings>> =
            LazyLock::new(|| Arc::new(ProxySettings::from_variables(|n| std::env::var(n).ok())));
        SETTINGS.clone()
    }

    /// The settings in these variables. Upper-case names take precedence over lower-case ones.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let set = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
        let value = |name: &str| set(name).or_else(|| set(&name.to_ascii_lowercase()));
        let proxy = |name: &'static str| {
            value(name).map(|url| Proxy::parse(url.trim()).ok_or(ProxyError::Variable(name)))
        };
        let exceptions = value("NO_PROXY").unwrap_or_default().to_ascii_lowercase();
        let exceptions = exceptions.split([',', ' ']).filter(|entry| !entry.is_empty());
        Self {
            http: proxy("HTTP_PROXY"),
            https: proxy("HTTPS_PROXY"),
            exceptions: exceptions.map(str::to_owned).collect(),
        }
    }

    /// The proxy for a URL with this scheme, host and port; `None` for a direct connection.
    pub fn select(&self, scheme: &str, host: &str, port: u16) -> Result<Option<Proxy>, ProxyError> {
        let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
        let is_internal = host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
            || INTERNAL_DOMAINS.iter().any(|domain| is_in_domain(&host, domain));
        if is_internal || self.exceptions.iter().any(|entry| exempts(entry, &host, port)) {
            return Ok(None);
        }
        match scheme {
            "https" => self.https.clone().transpose(),
            "http" => self.http.clone().transpose(),
            _ => Ok(None),
        }
    }
}

/// Whether an entry of `NO_PROXY` covers a host.
fn exempts(entry: &str, host: &str, port: u16) -> bool {
    let address = host.parse::<IpAddr>().ok();
    if let Some((network, bits)) = entry.split_once('/') {
        let (Some(address), Ok(network), Ok(bits)) = (address, network.parse(), bits.parse())
        else {
            return false;
        };
        return is_in_network(address, network, bits);
    }
    let name = match entry.rsplit_once(':') {
        Some((name, only)) if entry.parse::<IpAddr>().is_err() && !entry.ends_with(']') => {
            if only.parse() != Ok(port) {
                return false;
            }
            name
        }
        _ => entry,
    };
    match address {
        _ if name == "*" => true,
        Some(address) => name.trim_matches(['[', ']']).parse() == Ok(address),
        None => is_in_domain(host, name.trim_start_matches('*').trim_matches('.')),
    }
}

fn is_in_domain(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn is_in_network(address: IpAddr, network: IpAddr, bits: u32) -> bool {
    let common = match (address, network) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    common >= bits
}

impl Proxy {
    /// Reads `http://[user:password@]host:port`.
    pub fn parse(url: &str) -> Option<Self> {
        // hyper-util adds a missing scheme and decodes the credentials.
        let matcher = Matcher::builder().all(url.to_owned()).build();
        let proxy = matcher.intercept(&Uri::from_static("http://any.invalid/"))?;
        let uri = Some(proxy.uri()).filter(|uri| uri.scheme_str() == Some("http"))?;
        let authorization = proxy.basic_auth().and_then(|value| value.to_str().ok());
        Some(Self {
            address: format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(80)),
            authorization: authorization.map(str::to_owned),
        })
    }

    /// The proxy's `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The value of `Proxy-Authorization`.
    pub fn authorization(&self) -> Option<&str> {
        self.authorization.as_deref()
    }

    /// The `Proxy-Authorization` header with its line break; empty without credentials.
    pub fn authorization_line(&self) -> String {
        let line = self.authorization().map(|value| format!("Proxy-Authorization: {value}\r\n"));
        line.unwrap_or_default()
    }

    /// The request for a tunnel to `target` (`host:port`).
    pub fn tunnel_request(&self, target: &str) -> String {
        format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", self.authorization_line())
    }

    /// Whether the bytes that the proxy has sent so far open the tunnel; false while more are
    /// needed. The caller reads byte by byte, since what follows belongs to the tunnel.
    pub fn is_tunnel_open(&self, response: &[u8]) -> Result<bool, ProxyError> {
        let is_complete = response.ends_with(b"\r\n\r\n");
        if !is_complete && response.len() < HEAD_BYTES_MAX {
            return Ok(false);
        }
        let text = String::from_utf8_lossy(response);
        let status: String = text.lines().next().unwrap_or_default().chars().take(100).collect();
        match status.split(' ').nth(1).and_then(|code| code.parse::<u16>().ok()) {
            Some(200..300) if is_complete => Ok(true),
            Some(407) => Err(ProxyError::Login(self.address.clone())),
            _ => Err(ProxyError::Refusal { address: self.address.clone(), status }),
        }
    }
}

impl std::fmt::Debug for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(variables: &[(&str, &str)]) -> ProxySettings {
        ProxySettings::from_variables(|name| {
            variables.iter().find(|pair| pair.0 == name).map(|pair| pair.1.to_owned())
        })
    }

    #[test]
    fn each_scheme_has_its_own_variable() {
        let settings = settings(&[("https_proxy", "a:1"), ("HTTP_PROXY", "http://b/")]);
        let address = |scheme| settings.select(scheme, "git.test", 1).unwrap().map(|p| p.address);
        assert_eq!(address("https").as_deref(), Some("a:1"));
        assert_eq!(address("http").as_deref(), Some("b:80"));
        assert_eq!(address("ssh"), None);
    }

    #[test]
    fn loopback_cluster_services_and_no_proxy_hosts_bypass_the_proxy() {
        let exceptions =
            "Corp.test, *.lan.test,one.test:8443,10.0.0.0/8,fd00::/8,192.0.2.1,2001:db8::1";
        let some = settings(&[("HTTPS_PROXY", "p:1"), ("NO_PROXY", exceptions)]);
        let is_direct = |host, port| some.select("https", host, port).unwrap().is_none();
        for host in ["localhost", "127.0.0.2", "[::1]", "a.b.svc", "a.b.svc.cluster.local."] {
            assert!(is_direct(host, 443), "{host}");
        }
        for host in [
            "corp.test",
            "a.CORP.test",
            "a.lan.test",
            "10.1.2.3",
            "[fd00::1]",
            "192.0.2.1",
            "[2001:db8::1]",
        ] {
            assert!(is_direct(host, 443), "{host}");
        }
        for host in ["notcorp.test", "corp.test.example", "one.test", "11.0.0.1", "192.0.2.10"] {
            assert!(!is_direct(host, 443), "{host}");
        }
        assert!(is_direct("one.test", 8443));
        let all = settings(&[("HTTPS_PROXY", "p:1"), ("no_proxy", "*")]);
        assert!(all.select("https", "git.test", 443).unwrap().is_none());
    }

    /// Must not happen: a connection bypasses a proxy whose address is not understood.
    #[test]
    fn an_unsupported_proxy_is_an_error_that_hides_the_password() {
        for url in ["socks5://ann:secret@p:1", "https://ann:secret@p", "http://ann:secret@p q"] {
            let error = settings(&[("HTTPS_PROXY", url)]).select("https", "git.test", 443);
            let text = error.unwrap_err().to_string();
            assert!(text.starts_with("HTTPS_PROXY is not") && !text.contains("secret"), "{text}");
        }
    }
}
