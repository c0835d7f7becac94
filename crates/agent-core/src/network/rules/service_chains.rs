//! The iptables chains of one port of a Service.

use std::net::{IpAddr, SocketAddr};

use model::{Address, Cidr};
use smol_str::SmolStr;

use super::{
    endpoints::Scope,
    facts::Facts,
    family::Family,
    names::{hashed, in_comment},
    ruleset::{Ruleset, Table},
    service::{Outside, Port, Refusal},
};

impl Refusal {
    /// The text of the rule's comment, and its target.
    fn rule(self, family: Family, protocol: &str) -> (&'static str, String) {
        match self {
            Refusal::NoEndpoints => {
                let answer = family.refusal(protocol);
                ("has no endpoints", format!("REJECT --reject-with {answer}"))
            }
            Refusal::NoLocalEndpoints => ("has no local endpoints", "DROP".to_owned()),
            Refusal::OtherCallers => ("refuses other callers", "DROP".to_owned()),
        }
    }
}

impl Port<'_> {
    fn chain(&self, prefix: &str) -> SmolStr {
        hashed(prefix, &[&self.full_name(), self.protocol])
    }

    /// The target chain of the cluster IPs.
    fn internal_chain(&self) -> SmolStr {
        self.chain(if self.internal_local { "KUBE-SVL-" } else { "KUBE-SVC-" })
    }

    /// `-p tcp -m comment --comment "shop/web:http cluster IP" -m tcp --dport 80`
    fn matching(&self, port: u16, words: &str) -> String {
        let (protocol, name) = (self.protocol, in_comment(&self.full_name()));
        format!(
            "-p {protocol} -m comment --comment \"{name} {words}\" -m {protocol} --dport {port}"
        )
    }

    /// nat `KUBE-SERVICES`. The rules do not depend on the endpoints, so that starting or stopping
    /// a pod does not rewrite this chain, the longest of all.
    pub(super) fn cluster_ip_rules(&self) -> Vec<String> {
        let (matching, chain) = (self.matching(self.port, "cluster IP"), self.internal_chain());
        let rule = |ip: &IpAddr| format!("-d {} {matching} -j {chain}", Cidr::single(*ip));
        self.cluster_ips.iter().map(rule).collect()
    }

    /// nat `KUBE-SERVICES`: the external addresses, which take precedence over programs that listen
    /// on the node.
    pub(super) fn outside_rules(&self) -> Vec<String> {
        let (matching, chain) = (self.matching(self.port, "external IP"), self.chain("KUBE-EXT-"));
        let mut rules = vec![];
        for Outside { address, from } in &self.outside {
            let rule = format!("-d {} {matching} -j {chain}", Cidr::single(*address));
            match from {
                None => rules.push(rule),
                Some(ranges) => rules.extend(ranges.iter().map(|range| match range.prefix() {
                    0 => rule.clone(),
                    _ => format!("-s {range} {rule}"),
                })),
            }
        }
        rules
    }

    /// filter `KUBE-EXTERNAL-SERVICES`: a packet that was not translated comes from a caller that
    /// is not allowed, or the Service has no endpoints. In both cases it must not reach a program
    /// on the node.
    pub(super) fn external_reject_rules(&self) -> Vec<String> {
        let refuse = |Outside { address, from }: &Outside| {
            let (words, verdict) =
                self.external_reject_rule(from.as_deref())?.rule(self.family, self.protocol);
            let matching = self.matching(self.port, words);
            Some(format!("-d {} {matching} -j {verdict}", Cidr::single(*address)))
        };
        self.outside.iter().filter_map(refuse).collect()
    }

    /// nat `KUBE-NODEPORTS`
    pub(super) fn node_port_rules(&self) -> Vec<String> {
        let Some(port) = self.node_port else { return vec![] };
        let matching = self.matching(port, "node port");
        if self.external_local {
            return vec![format!("{matching} -j {}", self.chain("KUBE-EXT-"))];
        }
        vec![
            format!("{matching} -j KUBE-MARK-MASQ"),
            format!("{matching} -j {}", self.chain("KUBE-SVC-")),
        ]
    }

    /// filter `KUBE-SERVICES`: without any endpoint, connections are rejected immediately. With the
    /// policy Local and endpoints only on other nodes, the packets are dropped, as in Kubernetes.
    pub(super) fn cluster_ip_rejects(&self) -> Vec<String> {
        let Some(refusal) = self.refusal(self.internal_local) else { return vec![] };
        let (words, target) = refusal.rule(self.family, self.protocol);
        let matching = self.matching(self.port, words);
        let rule = |ip: &IpAddr| format!("-d {} {matching} -j {target}", Cidr::single(*ip));
        self.cluster_ips.iter().map(rule).collect()
    }

    /// filter `KUBE-EXTERNAL-SERVICES`: packets that were not translated still have the node's own
    /// address.
    pub(super) fn node_port_rejects(&self) -> Vec<String> {
        let (Some(port), Some(refusal)) = (self.node_port, self.refusal(self.external_local))
        else {
            return vec![];
        };
        let (words, target) = refusal.rule(self.family, self.protocol);
        let (protocol, name) = (self.protocol, in_comment(&self.full_name()));
        vec![format!(
            "-p {protocol} -m comment --comment \"{name} {words}\" -m addrtype --dst-type LOCAL \
             -m {protocol} --dport {port} -j {target}"
        )]
    }

    /// Adds the chains that only this port uses.
    pub(super) fn put_chains(&self, rules: &mut Ruleset, facts: &Facts<IpAddr>) {
        let external = self.node_port.is_some() || !self.outside.is_empty();
        let mut chains = vec![];
        if !self.internal_local || external {
            chains.push(("KUBE-SVC-", Scope::Cluster));
        }
        if self.internal_local || external && self.external_local {
            chains.push(("KUBE-SVL-", Scope::Local));
        }
        for (prefix, scope) in chains {
            let chain = self.chain(prefix);
            let mut body =
                if chain == self.internal_chain() { self.masquerade(facts) } else { vec![] };
            body.extend(self.spread(scope));
            rules.put(Table::Nat, chain, body);
        }
        if external && self.external_local {
            rules.put(Table::Nat, self.chain("KUBE-EXT-"), self.external(facts));
        } else if !self.outside.is_empty() {
            let all = format!("-j {}", self.chain("KUBE-SVC-"));
            rules.put(Table::Nat, self.chain("KUBE-EXT-"), vec!["-j KUBE-MARK-MASQ".into(), all]);
        }
    }

    /// Clients outside the pod network must get their replies from this node.
    fn masquerade(&self, facts: &Facts<IpAddr>) -> Vec<String> {
        let (cluster, matching) = (facts.cluster_cidr, self.matching(self.port, "from outside"));
        let rule = |ip: &IpAddr| {
            format!("! -s {cluster} -d {} {matching} -j KUBE-MARK-MASQ", Cidr::single(*ip))
        };
        self.cluster_ips.iter().map(rule).collect()
    }

    /// For `externalTrafficPolicy: Local`, the caller's address is kept. So only this node's
    /// endpoints may answer an external caller; pods and the node itself may use all endpoints.
    fn external(&self, facts: &Facts<IpAddr>) -> Vec<String> {
        let (all, local) = (self.chain("KUBE-SVC-"), self.chain("KUBE-SVL-"));
        vec![
            format!("-s {} -j {all}", facts.cluster_cidr),
            "-m addrtype --src-type LOCAL -j KUBE-MARK-MASQ".to_owned(),
            format!("-m addrtype --src-type LOCAL -j {all}"),
            format!("-j {local}"),
        ]
    }

    /// DNAT to a random endpoint.
    fn spread(&self, scope: Scope) -> Vec<String> {
        let mut body = vec![];
        if let Some(seconds) = self.affinity {
            body.extend(self.endpoints.within(scope).iter().map(|at| self.stick(*at, seconds)));
        }
        for (at, weight, rest) in self.endpoints.chances(scope) {
            let chance = match rest {
                _ if weight == rest => String::new(),
                // Ten digits are more than xt_statistic keeps.
                #[expect(clippy::cast_precision_loss, reason = "a count of endpoints")]
                n => format!(
                    " -m statistic --mode random --probability {:.10}",
                    weight as f64 / n as f64
                ),
            };
            let remember = match self.affinity {
                Some(_) => format!(" -m recent --set {}", self.memory(at)),
                None => String::new(),
            };
            let protocol = self.protocol;
            body.push(format!("-p {protocol}{chance}{remember} -j DNAT --to-destination {at}"));
        }
        body
    }

    /// sessionAffinity ClientIP: a client that used this endpoint within the given time gets it
    /// again, and the time starts again.
    fn stick(&self, at: SocketAddr, seconds: i32) -> String {
        let (protocol, memory) = (self.protocol, self.memory(at));
        format!(
            "-p {protocol} -m recent --update --seconds {seconds} --reap {memory} \
             -j DNAT --to-destination {at}"
        )
    }

    /// The list in which the kernel keeps the clients of an endpoint (100 of them, unless
    /// `xt_recent` is configured for more).
    fn memory(&self, at: SocketAddr) -> String {
        let name = hashed("KUBE-SEP-", &[&self.full_name(), self.protocol, &at.to_string()]);
        let mask = at.ip().with_number(u128::MAX);
        format!("--name {name} --mask {mask} --rsource")
    }
}
