//! The addresses of pods, and the choice of one for a new pod.
//!
//! The addresses in use are those of the existing sandboxes, not those in a file. So no address is
//! lost when an agent is killed during a start.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

/// The addresses of a pod or of a node: none, one, or one of each family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// The primary address, used where only one is expected.
    pub first: Option<IpAddr>,
    /// The address of the other family.
    pub second: Option<IpAddr>,
}

impl Addresses {
    /// The addresses of a pod; an IPv6 address without an IPv4 address is ignored.
    pub fn of_pod(four: Option<Ipv4Addr>, six: Option<Ipv6Addr>) -> Self {
        Self { first: four.map(IpAddr::V4), second: four.and(six).map(IpAddr::V6) }
    }

    /// The addresses that are set.
    pub fn iter(self) -> impl Iterator<Item = IpAddr> + Clone {
        self.first.into_iter().chain(self.second)
    }

    /// The addresses separated by commas, as they appear in environment variables.
    pub fn joined(self) -> String {
        self.iter().map(|ip| ip.to_string()).collect::<Vec<_>>().join(",")
    }
}

/// The node's pod range: an IPv4 network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodRange {
    base: u32,
    prefix: u8,
}

impl PodRange {
    /// Parses `10.244.1.0/24`. Prefixes from 8 to 30 are accepted: a smaller range has no pod
    /// addresses.
    pub fn parse(cidr: &str) -> Option<Self> {
        let (base, prefix) = cidr.split_once('/')?;
        let prefix: u8 = prefix.parse().ok().filter(|p| (8..=30).contains(p))?;
        let base: Ipv4Addr = base.parse().ok()?;
        let mask = u32::MAX << (32 - prefix);
        Some(Self { base: u32::from(base) & mask, prefix })
    }

    /// The number of addresses in the range, including network, gateway and broadcast.
    fn size(self) -> u32 {
        1 << (32 - self.prefix)
    }

    /// The address of the bridge: the first of the range.
    pub fn gateway(self) -> Ipv4Addr {
        Ipv4Addr::from(self.base + 1)
    }

    /// Whether the range contains an address.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        u32::from(address).wrapping_sub(self.base) < self.size()
    }
}

impl std::fmt::Display for PodRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from(self.base), self.prefix)
    }
}

/// The next free address after `last`, wrapping around at the end of the range. `None` when the
/// range is full.
///
/// An address is not reused immediately: stale endpoints and connection-tracking entries may still
/// send traffic for its former pod.
pub fn next_free(
    range: PodRange,
    used: &BTreeSet<Ipv4Addr>,
    last: Option<Ipv4Addr>,
) -> Option<Ipv4Addr> {
    // 0 is the network, 1 the gateway, size-1 the broadcast address.
    let (first, end) = (2, range.size() - 1);
    let last = last.filter(|l| range.contains(*l)).map_or(1, |l| u32::from(l) - range.base);
    let after = (last + 1).max(first)..end;
    let before = first..(last + 1).clamp(first, end);
    after.chain(before).map(|n| Ipv4Addr::from(range.base + n)).find(|a| !used.contains(a))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(used: &[u8], last: Option<u8>, expect: Option<u8>) {
        let range = PodRange::parse("10.244.1.0/29").unwrap();
        let address = |n: &u8| Ipv4Addr::new(10, 244, 1, *n);
        let used = used.iter().map(address).collect();
        let got = next_free(range, &used, last.as_ref().map(address));
        assert_eq!(got, expect.as_ref().map(address));
    }

    #[test]
    fn allocation_wraps_around_and_skips_used_addresses() {
        check(&[], None, Some(2));
        check(&[2, 3], None, Some(4));
        check(&[], Some(4), Some(5));
        check(&[5, 6], Some(4), Some(2));
        check(&[], Some(6), Some(2));
        check(&[], Some(7), Some(2));
        check(&[2, 3, 4, 5, 6], Some(3), None);
        check(&[2, 3, 5, 6], Some(4), Some(4));
    }

    #[test]
    fn allocation_restarts_when_the_last_address_is_outside_the_range() {
        let range = PodRange::parse("10.244.2.0/24").unwrap();
        let last = Some(Ipv4Addr::new(10, 9, 9, 9));
        assert_eq!(next_free(range, &BTreeSet::new(), last), Some(Ipv4Addr::new(10, 244, 2, 2)));
    }

    #[test]
    fn pod_range_rejects_malformed_or_unusable_cidrs() {
        for bad in ["10.0.0.0", "10.0.0.0/31", "10.0.0.0/7", "x/24", "10.0.0.0/x", "::/64"] {
            assert_eq!(PodRange::parse(bad), None, "{bad}");
        }
        let range = PodRange::parse("10.0.0.77/24").unwrap();
        assert_eq!(range.to_string(), "10.0.0.0/24");
        assert_eq!(range.gateway(), Ipv4Addr::new(10, 0, 0, 1));
    }
}
