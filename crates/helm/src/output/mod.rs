//! What happens to the output of Helm. Everything here is a pure function.
//!
//! In: the output of several runs, and the values that a release had before. Out: objects in which
//! generated values are unchanged, and the fields that must be sealed. Called by the session.
//! Templates are never analyzed: a field is generated if two runs differ in it, and confidential if
//! it differs in a run with placeholders.

mod certificates;
pub(crate) mod confidential;
pub(crate) mod generated;
pub(crate) mod ignored_changes;
pub(crate) mod parse;
mod password_hashes;
mod pattern;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use render::helm::{field_of, leaves, text_of};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One object of the output.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Document {
    pub(crate) template: String,
    pub(crate) value: Value,
}

/// A scalar of the output.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Field {
    /// The index of its document.
    pub(crate) document: usize,
    pub(crate) pointer: String,
}

/// Finds the version of an object that is deployed.
pub(crate) type Deployed<'a> = &'a dyn Fn(&Document) -> Option<Value>;

impl Document {
    pub(crate) fn text(&self, pointer: &str) -> &str {
        self.value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    pub(crate) fn name(&self) -> &str {
        self.text("/metadata/name")
    }

    /// The kind, the namespace as printed, and the name.
    pub(crate) fn id(&self) -> [&str; 3] {
        [self.text("/kind"), self.text("/metadata/namespace"), self.name()]
    }

    /// `Deployment web`
    pub(crate) fn title(&self) -> String {
        format!("{} {}", self.text("/kind"), self.name())
    }

    pub(crate) fn is_secret(&self) -> bool {
        self.value["apiVersion"] == "v1" && self.value["kind"] == "Secret"
    }

    /// Whether the object is a Secret or a ConfigMap.
    fn is_configuration(&self) -> bool {
        self.is_secret() || self.value["apiVersion"] == "v1" && self.value["kind"] == "ConfigMap"
    }

    /// Whether a field can be sealed.
    fn is_data(&self, pointer: &str) -> bool {
        let key = pointer.strip_prefix("/data/").or(pointer.strip_prefix("/binaryData/"));
        self.is_configuration()
            && key.is_some_and(|key| !key.contains('/'))
            && self.value.pointer(pointer).is_some_and(Value::is_string)
    }

    pub(crate) fn set(&mut self, pointer: &str, value: impl Into<Value>) {
        if let Some(field) = self.value.pointer_mut(pointer) {
            *field = value.into();
        }
    }
}

impl Field {
    /// The scalar as text; empty if it is missing.
    pub(crate) fn text(&self, all: &[Document]) -> String {
        all[self.document].value.pointer(&self.pointer).map(text_of).unwrap_or_default()
    }

    /// `spec.replicas of Deployment web`
    pub(crate) fn describe(&self, all: &[Document]) -> String {
        self.describe_in(&all[self.document].title())
    }

    /// As [`describe`](Self::describe), with the [title](Document::title) of its document.
    pub(crate) fn describe_in(&self, title: &str) -> String {
        format!("{} of {title}", field_of(&self.pointer))
    }

    /// Whether a field in the data of an object is base64, if it has to be.
    pub(crate) fn is_well_encoded(&self, all: &[Document]) -> bool {
        let is_text = !all[self.document].is_secret() && self.pointer.starts_with("/data/");
        is_text || STANDARD.decode(self.text(all).replace(['\r', '\n'], "")).is_ok()
    }

    fn is_ca_bundle(&self) -> bool {
        self.pointer.ends_with("/caBundle")
    }
}

/// The documents of another run in the order of the first; null for those that it lacks.
pub(crate) fn align(first: &[Document], other: &[Document]) -> Vec<Document> {
    let by_id: BTreeMap<_, _> = other.iter().map(|one| (one.id(), one)).collect();
    let partner = |(index, one): (usize, &Document)| {
        let in_place = other.get(index).filter(|other| other.template == one.template);
        let same =
            in_place.filter(|other| other.id() == one.id()).or(by_id.get(&one.id()).copied());
        same.or(in_place)
            .cloned()
            .unwrap_or(Document { template: String::new(), value: Value::Null })
    };
    first.iter().enumerate().map(partner).collect()
}

/// The fields of a run that are different or missing in an [aligned](align) one.
pub(crate) fn differences(first: &[Document], other: &[Document]) -> BTreeSet<Field> {
    let is_changed = |index: usize| first[index].value != other[index].value;
    fields(first, is_changed, |field, value| {
        other[field.document].value.pointer(&field.pointer) != Some(value)
    })
}

/// The data of all Secrets.
pub(crate) fn secret_data(all: &[Document]) -> BTreeSet<Field> {
    fields(all, |index| all[index].is_secret(), |f, _| all[f.document].is_data(&f.pointer))
}

/// The fields that pass a test, in the documents that pass another.
fn fields(
    all: &[Document],
    is_searched: impl Fn(usize) -> bool,
    is_wanted: impl Fn(&Field, &Value) -> bool,
) -> BTreeSet<Field> {
    let searched = (0..all.len()).filter(|index| is_searched(*index)).flat_map(|document| {
        let found = leaves(&all[document].value).into_iter();
        found.map(move |(pointer, value)| (Field { document, pointer }, value))
    });
    searched.filter(|(field, value)| is_wanted(field, value)).map(|(field, _)| field).collect()
}

/// Decodes base64 that holds text.
fn decoded(text: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(text.replace(['\r', '\n'], "")).ok()?).ok()
}

/// Whether a text looks like the digest with which charts restart pods for new configuration.
fn is_checksum(text: &str) -> bool {
    text.len() >= 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a text has only certificates, which are public.
fn is_certificate(text: &str) -> bool {
    text.starts_with("-----BEGIN CERTIFICATE-----") && !text.contains("PRIVATE KEY")
}
