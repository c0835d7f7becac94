//! Finds an nftables chain of the host that drops the packets of pods. Accepting them in another
//! table does not help: a packet must pass every base chain.
//!
//! The rules are evaluated for the first packets of a few kinds of connection. A condition that
//! cannot be decided may go either way, so a chain is reported only if it drops a kind for certain.

mod matching;

use std::collections::{BTreeMap, BTreeSet};

use model::Cidr;
use serde_json::Value;

use self::matching::{Matches, Packet};
use crate::network::rules::nftables::TABLE_NAME;

/// The kernel's limit for nested jumps.
const JUMPS_MAX: usize = 16;

/// The pod network of a node.
#[derive(Clone, Copy, Debug)]
pub struct PodBridge<'a> {
    /// The name of the bridge.
    pub name: &'a str,
    /// The addresses of the node's pods.
    pub pods: Cidr,
}

fn items<'a>(listing: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    listing["nftables"].as_array().into_iter().flatten().filter_map(move |item| item.get(kind))
}

fn text<'a>(item: &'a Value, field: &str) -> &'a str {
    item[field].as_str().unwrap_or_default()
}

/// The base chains that filter the packets of pods. Those of iptables are left out, because the
/// agent keeps its own rules at their start.
fn foreign_chains(listing: &Value) -> impl Iterator<Item = &Value> {
    items(listing, "chain").filter(|chain| {
        let (family, table) = (text(chain, "family"), text(chain, "table"));
        let is_iptables = family == "ip"
            && matches!(table, "filter" | "mangle" | "nat" | "security")
            && matches!(text(chain, "name"), "INPUT" | "FORWARD");
        matches!(text(chain, "hook"), "input" | "forward")
            && matches!(family, "ip" | "inet")
            && !is_iptables
            && table != TABLE_NAME
    })
}

/// The family and name of each table in `nft -j list chains` that may drop the packets of pods.
pub fn foreign_tables(listing: &Value) -> BTreeSet<[&str; 2]> {
    foreign_chains(listing).map(|chain| [text(chain, "family"), text(chain, "table")]).collect()
}

/// The cause and the fix for each chain in `nft -j list table` that drops connections of pods.
pub fn problems(listing: &Value, bridge: PodBridge<'_>) -> Vec<String> {
    let is_dormant =
        items(listing, "table").any(|table| table["flags"].to_string().contains("dormant"));
    let blocking = foreign_chains(listing).filter(|chain| {
        let mut packets = Packet::samples(text(chain, "hook"), bridge).into_iter();
        !is_dormant && packets.any(|packet| drops(listing, chain, packet))
    });
    blocking.map(|chain| advice(chain, bridge.name)).collect()
}

fn advice(chain: &Value, bridge: &str) -> String {
    let path = ["family", "table", "name"].map(|field| text(chain, field)).join(" ");
    match text(chain, "hook") {
        "input" => format!(
            "the nftables chain `{path}` drops the DNS queries of pods: put the rule \
             `iifname {bridge} ct status dnat accept` at its start"
        ),
        _ => format!(
            "the nftables chain `{path}` drops the packets of pods: put the rules `iifname {bridge} accept`, \
             `oifname {bridge} accept` and `ct status dnat accept` at its start"
        ),
    }
}

fn drops(listing: &Value, chain: &Value, packet: Packet<'_>) -> bool {
    let mut walk = Walk { listing, packet, known: BTreeMap::new() };
    let exits = walk.chain(text(chain, "name"), 0);
    !exits.may_accept && (!exits.may_return || chain["policy"] == "drop")
}

/// The ways in which a packet may leave a chain, other than being dropped.
#[derive(Clone, Copy, Debug, Default)]
struct Exits {
    may_accept: bool,
    may_return: bool,
}

/// The path of one packet through a table.
struct Walk<'a> {
    listing: &'a Value,
    packet: Packet<'a>,
    /// The exits of the chains that were evaluated.
    known: BTreeMap<&'a str, Exits>,
}

impl<'a> Walk<'a> {
    fn chain(&mut self, name: &'a str, depth: usize) -> Exits {
        if let Some(known) = self.known.get(name) {
            return *known;
        }
        let mut exits = Exits { may_accept: depth > JUMPS_MAX, may_return: false };
        let mut rules = items(self.listing, "rule").filter(|rule| rule["chain"] == name);
        let reaches_end = !exits.may_accept && rules.all(|rule| self.rule(rule, &mut exits, depth));
        exits.may_return |= reaches_end;
        self.known.insert(name, exits);
        exits
    }

    /// Adds the exits of a rule; returns whether the packet may reach the next rule.
    fn rule(&mut self, rule: &'a Value, exits: &mut Exits, depth: usize) -> bool {
        let mut may_skip = false;
        for statement in rule["expr"].as_array().into_iter().flatten() {
            let Some((kind, argument)) = statement.as_object().and_then(|one| one.iter().next())
            else {
                continue;
            };
            let matches = match kind.as_str() {
                "match" => self.packet.matches(argument),
                "vmap" => return self.verdict_map(argument, exits, depth) || may_skip,
                "accept" | "drop" | "reject" | "return" | "jump" | "goto" | "queue" | "xt" => {
                    return self.verdict(statement, exits, depth) || may_skip;
                }
                "counter" | "log" | "mangle" => Matches::Always,
                // Limits, quotas and the like.
                _ => Matches::Sometimes,
            };
            if matches == Matches::Never {
                return true;
            }
            may_skip |= matches == Matches::Sometimes;
        }
        true
    }

    fn verdict_map(&mut self, map: &'a Value, exits: &mut Exits, depth: usize) -> bool {
        // The entries of a named map are not listed.
        let Some(entries) = map["data"]["set"].as_array() else {
            exits.may_accept = true;
            return true;
        };
        let mut goes_on = false;
        for entry in entries {
            match self.packet.has(&map["key"], &entry[0]) {
                Matches::Never => {}
                Matches::Sometimes => goes_on |= self.verdict(&entry[1], exits, depth),
                Matches::Always => return self.verdict(&entry[1], exits, depth) || goes_on,
            }
        }
        true
    }

    /// Adds the exits of a verdict; returns whether the packet may reach the next rule.
    fn verdict(&mut self, verdict: &'a Value, exits: &mut Exits, depth: usize) -> bool {
        let Some((kind, argument)) = verdict.as_object().and_then(|one| one.iter().next()) else {
            return true;
        };
        match kind.as_str() {
            "continue" => return true,
            "drop" | "reject" => {}
            "return" => exits.may_return = true,
            "jump" | "goto" => {
                let inner = self.chain(text(argument, "target"), depth + 1);
                exits.may_accept |= inner.may_accept;
                exits.may_return |= inner.may_return && kind == "goto";
                return inner.may_return && kind == "jump";
            }
            // A queue or an extension of iptables may accept, too.
            _ => exits.may_accept = true,
        }
        false
    }
}
