//! Predicts the effect of a commit before it is applied, with a dry run of the scheduler and the
//! storage controllers.
//!
//! Input: a View and the candidate of a commit. Output: where its pods would run (`forecast`), and
//! the reasons why they could not ([`vet`]). This module never modifies State.

pub(crate) mod forecast;
mod forecast_storage;
pub mod vet;
