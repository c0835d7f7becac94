//! Chooses the ClusterIPs of a Service: one for each address family that the Service has.
//!
//! `ipFamilyPolicy` and `ipFamilies` say which families these are, by the rules of Kubernetes
//! (kubernetes.io/docs/concepts/services-networking/dual-stack). `kinds::core::service` has checked
//! that the fields fit together; here they meet the ranges of the cluster.

use std::net::IpAddr;

use k8s_openapi::api::{core::v1::Service, networking::v1::ServiceCIDR};
use kinds::ip_family;
use model::{Address, Cidr, Key, fnv1a};
use serde_json::{Value, json};

use super::{
    command::{Refusal, SERVICE_CIDRS_SINCE},
    view::{ClusterConfig, View},
};

/// The number of addresses at the start of a range that are reserved for well-known Services.
const RESERVED: u64 = 16;

/// Limits how many addresses of a range are used, so that offsets stay small.
const HOST_BITS_MAX: u8 = 32;

/// Gives a Service its missing ClusterIPs, and rejects those that another Service has or that are
/// outside the cluster's ranges.
///
/// A cluster without IPv6 ignores but keeps the families that an author specifies: its stored Raft
/// log has such Services, and must reproduce the same State.
pub(super) fn put(
    view: &View,
    config: &ClusterConfig,
    key: &Key,
    value: &mut Value,
    version: u16,
) -> Result<(), Refusal> {
    let spec = &mut value["spec"];
    let chosen = chosen(spec);
    let is_headless = chosen.first().is_some_and(|ip| ip == "None");
    let has_selector = spec["selector"].as_object().is_some_and(|labels| !labels.is_empty());
    if is_headless {
        spec["clusterIPs"] = json!(["None"]);
    }
    if is_headless && (config.ipv6.is_none() || !has_selector) {
        // Without a selector, its endpoints may be of any family.
        return Ok(());
    }
    let ranges = ranges(config, spec)?;
    if config.ipv6.is_some() {
        spec["ipFamilies"] = ranges.iter().map(|range| ip_family(range.base())).collect();
    }
    if is_headless {
        return Ok(());
    }
    let mut addresses = vec![];
    for (i, range) in ranges.into_iter().enumerate() {
        let has_more = version >= SERVICE_CIDRS_SINCE;
        let more = || {
            view.service_ranges()
                .filter(move |one| has_more && one.base().is_ipv4() == range.base().is_ipv4())
        };
        // A Service keeps its address when its ServiceCIDR is deleted.
        let is_allowed = |ip| {
            range.contains(ip)
                || view.holder_of_address(ip) == Some(key) && has_more
                || more().any(|one| one.contains(ip))
        };
        addresses.push(match chosen.get(i) {
            Some(ip) => fixed(view, range, is_allowed, key, ip, i)?,
            None => free(view, range, key).or_else(|full| {
                more()
                    .find_map(|one| free(view, one, key).ok().filter(|ip| one.contains(*ip)))
                    .ok_or(full)
            })?,
        });
    }
    spec["clusterIP"] = json!(addresses[0]);
    spec["clusterIPs"] = json!(addresses);
    Ok(())
}

impl View {
    /// The configured Service ranges, then those of the usable ServiceCIDRs.
    pub fn service_ranges(&self) -> impl Iterator<Item = Cidr<IpAddr>> {
        let added = self.list::<ServiceCIDR>(None).filter(|(object, _)| !object.is_terminating());
        self.config()
            .into_iter()
            .flat_map(ClusterConfig::service_ranges)
            .chain(added.filter_map(|(_, one)| self.config()?.ranges_of(one)).flatten())
    }

    /// The Services with a ClusterIP in a ServiceCIDR, and in none of the `other` ranges.
    pub fn services_depending_on<'a>(
        &'a self,
        cidr: &ServiceCIDR,
        other: &[Cidr<IpAddr>],
    ) -> Vec<&'a Key> {
        let own = self.config().and_then(|config| config.ranges_of(cidr)).unwrap_or_default();
        let covers = |ranges: &[Cidr<IpAddr>], ip| ranges.iter().any(|range| range.contains(ip));
        self.addresses
            .iter()
            .filter(|(ip, key)| key.is::<Service>() && covers(&own, **ip) && !covers(other, **ip))
            .map(|(_, key)| key)
            .collect()
    }
}

impl ClusterConfig {
    /// The ranges of a ServiceCIDR; `None` if one overlaps the pod network.
    pub fn ranges_of(&self, added: &ServiceCIDR) -> Option<Vec<Cidr<IpAddr>>> {
        let pods: [Option<Cidr<IpAddr>>; 2] = [
            Some(Cidr::around(self.pod_base, self.pod_prefix).into()),
            self.ipv6.map(|ipv6| ipv6.pods.into()),
        ];
        let ranges =
            added.spec.as_ref()?.cidrs.iter().flatten().filter_map(|text| text.parse().ok());
        ranges
            .map(|range| pods.iter().flatten().all(|pods| !pods.overlaps(range)).then_some(range))
            .collect()
    }
}

/// The addresses that the author chose.
fn chosen(spec: &Value) -> Vec<String> {
    let all = spec["clusterIPs"].as_array().filter(|all| !all.is_empty());
    let all = all.map_or(std::slice::from_ref(&spec["clusterIP"]), Vec::as_slice);
    all.iter().filter_map(Value::as_str).filter(|ip| !ip.is_empty()).map(str::to_owned).collect()
}

/// The ranges from which a Service gets its addresses, in the order of its families.
fn ranges(config: &ClusterConfig, spec: &Value) -> Result<Vec<Cidr<IpAddr>>, Refusal> {
    let policy = spec["ipFamilyPolicy"].as_str().unwrap_or("SingleStack");
    let mut all: Vec<Cidr<IpAddr>> = config.service_ranges().collect();
    if policy == "RequireDualStack" && config.ipv6.is_none() {
        let text = "this cluster is not configured for dual-stack services";
        let message = format!("Invalid value: {policy:?}: {text}");
        return Err(Refusal::of_field("spec.ipFamilyPolicy", message));
    }
    if config.ipv6.is_some() && spec["ipFamilies"][0] == "IPv6" {
        all.reverse();
    }
    if policy == "SingleStack" {
        all.truncate(1);
    }
    Ok(all)
}

/// An address that the author chose, if the Service can have it.
fn fixed(
    view: &View,
    range: Cidr<IpAddr>,
    is_allowed: impl Fn(IpAddr) -> bool,
    key: &Key,
    text: &str,
    i: usize,
) -> Result<IpAddr, Refusal> {
    let refuse = |field: &str, why: String| {
        Refusal::of_field(field, format!("Invalid value: {text:?}: {why}"))
    };
    let family = ip_family(range.base());
    let address: Option<IpAddr> = text.parse().ok();
    let address = address.filter(|address| ip_family(*address) == family).ok_or_else(|| {
        refuse(&format!("spec.clusterIPs[{i}]"), format!("must be an {family} address"))
    })?;
    if let Some(holder) = view.holder_of_address(address).filter(|holder| *holder != key) {
        let why = format!("provided IP is already allocated to {holder}");
        return Err(refuse("spec.clusterIPs", why));
    }
    if !is_allowed(address) {
        let why = format!(
            "provided IP is not in the valid range. The range of valid IPs is {range}, or that of a ready ServiceCIDR"
        );
        return Err(refuse("spec.clusterIPs", why));
    }
    Ok(address)
}

/// The address derived from the name, or the next free one.
fn free(view: &View, range: Cidr<IpAddr>, key: &Key) -> Result<IpAddr, Refusal> {
    let base = range.base();
    let size = 1u64 << (base.width() - range.prefix()).min(HOST_BITS_MAX);
    let usable = size.saturating_sub(RESERVED + 1).max(1);
    let start = fnv1a(key.to_path().as_bytes()) % usable;
    (0..usable)
        .map(|i| base.with_number(base.to_number() + u128::from(RESERVED + (start + i) % usable)))
        .find(|address| view.holder_of_address(*address).is_none())
        .ok_or_else(|| {
            Refusal::Exhausted(format!(
                "{key}: no free ClusterIP is available in {range}: add a ServiceCIDR"
            ))
        })
}
