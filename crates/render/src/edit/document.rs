//! A text with its documents, and the text after a change of one document.

use kinds::Kinds;
use model::{GroupKind, Key};
use serde_json::Value;

use super::{
    emit::{self, Style},
    node::{self, Document, Kind},
    text::{self, Edits, ValuePosition},
};
use crate::yaml;

/// The reason why a text cannot be changed.
pub(super) type Fault = String;

/// The reason why the positions in a text do not show its whole meaning.
pub(super) const UNSUITED: &str = "this YAML cannot be edited automatically (anchor, alias or tag)";

/// A parsed text: its documents, as values and as positions.
pub(super) struct DocumentText<'t> {
    text: &'t str,
    mark: &'t str,
    pub(super) documents: Vec<(Document, Value)>,
}

impl<'t> DocumentText<'t> {
    pub(super) fn of(whole: &'t str) -> Result<Self, Fault> {
        let text = whole.strip_prefix('\u{feff}').unwrap_or(whole);
        let values = yaml::documents(text.as_bytes()).map_err(|fault| fault.message)?;
        let documents = node::documents(text).unwrap_or_default();
        if documents.len() != values.len() {
            return Err(UNSUITED.to_owned());
        }
        let mark = &whole[..whole.len() - text.len()];
        Ok(Self { text, mark, documents: documents.into_iter().zip(values).collect() })
    }

    /// The text in which one document has the value `new`; unchanged parts keep their bytes.
    fn with(&self, number: usize, new: &Value) -> String {
        let (document, old) = &self.documents[number];
        let mut edits = Edits::new(self.text, text::style(self.text, &document.root));
        edits.value(&document.root, old, new, &ValuePosition::Document);
        self.mark.to_owned() + &edits.finish()
    }

    /// The text without one document; `None` when no document is left.
    fn without(&self, number: usize) -> Option<String> {
        if self.documents.len() == 1 {
            return None;
        }
        let mut edits = Edits::new(self.text, Style::default());
        let start = if number == 0 { 0 } else { self.documents[number].0.start };
        let end = self.documents.get(number + 1).map_or(self.text.len(), |(next, _)| next.start);
        // The first document needs no marker before it, and the last document none after it.
        let end = match number == 0 && self.text[end..].starts_with("---") {
            true => edits.next_line(end),
            false => end,
        };
        edits.cut(edits.line_start(start)..end);
        Some(self.mark.to_owned() + &edits.finish())
    }
}

/// The position of an object in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ObjectPosition {
    pub(super) file: String,
    /// The number of the document.
    pub(super) document: usize,
    /// Inside lists: the index of the item in each list on the path.
    pub(super) list_path: Vec<usize>,
}

impl ObjectPosition {
    /// Finds an object in a text.
    pub(super) fn find(file: &str, text: &str, kinds: &Kinds, key: &Key) -> Result<Self, Fault> {
        let read = DocumentText::of(text)?;
        let search = |(at, (_, value)): (usize, &(Document, Value))| {
            Some((at, list_path(kinds, value, key)?))
        };
        let found = read.documents.iter().enumerate().find_map(search);
        let (document, list_path) = found.ok_or("the object is generated from other files")?;
        Ok(Self { file: file.to_owned(), document, list_path })
    }

    /// The object in its document.
    pub(super) fn of<'v>(&self, document: &'v mut Value) -> Option<&'v mut Value> {
        self.list_path.iter().try_fold(document, |value, at| value.get_mut("items")?.get_mut(at))
    }
}

/// The indexes that lead to an object through lists; empty when the document is the object itself.
pub(super) fn list_path(kinds: &Kinds, value: &Value, key: &Key) -> Option<Vec<usize>> {
    if let Some(items) = value.get("items").and_then(Value::as_array) {
        let found = |(at, item): (usize, &Value)| Some((at, list_path(kinds, item, key)?));
        let (at, mut list_path) = items.iter().enumerate().find_map(found)?;
        list_path.insert(0, at);
        return Some(list_path);
    }
    (key_of(kinds, value) == *key).then(Vec::new)
}

/// The key that an object has in the cluster.
pub(super) fn key_of(kinds: &Kinds, value: &Value) -> Key {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let kind = GroupKind::from_api_version(&text(&value["apiVersion"]), &text(&value["kind"]));
    let meta = &value["metadata"];
    let namespaced = kinds.lookup(&kind).is_none_or(|info| info.namespaced);
    let namespace = match text(&meta["namespace"]) {
        _ if !namespaced => String::new(),
        namespace if namespace.is_empty() => "default".to_owned(),
        namespace => namespace,
    };
    Key::new(kind, &namespace, &text(&meta["name"]))
}

/// The text after a change of one document.
pub(super) fn changed(
    whole: &str,
    number: usize,
    change: impl FnOnce(&mut Value) -> Option<()>,
) -> Result<String, Fault> {
    let read = DocumentText::of(whole)?;
    let mut new = read.documents.get(number).ok_or(UNSUITED)?.1.clone();
    change(&mut new).ok_or(UNSUITED)?;
    Ok(read.with(number, &new))
}

/// The text of a field in the first document that has it.
pub(crate) fn text_of_field(whole: &str, field: &str) -> Option<String> {
    let read = DocumentText::of(whole).ok()?;
    let entries = read.documents.iter().flat_map(|(document, _)| match &document.root.kind {
        Kind::Map { entries, .. } => entries.as_slice(),
        _ => &[],
    });
    let entry = entries.into_iter().find(|entry| entry.key == field)?;
    Some(read.text[entry.start..entry.value.end].to_owned())
}

/// The text without one field in all documents; `None` when the text cannot be edited.
pub(crate) fn without_field(whole: &str, field: &str) -> Option<String> {
    let read = DocumentText::of(whole).ok()?;
    let mut edits = Edits::new(read.text, Style::default());
    for (document, value) in &read.documents {
        let mut new = value.clone();
        new.as_object_mut()?.remove(field);
        edits.value(&document.root, value, &new, &ValuePosition::Document);
    }
    Some(read.mark.to_owned() + &edits.finish())
}

/// The text without one of its objects; `None` when nothing is left.
pub(super) fn removed(
    whole: &str,
    object_position: &ObjectPosition,
) -> Result<Option<String>, Fault> {
    let read = DocumentText::of(whole)?;
    let Some((last, list_path)) = object_position.list_path.split_last() else {
        return Ok(read.without(object_position.document));
    };
    let mut new = read.documents.get(object_position.document).ok_or(UNSUITED)?.1.clone();
    let list = ObjectPosition { list_path: list_path.to_vec(), ..object_position.clone() };
    let items = list.of(&mut new).and_then(|list| list["items"].as_array_mut()).ok_or(UNSUITED)?;
    items.remove(*last);
    Ok(Some(read.with(object_position.document, &new)))
}

/// The text of a new file with a value.
pub(super) fn fresh(value: &Value) -> String {
    let text = match value {
        Value::Object(map) => emit::block_map(map, 0, Style::default()),
        Value::Array(items) => {
            let items: Vec<String> =
                items.iter().map(|item| emit::item(item, 0, Style::default())).collect();
            items.join("\n")
        }
        other => emit::flow(other, Style::default()),
    };
    format!("{text}\n")
}
