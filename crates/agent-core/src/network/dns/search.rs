//! The search path of a pod: the domains that its C library appends to a short name.
//!
//! With `ndots:5`, a pod that resolves `example.org` queries `example.org.shop.svc.cluster.local`
//! first, and the name itself last. The name server knows the search path of the querying pod, so
//! it can answer the first query with the result of the last.

use smol_str::{SmolStr, format_smolstr};

use super::{Zone, lower};

/// The search domains of a pod, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchPath(Vec<SmolStr>);

impl SearchPath {
    /// The path with these domains.
    pub fn new<'a>(domains: impl IntoIterator<Item = &'a str>) -> Self {
        Self(domains.into_iter().map(lower).collect())
    }

    /// The names that a client queries next when `name`, which is not in the zone, was the first of
    /// its search. Empty when `name` is not the first of a search.
    ///
    /// A name at or below a Service in the pod's own namespace, such as that of an unready pod,
    /// belongs to the cluster and is never forwarded.
    pub fn names_after(&self, name: &str, zone: &Zone) -> Vec<SmolStr> {
        let name = lower(name);
        let Some((first, others)) = self.0.split_first() else { return vec![] };
        let short = name.strip_suffix(first.as_str()).and_then(|rest| rest.strip_suffix('.'));
        let Some(short) = short.filter(|short| !short.is_empty()) else { return vec![] };
        let service = short.rsplit('.').next().unwrap_or_default();
        if zone.has_service(&format!("{service}.{first}")) {
            return vec![];
        }
        let others = others.iter().filter(|domain| !domain.is_empty());
        let others = others.map(|domain| format_smolstr!("{short}.{domain}"));
        others.chain([short.into()]).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn first_search_path_name_expands_to_the_remaining_candidates() {
        let db = json!({"metadata": {"name": "db", "namespace": "shop"},
            "spec": {"clusterIP": "None"}});
        let zone = Zone::new("cluster.local", &[serde_json::from_value(db).unwrap()], []);
        let path = SearchPath::new([
            "shop.svc.cluster.local",
            "svc.cluster.local",
            "cluster.local",
            "Corp.Example.",
        ]);
        let after = |name: &str| path.names_after(name, &zone).join(" ");
        assert_eq!(
            after("Example.org.shop.svc.cluster.local."),
            "example.org.svc.cluster.local example.org.cluster.local example.org.corp.example \
             example.org"
        );
        assert_eq!(
            after("web.shop.svc.cluster.local"),
            "web.svc.cluster.local web.cluster.local web.corp.example web"
        );
        // Later names of a search, other namespaces and the domain itself yield no further names.
        for name in ["example.org.svc.cluster.local", "web.other.svc.cluster.local"] {
            assert_eq!(after(name), "", "{name}");
        }
        assert_eq!(after("shop.svc.cluster.local"), "");
        // The name of a Service's pod is not searched for elsewhere.
        for name in ["db-1.db.shop.svc.cluster.local", "db.shop.svc.cluster.local"] {
            assert_eq!(after(name), "", "{name}");
        }
        assert!(SearchPath::default().names_after("a.shop.svc.cluster.local", &zone).is_empty());
    }
}
