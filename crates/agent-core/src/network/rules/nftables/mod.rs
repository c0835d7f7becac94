//! Services as nftables maps.
//!
//! In: the ports of all Services and the host ports of this node's pods. Out: the [`Contents`] of
//! the agent's own table. [`diff`] writes the text that changes one value into another,
//! [`element_changes`] does the same without text where only elements differ, and [`Listing`] is
//! the kernel's current state. Called by `rules::build` in `nftables` mode.
//!
//! The number of rules does not depend on the number of Services, so a new connection costs the
//! same for the first and for the last one, and a change sends only its elements. A *front* is an
//! address, a protocol and a port. Node ports are open on many addresses, so their front has the
//! address 0.0.0.0 (`::` in the table for IPv6), and the rules look it up with the address masked.
//!
//! | map or set | contents |
//! |---|---|
//! | `services` | front → the chain that chooses one of its endpoints |
//! | `endpoints` | address and port of a front, number from 0 → address and port of an endpoint |
//! | `outsiders` | the same as `services` for external clients, under the policy `Local` |
//! | `local-endpoints` | their endpoints |
//! | `udp-endpoints`, … | the same two for UDP and SCTP |
//! | `host-ports` | front → the pod with that host port |
//! | `refusals` | front → reject or drop, for untranslated packets |
//! | `guarded` | fronts with source ranges |
//! | `allowed`, `udp-allowed`, … | each allowed range, with the address and port of its front |
//! | `hairpin` | this node's endpoints, twice: a pod that reaches itself |
//! | `clients-…` | the clients pinned to an endpoint (`sessionAffinity: ClientIP`) |
//!
//! | chain | purpose |
//! |---|---|
//! | `services`, `node`, `node-ports` | look up fronts |
//! | `keep-pods-N` | masquerades clients that are not pods, then chooses one of N endpoints |
//! | `keep-none-N` | masquerades all clients, then the same |
//! | `keep-all-N` | preserves the address of all clients, and chooses one of N local endpoints |
//! | `node-keep-…`, `udp-keep-…` | the same three for node ports, and for UDP |
//! | `sticky-…` | the only per-Service chains: those with session affinity or a canary |
//!
//! The corresponding iptables chains remain, without Services. Both kinds of rules see each packet;
//! the hook priorities determine which see it first.

mod contents;
mod elements;
mod fixed_chains;
mod listing;

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::LazyLock,
};

pub use contents::{Contents, TABLE_NAME, diff, table};
pub use elements::{Data, ElementChanges, element_changes};
pub use listing::Listing;
use model::Cidr;
use smol_str::{SmolStr, format_smolstr};

use self::contents::CLIENTS;
use super::{
    endpoints::Scope,
    facts::Facts,
    family::Family,
    frontend::Front,
    host_port::HostPort,
    names::hashed,
    service::{Entrance, Port, Refusal},
};

/// The maps and sets that always exist, by kind and name, with their types.
fn collections(family: Family) -> [(&'static str, &'static str, String); 15] {
    let (ip, address) = (family.in_nftables(), address_type(family));
    let front = format!("type {address} . inet_proto . inet_service");
    let verdicts = || format!("{front} : verdict");
    // nft adds a protocol match to each rule that reads the map, so keys need no protocol. With `th
    // dport` as data, nft 1.0.6 rejects all later changes.
    let endpoints = |protocol: &str| {
        let target = format!("{ip} daddr . {protocol} dport");
        format!("typeof {target} . numgen random mod 2 : {target}")
    };
    let ranges = || format!("type {address} . {address} . inet_service; flags interval");
    [
        ("map", "services", verdicts()),
        ("map", "outsiders", verdicts()),
        ("map", "refusals", verdicts()),
        ("map", "host-ports", format!("{front} : {address} . inet_service")),
        ("map", "endpoints", endpoints("tcp")),
        ("map", "local-endpoints", endpoints("tcp")),
        ("map", "udp-endpoints", endpoints("udp")),
        ("map", "local-udp-endpoints", endpoints("udp")),
        ("map", "sctp-endpoints", endpoints("sctp")),
        ("map", "local-sctp-endpoints", endpoints("sctp")),
        ("set", "hairpin", format!("type {address} . {address}")),
        ("set", "guarded", front.clone()),
        ("set", allowed("tcp"), ranges()),
        ("set", allowed("udp"), ranges()),
        ("set", allowed("sctp"), ranges()),
    ]
}

/// The set of allowed clients for a protocol. With the protocol in the key of an interval set, nft
/// 1.0.6 byte-swaps that single byte, which newer kernels reject.
fn allowed(protocol: &str) -> &'static str {
    match protocol {
        "udp" => "udp-allowed",
        "sctp" => "sctp-allowed",
        _ => "allowed",
    }
}

/// The nft type name of an address.
fn address_type(family: Family) -> &'static str {
    match family {
        Family::Ipv4 => "ipv4_addr",
        Family::Ipv6 => "ipv6_addr",
    }
}

/// How rules look up the front of a packet to a Service's address.
fn to_address(family: Family) -> String {
    format!("{} daddr . meta l4proto . th dport", family.in_nftables())
}

/// How rules look up the front of a packet to a node port.
fn to_node(family: Family) -> String {
    let (ip, any) = (family.in_nftables(), family.unspecified());
    format!("{ip} daddr & {any} . meta l4proto . th dport")
}

/// Marks a packet for masquerading, as in the iptables rules.
const MARK: &str = "meta mark set meta mark | 0x4000";

/// The callers whose address the endpoints see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Keep {
    All,
    Pods,
    None,
}

/// The task of a chain that chooses an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Choice {
    keep: Keep,
    /// Whether the packets come to a node port.
    at_node: bool,
    protocol: &'static str,
    endpoints: usize,
}

/// The maps and sets that always exist, without elements. Clones share them, and each Service has a
/// clone.
static EMPTY_IPV4: LazyLock<Contents> = LazyLock::new(|| empty(Family::Ipv4));
static EMPTY_IPV6: LazyLock<Contents> = LazyLock::new(|| empty(Family::Ipv6));

fn empty(family: Family) -> Contents {
    let mut table = Contents::new(family);
    for (kind, name, types) in collections(family) {
        table.declare(kind, name, types);
    }
    table
}

/// The table contents for these Service ports.
pub(super) fn render(facts: &Facts<IpAddr>, ports: &[Port<'_>]) -> Contents {
    let mut table = match facts.family() {
        Family::Ipv4 => EMPTY_IPV4.clone(),
        Family::Ipv6 => EMPTY_IPV6.clone(),
    };
    // Two Services may request the same external address and port: the first one wins.
    let mut taken = BTreeSet::new();
    for port in ports {
        for entrance in port.entrances() {
            if taken.insert((entrance.front, port.protocol)) {
                put_entrance(&mut table, facts, port, &entrance);
            }
        }
        port.endpoints.local.iter().for_each(|at| put_hairpin(&mut table, facts, at.ip()));
    }
    table
}

/// Adds the parts that do not depend on Services: the chains that look up fronts, and the host
/// ports.
pub(super) fn complete(table: &mut Contents, facts: &Facts<IpAddr>) {
    fixed_chains::put(table, facts);
    for HostPort { port, protocol, address, to, .. } in facts.host_ports() {
        let front = front(&Front { address: *address, port: *port }, protocol, facts.family());
        table.put("host-ports", front, target(*to));
        put_hairpin(table, facts, to.ip());
    }
}

/// Adds the elements for one address and port of a Service.
fn put_entrance(
    table: &mut Contents,
    facts: &Facts<IpAddr>,
    port: &Port<'_>,
    entrance: &Entrance<'_>,
) {
    let key = front(&entrance.front, port.protocol, port.family);
    let keep = if entrance.pods_keep_address { Keep::Pods } else { Keep::None };
    if let Some(chain) = put_choice(table, facts, port, entrance, keep, entrance.scope) {
        table.put("services", key.clone(), format!("goto {chain}"));
    }
    if entrance.has_outsiders && !port.endpoints.cluster.is_empty() {
        let chain = put_choice(table, facts, port, entrance, Keep::All, Scope::Local);
        // Without a local endpoint nothing is translated, and `refusals` drops the packet.
        let verdict = chain.map_or("accept".to_owned(), |chain| format!("goto {chain}"));
        table.put("outsiders", key.clone(), verdict);
    }
    if let Some(ranges) = entrance.from {
        table.put("guarded", key.clone(), "");
        let address = entrance.front.address.unwrap_or(port.family.unspecified());
        for range in widest(ranges) {
            let caller = format!("{} . {address} . {}", printed(range), entrance.front.port);
            table.put(allowed(port.protocol), caller, "");
        }
    }
    let verdict = match entrance.refusal {
        Some(Refusal::NoEndpoints) => "goto refuse",
        Some(Refusal::NoLocalEndpoints | Refusal::OtherCallers) => "drop",
        None => return,
    };
    table.put("refusals", key, verdict);
}

/// Records the endpoints of a front, and returns the chain that chooses one of them; `None` without
/// endpoints.
fn put_choice(
    table: &mut Contents,
    facts: &Facts<IpAddr>,
    port: &Port<'_>,
    entrance: &Entrance<'_>,
    keep: Keep,
    scope: Scope,
) -> Option<SmolStr> {
    let endpoints = port.endpoints.within(scope);
    if endpoints.is_empty() {
        return None;
    }
    let front = &entrance.front;
    let address = front.address.unwrap_or(port.family.unspecified());
    let (at_node, protocol) = (front.address.is_none(), port.protocol);
    let choice = Choice { keep, at_node, protocol, endpoints: endpoints.len() };
    for (number, at) in endpoints.iter().enumerate() {
        table.put(choice.map(), format!("{address} . {} . {number}", front.port), target(*at));
    }
    let chain = choice.chain();
    if !table.has_chain(&chain) {
        table.chain(chain.clone(), "", choice.rules(facts));
    }
    let has_own_chain = port.affinity.is_some() || port.endpoints.is_split();
    Some(if has_own_chain { put_own_chain(table, facts, port, choice, scope) } else { chain })
}

impl Choice {
    /// `keep-pods-2`, `udp-keep-pods-2`
    fn chain(self) -> SmolStr {
        let protocol = match self.protocol {
            "tcp" => "",
            "udp" => "udp-",
            _ => "sctp-",
        };
        format_smolstr!("{protocol}{}-{}", self.task(), self.endpoints)
    }

    /// The task for any number of endpoints.
    fn task(self) -> &'static str {
        match (self.at_node, self.keep) {
            (false, Keep::All) => "keep-all",
            (false, Keep::Pods) => "keep-pods",
            (false, Keep::None) => "keep-none",
            (true, Keep::All) => "node-keep-all",
            (true, Keep::Pods) => "node-keep-pods",
            (true, Keep::None) => "node-keep-none",
        }
    }

    /// The map with the endpoints.
    fn map(self) -> &'static str {
        match (self.protocol, self.keep == Keep::All) {
            ("udp", false) => "udp-endpoints",
            ("udp", true) => "local-udp-endpoints",
            ("sctp", false) => "sctp-endpoints",
            ("sctp", true) => "local-sctp-endpoints",
            (_, false) => "endpoints",
            (_, true) => "local-endpoints",
        }
    }

    /// Marks the clients whose replies must pass through this node.
    fn mark(self, facts: &Facts<IpAddr>) -> Option<String> {
        match self.keep {
            Keep::All => None,
            Keep::Pods => {
                let (ip, cluster) = (facts.family().in_nftables(), facts.cluster_cidr);
                Some(format!("{ip} saddr != {cluster} {MARK}"))
            }
            Keep::None => Some(MARK.to_owned()),
        }
    }

    fn rules(self, facts: &Facts<IpAddr>) -> Vec<String> {
        let family = facts.family();
        let (ip, any, protocol) = (family.in_nftables(), family.unspecified(), self.protocol);
        let address = if self.at_node { format!("daddr & {any}") } else { "daddr".to_owned() };
        let (count, map) = (self.endpoints, self.map());
        let choose = format!(
            "dnat {ip} to {ip} {address} . {protocol} dport . numgen random mod {count} map @{map}"
        );
        self.mark(facts).into_iter().chain([choose]).collect()
    }
}

/// The chain of a port with weights or session affinity. With the latter, a client that used an
/// endpoint within the given time gets it again, and the time starts again.
fn put_own_chain(
    table: &mut Contents,
    facts: &Facts<IpAddr>,
    port: &Port<'_>,
    choice: Choice,
    scope: Scope,
) -> SmolStr {
    let (name, protocol) = (port.full_name(), number(port.protocol));
    let (ip, address) = (port.family.in_nftables(), address_type(port.family));
    let mut rules: Vec<String> = choice.mark(facts).into_iter().collect();
    let mut choices = vec![];
    for (at, weight, rest) in port.endpoints.chances(scope) {
        let mut take = format!("meta l4proto {protocol} dnat to {at}");
        if let Some(seconds) = port.affinity {
            let clients = hashed(CLIENTS, &[&name, port.protocol, &at.to_string()]);
            // When the set is full, further clients get any endpoint each time.
            let types = format!("type {address}; size 65536; flags dynamic,timeout");
            table.declare("set", clients.clone(), types);
            take = format!("update @{clients} {{ {ip} saddr timeout {seconds}s }} {take}");
            rules.push(format!("{ip} saddr @{clients} {take}"));
        }
        choices.push(match weight {
            _ if weight == rest => take,
            1 => format!("numgen random mod {rest} 0 {take}"),
            _ => format!("numgen random mod {rest} < {weight} {take}"),
        });
    }
    rules.extend(choices);
    rules.push(format!("goto {}", choice.chain()));
    let scope = if scope == Scope::Local { "local" } else { "" };
    let chain = hashed("sticky-", &[&name, port.protocol, choice.task(), scope]);
    table.chain(chain.clone(), "", rules);
    chain
}

fn put_hairpin(table: &mut Contents, facts: &Facts<IpAddr>, ip: IpAddr) {
    if facts.pod_cidr.contains(ip) {
        table.put("hairpin", format!("{ip} . {ip}"), "");
    }
}

/// The front as a key: `10.96.0.20 . 6 . 80`.
fn front(at: &Front, protocol: &str, family: Family) -> String {
    let address = at.address.unwrap_or(family.unspecified());
    format!("{address} . {} . {}", number(protocol), at.port)
}

/// The number of a protocol. nft knows the names only where `/etc/protocols` exists.
fn number(protocol: &str) -> u8 {
    match protocol {
        "udp" => 17,
        "sctp" => 132,
        _ => 6,
    }
}

/// An endpoint as the data of an element.
fn target(at: SocketAddr) -> String {
    format!("{} . {}", at.ip(), at.port())
}

/// The ranges that no other range contains: the kernel rejects overlapping elements.
fn widest(ranges: &[Cidr<IpAddr>]) -> impl Iterator<Item = Cidr<IpAddr>> + '_ {
    let is_widest =
        move |range: &Cidr<IpAddr>| ranges.iter().all(|wide| wide == range || !wide.covers(*range));
    ranges.iter().copied().filter(is_widest)
}

/// A range as nft prints it.
fn printed(range: Cidr<IpAddr>) -> String {
    if range.is_single() { range.base().to_string() } else { range.to_string() }
}
