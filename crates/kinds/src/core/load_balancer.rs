//! LoadBalancer Service settings that can be given as a field or as annotations.
//!
//! Manifests for MetalLB, Cilium, kube-vip and cloud providers specify addresses and source ranges
//! as annotations. These have the same effect as the fields; their other annotations produce a
//! warning.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;

use crate::meta::{field::Check, names};

/// The annotations equivalent to `loadBalancerIP`, each a comma-separated list.
const ADDRESSES: [&str; 5] = [
    "metallb.io/loadBalancerIPs",
    "metallb.universe.tf/loadBalancerIPs",
    "lbipam.cilium.io/ips",
    "io.cilium/lb-ipam-ips",
    "kube-vip.io/loadbalancerIPs",
];
/// The annotation equivalent to `loadBalancerSourceRanges`, a comma-separated list.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// With the value `deny`, Cilium treats the source ranges as a deny list.
const RANGES_POLICY: &str = "service.cilium.io/src-ranges-policy";
/// The annotation prefixes of other load balancers.
const PREFIXES: [&str; 12] = [
    "metallb.io/",
    "metallb.universe.tf/",
    "lbipam.cilium.io/",
    "io.cilium/lb-ipam",
    "service.cilium.io/",
    "kube-vip.io/",
    "purelb.io/",
    "service.beta.kubernetes.io/",
    "load-balancer.hetzner.cloud/",
    "loadbalancer.openstack.org/",
    "networking.gke.io/",
    "cloud.google.com/load-balancer",
];
/// Maximum product of ports and external addresses plus source ranges; each pair is a rule on every
/// node.
const PAIRS_MAX: usize = 100_000;

fn annotation<'a>(service: &'a Service, name: &str) -> Option<&'a str> {
    let text = service.metadata.annotations.as_ref()?.get(name)?.trim();
    Some(text).filter(|text| !text.is_empty())
}

/// The addresses that a Service requests: `loadBalancerIP`, or else those of an annotation.
pub fn requested_addresses(service: &Service) -> Vec<&str> {
    let field = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref());
    if let Some(address) = field.filter(|address| !address.is_empty()) {
        return vec![address];
    }
    let list = ADDRESSES.iter().find_map(|name| annotation(service, name));
    list.into_iter().flat_map(|list| list.split(',')).map(str::trim).collect()
}

/// The client ranges that a LoadBalancer allows; `None` allows all. The field takes precedence over
/// the annotation, as in Kubernetes. An invalid range matches no client.
pub fn source_ranges(service: &Service) -> Option<Vec<&str>> {
    let field = service.spec.as_ref().and_then(|spec| spec.load_balancer_source_ranges.as_ref());
    let ranges = match field.filter(|ranges| !ranges.is_empty()) {
        Some(ranges) => ranges.iter().map(|range| range.trim()).collect(),
        None => annotation(service, SOURCE_RANGES)?.split(',').map(str::trim).collect(),
    };
    Some(if denies_ranges(service) { vec![] } else { ranges })
}

fn denies_ranges(service: &Service) -> bool {
    annotation(service, RANGES_POLICY).is_some_and(|policy| !policy.eq_ignore_ascii_case("allow"))
}

/// Whether the rules for a Service's external addresses would exhaust an agent's memory. Nodes
/// create no such rules for that Service.
pub fn needs_too_many_rules(service: &Service) -> bool {
    let Some(spec) = &service.spec else { return false };
    let ranges = source_ranges(service).map_or(0, |ranges| ranges.len());
    let addresses = spec.external_ips.as_ref().map_or(0, Vec::len);
    spec.ports.as_ref().map_or(0, Vec::len) * (addresses + ranges) > PAIRS_MAX
}

/// Warns about each setting that has no effect, or a different effect than its author expects.
pub(crate) fn validate(service: &Service, check: &mut Check) {
    if needs_too_many_rules(service) {
        let text = format!(
            "the number of ports multiplied by the number of externalIPs and source ranges exceeds \
             {PAIRS_MAX}, so the Service is not exposed on any external address; split the Service"
        );
        check.warn("spec.ports", text);
    }
    let Some(spec) = &service.spec else { return };
    // The controller of that class reads its own annotations.
    if spec.load_balancer_class.is_some() {
        return;
    }
    let is_balanced = spec.type_.as_deref() == Some("LoadBalancer");
    for (name, value) in service.metadata.annotations.iter().flatten() {
        if PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            && let Some(text) = warning(name, value, is_balanced)
        {
            check.warn(format!("metadata.annotations[{name}]"), text);
        }
    }
}

fn warning(name: &str, value: &str, is_balanced: bool) -> Option<&'static str> {
    let mut items = value.split(',').map(str::trim).filter(|_| !value.trim().is_empty());
    if name == RANGES_POLICY {
        let text = "only \"allow\" is supported; if source ranges are set, all clients are denied";
        return (!value.eq_ignore_ascii_case("allow")).then_some(text);
    }
    if name != SOURCE_RANGES && !ADDRESSES.contains(&name) {
        return Some("is for a different load balancer implementation and has no effect");
    }
    if !is_balanced {
        return Some("has no effect unless `type` is 'LoadBalancer'");
    }
    if name == SOURCE_RANGES {
        let text =
            "must be comma-separated CIDRs such as 10.0.0.0/8; invalid entries match no client";
        return items.any(|range| !names::cidr(range).is_empty()).then_some(text);
    }
    let is_one = items.next().is_none_or(|ip| matches!(ip.parse(), Ok(IpAddr::V4(_))));
    (!is_one || items.next().is_some()).then_some("only one IPv4 address is assigned from the pool")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(annotations: Value, spec: Value) -> Service {
        serde_json::from_value(json!({"metadata": {"annotations": annotations}, "spec": spec}))
            .unwrap()
    }

    #[test]
    fn load_balancer_annotations_apply_only_when_spec_fields_are_unset() {
        for name in ADDRESSES {
            let annotations = json!({name: "192.0.2.7, fd00::7", SOURCE_RANGES: "10.0.0.0/8, x"});
            let bare = service(annotations.clone(), json!({}));
            assert_eq!(requested_addresses(&bare), ["192.0.2.7", "fd00::7"]);
            assert_eq!(source_ranges(&bare), Some(vec!["10.0.0.0/8", "x"]));
            let fields =
                json!({"loadBalancerIP": "192.0.2.8", "loadBalancerSourceRanges": ["::/0"]});
            let both = service(annotations, fields);
            assert_eq!(requested_addresses(&both), ["192.0.2.8"]);
            assert_eq!(source_ranges(&both), Some(vec!["::/0"]));
        }
        assert_eq!(source_ranges(&service(json!({SOURCE_RANGES: " "}), json!({}))), None);
        let denied = json!({SOURCE_RANGES: "10.0.0.0/8", RANGES_POLICY: "deny"});
        assert_eq!(source_ranges(&service(denied, json!({}))), Some(vec![]));
    }

    #[test]
    fn an_annotation_without_its_effect_gets_a_warning() {
        for (name, value, is_balanced, warns) in [
            (ADDRESSES[0], "192.0.2.7", true, false),
            (ADDRESSES[0], "192.0.2.7", false, true),
            (ADDRESSES[0], "192.0.2.7,192.0.2.8", true, true),
            (ADDRESSES[0], "${IP}", true, true),
            (SOURCE_RANGES, "10.0.0.0/8, fd00::/8", true, false),
            (SOURCE_RANGES, "10.0.0.0/8,", true, true),
            (RANGES_POLICY, "deny", true, true),
            ("metallb.io/address-pool", "public", true, true),
        ] {
            assert_eq!(warning(name, value, is_balanced).is_some(), warns, "{name}: {value}");
        }
    }
}
