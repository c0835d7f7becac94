//! Validates the spec of a pod, alone or in a template.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PodResourceClaim, PodSpec, PodTemplateSpec, Toleration};

use super::{affinity, container, resources, security, volume};
use crate::{
    Reason, meta,
    meta::{field::Check, names},
};

const DNS_POLICIES: [&str; 4] = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
const RESTART_POLICIES: [&str; 3] = ["Always", "OnFailure", "Never"];
const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
const OPERATORS: [&str; 2] = ["Equal", "Exists"];
const PREEMPTION_POLICIES: [&str; 2] = ["Never", "PreemptLowerPriority"];
/// Maximum length of a Linux hostname, in bytes.
const HOSTNAME_BYTES_MAX: usize = 64;
/// The limits of a resolver, as in Kubernetes.
const NAMESERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;

/// Validates a template for long-running pods; `owner` is the kind used in messages (`ReplicaSet`).
pub(crate) fn validate_template(
    at: &str,
    owner: &str,
    template: &PodTemplateSpec,
    check: &mut Check,
) {
    validate_any_template(at, template, check);
    let Some(spec) = &template.spec else { return };
    let at = format!("{at}.spec");
    let policy = spec.restart_policy.as_deref().unwrap_or_default();
    // An unknown policy already has an error.
    if RESTART_POLICIES.contains(&policy) {
        check.one_of(format!("{at}.restartPolicy"), policy, &["Always"]);
    }
    if spec.active_deadline_seconds.is_some() {
        let text = format!("activeDeadlineSeconds in {owner} is not Supported");
        check.forbidden(format!("{at}.activeDeadlineSeconds"), &text);
    }
}

/// Validates a pod template with any restart policy.
pub(crate) fn validate_any_template(at: &str, template: &PodTemplateSpec, check: &mut Check) {
    if let Some(metadata) = &template.metadata {
        let labels = format!("{at}.metadata.labels");
        meta::validate_labels(&labels, metadata.labels.as_ref(), check);
        let annotations = format!("{at}.metadata.annotations");
        meta::validate_annotations(&annotations, metadata.annotations.as_ref(), check);
        let spec = template.spec.clone().unwrap_or_default();
        let all = metadata.annotations.as_ref();
        security::validate_annotations(&annotations, all, &spec, check);
    }
    let Some(spec) = &template.spec else { return };
    let at = format!("{at}.spec");
    validate(&at, spec, check);
    if spec.ephemeral_containers.as_ref().is_some_and(|e| !e.is_empty()) {
        let text = "ephemeral containers not allowed in pod template";
        check.forbidden(format!("{at}.ephemeralContainers"), text);
    }
}

/// Validates the spec of a pod.
pub(crate) fn validate(at: &str, spec: &PodSpec, check: &mut Check) {
    let volumes = volume::validate_all(at, spec.volumes.as_deref().unwrap_or_default(), check);
    let claims = spec.resource_claims.as_deref().unwrap_or_default();
    validate_claims(&format!("{at}.resourceClaims"), claims, check);
    let claims = claims.iter().map(|claim| claim.name.as_str()).collect();
    let scope = container::Scope { spec, volumes: &volumes, claims: &claims };
    container::validate_all(at, &scope, check);
    resources::validate_of_pod(&format!("{at}.resources"), spec, &claims, check);
    if let Some(overhead) = &spec.overhead {
        resources::validate_overhead(&format!("{at}.overhead"), overhead, check);
    }
    let restart = spec.restart_policy.as_deref().unwrap_or_default();
    check.one_of(format!("{at}.restartPolicy"), restart, &RESTART_POLICIES);
    if let Some(policy) = &spec.preemption_policy {
        check.one_of(format!("{at}.preemptionPolicy"), policy, &PREEMPTION_POLICIES);
    }
    validate_dns(at, spec, check);
    meta::validate_labels(&format!("{at}.nodeSelector"), spec.node_selector.as_ref(), check);
    validate_names(at, spec, check);
    validate_hostname(at, spec, check);
    validate_gates(at, spec, check);
    validate_seconds(at, spec, check);
    for (i, toleration) in spec.tolerations.iter().flatten().enumerate() {
        validate_toleration(&format!("{at}.tolerations[{i}]"), toleration, check);
    }
    if let Some(own) = &spec.security_context {
        security::validate_of_pod(&format!("{at}.securityContext"), own, spec, check);
    }
    if let Some(affinity) = &spec.affinity {
        affinity::validate(&format!("{at}.affinity"), affinity, check);
    }
    affinity::validate_spread(at, spec, check);
    security::validate_system(at, spec, check);
    validate_shared(at, spec, check);
}

/// Validates the namespaces that a pod shares with its node.
fn validate_shared(at: &str, spec: &PodSpec, check: &mut Check) {
    if spec.share_process_namespace == Some(true) && spec.host_pid == Some(true) {
        let text = "ShareProcessNamespace and HostPID cannot both be enabled";
        check.invalid(format!("{at}.shareProcessNamespace"), true, text);
    }
    if spec.host_users != Some(false) {
        return;
    }
    let text = "when `hostUsers` is false";
    for (field, on) in
        [("hostNetwork", spec.host_network), ("HostPID", spec.host_pid), ("HostIPC", spec.host_ipc)]
    {
        if on == Some(true) {
            check.forbidden(format!("{at}.{field}"), text);
        }
    }
    let inits = spec.init_containers.as_deref().unwrap_or_default();
    for (list, containers) in [("containers", &spec.containers[..]), ("initContainers", inits)] {
        let with = |c: &&k8s_openapi::api::core::v1::Container| {
            c.volume_devices.as_ref().is_some_and(|devices| !devices.is_empty())
        };
        for (i, _) in containers.iter().enumerate().filter(|(_, c)| with(c)) {
            check.forbidden(format!("{at}.{list}[{i}].volumeDevices"), text);
        }
    }
}

/// Validates the devices that a pod claims, directly or by a template.
fn validate_claims(at: &str, claims: &[PodResourceClaim], check: &mut Check) {
    let mut seen = BTreeSet::new();
    for (i, claim) in claims.iter().enumerate() {
        let (at, name) = (format!("{at}[{i}]"), claim.name.as_str());
        if name.is_empty() {
            check.required(format!("{at}.name"), "");
        } else if !seen.insert(name) {
            check.duplicate(format!("{at}.name"), name);
        } else {
            check.text(&format!("{at}.name"), name, names::dns1123_label(name));
        }
        let (claimed, template) = (&claim.resource_claim_name, &claim.resource_claim_template_name);
        match (claimed, template) {
            (Some(_), Some(_)) => {
                let text = "at most one of `resourceClaimName` or `resourceClaimTemplateName` may \
                            be specified";
                check.invalid(&at, claim, text);
            }
            (None, None) => {
                let text = "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`";
                check.invalid(&at, claim, text);
            }
            _ => {}
        }
        for (field, name) in
            [("resourceClaimName", claimed), ("resourceClaimTemplateName", template)]
        {
            if let Some(name) = name {
                check.text(&format!("{at}.{field}"), name, names::dns1123_subdomain(name));
            }
        }
    }
}

/// Validates the scheduling gates and the readiness gates.
fn validate_gates(at: &str, spec: &PodSpec, check: &mut Check) {
    for (i, gate) in spec.readiness_gates.iter().flatten().enumerate() {
        let (field, name) =
            (format!("{at}.readinessGates[{i}].conditionType"), &gate.condition_type);
        check.text(&field, name, names::qualified_name(name));
    }
    let mut seen = BTreeSet::new();
    for (i, gate) in spec.scheduling_gates.iter().flatten().enumerate() {
        let field = format!("{at}.schedulingGates[{i}]");
        check.text(&field, &gate.name, names::qualified_name(&gate.name));
        if !seen.insert(&gate.name) {
            check.duplicate(field, &gate.name);
        }
    }
}

/// Validates the host name of the pod, and its additional entries in the hosts file.
fn validate_hostname(at: &str, spec: &PodSpec, check: &mut Check) {
    for (i, alias) in spec.host_aliases.iter().flatten().enumerate() {
        let at = format!("{at}.hostAliases[{i}]");
        check.text(&format!("{at}.ip"), &alias.ip, names::ip(&alias.ip));
        for (j, name) in alias.hostnames.iter().flatten().enumerate() {
            check.text(&format!("{at}.hostnames[{j}]"), name, names::dns1123_subdomain(name));
        }
    }
    let Some(name) = spec.hostname_override.as_deref() else { return };
    let field = format!("{at}.hostnameOverride");
    for (set, of) in
        [(spec.set_hostname_as_fqdn, "setHostnameAsFQDN"), (spec.host_network, "hostNetwork")]
    {
        if set == Some(true) {
            check.forbidden(&field, &format!("may not be specified when {of} is true"));
        }
    }
    if name.len() > HOSTNAME_BYTES_MAX {
        let text = format!("Too long: may not be more than {HOSTNAME_BYTES_MAX} bytes");
        check.error(&field, Reason::TooLong, text);
    }
    check.text(&field, name, names::dns1123_subdomain(name));
}

fn validate_names(at: &str, spec: &PodSpec, check: &mut Check) {
    for (field, name) in [
        ("serviceAccountName", &spec.service_account_name),
        ("nodeName", &spec.node_name),
        ("priorityClassName", &spec.priority_class_name),
        ("runtimeClassName", &spec.runtime_class_name),
    ] {
        if let Some(name) = name.as_deref().filter(|n| !n.is_empty()) {
            check.text(&format!("{at}.{field}"), name, names::dns1123_subdomain(name));
        }
    }
    for (field, name) in [("hostname", &spec.hostname), ("subdomain", &spec.subdomain)] {
        if let Some(name) = name.as_deref().filter(|n| !n.is_empty()) {
            check.text(&format!("{at}.{field}"), name, names::dns1123_label(name));
        }
    }
}

fn validate_seconds(at: &str, spec: &PodSpec, check: &mut Check) {
    if let Some(deadline) = spec.active_deadline_seconds
        && !(1..=i64::from(i32::MAX)).contains(&deadline)
    {
        let text = "must be between 1 and 2147483647, inclusive";
        check.invalid(format!("{at}.activeDeadlineSeconds"), deadline, text);
    }
}

fn validate_dns(at: &str, spec: &PodSpec, check: &mut Check) {
    let policy = spec.dns_policy.as_deref().unwrap_or_default();
    check.one_of(format!("{at}.dnsPolicy"), policy, &DNS_POLICIES);
    let at = format!("{at}.dnsConfig");
    let Some(config) = &spec.dns_config else {
        if policy == "None" {
            check.required(at, "must provide `dnsConfig` when `dnsPolicy` is None");
        }
        return;
    };
    let servers = config.nameservers.as_deref().unwrap_or_default();
    let field = format!("{at}.nameservers");
    if policy == "None" && servers.is_empty() {
        let text = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        check.required(&field, text);
    }
    if servers.len() > NAMESERVERS_MAX {
        let text = format!("must not have more than {NAMESERVERS_MAX} nameservers");
        check.invalid(&field, servers, text);
    }
    for (i, ip) in servers.iter().enumerate() {
        check.text(&format!("{field}[{i}]"), ip, names::ip(ip));
    }
    let searches = config.searches.as_deref().unwrap_or_default();
    if searches.len() > SEARCHES_MAX {
        let text = format!("must not have more than {SEARCHES_MAX} search paths");
        check.invalid(format!("{at}.searches"), searches, text);
    }
    for (i, search) in searches.iter().enumerate().filter(|(_, search)| *search != ".") {
        let plain = search.trim_end_matches('.');
        check.text(&format!("{at}.searches[{i}]"), search, names::dns_search(plain));
    }
    for (i, option) in config.options.iter().flatten().enumerate() {
        if option.name.as_deref().is_none_or(str::is_empty) {
            check.required(format!("{at}.options[{i}]"), "must not be empty");
        }
    }
}

pub(crate) fn validate_toleration(at: &str, toleration: &Toleration, check: &mut Check) {
    let key = toleration.key.as_deref().unwrap_or_default();
    let operator = toleration.operator.as_deref().filter(|o| !o.is_empty()).unwrap_or("Equal");
    let effect = toleration.effect.as_deref().unwrap_or_default();
    let value = toleration.value.as_deref().unwrap_or_default();
    let field = format!("{at}.operator");
    if !key.is_empty() {
        check.text(&format!("{at}.key"), key, names::qualified_name(key));
    }
    if key.is_empty() && operator != "Exists" {
        let text = "operator must be Exists when `key` is empty, which means \"match all values \
                    and all keys\"";
        check.invalid(&field, operator, text);
    }
    if toleration.toleration_seconds.is_some() && effect != "NoExecute" {
        let text = "effect must be 'NoExecute' when `tolerationSeconds` is set";
        check.invalid(format!("{at}.effect"), effect, text);
    }
    match operator {
        "Equal" => check.text(&field, value, names::label_value(value)),
        "Exists" if !value.is_empty() => {
            check.invalid(&field, value, "value must be empty when `operator` is 'Exists'");
        }
        "Exists" => {}
        other => check.not_supported(&field, other, &OPERATORS),
    }
    if !effect.is_empty() {
        check.one_of(format!("{at}.effect"), effect, &EFFECTS);
    }
}
