//! Objects over HTTP: all resource paths below `/api/…` and `/apis/…`.
//!
//! In: a request that [`authz`](super::authz) allowed, with its [`User`]. Out: a
//! Kubernetes-compatible response. [`serve`] parses the request into a [`ParsedRequest`] and
//! dispatches it by verb: [`read`] (get, list), [`watch`], [`mod@write`] (create, update, patch),
//! [`delete`],
//! [`sub`] (subresources). Reads come from a View. Writes become commands: [`propose`] writes them
//! to the Raft log or, for a dry run, applies them to a temporary State. Not here: changing
//! State, controller decisions, waiting without a deadline.
//!
//! Integration points for other modules:
//!
//! | module | place |
//! |---|---|
//! | authorization | [`authorize`](super::authz::authorize), a layer before this |
//! | admission | [`mod@write`]: on the value before it is decoded, on the object after it is validated |
//! | request bodies | [`body::decode`]: bytes and media type to a JSON value |
//! | patches | [`patching`]: applies a patch to a live value |
//! | field ownership | [`managed_fields`]: managedFields, before an object is stored |
//! | tables | [`kinds::table`]: columns and cells of a kind |
//! | streams | [`serve`](super::streams::serve), before a body is read |
//! | tokens | [`token::create`]; [`tokens`](super::tokens) decides the content of a token |
//! | whether and where a write goes | [`write_path::judge`], pure |
//! | writes that become commits | [`commit`]: the change that the repository needs |
//! | versions of custom kinds | [`conversion`]: objects at the requested version |
//!
//! Lists and watches send the bytes stored in State without parsing them, so each list item carries
//! its `kind` and `apiVersion`, which Kubernetes omits. Clients accept both forms: they fill in
//! missing fields from the list.

mod answer;
mod approval;
pub(crate) mod body;
mod budget;
mod caller;
mod commit;
mod component;
mod conversion;
mod delete;
mod dispatch;
mod error_paths;
mod fields;
mod last_applied;
mod lines;
mod list;
mod managed_fields;
mod options;
mod patching;
mod preview;
mod propose;
mod read;
mod refusal;
mod retry;
mod running;
mod runtime_write;
mod sub;
mod table;
mod token;
mod warning;
mod watch;
mod write;
mod write_path;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::{
    body::Bytes,
    http::{HeaderMap, StatusCode},
};
use kinds::KindInfo;
use model::{Key, Object};
use serde_json::Value;
use smol_str::SmolStr;

pub use commit::NO_KEY;
pub(crate) use dispatch::{is_stored, serve};
pub(crate) use lines::Lines;
pub use write_path::Writes;

use super::{BODY_BYTES_MAX, Failure, ResourceInfo, User, query::Query};

/// A parsed request for a resource.
pub(crate) struct ParsedRequest {
    pub(crate) user: User,
    pub(crate) verb: &'static str,
    pub(crate) resource: ResourceInfo,
    pub(crate) info: Arc<KindInfo>,
    /// The version on the path (`apps/v1`), which may differ from the stored version.
    pub(crate) api_version: SmolStr,
    pub(crate) query: Query,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    opener: answer::Opener,
    /// With `preview=true`: the commit that the dry run would make, once it is known.
    draft: Option<std::sync::OnceLock<crate::Draft>>,
}

impl ParsedRequest {
    /// The requested object.
    pub(crate) fn key(&self) -> Key {
        Key::new(self.info.group_kind(), self.namespace().unwrap_or_default(), &self.resource.name)
    }

    /// The namespace of the path; `None` for cluster-scoped kinds and lists over all namespaces.
    pub(crate) fn namespace(&self) -> Option<&str> {
        let namespace = self.resource.namespace.as_str();
        (self.info.namespaced && !namespace.is_empty()).then_some(namespace)
    }

    /// An object at the requested version.
    fn shown(&self, object: &Object) -> Value {
        self.info.served_at(&self.api_version, object.value())
    }

    /// Whether the client accepts any state that this server has, however old.
    fn takes_any(&self) -> bool {
        self.query.get("resourceVersion") == Some("0")
    }

    /// The error when this server cannot confirm that its state is current. After any error but
    /// 429, client-go does not resume a watch: it relists, and skips the changes in between.
    fn unconfirmed(&self, failure: Failure) -> Failure {
        let has_version = self.query.get("resourceVersion").is_some_and(|v| !v.is_empty());
        if self.verb == "watch" && has_version {
            Failure::too_many(failure.message)
        } else {
            failure
        }
    }
}

fn too_large() -> Failure {
    let text = format!("the body is larger than {BODY_BYTES_MAX} bytes");
    Failure::of(StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge", text)
}
