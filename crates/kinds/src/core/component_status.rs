//! ComponentStatuses: the health of the parts of a server, which is checked at each request.

use k8s_openapi::api::core::v1::ComponentStatus;

use crate::Kind;

impl Kind for ComponentStatus {}
