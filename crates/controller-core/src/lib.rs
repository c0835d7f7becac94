//! The parts that the crates `controllers` and `delivery` share.
//!
//! A [`Controller`] gets a View and [`Inputs`], gathers its writes in a [`Batch`](batch::Batch),
//! and returns a [`ReconcileResult`]. The other modules answer questions about workloads that both
//! crates have, such as which claims a StatefulSet deletes when it is scaled down. Never here: a
//! controller, a clock or I/O.

pub mod autoscaler;
pub mod batch;
pub mod condition;
mod controller;
mod inputs;
pub mod pods;
mod pool;
pub mod references;
pub mod revisions;
pub mod size;
pub mod stateful_set;
pub mod survivors;
mod witnesses;

pub use controller::{Controller, Note, ReconcileResult, is_new, still};
pub use inputs::{Inputs, Timing};
pub use pool::Pool;
pub use witnesses::{Contact, Witnesses};
