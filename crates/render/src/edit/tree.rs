//! The files of a commit with the changes of a write.

use std::{collections::BTreeMap, sync::Arc};

use model::text::Encoding;
use serde_json::{Value, json};

use super::{
    Repository,
    document::{self, Fault, ObjectPosition},
};
use crate::{
    Files, PathContent,
    helm::{Release, ReleaseResult},
    kustomize::is_elsewhere,
    sealed, yaml,
};

/// Changed files, by path; `None` removes a file.
pub type Changes = BTreeMap<String, Option<Vec<u8>>>;

#[derive(Clone)]
pub(super) struct Tree<'a> {
    repository: &'a Repository<'a>,
    pub(super) changes: Changes,
}

impl<'a> Tree<'a> {
    pub(super) fn new(repository: &'a Repository<'a>, changes: Changes) -> Self {
        Self { repository, changes }
    }

    /// The text of a file, if the file may be changed.
    pub(super) fn text(&mut self, path: &str) -> Result<String, Fault> {
        if is_elsewhere(path) {
            return Err("the file is in another repository".to_owned());
        }
        let PathContent::File(bytes) = self.find(path) else {
            return Err("cannot read the file".to_owned());
        };
        if sealed::is_sealed(&bytes) {
            let why = "the file is sealed and can only be changed with a key that decrypts it (use `sops`)";
            return Err(why.to_owned());
        }
        match Encoding::of(&bytes) {
            Encoding::Utf8 => String::from_utf8(bytes.to_vec())
                .map_err(|_| "the file is not valid UTF-8".to_owned()),
            _ => {
                Err("the file is encoded as UTF-16, which cannot be edited automatically"
                    .to_owned())
            }
        }
    }

    /// The first document of a file; null when there is none.
    pub(super) fn value(&mut self, path: &str) -> Value {
        let PathContent::File(bytes) = self.find(path) else { return Value::Null };
        yaml::documents(&bytes).unwrap_or_default().into_iter().next().unwrap_or_default()
    }

    /// Whether a path exists.
    pub(super) fn has(&mut self, path: &str) -> bool {
        self.find(path) != PathContent::Nothing
    }

    /// Writes a file.
    pub(super) fn put(&mut self, path: &str, bytes: impl Into<Vec<u8>>) {
        self.changes.insert(path.to_owned(), Some(bytes.into()));
    }

    /// Removes a file.
    pub(super) fn remove(&mut self, path: &str) {
        self.changes.insert(path.to_owned(), None);
    }

    /// Changes one document of a file. `change` returns `None` when it finds nothing to change.
    pub(super) fn edit(
        &mut self,
        path: &str,
        number: usize,
        change: impl FnOnce(&mut Value) -> Option<()>,
    ) -> Result<(), Fault> {
        let text = document::changed(&self.text(path)?, number, change)?;
        self.put(path, text);
        Ok(())
    }

    /// Adds an item to a list of a kustomization; creates the list if it is missing.
    pub(super) fn add_item(&mut self, path: &str, list: &str, item: Value) -> Result<(), Fault> {
        self.edit(path, 0, |file| push(file, list, item))
    }

    /// Removes an object from its file; returns whether the file was removed with it.
    pub(super) fn take_out(&mut self, object_position: &ObjectPosition) -> Result<bool, Fault> {
        let text = document::removed(&self.text(&object_position.file)?, object_position)?;
        let goes = text.is_none();
        self.changes.insert(object_position.file.clone(), text.map(String::into_bytes));
        Ok(goes)
    }
}

impl Files for Tree<'_> {
    fn release(&mut self, release: &Release) -> ReleaseResult {
        (self.repository.release)(release)
    }

    fn find(&mut self, path: &str) -> PathContent {
        if let Some(changed) = self.changes.get(path) {
            return match changed {
                Some(bytes) => PathContent::File(Arc::from(bytes.as_slice())),
                None => PathContent::Nothing,
            };
        }
        let is_below =
            |changed: &str| changed.strip_prefix(path).is_some_and(|r| r.starts_with('/'));
        let is_made = || self.changes.iter().any(|(path, new)| new.is_some() && is_below(path));
        match (self.repository.find)(path) {
            PathContent::Nothing if is_made() => PathContent::SourceDirectory,
            found => found,
        }
    }
}

/// Appends to a list of a document, which is created if it is missing.
pub(super) fn push(file: &mut Value, list: &str, item: Value) -> Option<()> {
    let items = file.as_object_mut()?.entry(list).or_insert(Value::Null);
    if items.is_null() {
        *items = json!([]);
    }
    items.as_array_mut().map(|items| items.push(item))
}
