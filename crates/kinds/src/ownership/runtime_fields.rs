//! The record of the fields that controllers have set in an object from Git.

use std::collections::BTreeMap;

use model::Object;
use serde_json::{Map, Value};

use super::{RUNTIME_FIELDS, field_set::FieldSet, path::FieldPath};

/// The fields of an object that exist only in the cluster, each with the user who set it last. The
/// annotation maps each user to FieldsV1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuntimeFields(pub(super) BTreeMap<FieldPath, String>);

impl RuntimeFields {
    /// The runtime fields of an object.
    pub fn of(object: &Object) -> Self {
        object.annotation(RUNTIME_FIELDS).map(Self::parse).unwrap_or_default()
    }

    pub(super) fn of_value(object: &Value) -> Self {
        let text = object["metadata"]["annotations"][RUNTIME_FIELDS].as_str();
        text.map(Self::parse).unwrap_or_default()
    }

    fn parse(text: &str) -> Self {
        let by_user: Map<String, Value> = serde_json::from_str(text).unwrap_or_default();
        let fields = by_user.iter().flat_map(|(user, set)| {
            let members = FieldSet::from_json(set).members().into_iter();
            members.map(|steps| (FieldPath(steps), user.clone()))
        });
        Self(fields.collect())
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each field with its user.
    pub fn iter(&self) -> impl Iterator<Item = (&FieldPath, &str)> {
        self.0.iter().map(|(path, user)| (path, user.as_str()))
    }

    /// An object without these fields.
    pub fn removed_from(&self, mut object: Value) -> Value {
        self.0.keys().for_each(|path| path.remove(&mut object));
        object
    }

    /// Copies the values of these fields. The items of a list keep their order.
    pub fn copy(&self, from: &Value, to: &mut Value) {
        let mut paths = Vec::from_iter(self.0.keys());
        paths.sort_by_cached_key(|path| path.index_in(from));
        paths.into_iter().for_each(|path| path.copy(from, to));
    }

    /// Writes the annotation, even if it is empty: a commit keeps an annotation that it omits.
    pub fn annotate(&self, object: &mut Value) {
        let mut by_user = BTreeMap::<&str, FieldSet>::new();
        self.iter().for_each(|(path, user)| by_user.entry(user).or_default().insert(&path.0));
        let sets = by_user.into_iter().map(|(user, set)| (user, set.to_json()));
        object["metadata"]["annotations"][RUNTIME_FIELDS] =
            Value::from_iter(sets).to_string().into();
    }
}
