//! The identity of an object.

use std::{cell::RefCell, cmp::Ordering, fmt, ops::Deref};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use triomphe::Arc;

use super::{fnv1a, fnv1a_from};

/// A kind within its API group, without a version: `Deployment.apps`, `Pod`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupKind {
    /// `Deployment`
    pub kind: SmolStr,
    /// `apps`; empty for the core group
    pub group: SmolStr,
}

impl GroupKind {
    /// The kind of a group and a name; `group` is empty for the core group.
    pub fn new(group: &str, kind: &str) -> Self {
        Self { kind: kind.into(), group: group.into() }
    }

    /// The kind of a typed Kubernetes object.
    pub fn of<T: k8s_openapi::Resource>() -> Self {
        Self::new(T::GROUP, T::KIND)
    }

    /// The kind of an object with these values of `apiVersion` and `kind`.
    pub fn from_api_version(api_version: &str, kind: &str) -> Self {
        let group = api_version.rsplit_once('/').map_or("", |(group, _version)| group);
        Self::new(group, kind)
    }

    /// Whether this is the kind of `T`.
    pub fn is<T: k8s_openapi::Resource>(&self) -> bool {
        self.kind == T::KIND && self.group == T::GROUP
    }
}

impl fmt::Display for GroupKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)?;
        if self.group.is_empty() { Ok(()) } else { write!(f, ".{}", self.group) }
    }
}

/// Kind, namespace and name: the identity of an object, independent of its file.
///
/// Ordered by kind, then namespace, then name, so that each kind, and each namespace of a kind, is
/// one range of a map. `Display` is for people (`Deployment shop/web`); serde uses the path form
/// `Deployment.apps/shop/web`, with an empty namespace for cluster-scoped kinds (`Node//n1`).
///
/// One pointer: an object and all indexes share their key, and a change of a persistent map copies
/// the keys around it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Key(Arc<KeyParts>);

/// The fields of a [`Key`]: the name, and those of its [`Collection`].
#[derive(PartialEq, Eq, Hash)]
pub struct KeyParts {
    collection: Arc<Collection>,
    /// The name.
    pub name: SmolStr,
}

/// The objects of one kind in one namespace. Their keys share it, which halves the memory of a
/// key.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Collection {
    /// The kind, without a version.
    pub kind: GroupKind,
    /// The namespace; empty for cluster-scoped kinds.
    pub namespace: SmolStr,
}

/// The number of collections that a thread keeps for its next keys.
const RECENT_MAX: usize = 64;

thread_local! {
    /// A direct-mapped cache: a hash gives each collection its slot, where it replaces any other.
    /// Its contents affect only memory use and speed.
    static RECENT: RefCell<[Option<Arc<Collection>>; RECENT_MAX]> =
        const { RefCell::new([const { None }; RECENT_MAX]) };
}

impl Collection {
    fn shared(group: &str, kind: &str, namespace: &str) -> Arc<Self> {
        let hash = fnv1a_from(fnv1a(kind.as_bytes()), namespace.as_bytes());
        let is_wanted = |known: &&Arc<Self>| {
            known.kind.kind == kind && known.kind.group == group && known.namespace == namespace
        };
        RECENT.with_borrow_mut(|recent| {
            let place = &mut recent[(hash % RECENT_MAX as u64) as usize];
            place.as_ref().filter(is_wanted).cloned().unwrap_or_else(|| {
                let new = Self { kind: GroupKind::new(group, kind), namespace: namespace.into() };
                place.insert(Arc::new(new)).clone()
            })
        })
    }
}

impl Deref for KeyParts {
    type Target = Collection;

    fn deref(&self) -> &Collection {
        &self.collection
    }
}

impl Ord for KeyParts {
    fn cmp(&self, other: &Self) -> Ordering {
        // Neighbors in a map usually share their collection, which a pointer comparison detects.
        match self.collection == other.collection {
            true => self.name.cmp(&other.name),
            false => self.collection.cmp(&other.collection),
        }
    }
}

impl PartialOrd for KeyParts {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A text that is not the path form of a key.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{0:?} is not a valid object key (Kind.group/namespace/name)")]
pub struct KeyError(String);

impl Key {
    /// The key of an object whose kind is a value.
    pub fn new(kind: GroupKind, namespace: &str, name: &str) -> Self {
        Self::named(&kind.group, &kind.kind, namespace, name)
    }

    fn named(group: &str, kind: &str, namespace: &str, name: &str) -> Self {
        let collection = Collection::shared(group, kind, namespace);
        Self(Arc::new(KeyParts { collection, name: name.into() }))
    }

    /// The key of an object of a typed kind. `namespace` is empty for cluster-scoped kinds.
    pub fn of<T: k8s_openapi::Resource>(namespace: &str, name: &str) -> Self {
        Self::named(T::GROUP, T::KIND, namespace, name)
    }

    /// Whether this is the key of an object of kind `T`.
    pub fn is<T: k8s_openapi::Resource>(&self) -> bool {
        self.kind.is::<T>()
    }

    /// The path form: `Deployment.apps/shop/web`, `Node//n1`.
    pub fn to_path(&self) -> String {
        let GroupKind { kind, group } = &self.kind;
        let dot = if group.is_empty() { "" } else { "." };
        [kind, dot, group, "/", &self.namespace, "/", &self.name].concat()
    }

    /// Parses the path form.
    pub fn parse(path: &str) -> Result<Self, KeyError> {
        let fail = || KeyError(path.to_owned());
        let mut parts = path.splitn(3, '/');
        let (kind, namespace, name) = (
            parts.next().ok_or_else(fail)?,
            parts.next().ok_or_else(fail)?,
            parts.next().ok_or_else(fail)?,
        );
        let (kind, group) = kind.split_once('.').unwrap_or((kind, ""));
        if kind.is_empty() || name.is_empty() {
            return Err(fail());
        }
        Ok(Self::named(group, kind, namespace, name))
    }
}

impl Deref for Key {
    type Target = KeyParts;

    fn deref(&self) -> &KeyParts {
        &self.0
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.to_path())
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.kind.kind)?;
        if !self.namespace.is_empty() {
            write!(f, "{}/", self.namespace)?;
        }
        f.write_str(&self.name)
    }
}

impl TryFrom<String> for Key {
    type Error = KeyError;
    fn try_from(path: String) -> Result<Self, KeyError> {
        Self::parse(&path)
    }
}

impl From<Key> for String {
    fn from(key: Key) -> String {
        key.to_path()
    }
}

/// The name of a node, as in `spec.nodeName`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeName(pub SmolStr);

impl NodeName {
    /// The node with this name.
    pub fn new(name: &str) -> Self {
        Self(name.into())
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_the_same_kind_and_namespace_share_one_allocation() {
        let [one, other] = ["a", "b"].map(|name| Key::parse(&format!("Pod/shop/{name}")).unwrap());
        assert!(Arc::ptr_eq(&one.collection, &other.collection));
        assert_eq!(size_of::<KeyParts>(), 32);
    }

    /// Must not happen: a key gets another collection that has the same cache slot, or its order
    /// depends on sharing.
    #[test]
    fn keys_keep_their_parts_and_order_among_many_collections() {
        let mut paths = Vec::new();
        for kind in ["Job", "Job.batch", "Job.other", "Pod"] {
            for namespace in 0..RECENT_MAX * 2 {
                paths.extend(["a", "b"].map(|name| format!("{kind}/n{namespace:03}/{name}")));
            }
        }
        let keys = |paths: &[String]| Vec::from_iter(paths.iter().map(|p| Key::parse(p).unwrap()));
        let (first, second) = (keys(&paths), keys(&paths));
        assert_eq!(Vec::from_iter(first.iter().map(Key::to_path)), paths);
        assert!(first == second && first.iter().zip(&second[1..]).all(|(one, next)| one < next));
    }
}
