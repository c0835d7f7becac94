//! The family of the addresses in a set of rules.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// IPv4 or IPv6. The kernel has separate rules for each family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// IPv4, which every pod has.
    #[default]
    Ipv4,
    /// IPv6.
    Ipv6,
}

impl Family {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::Ipv4, Self::Ipv6];

    /// The family of an address.
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ipv4 } else { Self::Ipv6 }
    }

    /// The name in EndpointSlices and in `ipFamilies` of Services.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ipv4 => "IPv4",
            Self::Ipv6 => "IPv6",
        }
    }

    /// The keyword in nftables rules.
    pub(super) fn in_nftables(self) -> &'static str {
        match self {
            Self::Ipv4 => "ip",
            Self::Ipv6 => "ip6",
        }
    }

    /// The unspecified (all-zero) address.
    pub(super) fn unspecified(self) -> IpAddr {
        match self {
            Self::Ipv4 => Ipv4Addr::UNSPECIFIED.into(),
            Self::Ipv6 => Ipv6Addr::UNSPECIFIED.into(),
        }
    }

    /// The multicast range.
    pub(super) fn multicast(self) -> &'static str {
        match self {
            Self::Ipv4 => "224.0.0.0/4",
            Self::Ipv6 => "ff00::/8",
        }
    }

    /// The iptables reject type for a packet to a port with no listener. IPv6 TCP clients receive
    /// the ICMP error only for their second packet, after one second.
    pub(super) fn refusal(self, protocol: &str) -> &'static str {
        match (self, protocol) {
            (Self::Ipv4, _) => "icmp-port-unreachable",
            (Self::Ipv6, "tcp") => "tcp-reset",
            (Self::Ipv6, _) => "icmp6-port-unreachable",
        }
    }
}
