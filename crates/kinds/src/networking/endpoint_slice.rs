//! EndpointSlices.

use std::{collections::BTreeSet, net::IpAddr};

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};

use crate::{
    Kind, Reason,
    core::endpoints::unusable,
    meta::{field::Check, names},
};

/// Maximum number of endpoints per slice, and of addresses per endpoint, as in Kubernetes.
const ENDPOINTS_MAX: usize = 1000;
const ADDRESSES_MAX: usize = 100;
/// Maximum product of addresses and ports per slice; each pair needs memory on every node.
const PAIRS_MAX: usize = 250_000;

/// Whether a slice would exhaust the memory of an agent. Nodes ignore such a slice.
pub fn is_oversized_slice(slice: &EndpointSlice) -> bool {
    let addresses: usize = slice.endpoints.iter().flatten().map(|e| e.addresses.len()).sum();
    addresses.saturating_mul(slice.ports.as_ref().map_or(0, Vec::len)) > PAIRS_MAX
}

impl Kind for EndpointSlice {
    fn default_fields(&mut self) {
        for port in self.ports.iter_mut().flatten() {
            port.name.get_or_insert_default();
            port.protocol.get_or_insert_with(|| "TCP".to_owned());
        }
        for endpoint in self.endpoints.iter_mut().flatten() {
            endpoint.conditions.get_or_insert_default();
        }
    }

    fn validate(&self, check: &mut Check) {
        match self.address_type.as_str() {
            "" => check.required("addressType", ""),
            known => check.one_of("addressType", known, &["FQDN", "IPv4", "IPv6"]),
        }
        if is_oversized_slice(self) {
            let text = format!(
                "the number of addresses multiplied by the number of ports exceeds {PAIRS_MAX}, so \
                 nodes ignore the EndpointSlice; split it"
            );
            check.warn("ports", text);
        }
        let endpoints = self.endpoints.as_deref().unwrap_or_default();
        if endpoints.len() > ENDPOINTS_MAX {
            let n = endpoints.len();
            let text = format!("Too many: {n}: must have at most {ENDPOINTS_MAX} items");
            check.error("endpoints", Reason::TooMany, text);
        }
        for (i, endpoint) in endpoints.iter().enumerate() {
            validate_endpoint(&format!("endpoints[{i}]"), &self.address_type, endpoint, check);
        }
        validate_ports(self.ports.as_deref().unwrap_or_default(), check);
    }

    /// Removes the topology map of the older version, whose values have fields of their own now.
    fn prepare_create(&mut self) {
        for endpoint in self.endpoints.iter_mut().flatten() {
            endpoint.deprecated_topology = None;
        }
    }

    fn validate_update(&self, live: &Self, check: &mut Check) {
        check.immutable("addressType", &live.address_type, &self.address_type);
    }
}

fn validate_endpoint(at: &str, of_type: &str, endpoint: &Endpoint, check: &mut Check) {
    let field = format!("{at}.addresses");
    if endpoint.addresses.is_empty() {
        check.required(&field, "");
    }
    if endpoint.addresses.len() > ADDRESSES_MAX {
        let n = endpoint.addresses.len();
        let text = format!("Too many: {n}: must have at most {ADDRESSES_MAX} items");
        check.error(&field, Reason::TooMany, text);
    }
    for (i, address) in endpoint.addresses.iter().enumerate() {
        validate_address(&field, i, of_type, address, check);
    }
    if let Some(name) = endpoint.node_name.as_deref() {
        check.text(&format!("{at}.nodeName"), name, names::dns1123_subdomain(name));
    }
    if let Some(name) = endpoint.hostname.as_deref() {
        check.text(&format!("{at}.hostname"), name, names::dns1123_label(name));
    }
    let hints = endpoint.hints.clone().unwrap_or_default();
    let zones = hints.for_zones.iter().flatten().map(|zone| &zone.name);
    validate_hints(&format!("{at}.hints.forZones"), zones, names::label_value, check);
    let nodes = hints.for_nodes.iter().flatten().map(|node| &node.name);
    validate_hints(&format!("{at}.hints.forNodes"), nodes, names::dns1123_subdomain, check);
}

fn validate_hints<'a>(
    at: &str,
    all: impl Iterator<Item = &'a String>,
    rule: fn(&str) -> Vec<String>,
    check: &mut Check,
) {
    let mut seen = BTreeSet::new();
    for (i, name) in all.enumerate() {
        let field = format!("{at}[{i}].name");
        check.text(&field, name, rule(name));
        if !seen.insert(name) {
            check.duplicate(field, name);
        }
    }
}

fn validate_address(at: &str, i: usize, of_type: &str, address: &str, check: &mut Check) {
    let field = format!("{at}[{i}]");
    let six = match of_type {
        "IPv4" => false,
        "IPv6" => true,
        "FQDN" => return check.text(&field, address, names::dns1123_subdomain(address)),
        _ => return,
    };
    let Ok(ip) = address.parse::<IpAddr>() else {
        return check.text(&field, address, names::ip(address));
    };
    if ip.is_ipv6() != six {
        check.invalid(at, address, format!("must be an {of_type} address"));
    }
    if let Some(text) = unusable(ip) {
        check.invalid(field, address, text);
    }
}

fn validate_ports(ports: &[EndpointPort], check: &mut Check) {
    let mut seen = BTreeSet::new();
    for (i, port) in ports.iter().enumerate() {
        let at = format!("ports[{i}]");
        if let Some(protocol) = &port.protocol {
            check.one_of(format!("{at}.protocol"), protocol, &["SCTP", "TCP", "UDP"]);
        }
        let (field, name) = (format!("{at}.name"), port.name.as_deref().unwrap_or_default());
        if !name.is_empty() {
            check.text(&field, name, names::dns1123_label(name));
        }
        if !seen.insert(name) {
            check.duplicate(field, name);
        }
        if let Some(protocol) = port.app_protocol.as_deref() {
            let rules = names::qualified_name(protocol);
            check.text(&format!("{at}.appProtocol"), protocol, rules);
        }
    }
}
