//! A set of objects that is cheap to copy and to compare with its earlier versions.

use imbl::{OrdMap, ordmap::DiffItem};
use k8s_openapi::{Metadata, Resource, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use serde::de::DeserializeOwned;

use super::{Key, Object};

/// Objects by key. A clone shares all data, so that a change costs the same in a large set as in a
/// small one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Objects(OrdMap<Key, Object>);

impl Objects {
    /// The object with this key.
    pub fn get(&self, key: &Key) -> Option<&Object> {
        self.0.get(key)
    }

    /// Adds an object, in place of another one with its key.
    pub fn insert(&mut self, object: Object) {
        self.0.insert(object.key().clone(), object);
    }

    /// Removes the object with this key.
    pub fn remove(&mut self, key: &Key) {
        self.0.remove(key);
    }

    /// The number of objects.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// All objects, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = &Object> {
        self.0.values()
    }

    /// The objects of one kind, in one namespace or in all.
    pub fn of_kind<'a, T: Resource>(
        &'a self,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = &'a Object> + use<'a, T> {
        let first = Key::of::<T>(namespace.unwrap_or_default(), "");
        let (all, is_anywhere) = (self.0.range(first.clone()..), namespace.is_none());
        let is_wanted =
            move |key: &Key| key.is::<T>() && (is_anywhere || key.namespace == first.namespace);
        all.map_while(move |(key, object)| is_wanted(key).then_some(object))
    }

    /// The objects of one kind with their typed views.
    pub fn list<T>(&self) -> impl Iterator<Item = (&Object, &T)>
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
    {
        self.of_kind::<T>(None).filter_map(|object| Some((object, object.view()?)))
    }

    /// The typed views of one kind.
    pub fn views<T>(&self) -> impl Iterator<Item = &T>
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
    {
        self.of_kind::<T>(None).filter_map(Object::view)
    }

    /// The keys of the objects that were added, changed or removed. Data that both sets share in
    /// memory is not compared.
    pub fn changes_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a Key> {
        earlier.0.diff(&self.0).map(|change| match change {
            DiffItem::Add(key, _) | DiffItem::Remove(key, _) => key,
            DiffItem::Update { new: (key, _), .. } => key,
        })
    }
}

impl Extend<Object> for Objects {
    fn extend<I: IntoIterator<Item = Object>>(&mut self, objects: I) {
        objects.into_iter().for_each(|object| self.insert(object));
    }
}

impl FromIterator<Object> for Objects {
    fn from_iter<I: IntoIterator<Item = Object>>(objects: I) -> Self {
        let mut all = Self::default();
        all.extend(objects);
        all
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{ConfigMap, Node, Secret};
    use serde_json::json;

    use super::*;

    fn object(kind: &str, namespace: &str, name: &str, word: &str) -> Object {
        let meta = json!({"namespace": namespace, "name": name, "labels": {"word": word}});
        Object::from_value(&json!({"apiVersion": "v1", "kind": kind, "metadata": meta})).unwrap()
    }

    #[test]
    fn listing_filters_by_kind_and_namespace() {
        let all = [("ConfigMap", "a"), ("ConfigMap", "ab"), ("Node", ""), ("Service", "a")];
        let all: Objects = all.iter().map(|(kind, at)| object(kind, at, "x", "")).collect();
        let maps = [None, Some("a"), Some("b")].map(|at| all.of_kind::<ConfigMap>(at).count());
        assert_eq!(maps, [2, 1, 0]);
        assert_eq!((all.views::<Node>().count(), all.list::<Secret>().count()), (1, 0));
    }

    #[test]
    fn changes_since_lists_added_modified_and_removed_objects() {
        let map = |number: usize, word| object("ConfigMap", "a", &number.to_string(), word);
        let before: Objects = (0..500).map(|number| map(number, "old")).collect();
        let mut now = before.clone();
        now.extend([map(100, "old"), map(200, "new"), map(500, "new")]);
        now.remove(map(300, "").key());
        let names = now.changes_since(&before).map(|key| key.name.as_str());
        assert_eq!(names.collect::<Vec<_>>(), ["200", "300", "500"]);
    }
}
