//! The proxy settings from the annotations of an Ingress, using the ingress-nginx names
//! (kubernetes.github.io/ingress-nginx/user-guide/nginx-configuration/annotations).

use k8s_openapi::api::networking::v1::Ingress;

use super::{
    access,
    access::Access,
    annotations::{Annotations, PREFIX, is_for_proxy},
    paths::invalid_paths,
};
use crate::registry::inert::TEXT;

/// Annotations that the proxy always satisfies: it buffers and caches nothing, and WebSockets need
/// no setting.
const MET_ALWAYS: [&str; 18] = [
    "auth-cache-duration",
    "auth-cache-key",
    "auth-keepalive",
    "auth-keepalive-requests",
    "auth-keepalive-share-vars",
    "auth-keepalive-timeout",
    "client-body-buffer-size",
    "enable-access-log",
    "enable-global-auth",
    "proxy-buffer-size",
    "proxy-buffering",
    "proxy-buffers-number",
    "proxy-busy-buffers-size",
    "proxy-http-version",
    "proxy-max-temp-file-size",
    "proxy-request-buffering",
    "service-upstream",
    "websocket-services",
];

/// The protocol between the proxy and a backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BackendProtocol {
    /// HTTP/1.1
    #[default]
    Http,
    /// HTTP/1.1 over TLS, without a check of the backend's certificate.
    Https,
    /// HTTP/2 without TLS, as gRPC uses it.
    Http2,
    /// HTTP/2 over TLS.
    Http2Tls,
}

impl BackendProtocol {
    /// The protocol that the `appProtocol` of a port names
    /// (kubernetes.io/docs/concepts/services-networking/service/#application-protocol).
    pub fn of_port(app_protocol: &str) -> Option<Self> {
        Some(match app_protocol.to_ascii_lowercase().as_str() {
            "http" | "kubernetes.io/ws" => Self::Http,
            "https" | "kubernetes.io/wss" => Self::Https,
            "kubernetes.io/h2c" | "h2c" | "grpc" => Self::Http2,
            _ => return None,
        })
    }

    /// Whether the protocol uses TLS.
    pub fn is_tls(self) -> bool {
        matches!(self, Self::Https | Self::Http2Tls)
    }

    /// Whether the protocol is HTTP/2.
    pub fn is_http2(self) -> bool {
        matches!(self, Self::Http2 | Self::Http2Tls)
    }
}

/// The settings for the requests of one Ingress. The defaults are those of ingress-nginx, except
/// that bodies may have any size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngressSettings {
    /// The protocol of the backends; `None` uses that of the Service's port.
    pub protocol: Option<BackendProtocol>,
    /// Seconds that a connection to a backend may take.
    pub connect_seconds: u64,
    /// Seconds that a backend may pause while it responds.
    pub read_seconds: u64,
    /// Seconds that a backend may pause while it reads a request.
    pub send_seconds: u64,
    /// Maximum size of a request body, in bytes.
    pub body_bytes_max: Option<u64>,
    /// Whether paths are regular expressions, even those that are not rewritten.
    pub is_regex: bool,
    /// The path that is sent to the backend; `$1` is the first group of the rule's expression.
    pub rewrite: Option<String>,
    /// When a request without TLS is sent to HTTPS.
    pub to_https: ToHttps,
    /// The path to which requests for `/` are redirected.
    pub app_root: Option<String>,
    /// The status and the address of a redirect for all requests.
    pub redirect: Option<(u16, String)>,
    /// Who may send requests.
    pub access: Access,
    /// The `Host` header for the backends, if it differs from the client's.
    pub upstream_host: Option<String>,
    /// The cross-origin (CORS) settings.
    pub cors: Option<Cors>,
    /// The share of requests that this Ingress takes from the Ingress with the same paths.
    pub canary: Option<Canary>,
    /// The cookie that keeps a client with the same pod.
    pub affinity: Option<Affinity>,
}

/// The condition for a redirect of requests without TLS to HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToHttps {
    /// No redirect.
    Never,
    /// When the host has a certificate.
    WithCertificate,
    /// Always: a proxy in front of this one terminates TLS.
    Always,
}

/// The cross-origin (CORS) settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cors {
    /// The allowed origins; `*` matches all, and `https://*.example.com` matches one label.
    pub origins: Vec<String>,
    /// `Access-Control-Allow-Methods`
    pub methods: String,
    /// `Access-Control-Allow-Headers`
    pub headers: String,
    /// `Access-Control-Expose-Headers`
    pub exposed: Option<String>,
    /// Whether requests may carry cookies.
    pub credentials: bool,
    /// `Access-Control-Max-Age`
    pub max_age_seconds: u64,
}

/// The requests that a canary Ingress takes from the Ingress with the same paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Canary {
    /// Requests with this header: those with the given value; without a value, all with `always`
    /// and none with `never`.
    pub header: Option<(String, Option<String>)>,
    /// Requests whose cookie of this name is `always`, and none with `never`.
    pub cookie: Option<String>,
    /// The share of the other requests, as a part of `total`.
    pub weight: u32,
    /// The number that `weight` is a part of.
    pub total: u32,
}

/// The cookie that keeps a client with the same pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Affinity {
    /// The name of the cookie.
    pub cookie: String,
    /// The attributes after the value: `Path=/; HttpOnly`.
    pub attributes: String,
}

impl Default for IngressSettings {
    fn default() -> Self {
        Self {
            protocol: None,
            connect_seconds: 5,
            read_seconds: 60,
            send_seconds: 60,
            body_bytes_max: None,
            is_regex: false,
            rewrite: None,
            to_https: ToHttps::WithCertificate,
            app_root: None,
            redirect: None,
            access: Access::default(),
            upstream_host: None,
            cors: None,
            canary: None,
            affinity: None,
        }
    }
}

/// A rule of an Ingress that cannot be enforced, so that its requests are denied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessFault {
    /// The annotation or the path with the rule.
    pub field: String,
    /// The problem, its consequence and the remedy.
    pub message: String,
}

impl IngressSettings {
    /// Reads the annotations of an Ingress. An invalid value is ignored, unless it may restrict
    /// access.
    pub fn of(ingress: &Ingress) -> Self {
        Annotations::of(ingress).settings()
    }

    /// The rules that cause requests to an Ingress to be denied.
    pub fn faults(ingress: &Ingress) -> Vec<AccessFault> {
        let mut annotations = Annotations::of(ingress);
        let settings = annotations.settings();
        let of_annotations = annotations.unenforced.into_iter().map(|(name, why)| AccessFault {
            field: format!("metadata.annotations[{name}]"),
            message: access::denial(&why),
        });
        let paths = invalid_paths(ingress, |path| settings.is_expression(path));
        let of_paths = paths.into_iter().map(|(field, why)| AccessFault {
            field,
            message: format!("{why}, so requests that it might match are denied; fix the path"),
        });
        of_annotations.chain(of_paths).collect()
    }

    /// The target to which a path of the Ingress is rewritten. As in ingress-nginx, a target that
    /// equals the path rewrites nothing.
    pub fn rewrite_of(&self, path: &str) -> Option<&str> {
        self.rewrite.as_deref().filter(|target| *target != path)
    }

    /// Whether a path of the Ingress is a regular expression.
    pub fn is_expression(&self, path: &str) -> bool {
        self.is_regex || self.rewrite_of(path).is_some()
    }

    /// The annotations for a proxy that have no effect here and deny nothing, each with the reason.
    pub(crate) fn warnings(ingress: &Ingress) -> Vec<(String, String)> {
        let mut annotations = Annotations::of(ingress);
        annotations.settings();
        let is_harmless =
            |name: &&str| annotations.unenforced.iter().all(|(other, _)| other != name);
        let unused = annotations.unused().map(|(name, _)| name).filter(is_harmless);
        let unused: Vec<_> = unused.map(|name| (name.to_owned(), TEXT.to_owned())).collect();
        [annotations.invalid, unused].concat()
    }
}

impl<'a> Annotations<'a> {
    /// The annotations for any proxy that have not been read.
    fn unused(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.unread().filter(|(name, _)| {
            is_for_proxy(name)
                && !name.strip_prefix(PREFIX).is_some_and(|own| MET_ALWAYS.contains(&own))
        })
    }

    fn settings(&mut self) -> IngressSettings {
        let usual = IngressSettings::default();
        let mut settings = IngressSettings {
            protocol: self.read("backend-protocol", "HTTP, HTTPS, GRPC or GRPCS", protocol),
            connect_seconds: self.seconds("proxy-connect-timeout", usual.connect_seconds),
            read_seconds: self.seconds("proxy-read-timeout", usual.read_seconds),
            send_seconds: self.seconds("proxy-send-timeout", usual.send_seconds),
            body_bytes_max: self
                .read("proxy-body-size", "a size such as 8m", bytes)
                .filter(|bytes| *bytes > 0),
            is_regex: self.flag("use-regex").unwrap_or(false),
            rewrite: self.owned("rewrite-target"),
            to_https: self.https(),
            app_root: self
                .read("app-root", "a path", |text| text.starts_with('/').then(|| text.to_owned())),
            redirect: self.redirect(),
            access: access::read(self),
            upstream_host: self.owned("upstream-vhost"),
            cors: self.cors(),
            canary: self.canary(),
            affinity: self.affinity(),
        };
        let wanted = "off (backend certificates are never verified)";
        self.read("proxy-ssl-verify", wanted, |text| (text == "off").then_some(()));
        let rules = self.unused().filter(|(name, value)| access::may_restrict(name, value));
        let why = "may restrict access and is not implemented";
        let rules: Vec<_> = rules.map(|(name, _)| (name.to_owned(), why.to_owned())).collect();
        self.unenforced.extend(rules);
        settings.access.is_closed = !self.unenforced.is_empty();
        settings.access.closes_host =
            self.unenforced.iter().any(|(name, _)| access::is_for_host(name));
        settings
    }

    fn https(&mut self) -> ToHttps {
        let usual = self.flag("ssl-redirect").unwrap_or(true);
        match (self.flag("force-ssl-redirect").unwrap_or(false), usual) {
            (true, _) => ToHttps::Always,
            (false, true) => ToHttps::WithCertificate,
            (false, false) => ToHttps::Never,
        }
    }

    fn redirect(&mut self) -> Option<(u16, String)> {
        let status = |text: &str| text.parse().ok().filter(|code| (300..400).contains(code));
        let wanted = "a status code from 300 to 399";
        let permanent = self.read("permanent-redirect-code", wanted, status).unwrap_or(301);
        let temporal = self.read("temporal-redirect-code", wanted, status).unwrap_or(302);
        let (for_now, for_good) =
            (self.owned("temporal-redirect"), self.owned("permanent-redirect"));
        for_now.map(|to| (temporal, to)).or(for_good.map(|to| (permanent, to)))
    }

    fn cors(&mut self) -> Option<Cors> {
        let is_on = self.flag("enable-cors").unwrap_or(false);
        let list = |text: &str| text.split(',').map(|one| one.trim().to_owned()).collect();
        let cors = Cors {
            origins: self.text("cors-allow-origin").map_or_else(|| vec!["*".to_owned()], list),
            methods: self
                .owned("cors-allow-methods")
                .unwrap_or_else(|| "GET, PUT, POST, DELETE, PATCH, OPTIONS".to_owned()),
            headers: self.owned("cors-allow-headers").unwrap_or_else(|| {
                "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,\
                 Content-Type,Range,Authorization"
                    .to_owned()
            }),
            exposed: self.owned("cors-expose-headers"),
            credentials: self.flag("cors-allow-credentials").unwrap_or(true),
            max_age_seconds: self.number("cors-max-age").unwrap_or(1_728_000),
        };
        is_on.then_some(cors)
    }

    fn canary(&mut self) -> Option<Canary> {
        let is_on = self.flag("canary").unwrap_or(false);
        let value = self.owned("canary-by-header-value");
        let header = self.owned("canary-by-header").map(|name| (name, value));
        let count = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        let canary = Canary {
            header,
            cookie: self.owned("canary-by-cookie"),
            weight: self.number("canary-weight").map_or(0, count),
            total: self.number("canary-weight-total").map_or(100, count).max(1),
        };
        is_on.then_some(canary)
    }

    fn affinity(&mut self) -> Option<Affinity> {
        let kind = self
            .read("affinity", "cookie", |text| text.eq_ignore_ascii_case("cookie").then_some(()));
        let cookie =
            self.owned("session-cookie-name").unwrap_or_else(|| "INGRESSCOOKIE".to_owned());
        let path = self.text("session-cookie-path").unwrap_or("/");
        let mut attributes = format!("Path={path}; HttpOnly");
        let expires = self.number("session-cookie-expires");
        if let Some(seconds) = self.number("session-cookie-max-age").or(expires) {
            attributes += &format!("; Max-Age={seconds}");
        }
        if let Some(domain) = self.text("session-cookie-domain") {
            attributes += &format!("; Domain={domain}");
        }
        if self.flag("session-cookie-secure").unwrap_or(false) {
            attributes += "; Secure";
        }
        if let Some(same_site) = self.text("session-cookie-samesite") {
            attributes += &format!("; SameSite={same_site}");
        }
        kind.map(|()| Affinity { cookie, attributes })
    }
}

fn protocol(name: &str) -> Option<BackendProtocol> {
    Some(match name.to_ascii_uppercase().as_str() {
        "HTTP" | "AUTO_HTTP" => BackendProtocol::Http,
        "HTTPS" => BackendProtocol::Https,
        "GRPC" => BackendProtocol::Http2,
        "GRPCS" => BackendProtocol::Http2Tls,
        _ => return None,
    })
}

/// A size in nginx's notation: `8m` is 8 MiB.
fn bytes(text: &str) -> Option<u64> {
    let (digits, unit) = match text.to_ascii_lowercase().as_bytes() {
        [.., b'k'] => (&text[..text.len() - 1], 1 << 10),
        [.., b'm'] => (&text[..text.len() - 1], 1 << 20),
        [.., b'g'] => (&text[..text.len() - 1], 1 << 30),
        _ => (text, 1),
    };
    digits.parse::<u64>().ok()?.checked_mul(unit)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use expect_test::{Expect, expect};
    use serde_json::json;

    use super::*;

    fn ingress(annotations: &[(&str, &str)]) -> Ingress {
        let values: BTreeMap<_, _> = annotations.iter().copied().collect();
        let meta = json!({ "name": "web", "namespace": "shop", "annotations": values });
        serde_json::from_value(json!({ "metadata": meta })).unwrap()
    }

    fn ours(annotations: &[(&str, &str)]) -> Ingress {
        let named: Vec<(String, &str)> =
            annotations.iter().map(|(n, v)| (format!("{PREFIX}{n}"), *v)).collect();
        ingress(&named.iter().map(|(n, v)| (n.as_str(), *v)).collect::<Vec<_>>())
    }

    fn warnings(ingress: &Ingress, expect: Expect) {
        let found = IngressSettings::warnings(ingress);
        let lines: String = found.iter().map(|(name, why)| format!("{name} {why}\n")).collect();
        expect.assert_eq(&lines);
    }

    #[test]
    fn annotations_are_read_as_ingress_nginx_reads_them() {
        assert_eq!(IngressSettings::of(&ours(&[])), IngressSettings::default());
        let settings = IngressSettings::of(&ours(&[
            ("rewrite-target", "/$2"),
            ("proxy-body-size", "8m"),
            ("proxy-read-timeout", "3600"),
            ("backend-protocol", "grpc"),
            ("force-ssl-redirect", "true"),
            ("permanent-redirect", "https://example.com"),
            ("whitelist-source-range", "10.0.0.0/8, fd00::/8,192.0.2.1"),
        ]));
        assert_eq!((settings.is_expression("/a"), settings.rewrite_of("/a")), (true, Some("/$2")));
        assert_eq!((settings.body_bytes_max, settings.read_seconds), (Some(8 << 20), 3600));
        assert_eq!(settings.protocol, Some(BackendProtocol::Http2));
        assert_eq!(settings.to_https, ToHttps::Always);
        assert_eq!(settings.redirect, Some((301, "https://example.com".to_owned())));
        let allowed =
            |ip: &str| settings.access.allowed.iter().any(|n| n.contains(ip.parse().unwrap()));
        assert!(allowed("10.1.2.3") && allowed("::ffff:10.1.2.3") && allowed("fd12::1"));
        assert!(allowed("192.0.2.1") && !allowed("192.0.2.2") && !allowed("11.0.0.0"));
    }

    #[test]
    fn allowlist_with_unknown_prefix_fails_closed_and_an_empty_one_warns() {
        for prefix in ["nginx.ingres.kubernetes.io/", "internal.example/", ""] {
            let name = format!("{prefix}whitelist-source-range");
            assert!(IngressSettings::of(&ingress(&[(&name, "10.0.0.0/8")])).access.is_closed);
        }
        warnings(
            &ours(&[("allowlist-source-range", "")]),
            expect![[r#"
                nginx.ingress.kubernetes.io/allowlist-source-range is empty and does not restrict access
            "#]],
        );
    }

    #[test]
    fn unsupported_annotations_cause_warnings() {
        let met =
            ours(&[("proxy-buffering", "off"), ("ssl-redirect", "false"), ("canary", "true")]);
        warnings(&met, expect![""]);
        let not_met = ingress(&[
            ("nginx.org/proxy-buffering", "true"),
            ("nginx.ingress.kubernetes.io/limit-rps", "5"),
            ("nginx.ingress.kubernetes.io/proxy-read-timeout", "soon"),
            ("traefik.ingress.kubernetes.io/router.tls", "true"),
            ("example.com/owner", "me"),
        ]);
        warnings(
            &not_met,
            expect![[r#"
                nginx.ingress.kubernetes.io/proxy-read-timeout "soon" is not a number of seconds and is ignored
                nginx.ingress.kubernetes.io/limit-rps accepted but not implemented yet
                nginx.org/proxy-buffering accepted but not implemented yet
                traefik.ingress.kubernetes.io/router.tls accepted but not implemented yet
            "#]],
        );
    }

    /// A site with an access rule must never be open to all clients.
    #[test]
    fn unenforceable_access_annotation_fails_closed() {
        let closed = [
            ("whitelist-source-range", "10.0.0.0/8,192.168.0.0/16,"),
            ("allowlist-source-range", "10.0.0.0/33"),
            ("denylist-source-range", "everybody"),
            ("auth-type", "digest"),
            ("auth-type", "basic"),
            ("auth-url", "login.example/check"),
            ("auth-url", "http://$http_x_server/check"),
            ("auth-snippet", "if ($uri = /) { return 403; }"),
            ("auth-tls-verify-client", "on"),
            ("auth-tls-secret", "bank/ca"),
            ("auth-tls-match-cn", "CN=ann"),
            ("configuration-snippet", "deny all;"),
            ("server-snippet", "deny all;"),
            ("enable-modsecurity", "true"),
        ];
        let of_others = [
            ("traefik.ingress.kubernetes.io/router.middlewares", "shop-login@kubernetescrd"),
            ("traefik.ingress.kubernetes.io/router.entrypoints", "web,internal"),
            ("traefik.ingress.kubernetes.io/router.tls.options", "shop-mtls@kubernetescrd"),
            ("ingress.kubernetes.io/whitelist-source-range", "10.0.0.0/8"),
            ("nginx.org/basic-auth-secret", "users"),
            ("nginx.com/jwt-key", "key"),
            ("haproxy.org/allow-list", "10.0.0.0/8"),
            ("haproxy-ingress.github.io/oauth", "oauth2_proxy"),
            ("konghq.com/plugins", "key-auth"),
            ("alb.ingress.kubernetes.io/scheme", "internal"),
        ];
        let closed = closed.map(|(name, value)| (format!("{PREFIX}{name}"), value));
        for (name, value) in closed.iter().map(|(n, v)| (n.as_str(), *v)).chain(of_others) {
            let site = ingress(&[(name, value)]);
            assert!(IngressSettings::of(&site).access.is_closed, "{name}");
            assert_eq!(IngressSettings::faults(&site).len(), 1, "{name}");
            assert_eq!(IngressSettings::warnings(&site), [], "{name}");
            let list = format!("example.com/other, {name}");
            let ignored = ingress(&[(name, value), ("mainstay.io/ignore-annotations", &list)]);
            assert_eq!(IngressSettings::of(&ignored), IngressSettings::default(), "{name}");
        }
        let fault = IngressSettings::faults(&ingress(&of_others[..1])).remove(0);
        expect!["metadata.annotations[traefik.ingress.kubernetes.io/router.middlewares]: may restrict access and is not implemented, so all requests are denied; fix or remove it, or list it in the mainstay.io/ignore-annotations annotation to serve requests without it"].assert_eq(&format!("{}: {}", fault.field, fault.message));
    }

    #[test]
    fn annotations_that_restrict_nothing_leave_the_ingress_open() {
        for annotation in [
            ("traefik.ingress.kubernetes.io/router.entrypoints", "web, websecure"),
            ("nginx.ingress.kubernetes.io/enable-modsecurity", "false"),
            ("nginx.ingress.kubernetes.io/auth-secret", "users"),
            ("nginx.ingress.kubernetes.io/auth-cache-key", "$remote_user"),
            ("nginx.ingress.kubernetes.io/auth-tls-verify-client", "off"),
            ("haproxy.org/cors-allow-origin", "*"),
            ("alb.ingress.kubernetes.io/scheme", "internet-facing"),
            ("example.com/author", "ann"),
        ] {
            assert!(
                !IngressSettings::of(&ingress(&[annotation])).access.is_closed,
                "{annotation:?}"
            );
        }
    }

    #[test]
    fn basic_auth_secret_must_be_in_the_ingress_namespace() {
        let secret = |name: &str| {
            let settings =
                IngressSettings::of(&ours(&[("auth-type", "basic"), ("auth-secret", name)]));
            settings.access.login.map(|login| login.secret.name.to_string())
        };
        assert_eq!([secret("users").unwrap(), secret("shop/users").unwrap()], ["users"; 2]);
        assert_eq!(secret("bank/users"), None);
    }
}
