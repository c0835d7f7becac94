//! The APIs that a chart sees, and the discovery documents from which Helm learns of them.

use std::collections::BTreeMap;

use kinds::Kinds;
use serde_json::{Value, json};

/// The served kinds, by API version and name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capabilities(BTreeMap<String, BTreeMap<String, Resource>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Resource {
    plural: String,
    is_namespaced: bool,
}

impl Capabilities {
    /// The capabilities of a cluster with these kinds.
    pub fn of(kinds: &Kinds) -> Self {
        let mut all = Self::default();
        for info in kinds.iter() {
            for (_, _, api_version) in info.group_versions() {
                let resource =
                    Resource { plural: info.plural.to_string(), is_namespaced: info.namespaced };
                let served = all.0.entry(api_version.to_string()).or_default();
                served.insert(info.kind.to_string(), resource);
            }
        }
        kinds::group_versions()
            .iter()
            .filter(|(group, _)| !group.is_empty())
            .for_each(|(group, version)| all.add(&format!("{group}/{version}")));
        all
    }

    /// `.Capabilities.APIVersions.Has`: `apps/v1` or `apps/v1/Deployment`.
    pub(crate) fn has(&self, api: &str) -> bool {
        let (api_version, kind) = split(api);
        self.0.get(api_version).is_some_and(|all| kind.is_none_or(|kind| all.contains_key(kind)))
    }

    /// Whether a chart would get the same answers as it has recorded.
    pub(crate) fn agrees_with(&self, answers: &BTreeMap<String, bool>) -> bool {
        answers.iter().all(|(api, answer)| self.has(api) == *answer)
    }

    /// Adds an API without objects, in the form of [`has`](Self::has).
    pub(crate) fn add(&mut self, api: &str) {
        let (api_version, kind) = split(api);
        let served = self.0.entry(api_version.to_owned()).or_default();
        if let Some(kind) = kind {
            let resource = Resource { plural: kind.to_lowercase(), is_namespaced: true };
            served.entry(kind.to_owned()).or_insert(resource);
        }
    }

    /// The kind of a resource.
    pub(crate) fn kind_of(&self, api_version: &str, plural: &str) -> Option<&str> {
        let mut served = self.0.get(api_version)?.iter();
        served.find(|(_, resource)| resource.plural == plural).map(|(kind, _)| kind.as_str())
    }

    /// The responses to `/api` and to `/apis`, in the aggregated form.
    pub(crate) fn discovery(&self) -> [Value; 2] {
        let mut groups: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
        for api_version in self.0.keys() {
            let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
            let resource = |(kind, plural, is_namespaced)| {
                let scope = if is_namespaced { "Namespaced" } else { "Cluster" };
                json!({ "resource": plural, "responseKind": { "kind": kind }, "scope": scope })
            };
            let resources = Vec::from_iter(self.served(api_version).into_iter().map(resource));
            groups
                .entry(group)
                .or_default()
                .push(json!({ "version": version, "resources": resources }));
        }
        [true, false].map(|is_core| {
            let groups = groups.iter().filter(|(name, _)| name.is_empty() == is_core);
            let items = groups.map(|(name, versions)| json!({ "metadata": { "name": name }, "versions": versions }));
            json!({ "kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "items": Vec::from_iter(items) })
        })
    }

    /// The kinds of an API version, each with its resource and whether that is namespaced.
    fn served(&self, api_version: &str) -> Vec<(&str, &str, bool)> {
        let served = self.0.get(api_version).into_iter().flatten();
        let mut all = Vec::from_iter(
            served.map(|(kind, one)| (kind.as_str(), one.plural.as_str(), one.is_namespaced)),
        );
        // client-go takes an empty list for a broken API server.
        all.extend(all.is_empty().then_some(("Status", "statuses", false)));
        all
    }

    /// The response to `/apis/GROUP/VERSION`.
    pub(crate) fn resources(&self, api_version: &str) -> Option<Value> {
        self.0.get(api_version)?;
        let entry = |(kind, plural, is_namespaced)| json!({ "name": plural, "kind": kind, "namespaced": is_namespaced, "verbs": ["get", "list"] });
        let all = Vec::from_iter(self.served(api_version).into_iter().map(entry));
        Some(json!({ "kind": "APIResourceList", "groupVersion": api_version, "resources": all }))
    }
}

fn split(api: &str) -> (&str, Option<&str>) {
    match api.rsplit_once('/') {
        Some((version, kind)) if kind.starts_with(char::is_uppercase) => (version, Some(kind)),
        _ => (api, None),
    }
}
