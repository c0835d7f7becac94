//! The mounts of a container: its pod's volumes as directories and as devices.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, Volume, VolumeMount};

use crate::meta::field::Check;

/// The valid volumes of a pod, by name.
pub(crate) type Volumes<'a> = BTreeMap<&'a str, &'a Volume>;

/// Validates the mounts and devices of a container.
pub(crate) fn validate(at: &str, c: &Container, volumes: &Volumes<'_>, check: &mut Check) {
    validate_mounts(at, c, volumes, check);
    validate_devices(at, c, volumes, check);
}

fn validate_mounts(at: &str, c: &Container, volumes: &Volumes<'_>, check: &mut Check) {
    let mut paths = BTreeSet::new();
    for (i, mount) in c.volume_mounts.iter().flatten().enumerate() {
        let at_mount = format!("{at}.volumeMounts[{i}]");
        let (name, path) = (format!("{at_mount}.name"), format!("{at_mount}.mountPath"));
        if mount.name.is_empty() {
            check.required(&name, "");
        }
        if !volumes.contains_key(mount.name.as_str()) {
            check.not_found(&name, &mount.name);
        }
        if mount.mount_path.is_empty() {
            check.required(&path, "");
        }
        if !paths.insert(mount.mount_path.as_str()) {
            check.invalid(&path, &mount.mount_path, "must be unique");
        }
        let devices = || c.volume_devices.iter().flatten();
        if devices().any(|device| device.name == mount.name) {
            check.invalid(&name, &mount.name, "must not already exist in volumeDevices");
        }
        if devices().any(|device| device.device_path == mount.mount_path) {
            let text = "must not already exist as a path in volumeDevices";
            check.invalid(&path, &mount.mount_path, text);
        }
        validate_sub_path(at, &at_mount, mount, check);
        validate_propagation(at, c, mount, check);
        validate_read_only(at, mount, check);
    }
}

fn validate_devices(at: &str, c: &Container, volumes: &Volumes<'_>, check: &mut Check) {
    let (mut names, mut paths) = (BTreeSet::new(), BTreeSet::new());
    for (i, device) in c.volume_devices.iter().flatten().enumerate() {
        let at = format!("{at}.volumeDevices[{i}]");
        let (name, path) = (format!("{at}.name"), format!("{at}.devicePath"));
        match volumes.get(device.name.as_str()) {
            None => check.not_found(&name, &device.name),
            Some(v) if v.persistent_volume_claim.is_none() && v.ephemeral.is_none() => {
                let text = "can only use volume source type of PersistentVolumeClaim or Ephemeral \
                            for block mode";
                check.invalid(&name, &device.name, text);
            }
            Some(_) => {}
        }
        if device.name.is_empty() {
            check.required(&name, "");
        } else if !names.insert(device.name.as_str()) {
            check.invalid(&name, &device.name, "must be unique");
        }
        if device.device_path.is_empty() {
            check.required(&path, "");
        }
        if !paths.insert(device.device_path.as_str()) {
            check.invalid(&path, &device.device_path, "must be unique");
        }
        if climbs(&device.device_path) {
            check.invalid(&path, &device.device_path, "can not contain backsteps ('..')");
        }
        let mounts = || c.volume_mounts.iter().flatten();
        if mounts().any(|mount| mount.name == device.name) {
            check.invalid(&name, &device.name, "must not already exist in volumeMounts");
        }
        if mounts().any(|mount| mount.mount_path == device.device_path) {
            let text = "must not already exist as a path in volumeMounts";
            check.invalid(&path, &device.device_path, text);
        }
    }
}

fn validate_sub_path(at: &str, at_mount: &str, mount: &VolumeMount, check: &mut Check) {
    let non_empty = |p: &Option<String>| p.clone().filter(|p| !p.is_empty());
    let (plain, expanded) = (non_empty(&mount.sub_path), non_empty(&mount.sub_path_expr));
    for (field, path) in [("subPath", &plain), ("subPathExpr", &expanded)] {
        if let Some(path) = path {
            inside(&format!("{at}.volumeMounts.{field}"), path, check);
        }
    }
    if let (Some(_), Some(expanded)) = (plain, expanded) {
        let text = "subPathExpr and subPath are mutually exclusive";
        check.invalid(format!("{at_mount}.subPathExpr"), expanded, text);
    }
}

fn climbs(path: &str) -> bool {
    path.split('/').any(|part| part == "..")
}

/// Rejects a path that contains `..`.
pub(crate) fn no_climbing(field: &str, path: &str, check: &mut Check) {
    if climbs(path) {
        check.invalid(field, path, "must not contain '..'");
    }
}

/// Requires a relative path without `..`.
pub(crate) fn inside(field: &str, path: &str, check: &mut Check) {
    if path.starts_with('/') {
        check.invalid(field, path, "must be a relative path");
    }
    no_climbing(field, path, check);
}

/// As [`inside`], for files that the agent writes next to its own files, whose names start with two
/// dots.
pub(crate) fn inside_of_volume(field: &str, path: &str, check: &mut Check) {
    inside(field, path, check);
    if path.starts_with("..") && !path.starts_with("../") {
        check.invalid(field, path, "must not start with '..'");
    }
}

fn validate_propagation(at: &str, c: &Container, mount: &VolumeMount, check: &mut Check) {
    let Some(propagation) = mount.mount_propagation.as_deref() else { return };
    let field = format!("{at}.volumeMounts.mountPropagation");
    let privileged = c.security_context.as_ref().and_then(|s| s.privileged) == Some(true);
    if propagation == "Bidirectional" && !privileged {
        let text = "Bidirectional mount propagation is available only to privileged containers";
        check.forbidden(&field, text);
    }
    check.one_of(field, propagation, &["Bidirectional", "HostToContainer", "None"]);
}

fn validate_read_only(at: &str, mount: &VolumeMount, check: &mut Check) {
    let Some(how) = mount.recursive_read_only.as_deref() else { return };
    let field = format!("{at}.volumeMounts.recursiveReadOnly");
    check.one_of(&field, how, &["Disabled", "Enabled", "IfPossible"]);
    if !["Enabled", "IfPossible"].contains(&how) {
        return;
    }
    if mount.read_only != Some(true) {
        check.forbidden(&field, "may only be specified when readOnly is true");
    }
    if mount.mount_propagation.as_deref().is_some_and(|p| p != "None") {
        let text = "may only be specified when mountPropagation is None or not specified";
        check.forbidden(&field, text);
    }
}
