//! The addresses that the configuration reserves for Services of type LoadBalancer.

use std::net::Ipv4Addr;

use model::Cidr;

/// Ranges of IPv4 addresses, each with its first and its last address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pool(Vec<(u32, u32)>);

impl Pool {
    /// Parses `192.168.1.240-192.168.1.250`, `192.168.1.240/28` and single addresses. The error
    /// quotes the invalid text.
    pub fn parse(ranges: &[String]) -> Result<Self, String> {
        let parsed = ranges.iter().map(|text| {
            range(text.trim()).ok_or_else(|| {
                format!(
                    "invalid IPv4 address range {text:?}; use the form 192.168.1.240-192.168.1.250 or \
                     192.168.1.240/28"
                )
            })
        });
        Ok(Self(parsed.collect::<Result<_, _>>()?))
    }

    /// Whether the pool has no addresses, so that Services use the nodes' own addresses.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the pool has an address.
    pub fn contains(&self, address: Ipv4Addr) -> bool {
        let bits = address.to_bits();
        self.0.iter().any(|(first, last)| (*first..=*last).contains(&bits))
    }

    /// Every address of the pool, from position `start` to the end, and then from the beginning.
    pub fn from(&self, start: u64) -> impl Iterator<Item = Ipv4Addr> + '_ {
        let size = |(first, last): &(u32, u32)| u64::from(last - first) + 1;
        let all: u64 = self.0.iter().map(size).sum();
        (0..all).filter_map(move |i| {
            let mut rest = (start % all + i) % all;
            for range in &self.0 {
                if rest < size(range) {
                    return u32::try_from(rest).ok().map(|rest| Ipv4Addr::from(range.0 + rest));
                }
                rest -= size(range);
            }
            None
        })
    }
}

fn range(text: &str) -> Option<(u32, u32)> {
    let bits = |text: &str| text.trim().parse::<Ipv4Addr>().ok().map(Ipv4Addr::to_bits);
    if let Some((first, last)) = text.split_once('-') {
        return bits(first).zip(bits(last)).filter(|(first, last)| first <= last);
    }
    if text.contains('/') {
        let cidr: Cidr = text.parse().ok()?;
        let first = cidr.base().to_bits();
        let others = u32::MAX.checked_shr(cidr.prefix().into()).unwrap_or(0);
        return Some((first, first | others));
    }
    bits(text).map(|only| (only, only))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(ranges: &[&str]) -> Result<Pool, String> {
        Pool::parse(&ranges.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn pool_parses_single_addresses_cidrs_and_ranges() {
        let all = pool(&["10.0.0.9", "10.0.1.0/30", "10.0.2.254 - 10.0.3.1"]).unwrap();
        let texts: Vec<String> = all.from(5).map(|ip| ip.to_string()).collect();
        assert_eq!(
            texts,
            [
                "10.0.2.254",
                "10.0.2.255",
                "10.0.3.0",
                "10.0.3.1",
                "10.0.0.9",
                "10.0.1.0",
                "10.0.1.1",
                "10.0.1.2",
                "10.0.1.3"
            ]
        );
        assert!(all.contains("10.0.3.0".parse().unwrap()));
        assert!(!all.contains("10.0.3.2".parse().unwrap()));
        assert_eq!(pool(&[]).unwrap().from(3).count(), 0);
        for wrong in ["10.0.0.9-10.0.0.1", "10.0.0.1/24", "fd00::1", "", "10.0.0.1-"] {
            assert!(pool(&[wrong]).is_err(), "{wrong}");
        }
    }
}
