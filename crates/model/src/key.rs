//! The identity of an object.

use std::{cmp::Ordering, fmt, ops::Deref, sync::Arc};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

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

/// The fields of a [`Key`].
#[derive(PartialEq, Eq, Hash)]
pub struct KeyParts {
    /// The kind, without a version.
    pub kind: GroupKind,
    /// The namespace; empty for cluster-scoped kinds.
    pub namespace: SmolStr,
    /// The name.
    pub name: SmolStr,
}

impl Ord for KeyParts {
    fn cmp(&self, other: &Self) -> Ordering {
        // Neighbours in a map have most parts in common, and short texts are equal without a call.
        let order = |a: &SmolStr, b: &SmolStr| if a == b { Ordering::Equal } else { a.cmp(b) };
        order(&self.kind.kind, &other.kind.kind)
            .then_with(|| order(&self.kind.group, &other.kind.group))
            .then_with(|| order(&self.namespace, &other.namespace))
            .then_with(|| self.name.cmp(&other.name))
    }
}

impl PartialOrd for KeyParts {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A text that is not the path form of a key.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{0:?} is not a key (Kind.group/namespace/name)")]
pub struct KeyError(String);

impl Key {
    /// The key of an object whose kind is a value.
    pub fn new(kind: GroupKind, namespace: &str, name: &str) -> Self {
        Self(Arc::new(KeyParts { kind, namespace: namespace.into(), name: name.into() }))
    }

    /// The key of an object of a typed kind. `namespace` is empty for cluster-scoped kinds.
    pub fn of<T: k8s_openapi::Resource>(namespace: &str, name: &str) -> Self {
        Self::new(GroupKind::of::<T>(), namespace, name)
    }

    /// Whether this is the key of an object of kind `T`.
    pub fn is<T: k8s_openapi::Resource>(&self) -> bool {
        self.kind.is::<T>()
    }

    /// The path form: `Deployment.apps/shop/web`, `Node//n1`.
    pub fn to_path(&self) -> String {
        format!("{}/{}/{}", self.kind, self.namespace, self.name)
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
        Ok(Self::new(GroupKind::new(group, kind), namespace, name))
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
