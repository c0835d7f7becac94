//! Turns the agent's configuration file into its options, and checks the machine against it.

use std::{
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use agent::preflight::Plans;
use agent_core::{
    network::{dns::Resolvers, paths::Tunnel, rules::ProxyMode},
    node_status::{
        image_gc::ImageRules,
        preflight::{Finding, findings},
        pressure::{EvictionRules, Signal, Threshold},
    },
    storage::trash::Retention,
};
use config::{AgentConfig, ResolverAddress, TunnelUse};
use model::NodeName;

use crate::{address, error::Error, host};

/// The agent's configuration file in its directory.
pub const CONFIG: &str = "agent.yaml";

/// The time between two checks for a network when the agent starts.
const NETWORK_RETRY: Duration = Duration::from_secs(1);

/// The path of Docker's socket.
pub fn docker_socket(config: &AgentConfig) -> PathBuf {
    config.docker.clone().unwrap_or_else(|| "/var/run/docker.sock".into())
}

/// The configured name of the node, or else the host name.
pub fn node_name(config: &AgentConfig) -> Result<NodeName, Error> {
    match &config.node {
        Some(name) => Ok(NodeName::new(name)),
        None => host::node_name().map_err(Error::HostName),
    }
}

/// The configured address, or else the address from which the node reaches its servers. A machine
/// that starts may have no network yet; other nodes would not reach its pods at 127.0.0.1.
pub async fn own_address(config: &AgentConfig) -> IpAddr {
    let mut warned = false;
    loop {
        let found = match config.address {
            Some(address) => return address,
            None => address::toward_servers(&config.servers).await,
        };
        if let Some(address) = found {
            return address;
        }
        if !warned {
            warned = true;
            tracing::warn!(
                event = "waiting for a network",
                servers = config.servers.join(" "),
                "this host has no route to the servers; to specify the node's address, set `address` in {CONFIG}"
            );
        }
        tokio::time::sleep(NETWORK_RETRY).await;
    }
}

/// Waits until the host has lost a detected address and has another one, as after a new DHCP lease.
pub async fn moved_address(config: &AgentConfig, address: IpAddr) -> IpAddr {
    loop {
        tokio::time::sleep(NETWORK_RETRY).await;
        if config.address.is_none()
            && !agent::host_checks::has_address(address)
            && let Some(new) = address::toward_servers(&config.servers).await
            && new != address
            && !new.is_loopback()
        {
            return new;
        }
    }
}

/// The options of the agent in `dir`, on a node with this address.
pub fn options(dir: &Path, config: &AgentConfig, address: IpAddr) -> Result<agent::Options, Error> {
    let node = node_name(config)?;
    let peers = config.ingress.trusted_peers().map_err(Error::InvalidInput)?;
    Ok(agent::Options {
        dir: dir.to_owned(),
        memory: PathBuf::from("/run/mainstay").join(node.as_str()),
        node,
        address,
        servers: config.servers.clone(),
        docker: docker_socket(config),
        bridge: config.bridge.clone(),
        cluster_domain: config.cluster_domain.clone(),
        resolvers: resolvers(config).map_err(Error::InvalidInput)?,
        tunnel: match config.network.tunnel {
            TunnelUse::Auto => Tunnel::Auto,
            TunnelUse::Always => Tunnel::Always,
            TunnelUse::Never => Tunnel::Never,
        },
        proxy: proxy_mode(config),
        encryption: config.network.encryption,
        listen: address::listen_for(address, config.listen),
        labels: config.labels.clone(),
        static_pods: config.static_pods.clone(),
        upkeep: eviction_rules(config).map_err(Error::InvalidInput)?,
        ingress: config.ingress.enabled.then_some(ingress::Addresses {
            http: config.ingress.http,
            https: config.ingress.https,
        }),
        ingress_options: ingress::Options {
            trusted_proxies: peers.by_header,
            proxy_protocol_sources: peers.by_proxy_protocol,
            hsts_seconds: config.ingress.hsts_seconds,
        },
    })
}

fn proxy_mode(config: &AgentConfig) -> ProxyMode {
    match config.network.proxy {
        config::ProxyMode::Iptables => ProxyMode::Iptables,
        config::ProxyMode::Nftables => ProxyMode::Nftables,
    }
}

/// The resolvers for names outside the cluster. An invalid domain is an error.
fn resolvers(config: &AgentConfig) -> Result<Resolvers, String> {
    let addresses = |all: &[ResolverAddress]| all.iter().map(|address| address.0).collect();
    let general = config.upstream_resolvers.as_deref().unwrap_or_default();
    let mut resolvers = Resolvers::from(addresses(general));
    for (domain, own) in &config.stub_domains {
        resolvers = resolvers
            .with_domain(domain, addresses(own))
            .map_err(|why| format!("agent.yaml: stubDomains.{domain}: {why}"))?;
    }
    Ok(resolvers)
}

/// The rules for evictions and image garbage collection; an invalid value is an error with its
/// field.
fn eviction_rules(config: &AgentConfig) -> Result<agent::eviction_manager::Rules, String> {
    let (eviction, images) = (&config.eviction, &config.images);
    let seconds = Duration::from_secs;
    let signal = |field: &str, name: &str| {
        let known = || Signal::ALL.map(Signal::name).join(", ");
        let found = Signal::ALL.into_iter().find(|signal| signal.name() == name);
        found.ok_or_else(|| format!("agent.yaml: {field}.{name}: use one of {}", known()))
    };
    let threshold = |field: &str, name: &str, text: &str| {
        Threshold::parse(text).map_err(|why| format!("agent.yaml: {field}.{name}: {why}"))
    };
    let mut rules = EvictionRules {
        soft_grace_max: seconds(eviction.soft_pod_grace_seconds),
        transition: seconds(eviction.pressure_transition_seconds),
        ..EvictionRules::default()
    };
    for (name, left) in &eviction.hard {
        let field = "eviction.hard";
        rules.hard.insert(signal(field, name)?, threshold(field, name, left)?);
    }
    for (name, soft) in &eviction.soft {
        let field = "eviction.soft";
        let threshold = threshold(field, name, &soft.left)?;
        rules.soft.insert(signal(field, name)?, (threshold, seconds(soft.seconds)));
    }
    if images.high_percent > 100 || images.low_percent > images.high_percent {
        return Err("agent.yaml: images.lowPercent: must not exceed images.highPercent, which must not exceed 100"
            .to_owned());
    }
    Ok(agent::eviction_manager::Rules {
        eviction: rules,
        images: ImageRules {
            high_percent: images.high_percent,
            low_percent: images.low_percent,
            age_min: seconds(images.age_seconds_min),
            unused_max: images.unused_seconds_max.map(seconds),
        },
        every_image: images.include_foreign,
        trash: Retention(seconds(config.volumes.trash_seconds.into())),
    })
}

/// Runs the preflight checks for a node, including that `listens` are free and `server` responds.
pub async fn preflight(
    dir: &Path,
    config: &AgentConfig,
    listens: Vec<(SocketAddr, &'static str)>,
    server: Option<&str>,
) -> Vec<Finding> {
    let address = match config.address {
        Some(address) => Some(address),
        None => address::toward_servers(&config.servers).await,
    };
    let docker = docker_socket(config);
    let (encrypts, proxy) = (config.network.encryption, proxy_mode(config));
    let plans = Plans { folder: dir, docker: &docker, address, listens, encrypts, server, proxy };
    findings(&agent::preflight::look(&plans).await)
}
