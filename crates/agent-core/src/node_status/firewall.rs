//! Finds an nftables chain of the host that drops the packets of pods. Accepting them in another
//! table does not help: a packet must pass every base chain.

use serde_json::Value;

/// A base chain of nftables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The family, the table and the name.
    pub path: [String; 3],
}

fn items<'a>(listing: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    listing["nftables"].as_array().into_iter().flatten().filter_map(move |item| item.get(kind))
}

/// The chains in `nft -j list chains` that drop forwarded IPv4 packets by default, except that of
/// iptables, in which the agent has its own rules.
pub fn dropping_chains(listing: &Value) -> Vec<Chain> {
    let dropping =
        items(listing, "chain").filter(|one| one["hook"] == "forward" && one["policy"] == "drop");
    let paths = dropping.map(|one| {
        ["family", "table", "name"].map(|field| one[field].as_str().unwrap_or_default().to_owned())
    });
    let foreign = paths
        .filter(|path| matches!(&*path[0], "ip" | "inet") && *path != ["ip", "filter", "FORWARD"]);
    foreign.map(|path| Chain { path }).collect()
}

impl Chain {
    /// The cause and the fix, if no rule in `nft -j list chain` can accept a new connection of a
    /// pod.
    pub fn problem(&self, listing: &Value, bridge: &str) -> Option<String> {
        let path = self.path.join(" ");
        let mut rules = items(listing, "rule").filter_map(|rule| rule["expr"].as_array());
        (!rules.any(|rule| may_accept(rule, bridge))).then(|| {
            format!(
                "the nftables chain `{path}` drops the packets of pods: add the rules `iifname {bridge} accept`, \
                 `oifname {bridge} accept` and `ct status dnat accept` to it"
            )
        })
    }
}

fn may_accept(rule: &[Value], bridge: &str) -> bool {
    let excludes_pods = |condition: &Value| {
        let (left, right) = (&condition["left"], &condition["right"]);
        let is_interface =
            matches!(left["meta"]["key"].as_str(), Some("iif" | "iifname" | "oif" | "oifname"));
        condition["op"] != "!="
            && (left["ct"]["key"] == "state" && !right.to_string().contains("new")
                || is_interface
                    && right
                        .as_str()
                        .is_some_and(|name| name != bridge && !name.contains(['*', '@'])))
    };
    let has_verdict = |one: &Value| {
        ["accept", "jump", "goto", "vmap", "queue", "xt"].iter().any(|name| one.get(name).is_some())
    };
    rule.iter().any(has_verdict)
        && !rule.iter().filter_map(|one| one.get("match")).any(excludes_pods)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn chain_is_reported_only_if_no_rule_can_accept_a_pod() {
        let chain = |family, name| json!({ "chain": { "family": family, "table": "filter", "name": name, "hook": "forward", "policy": "drop" } });
        let chains = dropping_chains(
            &json!({ "nftables": [chain("ip", "FORWARD"), chain("inet", "forward")] }),
        );
        let [chain] = chains.as_slice() else { panic!("{chains:?}") };
        let blocks = |left: Value, right: Value| {
            let rule = json!([{ "match": { "op": "==", "left": left, "right": right } }, { "accept": null }]);
            chain
                .problem(&json!({ "nftables": [{ "rule": { "expr": rule } }] }), "mainstay0")
                .is_some()
        };
        let interface = |name| blocks(json!({ "meta": { "key": "iifname" } }), json!(name));
        assert!(blocks(json!({ "ct": { "key": "state" } }), json!(["established", "related"])));
        assert_eq!(["docker0", "mainstay0", "main*"].map(interface), [true, false, false]);
        assert!(!blocks(json!({ "payload": { "field": "saddr" } }), json!("@trusted")));
    }
}
