//! Finds the line that sets each field of an object: in the outermost kustomization or patch that
//! has its value, or else in the object's own file. Templates cannot be inverted, so a chart's
//! field is matched to a value by name and content, and otherwise belongs to the release.

use std::collections::BTreeMap;

use model::{Key, Object};
use serde_json::Value;

use super::{
    Repository, Rewritten, candidates::makes, document::list_path, generators, site::Site,
};
use crate::{
    Files as _, PathContent,
    helm::{Values, field_of, leaves, steps, text_of},
    kustomize::{Stage, image_parts},
    yaml::{self, Positions},
};

/// Maximum number of fields that are traced. Only the schemas of CRDs have more.
const FIELDS_MAX: usize = 5000;

/// The fields that identify an item of a list, by precedence.
const MERGE_KEYS: [&str; 4] = ["mountPath", "containerPort", "port", "name"];

/// A rendered object without default values, except those that its own file spells out.
pub fn as_in_file(repository: &Repository<'_>, now: &Rewritten, object: &Object) -> Value {
    let own = Site::of(repository, now, object.key()).and_then(|site| own_document(&site));
    super::lean::of(repository.kinds, own.as_ref().map(|own| &own.value), &object.value())
}

/// The file and the line of each scalar of `manifest`, by JSON pointer.
pub fn provenance(
    repository: &Repository<'_>,
    now: &Rewritten,
    key: &Key,
    manifest: &Value,
) -> BTreeMap<String, (String, u32)> {
    let Some(site) = Site::of(repository, now, key) else { return BTreeMap::new() };
    let overlays =
        Vec::from_iter(site.stages().iter().filter_map(|stage| Overlay::read(&site, stage)));
    let layers = site.release().into_iter().flat_map(|found| found.release.layers());
    let layers = Vec::from_iter(layers.filter_map(ValuesIndex::of));
    let own = own_document(&site);
    let locate = |field: &Field<'_>| {
        // Patches repeat the fields that identify an object or an item.
        let is_identity =
            ["apiVersion", "kind"].iter().chain(&MERGE_KEYS).any(|key| *key == field.name());
        (own.as_ref().filter(|_| is_identity).and_then(|own| own.sets(field)))
            .or_else(|| overlays.iter().find_map(|overlay| overlay.sets(field)))
            .or_else(|| generators::line_of(&site, field.pointer.strip_prefix("/data/")?))
            .or_else(|| layers.iter().find_map(|layer| layer.sets(field)))
            .or_else(|| own.as_ref().map(|own| own.at(&own.counterpart(field).0)))
            .unwrap_or_else(|| (site.found.file.clone(), site.found.line))
    };
    let entry = |(pointer, value): (String, &Value)| {
        let line =
            locate(&Field { manifest, path: steps(&pointer).collect(), pointer: &pointer, value });
        (pointer, line)
    };
    leaves(manifest).into_iter().take(FIELDS_MAX).map(entry).collect()
}

/// A scalar of the rendered object.
struct Field<'a> {
    manifest: &'a Value,
    pointer: &'a str,
    path: Vec<String>,
    value: &'a Value,
}

impl Field<'_> {
    fn name(&self) -> &str {
        self.path.last().map_or("", String::as_str)
    }

    /// Compares quantities by their amount: `0.5` is rendered as `500m`.
    fn equals(&self, other: &Value) -> bool {
        let [own, other] = [self.value, other].map(text_of);
        let amount = |text| model::Quantity::parse(text).ok().map(|amount| amount.as_milli());
        own == other
            || self.pointer.contains("/resources/")
                && amount(&own).is_some_and(|own| amount(&other) == Some(own))
    }
}

/// A YAML document with its line numbers.
struct Document {
    file: String,
    value: Value,
    positions: Positions,
    /// The path of `value` in the document, for an item of a List.
    prefix: String,
    /// The number of lines before the document's text, for an inline patch.
    offset: u32,
}

impl Document {
    fn parse(file: &str, bytes: &[u8], offset: u32) -> Vec<Self> {
        let values = yaml::read_manifests(bytes).map(|(all, _)| all).unwrap_or_default();
        let pairs = values.into_iter().zip(yaml::positions(bytes));
        pairs
            .map(|(one, positions)| Self {
                file: file.to_owned(),
                value: one.value,
                positions,
                prefix: String::new(),
                offset,
            })
            .collect()
    }

    fn read(site: &Site<'_>, file: &str) -> Vec<Self> {
        let PathContent::File(bytes) = site.tree().find(file) else { return Vec::new() };
        Self::parse(file, &bytes, 0)
    }

    fn at(&self, path: &str) -> (String, u32) {
        (self.file.clone(), self.offset + self.positions.line_of(&format!("{}{path}", self.prefix)))
    }

    /// The path of a field here, with its value; or the path of its nearest parent.
    fn counterpart(&self, field: &Field<'_>) -> (String, Option<&Value>) {
        if field.path[0] == "data"
            && let Some(text) = self.value["stringData"].get(field.name())
        {
            return (format!("[stringData][{}]", field.name()), Some(text));
        }
        let (mut rendered, mut here, mut path) = (field.manifest, &self.value, String::new());
        for step in &field.path {
            let index = step.parse::<usize>().ok().filter(|_| rendered.is_array());
            rendered = index.map_or(&rendered[step], |index| &rendered[index]);
            let next = match index {
                Some(index) => {
                    same_item(here, rendered, index).map(|at| (at.to_string(), &here[at]))
                }
                None => here.get(step).map(|value| (step.clone(), value)),
            };
            let Some((step, value)) = next else { return (path, None) };
            path += &format!("[{step}]");
            here = value;
        }
        (path, Some(here))
    }

    /// The line at which this manifest or patch gives a field its value.
    fn sets(&self, field: &Field<'_>) -> Option<(String, u32)> {
        let Some(operations) = self.value.as_array() else {
            let (path, value) = self.counterpart(field);
            return (field.equals(value?) || path.starts_with("[stringData]"))
                .then(|| self.at(&path));
        };
        operations.iter().enumerate().rev().find_map(|(number, operation)| {
            let target = Vec::from_iter(steps(operation["path"].as_str()?));
            let is_below = target.iter().zip(&field.path).all(|(a, b)| a == b || a == "-");
            let rest = String::from_iter(
                field.pointer.split('/').skip(1 + target.len()).map(|step| format!("/{step}")),
            );
            (is_below
                && operation["op"] != "test"
                && field.equals(operation["value"].pointer(&rest)?))
            .then(|| self.at(&format!("[{number}].value.{}", field_of(&rest))))
        })
    }
}

/// The index in `list` of the item that is rendered at `index`; merging reorders items.
fn same_item(list: &Value, rendered: &Value, index: usize) -> Option<usize> {
    let items = list.as_array()?;
    let key = MERGE_KEYS.iter().find(|key| rendered.get(key).is_some());
    let is_same = |item: &Value| key.is_none_or(|key| item[key] == rendered[key]);
    items
        .get(index)
        .filter(|item| is_same(item))
        .map(|_| index)
        .or_else(|| items.iter().position(is_same))
}

fn own_document(site: &Site<'_>) -> Option<Document> {
    let (mut document, items) = if site.found.made_by.is_some() {
        let position = site.object_position().ok()?;
        (
            Document::read(site, &position.file).into_iter().nth(position.document)?,
            position.list_path,
        )
    } else {
        Document::read(site, &site.found.file).into_iter().find_map(|document| {
            list_path(site.repository.kinds, &document.value, &site.key)
                .map(|items| (document, items))
        })?
    };
    for index in items {
        document.value = document.value["items"][index].clone();
        document.prefix += &format!("[items][{index}]");
    }
    Some(document)
}

/// A kustomization, with its patches for the object.
struct Overlay<'a> {
    stage: &'a Stage,
    file: Document,
    patches: Vec<Document>,
}

impl<'a> Overlay<'a> {
    fn read(site: &Site<'_>, stage: &'a Stage) -> Option<Self> {
        let file = Document::read(site, stage.path()).into_iter().next()?;
        let mut patches = Vec::new();
        for entry in stage.patches(&mut site.tree()) {
            let all =
                entry.path.as_ref().map(|path| Document::read(site, path)).unwrap_or_else(|| {
                    let item = &file.value[entry.list][entry.number];
                    let text = text_of(item.get("patch").unwrap_or(item));
                    let (_, line) = file.at(&format!("{}[{}].patch", entry.list, entry.number));
                    // A block scalar starts below its key.
                    let is_below = text.contains('\n') && item.is_object();
                    Document::parse(
                        stage.path(),
                        text.as_bytes(),
                        line.saturating_sub((!is_below).into()),
                    )
                });
            patches.extend(
                all.into_iter()
                    .enumerate()
                    .filter(|(at, _)| entry.documents.contains(at))
                    .map(|(_, patch)| patch),
            );
        }
        Some(Self { stage, file, patches })
    }

    fn sets(&self, field: &Field<'_>) -> Option<(String, u32)> {
        let setting = self.setting(field).map(|path| self.file.at(&path));
        setting.or_else(|| self.patches.iter().rev().find_map(|patch| patch.sets(field)))
    }

    /// The path of the kustomization's own setting for a field.
    fn setting(&self, field: &Field<'_>) -> Option<String> {
        let (file, name) = (&self.file.value, field.name());
        let item = |list: &str, is_it: &dyn Fn(&Value) -> bool| {
            file[list].as_array()?.iter().rposition(is_it)
        };
        let first = |of: &Value, keys: &[&str]| {
            keys.iter().find(|key| of.get(key).is_some()).map(|key| (*key).to_owned())
        };
        let common = |map: &str| field.equals(&file[map][name]).then(|| format!("{map}[{name}]"));
        match Vec::from_iter(field.path.iter().map(String::as_str))[..] {
            ["metadata", "namespace"] => first(file, &["namespace"]),
            ["metadata", "name"] => first(file, &["namePrefix", "nameSuffix"]),
            ["spec", "replicas"] => {
                item("replicas", &|one| self.stage.is_called(&text_of(&one["name"])))
                    .map(|at| format!("replicas[{at}].count"))
            }
            [.., "annotations", _] => common("commonAnnotations"),
            [.., "labels" | "matchLabels" | "selector", _] => {
                item("labels", &|one| field.equals(&one["pairs"][name]))
                    .map(|at| format!("labels[{at}].pairs[{name}]"))
                    .or_else(|| common("commonLabels"))
            }
            [.., "image"] => {
                let at = item("images", &|one| makes(one, &text_of(field.value)))?;
                first(&file["images"][at], &["digest", "newTag", "newName"])
                    .map(|key| format!("images[{at}].{key}"))
            }
            _ => None,
        }
    }
}

/// The scalars of a values file by their text, each with its path in lower case and its line.
struct ValuesIndex<'a> {
    file: &'a str,
    scalars: BTreeMap<String, Vec<(Vec<String>, u32)>>,
}

impl<'a> ValuesIndex<'a> {
    fn of(values: &'a Values) -> Option<Self> {
        let positions = yaml::positions(&values.bytes)
            .into_iter()
            .next()
            .filter(|_| !values.path.is_empty())?;
        let mut scalars = BTreeMap::<_, Vec<_>>::new();
        for (pointer, value) in leaves(&values.value) {
            let line = positions.line_of(&field_of(&format!("{}{pointer}", values.root)));
            scalars
                .entry(text_of(value))
                .or_default()
                .push((steps(&pointer.to_lowercase()).collect(), line));
        }
        Some(Self { file: &values.path, scalars })
    }

    /// The equal value whose path ends most like the field's, unless several do.
    fn sets(&self, field: &Field<'_>) -> Option<(String, u32)> {
        let text =
            Some(text_of(field.value)).filter(|text| !text.is_empty() && field.path.len() > 1)?;
        let tag =
            Some(image_parts(&text).1).filter(|tag| field.name() == "image" && !tag.is_empty());
        let equal = self.scalars.get(&text).or_else(|| self.scalars.get(tag?))?;
        let likeness = |path: &[String]| {
            let pairs = path.iter().rev().zip(field.path.iter().rev());
            pairs
                .take_while(|(key, step)| {
                    key.contains(step.to_lowercase().trim_end_matches('s'))
                        || tag.is_some() && key.ends_with("tag")
                })
                .count()
        };
        let mut ranked = Vec::from_iter(equal.iter().map(|(path, line)| (likeness(path), *line)));
        ranked.sort_unstable();
        // Small numbers and booleans are everywhere, so their names must be alike too.
        let (rank, line) = ranked.pop().filter(|(rank, _)| *rank > 0 || field.value.is_string())?;
        ranked.last().is_none_or(|(second, _)| *second < rank).then(|| (self.file.to_owned(), line))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn chart_value_is_found_only_if_it_is_unambiguous() {
        let text =
            "timeout: 2\nreplicaCount: 2\nimage:\n  tag: '2'\na: same\nb: same\nhost: shop\n";
        let values = Values::read("values.yaml", text.as_bytes().into()).unwrap();
        let index = ValuesIndex::of(&values).unwrap();
        let line = |pointer, value: Value| {
            let field = Field {
                manifest: &Value::Null,
                pointer,
                path: steps(pointer).collect(),
                value: &value,
            };
            index.sets(&field).map(|(_, line)| line)
        };
        assert_eq!(line("/spec/replicas", json!(2)), Some(2));
        assert_eq!(line("/spec/image", json!("web:2")), Some(4));
        assert_eq!(line("/data/site", json!("shop")), Some(7));
        assert_eq!(line("/spec/port", json!(2)), None);
        assert_eq!(line("/data/x", json!("same")), None);
    }
}
