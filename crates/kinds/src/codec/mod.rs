//! Decoding, defaulting, patching and encoding of objects, and the schemas of their types.

pub(crate) mod decode;
pub mod json_patch;
pub(crate) mod manifest;
pub(crate) mod openapi;
pub(crate) mod schema;
pub(crate) mod schemas;
pub(crate) mod tidy;
pub(crate) mod typed;
pub mod types;
pub(crate) mod write;
