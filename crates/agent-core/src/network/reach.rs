//! Connectivity from this node's pods to the other nodes, as counts and as a message.
//!
//! `agent::network::proxy` measures it; the agent reports it as a condition of its Node and in
//! metrics.

use std::net::IpAddr;

use super::{encryption::Slot, paths::TUNNEL_PORT, routes::REACHES_DIRECTLY};

/// How packets of this node's pods reach the other nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// The number of nodes that are reached directly.
    pub direct: usize,
    /// The number of nodes that are reached through the tunnel.
    pub tunnel: usize,
    /// The number of nodes that are reached by encrypted packets.
    pub encrypted: usize,
    /// The addresses of the nodes that are ready but unreachable on both paths.
    pub silent: Vec<IpAddr>,
    /// The addresses of the nodes that have no key, although this node requires encryption.
    pub keyless: Vec<IpAddr>,
    /// The reason why this node cannot encrypt packets, when it must.
    pub failure: Option<String>,
    /// The limit of tracked connections, when the node has reached it.
    pub connections_max: Option<u64>,
}

impl Reach {
    /// The number of nodes that are not reached.
    pub fn unreached(&self) -> usize {
        self.silent.len() + self.keyless.len()
    }

    /// Whether all nodes are reachable, with a reason and a message about the paths.
    pub fn words(&self) -> (bool, &'static str, String) {
        if let Some(limit) = self.connections_max {
            let text = format!(
                "new connections are dropped because the conntrack table is full ({limit} entries); raise the \
                 limit with `sysctl net.netfilter.nf_conntrack_max={}`",
                limit * 2
            );
            return (false, "ConnectionTableFull", text);
        }
        if let Some(why) = &self.failure {
            let text = format!("pods cannot reach nodes that require encryption: {why}");
            return (false, "EncryptionFailed", text);
        }
        if !self.keyless.is_empty() {
            let text = format!(
                "pods cannot reach the nodes at {}: this node requires encryption, but they have no key; upgrade \
                 mainstay on those nodes",
                list(&self.keyless)
            );
            return (false, "NodesWithoutKey", text);
        }
        if !self.silent.is_empty() {
            let [first, second] = Slot::ALL.map(Slot::port);
            let ports = match self.encrypted {
                0 => format!("UDP port {TUNNEL_PORT}"),
                _ => format!("UDP ports {TUNNEL_PORT}, {first} and {second}"),
            };
            let text = format!(
                "pods cannot reach the nodes at {}; if their agents run, open {ports} between the nodes",
                list(&self.silent)
            );
            return (false, kinds::node_fault::NODES_SILENT, text);
        }
        let paths = [
            (self.encrypted, "Encrypted", "encrypted"),
            (self.tunnel, "Tunnel", "through the tunnel"),
            (self.direct, REACHES_DIRECTLY, "directly"),
        ];
        let used: Vec<_> = paths.into_iter().filter(|(nodes, ..)| *nodes > 0).collect();
        match &*used {
            [] => (true, REACHES_DIRECTLY, "there are no other nodes".to_owned()),
            [(_, reason, how)] => (true, reason, format!("pods reach all other nodes {how}")),
            [(nodes, reason, how), others @ ..] => {
                let others = others.iter().map(|(nodes, _, how)| format!(", {nodes} {how}"));
                let others: String = others.collect();
                let noun = if *nodes == 1 { "node" } else { "nodes" };
                (true, reason, format!("pods reach {nodes} {noun} {how}{others}"))
            }
        }
    }
}

fn list(nodes: &[IpAddr]) -> String {
    nodes.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reachability_message_names_paths_and_unreachable_nodes() {
        let node = vec![IpAddr::from([10, 0, 0, 2])];
        let of = |reach: Reach| {
            let (is_ready, reason, text) = reach.words();
            format!("{is_ready} {reason}: {text}")
        };
        let all = [
            Reach::default(),
            Reach { direct: 2, ..Reach::default() },
            Reach { direct: 2, tunnel: 1, ..Reach::default() },
            Reach { encrypted: 3, ..Reach::default() },
            Reach { encrypted: 1, direct: 2, ..Reach::default() },
            Reach { direct: 2, silent: node.clone(), ..Reach::default() },
            Reach { encrypted: 2, silent: node.clone(), ..Reach::default() },
            Reach { encrypted: 2, keyless: node, ..Reach::default() },
            Reach { failure: Some("no WireGuard".to_owned()), ..Reach::default() },
        ];
        let lines: Vec<String> = all.into_iter().map(of).collect();
        expect_test::expect![[r#"
            true Direct: there are no other nodes
            true Direct: pods reach all other nodes directly
            true Tunnel: pods reach 1 node through the tunnel, 2 directly
            true Encrypted: pods reach all other nodes encrypted
            true Encrypted: pods reach 1 node encrypted, 2 directly
            false NodesSilent: pods cannot reach the nodes at 10.0.0.2; if their agents run, open UDP port 9347 between the nodes
            false NodesSilent: pods cannot reach the nodes at 10.0.0.2; if their agents run, open UDP ports 9347, 9349 and 9350 between the nodes
            false NodesWithoutKey: pods cannot reach the nodes at 10.0.0.2: this node requires encryption, but they have no key; upgrade mainstay on those nodes
            false EncryptionFailed: pods cannot reach nodes that require encryption: no WireGuard"#]].assert_eq(&lines.join("\n"));
    }
}
