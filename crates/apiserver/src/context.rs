//! The state that all handlers share.

use std::sync::Arc;

use state::View;

use crate::{Audit, Backend, fairness, gate, resources};

/// The state that handlers share.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) gate: Arc<gate::Gate>,
    pub(crate) shares: Arc<fairness::Shares>,
    pub(crate) audit: Audit,
    pub(crate) lines: Arc<resources::Lines>,
}

impl Api {
    pub(crate) fn view(&self) -> View {
        self.backend.views().borrow().clone()
    }
}
