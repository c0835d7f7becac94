//! Volumes of a pod.

use k8s_openapi::api::core::v1::Volume;
use model::Quantity;
use serde_json::Value;

use super::{
    mount::Volumes,
    projected,
    projected::{items, mode},
};
use crate::{
    core::{
        persistent_volume_claim, volume_source,
        volume_source::{host_path, nfs},
    },
    meta,
    meta::{field::Check, names},
};

const PULL_POLICIES: [&str; 3] = ["Always", "IfNotPresent", "Never"];

/// Validates the volumes of a pod; returns those that containers may mount.
pub(crate) fn validate_all<'a>(at: &str, volumes: &'a [Volume], check: &mut Check) -> Volumes<'a> {
    let mut valid = Volumes::new();
    for (i, volume) in volumes.iter().enumerate() {
        let at = format!("{at}.volumes[{i}]");
        let (field, found) = (format!("{at}.name"), check.errors.len());
        validate_sources(&at, volume, check);
        if volume.name.is_empty() {
            check.required(&field, "");
        } else {
            check.text(&field, &volume.name, names::dns1123_label(&volume.name));
        }
        if valid.contains_key(volume.name.as_str()) {
            check.duplicate(field, &volume.name);
        }
        if check.errors.len() == found {
            valid.insert(&volume.name, volume);
        }
    }
    valid
}

/// The order in which Kubernetes checks sources: the first one that is set is used.
const ORDER: [&str; 30] = [
    "emptyDir",
    "hostPath",
    "gitRepo",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "secret",
    "nfs",
    "iscsi",
    "glusterfs",
    "flocker",
    "persistentVolumeClaim",
    "rbd",
    "cinder",
    "cephfs",
    "quobyte",
    "downwardAPI",
    "fc",
    "flexVolume",
    "configMap",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "storageos",
    "projected",
    "scaleIO",
    "csi",
    "ephemeral",
    "image",
];

/// Sources that Kubernetes has removed, with the versions in which they were deprecated and stopped
/// working.
const GIVEN_UP: [(&str, &str, &str); 8] = [
    ("rbd", "v1.28", "v1.31"),
    ("cephfs", "v1.28", "v1.31"),
    ("flocker", "v1.22", "v1.25"),
    ("glusterfs", "v1.25", "v1.26"),
    ("scaleIO", "v1.16", "v1.22"),
    ("storageOS", "v1.22", "v1.25"),
    ("quobyte", "v1.22", "v1.25"),
    ("photonPersistentDisk", "v1.11", "v1.16"),
];

fn validate_sources(at: &str, volume: &Volume, check: &mut Check) {
    // A volume has thirty optional sources, which are easier to count in JSON.
    let value = serde_json::to_value(volume).unwrap_or(Value::Null);
    let mut set: Vec<&str> = value
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, _)| key.as_str())
        .filter(|k| *k != "name")
        .collect();
    set.sort_by_key(|k| ORDER.iter().position(|o| o == k).unwrap_or(ORDER.len()));
    for other in set.iter().skip(1) {
        check.forbidden(format!("{at}.{other}"), "may not specify more than 1 volume type");
    }
    let given_up =
        |(name, _, _): &&(&str, &str, &str)| set.iter().any(|s| s.eq_ignore_ascii_case(name));
    for (source, old, gone) in GIVEN_UP.iter().filter(given_up) {
        let text = format!("deprecated in {old}, non-functional in {gone}+");
        check.warn(format!("{at}.{source}"), text);
    }
    match set.first().copied() {
        None => check.required(at, "must specify a volume type"),
        Some("emptyDir") => validate_empty_dir(at, volume, check),
        Some("hostPath") => volume.host_path.iter().for_each(|s| host_path(at, s, check)),
        Some("nfs") => volume.nfs.iter().for_each(|s| nfs(at, s, check)),
        Some(first) => {
            volume_source::validate(at, first, &value[first], check);
            validate_files(&format!("{at}.{first}"), first, volume, check);
        }
    }
}

fn validate_empty_dir(at: &str, volume: &Volume, check: &mut Check) {
    let limit = volume.empty_dir.as_ref().and_then(|e| e.size_limit.as_ref());
    if limit.is_some_and(|l| Quantity::of(l).is_negative()) {
        let text = "SizeLimit field must be a valid resource quantity";
        check.forbidden(format!("{at}.emptyDir.sizeLimit"), text);
    }
}

/// Validates the files of sources that have files.
fn validate_files(at: &str, first: &str, volume: &Volume, check: &mut Check) {
    match first {
        "secret" => {
            let Some(source) = &volume.secret else { return };
            mode(&format!("{at}.defaultMode"), source.default_mode, check);
            items(at, source.items.as_deref().unwrap_or_default(), check);
        }
        "configMap" => {
            let Some(source) = &volume.config_map else { return };
            mode(&format!("{at}.defaultMode"), source.default_mode, check);
            items(at, source.items.as_deref().unwrap_or_default(), check);
        }
        "downwardAPI" => {
            let Some(source) = &volume.downward_api else { return };
            mode(&format!("{at}.defaultMode"), source.default_mode, check);
            for file in source.items.iter().flatten() {
                projected::downward_file(at, file, check);
            }
        }
        "projected" => {
            volume.projected.iter().for_each(|source| projected::validate(at, source, check));
        }
        "image" => {
            let source = volume.image.clone().unwrap_or_default();
            let policy = source.pull_policy.unwrap_or_default();
            check.one_of(format!("{at}.pullPolicy"), &policy, &PULL_POLICIES);
        }
        "ephemeral" => {
            let field = format!("{at}.volumeClaimTemplate");
            match volume.ephemeral.as_ref().and_then(|e| e.volume_claim_template.as_ref()) {
                None => check.required(field, ""),
                Some(template) => {
                    let meta = template.metadata.clone().unwrap_or_default();
                    let at_meta = format!("{field}.metadata");
                    for (part, is_set) in [
                        ("name", meta.name.is_some()),
                        ("finalizers", meta.finalizers.is_some()),
                        ("ownerReferences", meta.owner_references.is_some()),
                    ] {
                        if is_set {
                            check.forbidden(format!("{at_meta}.{part}"), "cannot be set");
                        }
                    }
                    let (labels, notes) = (meta.labels.as_ref(), meta.annotations.as_ref());
                    meta::validate_labels(&format!("{at_meta}.labels"), labels, check);
                    meta::validate_annotations(&format!("{at_meta}.annotations"), notes, check);
                    let at = format!("{field}.spec");
                    persistent_volume_claim::validate_spec(&at, &template.spec, check);
                }
            }
        }
        _ => {}
    }
}
