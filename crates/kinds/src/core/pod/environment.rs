//! Environment variables of a container, and the pod fields that variables and files may expose.

use k8s_openapi::api::core::v1::{
    Container, EnvFromSource, EnvVar, EnvVarSource, FileKeySelector, ObjectFieldSelector, PodSpec,
    ResourceFieldSelector,
};
use model::Quantity;

use super::mount;
use crate::meta::{field::Check, names};

/// The pod fields that variables may expose, and those that files may expose.
const IN_VARIABLES: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
pub(crate) const IN_FILES: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];
/// Further field names of a pod that the validation knows.
const KNOWN: [&str; 3] = ["spec.restartPolicy", "spec.schedulerName", "status.phase"];
const RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
/// The units in which a number of bytes may be shown.
const OF_BYTES: [&str; 13] =
    ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

/// Validates the environment variables of a container.
pub(crate) fn validate(at: &str, c: &Container, spec: &PodSpec, check: &mut Check) {
    let env = c.env.as_deref().unwrap_or_default();
    for (i, var) in env.iter().enumerate() {
        let at = format!("{at}.env[{i}]");
        if var.name.is_empty() {
            check.required(format!("{at}.name"), "");
        } else {
            check.text(&format!("{at}.name"), &var.name, names::env_name(&var.name));
        }
        validate_source(&at, var, spec, check);
        if !var.name.is_empty() && env[..i].iter().any(|v| v.name == var.name) {
            let text = format!(
                "hides previous definition of {:?}, which may be dropped when using apply",
                var.name
            );
            check.warn(at, text);
        }
    }
    for (i, from) in c.env_from.iter().flatten().enumerate() {
        validate_from(&format!("{at}.envFrom"), i, from, check);
    }
}

fn validate_from(at: &str, i: usize, from: &EnvFromSource, check: &mut Check) {
    if let Some(prefix) = from.prefix.as_deref().filter(|p| !p.is_empty()) {
        check.text(&format!("{at}[{i}].prefix"), prefix, names::env_name(prefix));
    }
    let (map, secret) = (from.config_map_ref.as_ref(), from.secret_ref.as_ref());
    for (field, name) in
        [("configMapRef", map.map(|m| &m.name)), ("secretRef", secret.map(|s| &s.name))]
    {
        let Some(name) = name else { continue };
        let field = format!("{at}[{i}].{field}.name");
        if name.is_empty() {
            check.required(field, "");
        } else {
            // A prefix may end in a hyphen, unlike a name.
            let whole = name.strip_suffix('-').map(|name| format!("{name}a"));
            let rules = names::dns1123_subdomain(whole.as_deref().unwrap_or(name));
            check.text(&field, name, rules);
        }
    }
    match (map, secret) {
        (None, None) => {
            check.invalid(at, "", "must specify one of: `configMapRef` or `secretRef`");
        }
        (Some(_), Some(_)) => {
            check.invalid(at, "", "may not have more than one field specified at a time");
        }
        _ => {}
    }
}

fn validate_source(at: &str, var: &EnvVar, spec: &PodSpec, check: &mut Check) {
    let Some(from) = &var.value_from else { return };
    let at = format!("{at}.valueFrom");
    let EnvVarSource {
        config_map_key_ref,
        field_ref,
        file_key_ref,
        resource_field_ref,
        secret_key_ref,
    } = from;
    let set = [
        config_map_key_ref.is_some(),
        field_ref.is_some(),
        file_key_ref.is_some(),
        resource_field_ref.is_some(),
        secret_key_ref.is_some(),
    ];
    if let Some(field) = field_ref {
        validate_field(&format!("{at}.fieldRef"), field, &IN_VARIABLES, check);
    }
    if let Some(resource) = resource_field_ref {
        validate_resource(&format!("{at}.resourceFieldRef"), resource, false, check);
    }
    if let Some(r) = config_map_key_ref {
        validate_key(&format!("{at}.configMapKeyRef"), &r.name, &r.key, check);
    }
    if let Some(r) = secret_key_ref {
        validate_key(&format!("{at}.secretKeyRef"), &r.name, &r.key, check);
    }
    if let Some(r) = file_key_ref {
        validate_file(&format!("{at}.fileKeyRef"), r, spec, check);
    }
    let value = var.value.as_deref().is_some_and(|v| !v.is_empty());
    match set.iter().filter(|s| **s).count() {
        0 => {
            let text = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, \
                        `secretKeyRef` or `fileKeyRef`";
            check.invalid(&at, "", text);
        }
        _ if value => check.invalid(&at, "", "may not be specified when `value` is not empty"),
        1 => {}
        _ => check.invalid(&at, "", "may not have more than one field specified at a time"),
    }
}

fn validate_key(at: &str, name: &str, key: &str, check: &mut Check) {
    check.text(&format!("{at}.name"), name, names::dns1123_subdomain(name));
    if key.is_empty() {
        check.required(format!("{at}.key"), "");
    } else {
        check.text(&format!("{at}.key"), key, names::config_key(key));
    }
}

/// Validates a variable from a file that an init container wrote.
fn validate_file(at: &str, file: &FileKeySelector, spec: &PodSpec, check: &mut Check) {
    let FileKeySelector { key, path, volume_name, .. } = file;
    let field = |name: &str| format!("{at}.{name}");
    if key.is_empty() {
        check.required(field("key"), "");
    } else {
        check.text(&field("key"), key, names::env_name(key));
    }
    if path.is_empty() {
        check.required(field("path"), "");
    } else {
        mount::no_climbing(&field("path"), path, check);
    }
    if volume_name.is_empty() {
        check.required(field("volumeName"), "");
    } else {
        check.text(&field("volumeName"), volume_name, names::dns1123_label(volume_name));
    }
    match spec.volumes.iter().flatten().rfind(|v| v.name == *volume_name) {
        None => check.not_found(field("volumeName"), volume_name),
        Some(volume) if volume.empty_dir.is_none() => {
            let text = "referenced volume must be of type emptyDir";
            check.invalid(field("volumeName"), volume_name, text);
        }
        Some(_) => {}
    }
}

/// Validates a reference to a field of the pod; `shown` are the allowed fields.
pub(crate) fn validate_field(
    at: &str,
    of: &ObjectFieldSelector,
    shown: &[&str],
    check: &mut Check,
) {
    let (field, path) = (format!("{at}.fieldPath"), of.field_path.as_str());
    if path.is_empty() {
        return check.required(field, "");
    }
    if let Some(version) = of.api_version.as_deref().filter(|v| *v != "v1") {
        let text = format!("error converting fieldPath: unsupported pod version: {version}");
        return check.invalid(field, path, text);
    }
    match path.split_once("['").and_then(|(map, key)| Some((map, key.strip_suffix("']")?))) {
        Some(("metadata.labels", key)) => check.text(at, key, names::qualified_name(key)),
        Some(("metadata.annotations", key)) => {
            check.text(at, &key.to_lowercase(), names::qualified_name(&key.to_lowercase()));
        }
        None if shown.contains(&path) => {}
        None if IN_VARIABLES.iter().chain(&IN_FILES).chain(&KNOWN).any(|known| *known == path) => {
            check.not_supported(field, path, shown);
        }
        _ => {
            let text = format!("error converting fieldPath: field label not supported: {path}");
            check.invalid(field, path, text);
        }
    }
}

/// Validates a reference to a resource of a container; in a file, the reference must name the
/// container.
pub(crate) fn validate_resource(
    at: &str,
    of: &ResourceFieldSelector,
    in_file: bool,
    check: &mut Check,
) {
    let (field, name) = (format!("{at}.resource"), of.resource.as_str());
    let huge = name.starts_with("limits.hugepages-") || name.starts_with("requests.hugepages-");
    if in_file && of.container_name.as_deref().is_none_or(str::is_empty) {
        check.required(format!("{at}.containerName"), "");
    } else if name.is_empty() {
        check.required(field, "");
    } else if !huge {
        check.one_of(field, name, &RESOURCES);
    }
    let Some(divisor) = of.divisor.as_ref().filter(|d| Quantity::of(d) != Quantity::ZERO) else {
        return;
    };
    let bytes =
        |what: &str| format!("{} are supported with the {what} resource", OF_BYTES.join(", "));
    let (parts, text) = match name {
        "limits.cpu" | "requests.cpu" => {
            (&["1m", "1"][..], "1m and 1 are supported with the cpu resource".to_owned())
        }
        "limits.memory" | "requests.memory" => (&OF_BYTES[..], bytes("memory")),
        "limits.ephemeral-storage" | "requests.ephemeral-storage" => {
            (&OF_BYTES[..], bytes("local ephemeral storage"))
        }
        _ if huge => (&OF_BYTES[..], bytes("hugepages")),
        _ => return,
    };
    if !parts.contains(&divisor.0.as_str()) {
        check.invalid(format!("{at}.divisor"), name, format!("only divisor's values {text}"));
    }
}
