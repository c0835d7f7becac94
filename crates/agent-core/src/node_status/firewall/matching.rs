//! The first packets of the connections of pods, and whether a condition of nftables matches them.

use std::net::Ipv4Addr;

use model::Cidr;
use serde_json::Value;

use super::PodBridge;
use crate::network::dns::LISTEN_PORT;

/// Whether a condition holds for the packets of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Matches {
    Never,
    /// For some of them, or the condition is not understood.
    Sometimes,
    Always,
}

impl Matches {
    fn when(holds: bool) -> Self {
        if holds { Self::Always } else { Self::Never }
    }

    fn negated(self) -> Self {
        match self {
            Self::Never => Self::Always,
            Self::Sometimes => Self::Sometimes,
            Self::Always => Self::Never,
        }
    }
}

/// One end of a connection, as the host sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// A pod of this node.
    Pod,
    /// Another machine, or one of its pods.
    Remote,
    /// The DNS server of this node.
    Dns,
}

/// The first packet of one kind of connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packet<'a> {
    bridge: PodBridge<'a>,
    from: End,
    to: End,
}

impl<'a> Packet<'a> {
    /// The packets that a chain at this hook must accept.
    pub(super) fn samples(hook: &str, bridge: PodBridge<'a>) -> Vec<Self> {
        use End::{Dns, Pod, Remote};
        let ends: &[_] = if hook == "input" {
            &[(Pod, Dns)]
        } else {
            &[(Pod, Pod), (Pod, Remote), (Remote, Pod)]
        };
        ends.iter().map(|&(from, to)| Self { bridge, from, to }).collect()
    }

    /// Evaluates the argument of a `match` statement.
    pub(super) fn matches(&self, condition: &Value) -> Matches {
        let left = &condition["left"];
        // A condition on a header also requires that header, even if it is negated.
        let header = left["payload"]["protocol"].as_str();
        let has_header = header.map_or(Matches::Always, |name| self.has_header(name));
        has_header.min(match condition["op"].as_str() {
            Some("==" | "in") => self.has(left, &condition["right"]),
            Some("!=") => self.has(left, &condition["right"]).negated(),
            _ => Matches::Sometimes,
        })
    }

    /// Whether a field has a value, or one of the values of a set.
    pub(super) fn has(&self, field: &Value, value: &Value) -> Matches {
        if let Some(values) = value.as_array().or(value["set"].as_array()) {
            return values.iter().map(|one| self.has(field, one)).max().unwrap_or(Matches::Never);
        }
        if value.as_str().is_some_and(|name| name.starts_with('@')) {
            return Matches::Sometimes;
        }
        let (payload, key) = (&field["payload"], |kind: &str| field[kind]["key"].as_str());
        let name = match (payload["protocol"].as_str(), payload["field"].as_str()) {
            (Some(header), Some(name)) => (header, name),
            _ => key("ct").map_or(("meta", key("meta").unwrap_or_default()), |key| ("ct", key)),
        };
        match (name, value.as_str()) {
            (("ct", "state"), Some(state)) => Matches::when(state == "new"),
            (("ct", "status"), Some("dnat")) if self.to == End::Dns => Matches::Always,
            (("meta", "nfproto"), Some(family)) => Matches::when(family == "ipv4"),
            (("meta", "l4proto") | ("ip", "protocol"), Some(name)) => self.has_header(name),
            (("meta", "iif" | "iifname"), Some(name)) => self.uses_interface(self.from, name),
            (("meta", "oif" | "oifname"), Some(name)) => self.uses_interface(self.to, name),
            (("ip", "saddr"), _) => self.has_address(self.from, value),
            (("ip", "daddr"), _) => self.has_address(self.to, value),
            (("udp" | "th", "dport"), _) if self.to == End::Dns => has_port(value, LISTEN_PORT),
            _ => Matches::Sometimes,
        }
    }

    fn has_header(&self, name: &str) -> Matches {
        let transport = if self.to == End::Dns { "udp" } else { "tcp" };
        match name {
            "ether" => Matches::Sometimes,
            _ => Matches::when(["ip", "th", transport].contains(&name)),
        }
    }

    fn uses_interface(&self, end: End, pattern: &str) -> Matches {
        let bridge = self.bridge.name;
        let is_bridge =
            pattern.strip_suffix('*').map_or(pattern == bridge, |start| bridge.starts_with(start));
        match end {
            End::Pod => Matches::when(is_bridge),
            End::Remote if pattern != bridge && pattern != "lo" => Matches::Sometimes,
            End::Remote | End::Dns => Matches::Never,
        }
    }

    fn has_address(&self, end: End, value: &Value) -> Matches {
        let own = match end {
            End::Pod => self.bridge.pods,
            End::Dns => Cidr::single(self.bridge.pods.gateway()),
            End::Remote => return Matches::Sometimes,
        };
        match range(value) {
            Some(range) if range.covers(own) => Matches::Always,
            Some(range) if !range.overlaps(own) => Matches::Never,
            _ => Matches::Sometimes,
        }
    }
}

fn range(value: &Value) -> Option<Cidr> {
    let address = |value: &Value| value.as_str()?.parse::<Ipv4Addr>().ok();
    let prefix = u8::try_from(value["prefix"]["len"].as_u64().unwrap_or(32)).ok()?;
    Some(Cidr::around(address(value).or_else(|| address(&value["prefix"]["addr"]))?, prefix))
}

fn has_port(value: &Value, port: u16) -> Matches {
    let bound = |index: usize| value.as_u64().or(value["range"][index].as_u64());
    match bound(0).zip(bound(1)) {
        Some((first, last)) => Matches::when((first..=last).contains(&port.into())),
        None => Matches::Sometimes,
    }
}
