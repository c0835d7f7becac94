//! Digests, patterns, temporary directories, and asynchronous work for callers that block.

use std::{
    env, fs, fs::Permissions, io, os::unix::fs::PermissionsExt, sync::Once, thread, time::Duration,
};

use regex::Regex;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

const DIRECTORY_PREFIX: &str = "mainstay-helm-";

/// The age at which no process uses a temporary directory any more.
const DIRECTORY_AGE_MAX: Duration = Duration::from_secs(3600);

/// The SHA-256 of some bytes, in hexadecimal.
pub(crate) fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A temporary directory that other users cannot read.
pub(crate) fn private_directory() -> io::Result<TempDir> {
    static CLEANED: Once = Once::new();
    CLEANED.call_once(remove_abandoned_directories);
    tempfile::Builder::new()
        .prefix(DIRECTORY_PREFIX)
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
}

/// Removes the temporary directories of processes that were stopped.
pub(crate) fn remove_abandoned_directories() {
    for entry in fs::read_dir(env::temp_dir()).into_iter().flatten().flatten() {
        let age = || entry.metadata().and_then(|found| found.modified()).ok()?.elapsed().ok();
        if entry.file_name().to_string_lossy().starts_with(DIRECTORY_PREFIX)
            && age() > Some(DIRECTORY_AGE_MAX)
        {
            // It may belong to another user.
            fs::remove_dir_all(entry.path()).unwrap_or_default();
        }
    }
}

/// Compiles a pattern from the source code.
pub(crate) fn pattern(text: &'static str) -> Regex {
    Regex::new(text).unwrap_or_else(|error| panic!("invalid built-in pattern: {error}"))
}

/// Runs `work` on a thread of its own, because the caller may or may not be inside a runtime.
pub(crate) fn on_new_thread<T: Send>(work: impl AsyncFnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let running = thread::Builder::new().spawn_scoped(scope, || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            Ok(runtime.block_on(work()))
        })?;
        running.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Runs two functions at the same time.
pub(crate) fn in_parallel<A, B: Send>(
    a: impl FnOnce() -> A,
    b: impl FnOnce() -> B + Send,
) -> (A, B) {
    thread::scope(|scope| {
        let other = scope.spawn(b);
        (a(), other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
