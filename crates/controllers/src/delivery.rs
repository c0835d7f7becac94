//! Re-exports for callers that do not depend on the crate `delivery` yet.

pub use ::delivery::*;

pub use crate::{preview::vet, recall};
