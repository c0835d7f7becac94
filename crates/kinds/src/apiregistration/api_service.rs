//! APIServices: API groups that other servers serve.

use std::{collections::BTreeSet, sync::LazyLock};

use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{
    APIService, APIServiceSpec, APIServiceStatus,
};

use crate::{
    Kind,
    meta::{field::Check, names},
    networking::gateway::GATEWAY_GROUP,
    registry,
    registry::unsupported::is_kubernetes_group,
};

/// The only built-in APIService that may name a Service: the manifests of metrics-server and of
/// prometheus-adapter register it.
pub const METRICS_API_SERVICE: &str = "v1beta1.metrics.k8s.io";

/// The port of the Service behind an APIService.
const PORT: i32 = 443;
const GROUP_PRIORITY_MAX: i32 = 20_000;
const VERSION_PRIORITY_MAX: i32 = 1000;

/// Groups whose resources are served but not stored.
const SERVED_ONLY: [(&str, &str); 3] = [
    ("authentication.k8s.io", "v1"),
    ("authorization.k8s.io", "v1"),
    ("metrics.k8s.io", "v1beta1"),
];

/// The order in which discovery lists groups, as in Kubernetes: higher numbers first.
const GROUP_PRIORITIES: [(&str, i32); 23] = [
    ("", 18_000),
    ("apps", 17_800),
    ("events.k8s.io", 17_750),
    ("authentication.k8s.io", 17_700),
    ("authorization.k8s.io", 17_600),
    ("autoscaling", 17_500),
    ("batch", 17_400),
    ("certificates.k8s.io", 17_300),
    ("networking.k8s.io", 17_200),
    ("extensions", 17_150),
    ("policy", 17_100),
    ("rbac.authorization.k8s.io", 17_000),
    ("storage.k8s.io", 16_800),
    ("apiextensions.k8s.io", 16_700),
    ("admissionregistration.k8s.io", 16_700),
    ("scheduling.k8s.io", 16_600),
    ("coordination.k8s.io", 16_500),
    ("node.k8s.io", 16_300),
    ("discovery.k8s.io", 16_200),
    ("flowcontrol.apiserver.k8s.io", 16_100),
    ("resource.k8s.io", 16_000),
    ("apiregistration.k8s.io", 15_900),
    ("metrics.k8s.io", 100),
];
/// The priorities of groups that Kubernetes does not have.
const GROUP_PRIORITY: i32 = 15_000;
/// The priority of the version `v1`, and of all other versions of a group.
const VERSION_PRIORITIES: (i32, i32) = (15, 30);

/// All groups and versions that are served without a definition.
pub fn group_versions() -> &'static BTreeSet<(&'static str, &'static str)> {
    static ALL: LazyLock<BTreeSet<(&str, &str)>> = LazyLock::new(|| {
        let stored = registry::registry().iter().flat_map(|info| info.group_versions());
        let stored = stored.map(|(group, version, _)| (group.as_str(), version.as_str()));
        stored.chain(SERVED_ONLY).collect()
    });
    &ALL
}

/// The priorities that place a group in discovery, and a version in its group.
pub fn group_priority(group: &str, version: &str) -> (i32, i32) {
    let known = GROUP_PRIORITIES.iter().find(|(name, _)| *name == group);
    let (first, newer) = VERSION_PRIORITIES;
    let version = if version == "v1" { first } else { newer };
    (known.map_or(GROUP_PRIORITY, |(_, priority)| *priority), version)
}

impl Kind for APIService {
    fn default_fields(&mut self) {
        let spec = self.spec.get_or_insert_default();
        if let Some(service) = &mut spec.service {
            service.port.get_or_insert(PORT);
        }
    }

    fn validate(&self, check: &mut Check) {
        let spec = self.spec.clone().unwrap_or_default();
        let group = spec.group.as_deref().unwrap_or_default();
        let version = spec.version.as_deref().unwrap_or_default();
        let name = self.metadata.name.as_deref().unwrap_or_default();
        let right = format!("{version}.{group}");
        if !name.is_empty() && name != right {
            let text = format!("must be `spec.version+\".\"+spec.group`: {right:?}");
            check.invalid("metadata.name", name, text);
        }
        if group.is_empty() && version != "v1" {
            let text = "only v1 may have an empty group and it better be legacy kube";
            check.required("spec.group", text);
        }
        if !group.is_empty() {
            check.text("spec.group", group, names::dns1123_subdomain(group));
        }
        check.text("spec.version", version, names::dns1035_label(version));
        validate_priorities(&spec, check);
        validate_service(&spec, check);
        if spec.service.is_some() && is_built_in(group) {
            let text = "this API group is built in; use a different group";
            check.invalid("spec.group", group, text);
        }
    }

    fn prepare_create(&mut self) {
        self.status = Some(APIServiceStatus::default());
    }
}

/// Whether a group is built in, so that no extension server may serve any version of it.
fn is_built_in(group: &str) -> bool {
    let is_served = group_versions().iter().any(|(served, _)| *served == group);
    group != "metrics.k8s.io" && (is_served || is_kubernetes_group(group) || group == GATEWAY_GROUP)
}

fn validate_priorities(spec: &APIServiceSpec, check: &mut Check) {
    let (group, version) = (spec.group_priority_minimum, spec.version_priority);
    if !(1..=GROUP_PRIORITY_MAX).contains(&group) {
        let text = format!("must be positive and less than {GROUP_PRIORITY_MAX}");
        check.invalid("spec.groupPriorityMinimum", group, text);
    }
    if !(1..=VERSION_PRIORITY_MAX).contains(&version) {
        let text = format!("must be positive and less than {VERSION_PRIORITY_MAX}");
        check.invalid("spec.versionPriority", version, text);
    }
}

fn validate_service(spec: &APIServiceSpec, check: &mut Check) {
    let bundle = spec.ca_bundle.as_ref().map_or(0, |b| b.0.len());
    let insecure = spec.insecure_skip_tls_verify == Some(true);
    let Some(service) = &spec.service else {
        if bundle > 0 {
            let text = "local APIServices may not have a caBundle";
            check.invalid("spec.caBundle", format!("{bundle} bytes"), text);
        }
        if insecure {
            let text = "local APIServices may not have insecureSkipTLSVerify";
            check.invalid("spec.insecureSkipTLSVerify", insecure, text);
        }
        return;
    };
    for (field, value) in
        [("spec.service.namespace", &service.namespace), ("spec.service.name", &service.name)]
    {
        if value.as_deref().is_none_or(str::is_empty) {
            check.required(field, "");
        }
    }
    let port = service.port.unwrap_or(PORT);
    for message in names::port_number(port) {
        check.invalid("spec.service.port", port, format!("port is not valid: {message}"));
    }
    if insecure && bundle > 0 {
        let text = "may not be true if caBundle is present";
        check.invalid("spec.insecureSkipTLSVerify", insecure, text);
    }
}
