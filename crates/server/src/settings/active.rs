//! The settings that apply now.

use std::sync::Arc;

use config::ServerConfig;
use state::Quota;

use crate::issuers::Issuers;

/// The configuration that a server works with: its file, with the cluster's sections.
#[derive(Clone)]
pub(crate) struct ActiveSettings {
    pub(crate) config: ServerConfig,
    pub(crate) issuers: Arc<Issuers>,
    pub(crate) quota: Quota,
}
