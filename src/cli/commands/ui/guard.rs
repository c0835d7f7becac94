//! Access control for the address of `mainstay ui`: pure.
//!
//! Every process on the host can connect to the address, and every page in the browser can send
//! requests to it. It grants the permissions of one user.

use hyper::{HeaderMap, Uri, header};

/// The guard of one address.
#[derive(Debug)]
pub(super) struct Guard {
    /// The hostname, `x.localhost`. A browser sends cookies to all ports of a host, including those
    /// of other users, so this name is unique to this process.
    pub(super) name: String,
    pub(super) port: u16,
    /// The secret of the address, which becomes a cookie.
    pub(super) key: String,
}

/// What happens with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Forward it to a server.
    Forward,
    /// Its URL contains the secret: the browser gets the cookie and the page.
    Enter,
    /// Deny it, with this reason.
    Refuse(&'static str),
}

impl Guard {
    /// The address for the browser.
    pub(super) fn address(&self) -> String {
        format!("http://{}:{}/?key={}", self.name, self.port, self.key)
    }

    /// The cookie that stands for the secret.
    pub(super) fn cookie(&self) -> String {
        format!("{}={}; HttpOnly; SameSite=Strict; Path=/", self.cookie_name(), self.key)
    }

    fn cookie_name(&self) -> String {
        format!("mainstay-{}", self.port)
    }

    /// Decides on a request.
    pub(super) fn validate(&self, uri: &Uri, headers: &HeaderMap) -> Verdict {
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        // Another name that resolves to this host would let that name's page read these responses
        // (DNS rebinding).
        let hosts = [&self.name, "127.0.0.1", "localhost"];
        if !hosts.iter().any(|name| host == Some(&*format!("{name}:{}", self.port))) {
            return Verdict::Refuse("unexpected host; use the URL that `mainstay ui` printed");
        }
        let query = uri.query().unwrap_or_default().split('&');
        let mut keys = query.filter_map(|pair| pair.strip_prefix("key="));
        if uri.path() == "/" && keys.any(|key| self.is_key(key)) {
            return Verdict::Enter;
        }
        if crate::apiserver::is_foreign(headers, host) {
            return Verdict::Refuse("cross-site requests are not allowed");
        }
        match self.has_cookie(headers) {
            true => Verdict::Forward,
            false => Verdict::Refuse("open the URL that `mainstay ui` printed, including its key"),
        }
    }

    fn has_cookie(&self, headers: &HeaderMap) -> bool {
        let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
        let cookies = lines.flat_map(|line| line.split(';')).filter_map(|one| one.split_once('='));
        let mut ours = cookies.filter(|(name, _)| name.trim() == self.cookie_name());
        ours.any(|(_, key)| self.is_key(key.trim()))
    }

    fn is_key(&self, text: &str) -> bool {
        crate::apiserver::is_same(text.as_bytes(), self.key.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: (&str, &str) = ("host", "ab12.localhost:8001");
    const COOKIE: (&str, &str) = ("cookie", "theme=dark; mainstay-8001=s3cret");

    fn validate(uri: &str, sent: &[(&'static str, &'static str)]) -> Verdict {
        let name = "ab12.localhost".to_owned();
        let guard = Guard { name, port: 8001, key: "s3cret".to_owned() };
        let mut headers = HeaderMap::new();
        for (name, value) in sent {
            headers.append(*name, value.parse().unwrap());
        }
        guard.validate(&uri.parse().unwrap(), &headers)
    }

    fn is_refused(uri: &str, sent: &[(&'static str, &'static str)]) -> bool {
        matches!(validate(uri, sent), Verdict::Refuse(_))
    }

    #[test]
    fn request_with_the_key_or_session_cookie_is_allowed() {
        assert_eq!(validate("/?key=s3cret", &[HOST]), Verdict::Enter);
        assert_eq!(validate("/ui/", &[HOST, COOKIE]), Verdict::Forward);
        assert_eq!(validate("/ui/", &[("host", "127.0.0.1:8001"), COOKIE]), Verdict::Forward);
        let page = [HOST, COOKIE, ("sec-fetch-site", "same-origin")];
        assert_eq!(validate("/mainstay/v1/status", &page), Verdict::Forward);
    }

    #[test]
    fn request_without_a_valid_key_or_cookie_is_rejected() {
        assert!(is_refused("/ui/", &[HOST]));
        assert!(is_refused("/?key=wrong", &[HOST]) && is_refused("/?key=", &[HOST]));
        assert!(is_refused("/mainstay/v1/status?key=s3cret", &[HOST]), "only to enter");
        assert!(is_refused("/ui/", &[HOST, ("cookie", "mainstay-8002=s3cret")]));
        assert!(is_refused("/ui/", &[HOST, ("cookie", "mainstay-8001=s3cre")]));
    }

    #[test]
    fn cross_site_and_dns_rebinding_requests_are_rejected() {
        assert!(is_refused("/ui/", &[("host", "evil.example:8001"), COOKIE]), "DNS rebinding");
        assert!(is_refused("/?key=s3cret", &[("host", "127.0.0.1:8002")]), "another port");
        assert!(is_refused("/ui/", &[COOKIE]), "no host");
        // A page on another port of the same host is of the same site: the cookie comes with it.
        for site in ["same-site", "cross-site"] {
            assert!(is_refused("/ui/", &[HOST, COOKIE, ("sec-fetch-site", site)]), "{site}");
        }
        assert!(is_refused("/ui/", &[HOST, COOKIE, ("origin", "http://127.0.0.1:9000")]));
    }
}
