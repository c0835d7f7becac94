//! The node itself: its facts, resource pressure, evictions and image garbage collection.

pub mod eviction;
pub(crate) mod facts;
pub mod image_gc;
pub(crate) mod machine_facts;
pub mod preflight;
pub mod pressure;
