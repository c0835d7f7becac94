//! The iptables chains that belong to the agent, and the jumps to them from built-in chains.

use super::{isolation, ruleset::Table};

/// A jump from a built-in chain. Other programs use these chains too, so jumps are placed one by
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Jump {
    /// The table.
    pub table: Table,
    /// The built-in chain with the jump.
    pub from: &'static str,
    /// The rule without its `-A CHAIN `.
    pub rule: &'static str,
    /// The target of the jump: a chain of the agent.
    pub to: &'static str,
}

const fn jump(table: Table, from: &'static str, rule: &'static str, to: &'static str) -> Jump {
    Jump { table, from, rule, to }
}

/// The jumps, in the order in which they are placed. They must be at the head of their chains,
/// before Docker's isolation rules.
pub const JUMPS: [Jump; 14] = {
    use Table::{Filter, Nat, Raw};
    const NEW_EXTERNAL: &str = "-m conntrack --ctstate NEW -j KUBE-EXTERNAL-SERVICES";
    const NEW_SERVICE: &str = "-m conntrack --ctstate NEW -j KUBE-SERVICES";
    const FIREWALL: &str = "-j KUBE-FIREWALL";
    [
        jump(Raw, "PREROUTING", "-j KUBE-PODS", "KUBE-PODS"),
        jump(Raw, "OUTPUT", "-j KUBE-TUNNEL", "KUBE-TUNNEL"),
        jump(Filter, "INPUT", NEW_EXTERNAL, "KUBE-EXTERNAL-SERVICES"),
        jump(Filter, "INPUT", FIREWALL, "KUBE-FIREWALL"),
        jump(Filter, "INPUT", "-j KUBE-INPUT", "KUBE-INPUT"),
        jump(Filter, "FORWARD", NEW_EXTERNAL, "KUBE-EXTERNAL-SERVICES"),
        jump(Filter, "FORWARD", NEW_SERVICE, "KUBE-SERVICES"),
        jump(Filter, "FORWARD", "-j KUBE-FORWARD", "KUBE-FORWARD"),
        jump(Filter, "OUTPUT", NEW_EXTERNAL, "KUBE-EXTERNAL-SERVICES"),
        jump(Filter, "OUTPUT", NEW_SERVICE, "KUBE-SERVICES"),
        jump(Filter, "OUTPUT", FIREWALL, "KUBE-FIREWALL"),
        // The kernel translates a whole connection the same way as its first packet, so a
        // connection that reaches a pod before it can be masqueraded never gets a reply.
        jump(Nat, "POSTROUTING", "-j KUBE-POSTROUTING", "KUBE-POSTROUTING"),
        jump(Nat, "PREROUTING", "-j KUBE-SERVICES", "KUBE-SERVICES"),
        jump(Nat, "OUTPUT", "-j KUBE-SERVICES", "KUBE-SERVICES"),
    ]
};

/// The chains that always exist. A check reads these first.
pub const FIXED_CHAINS: [(Table, &str); 12] = [
    (Table::Raw, "KUBE-PODS"),
    (Table::Raw, "KUBE-TUNNEL"),
    (Table::Filter, "KUBE-EXTERNAL-SERVICES"),
    (Table::Filter, "KUBE-FIREWALL"),
    (Table::Filter, "KUBE-FORWARD"),
    (Table::Filter, "KUBE-INPUT"),
    (Table::Filter, "KUBE-SERVICES"),
    (Table::Nat, "KUBE-HAIRPIN"),
    (Table::Nat, "KUBE-MARK-MASQ"),
    (Table::Nat, "KUBE-NODEPORTS"),
    (Table::Nat, "KUBE-POSTROUTING"),
    (Table::Nat, "KUBE-SERVICES"),
];

/// The chain that sends traffic for the node's own addresses to its pods.
pub(super) const HOST_PORTS: &str = "KUBE-HOSTPORTS";

/// Whether a chain in the kernel belongs to the agent; an earlier run may have left it.
pub fn is_ours(table: Table, chain: &str) -> bool {
    let per_service = |prefix| chain.starts_with(prefix) && chain.len() == "KUBE-SVC-".len() + 16;
    FIXED_CHAINS.contains(&(table, chain))
        || (table, chain) == (Table::Nat, HOST_PORTS)
        || table == Table::Filter && isolation::is_ours(chain)
        || table == Table::Nat && ["KUBE-SVC-", "KUBE-SVL-", "KUBE-EXT-"].iter().any(per_service)
}
