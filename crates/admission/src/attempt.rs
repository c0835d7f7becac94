//! The write that admission rules check, and the rejection that they can return.

use kinds::KindInfo;
use model::Object;
use state::View;

/// One write of one object.
#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    /// The cluster.
    pub view: &'a View,
    /// The kind of the object.
    pub info: &'a KindInfo,
    /// `status`, `scale`; empty for the object itself.
    pub subresource: &'a str,
    /// The stored object; `None` when the write creates it.
    pub live: Option<&'a Object>,
}

/// The reason for a rejection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{resource} {name:?} is forbidden: {why}")]
pub struct Refusal {
    /// `pods`, `deployments.apps`
    pub resource: String,
    /// The name of the object.
    pub name: String,
    /// The violated rule, in Kubernetes' wording.
    pub why: String,
}

impl Attempt<'_> {
    pub(crate) fn is(&self, group: &str, plural: &str) -> bool {
        self.info.group == group && self.info.plural == plural
    }

    pub(crate) fn creates_pod(&self) -> bool {
        self.is("", "pods") && self.live.is_none() && self.subresource.is_empty()
    }

    pub(crate) fn resizes_pod(&self) -> bool {
        self.is("", "pods") && self.subresource == "resize"
    }

    pub(crate) fn refused(&self, name: &str, why: &str) -> Refusal {
        Refusal { resource: self.info.resource(), name: name.to_owned(), why: why.to_owned() }
    }
}
