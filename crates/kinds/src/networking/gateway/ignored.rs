//! Warns of fields of the Gateway API that are accepted and have no effect.

use serde_json::Value;

use super::GATEWAY_GROUP;
use crate::meta::field::Check;

const TEXT: &str = "accepted but not implemented yet";

/// The fields of a Gateway's spec without effect. Only a repository's own definitions have the
/// last one.
const GATEWAY_FIELDS: [&str; 5] = [
    "infrastructure/annotations",
    "infrastructure/labels",
    "infrastructure/parametersRef",
    "tls/backend",
    "defaultScope",
];

/// The fields of a route's rule without effect.
const RULE_FIELDS: [&str; 2] = ["retry", "sessionPersistence"];

/// Adds a warning for each such field of an object; objects of other groups have none.
pub(crate) fn warn_of_ignored_fields(value: &Value, check: &mut Check) {
    let group = value["apiVersion"].as_str().and_then(|version| version.split('/').next());
    if group != Some(GATEWAY_GROUP) {
        return;
    }
    let spec = &value["spec"];
    match value["kind"].as_str() {
        Some("Gateway") => {
            for path in GATEWAY_FIELDS {
                if spec.pointer(&format!("/{path}")).is_some() {
                    check.warn(format!("spec.{}", path.replace('/', ".")), TEXT);
                }
            }
            let from = spec.pointer("/allowedListeners/namespaces/from");
            if from.is_some_and(|from| from != "None") {
                check.warn("spec.allowedListeners", TEXT);
            }
        }
        Some("HTTPRoute" | "GRPCRoute") => {
            for (i, rule) in spec["rules"].as_array().into_iter().flatten().enumerate() {
                for field in RULE_FIELDS.into_iter().filter(|field| rule.get(field).is_some()) {
                    check.warn(format!("spec.rules[{i}].{field}"), TEXT);
                }
            }
        }
        Some(kind @ ("BackendTLSPolicy" | "TCPRoute" | "TLSRoute" | "UDPRoute")) => {
            check.warn("kind", format!("{kind} is stored, but mainstay's Gateways ignore it"));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(api_version: &str, kind: &str, spec: &Value) -> Vec<String> {
        let mut check = Check::default();
        let value = json!({ "apiVersion": api_version, "kind": kind, "spec": spec });
        warn_of_ignored_fields(&value, &mut check);
        check.warnings.into_iter().map(|warning| warning.field).collect()
    }

    #[test]
    fn unsupported_gateway_api_fields_are_listed() {
        let version = "gateway.networking.k8s.io/v1";
        let route = json!({ "rules": [{}, { "retry": { "attempts": 3 } }] });
        assert_eq!(fields(version, "HTTPRoute", &route), ["spec.rules[1].retry"]);
        assert_eq!(fields("example.com/v1", "HTTPRoute", &route), [""; 0]);
        let gateway = |from: &str| {
            let allowed = json!({ "namespaces": { "from": from } });
            json!({ "tls": { "backend": {} }, "allowedListeners": allowed })
        };
        assert_eq!(fields(version, "Gateway", &gateway("None")), ["spec.tls.backend"]);
        let both = ["spec.tls.backend", "spec.allowedListeners"];
        assert_eq!(fields(version, "Gateway", &gateway("All")), both);
    }
}
