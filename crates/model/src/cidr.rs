//! Ranges of IP addresses.

use std::{
    fmt,
    marker::PhantomData,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use serde::{Deserialize, Serialize};

/// An IP address as a number: IPv4, IPv6, or either family ([`IpAddr`]).
pub trait Address: Copy + Ord + fmt::Display + FromStr {
    /// A description of a range of such addresses, with an example.
    const FORM: &str;

    /// The number of bits: 32 or 128.
    fn width(self) -> u8;

    /// The address as a number.
    fn to_number(self) -> u128;

    /// The address of the same family with this number; higher bits are ignored.
    #[must_use]
    fn with_number(self, number: u128) -> Self;
}

impl Address for Ipv4Addr {
    const FORM: &str = "an IPv4 CIDR such as 10.244.0.0/16";

    fn width(self) -> u8 {
        32
    }

    fn to_number(self) -> u128 {
        self.to_bits().into()
    }

    #[expect(clippy::cast_possible_truncation, reason = "higher bits are ignored")]
    fn with_number(self, number: u128) -> Self {
        Self::from_bits(number as u32)
    }
}

impl Address for Ipv6Addr {
    const FORM: &str = "an IPv6 CIDR such as fd00:10:244::/64";

    fn width(self) -> u8 {
        128
    }

    fn to_number(self) -> u128 {
        self.to_bits()
    }

    fn with_number(self, number: u128) -> Self {
        Self::from_bits(number)
    }
}

impl Address for IpAddr {
    const FORM: &str = "a CIDR such as 10.244.0.0/16 or fd00:10:244::/64";

    fn width(self) -> u8 {
        if self.is_ipv4() { 32 } else { 128 }
    }

    fn to_number(self) -> u128 {
        match self {
            Self::V4(address) => address.to_number(),
            Self::V6(address) => address.to_number(),
        }
    }

    fn with_number(self, number: u128) -> Self {
        match self {
            Self::V4(address) => address.with_number(number).into(),
            Self::V6(address) => address.with_number(number).into(),
        }
    }
}

/// A range of addresses such as `10.244.1.0/24`. The host bits are always zero. Without a type
/// parameter, the addresses are of IPv4.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String", bound = "A: Address")]
pub struct Cidr<A = Ipv4Addr> {
    base: A,
    prefix: u8,
}

/// A text that is not a range of these addresses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not {} (host bits must be zero)", A::FORM)]
pub struct CidrError<A: Address = Ipv4Addr> {
    text: String,
    family: PhantomData<A>,
}

impl<A: Address> Cidr<A> {
    /// The range with `prefix` leading bits that contains `address`; a prefix above the width of
    /// the address counts as the width.
    pub fn around(address: A, prefix: u8) -> Self {
        let prefix = prefix.min(address.width());
        let base = address.with_number(address.to_number() & mask(address, prefix));
        Self { base, prefix }
    }

    /// The range that contains only this address.
    pub fn single(address: A) -> Self {
        Self { base: address, prefix: address.width() }
    }

    /// Whether the range has one address only.
    pub fn is_single(self) -> bool {
        self.prefix == self.base.width()
    }

    /// The lowest address of the range.
    pub fn base(self) -> A {
        self.base
    }

    /// The number of fixed leading bits.
    pub fn prefix(self) -> u8 {
        self.prefix
    }

    /// Whether `address` is in the range.
    pub fn contains(self, address: A) -> bool {
        address.width() == self.base.width()
            && address.to_number() & mask(address, self.prefix) == self.base.to_number()
    }

    /// Whether all of `other` is in the range.
    pub fn covers(self, other: Self) -> bool {
        self.prefix <= other.prefix && self.contains(other.base)
    }

    /// Whether the two ranges share an address.
    pub fn overlaps(self, other: Self) -> bool {
        self.covers(other) || other.covers(self)
    }

    /// The first address after the base: the gateway of a node's pod range.
    pub fn gateway(self) -> A {
        self.base.with_number(self.base.to_number().wrapping_add(1))
    }
}

/// The bits of an address that a prefix fixes.
fn mask<A: Address>(address: A, prefix: u8) -> u128 {
    let all = u128::MAX >> (128 - address.width());
    let host_bits = u32::from(address.width() - prefix);
    all & u128::MAX.checked_shl(host_bits).unwrap_or(0)
}

/// A pod's IPv6 address ends in its IPv4 address. A node therefore allocates one address per pod,
/// and its IPv6 range can be derived from its IPv4 range.
impl Cidr<Ipv6Addr> {
    /// The longest prefix of a range that can embed all IPv4 addresses.
    pub const EMBEDDING_PREFIX_MAX: u8 = 96;

    /// The address of this range that ends in an IPv4 address.
    pub fn embed(self, address: Ipv4Addr) -> Ipv6Addr {
        self.base.with_number(self.base.to_number() | address.to_number())
    }

    /// The addresses of this range that end in the addresses of an IPv4 range.
    pub fn embed_range(self, range: Cidr) -> Self {
        Self { base: self.embed(range.base), prefix: Self::EMBEDDING_PREFIX_MAX + range.prefix }
    }
}

impl From<Cidr> for Cidr<IpAddr> {
    fn from(Cidr { base, prefix }: Cidr) -> Self {
        Self { base: base.into(), prefix }
    }
}

impl From<Cidr<Ipv6Addr>> for Cidr<IpAddr> {
    fn from(Cidr { base, prefix }: Cidr<Ipv6Addr>) -> Self {
        Self { base: base.into(), prefix }
    }
}

impl<A: Address> FromStr for Cidr<A> {
    type Err = CidrError<A>;
    fn from_str(text: &str) -> Result<Self, CidrError<A>> {
        let fail = || CidrError { text: text.to_owned(), family: PhantomData };
        let (base, prefix) = text.split_once('/').ok_or_else(fail)?;
        let digits = (1..=3).contains(&prefix.len()) && prefix.bytes().all(|b| b.is_ascii_digit());
        let is_short = prefix.len() <= 2 || !prefix.starts_with('0');
        let base: A = base.parse().map_err(|_| fail())?;
        let prefix: u8 = prefix.parse().map_err(|_| fail())?;
        let range = Self::around(base, prefix);
        let is_whole = digits && is_short && prefix <= base.width() && range.base == base;
        if is_whole { Ok(range) } else { Err(fail()) }
    }
}

impl<A: Address> fmt::Display for Cidr<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.base, self.prefix)
    }
}

impl<A: Address> TryFrom<String> for Cidr<A> {
    type Error = CidrError<A>;
    fn try_from(text: String) -> Result<Self, CidrError<A>> {
        text.parse()
    }
}

impl<A: Address> From<Cidr<A>> for String {
    fn from(cidr: Cidr<A>) -> String {
        cidr.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cidr(text: &str) -> Cidr {
        text.parse().unwrap()
    }

    #[test]
    fn cidr_parses_and_formats() {
        assert_eq!(cidr("10.0.0.0/08").to_string(), "10.0.0.0/8");
        for text in ["0.0.0.0/0", "10.244.0.0/16", "10.244.1.0/24", "10.0.0.7/32"] {
            assert_eq!(cidr(text).to_string(), text);
        }
        for text in ["", "10.0.0.0", "10.0.0.1/24", "10.0.0.0/33", "10.0.0.0/+8", "::/0", "a/8"] {
            assert!(text.parse::<Cidr>().is_err(), "{text}");
        }
    }

    #[test]
    fn cidr_computes_containment_overlap_and_gateway() {
        let cluster = cidr("10.244.0.0/16");
        assert!(cluster.contains(Ipv4Addr::new(10, 244, 9, 9)));
        assert!(!cluster.contains(Ipv4Addr::new(10, 245, 0, 0)));
        assert!(cluster.covers(cidr("10.244.3.0/24")));
        assert!(!cidr("10.244.3.0/24").covers(cluster));
        assert!(cidr("10.244.3.0/24").overlaps(cluster));
        assert!(cidr("0.0.0.0/0").covers(cluster));
        assert_eq!(cidr("10.244.3.0/24").gateway(), Ipv4Addr::new(10, 244, 3, 1));
    }

    #[test]
    fn ranges_of_both_families_follow_the_same_rules() {
        let six = |text: &str| text.parse::<Cidr<Ipv6Addr>>().unwrap();
        let any = |text: &str| text.parse::<Cidr<IpAddr>>().unwrap();
        assert!(six("fd00::/8").covers(six("fd00:10:244::/64")));
        assert_eq!(six("::/0").prefix(), 0);
        assert!(six("::/0").contains("ffff::1".parse().unwrap()));
        assert!(any("::/0").covers(any("::1/128")) && any("::1/128").is_single());
        assert!(!any("::/0").covers(any("10.0.0.0/8")) && !any("0.0.0.0/0").overlaps(any("::/0")));
        for text in ["fd00::1/64", "fd00::/129", "fd00::/064", "10.0.0.0/8"] {
            assert!(text.parse::<Cidr<Ipv6Addr>>().is_err(), "{text}");
        }
        let error = "fd00::1/64".parse::<Cidr<IpAddr>>().unwrap_err().to_string();
        assert_eq!(
            error,
            "\"fd00::1/64\" is not a CIDR such as 10.244.0.0/16 or fd00:10:244::/64 (host bits must be zero)"
        );
    }

    #[test]
    fn pod_ipv6_address_embeds_its_ipv4_address() {
        let pods: Cidr<Ipv6Addr> = "fd00:10:244::/64".parse().unwrap();
        let address = pods.embed(Ipv4Addr::new(10, 244, 1, 5));
        assert_eq!(address, "fd00:10:244::10.244.1.5".parse::<Ipv6Addr>().unwrap());
        let node = pods.embed_range(cidr("10.244.1.0/24"));
        assert_eq!(node, "fd00:10:244::10.244.1.0/120".parse().unwrap());
        assert!(node.contains(address) && pods.covers(node));
        assert_eq!(node.gateway(), pods.embed(cidr("10.244.1.0/24").gateway()));
    }
}
