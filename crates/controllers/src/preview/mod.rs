//! Predicts the effect of a commit before it is applied, by a trial run of the scheduler and the
//! storage controllers.
//!
//! In: a View and the candidate of a commit. Out: where its pods would run (`forecast`), and the
//! reasons why they could not ([`vet`]). Never here: changing State.

pub(crate) mod forecast;
mod forecast_storage;
pub mod vet;
