//! The Gateway API objects, with the fields that the cluster implements. Their definitions have
//! already filled in defaults and rejected invalid values.

use k8s_openapi::{
    ClusterResourceScope, Metadata, NamespaceResourceScope, Resource,
    apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta},
};
use serde::{Deserialize, Serialize};

/// The group of the Gateway API.
pub const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";

/// Implements the traits that `k8s_openapi` implements for the types of Kubernetes.
macro_rules! gateway_kind {
    ($type:ident, $kind:literal, $plural:literal, $scope:ty) => {
        impl Resource for $type {
            const API_VERSION: &'static str = "gateway.networking.k8s.io/v1";
            const GROUP: &'static str = GATEWAY_GROUP;
            const KIND: &'static str = $kind;
            const VERSION: &'static str = "v1";
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = $scope;
        }

        impl Metadata for $type {
            type Ty = ObjectMeta;
            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }
            fn metadata_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }
    };
}

gateway_kind!(GatewayClass, "GatewayClass", "gatewayclasses", ClusterResourceScope);
gateway_kind!(Gateway, "Gateway", "gateways", NamespaceResourceScope);
gateway_kind!(HttpRoute, "HTTPRoute", "httproutes", NamespaceResourceScope);
gateway_kind!(GrpcRoute, "GRPCRoute", "grpcroutes", NamespaceResourceScope);
gateway_kind!(ReferenceGrant, "ReferenceGrant", "referencegrants", NamespaceResourceScope);

/// A class of Gateways; specifies the controller that serves them.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GatewayClass {
    /// The metadata; only the name is used.
    pub metadata: ObjectMeta,
    /// The controller.
    pub spec: GatewayClassSpec,
}

/// The controller of a class.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewayClassSpec {
    /// `mainstay.io/gateway`, or the name of another controller.
    pub controller_name: String,
}

/// A Gateway: accepts requests on its listeners, for the routes that are attached to them.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Gateway {
    /// Name, namespace and age.
    pub metadata: ObjectMeta,
    /// The class and the listeners.
    pub spec: GatewaySpec,
    /// The status that the controller wrote.
    pub status: GatewayStatus,
}

/// The part of a Gateway's status that nodes use.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GatewayStatus {
    /// The addresses at which the Gateway is served.
    pub addresses: Vec<GatewayAddress>,
    /// The conditions.
    pub conditions: Vec<GatewayCondition>,
}

/// The fields of a condition that nodes use.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GatewayCondition {
    /// The type.
    #[serde(rename = "type")]
    pub type_: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// The reason, in one word.
    pub reason: String,
}

/// The spec of a Gateway.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewaySpec {
    /// The name of the GatewayClass.
    pub gateway_class_name: String,
    /// The ports and hosts.
    pub listeners: Vec<Listener>,
    /// The addresses that the Gateway should have; empty if any address will do.
    pub addresses: Vec<GatewayAddress>,
    /// The settings of TLS for all listeners.
    pub tls: GatewayTls,
}

/// An address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct GatewayAddress {
    /// `IPAddress` or `Hostname`.
    #[serde(rename = "type")]
    pub type_: String,
    /// The address; empty if the cluster chooses it.
    pub value: String,
}

/// The settings of TLS for all listeners of a Gateway.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GatewayTls {
    /// Client certificate validation.
    pub frontend: Option<serde_json::Value>,
}

/// A port on which a Gateway accepts requests, for one host or for all.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Listener {
    /// The name by which routes can choose the listener.
    pub name: String,
    /// `a.example.com` or `*.example.com`. Defaults to all hosts.
    pub hostname: Option<String>,
    /// The port.
    pub port: u16,
    /// `HTTP` or `HTTPS`.
    pub protocol: String,
    /// The certificate.
    pub tls: Option<ListenerTls>,
    /// The routes that may be attached.
    pub allowed_routes: RoutePolicy,
}

/// The certificate of a listener.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerTls {
    /// `Terminate` or `Passthrough`.
    pub mode: Option<String>,
    /// Secrets of type `kubernetes.io/tls`.
    pub certificate_refs: Vec<Reference>,
}

/// A reference to another object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Reference {
    /// The group; empty for a Secret or a Service.
    pub group: Option<String>,
    /// The kind.
    pub kind: Option<String>,
    /// The namespace; absent when both objects are in the same namespace.
    pub namespace: Option<String>,
    /// The name.
    pub name: String,
    /// The port, if the object has ports.
    pub port: Option<i32>,
}

/// The routes that may be attached to a listener.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct RoutePolicy {
    /// The namespaces of the routes.
    pub namespaces: RouteNamespaces,
    /// The kinds of the routes; every kind that fits the protocol when empty.
    pub kinds: Vec<RouteKind>,
}

/// The namespaces whose routes may be attached to a listener.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct RouteNamespaces {
    /// `Same` (the default), `All` or `Selector`.
    pub from: Option<String>,
    /// The labels of the namespaces.
    pub selector: Option<LabelSelector>,
}

/// A kind of routes.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct RouteKind {
    /// The group. Defaults to the Gateway API group.
    pub group: Option<String>,
    /// The kind, such as `HTTPRoute`.
    pub kind: String,
}

/// Rules that send HTTP requests to Services.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct HttpRoute {
    /// Name, namespace and age.
    pub metadata: ObjectMeta,
    /// Parents, hosts and rules.
    pub spec: RouteSpec<HttpMatch>,
}

/// Rules that send gRPC calls to Services.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GrpcRoute {
    /// Name, namespace and age.
    pub metadata: ObjectMeta,
    /// Parents, hosts and rules.
    pub spec: RouteSpec<GrpcMatch>,
}

/// Parents, hosts and rules of a route. `M` is the type of the conditions for requests.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, rename_all = "camelCase", bound = "M: Deserialize<'de>")]
pub struct RouteSpec<M> {
    /// The Gateways to which the route should be attached.
    pub parent_refs: Vec<ParentReference>,
    /// The hosts; the hosts of the listener when empty.
    pub hostnames: Vec<String>,
    /// The rules for requests.
    pub rules: Vec<RouteRule<M>>,
}

impl<M> Default for RouteSpec<M> {
    fn default() -> Self {
        Self { parent_refs: Vec::new(), hostnames: Vec::new(), rules: Vec::new() }
    }
}

/// A Gateway, or one listener of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ParentReference {
    /// The group. Defaults to the Gateway API group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The kind. Defaults to `Gateway`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The namespace. Defaults to the route's namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The name of the Gateway.
    pub name: String,
    /// The name of the listener. Defaults to all listeners.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub section_name: Option<String>,
    /// The port of the listeners. Defaults to any port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

/// A rule of a route: selects requests and specifies how they are handled.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, rename_all = "camelCase", bound = "M: Deserialize<'de>")]
pub struct RouteRule<M> {
    /// The conditions, of which a request must meet one; every request is selected when empty.
    pub matches: Vec<M>,
    /// The filters that modify requests and responses.
    pub filters: Vec<RouteFilter>,
    /// The backend Services.
    pub backend_refs: Vec<BackendReference>,
    /// The response timeouts.
    pub timeouts: RouteTimeouts,
}

impl<M> Default for RouteRule<M> {
    fn default() -> Self {
        let (matches, filters) = (Vec::new(), Vec::new());
        Self { matches, filters, backend_refs: Vec::new(), timeouts: RouteTimeouts::default() }
    }
}

/// The conditions for an HTTP request, which must meet all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HttpMatch {
    /// The path.
    pub path: PathMatch,
    /// The method. Defaults to any method.
    pub method: Option<String>,
    /// The headers.
    pub headers: Vec<ValueMatch>,
    /// The parameters of the query.
    pub query_params: Vec<ValueMatch>,
}

/// The condition for a path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct PathMatch {
    /// `PathPrefix` (the default), `Exact` or `RegularExpression`.
    #[serde(rename = "type")]
    pub type_: Option<String>,
    /// The value to compare with. Defaults to `/`.
    pub value: Option<String>,
}

/// The condition for a header or a parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ValueMatch {
    /// `Exact` (the default) or `RegularExpression`.
    #[serde(rename = "type")]
    pub type_: Option<String>,
    /// The name of the header or parameter.
    pub name: String,
    /// The value to compare with.
    pub value: String,
}

/// The conditions for a gRPC call, which must meet all of them.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GrpcMatch {
    /// The service and the method.
    pub method: Option<GrpcMethodMatch>,
    /// The metadata of the call.
    pub headers: Vec<ValueMatch>,
}

/// The condition for the method of a gRPC call.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GrpcMethodMatch {
    /// `Exact` (the default) or `RegularExpression`.
    #[serde(rename = "type")]
    pub type_: Option<String>,
    /// The service, such as `shop.Cart`. Defaults to any service.
    pub service: Option<String>,
    /// The method, such as `Add`. Defaults to any method.
    pub method: Option<String>,
}

/// A filter that modifies requests or responses; `type` selects the one field that is used.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteFilter {
    /// The kind of change, such as `URLRewrite`.
    #[serde(rename = "type")]
    pub type_: String,
    /// The changes of the headers that the pod gets.
    pub request_header_modifier: HeaderChanges,
    /// The changes of the headers that the client gets.
    pub response_header_modifier: HeaderChanges,
    /// The Service that gets copies of the requests; its responses are ignored.
    pub request_mirror: RequestMirror,
    /// The address to which the client is redirected.
    pub request_redirect: RequestRedirect,
    /// The changes of the host and the path that the pod gets.
    pub url_rewrite: UrlRewrite,
    /// The rules for cross-origin requests.
    pub cors: CorsFilter,
}

/// Headers that are set, added and removed, in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct HeaderChanges {
    /// Headers that replace the existing values.
    pub set: Vec<Header>,
    /// Headers that are appended to the existing values.
    pub add: Vec<Header>,
    /// The names of removed headers.
    pub remove: Vec<String>,
}

/// A header.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Header {
    /// The name.
    pub name: String,
    /// The value.
    pub value: String,
}

/// The Service that gets copies of requests, and the share of requests that are copied.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RequestMirror {
    /// The Service.
    pub backend_ref: Reference,
    /// The share in percent; all requests when `fraction` is absent too.
    pub percent: Option<u32>,
    /// The share as a fraction; takes precedence over `percent`.
    pub fraction: Option<Fraction>,
}

/// A share of requests.
#[derive(Clone, Debug, Deserialize)]
pub struct Fraction {
    /// The number of requests in the share,
    pub numerator: u32,
    /// out of this number of requests.
    #[serde(default = "hundred")]
    pub denominator: u32,
}

fn hundred() -> u32 {
    100
}

/// The address to which a client is redirected; absent parts do not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RequestRedirect {
    /// `http` or `https`.
    pub scheme: Option<String>,
    /// The host.
    pub hostname: Option<String>,
    /// The path.
    pub path: Option<PathChange>,
    /// The port.
    pub port: Option<u16>,
    /// The status code of the response. Defaults to 302.
    pub status_code: Option<u16>,
}

/// The changes of the address that a pod gets; absent parts do not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct UrlRewrite {
    /// The host.
    pub hostname: Option<String>,
    /// The path.
    pub path: Option<PathChange>,
}

/// A replacement for the whole path or for its prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PathChange {
    /// The new path.
    pub replace_full_path: Option<String>,
    /// The new prefix, which replaces the prefix that the rule matched.
    pub replace_prefix_match: Option<String>,
}

/// The cross-origin pages that may read responses.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CorsFilter {
    /// The origins of the pages.
    pub allow_origins: Vec<String>,
    /// Whether requests may contain cookies.
    pub allow_credentials: bool,
    /// The allowed methods.
    pub allow_methods: Vec<String>,
    /// The allowed headers of requests.
    pub allow_headers: Vec<String>,
    /// The response headers that the pages may read.
    pub expose_headers: Vec<String>,
    /// How long browsers may cache these rules, in seconds. Defaults to 5.
    pub max_age: Option<u64>,
}

/// A backend Service and its share of the requests.
#[derive(Clone, Debug, Deserialize)]
pub struct BackendReference {
    /// The Service.
    #[serde(flatten)]
    pub reference: Reference,
    /// The weight of the Service among all Services of the rule.
    #[serde(default = "one")]
    pub weight: u32,
    /// The filters that apply only to this Service's requests and responses.
    #[serde(default)]
    pub filters: Vec<RouteFilter>,
}

fn one() -> u32 {
    1
}

/// The response timeouts, such as `10s`; `0s` means no timeout.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteTimeouts {
    /// The time from the request to the response.
    pub request: Option<String>,
    /// The part of this time that one pod may take.
    pub backend_request: Option<String>,
}

/// Allows objects in other namespaces to reference objects in the grant's namespace.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceGrant {
    /// The metadata; the namespace is that of the referenced objects.
    pub metadata: ObjectMeta,
    /// The allowed references.
    pub spec: ReferenceGrantSpec,
}

/// The allowed references.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceGrantSpec {
    /// The objects that may reference others.
    pub from: Vec<ReferenceSource>,
    /// The objects that may be referenced.
    pub to: Vec<ReferenceTarget>,
}

/// Objects that may reference others.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceSource {
    /// Their group.
    pub group: String,
    /// Their kind.
    pub kind: String,
    /// Their namespace.
    pub namespace: String,
}

/// Objects that may be referenced.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceTarget {
    /// Their group.
    pub group: String,
    /// Their kind.
    pub kind: String,
    /// The name of one object. Defaults to all objects.
    pub name: Option<String>,
}
