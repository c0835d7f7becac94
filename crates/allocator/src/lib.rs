//! The memory allocator of the program and of its benchmarks: jemalloc, with the settings in
//! `settings.c`.
//!
//! In: nothing. Out: [`Jemalloc`], which a program names as its global allocator. The settings are
//! linked into every program that does so, wherever it is built. Never here: memory that a crate
//! manages itself.

pub use tikv_jemallocator::Jemalloc;
