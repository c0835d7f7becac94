//! The resolvers for names outside the cluster: which of them serve a name, and the order in which
//! they are queried.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use model::Timestamp;
use smol_str::SmolStr;

use super::{DNS_PORT, lower};

/// Maximum number of name servers read from a resolv.conf, as in the C library.
const NODE_RESOLVERS_MAX: usize = 3;

/// Seconds after which an unresponsive resolver is queried again.
const UNRESPONSIVE_RETRY_SECONDS: i64 = 10;

/// Maximum length of a DNS label in bytes (RFC 1035, section 2.3.4).
const LABEL_BYTES_MAX: usize = 63;

/// The resolvers for names outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolvers {
    /// The resolvers for names of no particular domain.
    general: Vec<SocketAddr>,
    by_domain: BTreeMap<SmolStr, Vec<SocketAddr>>,
}

impl From<Vec<SocketAddr>> for Resolvers {
    fn from(general: Vec<SocketAddr>) -> Self {
        Self { general, by_domain: BTreeMap::new() }
    }
}

impl Resolvers {
    /// Adds the resolvers for a domain and all names below it. The error explains how to fix the
    /// domain.
    pub fn with_domain(mut self, domain: &str, resolvers: Vec<SocketAddr>) -> Result<Self, String> {
        let name = lower(domain);
        let is_label = |label: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
            (1..=LABEL_BYTES_MAX).contains(&label.len()) && label.chars().all(is_allowed)
        };
        if !name.split('.').all(is_label) {
            return Err("expected a domain such as corp.example".to_owned());
        }
        if resolvers.is_empty() {
            return Err("specify at least one resolver".to_owned());
        }
        self.by_domain.insert(name, resolvers);
        Ok(self)
    }

    /// These resolvers, falling back to the node's resolv.conf if no general ones are configured.
    /// `own` is excluded, because the name server would query itself in a loop.
    pub fn or_of_node(&self, resolv_conf: &str, own: IpAddr) -> Self {
        let mut all = self.clone();
        if all.general.is_empty() {
            let server = |line: &str| {
                let mut words = line.split_ascii_whitespace();
                let address = (words.next()? == "nameserver").then(|| words.next())??;
                address.parse::<IpAddr>().ok()
            };
            let servers = resolv_conf.lines().filter_map(server).filter(|ip| *ip != own);
            let servers = servers.take(NODE_RESOLVERS_MAX);
            all.general = servers.map(|ip| SocketAddr::new(ip, DNS_PORT)).collect();
        }
        all
    }

    /// The resolvers for a name in lower case: those of the longest domain that it belongs to.
    pub fn of(&self, name: &str) -> &[SocketAddr] {
        let mut domain = Some(name);
        while let Some(found) = domain {
            if let Some(resolvers) = self.by_domain.get(found) {
                return resolvers;
            }
            domain = found.split_once('.').map(|(_, parent)| parent);
        }
        &self.general
    }
}

/// The resolvers that did not respond last time, and when each is retried.
#[derive(Debug, Default)]
pub struct UnresponsiveResolvers(BTreeMap<SocketAddr, Timestamp>);

/// The order in which the resolvers are queried for one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rounds {
    /// The resolvers of a round are queried concurrently; the next round starts if none of them
    /// responds.
    pub rounds: Vec<Vec<SocketAddr>>,
    /// Unresponsive resolvers, which are queried only if the others do not respond either.
    pub last: Vec<SocketAddr>,
}

impl UnresponsiveResolvers {
    /// The order for one name. An unresponsive resolver does not delay the response: it is
    /// periodically queried alongside the first of the others.
    pub fn rounds(&mut self, resolvers: &[SocketAddr], now: Timestamp) -> Rounds {
        let (silent, answering): (Vec<_>, Vec<_>) =
            resolvers.iter().copied().partition(|resolver| self.0.contains_key(resolver));
        let mut rounds: Vec<_> = answering.into_iter().map(|resolver| vec![resolver]).collect();
        let Some(first) = rounds.first_mut() else {
            return Rounds { rounds: vec![silent], last: vec![] };
        };
        let mut last = vec![];
        for resolver in silent {
            match self.0.get_mut(&resolver) {
                Some(retry_at) if now >= *retry_at => {
                    *retry_at = now.plus_seconds(UNRESPONSIVE_RETRY_SECONDS);
                    first.push(resolver);
                }
                _ => last.push(resolver),
            }
        }
        Rounds { rounds, last }
    }

    /// Whether none of the resolvers responded last time.
    pub fn are_all(&self, resolvers: &[SocketAddr]) -> bool {
        resolvers.iter().all(|resolver| self.0.contains_key(resolver))
    }

    /// Records whether a resolver responded. Returns whether that changed.
    pub fn put(&mut self, resolver: SocketAddr, answered: bool, now: Timestamp) -> bool {
        if answered {
            return self.0.remove(&resolver).is_some();
        }
        self.0.insert(resolver, now.plus_seconds(UNRESPONSIVE_RETRY_SECONDS)).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolver(i: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, i], 53))
    }

    #[test]
    fn longest_matching_domain_selects_the_upstream() {
        let resolvers = Resolvers::from(vec![resolver(1)])
            .with_domain("Corp.Example.", vec![resolver(2)])
            .and_then(|all| all.with_domain("lab.corp.example", vec![resolver(3)]))
            .and_then(|all| all.with_domain("10.in-addr.arpa", vec![resolver(4)]))
            .unwrap();
        for (name, expected) in [
            ("example.org", 1),
            ("example", 1),
            ("corp.example", 2),
            ("db.corp.example", 2),
            ("notcorp.example", 1),
            ("a.b.lab.corp.example", 3),
            ("7.2.0.10.in-addr.arpa", 4),
            ("", 1),
        ] {
            assert_eq!(resolvers.of(name), [resolver(expected)], "{name}");
        }
    }

    #[test]
    fn invalid_stub_domain_error_has_a_hint() {
        let with = |domain: &str, resolvers| Resolvers::default().with_domain(domain, resolvers);
        for domain in ["", ".", ".corp", "corp..example", "*.corp.example", "corp example"] {
            let error = with(domain, vec![resolver(1)]).unwrap_err();
            assert_eq!(error, "expected a domain such as corp.example", "{domain}");
        }
        assert_eq!(with("corp.example", vec![]).unwrap_err(), "specify at least one resolver");
    }

    #[test]
    fn unresponsive_upstream_is_deprioritized_and_retried_periodically() {
        let at = |seconds: i64| Timestamp(seconds * 1_000);
        let (one, two, three) = (resolver(1), resolver(2), resolver(3));
        let all = [one, two, three];
        let mut silent = UnresponsiveResolvers::default();
        let rounds = |rounds: &[&[SocketAddr]], last: &[SocketAddr]| Rounds {
            rounds: rounds.iter().map(|round| round.to_vec()).collect(),
            last: last.to_vec(),
        };
        assert_eq!(silent.rounds(&all, at(0)), rounds(&[&[one], &[two], &[three]], &[]));
        assert!(silent.put(one, false, at(0)));
        assert!(!silent.put(one, false, at(0)));
        assert_eq!(silent.rounds(&all, at(1)), rounds(&[&[two], &[three]], &[one]));
        // After a while, one query also goes to the unresponsive resolver.
        assert_eq!(silent.rounds(&all, at(10)), rounds(&[&[two, one], &[three]], &[]));
        assert_eq!(silent.rounds(&all, at(11)), rounds(&[&[two], &[three]], &[one]));
        assert!(!silent.are_all(&all));
        // When all are unresponsive, all are queried concurrently.
        silent.put(two, false, at(12));
        silent.put(three, false, at(12));
        assert!(silent.are_all(&all));
        assert_eq!(silent.rounds(&all, at(12)), rounds(&[&all], &[]));
        assert!(silent.put(one, true, at(13)));
        assert_eq!(silent.rounds(&all, at(13)), rounds(&[&[one]], &[two, three]));
    }
}
