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
    /// The name of the node; the machine's host name when absent.
    pub node: Option<String>,
    /// The servers that the agent dials, `host:port`; one of them is enough.
    pub servers: Vec<String>,
    /// The address of the node; when absent, the address from which the node reaches the first
    /// server.
    pub address: Option<std::net::IpAddr>,
    /// The path of Docker's socket; `/var/run/docker.sock` when absent.
    pub docker: Option<PathBuf>,
    /// Name of the bridge and of the Docker network of the node's pods.
    pub bridge: String,
    /// Address and port of `/metrics` over plain HTTP; only counters and states.
    pub metrics: SocketAddr,
    /// Address and port on which the agent serves logs to the servers, with TLS certificates on
    /// both sides.
    pub listen: SocketAddr,
    /// Labels that the agent gives its node.
    pub labels: std::collections::BTreeMap<String, String>,
    /// The domain of Service names.
    pub cluster_domain: String,
    /// Resolvers for names outside the cluster, such as `10.0.0.53` or, with another port than 53,
    /// `10.0.0.53:5353`; those of `/etc/resolv.conf` when absent.
    pub upstream_resolvers: Option<Vec<ResolverAddress>>,
    /// Resolvers for the names of single domains and all names below them. The longest domain
    /// counts.
    pub stub_domains: std::collections::BTreeMap<String, Vec<ResolverAddress>>,
    /// How the pods of this node reach other nodes.
    pub network: NodeNetworkConfig,
    /// The ports on which the node answers for Ingresses.
    pub ingress: IngressConfig,
    /// Folder with files of pods that the node runs by itself, with or without servers; none when
    /// absent.
    pub static_pods: Option<PathBuf>,
    /// When pods leave a node that runs out of memory, disk or process ids.
    pub eviction: EvictionConfig,
    /// When images leave the node's disk.
    pub images: ImagesConfig,
    /// How long the node keeps the data of deleted claims.
    pub volumes: VolumesConfig,
    /// In which order pods end, and how long they may take, when systemd shuts the machine down.
    /// Empty: they stop with Docker, and start again with the machine.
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

/// Pods that end together when the machine shuts down; the groups of lower priority end first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ShutdownGroup {
    /// The lowest priority of the group's pods.
    pub priority: i32,
    /// How long they may take.
    pub seconds: u64,
}

/// When pods leave a node that runs out of something. Resources have Kubernetes' names:
/// `memory.available`, `nodefs.available`, `nodefs.inodesFree`, `imagefs.available`,
/// `imagefs.inodesFree`, `pid.available`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct EvictionConfig {
    /// How little of each resource may be left before a pod ends at once, as an amount or a
    /// percentage. What is not named has Kubernetes' default (`memory.available: 100Mi`,
    /// `nodefs.available: 10%`, `nodefs.inodesFree: 5%`, `imagefs.available: 15%`,
    /// `imagefs.inodesFree: 5%`); `0%` turns it off.
    pub hard: std::collections::BTreeMap<String, String>,
    /// How little may be left for some time before a pod ends.
    pub soft: std::collections::BTreeMap<String, SoftThreshold>,
    /// The longest that a pod may take to stop when a soft threshold ends it.
    pub soft_pod_grace_seconds: u64,
    /// How long the node says that it runs out after it no longer does.
    pub pressure_transition_seconds: u64,
}

/// How little of a resource may be left for some time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SoftThreshold {
    /// An amount or a percentage.
    pub left: String,
    /// For how long.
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

/// When images leave the node's disk: those that the agent pulled and no pod uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ImagesConfig {
    /// How full the disk may get, in per cent, before images go.
    pub high_percent: u64,
    /// How full the disk is afterwards, as far as unused images allow.
    pub low_percent: u64,
    /// How old an image must be to go.
    pub age_seconds_min: u64,
    /// How long an image may be unused, however much room there is; for ever when absent.
    pub unused_seconds_max: Option<u64>,
    /// Whether images go that the agent did not pull: those that people and other programs of this
    /// machine have in Docker, too.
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

/// How long a node keeps the data of deleted claims.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct VolumesConfig {
    /// How long deleted data stay in the trash; the oldest are erased earlier when the disk is
    /// nearly full.
    pub trash_seconds: u32,
}

impl Default for VolumesConfig {
    fn default() -> Self {
        Self { trash_seconds: model::TRASH_SECONDS }
    }
}

/// How the pods of a node reach other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NodeNetworkConfig {
    /// Whether packets to the pods of other nodes go through a tunnel (VXLAN, UDP port 9347).
    pub tunnel: TunnelUse,
    /// The part of the kernel that leads clients to the endpoints of Services. Restart the agent
    /// after a change.
    pub proxy: ProxyMode,
    /// Whether pods' packets to and from other nodes are encrypted (WireGuard, UDP ports 9349 and
    /// 9350). Between two nodes they are as soon as one of the two has this setting; a node that
    /// cannot encrypt is then not reached.
    pub encryption: bool,
}

/// The part of the kernel that leads clients to the endpoints of Services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProxyMode {
    /// Chains of iptables.
    #[default]
    Iptables,
    /// Maps of nftables, which stay fast with thousands of Services; needs the program `nft`.
    Nftables,
}

/// Whether packets to the pods of other nodes go through a tunnel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TunnelUse {
    /// To the nodes that drop packets with pods' addresses on their way, as most clouds do.
    #[default]
    Auto,
    /// To all nodes.
    Always,
    /// To no node.
    Never,
}

/// The ports on which a node answers for Ingresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct IngressConfig {
    /// Whether the node answers for Ingresses.
    pub enabled: bool,
    /// Address and port for HTTP.
    pub http: SocketAddr,
    /// Address and port for HTTPS.
    pub https: SocketAddr,
    /// Addresses and ranges of load balancers whose `X-Forwarded-For`, `-Proto`, `-Host` and
    /// `-Port` are believed.
    pub trusted_proxies: Vec<String>,
    /// Whether the trusted proxies begin each connection with the PROXY protocol, version 1 or 2.
    pub proxy_protocol: bool,
    /// The `max-age` of `Strict-Transport-Security` in answers of Ingresses over HTTPS, in seconds;
    /// 0 sends no such header.
    pub hsts_seconds: u64,
}

impl IngressConfig {
    /// The ranges of the trusted proxies; the error names the field and the fix.
    pub fn trusted_ranges(&self) -> Result<Vec<kinds::Network>, String> {
        if self.proxy_protocol && self.trusted_proxies.is_empty() {
            return Err(
                "ingress.proxyProtocol: list the load balancers in ingress.trustedProxies".into()
            );
        }
        let range = |text: &String| {
            kinds::Network::parse(text).ok_or_else(|| {
                format!(
                    "ingress.trustedProxies: {text:?}: write an address, or a range like 10.0.0.0/8"
                )
            })
        };
        self.trusted_proxies.iter().map(range).collect()
    }
}

impl Default for IngressConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            http: SocketAddr::from(([0, 0, 0, 0], 80)),
            https: SocketAddr::from(([0, 0, 0, 0], 443)),
            trusted_proxies: Vec::new(),
            proxy_protocol: false,
            // A year, as in ingress-nginx.
            hsts_seconds: 31_536_000,
        }
    }
}

impl AgentConfig {
    /// The text of the agent's own copy. Fields that an earlier release would refuse are left out
    /// while they have their default, so that the node can go back to that release.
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
        let new = ["trustedProxies", "proxyProtocol", "hstsSeconds"];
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

    /// The agent of d5b4832 refuses these fields.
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
}
