//! The objects of the Gateway API, with the fields on which the cluster acts. Their definitions
//! have already filled in defaults and refused invalid values.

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

/// A class of Gateways; names the controller that answers for them.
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
    /// What the controller has written.
    pub status: GatewayStatus,
}

/// The part of a Gateway's status that nodes act on.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GatewayStatus {
    /// The addresses at which the Gateway is served.
    pub addresses: Vec<GatewayAddress>,
    /// The conditions.
    pub conditions: Vec<GatewayCondition>,
}

/// The fields of a condition that nodes act on.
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
    /// The checks of clients' certificates.
    pub frontend: Option<serde_json::Value>,
}

/// A port on which a Gateway accepts requests, for one host or for all.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Listener {
    /// The name by which routes can choose the listener.
    pub name: String,
    /// `a.example.com` or `*.example.com`; every host when absent.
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
    /// `Same` (also when absent), `All` or `Selector`.
    pub from: Option<String>,
    /// The labels of the namespaces.
    pub selector: Option<LabelSelector>,
}

/// A kind of routes.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct RouteKind {
    /// The group; the Gateway API when absent.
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
    /// The group; the Gateway API when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// `Gateway` when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The namespace; the namespace of the route when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The name of the Gateway.
    pub name: String,
    /// The name of the listener; all listeners when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub section_name: Option<String>,
    /// The port of the listeners; any when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

/// A rule of a route: selects requests, and says how they are handled.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, rename_all = "camelCase", bound = "M: Deserialize<'de>")]
pub struct RouteRule<M> {
    /// The conditions, of which a request must meet one; every request is selected when empty.
    pub matches: Vec<M>,
    /// The changes of requests and answers.
    pub filters: Vec<RouteFilter>,
    /// The Services that answer.
    pub backend_refs: Vec<BackendReference>,
    /// The longest times for an answer.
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
    /// The method; any when absent.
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
    /// `PathPrefix` (also when absent), `Exact` or `RegularExpression`.
    #[serde(rename = "type")]
    pub type_: Option<String>,
    /// The value to compare with; `/` when absent.
    pub value: Option<String>,
}

/// The condition for a header or a parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ValueMatch {
    /// `Exact` (also when absent) or `RegularExpression`.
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
    /// `Exact` (also when absent) or `RegularExpression`.
    #[serde(rename = "type")]
    pub type_: Option<String>,
    /// `shop.Cart`; any when absent.
    pub service: Option<String>,
    /// `Add`; any when absent.
    pub method: Option<String>,
}

/// A change of requests or answers; `type` names the one field that is used.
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
    /// The Service that gets copies of the requests; its answers are ignored.
    pub request_mirror: RequestMirror,
    /// The address to which the client is redirected.
    pub request_redirect: RequestRedirect,
    /// The changes of the host and the path that the pod gets.
    pub url_rewrite: UrlRewrite,
    /// The rules for requests from pages of other sites.
    pub cors: CorsFilter,
}

/// Headers that are set, added and removed, in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct HeaderChanges {
    /// Headers that replace the present values.
    pub set: Vec<Header>,
    /// Headers that are added to the present values.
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
    /// The share as a fraction; counts before `percent`.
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
    /// The status code of the answer; 302 when absent.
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

/// A change of the path: of the whole path, or of its beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PathChange {
    /// The new path.
    pub replace_full_path: Option<String>,
    /// The new beginning, which replaces the prefix from the rule's condition.
    pub replace_prefix_match: Option<String>,
}

/// The pages of other sites that may read answers.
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
    /// The headers of answers that the pages may read.
    pub expose_headers: Vec<String>,
    /// The seconds for which browsers may store these rules; 5 when absent.
    pub max_age: Option<u64>,
}

/// A Service that answers, and its share of the requests.
#[derive(Clone, Debug, Deserialize)]
pub struct BackendReference {
    /// The Service.
    #[serde(flatten)]
    pub reference: Reference,
    /// The weight of the Service among all Services of the rule.
    #[serde(default = "one")]
    pub weight: u32,
    /// The changes of the requests and answers of this Service only.
    #[serde(default)]
    pub filters: Vec<RouteFilter>,
}

fn one() -> u32 {
    1
}

/// The longest times for an answer, such as `10s`; `0s` means that there is no limit.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteTimeouts {
    /// The time from the request to the answer.
    pub request: Option<String>,
    /// The part of this time that one pod may take.
    pub backend_request: Option<String>,
}

/// Allows objects of other namespaces to name objects of the grant's own namespace.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceGrant {
    /// The metadata; the namespace is that of the named objects.
    pub metadata: ObjectMeta,
    /// The allowed references.
    pub spec: ReferenceGrantSpec,
}

/// The allowed references.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceGrantSpec {
    /// The objects that may name others.
    pub from: Vec<ReferenceSource>,
    /// The objects that may be named.
    pub to: Vec<ReferenceTarget>,
}

/// Objects that may name others.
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

/// Objects that may be named.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceTarget {
    /// Their group.
    pub group: String,
    /// Their kind.
    pub kind: String,
    /// The name of one object; all objects when absent.
    pub name: Option<String>,
}
