//! The agent's verdict on a host firewall, compared with what the kernel does.

use agent_core::node_status::firewall::PodBridge;

use super::lab::{Lab, P2, may_run, network};
use crate::host_checks::firewall_problem;

/// The rules of a `forward` chain with `policy drop`, and whether pods can connect through it.
const FORWARD: [(&str, bool); 12] = [
    ("", false),
    ("ct state established,related accept; iifname docker0 accept; ip6 saddr ::/0 accept", false),
    (
        "ct state vmap { established : accept, invalid : drop }; icmp type echo-request accept",
        false,
    ),
    ("ip saddr 172.16.0.0/12 ip daddr 172.16.0.0/12 accept; udp dport 53 accept", false),
    ("jump nothing; goto nothing; accept", false),
    ("limit rate 5/second log; jump refuse; accept", false),
    ("iifname podbr0 drop; accept", false),
    ("iifname podbr0 accept; oifname podbr0 accept; jump refuse", true),
    ("iifname \"pod*\" goto allow; oifname { podbr0, other } jump allow", true),
    ("ip saddr 10.244.0.0/16 accept; ip daddr 10.244.0.0/16 accept", true),
    ("ip saddr @trusted accept", true),
    (
        "ip saddr 10.244.1.99 drop; udp dport != 53 drop; ct state vmap { new : accept, established : accept }",
        true,
    ),
];

async fn problem(lab: &Lab, hook: &str, rules: &str) -> Option<String> {
    let rules: String = rules.split_terminator(';').map(|rule| format!("{rule}\n")).collect();
    let file = lab.folder.path().join("firewall.nft");
    let text = format!(
        "flush ruleset
         table inet host {{
           set trusted {{ type ipv4_addr; flags interval; elements = {{ 10.0.0.0/8 }}; }}
           chain nothing {{ return; }}
           chain refuse {{ drop; }}
           chain allow {{ accept; }}
           chain {hook} {{
             type filter hook {hook} priority 0; policy drop;
             {rules}
           }}
         }}"
    );
    std::fs::write(&file, text).unwrap();
    lab.tool("node", &format!("nft -f {}", file.display()));
    firewall_problem(&lab.netns("node"), PodBridge { name: "podbr0", pods: network().pods }).await
}

#[tokio::test]
async fn forward_chain_is_reported_exactly_if_it_drops_connections_of_pods() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.ip("node", "link set podbr0 type bridge nf_call_iptables 1");
    lab.serve("p2", 8080);
    for (rules, is_open) in FORWARD {
        let problem = problem(&lab, "forward", rules).await;
        assert_eq!(problem.is_none(), is_open, "{rules}: {problem:?}");
        match is_open {
            true => assert_eq!(lab.calls("p1", (P2, 8080)), ["p2 called by 10.244.1.5"], "{rules}"),
            false => assert!(lab.is_silent("p1", (P2, 8080)), "{rules}"),
        }
    }
}

#[tokio::test]
async fn input_chain_is_reported_until_it_has_the_suggested_rule() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    let usual = "ct state established accept; iif lo accept; tcp dport { 22, 80-90 } accept; \
                 udp dport 53 accept; pkttype host limit rate 5/second reject; reject";
    let advice = problem(&lab, "input", usual).await.unwrap();
    assert!(advice.contains("`inet host input` drops the DNS queries"), "{advice}");
    let rule = advice.split('`').nth(3).unwrap();
    assert_eq!(problem(&lab, "input", &format!("{rule}; {usual}")).await, None);
    assert_eq!(problem(&lab, "input", "udp dport 9000-9999 accept").await, None);
}
