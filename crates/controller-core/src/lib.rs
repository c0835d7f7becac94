//! Code shared by the crates `controllers` and `delivery`.
//!
//! A [`Controller`] receives a View and [`Inputs`], collects its writes in a
//! [`Batch`](batch::Batch), and returns a [`ReconcileResult`]. The other modules are workload
//! queries that both crates need, such as which PVCs a StatefulSet deletes when it is scaled down.
//! This crate contains no controllers, clocks or I/O.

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
