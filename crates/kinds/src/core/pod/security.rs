//! The security settings of pods and containers: users, profiles, and the fields that each
//! operating system supports.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    AppArmorProfile, Container, PodSecurityContext, PodSpec, SeccompProfile,
};
use model::Labels;
use serde::Serialize;
use serde_json::Value;

use super::mount;
use crate::meta::field::Check;

const PROFILES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];
const SYSTEMS: [&str; 2] = ["linux", "windows"];

/// Fields that a Windows pod must not have: in its spec, in its security context, and in those of
/// its containers.
const NOT_OF_WINDOWS: [&str; 4] = ["hostUsers", "hostPID", "hostIPC", "shareProcessNamespace"];
const NOT_OF_WINDOWS_PODS: [&str; 11] = [
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "fsGroup",
    "fsGroupChangePolicy",
    "sysctls",
    "runAsUser",
    "runAsGroup",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "seLinuxChangePolicy",
];
const NOT_OF_WINDOWS_CONTAINERS: [&str; 10] = [
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "capabilities",
    "readOnlyRootFilesystem",
    "privileged",
    "allowPrivilegeEscalation",
    "procMount",
    "runAsUser",
    "runAsGroup",
];

/// Validates the security settings of a pod.
pub(crate) fn validate_of_pod(
    at: &str,
    security: &PodSecurityContext,
    spec: &PodSpec,
    check: &mut Check,
) {
    for (field, id) in [
        ("fsGroup", security.fs_group),
        ("runAsUser", security.run_as_user),
        ("runAsGroup", security.run_as_group),
    ] {
        user_id(&format!("{at}.{field}"), id, check);
    }
    for (i, id) in security.supplemental_groups.iter().flatten().enumerate() {
        user_id(&format!("{at}.supplementalGroups[{i}]"), Some(*id), check);
    }
    validate_sysctls(at, security, spec, check);
    for (field, value, known) in [
        ("fsGroupChangePolicy", &security.fs_group_change_policy, ["Always", "OnRootMismatch"]),
        ("supplementalGroupsPolicy", &security.supplemental_groups_policy, ["Merge", "Strict"]),
        ("seLinuxChangePolicy", &security.se_linux_change_policy, ["MountOption", "Recursive"]),
    ] {
        if let Some(value) = value {
            check.one_of(format!("{at}.{field}"), value, &known);
        }
    }
    validate_profiles(
        at,
        security.seccomp_profile.as_ref(),
        security.app_armor_profile.as_ref(),
        check,
    );
}

fn validate_sysctls(at: &str, security: &PodSecurityContext, spec: &PodSpec, check: &mut Check) {
    let mut seen = BTreeSet::new();
    for (i, sysctl) in security.sysctls.iter().flatten().enumerate() {
        let field = format!("{at}.sysctls[{i}].name");
        let name = sysctl.name.as_str();
        if name.is_empty() {
            check.required(&field, "");
        } else if !is_sysctl(name) {
            let text = "must have at most 253 characters and match regex \
                        ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
            check.invalid(&field, name, text);
        } else if seen.contains(name) {
            check.duplicate(&field, name);
        }
        for (shared, of, switch) in [
            (spec.host_network, &["net."][..], "hostNetwork"),
            (spec.host_ipc, &["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."], "hostIPC"),
        ] {
            if shared == Some(true) && of.iter().any(|of| name.replace('/', ".").starts_with(of)) {
                let text = format!("may not be specified when '{switch}' is true");
                check.invalid(&field, name, text);
            }
        }
        seen.insert(name);
    }
}

fn is_sysctl(name: &str) -> bool {
    let edge = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let part = |p: &str| {
        let bytes = p.as_bytes();
        bytes.first().is_some_and(|b| edge(*b))
            && bytes.last().is_some_and(|b| edge(*b))
            && bytes.iter().all(|b| edge(*b) || b"-_".contains(b))
    };
    name.len() <= 253 && name.split(['.', '/']).all(part)
}

/// Validates the security settings of a container.
pub(crate) fn validate(at: &str, c: &Container, spec: &PodSpec, check: &mut Check) {
    let Some(security) = &c.security_context else { return };
    let at = format!("{at}.securityContext");
    for (field, id) in [("runAsUser", security.run_as_user), ("runAsGroup", security.run_as_group)]
    {
        user_id(&format!("{at}.{field}"), id, check);
    }
    if let Some(mount) = security.proc_mount.as_deref() {
        let field = format!("{at}.procMount");
        check.one_of(&field, mount, &["Default", "Unmasked"]);
        if mount == "Unmasked" && spec.host_users != Some(false) {
            check.invalid(field, mount, "`hostUsers` must be false to use `Unmasked`");
        }
    }
    if security.allow_privilege_escalation == Some(false) {
        if security.privileged == Some(true) {
            let text = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            check.invalid(&at, security, text);
        }
        let added = security.capabilities.iter().flat_map(|c| c.add.iter().flatten());
        if added.into_iter().any(|c| c == "CAP_SYS_ADMIN") {
            let text = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` \
                        CAP_SYS_ADMIN";
            check.invalid(&at, security, text);
        }
    }
    validate_profiles(
        &at,
        security.seccomp_profile.as_ref(),
        security.app_armor_profile.as_ref(),
        check,
    );
}

/// Validates the id of a Linux user or group.
pub(crate) fn user_id(field: &str, id: Option<i64>, check: &mut Check) {
    if let Some(id) = id.filter(|id| !(0..=i64::from(i32::MAX)).contains(id)) {
        check.invalid(field, id, "must be between 0 and 2147483647, inclusive");
    }
}

fn validate_profiles(
    at: &str,
    seccomp: Option<&SeccompProfile>,
    app_armor: Option<&AppArmorProfile>,
    check: &mut Check,
) {
    if let Some(profile) = seccomp {
        let at = format!("{at}.seccompProfile");
        validate_type(&at, &profile.type_, "seccompProfile", check);
        let field = format!("{at}.localhostProfile");
        match (profile.type_ == "Localhost", profile.localhost_profile.as_deref()) {
            (true, None | Some("")) => {
                check.required(field, "must be set when seccomp type is Localhost");
            }
            (true, Some(file)) => mount::inside(&field, file, check),
            (false, Some(_)) => {
                check.invalid(field, profile, "can only be set when seccomp type is Localhost");
            }
            (false, None) => {}
        }
    }
    if let Some(profile) = app_armor {
        let at = format!("{at}.appArmorProfile");
        validate_type(&at, &profile.type_, "appArmorProfile", check);
        let field = format!("{at}.localhostProfile");
        match (profile.type_.as_str(), profile.localhost_profile.as_deref()) {
            ("Localhost", Some(name)) if name.trim() != name => {
                check.invalid(field, name, "must not be padded with whitespace");
            }
            ("Localhost", None | Some("")) => {
                check.required(field, "must be set when AppArmor type is Localhost");
            }
            ("RuntimeDefault" | "Unconfined", Some(name)) => {
                check.invalid(field, name, "can only be set when AppArmor type is Localhost");
            }
            _ => {}
        }
    }
}

fn validate_type(at: &str, value: &str, what: &str, check: &mut Check) {
    let field = format!("{at}.type");
    match value {
        "" => check.required(field, &format!("type is required when {what} is set")),
        value => check.one_of(field, value, &PROFILES),
    }
}

/// The older annotation with the profile of a container; the container's name follows the prefix.
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Validates the older annotations of a pod, whose values are fields of its containers now.
pub(crate) fn validate_annotations(
    at: &str,
    annotations: Option<&Labels>,
    spec: &PodSpec,
    check: &mut Check,
) {
    let inits = spec.init_containers.iter().flatten();
    let names: BTreeSet<&str> =
        spec.containers.iter().chain(inits).map(|c| c.name.as_str()).collect();
    for (key, profile) in annotations.into_iter().flatten() {
        let Some(name) = key.strip_prefix(APP_ARMOR) else { continue };
        let field = format!("{at}[{key}]");
        if !names.contains(name) {
            check.invalid(&field, name, "container not found");
        }
        let known = ["", "runtime/default", "unconfined"].contains(&profile.as_str());
        if !known && !profile.starts_with(LOCAL_PROFILE) {
            let text = format!("invalid AppArmor profile name: {profile:?}");
            check.invalid(&field, profile, text);
        }
        let at = at.replace("metadata.annotations", "spec");
        validate_same_profile(&at, name, profile, spec, check);
        check.warn(field, "deprecated since v1.30; use the \"appArmorProfile\" field instead");
    }
}

/// Rejects a container whose profile in the security context differs from the annotation.
fn validate_same_profile(
    at: &str,
    name: &str,
    annotation: &str,
    spec: &PodSpec,
    check: &mut Check,
) {
    let inits = spec.init_containers.as_deref().unwrap_or_default();
    for (list, containers) in [("containers", &spec.containers[..]), ("initContainers", inits)] {
        let Some(i) = containers.iter().position(|c| c.name == name) else { continue };
        let own = containers[i].security_context.as_ref();
        // The container of a new pod gets the profile of the annotation, even when the pod has
        // another.
        let of_pod = spec.security_context.as_ref().filter(|_| at != "spec");
        let of_pod = of_pod.and_then(|s| s.app_armor_profile.as_ref());
        let own = own.and_then(|s| s.app_armor_profile.as_ref()).or(of_pod);
        let named = app_armor_of(annotation);
        let Some(own) = own.filter(|own| Some(*own) != named.as_ref()) else { continue };
        let same_type = named.is_some_and(|named| named.type_ == own.type_);
        let field = if same_type { "localhostProfile" } else { "type" };
        check.forbidden(
            format!("{at}.{list}[{i}].securityContext.appArmorProfile.{field}"),
            "apparmor profile in annotation and field must match",
        );
    }
}

const LOCAL_PROFILE: &str = "localhost/";

/// Gives the containers of a new pod the profiles from older annotations; `wanted` selects them by
/// the container's path and the profile.
pub(crate) fn take_annotations(
    annotations: Option<&Labels>,
    spec: &mut PodSpec,
    wanted: impl Fn(&str, &AppArmorProfile) -> bool,
) {
    let Some(annotations) = annotations.filter(|a| a.keys().any(|k| k.starts_with(APP_ARMOR)))
    else {
        return;
    };
    if spec.os.as_ref().is_some_and(|os| os.name == "windows") {
        return;
    }
    let of_pod = spec.security_context.as_ref().and_then(|s| s.app_armor_profile.clone());
    for c in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        let annotation = annotations.get(&format!("{APP_ARMOR}{}", c.name));
        let profile = annotation.and_then(|text| app_armor_of(text));
        let has = c.security_context.as_ref().is_some_and(|s| s.app_armor_profile.is_some());
        let Some(profile) = profile.filter(|p| !has && Some(p) != of_pod.as_ref()) else {
            continue;
        };
        if wanted(&c.name, &profile) {
            c.security_context.get_or_insert_default().app_armor_profile = Some(profile);
        }
    }
}

/// Whether a container of a pod has a profile.
pub(crate) fn has_profile(spec: &PodSpec, container: &str, profile: &AppArmorProfile) -> bool {
    let mut all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let of = all.find(|c| c.name == container).and_then(|c| c.security_context.as_ref());
    of.and_then(|security| security.app_armor_profile.as_ref()) == Some(profile)
}

/// The profile in an older annotation (`runtime/default`, `unconfined`, `localhost/NAME`); `None`
/// for an invalid value.
fn app_armor_of(annotation: &str) -> Option<AppArmorProfile> {
    let (type_, name) = match annotation {
        "unconfined" => ("Unconfined", None),
        "runtime/default" => ("RuntimeDefault", None),
        other => ("Localhost", Some(other.strip_prefix(LOCAL_PROFILE)?)),
    };
    let named = name.is_none_or(|name| !name.is_empty() && name.trim() == name);
    named.then(|| AppArmorProfile {
        type_: type_.to_owned(),
        localhost_profile: name.map(str::to_owned),
    })
}

/// Rejects fields that the pod's operating system does not support.
pub(crate) fn validate_system(at: &str, spec: &PodSpec, check: &mut Check) {
    let Some(os) = &spec.os else { return };
    match os.name.as_str() {
        "" => return check.required(format!("{at}.os.name"), ""),
        name if !SYSTEMS.contains(&name) => {
            return check.not_supported(format!("{at}.os"), name, &SYSTEMS);
        }
        _ => {}
    }
    let windows = os.name == "windows";
    let (of_pods, of_containers, text) = match windows {
        true => (
            &NOT_OF_WINDOWS_PODS[..],
            &NOT_OF_WINDOWS_CONTAINERS[..],
            "cannot be set for a windows pod",
        ),
        false => {
            let options = &["windowsOptions"][..];
            (options, options, "windows options cannot be set for a linux pod")
        }
    };
    let field = format!("{at}.securityContext");
    forbid(&field, &spec.security_context, of_pods, text, check);
    if windows {
        let own = (spec.host_users, spec.host_pid.filter(|on| *on), spec.host_ipc.filter(|on| *on));
        let set = [own.0, own.1, own.2, spec.share_process_namespace];
        for (field, _) in NOT_OF_WINDOWS.iter().zip(set).filter(|(_, value)| value.is_some()) {
            check.forbidden(format!("{at}.{field}"), text);
        }
    }
    let inits = spec.init_containers.as_deref().unwrap_or_default();
    for (list, containers) in [("containers", &spec.containers[..]), ("initContainers", inits)] {
        for (i, c) in containers.iter().enumerate() {
            let field = format!("{at}.{list}[{i}].securityContext");
            forbid(&field, &c.security_context, of_containers, text, check);
        }
    }
}

/// Rejects all `fields` that `of` sets.
fn forbid(at: &str, of: &impl Serialize, fields: &[&str], text: &str, check: &mut Check) {
    let value = serde_json::to_value(of).unwrap_or(Value::Null);
    for field in fields.iter().filter(|field| value.get(**field).is_some_and(|v| !v.is_null())) {
        check.forbidden(format!("{at}.{field}"), text);
    }
}
