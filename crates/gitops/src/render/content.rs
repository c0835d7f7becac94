//! Reads a path of a commit for a renderer.

use std::sync::Arc;

use git::{At, FILE_BYTES_MAX, Reader};
use render::PathContent;

/// The content of a path of a commit, for a kustomization.
pub(crate) fn found(reader: &Reader, at: At) -> git::Result<PathContent> {
    Ok(match at {
        At::File(blob) if reader.bytes(blob)? > FILE_BYTES_MAX => {
            PathContent::Unusable(format!("is larger than {FILE_BYTES_MAX} bytes: split it"))
        }
        At::File(blob) => PathContent::File(Arc::from(reader.read(blob)?)),
        At::SourceDirectory => PathContent::SourceDirectory,
        At::Link => PathContent::Unusable(
            "is a symbolic link, which is not followed; use the path of its target".to_owned(),
        ),
        At::Submodule => PathContent::Unusable(
            "is a submodule, which is not followed; commit its files directly".to_owned(),
        ),
        At::Nothing => PathContent::Nothing,
    })
}
