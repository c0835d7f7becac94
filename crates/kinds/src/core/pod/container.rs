//! Containers of a pod: image, ports, env, mounts, resources.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    Container, ContainerPort, EphemeralContainer, PodSpec, ResourceRequirements,
};

use super::{environment, mount, probe, probe::port_number, resources, security};
use crate::{
    Reason,
    meta::{field::Check, names},
};

const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];
const PULL_POLICIES: [&str; 3] = ["Always", "IfNotPresent", "Never"];
/// The values of `restartPolicy`, and the actions of restart rules.
const RESTART_POLICIES: [&str; 3] = ["Always", "Never", "OnFailure"];
const RESTART_ACTIONS: [&str; 2] = ["Restart", "RestartAllContainers"];
/// Maximum number of rules per container, and of exit codes per rule, as in Kubernetes.
const RESTART_RULES_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;

/// The parts of a pod that the validation of its containers needs.
pub(crate) struct Scope<'a> {
    /// The spec of the pod.
    pub(crate) spec: &'a PodSpec,
    /// The volumes of the pod.
    pub(crate) volumes: &'a mount::Volumes<'a>,
    /// The names of the pod's device claims.
    pub(crate) claims: &'a BTreeSet<&'a str>,
}

/// Validates the containers of a pod.
pub(crate) fn validate_all(at: &str, scope: &Scope<'_>, check: &mut Check) {
    let spec = scope.spec;
    let ephemeral: Vec<Container> =
        spec.ephemeral_containers.iter().flatten().map(of_ephemeral).collect();
    let mut names = BTreeSet::new();
    if spec.containers.is_empty() {
        check.required(format!("{at}.containers"), "");
    }
    for (i, c) in spec.containers.iter().enumerate() {
        let at = format!("{at}.containers[{i}]");
        validate(&at, c, scope, &mut names, check);
        validate_restart(&at, c, check);
        probe::validate_all(&at, c, spec, check);
    }
    for (i, c) in spec.init_containers.iter().flatten().enumerate() {
        let at = format!("{at}.initContainers[{i}]");
        validate(&at, c, scope, &mut names, check);
        validate_init(&at, c, spec, check);
    }
    for (i, (c, own)) in
        ephemeral.iter().zip(spec.ephemeral_containers.iter().flatten()).enumerate()
    {
        let at = format!("{at}.ephemeralContainers[{i}]");
        validate(&at, c, scope, &mut names, check);
        validate_ephemeral(&at, own, spec, check);
    }
    host_ports(at, spec, check);
}

/// Converts an ephemeral container to a regular one, with the fields that both have.
pub fn of_ephemeral(own: &EphemeralContainer) -> Container {
    let own = own.clone();
    Container {
        name: own.name,
        image: own.image,
        command: own.command,
        args: own.args,
        working_dir: own.working_dir,
        env: own.env,
        env_from: own.env_from,
        image_pull_policy: own.image_pull_policy,
        resources: own.resources,
        security_context: own.security_context,
        stdin: own.stdin,
        stdin_once: own.stdin_once,
        termination_message_path: own.termination_message_path,
        termination_message_policy: own.termination_message_policy,
        tty: own.tty,
        volume_devices: own.volume_devices,
        volume_mounts: own.volume_mounts,
        ..Container::default()
    }
}

/// Rejects fields that an ephemeral container must not have, such as ports and resources: the pod
/// must not depend on it.
fn validate_ephemeral(at: &str, c: &EphemeralContainer, spec: &PodSpec, check: &mut Check) {
    let resources = c.resources.as_ref().is_some_and(|r| *r != ResourceRequirements::default());
    let text = "cannot be set for an Ephemeral Container";
    for (field, set) in [
        ("ports", c.ports.is_some()),
        ("resources", resources),
        ("resizePolicy", c.resize_policy.is_some()),
        ("restartPolicy", c.restart_policy.is_some()),
        ("lifecycle", c.lifecycle.is_some()),
        ("livenessProbe", c.liveness_probe.is_some()),
        ("readinessProbe", c.readiness_probe.is_some()),
        ("startupProbe", c.startup_probe.is_some()),
    ] {
        if set {
            check.forbidden(format!("{at}.{field}"), text);
        }
    }
    for (i, mount) in c.volume_mounts.iter().flatten().enumerate() {
        for (field, path) in [("subPath", &mount.sub_path), ("subPathExpr", &mount.sub_path_expr)] {
            if path.as_deref().is_some_and(|path| !path.is_empty()) {
                check.forbidden(format!("{at}.volumeMounts[{i}].{field}"), text);
            }
        }
    }
    let target = c.target_container_name.as_deref().filter(|name| !name.is_empty());
    let others = || spec.containers.iter().chain(spec.init_containers.iter().flatten());
    if let Some(target) = target.filter(|target| others().all(|c| c.name != *target)) {
        check.not_found(format!("{at}.targetContainerName"), target);
    }
}

/// Validates the restart policy and the restart rules of a container.
fn validate_restart(at: &str, c: &Container, check: &mut Check) {
    let rules = c.restart_policy_rules.as_deref().unwrap_or_default();
    let field = format!("{at}.restartPolicy");
    match c.restart_policy.as_deref() {
        None if rules.is_empty() => {}
        None => check.required(field, "must specify restartPolicy when restart rules are used"),
        Some(policy) => check.one_of(field, policy, &RESTART_POLICIES),
    }
    let too_many = |field: String, n: usize, most: usize, check: &mut Check| {
        if n > most {
            let text = format!("Too many: {n}: must have at most {most} items");
            check.error(field, Reason::TooMany, text);
        }
    };
    let at = format!("{at}.restartPolicyRules");
    too_many(at.clone(), rules.len(), RESTART_RULES_MAX, check);
    for (i, rule) in rules.iter().enumerate() {
        let at = format!("{at}[{i}]");
        check.one_of(format!("{at}.action"), &rule.action, &RESTART_ACTIONS);
        let Some(codes) = &rule.exit_codes else {
            check.required(format!("{at}.exitCodes"), "must be specified");
            continue;
        };
        check.one_of(format!("{at}.exitCodes.operator"), &codes.operator, &["In", "NotIn"]);
        let n = codes.values.as_ref().map_or(0, Vec::len);
        too_many(format!("{at}.exitCodes.values"), n, EXIT_CODES_MAX, check);
    }
}

fn validate_init(at: &str, c: &Container, spec: &PodSpec, check: &mut Check) {
    validate_restart(at, c, check);
    if c.restart_policy.as_deref() == Some("Always") {
        return probe::validate_all(at, c, spec, check);
    }
    for (i, policy) in c.resize_policy.iter().flatten().enumerate() {
        if policy.restart_policy == "RestartContainer" {
            let text = "must not be set to 'RestartContainer' for non-sidecar initContainers";
            let field = format!("{at}.resizePolicy[{i}].restartPolicy");
            check.invalid(field, &policy.restart_policy, text);
        }
    }
    let text = "may not be set for init containers without restartPolicy=Always";
    for (field, set) in [
        ("lifecycle", c.lifecycle.is_some()),
        ("livenessProbe", c.liveness_probe.is_some()),
        ("readinessProbe", c.readiness_probe.is_some()),
        ("startupProbe", c.startup_probe.is_some()),
    ] {
        if set {
            check.forbidden(format!("{at}.{field}"), text);
        }
    }
}

fn validate<'a>(
    at: &str,
    c: &'a Container,
    scope: &Scope<'_>,
    names: &mut BTreeSet<&'a str>,
    check: &mut Check,
) {
    let name = format!("{at}.name");
    if c.name.is_empty() {
        check.required(&name, "");
    } else {
        check.text(&name, &c.name, names::dns1123_label(&c.name));
    }
    if !names.insert(&c.name) {
        check.duplicate(&name, &c.name);
    }
    match c.image.as_deref().unwrap_or_default() {
        "" => check.required(format!("{at}.image"), ""),
        image if image.trim() != image => {
            let text = "must not have leading or trailing whitespace";
            check.invalid(format!("{at}.image"), image, text);
        }
        _ => {}
    }
    let policy = c.image_pull_policy.as_deref().unwrap_or_default();
    check.one_of(format!("{at}.imagePullPolicy"), policy, &PULL_POLICIES);
    let message = c.termination_message_policy.as_deref().unwrap_or("File");
    let policies = ["FallbackToLogsOnError", "File"];
    check.one_of(format!("{at}.terminationMessagePolicy"), message, &policies);
    validate_ports(at, c.ports.as_deref().unwrap_or_default(), scope.spec, check);
    environment::validate(at, c, scope.spec, check);
    mount::validate(at, c, scope.volumes, check);
    if let Some(requirements) = &c.resources {
        resources::validate(&format!("{at}.resources"), requirements, scope.claims, check);
    }
    let restart = scope.spec.restart_policy.as_deref().unwrap_or_default();
    let resizing = c.resize_policy.as_deref().unwrap_or_default();
    resources::validate_resizing(&format!("{at}.resizePolicy"), resizing, restart, check);
    security::validate(at, c, scope.spec, check);
}

fn validate_ports(at: &str, ports: &[ContainerPort], spec: &PodSpec, check: &mut Check) {
    let mut port_names = BTreeSet::new();
    for (i, port) in ports.iter().enumerate() {
        let at_port = format!("{at}.ports[{i}]");
        if let Some(name) = port.name.as_deref().filter(|n| !n.is_empty()) {
            let field = format!("{at_port}.name");
            let messages = names::port_name(name);
            if messages.is_empty() && !port_names.insert(name) {
                check.duplicate(&field, name);
            }
            check.text(&field, name, messages);
        }
        let number = port.container_port;
        if number == 0 {
            check.required(format!("{at_port}.containerPort"), "");
        } else {
            port_number(&format!("{at_port}.containerPort"), number, check);
        }
        if let Some(host) = port.host_port.filter(|p| *p != 0) {
            let field = format!("{at_port}.hostPort");
            port_number(&field, host, check);
            if spec.host_network == Some(true) && host != number {
                let text = "must match `containerPort` when `hostNetwork` is true";
                check.invalid(&field, host, text);
            }
        }
        let protocol = port.protocol.as_deref().unwrap_or_default();
        if protocol.is_empty() {
            check.required(format!("{at_port}.protocol"), "");
        } else {
            check.one_of(format!("{at_port}.protocol"), protocol, &PROTOCOLS);
        }
        let same = |p: &ContainerPort| p.container_port == number && p.protocol == port.protocol;
        if let Some(first) = ports[..i].iter().position(same) {
            let text = format!("duplicate port definition with {at}.ports[{first}]");
            check.warn(at_port, text);
        }
    }
}

/// Rejects two containers of a pod that use the same host port.
fn host_ports(at: &str, spec: &PodSpec, check: &mut Check) {
    let mut seen = BTreeSet::new();
    for (i, c) in spec.containers.iter().enumerate() {
        for (j, port) in c.ports.iter().flatten().enumerate() {
            let Some(host) = port.host_port.filter(|p| *p != 0) else { continue };
            let text = format!(
                "{}/{}/{host}",
                port.protocol.as_deref().unwrap_or_default(),
                port.host_ip.as_deref().unwrap_or_default()
            );
            if !seen.insert(text.clone()) {
                check.duplicate(format!("{at}.containers[{i}].ports[{j}].hostPort"), text);
            }
        }
    }
}
