//! Resolves listeners, the routes attached to them, and the objects that routes may reference.
//!
//! Input: Gateway API objects, with their Namespaces, Secrets and Services. Output: one result,
//! shared by the controller that writes a Gateway's status and the proxy that serves its requests.
//! (gateway-api.sigs.k8s.io/reference/spec)

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    Resource,
    api::core::v1::{Namespace, Secret, Service},
};
use model::{Key, Object, Objects, Selector};

use super::{
    GATEWAY_GROUP, Gateway, GatewayClass, Listener, ParentReference, Reference, ReferenceGrant,
    Route,
};
use crate::{HostOwners, TlsSecret, tls_secret};

/// The controller name of GatewayClasses that the built-in proxy serves.
pub const GATEWAY_CONTROLLER: &str = "mainstay.io/gateway";

/// The kinds of routes that a listener accepts.
pub const ROUTE_KINDS: [&str; 2] = ["GRPCRoute", "HTTPRoute"];

/// The ports on which nodes also serve Ingresses, each with its protocol.
const SHARED_PORTS: [(u16, &str); 2] = [(80, "HTTP"), (443, "HTTPS")];

/// An error in a Gateway or a route, as the reason and message of a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// A Gateway API condition reason.
    pub reason: &'static str,
    /// The error and its fix, in one sentence.
    pub message: String,
}

impl Fault {
    pub(super) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// A listener, and its faults.
#[derive(Clone, Debug)]
pub struct ListenerState<'a> {
    /// The listener.
    pub listener: &'a Listener,
    /// Set when the listener cannot have its port or protocol.
    pub refusal: Option<Fault>,
    /// Set when another listener uses the port for another protocol.
    pub conflict: Option<Fault>,
    /// Set when the listener names a certificate or a kind of routes that cannot be used.
    pub reference_fault: Option<Fault>,
    /// The certificate of a listener with TLS.
    pub certificate: Option<TlsSecret>,
    /// The kinds of routes that the listener accepts.
    pub kinds: Vec<&'static str>,
}

impl ListenerState<'_> {
    /// Whether the listener accepts requests.
    pub fn is_open(&self) -> bool {
        let faults = [&self.refusal, &self.conflict, &self.reference_fault];
        faults.into_iter().all(Option::is_none)
    }

    /// Whether the listener uses TLS.
    pub fn is_tls(&self) -> bool {
        self.listener.protocol == "HTTPS"
    }
}

/// A Gateway that the built-in proxy serves.
#[derive(Clone, Debug)]
pub struct GatewayState<'a> {
    /// The Gateway.
    pub object: &'a Object,
    /// The decoded Gateway.
    pub gateway: &'a Gateway,
    /// The listeners, in the order of the spec.
    pub listeners: Vec<ListenerState<'a>>,
}

/// The attachment of a route to a listener: the position of the listener in its Gateway, and the
/// hosts that the listener and the route share; `""` stands for every host.
pub type Attachment = (usize, Vec<String>);

/// All Gateways that the built-in proxy serves.
#[derive(Debug)]
pub struct Gateways<'a> {
    objects: &'a Objects,
    owners: HostOwners,
    grants: Vec<(&'a str, &'a ReferenceGrant)>,
    /// The oldest first.
    gateways: Vec<GatewayState<'a>>,
}

/// Whether the built-in proxy serves a Gateway: always, unless its class specifies another
/// controller. Ingresses have the same rule.
pub fn is_own_gateway(gateway: &Gateway, class: Option<&GatewayClass>) -> bool {
    gateway.spec.gateway_class_name.is_empty() || class.is_none_or(is_own_gateway_class)
}

/// Whether a class specifies the built-in proxy as its controller.
pub fn is_own_gateway_class(class: &GatewayClass) -> bool {
    class.spec.controller_name == GATEWAY_CONTROLLER
}

/// The Secrets that a Gateway names, whether they exist or not.
pub fn gateway_secrets(gateway: &Gateway) -> BTreeSet<Key> {
    let namespace = gateway.metadata.namespace.as_deref().unwrap_or_default();
    let tls = gateway.spec.listeners.iter().filter_map(|listener| listener.tls.as_ref());
    let references = tls.flat_map(|tls| &tls.certificate_refs);
    references
        .filter(|reference| is_kind::<Secret>(reference))
        .map(|reference| Key::of::<Secret>(namespace_of(reference, namespace), &reference.name))
        .collect()
}

/// The hosts of a Gateway that have TLS, each with the first Secret that the listener names in the
/// Gateway's own namespace.
pub fn gateway_hosts(gateway: &Gateway) -> BTreeMap<String, Key> {
    let namespace = gateway.metadata.namespace.as_deref().unwrap_or_default();
    let of = |listener: &Listener| {
        let host = listener.hostname.as_deref().filter(|host| !host.is_empty())?;
        let mut references = listener.tls.iter().flat_map(|tls| &tls.certificate_refs);
        let own = references.find(|reference| {
            is_kind::<Secret>(reference) && namespace_of(reference, namespace) == namespace
        })?;
        Some((host.to_ascii_lowercase(), Key::of::<Secret>(namespace, &own.name)))
    };
    gateway.spec.listeners.iter().filter_map(of).collect()
}

fn namespace_of<'a>(reference: &'a Reference, own: &'a str) -> &'a str {
    reference.namespace.as_deref().unwrap_or(own)
}

/// Whether a reference is to an object of kind `T`; a reference without a kind also matches.
fn is_kind<T: Resource>(reference: &Reference) -> bool {
    let group = reference.group.as_deref().unwrap_or_default();
    group == T::GROUP && reference.kind.as_deref().is_none_or(|kind| kind == T::KIND)
}

impl<'a> Gateways<'a> {
    /// Validates the listeners of all Gateways. If two listeners request one port for different
    /// protocols, the older Gateway gets the port.
    pub fn of(objects: &'a Objects) -> Self {
        let grants = objects.list::<ReferenceGrant>();
        let grants = grants.map(|(object, grant)| (object.key().namespace.as_str(), grant));
        let owners = HostOwners::of(objects.views::<Namespace>());
        let mut all = Self { objects, owners, grants: grants.collect(), gateways: Vec::new() };
        let class = |gateway: &Gateway| {
            let key = Key::of::<GatewayClass>("", &gateway.spec.gateway_class_name);
            objects.get(&key)?.view::<GatewayClass>()
        };
        let mut own: Vec<(&Object, &Gateway)> = objects
            .list::<Gateway>()
            .filter(|(_, gateway)| is_own_gateway(gateway, class(gateway)))
            .collect();
        own.sort_by_key(|(object, gateway)| {
            (gateway.metadata.creation_timestamp.as_ref().map(|time| time.0), object.key())
        });
        let mut ports: BTreeMap<u16, &str> = SHARED_PORTS.into();
        for (object, gateway) in own {
            let listeners = gateway.spec.listeners.iter();
            let listeners = listeners
                .map(|listener| all.evaluate_listener(object, gateway, listener, &mut ports));
            let listeners = listeners.collect();
            all.gateways.push(GatewayState { object, gateway, listeners });
        }
        all
    }

    /// All Gateways, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &GatewayState<'a>> {
        self.gateways.iter()
    }

    /// The Gateway with this key.
    pub fn get(&self, key: &Key) -> Option<&GatewayState<'a>> {
        self.gateways.iter().find(|state| state.object.key() == key)
    }

    fn evaluate_listener(
        &self,
        object: &Object,
        gateway: &Gateway,
        listener: &'a Listener,
        ports: &mut BTreeMap<u16, &'a str>,
    ) -> ListenerState<'a> {
        let (port, protocol) = (listener.port, listener.protocol.as_str());
        let mut refusal = None;
        let mut conflict = None;
        if !["HTTP", "HTTPS"].contains(&protocol) {
            let text = format!("protocol {protocol} is not supported; use HTTP or HTTPS");
            refusal = Some(Fault::new("UnsupportedProtocol", text));
        } else if let Some(host) = &listener.hostname
            && let Some(why) = self.owners.refusal(&object.key().namespace, host)
        {
            refusal = Some(Fault::new("HostReserved", why));
        } else if protocol == "HTTPS" && gateway.spec.tls.frontend.is_some() {
            // Client certificates are not validated, so clients that the author excludes could
            // connect.
            let text = "client certificate validation is not supported; remove spec.tls.frontend";
            refusal = Some(Fault::new("UnsupportedValue", text.to_owned()));
        } else {
            let holder = *ports.entry(port).or_insert(protocol);
            let shared = SHARED_PORTS.iter().any(|(shared, _)| *shared == port);
            let text = format!(
                "port {port} is already used for {holder}; use a different port for {protocol}"
            );
            match (holder == protocol, shared) {
                (true, _) => {}
                (false, true) => refusal = Some(Fault::new("PortUnavailable", text)),
                (false, false) => conflict = Some(Fault::new("ProtocolConflict", text)),
            }
        }
        let policy = &listener.allowed_routes.kinds;
        let is_known = |kind: &&super::RouteKind| {
            let group = kind.group.as_deref().unwrap_or(GATEWAY_GROUP);
            group == GATEWAY_GROUP && ROUTE_KINDS.contains(&kind.kind.as_str())
        };
        let kinds = ROUTE_KINDS.into_iter().filter(|name| {
            ["HTTP", "HTTPS"].contains(&protocol)
                && (policy.is_empty()
                    || policy.iter().filter(is_known).any(|kind| kind.kind == *name))
        });
        let unknown = policy.iter().find(|kind| !is_known(kind));
        let unknown = unknown.map(|kind| {
            let text = format!(
                "route kind {} is not supported; supported kinds: {}",
                kind.kind,
                ROUTE_KINDS.join(", ")
            );
            Fault::new("InvalidRouteKinds", text)
        });
        let (certificate, missing) = match protocol {
            "HTTPS" => match self.certificate(object, listener) {
                Ok(certificate) => (Some(certificate), None),
                Err(fault) => (None, Some(fault)),
            },
            _ => (None, None),
        };
        let (reference_fault, kinds) = (missing.or(unknown), kinds.collect());
        ListenerState { listener, refusal, conflict, reference_fault, certificate, kinds }
    }

    /// The first usable certificate of a listener.
    fn certificate(&self, gateway: &Object, listener: &Listener) -> Result<TlsSecret, Fault> {
        let broken = |text: String| Fault::new("InvalidCertificateRef", text);
        let tls = listener.tls.clone().unwrap_or_default();
        if tls.mode.as_deref() == Some("Passthrough") {
            return Err(broken("TLS passthrough is not supported; use mode Terminate".to_owned()));
        }
        let mut fault = broken("tls.certificateRefs does not specify a certificate".to_owned());
        for reference in &tls.certificate_refs {
            if !is_kind::<Secret>(reference) {
                fault = broken(format!("certificate {} is not a Secret", reference.name));
                continue;
            }
            let namespace = namespace_of(reference, &gateway.key().namespace);
            let secret = Key::of::<Secret>(namespace, &reference.name);
            if let Err(refused) = self.permit(gateway.key(), &secret) {
                fault = refused;
                continue;
            }
            match tls_secret(self.objects.get(&secret)) {
                Ok(certificate) => return Ok(certificate),
                Err(why) => fault = broken(why.sentence(&reference.name)),
            }
        }
        Err(fault)
    }

    /// Checks that one object may reference another: in its own namespace, or with a
    /// ReferenceGrant.
    fn permit(&self, from: &Key, to: &Key) -> Result<(), Fault> {
        let is_named = |grant: &ReferenceGrant| {
            let source = grant.spec.from.iter().any(|source| {
                source.group == from.kind.group
                    && source.kind == from.kind.kind
                    && source.namespace == from.namespace
            });
            let target = grant.spec.to.iter().any(|target| {
                let name = target.name.as_deref().filter(|name| !name.is_empty());
                target.group == to.kind.group
                    && target.kind == to.kind.kind
                    && name.is_none_or(|name| name == to.name)
            });
            source && target
        };
        let mut grants = self.grants.iter().filter(|(namespace, _)| *namespace == to.namespace);
        if from.namespace == to.namespace || grants.any(|(_, grant)| is_named(grant)) {
            return Ok(());
        }
        let (kind, name, namespace) = (&to.kind.kind, &to.name, &to.namespace);
        let text = format!(
            "{kind} {name} is in namespace {namespace}, and no ReferenceGrant there allows \
             references to it from {} objects in namespace {}",
            from.kind.kind, from.namespace
        );
        Err(Fault::new("RefNotPermitted", text))
    }

    /// The listeners to which a route is attached through one of its parents, or the reason why
    /// there are none; `None` for a parent that is not a Gateway of the built-in proxy.
    pub fn attach(
        &self,
        route: &Route,
        parent: &ParentReference,
    ) -> Option<Result<Vec<Attachment>, Fault>> {
        let listeners = self.listeners_of(route, parent)?;
        Some(route.fault().map_or(listeners, Err))
    }

    /// As [`attach`](Self::attach), whatever the rules of the route are.
    pub fn listeners_of(
        &self,
        route: &Route,
        parent: &ParentReference,
    ) -> Option<Result<Vec<Attachment>, Fault>> {
        let state = self.get(&route.gateway_of(parent)?)?;
        let name = &parent.name;
        let mut fault = Fault::new(
            "NoMatchingParent",
            format!("Gateway {name} has no listener with this sectionName and port"),
        );
        let mut attachments = Vec::new();
        for (place, listener) in state.listeners.iter().enumerate() {
            let own = listener.listener;
            let is_meant = parent.section_name.as_ref().is_none_or(|name| *name == own.name)
                && parent.port.is_none_or(|port| port == own.port);
            if !is_meant {
                continue;
            }
            if !self.lets_in(state, listener, route) {
                if fault.reason == "NoMatchingParent" {
                    let text = format!(
                        "listener {} of Gateway {name} does not allow {} objects from namespace \
                         {}; check its allowedRoutes",
                        own.name, route.key.kind.kind, route.key.namespace
                    );
                    fault = Fault::new("NotAllowedByListeners", text);
                }
                continue;
            }
            let hosts = common_hosts(own.hostname.as_deref(), &route.spec.hostnames);
            if hosts.is_empty() {
                let text = format!(
                    "listener {} of Gateway {name} has hostname {}, which matches none of the route's hostnames",
                    own.name,
                    own.hostname.as_deref().unwrap_or_default()
                );
                fault = Fault::new("NoMatchingListenerHostname", text);
                continue;
            }
            attachments.push((place, hosts));
        }
        let mut hosts = route.spec.hostnames.iter();
        if let Some(why) = hosts.find_map(|host| self.owners.refusal(&route.key.namespace, host)) {
            return Some(Err(Fault::new("HostReserved", why)));
        }
        Some(if attachments.is_empty() { Err(fault) } else { Ok(attachments) })
    }

    fn lets_in(
        &self,
        gateway: &GatewayState<'_>,
        listener: &ListenerState<'_>,
        route: &Route,
    ) -> bool {
        let own = &gateway.object.key().namespace;
        let namespaces = &listener.listener.allowed_routes.namespaces;
        let is_near = match namespaces.from.as_deref() {
            Some("All") => true,
            Some("Selector") => {
                let selector = namespaces.selector.as_ref().map(Selector::from_label_selector);
                let key = Key::of::<Namespace>("", &route.key.namespace);
                let labels = self.objects.get(&key).and_then(|o| o.meta().labels.as_ref());
                selector.and_then(Result::ok).is_some_and(|selector| selector.matches(labels))
            }
            _ => *own == route.key.namespace,
        };
        is_near && listener.kinds.iter().any(|kind| *kind == route.key.kind.kind)
    }

    /// The Service and the port that a route names, or the reason why the Service gets no requests.
    pub fn backend(&self, route: &Route, reference: &Reference) -> Result<(Key, i32), Fault> {
        if !is_kind::<Service>(reference) {
            let kind = reference.kind.as_deref().unwrap_or_default();
            let text =
                format!("{kind} {} is not a supported backend; use a Service", reference.name);
            return Err(Fault::new("InvalidKind", text));
        }
        let namespace = namespace_of(reference, &route.key.namespace);
        let key = Key::of::<Service>(namespace, &reference.name);
        self.permit(&route.key, &key)?;
        let missing = |text: String| Fault::new("BackendNotFound", text);
        let service = self.objects.get(&key).and_then(Object::view::<Service>);
        let service = service
            .ok_or_else(|| missing(format!("Service {namespace}/{} not found", reference.name)))?;
        let ports = || service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        let port = reference.port.unwrap_or_default();
        if ports().any(|known| known.port == port) {
            return Ok((key, port));
        }
        let known: Vec<String> = ports().map(|port| port.port.to_string()).collect();
        let (name, known) = (&reference.name, known.join(", "));
        Err(missing(format!(
            "Service {namespace}/{name} has no port {port}; available ports: {known}"
        )))
    }

    /// The fault of the first Service that a route names but that gets none of its requests.
    pub fn backend_fault(&self, route: &Route) -> Option<Fault> {
        let backends = route.spec.rules.iter().flat_map(|rule| {
            let own = rule.backend_refs.iter().map(|backend| &backend.reference);
            let theirs = rule.backend_refs.iter().flat_map(|backend| &backend.filters);
            let filters = rule.filters.iter().chain(theirs);
            let mirrors = filters.filter(|filter| filter.type_ == "RequestMirror");
            own.chain(mirrors.map(|filter| &filter.request_mirror.backend_ref))
        });
        backends.into_iter().find_map(|reference| self.backend(route, reference).err())
    }
}

/// The hosts that a listener and a route share; `""` is every host.
fn common_hosts(listener: Option<&str>, route: &[String]) -> Vec<String> {
    let listener = listener.unwrap_or_default().to_ascii_lowercase();
    if route.is_empty() {
        return vec![listener];
    }
    let common = route.iter().filter_map(|host| {
        let host = host.to_ascii_lowercase();
        if covers(&listener, &host) {
            return Some(host);
        }
        covers(&host, &listener).then(|| listener.clone())
    });
    common.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Whether `host` includes every name of `other`. `*.example.com` stands for all names below
/// `example.com`, with any number of labels.
pub(super) fn covers(host: &str, other: &str) -> bool {
    let below = |domain: &str| other.len() > domain.len() && other.ends_with(domain);
    host.is_empty() || host == other || host.strip_prefix('*').is_some_and(below)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples of the specification's `hostnames` field.
    #[test]
    fn hostnames_are_the_intersection_of_listener_and_route() {
        let hosts = |listener: &str, route: &[&str]| {
            let route: Vec<String> = route.iter().map(ToString::to_string).collect();
            common_hosts(Some(listener).filter(|host| !host.is_empty()), &route).join(" ")
        };
        assert_eq!(hosts("", &[]), "");
        assert_eq!(hosts("", &["A.example", "b.example"]), "a.example b.example");
        assert_eq!(hosts("test.example.com", &[]), "test.example.com");
        assert_eq!(hosts("test.example.com", &["*.example.com", "x.org"]), "test.example.com");
        let below =
            ["*.example.com", "test.example.com", "foo.test.example.com", "test.example.net"];
        let all = "*.example.com foo.test.example.com test.example.com";
        assert_eq!(hosts("*.example.com", &below), all);
        assert_eq!(common_hosts(Some("*.example.com"), &["example.com".to_owned()]), [""; 0]);
    }
}
