//! Ingresses and IngressClasses of the versions before `networking.k8s.io/v1`, which many tutorials
//! still use: their shapes, and the conversion to and from `v1`.

use k8s_openapi::{
    ClusterResourceScope, NamespaceResourceScope, Resource,
    api::{
        core::v1::TypedLocalObjectReference,
        networking::v1::{IngressClassSpec, IngressStatus, IngressTLS},
    },
    apimachinery::pkg::{apis::meta::v1::ObjectMeta, util::intstr::IntOrString},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::FieldError;

const CURRENT: &str = "networking.k8s.io/v1";
const BEFORE: [&str; 2] = ["networking.k8s.io/v1beta1", "extensions/v1beta1"];

/// Defines a kind of a group's version `v1beta1`.
macro_rules! beta_kind {
    (
        $(#[$doc:meta])*
        $type:ident, $kind:literal, $plural:literal, $scope:ty, $group:literal, $schema:literal,
        { $($(#[$field_doc:meta])* $field:ident: $field_type:ty,)* }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "camelCase")]
        #[schemars(rename = $schema)]
        pub(crate) struct $type {
            /// The API group and version of the object.
            api_version: String,
            /// Kind of the object.
            kind: String,
            /// Name, namespace, labels and annotations.
            metadata: ObjectMeta,
            $(
                $(#[$field_doc])*
                #[serde(default, skip_serializing_if = "Option::is_none")]
                $field: Option<$field_type>,
            )*
        }

        impl Resource for $type {
            const API_VERSION: &'static str = concat!($group, "/v1beta1");
            const GROUP: &'static str = $group;
            const KIND: &'static str = $kind;
            const VERSION: &'static str = "v1beta1";
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = $scope;
        }
    };
}

beta_kind!(
    /// Routes external HTTP requests to Services. Use `networking.k8s.io/v1` instead.
    NetworkingIngress, "Ingress", "ingresses", NamespaceResourceScope, "networking.k8s.io",
    "io.k8s.api.networking.v1beta1.Ingress",
    {
        /// The rules for requests.
        spec: IngressSpec,
        /// The addresses at which the Ingress is served.
        status: IngressStatus,
    }
);

beta_kind!(
    /// Routes external HTTP requests to Services. Use `networking.k8s.io/v1` instead.
    ExtensionsIngress, "Ingress", "ingresses", NamespaceResourceScope, "extensions",
    "io.k8s.api.extensions.v1beta1.Ingress",
    {
        /// The rules for requests.
        spec: IngressSpec,
        /// The addresses at which the Ingress is served.
        status: IngressStatus,
    }
);

beta_kind!(
    /// Specifies the controller for Ingresses of a class. Use `networking.k8s.io/v1` instead.
    BetaIngressClass, "IngressClass", "ingressclasses", ClusterResourceScope, "networking.k8s.io",
    "io.k8s.api.networking.v1beta1.IngressClass",
    {
        /// The controller and its parameters.
        spec: IngressClassSpec,
    }
);

/// The rules of an Ingress.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "io.k8s.api.networking.v1beta1.IngressSpec")]
pub(crate) struct IngressSpec {
    /// The Service for requests that match no rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    backend: Option<IngressBackend>,
    /// The name of the IngressClass, which determines the controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ingress_class_name: Option<String>,
    /// The rules, one for each host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rules: Option<Vec<IngressRule>>,
    /// The Secrets with the certificates of the hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tls: Option<Vec<IngressTLS>>,
}

/// The rules for the requests of one host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "io.k8s.api.networking.v1beta1.IngressRule")]
pub(crate) struct IngressRule {
    /// The host, whose first label may be `*`. Defaults to all hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    host: Option<String>,
    /// The paths of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    http: Option<HttpIngressRuleValue>,
}

/// The paths of a host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "io.k8s.api.networking.v1beta1.HTTPIngressRuleValue")]
pub(crate) struct HttpIngressRuleValue {
    /// The paths, each with its Service.
    paths: Vec<HttpIngressPath>,
}

/// A path and the Service that handles its requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "io.k8s.api.networking.v1beta1.HTTPIngressPath")]
pub(crate) struct HttpIngressPath {
    /// The backend that handles the requests.
    backend: IngressBackend,
    /// The path, which starts with `/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    /// `Exact`, `Prefix` or `ImplementationSpecific`. Defaults to `ImplementationSpecific`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    path_type: Option<String>,
}

/// The Service or other object that handles requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "io.k8s.api.networking.v1beta1.IngressBackend")]
pub(crate) struct IngressBackend {
    /// An object of another kind to use instead of a Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    resource: Option<TypedLocalObjectReference>,
    /// The name of the Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    service_name: Option<String>,
    /// The number or the name of the Service's port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    service_port: Option<IntOrString>,
}

/// Converts an Ingress or IngressClass of an older version to `networking.k8s.io/v1`, as Kubernetes
/// did while it served both versions; returns the warning for the author of a file. `None` for any
/// other object.
pub fn modernize(value: &mut Value) -> Option<FieldError> {
    let api_version = value.get("apiVersion")?.as_str()?.to_owned();
    let kind = value.get("kind")?.as_str()?.to_owned();
    if !BEFORE.contains(&api_version.as_str()) {
        return None;
    }
    let hint = match kind.as_str() {
        "Ingress" => " with pathType and backend.service",
        "IngressClass" => "",
        _ => return None,
    };
    value["apiVersion"] = CURRENT.into();
    if kind == "Ingress" {
        to_stored(value);
    }
    let detail = format!(
        "{api_version:?}: this {kind} was converted to {CURRENT}; use apiVersion: {CURRENT}{hint}"
    );
    Some(FieldError { field: "apiVersion".to_owned(), reason: crate::Reason::Invalid, detail })
}

/// Gives an Ingress of an older version the fields of `v1`.
pub(crate) fn to_stored(value: &mut Value) {
    let Some(spec) = value.get_mut("spec").and_then(Value::as_object_mut) else { return };
    if let Some(mut backend) = spec.remove("backend") {
        name_service(&mut backend);
        spec.insert("defaultBackend".to_owned(), backend);
    }
    for path in paths(spec) {
        path.entry("pathType").or_insert_with(|| "ImplementationSpecific".into());
        path.get_mut("backend").into_iter().for_each(name_service);
    }
}

/// Gives a stored Ingress the fields of the older versions.
pub(crate) fn from_stored(value: &mut Value) {
    let Some(spec) = value.get_mut("spec").and_then(Value::as_object_mut) else { return };
    if let Some(mut backend) = spec.remove("defaultBackend") {
        flatten_service(&mut backend);
        spec.insert("backend".to_owned(), backend);
    }
    for path in paths(spec) {
        path.get_mut("backend").into_iter().for_each(flatten_service);
    }
}

/// An IngressClass has the same fields in all versions.
pub(crate) fn same(_: &mut Value) {}

/// The paths of all rules.
fn paths(spec: &mut Map<String, Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    let rules = spec.get_mut("rules").and_then(Value::as_array_mut).into_iter().flatten();
    let lists = rules.filter_map(|rule| rule.pointer_mut("/http/paths")?.as_array_mut());
    lists.flatten().filter_map(Value::as_object_mut)
}

/// Turns `serviceName` and `servicePort` into `service`; a number in quotes becomes a number.
fn name_service(backend: &mut Value) {
    let Some(backend) = backend.as_object_mut() else { return };
    let port = match backend.remove("servicePort") {
        Some(Value::String(text)) => match text.parse::<i32>() {
            Ok(number) => json!({ "number": number }),
            Err(_) => json!({ "name": text }),
        },
        Some(number) => json!({ "number": number }),
        None => json!({}),
    };
    let name = backend.remove("serviceName");
    if name.is_some() || port != json!({}) {
        let service = json!({ "name": name.unwrap_or_else(|| "".into()), "port": port });
        backend.insert("service".to_owned(), service);
    }
}

/// Turns `service` into `serviceName` and `servicePort`.
fn flatten_service(backend: &mut Value) {
    let Some(backend) = backend.as_object_mut() else { return };
    let Some(mut service) = backend.remove("service") else { return };
    backend.insert("serviceName".to_owned(), service["name"].take());
    let port = &mut service["port"];
    let port = if port["number"].is_number() { &mut port["number"] } else { &mut port["name"] };
    if !port.is_null() {
        backend.insert("servicePort".to_owned(), port.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Strictness, admit};

    #[test]
    fn v1beta1_ingress_is_converted_to_v1() {
        for api_version in BEFORE {
            let mut value = json!({
                "apiVersion": api_version, "kind": "Ingress",
                "metadata": { "name": "web", "namespace": "shop" },
                "spec": {
                    "backend": { "serviceName": "rest", "servicePort": "80" },
                    "rules": [{ "host": "a.example", "http": { "paths": [
                        { "path": "/", "backend": { "serviceName": "web", "servicePort": "http" } },
                        { "pathType": "Exact", "path": "/x",
                          "backend": { "serviceName": "web", "servicePort": 8080 } },
                    ] } }],
                },
            });
            let warning = modernize(&mut value).unwrap();
            assert!(
                warning.to_string().contains("use apiVersion: networking.k8s.io/v1"),
                "{warning}"
            );
            let admitted = admit(value, Strictness::Strict).unwrap().object.value();
            let backend =
                |name: &str, port: Value| json!({ "service": { "name": name, "port": port } });
            assert_eq!(
                admitted["spec"]["defaultBackend"],
                backend("rest", json!({ "number": 80 }))
            );
            let paths = &admitted["spec"]["rules"][0]["http"]["paths"];
            assert_eq!(paths[0]["pathType"], "ImplementationSpecific");
            assert_eq!(paths[0]["backend"], backend("web", json!({ "name": "http" })));
            assert_eq!(paths[1]["backend"], backend("web", json!({ "number": 8080 })));
        }
    }

    /// kubectl computes a patch from the live object at the version of its manifest.
    #[test]
    fn a_stored_ingress_is_shown_with_the_fields_of_each_version() {
        let beta = json!({
            "backend": { "serviceName": "rest", "servicePort": 80 },
            "rules": [{ "http": { "paths": [
                { "path": "/", "pathType": "Prefix",
                  "backend": { "serviceName": "web", "servicePort": "http" } },
                { "path": "/x", "pathType": "Exact",
                  "backend": { "resource": { "kind": "Bucket", "name": "pictures" } } },
            ] } }],
        });
        let mut value = json!({ "spec": beta });
        to_stored(&mut value);
        assert_eq!(value["spec"]["defaultBackend"]["service"]["port"]["number"], 80);
        from_stored(&mut value);
        assert_eq!(value["spec"], beta);
    }

    #[test]
    fn backend_without_a_port_is_rejected_with_its_field_path() {
        let backend = json!({ "serviceName": "web" });
        let value = json!({
            "apiVersion": BEFORE[0], "kind": "Ingress", "metadata": { "name": "web" },
            "spec": { "backend": backend },
        });
        let errors = admit(value, Strictness::Strict).unwrap_err();
        let texts: Vec<String> = errors.iter().map(ToString::to_string).collect();
        assert_eq!(texts, ["spec.defaultBackend: Required value: port name or number is required"]);
    }

    #[test]
    fn conversion_leaves_v1_ingresses_and_other_kinds_unchanged() {
        for (api_version, kind) in
            [("networking.k8s.io/v1", "Ingress"), ("extensions/v1beta1", "Deployment")]
        {
            let mut value = json!({ "apiVersion": api_version, "kind": kind });
            assert_eq!(modernize(&mut value), None);
            assert_eq!(value["apiVersion"], api_version);
        }
    }
}
