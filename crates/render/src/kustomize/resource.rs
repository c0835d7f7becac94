//! One object and its names while the kustomizations change it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::GroupKind;
use serde_json::{Map, Value};

use crate::helm::ChartOrigin;

/// The namespace of an object without one.
const DEFAULT_NAMESPACE: &str = "default";
/// Stands for the namespace of an object that cannot have one; no real namespace can have this
/// name.
const NO_NAMESPACE: &str = "_";

/// A file that was read.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) path: String,
    pub(super) bytes: Arc<[u8]>,
}

/// The position of an object.
#[derive(Clone, Debug)]
pub(crate) struct FilePosition {
    pub(crate) source: Arc<Source>,
    /// The number of the document in its file.
    pub(crate) document: usize,
    /// The position in the document, when the object is only a part of it: `items[0]`.
    pub(crate) prefix: String,
    /// The line of the document, from 1.
    pub(crate) line: u32,
}

/// The identity of an object at one time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    pub(super) group: String,
    pub(super) version: String,
    pub(super) kind: String,
    pub(super) name: String,
    /// [`DEFAULT_NAMESPACE`] for an object without a namespace, [`NO_NAMESPACE`] for a kind without
    /// namespaces.
    pub(super) namespace: String,
}

/// A complete or partial kind: an empty field matches everything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Gvk<'a> {
    pub(super) group: &'a str,
    pub(super) version: &'a str,
    pub(super) kind: &'a str,
}

impl Gvk<'_> {
    /// Whether the kind of `id` matches.
    pub(super) fn selects(&self, id: &Id) -> bool {
        self.fits(&id.group, &id.version, &id.kind)
    }

    /// Whether a kind matches.
    pub(super) fn fits(&self, group: &str, version: &str, kind: &str) -> bool {
        let fits = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
        fits(self.group, group) && fits(self.version, version) && fits(self.kind, kind)
    }
}

/// An earlier kind, name and namespace of an object.
#[derive(Clone, Debug)]
struct Earlier {
    kind: String,
    name: String,
    namespace: String,
}

/// One object.
#[derive(Clone, Debug)]
pub(super) struct Resource {
    pub(super) value: Value,
    pub(super) position: FilePosition,
    /// The release and template, for an object of a chart.
    pub(super) chart: Option<ChartOrigin>,
    /// The earlier identities, oldest first.
    earlier: Vec<Earlier>,
    /// The added prefixes and suffixes, in order.
    pub(super) prefixes: Vec<String>,
    pub(super) suffixes: Vec<String>,
    /// Whether the name ends with a hash of the content.
    pub(super) hashed: bool,
    /// The names of the `vars` that take their value from this object.
    pub(super) vars: Vec<String>,
    /// The positions of the object before a generator merged into it or replaced it.
    pub(super) places_before: Vec<FilePosition>,
    /// The object's state in each kustomization, the innermost first; empty when no trail is
    /// recorded.
    pub(super) stages: Vec<Stage>,
}

/// One kustomization that changed an object, and the object's state in it.
#[derive(Clone, Debug)]
pub(crate) struct Stage {
    /// The directory of the kustomization.
    pub(crate) folder: String,
    /// The file of the kustomization.
    pub(super) source: Arc<Source>,
    /// The object after the patches of this kustomization, before its other changes.
    pub(super) resource: Resource,
}

impl Resource {
    pub(super) fn new(value: Value, position: FilePosition) -> Self {
        Self {
            value,
            position,
            chart: None,
            earlier: Vec::new(),
            prefixes: Vec::new(),
            suffixes: Vec::new(),
            hashed: false,
            vars: Vec::new(),
            places_before: Vec::new(),
            stages: Vec::new(),
        }
    }

    /// Whether both are the same file in `crds/` of two releases, which Helm installs once.
    pub(super) fn repeats_definition(&self, first: &Self) -> bool {
        self.is_in_crds() && first.is_in_crds() && self.value == first.value
    }

    /// Whether the object is from a file in `crds/` of a chart.
    pub(super) fn is_in_crds(&self) -> bool {
        self.chart.as_ref().is_some_and(|chart| chart.is_in_crds())
    }

    fn text(&self, field: &str) -> &str {
        self.value.get(field).and_then(Value::as_str).unwrap_or_default()
    }

    fn meta_text(&self, field: &str) -> &str {
        self.value["metadata"].get(field).and_then(Value::as_str).unwrap_or_default()
    }

    pub(super) fn kind(&self) -> &str {
        self.text("kind")
    }

    pub(super) fn api_version(&self) -> &str {
        self.text("apiVersion")
    }

    pub(super) fn name(&self) -> &str {
        self.meta_text("name")
    }

    /// The namespace as written; empty when there is none.
    pub(super) fn namespace(&self) -> &str {
        self.meta_text("namespace")
    }

    /// Whether the kind has no namespaces.
    pub(super) fn is_cluster_scoped(&self) -> bool {
        let kind = GroupKind::from_api_version(self.api_version(), self.kind());
        kinds::lookup(&kind).is_some_and(|info| !info.namespaced)
    }

    fn effective_namespace(&self) -> &str {
        match self.namespace() {
            _ if self.is_cluster_scoped() => NO_NAMESPACE,
            "" => DEFAULT_NAMESPACE,
            namespace => namespace,
        }
    }

    fn id_with(&self, kind: &str, name: &str, namespace: &str) -> Id {
        let api_version = self.api_version();
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        Id {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
            namespace: namespace.to_owned(),
        }
    }

    /// The current identity.
    pub(super) fn id(&self) -> Id {
        self.id_with(self.kind(), self.name(), self.effective_namespace())
    }

    /// The earlier identities, oldest first.
    pub(super) fn earlier_ids(&self) -> Vec<Id> {
        self.earlier.iter().map(|e| self.id_with(&e.kind, &e.name, &e.namespace)).collect()
    }

    /// All identities, the current one last.
    pub(super) fn ids(&self) -> Vec<Id> {
        let mut ids = self.earlier_ids();
        ids.push(self.id());
        ids
    }

    /// Whether this is the current or an earlier identity.
    pub(super) fn has_id(&self, id: &Id) -> bool {
        // Most objects have another name, which is found without allocating.
        (self.name() == id.name || self.earlier.iter().any(|earlier| earlier.name == id.name))
            && self.ids().contains(id)
    }

    /// The name of the first identity.
    pub(super) fn first_name(&self) -> &str {
        self.earlier.first().map_or_else(|| self.name(), |earlier| &earlier.name)
    }

    /// The first identity.
    pub(super) fn first_id(&self) -> Id {
        match self.earlier.first() {
            Some(e) => self.id_with(&e.kind, &e.name, &e.namespace),
            None => self.id(),
        }
    }

    /// The earlier names of the object.
    pub(super) fn earlier_names(&self) -> BTreeSet<&str> {
        self.earlier.iter().map(|e| e.name.as_str()).collect()
    }

    /// Records the current identity, before it changes.
    pub(super) fn remember(&mut self) {
        self.earlier.push(Earlier {
            kind: self.kind().to_owned(),
            name: self.name().to_owned(),
            namespace: self.effective_namespace().to_owned(),
        });
    }

    /// Records the object's state in a kustomization.
    pub(super) fn enter(&mut self, folder: &str, source: &Arc<Source>) {
        let mut stages = std::mem::take(&mut self.stages);
        let (folder, source) = (folder.to_owned(), source.clone());
        stages.push(Stage { folder, source, resource: self.clone() });
        self.stages = stages;
    }

    /// Takes over the history of the object that this one replaces.
    pub(super) fn inherit(&mut self, other: &Self) {
        self.chart = other.chart.clone();
        self.earlier = other.earlier.clone();
        self.prefixes = other.prefixes.clone();
        self.suffixes = other.suffixes.clone();
        self.hashed = self.hashed && other.hashed;
        self.vars = other.vars.clone();
        self.places_before = other.places_before.clone();
        self.places_before.push(other.position.clone());
        self.stages = other.stages.clone();
    }

    fn meta(&mut self) -> Option<&mut Map<String, Value>> {
        let object = self.value.as_object_mut()?;
        object.entry("metadata").or_insert_with(|| Map::new().into()).as_object_mut()
    }

    pub(super) fn set_kind(&mut self, kind: &str) {
        if let Some(object) = self.value.as_object_mut() {
            object.insert("kind".to_owned(), kind.into());
        }
    }

    pub(super) fn set_name(&mut self, name: &str) {
        self.set_meta("name", name);
    }

    pub(super) fn set_namespace(&mut self, namespace: &str) {
        self.set_meta("namespace", namespace);
    }

    /// Sets a field of the metadata; an empty text removes it.
    fn set_meta(&mut self, field: &str, text: &str) {
        let Some(meta) = self.meta() else { return };
        match text {
            "" => meta.remove(field),
            text => meta.insert(field.to_owned(), text.into()),
        };
    }

    /// A map in the metadata (`labels`, `annotations`).
    pub(super) fn meta_map(&self, field: &str) -> Option<&Map<String, Value>> {
        self.value["metadata"].get(field)?.as_object()
    }

    /// Converts numbers and booleans in the annotations to text.
    pub(super) fn annotations_to_texts(&mut self) {
        let annotations = self.value.pointer_mut("/metadata/annotations");
        let annotations = annotations.and_then(Value::as_object_mut);
        for value in annotations.into_iter().flat_map(Map::values_mut) {
            if value.is_number() || value.is_boolean() {
                *value = value.to_string().into();
            }
        }
    }

    /// Whether the author marked the object as local, so that it is not applied to the cluster.
    pub(super) fn is_local(&self) -> bool {
        let mark = self.meta_map("annotations");
        let mark = mark.and_then(|map| map.get("config.kubernetes.io/local-config"));
        mark.is_some_and(|value| value != "false" && *value != false)
    }

    /// The name of the object in messages.
    pub(super) fn shown(&self) -> String {
        match self.namespace() {
            "" => format!("{} {:?}", self.kind(), self.name()),
            namespace => format!("{} {:?} in {namespace:?}", self.kind(), self.name()),
        }
    }
}

/// Adds objects to others; returns those that exist already, each with the position of the existing
/// object. `known` has the index of each object of `set`.
pub(super) fn append(
    set: &mut Vec<Resource>,
    known: &mut BTreeMap<Id, usize>,
    more: impl IntoIterator<Item = Resource>,
) -> Vec<(Resource, FilePosition)> {
    let mut twice = Vec::new();
    for resource in more {
        let id = resource.id();
        if let Some(at) = known.get(&id) {
            if !resource.repeats_definition(&set[*at]) {
                twice.push((resource, set[*at].position.clone()));
            }
            continue;
        }
        known.insert(id, set.len());
        set.push(resource);
    }
    twice
}
