//! Fields that are stored but have no effect yet: each gives a warning with its name.

use serde_json::Value;

use crate::{KindInfo, meta::field::Check};

/// Fields of a pod's spec: devices from drivers of Kubernetes.
const POD: [&str; 1] = ["resourceClaims"];
/// The fields of a volume that have an effect: its name, and the sources that are mounted.
const VOLUMES_ACTED_ON: [&str; 11] = [
    "name",
    "configMap",
    "secret",
    "emptyDir",
    "hostPath",
    "downwardAPI",
    "projected",
    "image",
    "persistentVolumeClaim",
    "ephemeral",
    "nfs",
];
/// Fields of an Ingress' spec: backends that are not Services.
const INGRESS: [&str; 2] = ["defaultBackend.resource", "rules[].http.paths[].backend.resource"];
/// Fields of a PVC spec: the source of its initial data.
const CLAIM: [&str; 2] = ["dataSourceRef", "dataSource"];

/// A field that may occur in several places of a pod's spec, and has no effect.
#[derive(Debug)]
pub struct IgnoredField {
    /// The names of the fields that contain it.
    pub parents: &'static [&'static str],
    /// Its own name.
    pub name: &'static str,
    /// The value that describes what happens anyway, if any.
    pub supported: &'static str,
    /// What the user will notice.
    pub effect: &'static str,
}

const fn ignored(
    parents: &'static [&'static str],
    name: &'static str,
    supported: &'static str,
    effect: &'static str,
) -> IgnoredField {
    IgnoredField { parents, name, supported, effect }
}

/// All such fields.
pub const IGNORED_POD_FIELDS: &[IgnoredField] = &[
    ignored(&["spec"], "evictionResponders", "", "an eviction does not wait for responders"),
    ignored(&["spec"], "schedulingGroup", "", "the pod is scheduled on its own"),
    ignored(&["securityContext"], "seLinuxChangePolicy", "", "volumes are not relabeled"),
    ignored(&["securityContext"], "windowsOptions", "", "all nodes run Linux"),
    ignored(&["valueFrom"], "fileKeyRef", "", "the variable is empty"),
    ignored(&["resources"], "claims", "", "the container gets no devices"),
    ignored(&["volumeMounts"], "bindMountOptions", "", "the mount has the default options"),
    ignored(&["volumeMounts"], "recursiveReadOnly", "Disabled", "nested mounts may stay writable"),
    ignored(&["grpc"], "mode", "Plaintext", "the probe connects without TLS"),
    ignored(&["httpGet"], "protocol", "HTTP1", "the request uses HTTP/1.1"),
    ignored(&["emptyDir"], "medium", "Memory", "the volume is a directory on disk"),
    ignored(&["emptyDir"], "mode", "", "the directory is writable by all users"),
    ignored(
        &["configMap", "secret", "downwardAPI", "projected"],
        "defaultUser",
        "",
        "the files do not get this owner (fsGroup sets their group)",
    ),
    ignored(
        &["items", "serviceAccountToken", "clusterTrustBundle", "podCertificate"],
        "user",
        "",
        "the file does not get this owner (fsGroup sets its group)",
    ),
];

/// Fields of a PVC spec that do not change its volume.
const CLAIM_SETTINGS: [&str; 2] = ["resources.limits", "volumeAttributesClassName"];

/// The fields that have no effect, by the part of the object. `[]` stands for every item of a list.
pub fn inert_fields() -> [(&'static str, &'static [&'static str]); 5] {
    [
        ("the Pod spec, including templates", &POD),
        ("the Ingress spec", &INGRESS),
        ("the PVC spec, including templates (the PVC stays `Pending`)", &CLAIM),
        ("the PVC spec, including templates (the volume is unaffected)", &CLAIM_SETTINGS),
        ("the Job template of a CronJob (a Job with this field is rejected)", &["scheduling"]),
    ]
}

/// The sources of volumes that are mounted into pods.
pub fn mounted_volumes() -> impl Iterator<Item = &'static str> {
    VOLUMES_ACTED_ON.into_iter().filter(|field| *field != "name")
}

/// Warns of every field that is set but has no effect.
pub(crate) fn warn(info: &KindInfo, value: &Value, check: &mut Check) {
    if info.inert {
        let text = format!("{} has no controller: {TEXT}", info.kind);
        check.warn("kind", text);
    }
    if info.kind == "StatefulSet" {
        let templates = value["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten();
        for (i, template) in templates.enumerate() {
            claim(&template["spec"], &format!("spec.volumeClaimTemplates[{i}].spec"), check);
        }
    }
    match info.kind.as_str() {
        "PersistentVolumeClaim" => claim(&value["spec"], "spec", check),
        "PodTemplate" => pod(&value["template"]["spec"], "template.spec", check),
        "Pod" => pod(&value["spec"], "spec", check),
        "Deployment"
        | "ReplicaSet"
        | "ReplicationController"
        | "StatefulSet"
        | "DaemonSet"
        | "Job" => {
            pod(&value["spec"]["template"]["spec"], "spec.template.spec", check);
        }
        "CronJob" => {
            find(
                &value["spec"],
                "jobTemplate.spec.scheduling",
                "spec".to_owned(),
                "its Jobs are rejected",
                check,
            );
            let spec = &value["spec"]["jobTemplate"]["spec"]["template"]["spec"];
            pod(spec, "spec.jobTemplate.spec.template.spec", check);
        }
        "Ingress" => {
            INGRESS.iter().for_each(|path| {
                find(
                    &value["spec"],
                    path,
                    "spec".to_owned(),
                    "only Service backends get requests",
                    check,
                )
            });
        }
        _ => {}
    }
}

pub(crate) const TEXT: &str = "accepted but not implemented yet";

/// The reason why a pod gets no devices, and no volumes of other sources.
const NO_DRIVERS: &str = "requires a kubelet driver, which Docker does not provide";

/// Warns of the [`IGNORED_POD_FIELDS`] in a value. The path is built only for a warning.
fn nested(value: &Value, parent: &str, at: &dyn Fn() -> String, check: &mut Check) {
    for (i, item) in value.as_array().into_iter().flatten().enumerate() {
        nested(item, parent, &|| format!("{}[{i}]", at()), check);
    }
    for (name, inner) in value.as_object().into_iter().flatten() {
        let at = || format!("{}.{name}", at());
        match IGNORED_POD_FIELDS
            .iter()
            .find(|one| one.name == name && one.parents.contains(&parent))
        {
            Some(field)
                if inner == field.supported
                    || inner == ""
                    || inner.as_object().is_some_and(serde_json::Map::is_empty) => {}
            Some(field) => check.warn(at(), format!("{}: {TEXT}", field.effect)),
            None => nested(inner, name, &at, check),
        }
    }
}

fn pod(spec: &Value, at: &str, check: &mut Check) {
    nested(spec, "spec", &|| at.to_owned(), check);
    for field in POD.iter().filter(|field| spec.get(field).is_some()) {
        check.warn(format!("{at}.{field}"), format!("{NO_DRIVERS}: {TEXT}"));
    }
    for (i, volume) in spec["volumes"].as_array().into_iter().flatten().enumerate() {
        let template = &volume["ephemeral"]["volumeClaimTemplate"]["spec"];
        if template.is_object() {
            claim(
                template,
                &format!("{at}.volumes[{i}].ephemeral.volumeClaimTemplate.spec"),
                check,
            );
        }
        let other = volume.as_object().into_iter().flatten().map(|(key, _)| key);
        for source in other.filter(|k| !VOLUMES_ACTED_ON.contains(&k.as_str())) {
            check.warn(format!("{at}.volumes[{i}].{source}"), format!("{NO_DRIVERS}: {TEXT}"));
        }
    }
}

/// Warns about a PVC that requests data from a snapshot, another PVC or a volume populator.
fn claim(spec: &Value, at: &str, check: &mut Check) {
    CLAIM_SETTINGS
        .iter()
        .for_each(|path| find(spec, path, at.to_owned(), "the volume is unaffected", check));
    let source = CLAIM.into_iter().find(|field| spec[*field].is_object());
    if let Some(field) = source {
        let text = format!(
            "a new PVC stays Pending until a PersistentVolume is reserved for it, or dataSource \
             and dataSourceRef are removed: {TEXT}"
        );
        check.warn(format!("{at}.{field}"), text);
    }
}

/// Follows `path` from `here`, and warns of the value at its end.
fn find(here: &Value, path: &str, at: String, effect: &str, check: &mut Check) {
    let (step, rest) = path.split_once('.').map_or((path, None), |(s, r)| (s, Some(r)));
    let (name, each) = step.strip_suffix("[]").map_or((step, false), |name| (name, true));
    let Some(next) = here.get(name) else { return };
    let at = format!("{at}.{name}");
    match (each, rest) {
        (true, Some(rest)) => {
            for (i, item) in next.as_array().into_iter().flatten().enumerate() {
                find(item, rest, format!("{at}[{i}]"), effect, check);
            }
        }
        (_, Some(rest)) => find(next, rest, at, effect, check),
        (_, None) => {
            let empty = next.as_object().is_some_and(serde_json::Map::is_empty);
            if !empty {
                check.warn(at, format!("{effect}: {TEXT}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;

    /// A value for each path below `schema` to a field that is not in `known`.
    fn samples(root: &Value, schema: &Value, known: &BTreeSet<(&str, &str)>) -> Vec<Value> {
        if schema["items"].is_object() {
            return samples(root, &schema["items"], known).iter().map(|one| json!([one])).collect();
        }
        let Some(reference) = schema["$ref"].as_str().filter(|to| !to.ends_with(".ObjectMeta"))
        else {
            return Vec::new();
        };
        let type_name = reference.rsplit('.').next().unwrap();
        let fields = root.pointer(&reference[1..]).unwrap()["properties"].as_object();
        Vec::from_iter(fields.into_iter().flatten().flat_map(|(name, inner)| {
            let values = if known.contains(&(type_name, &format!("-{name}"))) {
                Vec::new()
            } else if known.contains(&(type_name, name)) {
                samples(root, inner, known)
            } else {
                vec![json!({ "set": true })]
            };
            values.into_iter().map(move |value| json!({ name: value }))
        }))
    }

    #[test]
    fn every_field_of_the_schema_takes_effect_or_causes_a_warning() {
        let lines =
            include_str!("effective_fields.txt").lines().filter_map(|line| line.split_once(": "));
        let known =
            lines.flat_map(|(of, names)| names.split(' ').map(move |name| (of, name))).collect();
        let (schemas, mut count) = (crate::schemas(), 0);
        for kind in
            ["Pod", "Service", "Job", "StatefulSet", "PersistentVolumeClaim", "ResourceQuota"]
        {
            let info = crate::registry().iter().find(|info| info.kind == kind).unwrap();
            let root = &schemas
                [&format!("{}_{kind}.json", info.api_version.replace('/', "_")).to_lowercase()];
            for spec in samples(root, &root["properties"]["spec"], &known) {
                let mut check = Check::default();
                warn(info, &json!({ "spec": spec }), &mut check);
                assert_eq!(check.warnings.len(), 1, "{kind} {spec}: implement it, or warn of it");
                count += 1;
            }
        }
        assert!(count > 200, "only {count} fields were reached");
    }
}
