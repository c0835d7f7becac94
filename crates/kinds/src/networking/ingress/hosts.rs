//! The host names and addresses that administrators have given to namespaces.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Namespace;

/// The annotation of a Namespace with its host names: `bank.example, *.bank.example`.
pub const RESERVED_HOSTS: &str = "mainstay.io/reserved-hosts";

/// The annotation of a Namespace with the addresses and ranges that its Services may have in
/// `externalIPs`. Without it they may have any; when it is empty, none.
pub const ALLOWED_EXTERNAL_IPS: &str = "mainstay.io/allowed-external-ips";

/// The namespaces that may serve each reserved host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostOwners(BTreeMap<String, BTreeSet<String>>);

impl HostOwners {
    /// The reservations of these namespaces.
    pub fn of<'a>(namespaces: impl Iterator<Item = &'a Namespace>) -> Self {
        let mut owners: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for metadata in namespaces.map(|namespace| &namespace.metadata) {
            let list = metadata.annotations.as_ref().and_then(|all| all.get(RESERVED_HOSTS));
            for host in list.into_iter().flat_map(|list| list.split(',')) {
                let host = host.trim().trim_end_matches('.').to_ascii_lowercase();
                if !host.is_empty() {
                    owners.entry(host).or_default().extend(metadata.name.clone());
                }
            }
        }
        Self(owners)
    }

    /// Whether a namespace may serve a lowercase host. The most specific reservation applies, and a
    /// wildcard matches any number of labels.
    pub fn allows(&self, namespace: &str, host: &str) -> bool {
        if self.0.is_empty() {
            return true;
        }
        let mut wildcards = host.match_indices('.').map(|(at, _)| format!("*{}", &host[at..]));
        let owners = self.0.get(host).or_else(|| wildcards.find_map(|name| self.0.get(&name)));
        owners.is_none_or(|owners| owners.contains(namespace))
    }

    /// Whether any host is reserved that this namespace may not serve.
    pub fn excludes(&self, namespace: &str) -> bool {
        self.0.values().any(|owners| !owners.contains(namespace))
    }

    /// The reason why a namespace may not serve a host, with the remedy.
    pub fn refusal(&self, namespace: &str, host: &str) -> Option<String> {
        (!self.allows(namespace, &host.to_ascii_lowercase())).then(|| {
            format!(
                "{host} is reserved for other namespaces; an administrator can add it to the \
                 {RESERVED_HOSTS} annotation of Namespace {namespace}"
            )
        })
    }
}
