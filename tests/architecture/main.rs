//! Checks the structure of the source tree: dependencies between crates, import cycles, conventions
//! for files, and the examples in the documentation. `ARCHITECTURE.md` gives the reasons.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test that reads the source tree"
)]

mod code;
mod conventions;
mod crates;
mod cycles;
mod docker_client;
mod docs;
mod features;
mod imports;

use std::path::{Path, PathBuf};

/// One file that Git tracks, or would track if it were added, with its path from the repository
/// root.
struct File {
    path: String,
    bytes: Vec<u8>,
}

impl File {
    /// The text of the file; empty when it is not UTF-8.
    fn text(&self) -> &str {
        std::str::from_utf8(&self.bytes).unwrap_or_default()
    }
}

fn top() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Every file below `directory` (relative to the repository root), sorted; without the files that a
/// build or Git itself writes.
fn files(directory: &str) -> Vec<File> {
    let mut found = Vec::new();
    collect(&top().join(directory), &mut found);
    found.sort();
    found.into_iter().map(read).collect()
}

fn collect(directory: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(directory) else { return };
    for entry in entries {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_symlink() || matches!(name.as_str(), "target" | ".git") {
            continue;
        } else if path.is_dir() {
            collect(&path, found);
        } else if !name.ends_with(".swp") {
            found.push(path);
        }
    }
}

fn read(path: PathBuf) -> File {
    let bytes = std::fs::read(&path).unwrap();
    let path = path.strip_prefix(top()).unwrap().to_string_lossy().into_owned();
    File { path, bytes }
}

/// Fails with every violation, so that one run lists all of them.
fn nothing(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}
