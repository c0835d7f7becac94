//! PersistentVolumes: storage that exists before a PVC uses it.

use k8s_openapi::api::core::v1::{
    ObjectReference, PersistentVolume, PersistentVolumeSpec, PersistentVolumeStatus,
};
use model::Quantity;
use serde_json::{Map, Value};

use super::{
    pod::{affinity, mount},
    volume_source,
};
use crate::{
    Kind,
    core::pod::defaults::fill,
    meta::{field::Check, names, quantity},
};

pub(crate) const ACCESS_MODES: [&str; 4] =
    ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
pub(crate) const VOLUME_MODES: [&str; 2] = ["Block", "Filesystem"];
/// Fields of the spec that say how a volume is used; every other field is a source of the volume.
const NOT_SOURCES: [&str; 9] = [
    "accessModes",
    "capacity",
    "claimRef",
    "mountOptions",
    "nodeAffinity",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeAttributesClassName",
    "volumeMode",
];
/// The order in which Kubernetes checks sources: the first one that is set is used.
const ORDER: [&str; 22] = [
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "flocker",
    "nfs",
    "rbd",
    "quobyte",
    "cephfs",
    "iscsi",
    "cinder",
    "fc",
    "flexVolume",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "scaleIO",
    "local",
    "storageos",
    "csi",
];
/// The Secrets of a CSI driver; a volume has no namespace, so each reference names one.
const CSI_SECRETS: [&str; 4] = [
    "controllerPublishSecretRef",
    "controllerExpandSecretRef",
    "nodePublishSecretRef",
    "nodeExpandSecretRef",
];

impl Kind for PersistentVolume {
    fn default_fields(&mut self) {
        default_spec(self.spec.get_or_insert_default());
    }

    fn validate(&self, check: &mut Check) {
        if let Some(spec) = &self.spec {
            validate_spec(spec, check);
        }
    }

    fn prepare_create(&mut self) {
        let phase = Some("Pending".to_owned());
        self.status = Some(PersistentVolumeStatus { phase, ..Default::default() });
    }

    /// Keeps the PVC that the volume is bound to.
    fn prepare_adopt(&mut self, live: &Self) {
        let (Some(spec), Some(before)) = (&mut self.spec, &live.spec) else { return };
        let kept = |claim: &ObjectReference| (claim.namespace.clone(), claim.name.clone());
        let same = match (&spec.claim_ref, &before.claim_ref) {
            (Some(one), Some(other)) => kept(one) == kept(other),
            (one, _) => one.is_none(),
        };
        if same {
            spec.claim_ref.clone_from(&before.claim_ref);
        }
    }

    fn validate_update(&self, live: &Self, check: &mut Check) {
        let (Some(before), Some(after)) = (&live.spec, &self.spec) else { return };
        if sources(before) != sources(after) {
            let field = "spec.persistentvolumesource";
            check.forbidden(field, &format!("{field} is immutable after creation"));
        }
        check.immutable("spec.volumeMode", &before.volume_mode, &after.volume_mode);
        if before.node_affinity.is_some() {
            check.immutable("spec.nodeAffinity", &before.node_affinity, &after.node_affinity);
        }
    }
}

pub(crate) fn default_spec(spec: &mut PersistentVolumeSpec) {
    quantity::round(spec.capacity.as_mut());
    fill(&mut spec.persistent_volume_reclaim_policy, "Retain");
    fill(&mut spec.volume_mode, "Filesystem");
    // For a volume, an empty class equals an absent class; for a PVC it does not.
    spec.storage_class_name.take_if(|name| name.is_empty());
    if let Some(source) = &mut spec.host_path {
        source.type_.get_or_insert_default();
    }
    if let Some(source) = &mut spec.iscsi {
        fill(&mut source.iscsi_interface, "default");
    }
    if let Some(source) = &mut spec.rbd {
        fill(&mut source.pool, "rbd");
        fill(&mut source.user, "admin");
        fill(&mut source.keyring, "/etc/ceph/keyring");
    }
    if let Some(source) = &mut spec.scale_io {
        fill(&mut source.storage_mode, "ThinProvisioned");
        fill(&mut source.fs_type, "xfs");
    }
    if let Some(source) = &mut spec.azure_disk {
        fill(&mut source.caching_mode, "ReadWrite");
        fill(&mut source.kind, "Shared");
        fill(&mut source.fs_type, "ext4");
        source.read_only.get_or_insert(false);
    }
}

/// The sources that a volume sets, by name. The spec has more than twenty optional structs, so they
/// are easier to find in JSON.
fn sources(spec: &PersistentVolumeSpec) -> Map<String, Value> {
    let value = serde_json::to_value(spec).unwrap_or(Value::Null);
    let Value::Object(mut map) = value else { return Map::new() };
    map.retain(|key, _| !NOT_SOURCES.contains(&key.as_str()));
    // The Secret for volume expansion is the only part of a source that may change.
    if let Some(csi) = map.get_mut("csi").and_then(Value::as_object_mut) {
        csi.remove("controllerExpandSecretRef");
    }
    map
}

fn validate_spec(spec: &PersistentVolumeSpec, check: &mut Check) {
    let modes = spec.access_modes.as_deref().unwrap_or_default();
    validate_access_modes("spec.accessModes", modes, "", check);
    validate_capacity(spec, check);
    let policy = spec.persistent_volume_reclaim_policy.as_deref().unwrap_or_default();
    let policies = ["Delete", "Recycle", "Retain"];
    check.one_of("spec.persistentVolumeReclaimPolicy", policy, &policies);
    let mode = spec.volume_mode.as_deref().unwrap_or_default();
    check.one_of("spec.volumeMode", mode, &VOLUME_MODES);
    if let Some(class) = spec.storage_class_name.as_deref() {
        check.text("spec.storageClassName", class, names::dns1123_subdomain(class));
    }
    if let Some(class) = spec.volume_attributes_class_name.as_deref() {
        let field = "spec.volumeAttributesClassName";
        match class {
            "" => check.required(field, "an empty string is disallowed"),
            class => check.text(field, class, names::dns1123_subdomain(class)),
        }
        if spec.csi.is_none() {
            let text = "has to be specified when using volumeAttributesClassName";
            check.required("spec.csi", text);
        }
    }
    validate_affinity(spec, check);
    validate_source(spec, check);
}

/// Validates the access modes of a volume or a PVC.
pub(crate) fn validate_access_modes(
    field: &str,
    modes: &[String],
    needed: &str,
    check: &mut Check,
) {
    if modes.is_empty() {
        check.required(field, needed);
    }
    for mode in modes {
        check.one_of(field, mode, &ACCESS_MODES);
    }
    let single = |mode: &String| mode == "ReadWriteOncePod";
    let others = modes.iter().any(|m| !single(m) && ACCESS_MODES.contains(&m.as_str()));
    if others && modes.iter().any(single) {
        check.forbidden(field, "may not use ReadWriteOncePod with other access modes");
    }
}

fn validate_capacity(spec: &PersistentVolumeSpec, check: &mut Check) {
    let field = "spec.capacity";
    let capacity = spec.capacity.as_ref().filter(|c| !c.is_empty());
    if capacity.is_none() {
        check.required(field, "");
    }
    if capacity.is_none_or(|c| c.len() > 1 || !c.contains_key("storage")) {
        check.not_supported(field, capacity, &["storage"]);
    }
    for (name, amount) in capacity.into_iter().flatten() {
        if Quantity::of(amount) <= Quantity::ZERO {
            check.invalid(format!("{field}[{name}]"), &amount.0, "must be greater than zero");
        }
    }
}

fn validate_affinity(spec: &PersistentVolumeSpec, check: &mut Check) {
    let field = "spec.nodeAffinity";
    match &spec.node_affinity {
        None if spec.local.is_some() => {
            check.required(field, "Local volume requires node affinity");
        }
        None => {}
        Some(affinity) => match &affinity.required {
            Some(required) => {
                affinity::validate_node_selector(&format!("{field}.required"), required, check);
            }
            None => {
                let text = "must specify required node constraints";
                check.required(format!("{field}.required"), text);
            }
        },
    }
}

fn validate_source(spec: &PersistentVolumeSpec, check: &mut Check) {
    let set = sources(spec);
    let mut names: Vec<&str> = set.keys().map(String::as_str).collect();
    names.sort_by_key(|k| ORDER.iter().position(|o| o == k).unwrap_or(ORDER.len()));
    for other in names.iter().skip(1) {
        check.forbidden(format!("spec.{other}"), "may not specify more than 1 volume type");
    }
    let recycled = spec.persistent_volume_reclaim_policy.as_deref() == Some("Recycle");
    let whole = |path: &str| path.trim_end_matches('/').is_empty();
    if recycled && spec.host_path.as_ref().is_some_and(|source| whole(&source.path)) {
        let text = "may not be 'recycle' for a hostPath mount of '/'";
        check.forbidden("spec.persistentVolumeReclaimPolicy", text);
    }
    match names.first().copied() {
        None => check.required("spec", "must specify a volume type"),
        Some("hostPath") => {
            spec.host_path
                .iter()
                .for_each(|source| volume_source::host_path("spec", source, check));
        }
        Some("nfs") => spec.nfs.iter().for_each(|source| volume_source::nfs("spec", source, check)),
        Some("local") => match spec.local.as_ref().map_or("", |source| source.path.as_str()) {
            "" => check.required("spec.local.path", ""),
            path => mount::no_climbing("spec.local.path", path, check),
        },
        Some("csi") => validate_csi(&set["csi"], spec, check),
        Some(first) => volume_source::validate("spec", first, &set[first], check),
    }
}

fn validate_csi(source: &Value, spec: &PersistentVolumeSpec, check: &mut Check) {
    volume_source::validate("spec", "csi", source, check);
    if source["driver"] != model::LOCAL_DRIVER {
        let text = "pods can mount this volume only if it uses nfs, local or hostPath: CSI drivers \
             are accepted but not implemented yet";
        check.warn("spec.csi", text);
    }
    if source["volumeHandle"].as_str().is_none_or(str::is_empty) {
        check.required("spec.csi.volumeHandle", "");
    }
    let value = serde_json::to_value(&spec.csi).unwrap_or(Value::Null);
    for secret in CSI_SECRETS.iter().filter(|secret| value[**secret].is_object()) {
        for (field, rule) in [
            ("name", names::dns1123_subdomain as fn(&str) -> Vec<String>),
            ("namespace", names::dns1123_label),
        ] {
            let text = value[*secret][field].as_str().unwrap_or_default();
            let field = format!("spec.csi.{secret}.{field}");
            match text {
                "" => check.required(field, ""),
                text => check.text(&field, text, rule(text)),
            }
        }
    }
}
