//! The resources of extension servers, from their last discovery documents.

use std::{collections::BTreeMap, sync::Arc};

use serde::Deserialize;
use serde_json::{Value, json};

/// The resources of each extension server that passed its last check, by APIService name.
pub type Catalog = BTreeMap<String, Arc<ResourceList>>;

/// The discovery document of one group and version. Servers leave out fields, or write `null`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct ResourceList {
    resources: Option<Vec<Entry>>,
}

/// A resource (`flunders`) or a subresource (`flunders/status`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Entry {
    name: String,
    singular_name: String,
    namespaced: bool,
    group: String,
    version: String,
    kind: String,
    verbs: Option<Vec<String>>,
    short_names: Option<Vec<String>>,
    categories: Option<Vec<String>>,
}

impl ResourceList {
    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.resources.iter().flatten()
    }

    /// The resources whose objects in a namespace can be deleted with one request.
    pub fn deletable_collections(&self) -> impl Iterator<Item = &str> {
        let is_deletable = |entry: &&Entry| {
            let mut verbs = entry.verbs.iter().flatten();
            entry.namespaced && !entry.name.contains('/') && verbs.any(|v| v == "deletecollection")
        };
        self.entries().filter(is_deletable).map(|entry| entry.name.as_str())
    }

    /// The resources in the form of aggregated discovery.
    pub(crate) fn aggregated(&self) -> Vec<Value> {
        let mut resources = BTreeMap::new();
        for entry in self.entries().filter(|entry| !entry.name.contains('/')) {
            resources.insert(entry.name.as_str(), entry.as_resource());
        }
        for entry in self.entries() {
            let Some((parent, name)) = entry.name.split_once('/') else { continue };
            // Metrics adapters list `pods/requests` without `pods`; clients skip an empty kind.
            let parent = resources.entry(parent).or_insert_with(|| {
                let (name, namespaced) = (parent.to_owned(), entry.namespaced);
                Entry { name, namespaced, ..Entry::default() }.as_resource()
            });
            let verbs = entry.verbs.as_deref().unwrap_or_default();
            let line = json!({ "subresource": name, "responseKind": entry.kind(), "verbs": verbs });
            match parent["subresources"].as_array_mut() {
                Some(lines) => lines.push(line),
                None => parent["subresources"] = json!([line]),
            }
        }
        resources.into_values().collect()
    }
}

impl Entry {
    fn kind(&self) -> Value {
        json!({ "group": self.group, "version": self.version, "kind": self.kind })
    }

    fn as_resource(&self) -> Value {
        let mut value = json!({
            "resource": self.name,
            "responseKind": self.kind(),
            "scope": if self.namespaced { "Namespaced" } else { "Cluster" },
            "singularResource": self.singular_name,
            "verbs": self.verbs.as_deref().unwrap_or_default(),
        });
        for (field, list) in [("shortNames", &self.short_names), ("categories", &self.categories)] {
            if let Some(list) = list {
                value[field] = json!(list);
            }
        }
        value
    }
}
