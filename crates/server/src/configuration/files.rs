//! Reads the files that the configuration names.

use std::path::Path;

use model::text;

use crate::Error;

/// The text of the file that `field` names.
pub(crate) fn read(field: &'static str, path: &Path) -> Result<String, Error> {
    let file = |cause| Error::File { field, path: path.display().to_string(), cause };
    let bytes = std::fs::read(path).map_err(file)?;
    text::decode_lines(&bytes)
        .map_err(|e| Error::Config(format!("{field}: {}: {e}", path.display())))
}
