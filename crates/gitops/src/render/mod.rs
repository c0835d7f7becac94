//! Step 3: turns the files of a commit into objects. The cache keeps the last result, so that the
//! next commit costs only its changes.

pub(crate) mod cache;
pub(crate) mod charts;
pub(crate) mod content;
pub(crate) mod context;
pub(crate) mod kustomizations;
pub(crate) mod remote_bases;
pub(crate) mod remote_file;
mod root;
pub(crate) mod sealed;
