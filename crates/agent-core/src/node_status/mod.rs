//! The node itself: its facts, faults, pressure, evictions and image garbage collection.

pub mod eviction;
pub(crate) mod facts;
pub mod faults;
pub mod firewall;
pub mod image_gc;
pub(crate) mod machine_facts;
pub mod preflight;
pub mod pressure;
