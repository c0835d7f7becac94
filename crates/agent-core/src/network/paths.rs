//! The path of packets between the pods of two nodes: direct, through a tunnel, or encrypted.
//!
//! Many clouds drop packets whose addresses do not belong to a host, so each node probes both paths
//! to every other node, and uses the direct path only where it carries pod addresses. Where packets
//! must be encrypted, the two paths are the two slots of `encryption`, and a node that does not
//! know the newest key is still reachable through the other slot.
//!
//! In: the other nodes, the time and the probe replies. Out: the probes to send, and the path to
//! use. Called by `agent::network::paths`, which sends the probes. The reply to a probe takes the
//! same path, so each node tests both directions of a path.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{Cidr, Timestamp};

use super::encryption::Slot;

/// Probe interval for a path whose state is undecided, and the timeout for a reply.
const PROBE_SOON: Duration = Duration::from_millis(500);

/// Probe interval for a path whose state is known.
const PROBE_LATER: Duration = Duration::from_secs(5);

/// The number of consecutive equal results that decide the state of a path, so that a single lost
/// packet does not move traffic.
const RESULTS: u8 = 3;

/// The UDP port of the tunnel on every node.
pub const TUNNEL_PORT: u16 = 9347;

/// The UDP port for probes, at the gateway of each node's pods.
pub const PROBE_PORT: u16 = 9348;

/// The length of a probe in bytes.
pub const PROBE_BYTES: usize = 20;

/// The first bytes of a request and of a reply.
const MARKS: [&[u8; 4]; 2] = [b"msp?", b"msp!"];

/// Whether pods' packets go through the tunnel (`network.tunnel`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tunnel {
    /// To the nodes that the direct path does not reach.
    #[default]
    Auto,
    /// To all nodes.
    Always,
    /// To no node.
    Never,
}

/// A path to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Path {
    /// The network between the nodes carries the addresses of pods.
    Direct,
    /// The packets travel inside packets between the nodes.
    Tunnel,
    /// The packets travel encrypted, by one of the two WireGuard devices.
    Encrypted(Slot),
}

impl Path {
    /// The other path with the same protection.
    pub fn other(self) -> Self {
        match self {
            Self::Direct => Self::Tunnel,
            Self::Tunnel => Self::Direct,
            Self::Encrypted(slot) => Self::Encrypted(slot.other()),
        }
    }
}

/// The path to use to a node: the `known` one if probes found it or it is already in use.
/// `preferred` specifies how packets must be protected; for unencrypted packets, the tunnel setting
/// decides.
pub fn choose(preferred: Path, tunnel: Tunnel, known: Option<Path>) -> Path {
    let is_same_kind = |known: &Path| [preferred, preferred.other()].contains(known);
    match (preferred, tunnel) {
        (Path::Encrypted(_), _) | (_, Tunnel::Auto) => {
            known.filter(is_same_kind).unwrap_or(preferred)
        }
        (_, Tunnel::Always) => Path::Tunnel,
        (_, Tunnel::Never) => Path::Direct,
    }
}

/// The last results of the probes of one path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Results {
    /// Whether the last probe was answered.
    answered: bool,
    /// The number of equal results in a row.
    in_row: u8,
    /// The sequence number of the outstanding probe.
    open: Option<u64>,
    /// The time of the next probe.
    next: Timestamp,
}

impl Results {
    fn add(&mut self, answered: bool) {
        self.in_row =
            if self.answered == answered { self.in_row.saturating_add(1).min(RESULTS) } else { 1 };
        self.answered = answered;
    }

    fn are_clear(&self) -> bool {
        self.in_row >= RESULTS
    }

    fn works(&self) -> bool {
        self.answered && self.are_clear()
    }

    fn fails(&self) -> bool {
        !self.answered && self.are_clear()
    }
}

/// What is known about the two paths to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Peer {
    /// The path to use where it works.
    preferred: Path,
    used: Path,
    /// The results of the preferred path.
    first: Results,
    /// The results of the other path.
    second: Results,
}

impl Peer {
    fn new(preferred: Path, used: Path) -> Self {
        let used = if used == preferred.other() { used } else { preferred };
        Self { preferred, used, first: Results::default(), second: Results::default() }
    }

    fn paths(&self) -> [Path; 2] {
        [self.preferred, self.preferred.other()]
    }

    fn results(&mut self, path: Path) -> &mut Results {
        if path == self.preferred { &mut self.first } else { &mut self.second }
    }

    /// Changes the preferred path; the results of both paths remain valid.
    fn prefer(&mut self, path: Path) {
        if path == self.preferred.other() {
            std::mem::swap(&mut self.first, &mut self.second);
            self.preferred = path;
            self.choose();
        } else if path != self.preferred {
            *self = Self::new(path, path);
        }
    }

    /// While neither path responds, the node may be down, and switching would gain nothing.
    fn choose(&mut self) {
        if self.first.works() {
            self.used = self.preferred;
        } else if self.first.fails() && self.second.answered {
            self.used = self.preferred.other();
        }
    }
}

/// A packet that requests a reply from another node over the same path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The pod range of the probed node.
    pub range: Cidr,
    /// The path.
    pub path: Path,
    /// The content of the packet.
    pub packet: [u8; PROBE_BYTES],
}

/// The paths to all other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Paths {
    /// A random number in each probe, so that only the probed node can reply.
    secret: u64,
    sent: u64,
    peers: BTreeMap<Cidr, Peer>,
}

/// The paths in use, and the unreachable nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The path to each node, by its pod range.
    pub used: BTreeMap<Cidr, Path>,
    /// The nodes that are unreachable on both paths.
    pub silent: BTreeSet<Cidr>,
}

impl Paths {
    /// No nodes yet. `secret` is a random number.
    pub fn new(secret: u64) -> Self {
        Self { secret, ..Self::default() }
    }

    /// Sets the other nodes, each with its preferred path. `used` returns the current path of a
    /// newly added node.
    pub fn set_peers(&mut self, preferred: &BTreeMap<Cidr, Path>, used: impl Fn(Cidr) -> Path) {
        self.peers.retain(|range, _| preferred.contains_key(range));
        for (range, path) in preferred {
            let new = || Peer::new(*path, used(*range));
            self.peers.entry(*range).or_insert_with(new).prefer(*path);
        }
    }

    /// The probes to send at `now`. A probe that has timed out counts as lost.
    pub fn due(&mut self, now: Timestamp) -> Vec<Probe> {
        let mut probes = Vec::new();
        for (range, peer) in &mut self.peers {
            for path in peer.paths() {
                let results = peer.results(path);
                if results.next > now {
                    continue;
                }
                if results.open.take().is_some() {
                    results.add(false);
                }
                self.sent = self.sent.wrapping_add(1);
                results.open = Some(self.sent);
                results.next = now + if results.fails() { PROBE_LATER } else { PROBE_SOON };
                let packet = packet(MARKS[0], self.secret, self.sent);
                probes.push(Probe { range: *range, path, packet });
            }
            peer.choose();
        }
        probes
    }

    /// Records a reply. Packets that match no outstanding probe are ignored.
    pub fn answer(&mut self, packet: &[u8], now: Timestamp) {
        let secret = self.secret;
        let needs_survivor_report = |results: &Results| {
            results.open.is_some_and(|number| self::packet(MARKS[1], secret, number) == packet)
        };
        let open = self.peers.values_mut().find_map(|peer| {
            let path =
                peer.paths().into_iter().find(|path| needs_survivor_report(peer.results(*path)))?;
            Some((peer, path))
        });
        let Some((peer, path)) = open else { return };
        let results = peer.results(path);
        results.open = None;
        results.add(true);
        results.next = now + if results.are_clear() { PROBE_LATER } else { PROBE_SOON };
        peer.choose();
    }

    /// The time of the next probe; `None` without other nodes.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.peers.values().flat_map(|peer| [peer.first.next, peer.second.next]).min()
    }

    /// The current state.
    pub fn summary(&self) -> Summary {
        let silent = |peer: &Peer| peer.first.fails() && peer.second.fails();
        Summary {
            used: self.peers.iter().map(|(range, peer)| (*range, peer.used)).collect(),
            silent: self.peers.iter().filter(|(_, p)| silent(p)).map(|(range, _)| *range).collect(),
        }
    }
}

/// The reply to a packet, if the packet is a request.
pub fn reply(question: &[u8]) -> Option<[u8; PROBE_BYTES]> {
    let mut answer: [u8; PROBE_BYTES] = question.try_into().ok()?;
    answer.starts_with(MARKS[0]).then(|| {
        answer[..4].copy_from_slice(MARKS[1]);
        answer
    })
}

fn packet(mark: &[u8; 4], secret: u64, number: u64) -> [u8; PROBE_BYTES] {
    let mut packet = [0; PROBE_BYTES];
    packet[..4].copy_from_slice(mark);
    packet[4..12].copy_from_slice(&secret.to_be_bytes());
    packet[12..].copy_from_slice(&number.to_be_bytes());
    packet
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000;

    const BOTH: [Path; 2] = [Path::Direct, Path::Tunnel];

    fn range() -> Cidr {
        "10.244.2.0/24".parse().unwrap()
    }

    /// Simulates a period on a network that carries packets on some paths; returns the path in use
    /// and whether the node is unreachable.
    fn play(paths: &mut Paths, seconds: std::ops::Range<i64>, carries: &[Path]) -> (Path, bool) {
        for step in seconds.start * 10..seconds.end * 10 {
            let now = Timestamp(step * SECOND / 10);
            for probe in paths.due(now) {
                if carries.contains(&probe.path) {
                    paths.answer(&reply(&probe.packet).unwrap(), now);
                }
            }
        }
        let summary = paths.summary();
        (summary.used[&range()], summary.silent.contains(&range()))
    }

    fn known(used: Path) -> Paths {
        let mut paths = Paths::new(7);
        paths.set_peers(&[(range(), Path::Direct)].into(), |_| used);
        paths
    }

    #[test]
    fn direct_path_is_preferred_over_the_tunnel_when_it_works() {
        use Path::{Direct, Tunnel};
        assert_eq!(play(&mut known(Direct), 0..2, &[Direct, Tunnel]), (Direct, false));
        assert_eq!(play(&mut known(Direct), 0..2, &[Tunnel]), (Tunnel, false));
        assert_eq!(play(&mut known(Tunnel), 0..2, &[Direct]), (Direct, false));
        // A node that is unreachable on both paths keeps its path.
        assert_eq!(play(&mut known(Direct), 0..2, &[]), (Direct, true));
        assert_eq!(play(&mut known(Tunnel), 0..2, &[]), (Tunnel, true));
    }

    #[test]
    fn broken_path_fails_over_and_is_reused_after_recovery() {
        use Path::{Direct, Tunnel};
        let mut paths = known(Direct);
        assert_eq!(play(&mut paths, 0..30, &BOTH), (Direct, false));
        assert_eq!(play(&mut paths, 30..42, &[Tunnel]), (Tunnel, false));
        assert_eq!(play(&mut paths, 42..54, &BOTH), (Direct, false));
        assert_eq!(play(&mut paths, 54..66, &[]), (Direct, true));
        assert_eq!(play(&mut paths, 66..78, &[Tunnel]), (Tunnel, false));
    }

    /// The slots alternate while both work, and a node that has not learned a new key keeps its
    /// connections through the old one.
    #[test]
    fn encrypted_path_switches_key_slot_only_when_the_new_one_works() {
        let slots = Slot::ALL.map(Path::Encrypted);
        let turn = |paths: &mut Paths, path| paths.set_peers(&[(range(), path)].into(), |_| path);
        let mut paths = known(Path::Direct);
        turn(&mut paths, slots[0]);
        assert_eq!(paths.summary().used[&range()], slots[0], "a plain path is left at once");
        assert_eq!(play(&mut paths, 0..10, &slots), (slots[0], false));
        turn(&mut paths, slots[1]);
        assert_eq!(paths.summary().used[&range()], slots[1], "a path that works is taken at once");
        assert_eq!(play(&mut paths, 10..30, &slots[1..]), (slots[1], false));
        turn(&mut paths, slots[0]);
        assert_eq!(play(&mut paths, 30..50, &slots[1..]), (slots[1], false));
        assert_eq!(play(&mut paths, 50..70, &slots), (slots[0], false));
        assert_eq!(play(&mut paths, 70..90, &BOTH), (slots[0], true));
    }

    #[test]
    fn stable_path_needs_few_probes_and_tolerates_one_lost_packet() {
        let mut paths = known(Path::Direct);
        play(&mut paths, 0..5, &BOTH);
        let before = paths.sent;
        play(&mut paths, 5..65, &BOTH);
        assert_eq!(paths.sent - before, 24);
        let mut lost = paths.clone();
        assert_eq!(play(&mut lost, 75..76, &[Path::Tunnel]), (Path::Direct, false));
    }

    #[test]
    fn invalid_probe_replies_are_ignored() {
        let mut paths = known(Path::Direct);
        let probes = paths.due(Timestamp(0));
        let before = paths.clone();
        let mut wrong = reply(&probes[0].packet).unwrap();
        wrong[11] ^= 1;
        for packet in [&probes[0].packet[..], &wrong, b"", b"msp!"] {
            paths.answer(packet, Timestamp(1));
        }
        assert_eq!(paths, before);
        assert_eq!(reply(b"msp?"), None);
        assert_eq!(reply(&wrong), None);
    }
}
