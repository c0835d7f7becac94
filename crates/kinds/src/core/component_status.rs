//! ComponentStatuses: the health of a server's components, checked on each request.

use k8s_openapi::api::core::v1::ComponentStatus;

use crate::Kind;

impl Kind for ComponentStatus {}
