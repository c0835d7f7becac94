//! The definitions of the Gateway API that are built into every cluster.
//!
//! The definitions come from the standard channel, version 1.7.1, with the first sentence of each
//! description. A version without a schema has the schema of the stored version.

use std::sync::{Arc, LazyLock};

use model::{Object, Timestamp};
use serde_json::{Value, json};

use super::GATEWAY_GROUP;
use crate::apiextensions::{custom, custom::CustomKinds};

const TEXTS: [&str; 5] = [
    include_str!("definitions/gatewayclasses.json"),
    include_str!("definitions/gateways.json"),
    include_str!("definitions/httproutes.json"),
    include_str!("definitions/grpcroutes.json"),
    include_str!("definitions/referencegrants.json"),
];

/// Kinds that repositories for other proxies contain, with their plurals and versions. Their
/// objects are stored with a warning and have no effect, so any fields are accepted.
const STORED_ONLY: [(&str, &str, &[&str]); 4] = [
    ("BackendTLSPolicy", "backendtlspolicies", &["v1", "v1alpha3"]),
    ("TCPRoute", "tcproutes", &["v1", "v1alpha2"]),
    ("TLSRoute", "tlsroutes", &["v1", "v1alpha2", "v1alpha3"]),
    ("UDPRoute", "udproutes", &["v1", "v1alpha2"]),
];

/// The kinds of the built-in definitions. A definition in the cluster replaces the built-in one.
pub(crate) static KINDS: LazyLock<CustomKinds> = LazyLock::new(|| {
    let definitions = built_in_definitions().filter_map(accepted);
    let infos = definitions.filter_map(|definition| custom::entry(&definition));
    infos.map(|info| (info.group_kind(), Arc::new(info))).collect()
});

/// Whether a kind is served without a definition in the cluster, so that its objects stay when the
/// definition called `name` is deleted.
pub fn is_served_without(name: &str) -> bool {
    // Raft logs of earlier releases delete the objects of these kinds with their definition.
    let is_stored_only = |kind: &str| STORED_ONLY.iter().any(|(other, ..)| *other == kind);
    KINDS.values().any(|info| info.resource() == name && !is_stored_only(&info.kind))
}

/// The built-in CustomResourceDefinitions, as they would appear in a repository.
pub fn built_in_definitions() -> impl Iterator<Item = Value> {
    TEXTS.into_iter().filter_map(definition).chain(STORED_ONLY.map(stored_only))
}

fn any_object() -> Value {
    json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

fn stored_only((kind, plural, versions): (&str, &str, &[&str])) -> Value {
    let versions = versions.iter().map(|name| {
        json!({
            "name": name, "served": true, "storage": *name == "v1",
            "schema": { "openAPIV3Schema": any_object() }, "subresources": { "status": {} },
        })
    });
    let names = json!({
        "kind": kind, "listKind": format!("{kind}List"),
        "plural": plural, "singular": kind.to_lowercase(),
    });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {
            "name": format!("{plural}.{GATEWAY_GROUP}"),
            "annotations": { "api-approved.kubernetes.io": "unapproved, stored without a schema" },
        },
        "spec": {
            "group": GATEWAY_GROUP, "scope": "Namespaced",
            "names": names, "versions": Vec::from_iter(versions),
        },
    })
}

fn definition(text: &str) -> Option<Value> {
    let mut value: Value = serde_json::from_str(text).ok()?;
    let versions = value["spec"]["versions"].as_array_mut()?;
    let schema = versions.iter().find_map(|version| version.get("schema")).cloned()?;
    for version in versions {
        version.as_object_mut()?.entry("schema").or_insert_with(|| schema.clone());
        // A field of the experimental channel, which is accepted with a warning.
        let rule = "/schema/openAPIV3Schema/properties/spec/properties/rules/items/properties";
        if let Some(Value::Object(fields)) = version.pointer_mut(rule) {
            fields.entry("sessionPersistence").or_insert_with(any_object);
        }
    }
    Some(value)
}

fn accepted(mut definition: Value) -> Option<Object> {
    custom::accept_names(&mut definition, std::iter::empty(), Timestamp(0));
    Object::from_value(&definition).ok()
}

#[cfg(test)]
mod tests {
    use model::GroupKind;

    use super::*;
    use crate::Kinds;

    #[test]
    fn built_in_crds_define_the_gateway_api_kinds() {
        let kinds: Vec<String> = KINDS.keys().map(ToString::to_string).collect();
        let group = "gateway.networking.k8s.io";
        let wanted = [
            "BackendTLSPolicy",
            "GRPCRoute",
            "Gateway",
            "GatewayClass",
            "HTTPRoute",
            "ReferenceGrant",
            "TCPRoute",
            "TLSRoute",
            "UDPRoute",
        ];
        assert_eq!(kinds, wanted.map(|kind| format!("{kind}.{group}")));
    }

    #[test]
    fn built_in_crds_pass_strict_admission() {
        for definition in built_in_definitions() {
            let name = definition["metadata"]["name"].clone();
            let admitted = crate::admit(definition, crate::Strictness::Strict);
            assert_eq!(admitted.err(), None, "{name}");
        }
    }

    /// A definition of the repository replaces the built-in one while it exists, whatever its
    /// version is.
    #[test]
    fn crd_from_the_repository_overrides_the_built_in_one() {
        let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
        let version = json!({
            "name": "v1beta1", "served": true, "storage": true,
            "schema": { "openAPIV3Schema": schema },
        });
        let names = json!({ "kind": "HTTPRoute", "plural": "httproutes", "singular": "httproute" });
        let definition = Object::from_value(&json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": "httproutes.gateway.networking.k8s.io" },
            "spec": {
                "group": "gateway.networking.k8s.io", "scope": "Namespaced",
                "names": names, "versions": [version],
            },
        }))
        .unwrap();
        let mut kinds = Kinds::default();
        let served = |kinds: &Kinds| {
            let kind = GroupKind::new("gateway.networking.k8s.io", "HTTPRoute");
            kinds.lookup(&kind).unwrap().api_version.to_string()
        };
        kinds.promise(&definition, None, std::iter::empty());
        assert_eq!(served(&kinds), "gateway.networking.k8s.io/v1beta1");
        kinds.forget(definition.key());
        assert_eq!(served(&kinds), "gateway.networking.k8s.io/v1");
        assert!(is_served_without(&definition.key().name));
    }
}
