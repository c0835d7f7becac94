//! The labels and annotations in the domain `mainstay.io`, with their places and values, so that a
//! key without an effect gets a warning. Each feature validates its own subdomain.

use serde_json::Value;

use crate::suggest::nearest;

/// One key that has an effect in one kind of place.
struct OwnKey {
    name: &'static str,
    /// `annotations`, `labels`, or both.
    maps: &'static [&'static str],
    /// The kinds on whose metadata it has an effect; empty for all.
    kinds: &'static [&'static str],
    /// Its values; empty if its feature validates them.
    values: &'static [&'static str],
}

const fn annotation(
    name: &'static str,
    kinds: &'static [&'static str],
    values: &'static [&'static str],
) -> OwnKey {
    OwnKey { name, maps: &["annotations"], kinds, values }
}

const WORKLOADS: [&str; 8] = [
    "Deployment",
    "StatefulSet",
    "DaemonSet",
    "ReplicaSet",
    "ReplicationController",
    "Job",
    "CronJob",
    "Pod",
];

/// The keys that users set.
const KEYS: [OwnKey; 16] = [
    annotation("allow-downgrade", &WORKLOADS, &["true", "false"]),
    annotation("allowed-external-ips", &["Namespace"], &[]),
    annotation("canary", &["Deployment"], &[]),
    annotation("depends-on", &[], &[]),
    annotation("existing-data", &["PersistentVolumeClaim"], &["use", "ignore"]),
    annotation("hook", &[], &[]),
    annotation("hook-delete-policy", &["Job", "Pod"], &[]),
    annotation("hook-scope", &["Job", "Pod"], &[]),
    annotation("ignore-annotations", &["Ingress"], &[]),
    annotation("order-scope", &[], &[]),
    OwnKey { name: "recovery-record", maps: &["labels"], kinds: &[], values: &["true", "false"] },
    annotation("replicated", &["Service"], &[]),
    annotation("reserved-hosts", &["Namespace"], &[]),
    annotation("wave", &[], &[]),
    OwnKey {
        name: "writes",
        maps: &["annotations", "labels"],
        kinds: &["Namespace"],
        values: &["commit", "direct", "refuse"],
    },
    annotation("writes", &["ServiceAccount"], &["commit", "runtime"]),
];

/// The keys that the cluster writes, which reach manifests through rendering or `kubectl get`.
const CLUSTER_KEYS: [&str; 13] = [
    "acme-directory",
    "acme-hosts",
    "acme-renew-at",
    "canary-release",
    "commit",
    "config-revision",
    "helm-record",
    "release",
    "release-name",
    "release-namespace",
    "sealed",
    "source",
    "traffic-split",
];

/// The metadata of an object, and that of its pods.
const PLACES: [&str; 3] =
    ["/metadata", "/spec/template/metadata", "/spec/jobTemplate/spec/template/metadata"];

/// The warnings about a manifest, each with its field.
pub(crate) fn warnings(manifest: &Value) -> Vec<(String, String)> {
    let (kind, mut found) = (manifest["kind"].as_str().unwrap_or_default(), Vec::new());
    for (place, map) in
        PLACES.iter().flat_map(|place| ["annotations", "labels"].map(|map| (*place, map)))
    {
        for (key, value) in
            manifest.pointer(place).and_then(|meta| meta[map].as_object()).into_iter().flatten()
        {
            let Some(name) = key.strip_prefix("mainstay.io/") else { continue };
            let is_template = place != PLACES[0];
            // A kustomization copies its common annotations to pod templates.
            if CLUSTER_KEYS.contains(&name)
                || is_template && manifest["metadata"][map].get(key).is_some()
            {
                continue;
            }
            let advice = advice(name, value, map, Some(kind).filter(|_| !is_template));
            found.extend(advice.map(|text| {
                (format!("{}.{map}", place[1..].replace('/', ".")), format!("{key} {text}"))
            }));
        }
    }
    found
}

/// What is wrong with a key in a map of an object of `kind`, or else of a pod template.
fn advice(name: &str, value: &Value, map: &str, kind: Option<&str>) -> Option<String> {
    let named = Vec::from_iter(KEYS.iter().filter(|key| key.name == name));
    let Some(first) = named.first() else {
        let names = KEYS.map(|key| key.name.to_owned());
        let hint =
            nearest(name, &names).map(|other| format!(": did you mean mainstay.io/{other}?"));
        return Some(format!("is unknown and has no effect{}", hint.unwrap_or_default()));
    };
    let fits = |key: &&&OwnKey| {
        key.maps.contains(&map)
            && kind.map_or(key.maps == ["labels"], |kind| {
                key.kinds.is_empty() || key.kinds.contains(&kind)
            })
    };
    let Some(key) = named.iter().find(fits) else {
        let kinds = Vec::from_iter(named.iter().flat_map(|key| key.kinds).copied()).join(" or ");
        let kinds = if kinds.is_empty() { "object" } else { &kinds };
        return Some(format!(
            "has no effect here: put it in metadata.{} of the {kinds}",
            first.maps[0]
        ));
    };
    let is_valid = key.values.is_empty() || key.values.iter().any(|one| value == one);
    (!is_valid).then(|| format!("must be {}, not {value}", key.values.join(" or ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::warnings;

    #[test]
    fn unknown_and_misplaced_keys_and_wrong_values_get_a_warning() {
        let own = json!({ "mainstay.io/wave": "1", "mainstay.io/cannary": "5%", "mainstay.io/replicated": "true", "mainstay.io/allow-downgrade": "yes" });
        let pod = json!({ "metadata": { "annotations": { "mainstay.io/wave": "1", "mainstay.io/canary": "5%" } } });
        let manifest = json!({ "kind": "Deployment", "metadata": { "annotations": own }, "spec": { "template": pod } });
        assert_eq!(
            Vec::from_iter(warnings(&manifest).into_iter().map(|(_, message)| message)),
            [
                "mainstay.io/allow-downgrade must be true or false, not \"yes\"",
                "mainstay.io/cannary is unknown and has no effect: did you mean mainstay.io/canary?",
                "mainstay.io/replicated has no effect here: put it in metadata.annotations of the Service",
                "mainstay.io/canary has no effect here: put it in metadata.annotations of the Deployment",
            ]
        );
    }
}
