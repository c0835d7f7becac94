//! Two nodes that encrypt traffic between their pods, and a packet capture between them.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::fd::{AsRawFd, OwnedFd},
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use agent_core::network::encryption::{Keyring, Slot};
use model::{Revision, Timestamp};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket,
    sockopt::RcvBufForce,
};
use tokio::time::timeout;

use super::{
    super::network::{
        encryption::Settings,
        proxy::{Config, Proxy, ProxyInput, Report},
        reach::Reach,
    },
    lab::{PATIENCE, calls, inside, may_run, serve},
    paths::{Fabric, IPV6, node, reaches, send_much},
};

const HOUR: i64 = 60 * 60 * 1_000;

/// The time after which a packet without a response counts as dropped.
const SHORT: Duration = Duration::from_millis(300);

/// Size of a text that only a large packet can carry. Probes are smaller.
const WORDS_BYTES: usize = 1_000;

/// The pods of the two nodes.
const P1: Ipv4Addr = Ipv4Addr::new(10, 244, 1, 5);
const P2: Ipv4Addr = Ipv4Addr::new(10, 244, 2, 5);

/// Captures all packets between the nodes.
struct Wire(OwnedFd);

impl Wire {
    fn of(fabric: &Fabric) -> Self {
        inside(&fabric.path("sw"), || {
            let (flags, all) = (SockFlag::SOCK_NONBLOCK, SockProtocol::EthAll);
            let wire = socket(AddressFamily::Packet, SockType::Raw, flags, all).unwrap();
            setsockopt(&wire, RcvBufForce, &(16 << 20)).unwrap();
            Self(wire)
        })
    }

    /// The packets since the last call.
    fn packets(&self) -> Vec<Vec<u8>> {
        let mut packets = vec![];
        let mut buffer = [0; 1 << 16];
        while let Ok(length) = recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
            packets.push(buffer[..length].to_vec());
        }
        packets
    }

    /// Whether the text was captured unencrypted, and whether large packets of a slot were
    /// captured.
    fn heard(&self, words: &str, slot: Slot) -> (bool, bool) {
        let packets = self.packets();
        let has = |packet: &Vec<u8>, part: &[u8]| packet.windows(part.len()).any(|at| at == part);
        // The UDP ports of the sender and of the receiver are the same.
        let ports = [slot.port().to_be_bytes(); 2].concat();
        (
            packets.iter().any(|packet| has(packet, words.as_bytes())),
            packets
                .iter()
                .any(|packet| packet.len() > WORDS_BYTES && packet.get(34..38) == Some(&ports)),
        )
    }
}

static CLOCK: AtomicI64 = AtomicI64::new(0);

fn start(fabric: &Fabric, number: u8, is_required: bool) -> Proxy {
    let config = fabric.config(number);
    let clock = || Timestamp(CLOCK.load(Ordering::Relaxed));
    let encryption = Settings { is_required, clock, ..config.encryption };
    Proxy::start(Config { encryption, ..config })
}

/// Gives each node the Node objects with these keys; the first node also learns of a third one
/// without keys.
fn introduce(proxies: &[Proxy; 2], generation: u64, keyrings: [Option<Keyring>; 2]) {
    let [first, second] = keyrings;
    let both = vec![node(1, first), node(2, second)];
    let all = [both.clone(), vec![node(3, None)]].concat();
    for (proxy, objects) in proxies.iter().zip([all, both]) {
        let generation = Revision(generation);
        let objects = objects.into_iter().collect();
        proxy.desire(ProxyInput { generation, objects, ..ProxyInput::default() });
    }
}

/// The keys that the nodes report once they differ from the earlier ones.
async fn new_keyrings(proxies: &[Proxy; 2], before: [Option<Keyring>; 2]) -> [Option<Keyring>; 2] {
    let mut keyrings = before;
    for (proxy, keyring) in proxies.iter().zip(&mut keyrings) {
        proxy.look();
        let mut report = proxy.report();
        let is_new = |report: &Report| report.keyring != *keyring;
        let new = timeout(PATIENCE * 3, report.wait_for(is_new)).await.unwrap().unwrap().keyring;
        *keyring = new;
    }
    keyrings
}

/// Waits until a node sends packets for a pod through this device.
async fn sends_by(fabric: &Fabric, name: &str, proxy: &Proxy, pod: Ipv4Addr, device: &str) {
    let mut report = proxy.report();
    proxy.look();
    let moved = async {
        while !fabric.run(name, &format!("ip route get {pod}")).contains(device) {
            // The route may move without a change of the report.
            if let Ok(changed) = timeout(SHORT, report.changed()).await {
                changed.unwrap();
            }
        }
    };
    if timeout(PATIENCE * 3, moved).await.is_err() {
        let report = proxy.report().borrow().clone();
        let routes = fabric.run(name, "ip route");
        let links = fabric.run(name, "ip -s link show podwg1");
        panic!("{name} does not use {device}: {report:?}\n{routes}\n{links}");
    }
}

/// A connection between the two pods; both ends.
fn connect(fabric: &Fabric) -> [TcpStream; 2] {
    let listener =
        inside(&fabric.path("p2"), || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 7000)).unwrap());
    let from = inside(&fabric.path("p1"), || TcpStream::connect((P2, 7000)).unwrap());
    let (to, _) = listener.accept().unwrap();
    to.set_read_timeout(Some(PATIENCE)).unwrap();
    [from, to]
}

/// Sends the text, repeated to fill a large packet.
fn pass([from, to]: &mut [TcpStream; 2], words: &str) {
    let words = words.repeat(WORDS_BYTES / words.len());
    from.write_all(words.as_bytes()).unwrap();
    let mut read = vec![0; words.len()];
    to.read_exact(&mut read).unwrap();
    assert_eq!(read, words.as_bytes());
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_node_pod_traffic_is_encrypted_on_any_network() {
    if !may_run() {
        return;
    }
    let fabric = Fabric::new();
    let wire = Wire::of(&fabric);
    let (p1, p2) = (fabric.path("p1"), fabric.path("p2"));
    serve(&p2, "p2", 8080);
    // The capture sees unencrypted traffic.
    let plain = [1, 2].map(|number| start(&fabric, number, false));
    introduce(&plain, 1, [None; 2]);
    let keyrings = new_keyrings(&plain, [None; 2]).await;
    reaches(&plain[1], Reach { direct: 1, ..Reach::default() }).await;
    assert_eq!(calls(&p1, (P2, 8080)), ["p2 called by 10.244.1.5"]);
    assert_eq!(wire.heard("called by", Slot::First), (true, false));

    // One node that requires encryption is enough, and a node without a key is reported.
    let [first, second] = plain;
    drop(first);
    let proxies = [start(&fabric, 1, true), second];
    introduce(&proxies, 2, keyrings);
    let keyrings = new_keyrings(&proxies, [None; 2]).await;
    introduce(&proxies, 3, keyrings);
    let keyless = vec![[192, 168, 7, 3].into()];
    reaches(&proxies[0], Reach { encrypted: 1, keyless, ..Reach::default() }).await;
    reaches(&proxies[1], Reach { encrypted: 1, ..Reach::default() }).await;
    wire.packets();
    assert_eq!(calls(&p1, (P2, 8080)), ["p2 called by 10.244.1.5"]);
    for ip in [P2.into(), format!("{IPV6}{P2}").parse().unwrap()] {
        assert_eq!(send_much(&p1, &p2, ip), 100 << 10, "{ip}");
    }
    assert_eq!(wire.heard("called by", Slot::First), (false, true));
    let keyless = (Ipv4Addr::new(10, 244, 3, 5), 8080);
    assert_eq!(calls(&p1, keyless), ["No route to host (os error 113)"]);

    // Unencrypted packets with a pod's address are dropped, because any host on the network could
    // send them.
    let mut connection = connect(&fabric);
    serve(&p1, "p1", 8080);
    assert_eq!(calls(&p2, (P1, 8080)), ["p1 called by 10.244.2.5"]);
    fabric.run("n2", "ip route add 10.244.1.5 via 192.168.7.1");
    let call = || TcpStream::connect_timeout(&(P1, 8080).into(), SHORT).map(drop);
    assert_eq!(inside(&p2, call).unwrap_err().kind(), std::io::ErrorKind::TimedOut);
    fabric.run("n2", "ip route del 10.244.1.5");

    // Key rotation does not break connections.
    pass(&mut connection, "with the old key");
    CLOCK.store(12 * HOUR, Ordering::Relaxed);
    let new = new_keyrings(&proxies, keyrings).await;
    let is_kept = |slot| new[0].unwrap().key(slot) == keyrings[0].unwrap().key(slot);
    assert_eq!(Slot::ALL.map(is_kept), [true, false]);
    introduce(&proxies, 4, new);
    pass(&mut connection, "between the keys");
    CLOCK.store(24 * HOUR, Ordering::Relaxed);
    let mut is_new = false;
    // On a busy host, probes are delayed, and packets use the old key for a while.
    for _ in 0..10 {
        sends_by(&fabric, "n1", &proxies[0], P2, "podwg1").await;
        sends_by(&fabric, "n2", &proxies[1], P1, "podwg1").await;
        wire.packets();
        pass(&mut connection, "with the new key");
        let (is_plain, by_new) = wire.heard("with the new key", Slot::Second);
        assert!(!is_plain);
        is_new = by_new;
        if is_new {
            break;
        }
    }
    assert!(is_new, "the packets still take the old key");
}
