//! Follows one object through the kustomizations that change it, with the entries that concern it:
//! the places to edit for a change of the object.

use std::sync::Arc;

use model::{GroupKind, Key, Problem};
use serde_json::{Map, Value};

use super::{
    Files, PathContent,
    budget::Budget,
    build,
    fields::{Label, Patch, Target, Texts},
    file::Kustomization,
    folders::resolve,
    resource::{FilePosition, Resource, Stage},
    select::Matcher,
};
use crate::yaml;

/// The origin of an object, and the kustomizations that changed it.
#[derive(Clone, Debug)]
pub(crate) struct Trail {
    /// The positions of the object, the latest first: entries of generators, and a file.
    pub(crate) positions: Vec<FilePosition>,
    /// The kustomizations that changed the object, the outermost first.
    pub(crate) stages: Vec<Stage>,
}

/// A patch that concerns an object.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The list in the kustomization that contains the patch.
    pub(crate) list: &'static str,
    /// The number of the patch in this list.
    pub(crate) number: usize,
    /// The file of the patch; absent for a patch in the kustomization itself.
    pub(crate) path: Option<String>,
    /// The documents of the patch that concern the object.
    pub(crate) documents: Vec<usize>,
    /// Whether the patch concerns only this object.
    pub(crate) is_alone: bool,
    /// Whether the patch is a JSON patch.
    pub(crate) is_json: bool,
}

/// Finds the trail of the object that `is_meant` selects, in the kustomization of a directory.
pub(crate) fn trail(
    folder: &str,
    files: &mut dyn Files,
    is_meant: &dyn Fn(&Value) -> bool,
) -> Option<Trail> {
    let made = build::trace(files, folder);
    let Resource { position, places_before, mut stages, .. } =
        made.set.into_iter().find(|resource| is_meant(&resource.value))?;
    stages.reverse();
    let positions = std::iter::once(position).chain(places_before.into_iter().rev()).collect();
    Some(Trail { positions, stages })
}

/// The field with which a kustomization adds labels to the selectors of an object; the outermost
/// one when there are several.
pub fn selector_labels(folder: &str, files: &mut dyn Files, key: &Key) -> Option<Problem> {
    let is_it = |value: &Value| {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let kind = GroupKind::from_api_version(&text(&value["apiVersion"]), &text(&value["kind"]));
        let namespace = Some(text(&value["metadata"]["namespace"])).filter(|n| !n.is_empty());
        let namespace = namespace.unwrap_or_else(|| "default".to_owned());
        kind == key.kind && value["metadata"]["name"] == *key.name && *namespace == *key.namespace
    };
    let stages = trail(folder, files, &is_it)?.stages;
    stages.iter().find_map(|stage| {
        let file = Kustomization::read(stage.source.clone()).ok()?;
        let mut problems = Vec::new();
        let common: Texts = file.one("commonLabels", &mut problems);
        let mut labels = file.list::<Label>("labels", &mut problems).into_iter();
        let field = match common.is_empty() {
            false => Some("commonLabels".to_owned()),
            true => labels.find(|(_, label)| label.include_selectors).map(|(field, _)| field),
        };
        field.map(|field| stage.at(&field))
    })
}

impl Stage {
    /// The path of the kustomization.
    pub(crate) fn path(&self) -> &str {
        &self.source.path
    }

    /// The object after the patches of this kustomization, before its other changes.
    pub(crate) fn value(&self) -> &Value {
        &self.resource.value
    }

    /// The position of a field of the kustomization, as a problem without a message.
    pub(crate) fn at(&self, field: &str) -> Problem {
        match Kustomization::read(self.source.clone()) {
            Ok(file) => file.problem(field, ""),
            Err(_) => Problem { file: self.source.path.clone(), ..Problem::default() },
        }
    }

    /// Whether the object has or had this name.
    pub(crate) fn is_called(&self, name: &str) -> bool {
        self.resource.ids().iter().any(|id| id.name == name)
    }

    /// The beginning of a new patch for the object: kind, name and namespace.
    pub(crate) fn head(&self) -> Map<String, Value> {
        let text = |text: &str| Value::from(text);
        let mut meta = Map::from_iter([("name".to_owned(), text(self.resource.name()))]);
        if !self.resource.namespace().is_empty() {
            meta.insert("namespace".to_owned(), text(self.resource.namespace()));
        }
        Map::from_iter([
            ("apiVersion".to_owned(), text(self.resource.api_version())),
            ("kind".to_owned(), text(self.resource.kind())),
            ("metadata".to_owned(), meta.into()),
        ])
    }

    /// The `target` of a JSON patch for the object.
    pub(crate) fn target(&self) -> Map<String, Value> {
        let id = self.resource.id();
        let fields = [
            ("group", id.group.as_str()),
            ("version", &id.version),
            ("kind", &id.kind),
            ("name", &id.name),
            ("namespace", self.resource.namespace()),
        ];
        let selectors = fields.into_iter().filter(|(_, text)| !text.is_empty());
        selectors.map(|(field, text)| (field.to_owned(), text.into())).collect()
    }

    /// The patches of this kustomization that concern the object.
    pub(crate) fn patches(&self, files: &mut dyn Files) -> Vec<Entry> {
        let Ok(file) = Kustomization::read(self.source.clone()) else { return Vec::new() };
        let mut entries = Vec::new();
        // Problems of the kustomization were reported when it was rendered.
        let mut problems = Vec::new();
        for list in ["patches", "patchesJson6902"] {
            let patches = file.list::<Patch>(list, &mut problems).into_iter().enumerate();
            entries.extend(
                patches.filter_map(|(number, (_, patch))| self.entry(list, number, &patch, files)),
            );
        }
        let list = "patchesStrategicMerge";
        for (number, (_, text)) in file.list::<String>(list, &mut problems).into_iter().enumerate()
        {
            let itself = yaml::documents(text.as_bytes());
            let patch = match itself.is_ok_and(|all| all.iter().any(Value::is_object)) {
                true => Patch { patch: text, ..Patch::default() },
                false => Patch { path: text, ..Patch::default() },
            };
            entries.extend(self.entry(list, number, &patch, files));
        }
        entries
    }

    fn entry(
        &self,
        list: &'static str,
        number: usize,
        patch: &Patch,
        files: &mut dyn Files,
    ) -> Option<Entry> {
        let path = match patch.path.as_str() {
            "" => None,
            path => Some(resolve(&self.folder, path).ok()?),
        };
        let bytes = match path.as_deref().map(|path| files.find(path)) {
            None => Arc::from(patch.patch.as_bytes()),
            Some(PathContent::File(bytes)) => bytes,
            Some(_) => return None,
        };
        let all = yaml::documents(&bytes).ok()?;
        let is_json = all.iter().any(Value::is_array);
        let documents: Vec<usize> = match &patch.target {
            Some(target) => Matcher::new(target, &mut Budget::default())
                .is_ok_and(|matcher| matcher.matches(&self.resource))
                .then(|| (0..all.len()).collect())?,
            None => (0..all.len()).filter(|at| self.is_named(&all[*at])).collect(),
        };
        let is_alone = documents.len() == all.len()
            && patch.target.as_ref().is_none_or(|target| self.is_only(target));
        let entry = Entry { list, number, path, documents, is_alone, is_json };
        (!entry.documents.is_empty()).then_some(entry)
    }

    /// Whether a patch without a target concerns the object.
    fn is_named(&self, patch: &Value) -> bool {
        let patch = Resource::new(patch.clone(), self.resource.position.clone());
        self.resource.ids().contains(&patch.id())
    }

    /// Whether a target selects the object by its full name.
    fn is_only(&self, target: &Target) -> bool {
        self.is_called(&target.name) && target.kind == self.resource.kind()
    }
}
