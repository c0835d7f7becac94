//! The definitions of the Gateway API that are built into every cluster.
//!
//! The definitions come from the standard channel, version 1.7.1, with the first sentence of each
//! description. A version without a schema has the schema of the stored version.

use std::sync::{Arc, LazyLock};

use model::{Object, Timestamp};
use serde_json::Value;

use crate::apiextensions::{custom, custom::CustomKinds};

const TEXTS: [&str; 5] = [
    include_str!("definitions/gatewayclasses.json"),
    include_str!("definitions/gateways.json"),
    include_str!("definitions/httproutes.json"),
    include_str!("definitions/grpcroutes.json"),
    include_str!("definitions/referencegrants.json"),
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
    KINDS.values().any(|info| info.resource() == name)
}

/// The built-in CustomResourceDefinitions, as they would appear in a repository.
pub fn built_in_definitions() -> impl Iterator<Item = Value> {
    TEXTS.into_iter().filter_map(definition)
}

fn definition(text: &str) -> Option<Value> {
    let mut value: Value = serde_json::from_str(text).ok()?;
    let versions = value["spec"]["versions"].as_array_mut()?;
    let schema = versions.iter().find_map(|version| version.get("schema")).cloned()?;
    for version in versions {
        version.as_object_mut()?.entry("schema").or_insert_with(|| schema.clone());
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
    use serde_json::json;

    use super::*;
    use crate::Kinds;

    #[test]
    fn built_in_crds_define_the_gateway_api_kinds() {
        let kinds: Vec<String> = KINDS.keys().map(ToString::to_string).collect();
        let group = "gateway.networking.k8s.io";
        let wanted = ["GRPCRoute", "Gateway", "GatewayClass", "HTTPRoute", "ReferenceGrant"];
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
