//! The certificates of ClusterTrustBundles, as a file of a pod.

use std::collections::BTreeSet;

use k8s_openapi::api::{
    certificates::v1::ClusterTrustBundle, core::v1::ClusterTrustBundleProjection,
};
use model::{Key, Object, Selector};

use super::env::Scope;

/// The end of each certificate.
const END: &str = "-----END CERTIFICATE-----";

/// The certificates that a projection selects, each once, or the reason why there are none.
pub(crate) fn certificates(
    projection: &ClusterTrustBundleProjection,
    scope: Scope<'_>,
) -> Result<String, String> {
    let found = match (&projection.name, &projection.signer_name) {
        (Some(name), _) => {
            let object = scope.objects.get(&Key::of::<ClusterTrustBundle>("", name));
            object.and_then(Object::view).into_iter().collect()
        }
        (None, Some(signer)) => of_signer(signer, projection, scope)?,
        (None, None) => vec![],
    };
    if found.is_empty() && projection.optional != Some(true) {
        return Err(match &projection.name {
            Some(name) => format!("clustertrustbundle {name:?} not found"),
            None => "combination of signerName and labelSelector matched zero ClusterTrustBundles"
                .to_owned(),
        });
    }
    let bundles = found.iter().map(|bundle| bundle.spec.trust_bundle.as_str());
    let each = bundles.flat_map(|text| text.split_inclusive(END)).map(str::trim);
    let unique: BTreeSet<&str> = each.filter(|certificate| certificate.ends_with(END)).collect();
    Ok(unique.into_iter().map(|certificate| format!("{certificate}\n")).collect())
}

/// The bundles of a signer: none without a selector, all with an empty selector.
fn of_signer<'a>(
    signer: &str,
    projection: &ClusterTrustBundleProjection,
    scope: Scope<'a>,
) -> Result<Vec<&'a ClusterTrustBundle>, String> {
    let Some(selector) = &projection.label_selector else { return Ok(vec![]) };
    let selector = Selector::from_label_selector(selector).map_err(|e| e.to_string())?;
    let bundles = scope.objects.views::<ClusterTrustBundle>();
    let is_selected = |bundle: &&ClusterTrustBundle| {
        let labels = bundle.metadata.labels.as_ref();
        bundle.spec.signer_name.as_deref() == Some(signer) && selector.matches(labels)
    };
    Ok(bundles.filter(is_selected).collect())
}

#[cfg(test)]
mod tests {
    use model::NodeName;
    use serde_json::{Value, json};

    use super::*;
    use crate::{NodeFacts, pod::credentials::Credentials};

    fn pem(name: &str) -> String {
        format!("-----BEGIN CERTIFICATE-----\n{name}\n{END}\n")
    }

    fn shown(projection: Value) -> Result<String, String> {
        let bundle = |name: &str, signer: Option<&str>, stage: &str, text: String| {
            let object = json!({"apiVersion": "certificates.k8s.io/v1",
                "kind": "ClusterTrustBundle",
                "metadata": {"name": name, "labels": {"stage": stage}},
                "spec": {"signerName": signer, "trustBundle": text}});
            Object::from_value(&object).unwrap()
        };
        let objects = [
            bundle("own", None, "", pem("own")),
            bundle("a:b:1", Some("a/b"), "live", pem("one") + &pem("two")),
            bundle("a:b:2", Some("a/b"), "old", pem("two") + &pem("three")),
            bundle("c:d:1", Some("c/d"), "live", pem("other")),
        ];
        let node = NodeFacts {
            name: NodeName::new("n1"),
            ip: "192.0.2.1".into(),
            second_ip: None,
            cpu_milli: 1000,
            memory_bytes: 1000,
        };
        let (pod, objects, credentials) =
            (Default::default(), objects.into_iter().collect(), Credentials::new());
        let scope = Scope {
            pod: &pod,
            objects: &objects,
            node: &node,
            pod_ips: crate::network::ipam::Addresses::default(),
            credentials: &credentials,
        };
        let mut projection = projection;
        projection["path"] = "ca.pem".into();
        certificates(&serde_json::from_value(projection).unwrap(), scope)
    }

    #[test]
    fn trust_bundles_are_selected_by_name_or_by_signer_and_labels() {
        assert_eq!(shown(json!({"name": "own"})), Ok(pem("own")));
        let all = json!({"signerName": "a/b", "labelSelector": {}});
        assert_eq!(shown(all), Ok(pem("one") + &pem("three") + &pem("two")));
        let some = json!({"signerName": "a/b", "labelSelector": {"matchLabels": {"stage": "old"}}});
        assert_eq!(shown(some), Ok(pem("three") + &pem("two")));
    }

    #[test]
    fn missing_trust_bundle_is_an_error_unless_optional() {
        assert_eq!(
            shown(json!({"name": "gone"})),
            Err("clustertrustbundle \"gone\" not found".into())
        );
        assert!(shown(json!({"signerName": "a/b"})).is_err());
        assert_eq!(shown(json!({"signerName": "a/b", "optional": true})), Ok(String::new()));
    }
}
