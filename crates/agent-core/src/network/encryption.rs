//! Which packets between nodes are encrypted, with which keys, and when a node rotates its keys.
//!
//! In: the keyrings that nodes publish in their Node objects, and the time. Out: the protection of
//! the packets to each other node, and the key to replace. Called by `agent::network::proxy` and
//! `agent::network::encryption`.
//!
//! Each node has two WireGuard devices, the slots, each with its own key. All nodes use the same
//! slot for a day, then the other. A node replaces the key of the inactive slot half a day before
//! that slot is used again, which is long enough for all other nodes to learn the new key.

use std::{collections::BTreeMap, fmt, str::FromStr, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use k8s_openapi::api::core::v1::{Node, NodeAddress};
use model::{Cidr, Timestamp};

use super::routes::Peers;

/// The time for which all nodes use one slot.
const TURN: Duration = Duration::from_secs(24 * 60 * 60);

/// The address type for the keys of a node that also accepts unencrypted packets.
const OPTIONAL: &str = "WireGuard";

/// The address type for the keys of a node that accepts only encrypted packets.
const REQUIRED: &str = "WireGuardOnly";

/// One of the two WireGuard devices of each node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Slot {
    /// The slot used every other day.
    First,
    /// The slot used on the remaining days.
    Second,
}

impl Slot {
    /// Both slots.
    pub const ALL: [Self; 2] = [Self::First, Self::Second];

    /// The slot that all nodes use at a time.
    pub fn at(now: Timestamp) -> Self {
        if now.0.div_euclid(millis(TURN)) % 2 == 0 { Self::First } else { Self::Second }
    }

    /// The other slot.
    pub fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
        }
    }

    /// The UDP port of the slot on every node.
    pub fn port(self) -> u16 {
        match self {
            Self::First => 9349,
            Self::Second => 9350,
        }
    }

    /// Whether the slot's key, generated at `made`, must be replaced now.
    pub fn needs_key(self, made: Timestamp, now: Timestamp) -> bool {
        let half_time = Timestamp(now.0 - now.0.rem_euclid(millis(TURN)) + millis(TURN) / 2);
        self != Self::at(now) && made < half_time && half_time <= now
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// The public half of a WireGuard key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey(pub [u8; 32]);

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64_STANDARD.encode(self.0))
    }
}

impl FromStr for PublicKey {
    type Err = base64::DecodeSliceError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut key = [0; 32];
        match BASE64_STANDARD.decode_slice(text, &mut key)? {
            32 => Ok(Self(key)),
            length => Err(base64::DecodeError::InvalidLength(length).into()),
        }
    }
}

/// The public keys of a node, as published in its Node object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keyring {
    /// Whether the node sends and accepts only encrypted packets (`network.encryption`).
    pub is_required: bool,
    /// The key of each slot.
    pub keys: [PublicKey; 2],
}

impl Keyring {
    /// The keyring as a node address. Servers overwrite the conditions of an unreachable node, but
    /// not its addresses.
    pub fn address(&self) -> NodeAddress {
        NodeAddress {
            type_: if self.is_required { REQUIRED } else { OPTIONAL }.to_owned(),
            address: self.keys.map(|key| key.to_string()).join(","),
        }
    }

    /// The keyring of a node; `None` when the node has none that can be read.
    pub fn of(node: &Node) -> Option<Self> {
        let addresses = node.status.as_ref()?.addresses.iter().flatten();
        let read = |address: &NodeAddress| {
            let is_required = address.type_ == REQUIRED;
            let (first, second) = address.address.split_once(',')?;
            let keys = [first.parse().ok()?, second.parse().ok()?];
            (is_required || address.type_ == OPTIONAL).then_some(Self { is_required, keys })
        };
        addresses.into_iter().find_map(read)
    }

    /// The key of a slot.
    pub fn key(&self, slot: Slot) -> PublicKey {
        let [first, second] = self.keys;
        match slot {
            Slot::First => first,
            Slot::Second => second,
        }
    }
}

/// How the packets to and from the pods of another node are protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// Not at all: neither node requires it.
    Plain,
    /// By WireGuard, with the other node's keys.
    Encrypted(Keyring),
    /// No packets are sent or accepted: this node requires encryption, and the other has no key.
    Refused,
}

/// The protection of the packets to each other node. It is enough for one side to require
/// encryption, so a cluster can change the setting node by node, and updated nodes never send
/// unencrypted packets.
pub fn protections(
    peers: &Peers,
    keyrings: &BTreeMap<Cidr, Keyring>,
    is_required: bool,
) -> BTreeMap<Cidr, Protection> {
    let protection = |range: &Cidr| match keyrings.get(range) {
        Some(keyring) if is_required || keyring.is_required => Protection::Encrypted(*keyring),
        None if is_required => Protection::Refused,
        _ => Protection::Plain,
    };
    peers.keys().map(|range| (*range, protection(range))).collect()
}

/// The ranges from which unencrypted packets are dropped. A node that requires encryption drops
/// those of all pods except its own, whether or not it knows their node.
pub fn closed_ranges(
    protections: &BTreeMap<Cidr, Protection>,
    is_required: bool,
    own: Cidr,
    cluster: Cidr,
) -> Vec<Cidr> {
    if is_required {
        return all_but(own, cluster);
    }
    let closed = protections.iter().filter(|(_, protection)| **protection != Protection::Plain);
    closed.map(|(range, _)| *range).collect()
}

/// The ranges that make up `whole` without `part`: the other half of each range around `part`.
fn all_but(part: Cidr, whole: Cidr) -> Vec<Cidr> {
    let sibling = |prefix: u8| {
        let last_bit = 1 << (32 - u32::from(prefix));
        Cidr::around((part.base().to_bits() ^ last_bit).into(), prefix)
    };
    (whole.prefix() + 1..=part.prefix()).map(sibling).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HOUR: i64 = 60 * 60 * 1_000;

    fn cidr(text: &str) -> Cidr {
        text.parse().unwrap()
    }

    fn keyring(is_required: bool) -> Keyring {
        Keyring { is_required, keys: [PublicKey([1; 32]), PublicKey([2; 32])] }
    }

    /// Rotating a key in use would drop connections, and a key rotated shortly before its turn
    /// would be unknown to some nodes.
    #[test]
    fn key_rotates_while_its_slot_is_inactive_and_well_before_use() {
        for start in [0, 7 * HOUR, 12 * HOUR, 30 * HOUR] {
            let mut made = [Timestamp(start); 2];
            let mut changes = [0; 2];
            for now in (start..start + 240 * HOUR).step_by(60_000).map(Timestamp) {
                for slot in Slot::ALL {
                    let i = slot as usize;
                    if slot.needs_key(made[i], now) {
                        let until_turn =
                            (0..).find(|h| Slot::at(Timestamp(now.0 + h * HOUR)) == slot);
                        assert_eq!(until_turn, Some(12), "{slot:?} {now:?}");
                        (made[i], changes[i]) = (now, changes[i] + 1);
                    }
                    assert!(now.0 - made[i].0 <= 60 * HOUR, "an old key: {slot:?} {now:?}");
                }
            }
            assert!(changes.iter().all(|n| (4..=5).contains(n)), "{changes:?}");
        }
    }

    #[test]
    fn public_keys_round_trip_through_node_status() {
        for keyring in [keyring(true), keyring(false)] {
            let addresses =
                json!([{"type": "InternalIP", "address": "10.0.0.1"}, keyring.address()]);
            let node = json!({"metadata": {}, "status": {"addresses": addresses}});
            assert_eq!(Keyring::of(&serde_json::from_value(node).unwrap()), Some(keyring));
        }
        let short = BASE64_STANDARD.encode([1; 31]);
        for text in ["", ",", "a,b", &PublicKey([1; 32]).to_string(), &format!("{short},{short}")] {
            let addresses = json!([{"type": REQUIRED, "address": text}]);
            let node = json!({"metadata": {}, "status": {"addresses": addresses}});
            assert_eq!(Keyring::of(&serde_json::from_value(node).unwrap()), None, "{text}");
        }
    }

    #[test]
    fn traffic_is_encrypted_if_either_node_requires_it() {
        use Protection::{Encrypted, Plain, Refused};
        let (old, new, strict) =
            (cidr("10.244.2.0/24"), cidr("10.244.3.0/24"), cidr("10.244.4.0/24"));
        let peers = [old, new, strict].map(|range| (range, range.base().into())).into();
        let keyrings = [(new, keyring(false)), (strict, keyring(true))].into();
        let of = |is_required| {
            let all = protections(&peers, &keyrings, is_required);
            let closed =
                closed_ranges(&all, is_required, cidr("10.244.1.0/24"), cidr("10.244.0.0/22"));
            (all.into_values().collect::<Vec<_>>(), closed)
        };
        let (all, closed) = of(false);
        assert_eq!(all, [Plain, Plain, Encrypted(keyring(true))]);
        assert_eq!(closed, [strict]);
        let (all, closed) = of(true);
        assert_eq!(all, [Refused, Encrypted(keyring(false)), Encrypted(keyring(true))]);
        assert_eq!(closed, [cidr("10.244.2.0/23"), cidr("10.244.0.0/24")]);
    }
}
