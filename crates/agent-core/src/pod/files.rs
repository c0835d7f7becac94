//! The two files for name resolution in a pod.

use std::{fmt::Write, net::IpAddr};

use k8s_openapi::api::core::v1::PodSpec;

use crate::network::{dns::SECOND_RESOLVER, ipam::Addresses};

/// The settings for name resolution in pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodDns {
    /// The address at which pods reach the cluster's name server; `None` when the cluster has none.
    pub nameserver: Option<IpAddr>,
    /// The cluster's domain, `cluster.local`.
    pub domain: String,
    /// The text of [`node_resolv_conf`], for pods that use the resolvers of their node.
    pub host: String,
}

/// Maximum numbers of search domains and name servers that resolvers read (glibc's older
/// `MAXDNSRCH`, and `MAXNS`; Kubernetes' validation allows 32 domains, and glibc 2.26 and later
/// reads all of them).
const SEARCH_MAX: usize = 32;
const NAMESERVERS_MAX: usize = 3;

/// The text of a pod's `/etc/resolv.conf`
/// (kubernetes.io/docs/concepts/services-networking/dns-pod-service, "Pod's DNS Policy").
pub fn resolv_conf(spec: &PodSpec, namespace: &str, dns: &PodDns) -> String {
    let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
    let host_network = spec.host_network == Some(true);
    let cluster = match policy {
        "ClusterFirst" => !host_network,
        "ClusterFirstWithHostNet" => true,
        _ => false,
    };
    let (mut servers, mut search, mut options) = match (dns.nameserver, policy) {
        (Some(server), _) if cluster => {
            let domain = &dns.domain;
            let mut search =
                vec![format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain.clone()];
            search.extend(read(&dns.host).1.into_iter().filter(|domain| domain != "."));
            // The second resolver does not displace one that the pod names itself.
            let own = spec.dns_config.as_ref().and_then(|config| config.nameservers.as_ref());
            let has_disk_space = own.map_or(0, Vec::len) + 2 <= NAMESERVERS_MAX;
            let servers =
                [server].into_iter().chain(has_disk_space.then_some(SECOND_RESOLVER.into()));
            (servers.map(|ip| ip.to_string()).collect(), search, vec!["ndots:5".to_owned()])
        }
        (_, "None") => (vec![], vec![], vec![]),
        _ => read(&dns.host),
    };
    if let Some(config) = &spec.dns_config {
        servers.extend(config.nameservers.iter().flatten().cloned());
        search.extend(config.searches.iter().flatten().cloned());
        // Of options with the same name, the last one takes precedence.
        let (mut names, mut own) = (std::collections::BTreeSet::new(), vec![]);
        for option in config.options.iter().flatten().rev() {
            let name = option.name.as_deref().unwrap_or_default();
            let value = option.value.as_ref().map(|v| format!(":{v}")).unwrap_or_default();
            own.extend(names.insert(name).then(|| format!("{name}{value}")));
        }
        options.retain(|o: &String| !names.contains(o.split(':').next().unwrap_or_default()));
        options.extend(own.into_iter().rev());
    }
    write(servers, search, &options)
}

/// The search domains in a pod's `/etc/resolv.conf`.
pub fn search_domains(spec: &PodSpec, namespace: &str, dns: &PodDns) -> Vec<String> {
    read(&resolv_conf(spec, namespace, dns)).1
}

/// A node's `resolv.conf`, adapted for its pods. `resolved` is the file in which systemd-resolved
/// lists the upstream resolvers: its own address 127.0.0.53, which is in the node's file, is
/// unreachable from a pod's network.
pub fn node_resolv_conf(own: String, resolved: Option<String>) -> String {
    let is_loopback = |server: &String| server.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let servers = read(&own).0;
    let is_stub = !servers.is_empty() && servers.iter().all(is_loopback);
    resolved.filter(|_| is_stub).unwrap_or(own)
}

/// Name servers, search domains and options of a `resolv.conf`.
fn read(text: &str) -> (Vec<String>, Vec<String>, Vec<String>) {
    let (mut servers, mut search, mut options) = (vec![], vec![], vec![]);
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let (word, rest) = (words.next(), words.map(str::to_owned));
        match word {
            Some("nameserver") => servers.extend(rest.take(1)),
            Some("search" | "domain") => search = rest.collect(),
            Some("options") => options.extend(rest),
            _ => {}
        }
    }
    (servers, search, options)
}

fn write(servers: Vec<String>, search: Vec<String>, options: &[String]) -> String {
    let mut text = String::new();
    let search = distinct(search, SEARCH_MAX);
    if !search.is_empty() {
        let _ = writeln!(text, "search {}", search.join(" "));
    }
    for server in distinct(servers, NAMESERVERS_MAX) {
        let _ = writeln!(text, "nameserver {server}");
    }
    if !options.is_empty() {
        let _ = writeln!(text, "options {}", options.join(" "));
    }
    text
}

fn distinct(words: Vec<String>, most: usize) -> Vec<String> {
    let mut kept: Vec<String> = vec![];
    for word in words {
        // A line break would let a field write further lines into the file.
        if !kept.contains(&word) && !word.contains(['\n', '\r']) {
            kept.push(word);
        }
    }
    kept.truncate(most);
    kept
}

/// The first line of `/etc/hosts`, which tells programs and people that the file is generated.
const MANAGED: &str = "# Kubernetes-managed hosts file.";

/// The text of a pod's `/etc/hosts`: the pod itself, the loopback addresses, and the pod's aliases.
pub fn hosts(
    spec: &PodSpec,
    namespace: &str,
    hostname: &str,
    ips: Addresses,
    domain: &str,
) -> String {
    let mut text = format!("{MANAGED}\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost\n");
    let replaced = spec.hostname_override.as_deref().filter(|name| !name.is_empty());
    let hostname = replaced.unwrap_or(hostname);
    let subdomain = spec.subdomain.as_deref().filter(|s| !s.is_empty() && replaced.is_none());
    let whole = subdomain.map(|sub| format!("{hostname}.{sub}.{namespace}.svc.{domain}\t"));
    for ip in ips.iter() {
        let _ = writeln!(text, "{ip}\t{}{hostname}", whole.as_deref().unwrap_or_default());
    }
    text + &aliases(spec)
}

/// The lines of `/etc/hosts` for a pod's `hostAliases`.
pub fn aliases(spec: &PodSpec) -> String {
    let mut text = String::new();
    for alias in spec.host_aliases.iter().flatten() {
        let names = alias.hostnames.clone().unwrap_or_default().join("\t");
        if !names.contains(['\n', '\r']) && !alias.ip.contains(['\n', '\r']) {
            let _ = writeln!(text, "{}\t{names}", alias.ip);
        }
    }
    text
}

/// The text of `/etc/hosts` for a pod in the host's network that has [`aliases`].
pub fn host_network_hosts(of_node: &str, aliases: &str) -> String {
    let of_node = of_node.trim_end();
    format!(
        "# Kubernetes-managed hosts file (host network).\n{of_node}\n\n# Entries added by HostAliases.\n{aliases}"
    )
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};

    use super::*;

    fn check(spec: Value, expect: Expect) {
        let mut whole = json!({"containers": []});
        whole.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        let spec: PodSpec = serde_json::from_value(whole).unwrap();
        let dns = PodDns {
            nameserver: Some("10.96.0.10".parse().unwrap()),
            domain: "cluster.local".into(),
            host: "# x\nnameserver 9.9.9.9\nsearch home\noptions edns0\n".into(),
        };
        let ips = Addresses {
            first: Some("10.244.1.5".parse().unwrap()),
            second: Some("fd00::af4:105".parse().unwrap()),
        };
        let hosts = hosts(&spec, "shop", "web-0", ips, "cluster.local");
        expect.assert_eq(&format!("{}--\n{hosts}", resolv_conf(&spec, "shop", &dns)));
    }

    #[test]
    fn cluster_first() {
        check(
            json!({}),
            expect![[r#"
                search shop.svc.cluster.local svc.cluster.local cluster.local home
                nameserver 10.96.0.10
                nameserver 169.254.53.53
                options ndots:5
                --
                # Kubernetes-managed hosts file.
                127.0.0.1	localhost
                ::1	localhost ip6-localhost
                10.244.1.5	web-0
                fd00::af4:105	web-0
            "#]],
        );
    }

    #[test]
    fn dns_config_and_host_aliases_are_merged_with_the_defaults() {
        check(
            json!({"subdomain": "db", "hostAliases": [{"ip": "1.2.3.4", "hostnames": ["a", "b"]}],
                "dnsConfig": {"nameservers": ["1.1.1.1"], "searches": ["x"],
                "options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}]}}),
            expect![[r#"
                search shop.svc.cluster.local svc.cluster.local cluster.local home x
                nameserver 10.96.0.10
                nameserver 169.254.53.53
                nameserver 1.1.1.1
                options ndots:2 edns0
                --
                # Kubernetes-managed hosts file.
                127.0.0.1	localhost
                ::1	localhost ip6-localhost
                10.244.1.5	web-0.db.shop.svc.cluster.local	web-0
                fd00::af4:105	web-0.db.shop.svc.cluster.local	web-0
                1.2.3.4	a	b
            "#]],
        );
    }

    #[test]
    fn pod_nameservers_displace_the_fallback_resolver() {
        let spec = json!({"containers": [], "dnsConfig": {"nameservers": ["1.1.1.1", "8.8.8.8"]}});
        let dns = PodDns { nameserver: "10.96.0.10".parse().ok(), ..PodDns::default() };
        let text = resolv_conf(&serde_json::from_value(spec).unwrap(), "shop", &dns);
        assert_eq!(read(&text).0, ["10.96.0.10", "1.1.1.1", "8.8.8.8"]);
    }

    #[test]
    fn loopback_stub_resolver_of_the_node_is_not_passed_to_pods() {
        let of = |own: &str| node_resolv_conf(own.to_owned(), Some("nameserver 9.9.9.9".into()));
        assert_eq!(of("nameserver 127.0.0.53\n"), "nameserver 9.9.9.9");
        for own in ["nameserver 127.0.0.53\nnameserver 1.1.1.1\n", "search home\n"] {
            assert_eq!(of(own), own);
        }
        let alone = "nameserver 127.0.0.1\n".to_owned();
        assert_eq!(node_resolv_conf(alone.clone(), None), alone);
    }

    #[test]
    fn host_network_pod_uses_the_node_resolv_conf() {
        check(
            json!({"hostNetwork": true}),
            expect![[r#"
                search home
                nameserver 9.9.9.9
                options edns0
                --
                # Kubernetes-managed hosts file.
                127.0.0.1	localhost
                ::1	localhost ip6-localhost
                10.244.1.5	web-0
                fd00::af4:105	web-0
            "#]],
        );
    }
}
