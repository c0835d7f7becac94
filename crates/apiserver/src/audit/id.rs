//! The id that connects a response to its audit events.

use axum::http::HeaderValue;

/// The id of a request, in its extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AuditId(pub(crate) HeaderValue);
