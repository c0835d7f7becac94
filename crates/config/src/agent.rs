//! `agent.yaml` and its sections.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The default port of an agent's metrics, on loopback.
pub const AGENT_METRICS_PORT: u16 = 9346;

/// The default port on which an agent serves logs to the servers: the kubelet's port.
pub const AGENT_PORT: u16 = 10250;

/// The port of resolvers that are configured without one.
const DNS_PORT: u16 = 53;

/// `agent.yaml`: the configuration of one node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AgentConfig {
    /// Name of the node. Defaults to the hostname.
    pub node: Option<String>,
    /// Servers that the agent connects to, as `host:port`. One is enough.
    pub servers: Vec<String>,
    /// IP address of the node. Defaults to the source address used to reach the first server.
    pub address: Option<std::net::IpAddr>,
    /// Path of the Docker socket. Defaults to `/var/run/docker.sock`.
    pub docker: Option<PathBuf>,
    /// Name of the bridge and the Docker network for the node's pods.
    pub bridge: String,
    /// Address and port that serve `/metrics` over plain HTTP. Exposes only counters and states.
    pub metrics: SocketAddr,
    /// Address and port on which the agent serves logs to the servers, with mutual TLS.
    pub listen: SocketAddr,
    /// Labels that the agent sets on its node.
    pub labels: std::collections::BTreeMap<String, String>,
    /// DNS domain for Services.
    pub cluster_domain: String,
    /// DNS resolvers for names outside the cluster, such as `10.0.0.53`, or `10.0.0.53:5353` for a
    /// port other than 53. Defaults to the resolvers in `/etc/resolv.conf`.
    pub upstream_resolvers: Option<Vec<ResolverAddress>>,
    /// DNS resolvers for specific domains and their subdomains. The longest matching domain takes
    /// precedence.
    pub stub_domains: std::collections::BTreeMap<String, Vec<ResolverAddress>>,
    /// Pod networking between this node and other nodes.
    pub network: NodeNetworkConfig,
    /// Ports on which the node serves Ingresses.
    pub ingress: IngressConfig,
    /// Directory of static pod manifests, which the node runs with or without servers. Disabled by
    /// default.
    pub static_pods: Option<PathBuf>,
    /// Eviction of pods when the node runs low on memory, disk space or process IDs.
    pub eviction: EvictionConfig,
    /// Image garbage collection.
    pub images: ImagesConfig,
    /// How long the node retains the data of deleted PVCs.
    pub volumes: VolumesConfig,
    /// Order and grace periods for terminating pods when systemd shuts down the host. If empty,
    /// pods stop with Docker and restart when the host boots.
    pub shutdown: Vec<ShutdownGroup>,
}

/// The address and port of a resolver: `10.0.0.53` or `10.0.0.53:5353`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline)]
pub struct ResolverAddress(pub SocketAddr);

impl TryFrom<String> for ResolverAddress {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let with_port = || text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, DNS_PORT));
        let address = text.parse::<SocketAddr>().or_else(|_| with_port());
        // The form of serde's own messages, which `model::explain` rewords.
        let expected = "an address such as 10.0.0.53 or 10.0.0.53:5353";
        let error = || format!("invalid value: string {text:?}, expected {expected}");
        address.map(Self).map_err(|_| error())
    }
}

impl From<ResolverAddress> for String {
    fn from(address: ResolverAddress) -> Self {
        address.0.to_string()
    }
}

/// A group of pods that are terminated together at host shutdown. Lower-priority groups are
/// terminated first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ShutdownGroup {
    /// Lowest pod priority in the group.
    pub priority: i32,
    /// Grace period for the group, in seconds.
    pub seconds: u64,
}

/// Eviction of pods when a node runs low on a resource. Signals use the Kubernetes names:
/// `memory.available`, `nodefs.available`, `nodefs.inodesFree`, `imagefs.available`,
/// `imagefs.inodesFree`, `pid.available`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct EvictionConfig {
    /// Hard eviction thresholds, as a quantity or a percentage: below these, pods are evicted
    /// immediately. Omitted signals use the Kubernetes defaults (`memory.available: 100Mi`,
    /// `nodefs.available: 10%`, `nodefs.inodesFree: 5%`, `imagefs.available: 15%`,
    /// `imagefs.inodesFree: 5%`). `0%` disables a threshold.
    pub hard: std::collections::BTreeMap<String, String>,
    /// Soft eviction thresholds: pods are evicted when a resource stays below one for the given
    /// time.
    pub soft: std::collections::BTreeMap<String, SoftThreshold>,
    /// Maximum termination grace period for a pod evicted by a soft threshold.
    pub soft_pod_grace_seconds: u64,
    /// How long the node keeps reporting a pressure condition after the pressure has ended.
    pub pressure_transition_seconds: u64,
}

/// A soft eviction threshold and its grace period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SoftThreshold {
    /// Minimum available amount, as a quantity or a percentage.
    pub left: String,
    /// Seconds that the resource may stay below the threshold.
    pub seconds: u64,
}

impl Default for EvictionConfig {
    fn default() -> Self {
        Self {
            hard: std::collections::BTreeMap::new(),
            soft: std::collections::BTreeMap::new(),
            soft_pod_grace_seconds: 0,
            pressure_transition_seconds: 300,
        }
    }
}

/// Garbage collection of images that the agent pulled and no pod uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ImagesConfig {
    /// Disk usage, in percent, above which images are removed.
    pub high_percent: u64,
    /// Target disk usage, in percent, after garbage collection, if enough images are unused.
    pub low_percent: u64,
    /// Minimum age of an image before it can be removed.
    pub age_seconds_min: u64,
    /// Maximum time that an image may stay unused, regardless of disk usage. Defaults to no limit.
    pub unused_seconds_max: Option<u64>,
    /// Whether to also remove images that the agent did not pull, such as those of other Docker
    /// users on this host.
    pub include_foreign: bool,
}

impl Default for ImagesConfig {
    fn default() -> Self {
        Self {
            high_percent: 85,
            low_percent: 80,
            age_seconds_min: 120,
            unused_seconds_max: None,
            include_foreign: false,
        }
    }
}

/// How long a node retains the data of deleted PVCs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct VolumesConfig {
    /// How long deleted data stays in the trash. The oldest data is erased earlier if the disk is
    /// nearly full.
    pub trash_seconds: u32,
}

impl Default for VolumesConfig {
    fn default() -> Self {
        Self { trash_seconds: model::TRASH_SECONDS }
    }
}

/// Pod networking between a node and other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NodeNetworkConfig {
    /// Whether traffic to pods on other nodes uses a tunnel (VXLAN, UDP port 9347).
    pub tunnel: TunnelUse,
    /// Kernel backend that routes Service traffic to endpoints. Restart the agent after changing
    /// it.
    pub proxy: ProxyMode,
    /// Whether pod traffic to and from other nodes is encrypted (WireGuard, UDP ports 9349 and
    /// 9350). Traffic between two nodes is encrypted if either enables this; a node that cannot
    /// encrypt is then unreachable.
    pub encryption: bool,
}

/// Kernel backend that routes Service traffic to endpoints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProxyMode {
    /// iptables chains.
    #[default]
    Iptables,
    /// nftables maps, which stay fast with thousands of Services. Requires the `nft` binary.
    Nftables,
}

/// Whether traffic to pods on other nodes uses a tunnel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TunnelUse {
    /// Tunnel only to nodes where the network drops packets with pod addresses, as most clouds do.
    #[default]
    Auto,
    /// Tunnel to all nodes.
    Always,
    /// Never tunnel.
    Never,
}

/// Ports on which a node serves Ingresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct IngressConfig {
    /// Whether the node serves Ingresses.
    pub enabled: bool,
    /// Address and port for HTTP.
    pub http: SocketAddr,
    /// Address and port for HTTPS.
    pub https: SocketAddr,
    /// Addresses and ranges of load balancers whose `X-Forwarded-For`, `-Proto`, `-Host` and
    /// `-Port` headers are trusted.
    pub trusted_proxies: Vec<String>,
    /// Addresses and ranges of load balancers that start each connection with a PROXY protocol
    /// header (version 1 or 2).
    pub proxy_protocol_sources: Vec<String>,
    /// Without `proxyProtocolSources`: whether `trustedProxies` lists those sources instead, so
    /// that no `X-Forwarded-…` header is trusted.
    pub proxy_protocol: bool,
    /// The `max-age` of the `Strict-Transport-Security` header in HTTPS responses from Ingresses,
    /// in seconds. 0 omits the header.
    pub hsts_seconds: u64,
}

/// The peers that may report the address of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedPeers {
    /// Those that report it in `X-Forwarded-For`.
    pub by_header: Vec<kinds::Network>,
    /// Those that report it with the PROXY protocol.
    pub by_proxy_protocol: Vec<kinds::Network>,
}

impl IngressConfig {
    /// The peers that may report the address of a client; the error names the field and the fix.
    pub fn trusted_peers(&self) -> Result<TrustedPeers, String> {
        let ranges = |field: &str, texts: &[String]| -> Result<Vec<_>, String> {
            let range = |text: &String| {
                kinds::Network::parse(text).ok_or_else(|| {
                    format!(
                        "ingress.{field}: invalid value {text:?}; use an address or a CIDR range such as \
                         10.0.0.0/8"
                    )
                })
            };
            texts.iter().map(range).collect()
        };
        let by_header = ranges("trustedProxies", &self.trusted_proxies)?;
        let by_proxy_protocol = ranges("proxyProtocolSources", &self.proxy_protocol_sources)?;
        if !self.proxy_protocol || !by_proxy_protocol.is_empty() {
            return Ok(TrustedPeers { by_header, by_proxy_protocol });
        }
        if by_header.is_empty() {
            return Err(
                "ingress.proxyProtocol: requires ingress.proxyProtocolSources; list the load balancers there".into()
            );
        }
        Ok(TrustedPeers { by_header: Vec::new(), by_proxy_protocol: by_header })
    }
}

impl Default for IngressConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            http: SocketAddr::from(([0, 0, 0, 0], 80)),
            https: SocketAddr::from(([0, 0, 0, 0], 443)),
            trusted_proxies: Vec::new(),
            proxy_protocol_sources: Vec::new(),
            proxy_protocol: false,
            // A year, as in ingress-nginx.
            hsts_seconds: 31_536_000,
        }
    }
}

impl AgentConfig {
    /// Serializes the agent's stored copy. Fields that an earlier release would reject are omitted
    /// while they have their default value, so that the node can be downgraded.
    pub fn to_stored_yaml(&self) -> Result<String, serde_yaml::Error> {
        let (mut own, usual) =
            (serde_yaml::to_value(self)?, serde_yaml::to_value(Self::default())?);
        let omit = |own: &mut serde_yaml::Value, usual: &serde_yaml::Value, names: &[&str]| {
            let Some(fields) = own.as_mapping_mut() else { return };
            fields.retain(|name, value| {
                !names.iter().any(|new| name == new) || usual.get(name) != Some(value)
            });
        };
        omit(&mut own, &usual, &["volumes"]);
        let new = ["trustedProxies", "proxyProtocolSources", "proxyProtocol", "hstsSeconds"];
        omit(&mut own["ingress"], &usual["ingress"], &new);
        serde_yaml::to_string(&own)
    }
}

impl Default for AgentConfig {
    fn default() -> Self {
        Self {
            node: None,
            servers: Vec::new(),
            address: None,
            docker: None,
            bridge: "podbr0".to_owned(),
            metrics: SocketAddr::from(([127, 0, 0, 1], AGENT_METRICS_PORT)),
            listen: SocketAddr::from(([0, 0, 0, 0], AGENT_PORT)),
            labels: std::collections::BTreeMap::new(),
            cluster_domain: "cluster.local".to_owned(),
            upstream_resolvers: None,
            stub_domains: std::collections::BTreeMap::new(),
            network: NodeNetworkConfig::default(),
            ingress: IngressConfig::default(),
            static_pods: None,
            eviction: EvictionConfig::default(),
            images: ImagesConfig::default(),
            volumes: VolumesConfig::default(),
            shutdown: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The agent at d5b4832 rejects these fields.
    #[test]
    fn default_agent_config_omits_fields_that_would_prevent_a_downgrade() {
        let mut config = AgentConfig::default();
        let text = config.to_stored_yaml().unwrap();
        for field in ["volumes", "trustedProxies", "proxyProtocol", "hstsSeconds"] {
            assert!(!text.contains(field), "{text}");
        }
        config.ingress.hsts_seconds = 0;
        assert!(config.to_stored_yaml().unwrap().contains("hstsSeconds: 0"));
    }

    #[test]
    fn proxy_protocol_alone_trusts_no_forwarded_header() {
        let peers =
            |text: &str| serde_yaml::from_str::<IngressConfig>(text).unwrap().trusted_peers();
        let range = |text| vec![kinds::Network::parse(text).unwrap()];
        assert_eq!(
            peers("{trustedProxies: [0.0.0.0/0], proxyProtocol: true}"),
            Ok(TrustedPeers { by_header: vec![], by_proxy_protocol: range("0.0.0.0/0") })
        );
        assert_eq!(
            peers("{trustedProxies: [192.0.2.0/24], proxyProtocolSources: [10.0.0.0/8]}"),
            Ok(TrustedPeers {
                by_header: range("192.0.2.0/24"),
                by_proxy_protocol: range("10.0.0.0/8")
            })
        );
        assert!(peers("{proxyProtocol: true}").unwrap_err().contains("proxyProtocolSources"));
    }
}
