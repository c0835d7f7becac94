//! Writes a change into the generators of ConfigMaps and Secrets: into literals, files and lists of
//! variables.
//!
//! A change of a generated object changes the input of its generator. The object's name ends with a
//! hash of its content, so the object gets another name, and the references to it are updated.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Map, Value, json};

use super::{
    document::{Fault, UNSUITED},
    proof::texts_between,
    site::{Candidate, Change, Site},
    tree::Tree,
};
use crate::{
    Files as _, PathContent,
    kustomize::{self, FilePosition},
};

/// Changes the entries of generators that contain a value; a value without an entry is added to the
/// last one.
pub(super) fn entries<'a>(site: &Site<'a>, change: &Change<'_>) -> Vec<Candidate<'a>> {
    let generators: Vec<&FilePosition> = site.generators().collect();
    let Some(last) = generators.first() else { return Vec::new() };
    let is_secret = last.prefix.starts_with("secretGenerator");
    let mut tree = site.tree();
    let mut write = || -> Result<(), Fault> {
        for (key, text) in texts_between(&change.old, &change.new, "/data") {
            let text = match (text, is_secret) {
                (Some(text), true) => Some(decoded(&text).ok_or(UNSUITED)?),
                (text, _) => text,
            };
            let says = |position: &&&FilePosition| {
                let tree = &mut site.tree();
                Entry::of(tree, position).find(tree, &key).is_some()
            };
            let position = generators.iter().find(says).unwrap_or(last);
            Entry::of(&mut tree, position).write(&mut tree, &key, text.as_deref())?;
        }
        for field in ["labels", "annotations"] {
            let texts = texts_between(&change.old, &change.new, &format!("/metadata/{field}"));
            if !texts.is_empty() {
                let entry = Entry::of(&mut tree, last);
                entry.edit(&mut tree, |entry| set_options(entry, field, &texts))?;
            }
        }
        Ok(())
    };
    let written = write();
    let (file, line) = (last.source.path.clone(), last.line);
    let at = model::Problem { file, line, field: last.prefix.clone(), ..Default::default() };
    vec![Candidate { at, tree: written.map(|()| tree) }]
}

/// The file and the line from which a generator takes the value of a key.
pub(super) fn line_of(site: &Site<'_>, key: &str) -> Option<(String, u32)> {
    let tree = &mut site.tree();
    site.generators().find_map(|position| match Entry::of(tree, position).find(tree, key)? {
        EntryForm::File(_, path) => Some((path, 1)),
        EntryForm::Literal(number) => {
            let path = &position.source.path;
            let positions = crate::yaml::positions(tree.text(path).ok()?.as_bytes());
            Some((
                path.clone(),
                positions.first()?.line_of(&format!("{}.literals[{number}]", position.prefix)),
            ))
        }
        EntryForm::Variables(path) => {
            let (line, _) =
                (1..).zip(tree.text(&path).ok()?.lines()).find(|(_, line)| names(line, key))?;
            Some((path, line))
        }
    })
}

fn decoded(text: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(text).ok()?).ok()
}

fn set_options(
    entry: &mut Map<String, Value>,
    field: &str,
    texts: &std::collections::BTreeMap<String, Option<String>>,
) -> Option<()> {
    let options = entry.entry("options").or_insert_with(|| json!({})).as_object_mut()?;
    let map = options.entry(field).or_insert_with(|| json!({})).as_object_mut()?;
    for (name, text) in texts {
        match text {
            Some(text) => map.insert(name.clone(), text.clone().into()),
            None => map.remove(name),
        };
    }
    Some(())
}

/// One entry of a list of generators.
struct Entry {
    /// The path of the kustomization.
    file: String,
    /// `/configMapGenerator/0`
    pointer: String,
    value: Value,
}

/// The form in which an entry contains the value of a key.
enum EntryForm {
    /// A literal, with its number.
    Literal(usize),
    /// A file, with its number in the list, and its path.
    File(usize, String),
    /// A list of variables, with its path.
    Variables(String),
}

impl Entry {
    fn of(tree: &mut Tree<'_>, position: &FilePosition) -> Self {
        let file = position.source.path.clone();
        let pointer = format!("/{}", position.prefix.replace('[', "/").replace(']', ""));
        let value = tree.value(&file).pointer(&pointer).cloned().unwrap_or_default();
        Self { file, pointer, value }
    }

    fn path(&self, reference: &str) -> Option<String> {
        let (folder, _) = self.file.rsplit_once('/').unwrap_or(("", &self.file));
        kustomize::resolve(folder, reference).ok()
    }

    fn texts(&self, field: &str) -> Vec<&str> {
        let list = self.value.get(field).and_then(Value::as_array);
        list.into_iter().flatten().filter_map(Value::as_str).collect()
    }

    fn find(&self, tree: &mut Tree<'_>, key: &str) -> Option<EntryForm> {
        self.entry_form(key).or_else(|| self.variables(tree, key))
    }

    fn entry_form(&self, key: &str) -> Option<EntryForm> {
        let is_it = |text: &&str| text.split_once('=').is_some_and(|(name, _)| name == key);
        if let Some(number) = self.texts("literals").iter().position(is_it) {
            return Some(EntryForm::Literal(number));
        }
        let files = self.texts("files").into_iter().enumerate();
        let mut files = files.map(|(number, text)| match text.split_once('=') {
            Some((name, path)) => (number, name, path),
            None => (number, text.rsplit('/').next().unwrap_or(text), text),
        });
        if let Some((number, _, path)) = files.find(|(_, name, _)| *name == key) {
            return Some(EntryForm::File(number, self.path(path)?));
        }
        None
    }

    fn variables(&self, tree: &mut Tree<'_>, key: &str) -> Option<EntryForm> {
        let single = self.value.get("env").and_then(Value::as_str);
        let paths = self.texts("envs").into_iter().chain(single);
        let mut paths = paths.filter_map(|path| self.path(path));
        let has = |path: &String| match tree.find(path) {
            PathContent::File(bytes) => {
                String::from_utf8_lossy(&bytes).lines().any(|line| names(line, key))
            }
            _ => false,
        };
        paths.find(has).map(EntryForm::Variables)
    }

    fn edit(
        &self,
        tree: &mut Tree<'_>,
        change: impl FnOnce(&mut Map<String, Value>) -> Option<()>,
    ) -> Result<(), Fault> {
        tree.edit(&self.file, 0, |file| change(file.pointer_mut(&self.pointer)?.as_object_mut()?))
    }

    /// Sets the value of a key in the entry, or removes it.
    fn write(&self, tree: &mut Tree<'_>, key: &str, text: Option<&str>) -> Result<(), Fault> {
        match (self.find(tree, key), text) {
            (Some(EntryForm::File(_, path)), Some(text)) => {
                tree.text(&path)?;
                tree.put(&path, text);
                Ok(())
            }
            (Some(EntryForm::File(number, _)), None) => self.drop(tree, "files", number),
            (Some(EntryForm::Variables(path)), text) => {
                let new = with_variable(&tree.text(&path)?, key, text).ok_or(UNSUITED)?;
                tree.put(&path, new);
                Ok(())
            }
            (Some(EntryForm::Literal(number)), None) => self.drop(tree, "literals", number),
            (Some(EntryForm::Literal(number)), Some(text)) => self.edit(tree, |entry| {
                *entry.get_mut("literals")?.get_mut(number)? = literal(key, text).into();
                Some(())
            }),
            (None, Some(text)) => self.edit(tree, |entry| {
                let literals = entry.entry("literals").or_insert_with(|| json!([]));
                literals.as_array_mut()?.push(literal(key, text).into());
                Some(())
            }),
            (None, None) => Err(UNSUITED.to_owned()),
        }
    }

    fn drop(&self, tree: &mut Tree<'_>, list: &str, number: usize) -> Result<(), Fault> {
        self.edit(tree, |entry| {
            let items = entry.get_mut(list)?.as_array_mut()?;
            items.remove(number);
            if items.is_empty() {
                entry.remove(list);
            }
            Some(())
        })
    }
}

/// `key=text`. Quotes around the whole text would be removed by the generator, so such a text gets
/// additional quotes.
fn literal(key: &str, text: &str) -> String {
    let is_quoted =
        |quote: char| text.len() > 1 && text.starts_with(quote) && text.ends_with(quote);
    match is_quoted('"') || is_quoted('\'') {
        true => format!("{key}=\"{text}\""),
        false => format!("{key}={text}"),
    }
}

fn names(line: &str, key: &str) -> bool {
    line.trim_start().split_once('=').map_or(line.trim(), |(name, _)| name) == key
}

/// The list of variables after a change of one variable; `None` when the new value has several
/// lines.
fn with_variable(text: &str, key: &str, new: Option<&str>) -> Option<String> {
    if new.is_some_and(|new| new.contains(['\n', '\r'])) {
        return None;
    }
    let line = |line: &str| -> String {
        let end = &line[line.trim_end_matches(['\n', '\r']).len()..];
        match new.filter(|_| names(line, key)) {
            Some(new) => format!("{key}={new}{end}"),
            None if names(line, key) => String::new(),
            None => line.to_owned(),
        }
    };
    Some(text.split_inclusive('\n').map(line).collect())
}
