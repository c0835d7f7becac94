//! The connections that NetworkPolicies allow, as chains.
//!
//! In: the pods of this node with their addresses, and the policies of their namespaces, whose
//! peers are address ranges (`admission::network`). Out: chains behind `KUBE-POLICY`, which see
//! each new connection from or to a pod of this node, after Service addresses are translated.
//!
//! | chain | contents |
//! |---|---|
//! | `KUBE-POLICY` | pods' packets → the next two; absent on a node without policies |
//! | `KUBE-FROM-PODS`, `KUBE-TO-PODS` | each pod → its chain; unknown addresses are rejected |
//! | `KUBE-POD-…` | the policies that isolate a pod in one direction; last, the reject rules |
//! | `KUBE-NWP-…` | sets a mark on the connections that one policy allows |
//! | `KUBE-NWX-…` | the same for a range with exceptions |
//!
//! The node itself can always reach its pods, as probes require, and so can the Ingress proxies of
//! all nodes.

use std::{collections::BTreeSet, net::IpAddr};

use k8s_openapi::{
    api::{
        core::v1::{Pod, PodStatus},
        networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort},
    },
    apimachinery::pkg::util::intstr::IntOrString,
};
use kinds::networking::isolation::{Direction, addresses, isolates, named_port};
use model::{Address, Cidr};
use smol_str::SmolStr;

use super::{
    facts::Facts,
    family::Family,
    frontend::protocol,
    name_servers,
    names::{hashed, in_comment},
    ruleset::{Ruleset, Table},
};

/// The mark of a connection that a policy allows.
const ALLOWED: &str = "0x10000/0x10000";

/// Clears the mark.
const CLEAR: &str = "0x0/0x10000";

/// The prefix of a reject rule's comment; the names of the policies follow.
pub(super) const REJECT_COMMENT_PREFIX: &str = "refused by";

/// The name prefixes of the chains that only some nodes have.
const PREFIXES: [&str; 3] = ["KUBE-POD-", "KUBE-NWP-", "KUBE-NWX-"];

/// The chains that a node with policies has.
const CHAINS: [&str; 3] = ["KUBE-POLICY", "KUBE-FROM-PODS", "KUBE-TO-PODS"];

/// Maximum number of policy names in a reject rule's comment.
const NAMES_MAX: usize = 3;

/// Whether a chain of the filter table belongs to policies.
pub(super) fn is_ours(chain: &str) -> bool {
    CHAINS.contains(&chain) || PREFIXES.iter().any(|prefix| chain.starts_with(prefix))
}

/// A pod of this node, and the policies that isolate it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LocalPod {
    /// At least one.
    addresses: BTreeSet<IpAddr>,
    /// `shop/web-1`
    name: String,
    ingress: Vec<Allowance>,
    egress: Vec<Allowance>,
}

/// The connections that one policy allows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Allowance {
    /// `shop/allow-db`
    policy: String,
    rules: Vec<Rule>,
}

/// Any of the ranges, at any of the ports; an absent list allows everything.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rule {
    ranges: Option<Vec<Range>>,
    /// Matches in iptables syntax.
    ports: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Range {
    range: Cidr<IpAddr>,
    except: Vec<Cidr<IpAddr>>,
}

impl LocalPod {
    /// A pod with the policies that isolate it; `None` for a pod without an address of its own.
    pub fn of<'a>(
        pod: &Pod,
        status: &PodStatus,
        policies: impl Iterator<Item = &'a NetworkPolicy> + Clone,
    ) -> Option<Self> {
        let pod = Pod { status: Some(status.clone()), ..pod.clone() };
        let allowances = |direction| {
            let isolating = policies.clone().filter(|policy| isolates(policy, &pod, direction));
            let mut all: Vec<_> = isolating.map(|p| Allowance::of(p, &pod, direction)).collect();
            all.sort();
            all
        };
        Some(Self {
            addresses: Some(addresses(&pod)).filter(|all| !all.is_empty())?,
            name: name_of(&pod.metadata),
            ingress: allowances(Direction::Ingress),
            egress: allowances(Direction::Egress),
        })
    }
}

fn name_of(meta: &k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta) -> String {
    let [namespace, name] = [&meta.namespace, &meta.name].map(|n| n.as_deref().unwrap_or_default());
    format!("{namespace}/{name}")
}

impl Allowance {
    fn of(policy: &NetworkPolicy, pod: &Pod, direction: Direction) -> Self {
        let spec = policy.spec.clone().unwrap_or_default();
        // The ports of an egress rule are numbers already: they are those of the other pods.
        let rule = |(peers, ports): (Option<Vec<NetworkPolicyPeer>>, Option<Vec<_>>)| Rule {
            ranges: peers
                .filter(|all| !all.is_empty())
                .map(|all| all.iter().filter_map(Range::of).collect()),
            ports: ports
                .filter(|all| !all.is_empty())
                .map(|all| all.iter().filter_map(|port| port_match(port, pod)).collect()),
        };
        let rules = match direction {
            Direction::Ingress => {
                let rules = spec.ingress.into_iter().flatten();
                rules.map(|r| (r.from, r.ports)).map(rule).collect()
            }
            Direction::Egress => {
                spec.egress.into_iter().flatten().map(|r| (r.to, r.ports)).map(rule).collect()
            }
        };
        Self { policy: name_of(&policy.metadata), rules }
    }

    /// Writes the chain for a family, and returns its name. Equal allowances share a chain. `other`
    /// is the option that names the other end of a connection: `-s` or `-d`.
    fn put(&self, other: &str, rules: &mut Ruleset, family: Family) -> SmolStr {
        let mut lines = vec![];
        for rule in &self.rules {
            let any = vec![String::new()];
            let ports = rule.ports.as_ref().unwrap_or(&any);
            let marks = |from: &str| -> Vec<String> {
                let line = |port: &String| format!("{from}{port}-j MARK --set-xmark {ALLOWED}");
                ports.iter().map(line).collect()
            };
            let Some(ranges) = &rule.ranges else {
                lines.extend(marks(""));
                continue;
            };
            let ranges = ranges.iter().filter(|all| Family::of(all.range.base()) == family);
            for Range { range, except } in ranges {
                if except.is_empty() {
                    lines.extend(marks(&format!("{other} {range} ")));
                    continue;
                }
                let mut inner: Vec<String> =
                    except.iter().map(|except| format!("{other} {except} -j RETURN")).collect();
                inner.extend(marks(""));
                let chain = hashed("KUBE-NWX-", &[&inner.join("\n")]);
                lines.push(format!("{other} {range} -j {chain}"));
                rules.put(Table::Filter, chain, inner);
            }
        }
        let chain = hashed("KUBE-NWP-", &[&self.policy, &lines.join("\n")]);
        rules.put(Table::Filter, chain.clone(), lines);
        chain
    }
}

impl Range {
    fn of(peer: &NetworkPolicyPeer) -> Option<Self> {
        let block = peer.ip_block.as_ref()?;
        let except = block.except.iter().flatten().filter_map(|range| range.parse().ok());
        Some(Self { range: block.cidr.parse().ok()?, except: except.collect() })
    }
}

/// `-p tcp -m tcp --dport 80 `; `None` for a port that the pod does not have.
fn port_match(port: &NetworkPolicyPort, pod: &Pod) -> Option<String> {
    let word = port.protocol.as_deref().unwrap_or("TCP");
    let protocol = protocol(Some(word))?;
    let first = match &port.port {
        None => return Some(format!("-p {protocol} ")),
        Some(IntOrString::Int(number)) => *number,
        Some(IntOrString::String(name)) => named_port(pod, name, word)?,
    };
    let range = match port.end_port {
        Some(last) if last != first => format!("{first}:{last}"),
        _ => first.to_string(),
    };
    Some(format!("-p {protocol} -m {protocol} --dport {range} "))
}

/// Writes all chains; none on a node without policies.
pub(super) fn put(rules: &mut Ruleset, facts: &Facts<IpAddr>) {
    let Some(pods) = &facts.isolation else { return };
    let range = facts.pod_cidr;
    let of_pods = [
        format!("-s {} -j RETURN", gateways(facts)),
        format!("-s {range} -j KUBE-FROM-PODS"),
        format!("-d {range} -j KUBE-TO-PODS"),
    ];
    rules.put(
        Table::Filter,
        "KUBE-POLICY",
        [name_servers::exemptions(facts), of_pods.into()].concat(),
    );
    for (chain, own, other, allowances) in [
        ("KUBE-FROM-PODS", "-s", "-d", (|pod| &pod.egress) as fn(&LocalPod) -> &Vec<Allowance>),
        ("KUBE-TO-PODS", "-d", "-s", |pod| &pod.ingress),
    ] {
        let mut lines = vec![];
        for pod in pods {
            let allowances = allowances(pod);
            for ip in pod.addresses.iter().filter(|ip| Family::of(**ip) == facts.family()) {
                let pod = Cidr::single(*ip);
                if !allowances.is_empty() {
                    let chain = put_pod(rules, range, pod, other, allowances);
                    lines.push(format!("{own} {pod} -j {chain}"));
                }
                lines.push(format!("{own} {pod} -j RETURN"));
            }
        }
        lines.extend(refuse(range, "-m comment --comment \"no pod is known here yet\""));
        rules.put(Table::Filter, chain, lines);
    }
}

/// Rejects matching packets, so that clients do not have to wait. A TCP client gets a reset,
/// because the kernel rate-limits the other replies.
///
/// The exception is a client among the `local` pods whose destination was translated. The kernel
/// sends a reset straight to the client's bridge port, without translating it back, so the client
/// ignores it. An ICMP error is translated back.
fn refuse(local: Cidr<IpAddr>, matching: &str) -> [String; 3] {
    [
        format!("-s {local} -m conntrack --ctstate DNAT {matching} -j REJECT"),
        format!("-p tcp {matching} -j REJECT --reject-with tcp-reset"),
        format!("{matching} -j REJECT"),
    ]
}

/// The source addresses with which Ingress proxies connect to pods on other nodes: each node's pod
/// gateway. Otherwise a policy would be enforced on some nodes only, since a node can always reach
/// its own pods.
fn gateways(facts: &Facts<IpAddr>) -> String {
    let gateway = facts.pod_cidr.gateway();
    let all = u128::MAX >> (128 - gateway.width());
    let hosts = |range: Cidr<IpAddr>| all.checked_shr(range.prefix().into()).unwrap_or_default();
    let mask = !hosts(facts.cluster_cidr) | hosts(facts.pod_cidr);
    format!("{}/{}", gateway.with_number(gateway.to_number() & mask), gateway.with_number(mask))
}

/// Writes the chain for one address of a pod; `local` is the range of the node's pods.
fn put_pod(
    rules: &mut Ruleset,
    local: Cidr<IpAddr>,
    pod: Cidr<IpAddr>,
    other: &str,
    allowances: &[Allowance],
) -> SmolStr {
    // A pod always reaches itself, also through a Service.
    let mut lines =
        vec![format!("{other} {pod} -j RETURN"), format!("-j MARK --set-xmark {CLEAR}")];
    for allowance in allowances {
        lines.push(format!("-j {}", allowance.put(other, rules, Family::of(pod.base()))));
    }
    let names: Vec<_> = allowances.iter().map(|a| in_comment(&a.policy)).take(NAMES_MAX).collect();
    let refused = format!(
        "-m mark ! --mark {ALLOWED} -m comment --comment \"{REJECT_COMMENT_PREFIX} {}\"",
        names.join(" ")
    );
    lines.extend(refuse(local, &refused));
    let chain = hashed("KUBE-POD-", &[other, &pod.base().to_string()]);
    rules.put(Table::Filter, chain.clone(), lines);
    chain
}
