//! The labels and annotations in the domain `mainstay.io`, with their places and values, so that a
//! key without an effect gets a warning. A feature with a subdomain validates the names in it.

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
const KEYS: [OwnKey; 17] = [
    annotation("allow-downgrade", &WORKLOADS, &["true", "false"]),
    annotation("allowed-external-ips", &["Namespace"], &[]),
    annotation("canary", &["Deployment"], &[]),
    annotation("depends-on", &[], &[]),
    annotation("existing-data", &["PersistentVolumeClaim"], &["use", "ignore"]),
    annotation("hand-over-to", &[], &[]),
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

/// The subdomains with the settings of a feature, each with the kind that they belong on.
const SUBDOMAINS: [(&str, &[&str]); 2] =
    [("canary", &["Deployment"]), ("replication", &["Service"])];

/// The subdomains of keys that the cluster writes.
const CLUSTER_SUBDOMAINS: [&str; 4] = ["daemonset", "local", "node", "trash.local"];

/// The metadata of an object, and that of the objects that it creates.
const PLACES: [&str; 4] = [
    "/metadata",
    "/spec/jobTemplate/metadata",
    "/spec/template/metadata",
    "/spec/jobTemplate/spec/template/metadata",
];

/// The warnings about a manifest, each with its field.
pub(crate) fn warnings(manifest: &Value) -> Vec<(String, String)> {
    let (kind, mut found) = (manifest["kind"].as_str().unwrap_or_default(), Vec::new());
    for (place, map) in
        PLACES.iter().flat_map(|place| ["annotations", "labels"].map(|map| (*place, map)))
    {
        for (key, value) in
            manifest.pointer(place).and_then(|meta| meta[map].as_object()).into_iter().flatten()
        {
            let is_template = place != PLACES[0];
            // A kustomization copies its common annotations to pod templates.
            if is_template && manifest["metadata"][map].get(key).is_some() {
                continue;
            }
            let kind = Some(kind).filter(|_| !is_template);
            let advice = match key.split_once('/') {
                Some(("mainstay.io", name)) if !CLUSTER_KEYS.contains(&name) => {
                    advice(name, value, map, kind)
                }
                Some((domain, _)) => domain
                    .strip_suffix(".mainstay.io")
                    .and_then(|name| subdomain_advice(name, map, kind)),
                None => None,
            };
            found.extend(advice.map(|text| {
                (format!("{}.{map}", place[1..].replace('/', ".")), format!("{key} {text}"))
            }));
        }
    }
    found
}

fn subdomain_advice(name: &str, map: &str, kind: Option<&str>) -> Option<String> {
    match SUBDOMAINS.iter().find(|(own, _)| *own == name) {
        _ if CLUSTER_SUBDOMAINS.contains(&name) => None,
        Some((_, kinds))
            if map == "annotations" && kind.is_some_and(|kind| kinds.contains(&kind)) =>
        {
            None
        }
        Some((_, kinds)) => Some(misplaced("annotations", kinds)),
        None => {
            let names = SUBDOMAINS.map(|(own, _)| own.to_owned());
            Some(unknown(nearest(name, &names).map(|other| format!("{other}.mainstay.io"))))
        }
    }
}

fn unknown(nearest: Option<String>) -> String {
    let hint = nearest.map(|other| format!(": did you mean {other}?"));
    format!("is unknown and has no effect{}", hint.unwrap_or_default())
}

fn misplaced(map: &str, kinds: &[&str]) -> String {
    let kinds = if kinds.is_empty() { "object".to_owned() } else { kinds.join(" or ") };
    format!("has no effect here: put it in metadata.{map} of the {kinds}")
}

/// What is wrong with a key in a map of an object of `kind`, or else of a pod template.
fn advice(name: &str, value: &Value, map: &str, kind: Option<&str>) -> Option<String> {
    let named = Vec::from_iter(KEYS.iter().filter(|key| key.name == name));
    let Some(first) = named.first() else {
        let names = KEYS.map(|key| key.name.to_owned());
        return Some(unknown(nearest(name, &names).map(|other| format!("mainstay.io/{other}"))));
    };
    let fits = |key: &&&OwnKey| {
        key.maps.contains(&map)
            && kind.map_or(key.maps == ["labels"], |kind| {
                key.kinds.is_empty() || key.kinds.contains(&kind)
            })
    };
    let Some(key) = named.iter().find(fits) else {
        let kinds = Vec::from_iter(named.iter().flat_map(|key| key.kinds).copied());
        return Some(misplaced(first.maps[0], &kinds));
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

    #[test]
    fn settings_in_a_subdomain_belong_on_the_kind_of_their_feature() {
        let warning = |kind: &str, key: &str| {
            let manifest = json!({ "kind": kind, "metadata": { "annotations": { key: "1" } } });
            warnings(&manifest).pop().map(|(_, message)| message).unwrap_or_default()
        };
        assert_eq!(warning("Deployment", "canary.mainstay.io/replicas"), "");
        assert_eq!(warning("Secret", "local.mainstay.io/created-by"), "");
        assert!(warning("Deployment", "replication.mainstay.io/port").ends_with("of the Service"));
        assert!(warning("Deployment", "canery.mainstay.io/job").ends_with("canary.mainstay.io?"));
    }
}
