//! A crate without code, which the tests of every other crate depend on.
//!
//! Cargo enables only the features that the selected crates ask for, so `cargo test -p CRATE` would
//! compile many packages, and all that use them, once more. The manifest of this crate asks for the
//! features of the whole workspace. `tests/architecture/features.rs` says when it needs a change.
