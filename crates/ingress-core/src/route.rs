//! The entries of the routing table: routes and certificates.

use std::{fmt, net::SocketAddr, sync::Arc};

use kinds::{BackendProtocol, IngressSettings, TlsSecret, canary::Version};
use model::Key;

use crate::{
    backends::{Destination, ExternalHost},
    login::Users,
    request::ClientRule,
    versions::Versions,
};

/// The route for one path of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The Ingress, HTTPRoute or GRPCRoute that defines the route.
    pub ingress: Key,
    /// The Service.
    pub service: String,
    /// The protocol of the endpoints.
    pub protocol: BackendProtocol,
    /// The usable endpoints: the ready ones or, if none is ready, those that still serve while they
    /// terminate. Sorted by address.
    pub endpoints: Vec<SocketAddr>,
    /// The settings for the requests.
    pub settings: Arc<IngressSettings>,
    /// The users that may log in, if the settings ask for a login.
    pub users: Arc<Users>,
    /// The external server that is used instead of endpoints.
    pub external: Option<ExternalHost>,
    /// The certificates that clients must show.
    pub client: Option<Arc<ClientRule>>,
    /// The service of `auth-url`, unless it is on the host of the request.
    pub auth_service: Option<Arc<Route>>,
    /// During a release: the routes to the two versions of the Service.
    pub versions: Option<Arc<Versions>>,
    /// In one of those routes: the counter for its requests, and its version.
    pub version: Option<(Arc<str>, Version)>,
}

impl Route {
    /// A route without users, client certificate rules or an authentication service.
    pub(crate) fn new(
        ingress: &Key,
        service: &str,
        settings: &Arc<IngressSettings>,
        to: Destination,
    ) -> Self {
        let route = Self {
            ingress: ingress.clone(),
            service: service.to_owned(),
            protocol: settings.protocol.unwrap_or(to.protocol),
            endpoints: to.endpoints,
            settings: settings.clone(),
            users: Arc::default(),
            external: to.external,
            client: None,
            auth_service: None,
            versions: None,
            version: None,
        };
        Self {
            versions: to.canary.and_then(|canary| Versions::of(&route, canary)).map(Arc::new),
            ..route
        }
    }
}

/// The certificate of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certificate {
    /// The certificate of the proxy itself, for an Ingress that wants TLS but names no Secret.
    Default,
    /// The certificate of a Secret.
    Own(Arc<TlsSecret>),
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} {:?}", self.ingress.namespace, self.service, self.protocol)?;
        self.endpoints.iter().try_for_each(|endpoint| write!(f, " {endpoint}"))
    }
}
