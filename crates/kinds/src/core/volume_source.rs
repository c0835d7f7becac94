//! The sources of a volume, for pods and for PersistentVolumes.
//!
//! For most sources, the only rule is that some fields are required. Checking them in JSON is
//! shorter than in thirty structs.

use k8s_openapi::api::core::v1::{HostPathVolumeSource, NFSVolumeSource};
use serde_json::Value;

use super::pod::mount;
use crate::{
    Reason,
    meta::{field::Check, names},
};

/// The required fields of a source.
const NEEDED: [(&str, &[&str]); 19] = [
    ("awsElasticBlockStore", &["volumeID"]),
    ("azureDisk", &["diskName", "diskURI"]),
    ("azureFile", &["secretName", "shareName"]),
    ("cephfs", &["monitors"]),
    ("cinder", &["volumeID"]),
    ("configMap", &["name"]),
    ("flexVolume", &["driver"]),
    ("gcePersistentDisk", &["pdName"]),
    ("gitRepo", &["repository"]),
    ("glusterfs", &["endpoints", "path"]),
    ("iscsi", &["targetPortal", "iqn"]),
    ("persistentVolumeClaim", &["claimName"]),
    ("photonPersistentDisk", &["pdID"]),
    ("portworxVolume", &["volumeID"]),
    ("quobyte", &["volume"]),
    ("rbd", &["monitors", "image"]),
    ("scaleIO", &["gateway", "system", "volumeName"]),
    ("secret", &["secretName"]),
    ("vsphereVolume", &["volumePath"]),
];
const CACHING_MODES: [&str; 3] = ["None", "ReadOnly", "ReadWrite"];
const DISK_KINDS: [&str; 3] = ["Dedicated", "Managed", "Shared"];
const MANAGED_URI: &str = "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/\
                           microsoft.compute/disks/{disk-id}";
const BLOB_URI: &str =
    "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd";
/// Highest unit number or partition number.
const NUMBER_MAX: i64 = 255;

/// Validates the source `name`, which is at `at`.
pub(crate) fn validate(at: &str, name: &str, source: &Value, check: &mut Check) {
    let shown = if name == "gcePersistentDisk" { "persistentDisk" } else { name };
    let at = format!("{at}.{shown}");
    let text = |field: &str| source[field].as_str().unwrap_or_default();
    let needed = NEEDED.iter().find(|(of, _)| *of == name).map_or(&[][..], |(_, fields)| fields);
    for field in needed.iter().filter(|field| is_empty(&source[**field])) {
        check.required(format!("{at}.{field}"), "");
    }
    for secret in ["secretRef", "nodePublishSecretRef"] {
        let named = !["cinder", "csi", "storageos"].contains(&name) || source[secret].is_null();
        if !named && is_empty(&source[secret]["name"]) {
            check.required(format!("{at}.{secret}.name"), "");
        }
    }
    match name {
        "awsElasticBlockStore" | "gcePersistentDisk" => in_range(&at, source, "partition", check),
        "azureDisk" => validate_azure_disk(&at, source, check),
        "csi" => {
            validate_csi_driver(&format!("{at}.driver"), text("driver"), check);
            let secret = source["nodePublishSecretRef"]["name"].as_str().unwrap_or_default();
            if !secret.is_empty() {
                check.text(&format!("{at}.name"), secret, names::dns1123_subdomain(secret));
            }
        }
        "fc" => validate_fibre(&at, source, check),
        "flocker" => validate_flocker(&at, text("datasetName"), text("datasetUUID"), check),
        "gitRepo" => mount::inside(&format!("{at}.directory"), text("directory"), check),
        "iscsi" => validate_iscsi(&at, source, check),
        "quobyte" => validate_quobyte(&at, text("registry"), check),
        "storageos" => {
            let (field, volume) = (format!("{at}.volumeName"), text("volumeName"));
            match volume {
                "" => check.required(field, ""),
                volume => check.text(&field, volume, names::dns1123_label(volume)),
            }
            let namespace = text("volumeNamespace");
            if !namespace.is_empty() {
                let rules = names::dns1123_label(namespace);
                check.text(&format!("{at}.volumeNamespace"), namespace, rules);
            }
        }
        _ => {}
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        _ => false,
    }
}

fn in_range(at: &str, source: &Value, field: &str, check: &mut Check) {
    let number = source[field].as_i64().unwrap_or_default();
    if !(0..=NUMBER_MAX).contains(&number) {
        let text = format!("must be between 0 and {NUMBER_MAX}, inclusive");
        check.invalid(format!("{at}.{field}"), number, text);
    }
}

fn validate_azure_disk(at: &str, source: &Value, check: &mut Check) {
    let text = |field: &str| source[field].as_str().unwrap_or_default();
    check.one_of(format!("{at}.cachingMode"), text("cachingMode"), &CACHING_MODES);
    check.one_of(format!("{at}.kind"), text("kind"), &DISK_KINDS);
    let (begins, form) = match text("kind") {
        "Managed" => ("/subscriptions/", MANAGED_URI),
        _ => ("https://", BLOB_URI),
    };
    if !text("diskURI").starts_with(begins) {
        check.not_supported(format!("{at}.diskURI"), text("diskURI"), &[form]);
    }
}

fn validate_fibre(at: &str, source: &Value, check: &mut Check) {
    let field = format!("{at}.targetWWNs");
    match (is_empty(&source["targetWWNs"]), is_empty(&source["wwids"])) {
        (true, true) => {
            check.required(&field, "must specify either targetWWNs or wwids, but not both");
        }
        (false, false) => {
            let text = "targetWWNs and wwids can not be specified simultaneously";
            check.invalid(&field, &source["targetWWNs"], text);
        }
        _ => {}
    }
    if is_empty(&source["targetWWNs"]) {
        return;
    }
    if source["lun"].is_null() {
        check.required(format!("{at}.lun"), "lun is required if targetWWNs is specified");
    }
    in_range(at, source, "lun", check);
}

fn validate_flocker(at: &str, name: &str, uuid: &str, check: &mut Check) {
    match (name.is_empty(), uuid.is_empty()) {
        (true, true) => check.required(at, "one of datasetName and datasetUUID is required"),
        (false, false) => {
            let text = "datasetName and datasetUUID can not be specified simultaneously";
            check.invalid(at, "resource", text);
        }
        _ => {}
    }
    if name.contains('/') {
        check.invalid(format!("{at}.datasetName"), name, "must not contain '/'");
    }
}

fn validate_iscsi(at: &str, source: &Value, check: &mut Check) {
    in_range(at, source, "lun", check);
    for (field, shown) in [("iqn", "iqn"), ("initiatorName", "initiatorname")] {
        let name = source[field].as_str().unwrap_or_default();
        if !name.is_empty() && !["iqn", "eui", "naa"].iter().any(|form| name.starts_with(form)) {
            let text = "must be valid format starting with iqn, eui, or naa";
            check.invalid(format!("{at}.{shown}"), name, text);
        }
    }
    let asks = ["chapAuthDiscovery", "chapAuthSession"].iter().any(|auth| source[*auth] == true);
    if asks && source["secretRef"].is_null() {
        check.required(format!("{at}.secretRef"), "");
    }
}

fn validate_quobyte(at: &str, registry: &str, check: &mut Check) {
    let (field, text) = (
        format!("{at}.registry"),
        "must be a host:port pair or multiple pairs separated by commas",
    );
    if registry.is_empty() {
        return check.required(field, text);
    }
    for _ in registry.split(',').filter(|pair| pair.matches(':').count() != 1) {
        check.invalid(&field, registry, text);
    }
}

/// Validates a directory or file on the node.
pub(crate) fn host_path(at: &str, source: &HostPathVolumeSource, check: &mut Check) {
    let field = format!("{at}.hostPath.path");
    if source.path.is_empty() {
        return check.required(&field, "");
    }
    mount::no_climbing(&field, &source.path, check);
    let of_type = source.type_.as_deref().unwrap_or_default();
    check.one_of(format!("{at}.hostPath.type"), of_type, &HOST_PATH_TYPES);
}

/// The host name or the address of an NFS server, without the brackets of IPv6. `None` for any
/// other text: it would become a part of the mount options.
pub fn nfs_host(server: &str) -> Option<&str> {
    let bare = server.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(server);
    let is_of_name = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    let is_name = (1..=254).contains(&server.len()) && server.bytes().all(is_of_name);
    (is_name || bare.parse::<std::net::IpAddr>().is_ok()).then_some(bare)
}

/// Validates a directory on an NFS server.
pub(crate) fn nfs(at: &str, nfs: &NFSVolumeSource, check: &mut Check) {
    if nfs.server.is_empty() {
        check.required(format!("{at}.nfs.server"), "");
    } else if nfs_host(&nfs.server).is_none() {
        let text = "is not a hostname or an IP address, so the volume cannot be mounted";
        check.warn(format!("{at}.nfs.server"), text);
    }
    let field = format!("{at}.nfs.path");
    if nfs.path.is_empty() {
        check.required(&field, "");
    }
    if !nfs.path.starts_with('/') {
        check.invalid(&field, &nfs.path, "must be an absolute path");
    }
}

const HOST_PATH_TYPES: [&str; 8] = [
    "",
    "BlockDevice",
    "CharDevice",
    "Directory",
    "DirectoryOrCreate",
    "File",
    "FileOrCreate",
    "Socket",
];

/// Maximum length of a CSI driver name.
const DRIVER_NAME_MAX: usize = 63;

/// Validates the name of a CSI driver.
pub(crate) fn validate_csi_driver(field: &str, name: &str, check: &mut Check) {
    if name.is_empty() {
        check.required(field, "");
        return;
    }
    if name.len() > DRIVER_NAME_MAX {
        let text = format!("Too long: may not be more than {DRIVER_NAME_MAX} bytes");
        check.error(field, Reason::TooLong, text);
    }
    check.text(field, name, names::dns1123_subdomain(&name.to_lowercase()));
}
