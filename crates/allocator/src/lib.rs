//! The memory allocator for the binary and its benchmarks: jemalloc, with the settings in
//! `settings.c`.
//!
//! Exports [`Jemalloc`], which a binary declares as its global allocator. The settings are linked
//! into every such binary, wherever it is built. Memory that a crate manages itself is out of
//! scope.

pub use tikv_jemallocator::Jemalloc;
