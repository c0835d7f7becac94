//! Services.

use std::{collections::BTreeSet, net::IpAddr, ops::RangeInclusive};

use k8s_openapi::{
    api::core::v1::{
        ClientIPConfig, LoadBalancerStatus, Service, ServicePort, ServiceSpec, ServiceStatus,
        SessionAffinityConfig,
    },
    apimachinery::pkg::util::intstr::IntOrString::{Int, String as Text},
};
use serde_json::Value;

use super::{endpoints::unusable, load_balancer};
use crate::{
    Kind, meta,
    meta::{field::Check, names},
};

/// The node ports of Kubernetes' default range.
pub(crate) const NODE_PORTS: RangeInclusive<i32> = 30000..=32767;
const TYPES: [&str; 4] = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
/// Maximum session affinity timeout, in seconds.
const AFFINITY_SECONDS_MAX: i32 = 86_400;
/// Default session affinity timeout, in seconds (three hours).
const AFFINITY_SECONDS: i32 = 10_800;

/// Whether a Service still needs an address.
pub fn needs_cluster_ip(service: &Service) -> bool {
    let Some(spec) = &service.spec else { return false };
    kind_of(spec) != "ExternalName" && spec.cluster_ip.as_deref().is_none_or(str::is_empty)
}

/// The indexes of the ports that still need a node port.
pub fn needs_node_ports(service: &Service) -> Vec<usize> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let wanted = match kind_of(spec) {
        "NodePort" => true,
        "LoadBalancer" => spec.allocate_load_balancer_node_ports != Some(false),
        _ => false,
    };
    let ports = spec.ports.iter().flatten().enumerate();
    ports.filter(|(_, p)| wanted && p.node_port.unwrap_or(0) == 0).map(|(i, _)| i).collect()
}

fn kind_of(spec: &ServiceSpec) -> &str {
    spec.type_.as_deref().unwrap_or("ClusterIP")
}

fn is_headless(spec: &ServiceSpec) -> bool {
    spec.cluster_ip.as_deref() == Some("None")
}

fn fill(field: &mut Option<String>, value: &str) {
    if field.as_deref().is_none_or(str::is_empty) {
        *field = Some(value.to_owned());
    }
}

impl Kind for Service {
    fn default_fields(&mut self) {
        let spec = self.spec.get_or_insert_default();
        fill(&mut spec.session_affinity, "None");
        fill(&mut spec.type_, "ClusterIP");
        let of_type = kind_of(spec).to_owned();
        match spec.session_affinity.as_deref() {
            Some("None") => spec.session_affinity_config = None,
            Some("ClientIP") => {
                let config: &mut SessionAffinityConfig =
                    spec.session_affinity_config.get_or_insert_default();
                let client: &mut ClientIPConfig = config.client_ip.get_or_insert_default();
                client.timeout_seconds.get_or_insert(AFFINITY_SECONDS);
            }
            _ => {}
        }
        for port in spec.ports.iter_mut().flatten() {
            default_port(port);
        }
        let outside = spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty());
        if outside && of_type == "ClusterIP"
            || matches!(of_type.as_str(), "NodePort" | "LoadBalancer")
        {
            fill(&mut spec.external_traffic_policy, "Cluster");
        }
        if of_type != "ExternalName" {
            fill(&mut spec.internal_traffic_policy, "Cluster");
            default_addresses(spec);
        }
        if of_type == "LoadBalancer" {
            spec.allocate_load_balancer_node_ports.get_or_insert(true);
        }
        let status = self.status.get_or_insert_default();
        status.load_balancer.get_or_insert_default();
    }

    fn validate(&self, check: &mut Check) {
        crate::replication::validate(self, check);
        let Some(spec) = &self.spec else { return };
        let of_type = kind_of(spec);
        if spec.ports.as_ref().is_none_or(Vec::is_empty)
            && !is_headless(spec)
            && of_type != "ExternalName"
        {
            check.required("spec.ports", "");
        }
        validate_type(spec, check);
        validate_ports(spec, check);
        meta::validate_labels("spec.selector", spec.selector.as_ref(), check);
        validate_affinity(spec, check);
        validate_addresses(spec, check);
        validate_traffic(spec, check);
        load_balancer::validate(self, check);
    }

    fn prepare_create(&mut self) {
        let load_balancer = Some(LoadBalancerStatus::default());
        self.status = Some(ServiceStatus { load_balancer, ..Default::default() });
    }

    /// Drops the addresses and ports that the new type of the Service does not use: a client that
    /// changes the type sends the old values back.
    fn drop_outgrown(live: &Value, new: &mut Value) {
        let (before, Some(after)) = (&live["spec"], new.get_mut("spec")) else { return };
        if !after.is_object() {
            return;
        }
        for (needs, fields) in FILLED_IN {
            let same = fields.iter().all(|field| before.get(field) == after.get(field));
            if needs(before) && !needs(after) && same {
                let map = after.as_object_mut();
                map.into_iter().for_each(|map| map.retain(|name, _| !fields.contains(&&**name)));
            }
        }
        if has_node_ports(before)
            && !has_node_ports(after)
            && node_ports(before) == node_ports(after)
        {
            let ports = after.get_mut("ports").and_then(Value::as_array_mut);
            for port in ports.into_iter().flatten().filter_map(Value::as_object_mut) {
                port.remove("nodePort");
            }
        }
    }

    /// Keeps the allocated values unless the client names others.
    fn prepare_update(&mut self, live: &Self) {
        let (Some(spec), Some(before)) = (&mut self.spec, &live.spec) else { return };
        let has_ip = |s: &ServiceSpec| kind_of(s) != "ExternalName";
        if has_ip(spec) && has_ip(before) && spec.cluster_ip.as_deref().is_none_or(str::is_empty) {
            spec.cluster_ip.clone_from(&before.cluster_ip);
            spec.cluster_ips.clone_from(&before.cluster_ips);
        }
        if spec.ip_family_policy.as_deref() == Some("SingleStack") {
            // Changing only the policy is enough to release the second IP family.
            keep_first(&mut spec.cluster_ips, &before.cluster_ips);
            keep_first(&mut spec.ip_families, &before.ip_families);
        } else if let Some((own, all)) = spec.ip_families.as_mut().zip(before.ip_families.as_ref())
            && all.starts_with(own)
        {
            // The cluster has added the second family.
            own.clone_from(all);
        }
        let has_port = |s: &ServiceSpec| matches!(kind_of(s), "NodePort" | "LoadBalancer");
        if !has_port(spec) || !has_port(before) {
            return;
        }
        let mut used: BTreeSet<i32> =
            spec.ports.iter().flatten().filter_map(|p| p.node_port).collect();
        for port in spec.ports.iter_mut().flatten().filter(|p| p.node_port.unwrap_or(0) == 0) {
            let same = |p: &&ServicePort| p.port == port.port && p.protocol == port.protocol;
            let old = before.ports.iter().flatten().find(same).and_then(|p| p.node_port);
            if let Some(old) = old.filter(|p| *p != 0 && used.insert(*p)) {
                port.node_port = Some(old);
            }
        }
        let needs_port = |s: &ServiceSpec| {
            kind_of(s) == "LoadBalancer" && s.external_traffic_policy.as_deref() == Some("Local")
        };
        if spec.health_check_node_port.is_none() && needs_port(spec) {
            spec.health_check_node_port = before.health_check_node_port;
        }
    }

    fn validate_update(&self, live: &Self, check: &mut Check) {
        let (Some(before), Some(after)) = (&live.spec, &self.spec) else { return };
        let keeps = |s: &ServiceSpec| kind_of(s) != "ExternalName";
        let had_ip = before.cluster_ip.as_deref().is_some_and(|ip| !ip.is_empty());
        // A user's own `kube-dns` replaces the built-in one, whatever its address is.
        let is_fixed = had_ip && !crate::core::dns_service::is_built_in_dns(live);
        if keeps(before) && keeps(after) && is_fixed && before.cluster_ip != after.cluster_ip {
            let value = after.cluster_ips.clone().unwrap_or_default();
            check.invalid("spec.clusterIPs[0]", value, "may not change once set");
        }
    }
}

/// Cuts a list that did not change to its first entry.
fn keep_first(list: &mut Option<Vec<String>>, before: &Option<Vec<String>>) {
    if list == before {
        list.iter_mut().for_each(|list| list.truncate(1));
    }
}

/// Whether a spec needs a field.
type Needs = fn(&Value) -> bool;

/// Fields that the cluster fills in, with the condition for each. Fields in one row belong
/// together.
const FILLED_IN: [(Needs, &[&str]); 7] = [
    (has_address, &["clusterIP", "clusterIPs"]),
    (has_address, &["ipFamilies"]),
    (has_address, &["ipFamilyPolicy"]),
    (has_health_port, &["healthCheckNodePort"]),
    (is_balanced, &["allocateLoadBalancerNodePorts"]),
    (is_balanced, &["loadBalancerClass"]),
    (is_outside, &["externalTrafficPolicy"]),
];

fn type_in(spec: &Value) -> &str {
    spec["type"].as_str().filter(|name| !name.is_empty()).unwrap_or("ClusterIP")
}

fn has_address(spec: &Value) -> bool {
    type_in(spec) != "ExternalName"
}

fn is_balanced(spec: &Value) -> bool {
    type_in(spec) == "LoadBalancer"
}

fn has_node_ports(spec: &Value) -> bool {
    type_in(spec) == "NodePort" || is_balanced(spec)
}

fn has_health_port(spec: &Value) -> bool {
    is_balanced(spec) && spec["externalTrafficPolicy"] == "Local"
}

fn is_outside(spec: &Value) -> bool {
    has_node_ports(spec) || spec["externalIPs"].as_array().is_some_and(|ips| !ips.is_empty())
}

fn node_ports(spec: &Value) -> BTreeSet<i64> {
    let ports = spec["ports"].as_array().into_iter().flatten();
    ports.filter_map(|port| port["nodePort"].as_i64().filter(|number| *number != 0)).collect()
}

fn default_port(port: &mut ServicePort) {
    fill(&mut port.protocol, "TCP");
    let absent = match &port.target_port {
        None => true,
        Some(Int(n)) => *n == 0,
        Some(Text(text)) => text.is_empty(),
    };
    if absent {
        port.target_port = Some(Int(port.port));
    }
}

fn default_addresses(spec: &mut ServiceSpec) {
    let has_ips = spec.cluster_ips.as_ref().is_some_and(|ips| !ips.is_empty());
    if let Some(ip) = spec.cluster_ip.as_deref().filter(|ip| !ip.is_empty() && !has_ips) {
        spec.cluster_ips = Some(vec![ip.to_owned()]);
    }
    let unselected = spec.selector.as_ref().is_none_or(std::collections::BTreeMap::is_empty);
    let chosen = spec.ip_families.as_ref().is_some_and(|families| !families.is_empty());
    if is_headless(spec) && unselected && !chosen {
        // The cluster does not choose the endpoints of a headless Service without selector, so both
        // address families are allowed.
        fill(&mut spec.ip_family_policy, "RequireDualStack");
        spec.ip_families = Some(vec!["IPv4".to_owned(), "IPv6".to_owned()]);
    }
    fill(&mut spec.ip_family_policy, "SingleStack");
    if spec.ip_families.as_ref().is_none_or(Vec::is_empty) {
        let six = spec.cluster_ip.as_deref().is_some_and(|ip| ip.contains(':'));
        spec.ip_families = Some(vec![FAMILIES[usize::from(six)].to_owned()]);
    }
}

fn validate_type(spec: &ServiceSpec, check: &mut Check) {
    let of_type = kind_of(spec);
    check.one_of("spec.type", of_type, &TYPES);
    if of_type != "ExternalName" {
        return;
    }
    let some = |list: &Option<Vec<String>>| list.as_ref().is_some_and(|list| !list.is_empty());
    for (field, set) in [
        ("clusterIPs", some(&spec.cluster_ips) || spec.cluster_ip.iter().any(|ip| !ip.is_empty())),
        ("ipFamilies", some(&spec.ip_families)),
        ("ipFamilyPolicy", spec.ip_family_policy.is_some()),
    ] {
        if set {
            let text = "may not be set for ExternalName services";
            check.forbidden(format!("spec.{field}"), text);
        }
    }
    match spec.external_name.as_deref().map(|n| n.trim_end_matches('.')) {
        None | Some("") => check.required("spec.externalName", ""),
        Some(name) => check.text("spec.externalName", name, names::dns1123_subdomain(name)),
    }
}

fn validate_ports(spec: &ServiceSpec, check: &mut Check) {
    let ports = spec.ports.as_deref().unwrap_or_default();
    for (i, port) in ports.iter().enumerate() {
        let at = format!("spec.ports[{i}]");
        validate_port_name(&at, &ports[..i], port, ports.len() > 1, check);
        check_port(&format!("{at}.port"), port.port, check);
        let protocol = port.protocol.as_deref().unwrap_or_default();
        check.one_of(format!("{at}.protocol"), protocol, &["SCTP", "TCP", "UDP"]);
        let target = format!("{at}.targetPort");
        match &port.target_port {
            Some(Int(n)) => check_port(&target, *n, check),
            Some(Text(name)) => check.text(&target, name, names::port_name(name)),
            None => {}
        }
        if let Some(protocol) = port.app_protocol.as_deref() {
            let rules = names::qualified_name(protocol);
            check.text(&format!("{at}.appProtocol"), protocol, rules);
        }
        validate_node_port(&at, spec, port, check);
    }
    validate_equal_ports(ports, check);
}

fn check_port(field: &str, number: i32, check: &mut Check) {
    for message in names::port_number(number) {
        check.invalid(field, number, message);
    }
}

fn validate_port_name(
    at: &str,
    before: &[ServicePort],
    port: &ServicePort,
    several: bool,
    check: &mut Check,
) {
    let field = format!("{at}.name");
    match port.name.as_deref().filter(|n| !n.is_empty()) {
        None if several => check.required(field, ""),
        None => {}
        Some(name) => {
            check.text(&field, name, names::dns1123_label(name));
            if before.iter().any(|p| p.name.as_deref() == Some(name)) {
                check.duplicate(field, name);
            }
        }
    }
}

fn validate_node_port(at: &str, spec: &ServiceSpec, port: &ServicePort, check: &mut Check) {
    let Some(number) = port.node_port.filter(|n| *n != 0) else { return };
    let field = format!("{at}.nodePort");
    match kind_of(spec) {
        "NodePort" | "LoadBalancer" if !NODE_PORTS.contains(&number) => {
            let text = format!(
                "provided port is not in the valid range. The range of valid ports is {}-{}",
                NODE_PORTS.start(),
                NODE_PORTS.end()
            );
            check.invalid(field, number, text);
        }
        "ClusterIP" | "ExternalName" => {
            let text = format!("may not be used when `type` is '{}'", kind_of(spec));
            check.forbidden(field, &text);
        }
        _ => {}
    }
}

fn validate_equal_ports(ports: &[ServicePort], check: &mut Check) {
    let (mut seen, mut nodes) = (BTreeSet::new(), BTreeSet::new());
    for (i, port) in ports.iter().enumerate() {
        if !seen.insert((port.protocol.as_deref(), port.port)) {
            check.duplicate(format!("spec.ports[{i}]"), port);
        }
        let node = port.node_port.filter(|n| *n != 0);
        if node.is_some_and(|n| !nodes.insert((port.protocol.as_deref(), n))) {
            check.duplicate(format!("spec.ports[{i}].nodePort"), node);
        }
    }
}

fn validate_affinity(spec: &ServiceSpec, check: &mut Check) {
    let affinity = spec.session_affinity.as_deref().unwrap_or_default();
    check.one_of("spec.sessionAffinity", affinity, &["ClientIP", "None"]);
    let client = spec.session_affinity_config.as_ref().and_then(|c| c.client_ip.as_ref());
    let seconds = client.and_then(|c| c.timeout_seconds);
    if let Some(seconds) = seconds.filter(|s| *s <= 0 || *s > AFFINITY_SECONDS_MAX) {
        let text = format!("must be greater than 0 and less than {AFFINITY_SECONDS_MAX}");
        check.invalid("spec.sessionAffinityConfig.clientIP.timeoutSeconds", seconds, text);
    }
}

fn validate_addresses(spec: &ServiceSpec, check: &mut Check) {
    if kind_of(spec) != "ExternalName" {
        validate_cluster_ips(spec, check);
        validate_families(spec, check);
    }
    if is_headless(spec) && matches!(kind_of(spec), "NodePort" | "LoadBalancer") {
        let text = format!("may not be set to 'None' for {} services", kind_of(spec));
        check.invalid("spec.clusterIPs[0]", "None", text);
    }
    for (i, ip) in spec.external_ips.iter().flatten().enumerate() {
        let field = format!("spec.externalIPs[{i}]");
        match ip.parse::<IpAddr>() {
            Err(_) => check.text(&field, ip, names::ip(ip)),
            Ok(address) => {
                if let Some(text) = unusable(address) {
                    check.invalid(&field, ip, text);
                }
            }
        }
        if i == 0 {
            let text = "deprecated, and may no longer be implemented in some clusters";
            check.warn("spec.externalIPs", text);
        }
    }
    let ranges = spec.load_balancer_source_ranges.as_deref().unwrap_or_default();
    let field = "spec.LoadBalancerSourceRanges";
    if !ranges.is_empty() && kind_of(spec) != "LoadBalancer" {
        check.forbidden(field, ONLY_BALANCED);
    }
    for (i, range) in ranges.iter().enumerate() {
        check.text(&format!("{field}[{i}]"), range, names::cidr(range.trim()));
    }
}

const ONLY_BALANCED: &str = "may only be used when `type` is 'LoadBalancer'";

/// Validates the addresses that the author chose: `clusterIP` is the first of `clusterIPs`.
fn validate_cluster_ips(spec: &ServiceSpec, check: &mut Check) {
    let (field, all) = ("spec.clusterIPs", spec.cluster_ips.as_deref().unwrap_or_default());
    match (spec.cluster_ip.as_deref().unwrap_or_default(), all.first()) {
        ("", Some(_)) => {
            check.invalid(field, all, "must be empty when `clusterIP` is not specified");
        }
        (first, Some(other)) if first != other => {
            check.invalid(field, all, "first value must match `clusterIP`");
        }
        _ => {}
    }
    let headless = all.first().is_some_and(|ip| ip == "None");
    if headless && all.len() > 1 {
        check.invalid(field, all, "'None' must be the first and only value");
    }
    if all.len() > 2 {
        check.invalid(field, all, "may only hold up to 2 values");
    }
    let wrong = check.errors.len();
    for (i, ip) in all.iter().enumerate().skip(usize::from(headless)) {
        check.text(&format!("{field}[{i}]"), ip, names::ip(ip));
    }
    if check.errors.len() > wrong || headless {
        return;
    }
    let is_six = |ip: &String| ip.contains(':');
    if all.len() == 2 && is_six(&all[0]) == is_six(&all[1]) {
        check.invalid(field, all, "may specify no more than one IP for each IP family");
    }
    for (i, (ip, family)) in all.iter().zip(spec.ip_families.iter().flatten()).enumerate() {
        if FAMILIES.contains(&family.as_str()) && is_six(ip) != (family == "IPv6") {
            let text = format!("expected an {family} value as indicated by `ipFamilies[{i}]`");
            check.invalid(format!("{field}[{i}]"), ip, text);
        }
    }
}

const FAMILIES: [&str; 2] = ["IPv4", "IPv6"];

/// The family of an address, as `ipFamilies` and EndpointSlices name it.
pub fn ip_family(address: IpAddr) -> &'static str {
    FAMILIES[usize::from(address.is_ipv6())]
}

fn validate_families(spec: &ServiceSpec, check: &mut Check) {
    let families = spec.ip_families.as_deref().unwrap_or_default();
    for (i, family) in families.iter().enumerate() {
        let field = format!("spec.ipFamilies[{i}]");
        check.one_of(&field, family, &FAMILIES);
        if families[..i].contains(family) {
            check.duplicate(field, family);
        }
    }
    if let Some(policy) = &spec.ip_family_policy {
        let policies = ["PreferDualStack", "RequireDualStack", "SingleStack"];
        check.one_of("spec.ipFamilyPolicy", policy, &policies);
        if policy == "SingleStack" && families.len() > 1 {
            let text = "only the first family is used; set \"PreferDualStack\" to use both";
            check.warn("spec.ipFamilyPolicy", text);
        }
    }
}

fn validate_traffic(spec: &ServiceSpec, check: &mut Check) {
    if let Some(distribution) = spec.traffic_distribution.as_deref() {
        let ways = ["PreferClose", "PreferSameZone", "PreferSameNode"];
        check.one_of("spec.trafficDistribution", distribution, &ways);
        if distribution == "PreferClose" {
            let text = "\"PreferClose\" is deprecated; use \"PreferSameZone\"";
            check.warn("spec.trafficDistribution", text);
        }
    }
    let of_type = kind_of(spec);
    if of_type != "LoadBalancer" && spec.allocate_load_balancer_node_ports.is_some() {
        check.forbidden("spec.allocateLoadBalancerNodePorts", ONLY_BALANCED);
    }
    validate_health_port(spec, check);
    let policies = ["Cluster", "Local"];
    if let Some(class) = spec.load_balancer_class.as_deref() {
        check.text("spec.loadBalancerClass", class, names::qualified_name(class));
        if of_type != "LoadBalancer" {
            check.forbidden("spec.loadBalancerClass", ONLY_BALANCED);
        }
    }
    if let Some(policy) = spec.external_traffic_policy.as_deref().filter(|p| !p.is_empty()) {
        let outside = matches!(of_type, "NodePort" | "LoadBalancer")
            || of_type == "ClusterIP" && spec.external_ips.as_ref().is_some_and(|e| !e.is_empty());
        if outside {
            check.one_of("spec.externalTrafficPolicy", policy, &policies);
        } else {
            let text = "may only be set for externally-accessible services";
            check.invalid("spec.externalTrafficPolicy", policy, text);
        }
    }
    if let Some(policy) = spec.internal_traffic_policy.as_deref().filter(|p| !p.is_empty()) {
        check.one_of("spec.internalTrafficPolicy", policy, &policies);
    }
}

/// Validates the port on which a load balancer checks whether a node has pods. Only a LoadBalancer
/// Service with local traffic has this port.
fn validate_health_port(spec: &ServiceSpec, check: &mut Check) {
    let field = "spec.healthCheckNodePort";
    let Some(port) = spec.health_check_node_port.filter(|port| *port != 0) else { return };
    let local = spec.external_traffic_policy.as_deref() == Some("Local");
    if kind_of(spec) == "LoadBalancer" && local {
        check_port(field, port, check);
    } else {
        let text = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is \
                    'Local'";
        check.invalid(field, port, text);
    }
}
