//! Decides how one request is handled: the proxy answers it, or forwards it to a pod.

use std::sync::Arc;

use kinds::{
    Access, Affinity, Canary, ClientAuthMode, ExternalAuth, IngressSettings, Network, ToHttps,
};
use model::fnv1a;

use super::{
    Changes, Route, Routes, cors,
    hosts::Match,
    login::{self, Admission, PasswordCheck},
    paths::normal_path,
    request::{CertificateState, ClientRule, Request},
    rewrite::{Rewrite, rewrite},
};

/// The decision about a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// A pod answers.
    Forward(Forward),
    /// The proxy answers.
    Answer(Answer),
    /// The proxy answers an ACME server with only this text, whatever else the host serves.
    Proof(String),
    /// The proxy checks a password, which takes long, and then asks again.
    Check(PasswordCheck),
}

/// A request for a pod.
#[derive(Clone, Debug, PartialEq)]
pub struct Forward {
    /// The route, with the endpoints that may answer.
    pub route: Arc<Route>,
    /// The settings of the Ingress that the request matches, also when a canary answers.
    pub settings: Arc<IngressSettings>,
    /// The path and query for the pod, if they differ from the client's.
    pub target: Option<String>,
    /// The position of the endpoint to which a cookie binds the client.
    pub endpoint: Option<usize>,
    /// Headers for the client, in addition to those of the pod.
    pub headers: Vec<(&'static str, String)>,
    /// The changes by the filters of a Gateway's route.
    pub changes: Option<Arc<Changes>>,
    /// The host for the pod, if it differs from the client's.
    pub host: Option<String>,
    /// The rule by which the pod is told of the client's certificate.
    pub client: Option<Arc<ClientRule>>,
    /// The request that must be answered with a status of 2xx first.
    pub auth: Option<Box<AuthRequest>>,
}

impl Forward {
    /// An unchanged request to a route.
    pub fn to(route: Arc<Route>) -> Self {
        Self {
            settings: route.settings.clone(),
            route,
            target: None,
            endpoint: None,
            headers: Vec::new(),
            changes: None,
            host: None,
            client: None,
            auth: None,
        }
    }
}

/// The request to a service for authentication. It has the client's headers, and no body.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthRequest {
    /// The service, with the host and the target of the request.
    pub forward: Forward,
    /// The headers that replace the client's.
    pub headers: Vec<(String, String)>,
    /// The address to which the client is redirected after the status 401.
    pub sign_in: Option<String>,
}

/// An answer of the proxy itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The text for users.
    pub words: &'static str,
    /// The headers.
    pub headers: Vec<(&'static str, String)>,
    /// The route that the request matches; `None` if there is none.
    pub route: Option<Arc<Route>>,
}

impl Answer {
    fn new(status: u16, words: &'static str) -> Self {
        Self { status, words, headers: Vec::new(), route: None }
    }

    fn redirect(status: u16, location: String) -> Self {
        Self { headers: vec![("location", location)], ..Self::new(status, "redirected") }
    }

    fn too_long() -> Self {
        Self::new(414, "the address is too long")
    }

    fn closed() -> Self {
        Self::new(503, "a rule of this site cannot be enforced; its status says which")
    }
}

impl Routes {
    /// Decides how a request is handled. If an Ingress and a route of a Gateway both match, the one
    /// with the more exact host decides; if the hosts are equally exact, the route does. The
    /// dedicated address of a Gateway has no Ingresses.
    pub fn decide(&self, request: &Request<'_>) -> Decision {
        if let Some(proof) = self.proof(request.path) {
            return Decision::Proof(proof.clone());
        }
        let dedicated = self.gateways.dedicated.get(&request.destination);
        let is_for_ingresses = dedicated.is_none() && [80, 443].contains(&request.listener);
        let by_ingress = is_for_ingresses.then(|| self.find(request)).flatten();
        let by_route = dedicated.unwrap_or(&self.gateways.shared).find(request, &self.owners);
        let precision = by_ingress.as_ref().map(|found| found.precision);
        match by_route.filter(|found| Some(found.precision) >= precision) {
            Some(found) => found.decide(request),
            None => match by_ingress {
                Some(found) => self.decide_by_ingress(&found, request).unwrap_or_else(|answer| {
                    Decision::Answer(Answer { route: Some(found.route.clone()), ..answer })
                }),
                // Load balancers probe this path without a host.
                None if request.path == "/healthz" => Decision::Answer(Answer::new(200, "")),
                None => Decision::Answer(Answer::new(404, "nothing is served at this address")),
            },
        }
    }

    /// The route of an Ingress for a request, among those of namespaces that may serve its host.
    fn find(&self, request: &Request<'_>) -> Option<Match<'_>> {
        let may_serve = |route: &Route| self.owners.allows(&route.ingress.namespace, request.host);
        self.hosts.find(request.host, request.path, may_serve)
    }

    /// The text that an ACME server expects at a path (RFC 8555, 8.3).
    fn proof(&self, path: &str) -> Option<&String> {
        if self.answers.is_empty() {
            return None;
        }
        self.answers.get(path.strip_prefix("/.well-known/acme-challenge/")?)
    }

    /// Decides by an Ingress. A request that the Ingress refuses does not reach its canaries
    /// either.
    fn decide_by_ingress(
        &self,
        found: &Match<'_>,
        request: &Request<'_>,
    ) -> Result<Decision, Answer> {
        let settings = &found.route.settings;
        if !request.is_tls && self.is_for_https(settings, request) {
            let port = match request.https_port {
                443 => String::new(),
                port => format!(":{port}"),
            };
            let location = format!("https://{}{port}{}", request.host, request.target);
            return Err(Answer::redirect(308, location));
        }
        if found.is_host_closed() {
            return Err(Answer::closed());
        }
        check_client(&settings.access, found.client_rule(), request)?;
        let mut headers = match &settings.cors {
            Some(cors) => cors::of_ingress(cors, request),
            None => Vec::new(),
        };
        if settings.cors.is_some() && request.method == "OPTIONS" {
            return Err(Answer { headers, ..Answer::new(204, "") });
        }
        if let Some(login) = &settings.access.login {
            match found.route.users.admit((request.header)("authorization")) {
                Admission::Granted => {}
                Admission::Unknown(check) if !request.is_password_checked => {
                    return Ok(Decision::Check(check));
                }
                Admission::Unknown(_) | Admission::Denied => {
                    let headers = vec![login::challenge(login)];
                    return Err(Answer { headers, ..Answer::new(401, "a password is required") });
                }
            }
        }
        let target = target(found, request)?;
        let route = found.canaries().find(|route| is_for_canary(route, request));
        if let Some(canary) = route {
            check_canary(&canary.settings.access, &settings.access, request)?;
        }
        let route = route.unwrap_or(found.route).clone();
        let endpoint = settings.affinity.as_ref().and_then(|affinity| {
            let (place, cookie) = place(affinity, &route, request)?;
            headers.extend(cookie.map(|cookie| ("set-cookie", cookie)));
            Some(place)
        });
        let auth = settings.access.external.as_ref();
        let auth = auth.map(|auth| self.auth_request(auth, found.route, request)).transpose()?;
        Ok(Decision::Forward(Forward {
            route,
            settings: settings.clone(),
            target,
            endpoint,
            headers,
            changes: None,
            host: settings.upstream_host.as_ref().map(|host| expand(host, request)).transpose()?,
            client: found.client_rule().cloned(),
            auth: auth.map(Box::new),
        }))
    }

    /// The request that asks a service whether `request` may pass.
    fn auth_request(
        &self,
        auth: &ExternalAuth,
        route: &Route,
        request: &Request<'_>,
    ) -> Result<AuthRequest, Answer> {
        let target = expand(&auth.url.target, request)?;
        let forward = match &route.auth_service {
            Some(service) => {
                let port = auth.url.port.map(|port| format!(":{port}")).unwrap_or_default();
                let host = auth.url.host.as_ref().map(|host| format!("{host}{port}"));
                Forward { host, target: Some(target), ..Forward::to(service.clone()) }
            }
            None => self
                .own_auth_service(&target, request)
                .ok_or_else(|| Answer::new(500, "no open path of this host serves auth-url"))?,
        };
        let mut headers = vec![
            ("x-original-url".to_owned(), expand("$scheme://$http_host$request_uri", request)?),
            ("x-original-method".to_owned(), request.method.to_owned()),
            ("x-sent-from".to_owned(), "nginx-ingress-controller".to_owned()),
        ];
        for (name, value) in &auth.request_headers {
            headers.push((name.clone(), expand(value, request)?));
        }
        let sign_in = auth.sign_in.as_ref().map(|page| sign_in(page, &auth.redirect_parameter));
        let sign_in = sign_in.map(|page| expand(&page, request)).transpose()?;
        Ok(AuthRequest { forward, headers, sign_in })
    }

    /// The route for an `auth-url` on the host of the request. It is not resolved in DNS, because
    /// the client chooses that host.
    fn own_auth_service(&self, target: &str, request: &Request<'_>) -> Option<Forward> {
        let path = normal_path(target.split('?').next()?)?;
        let inner = Request {
            host: request.host,
            authority: request.authority,
            path: &path,
            target,
            method: "GET",
            client: request.client,
            is_tls: true,
            https_port: request.https_port,
            destination: request.destination,
            port: request.port,
            listener: request.listener,
            header: &|name| (request.header)(name),
            certificate: &|rule| (request.certificate)(rule),
            is_password_checked: true,
            random: request.random,
        };
        let found = self.find(&inner).filter(|f| f.route.settings.access.external.is_none())?;
        let Ok(Decision::Forward(forward)) = self.decide_by_ingress(&found, &inner) else {
            return None;
        };
        Some(Forward { target: forward.target.or_else(|| Some(target.to_owned())), ..forward })
    }

    fn is_for_https(&self, settings: &IngressSettings, request: &Request<'_>) -> bool {
        match settings.to_https {
            ToHttps::Never => false,
            ToHttps::WithCertificate => self.certificate(request.host).is_some(),
            // Another proxy may handle TLS before this one, and then sets this header.
            ToHttps::Always => (request.header)("x-forwarded-proto") != Some("https"),
        }
    }
}

fn expand(template: &str, request: &Request<'_>) -> Result<String, Answer> {
    request.expand(template, None).ok_or_else(Answer::too_long)
}

/// Checks the rules about the client itself: its address and its certificate.
fn check_client(
    access: &Access,
    rule: Option<&Arc<ClientRule>>,
    request: &Request<'_>,
) -> Result<(), Answer> {
    if access.is_closed {
        return Err(Answer::closed());
    }
    let is_in = |networks: &[Network]| networks.iter().any(|n| n.contains(request.client));
    if !access.allowed.is_empty() && !is_in(&access.allowed) || is_in(&access.denied) {
        return Err(Answer::new(403, "this address is not allowed"));
    }
    let Some(rule) = rule else { return Ok(()) };
    let words = match ((request.certificate)(rule), rule.settings.mode) {
        (CertificateState::NotRequested, _) => {
            return Err(Answer::new(421, "this host needs a connection of its own"));
        }
        (CertificateState::Absent, ClientAuthMode::Required) => "a client certificate is required",
        (CertificateState::Invalid, ClientAuthMode::Required | ClientAuthMode::Optional) => {
            "the client certificate is not valid"
        }
        _ => return Ok(()),
    };
    Err(match &rule.settings.error_page {
        Some(page) => Answer::redirect(302, expand(page, request)?),
        None => Answer::new(400, words),
    })
}

/// Checks the rules of a canary. Its logins have been checked if the main Ingress has the same.
fn check_canary(canary: &Access, main: &Access, request: &Request<'_>) -> Result<(), Answer> {
    check_client(canary, None, request)?;
    let is_checked = (canary.login.is_none() || canary.login == main.login)
        && (canary.external.is_none() || canary.external == main.external)
        && (canary.client.is_none() || canary.client == main.client);
    if is_checked {
        return Ok(());
    }
    Err(Answer::new(503, "the canary has a login that its main Ingress lacks"))
}

/// The path and query for the pod, if they differ from the client's; or a redirect.
fn target(found: &Match<'_>, request: &Request<'_>) -> Result<Option<String>, Answer> {
    let settings = &found.route.settings;
    if let Some((status, location)) = &settings.redirect {
        let location = request.expand(location, found.groups(request.path).as_ref());
        return Err(location.map_or_else(Answer::too_long, |to| Answer::redirect(*status, to)));
    }
    if let Some(root) = settings.app_root.as_ref().filter(|_| request.path == "/") {
        return Err(Answer::redirect(302, root.clone()));
    }
    let Some(template) = found.expression().and_then(|path| settings.rewrite_of(path)) else {
        return Ok(None);
    };
    match rewrite(template, found.groups(request.path).as_ref(), request) {
        Some(Rewrite::Target(target)) => Ok(Some(target)),
        Some(Rewrite::Redirect(location)) => Err(Answer::redirect(302, location)),
        None => Err(Answer::too_long()),
    }
}

/// The page for signing in, with a parameter for the address that the client wanted.
fn sign_in(page: &str, parameter: &str) -> String {
    let query = page.split_once('?').map(|(_, query)| query);
    let mut names = query.into_iter().flat_map(|query| query.split('&'));
    if names.any(|pair| pair.split('=').next() == Some(parameter)) {
        return page.to_owned();
    }
    let separator = if query.is_some() { '&' } else { '?' };
    format!("{page}{separator}{parameter}=$scheme://$http_host$escaped_request_uri")
}

/// Whether a canary answers. Headers decide before cookies, and cookies before the random number.
fn is_for_canary(route: &Route, request: &Request<'_>) -> bool {
    let Some(Canary { header, cookie: name, weight, total }) = &route.settings.canary else {
        return false;
    };
    if let Some((name, wanted)) = header
        && let Some(value) = (request.header)(&name.to_ascii_lowercase())
    {
        match (wanted, value) {
            (Some(wanted), value) if value == wanted => return true,
            (None, "always") => return true,
            (None, "never") => return false,
            _ => {}
        }
    }
    match name.as_ref().and_then(|name| cookie(request, name)) {
        Some("always") => true,
        Some("never") => false,
        _ => request.random % total < *weight,
    }
}

fn cookie<'a>(request: &Request<'a>, name: &str) -> Option<&'a str> {
    let cookies = (request.header)("cookie")?.split(';');
    let pairs = cookies.filter_map(|cookie| cookie.trim().split_once('='));
    pairs.into_iter().find_map(|(key, value)| (key == name).then_some(value))
}

/// The position of the endpoint that the client's cookie names. Without such a cookie, a random
/// endpoint is chosen, and the new cookie is returned too. The cookie depends only on the
/// endpoint's address, so that it is valid on every node.
fn place(
    affinity: &Affinity,
    route: &Route,
    request: &Request<'_>,
) -> Option<(usize, Option<String>)> {
    let mark = |at: &std::net::SocketAddr| format!("{:016x}", fnv1a(at.to_string().as_bytes()));
    let known = cookie(request, &affinity.cookie);
    let known = route.endpoints.iter().position(|at| Some(mark(at).as_str()) == known);
    if let Some(known) = known {
        return Some((known, None));
    }
    let place = (request.random as usize).checked_rem(route.endpoints.len())?;
    let mark = mark(&route.endpoints[place]);
    Some((place, Some(format!("{}={mark}; {}", affinity.cookie, affinity.attributes))))
}
