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

/// The fields that have no effect, by the part of the object. `[]` stands for every item of a list.
pub fn inert_fields() -> [(&'static str, &'static [&'static str]); 3] {
    [
        ("the Pod spec, including templates", &POD),
        ("the Ingress spec", &INGRESS),
        ("the PVC spec, including templates (the PVC stays `Pending`)", &CLAIM),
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
            let spec = &value["spec"]["jobTemplate"]["spec"]["template"]["spec"];
            pod(spec, "spec.jobTemplate.spec.template.spec", check);
        }
        "Ingress" => {
            INGRESS.iter().for_each(|path| find(&value["spec"], path, "spec".to_owned(), check));
        }
        _ => {}
    }
}

pub(crate) const TEXT: &str = "accepted but not implemented yet";

/// The reason why a pod gets no devices, and no volumes of other sources.
const NO_DRIVERS: &str = "requires a kubelet driver, which Docker does not provide";

fn pod(spec: &Value, at: &str, check: &mut Check) {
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
fn find(here: &Value, path: &str, at: String, check: &mut Check) {
    let (step, rest) = path.split_once('.').map_or((path, None), |(s, r)| (s, Some(r)));
    let (name, each) = step.strip_suffix("[]").map_or((step, false), |name| (name, true));
    let Some(next) = here.get(name) else { return };
    let at = format!("{at}.{name}");
    match (each, rest) {
        (true, Some(rest)) => {
            for (i, item) in next.as_array().into_iter().flatten().enumerate() {
                find(item, rest, format!("{at}[{i}]"), check);
            }
        }
        (_, Some(rest)) => find(next, rest, at, check),
        (_, None) => {
            let empty = next.as_object().is_some_and(serde_json::Map::is_empty);
            if !empty {
                check.warn(at, TEXT);
            }
        }
    }
}
