//! Converts `server.yaml` to the types of other crates, and reads the files that it names.

pub(crate) mod api;
pub(crate) mod controllers;
pub(crate) mod files;
mod github_app;
pub(crate) mod log;
mod password_file;
pub(crate) mod source;
