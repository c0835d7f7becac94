//! Limits the log size of a background process.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Mutex,
};

/// The environment variable with the path of the file that stderr is redirected to.
pub(crate) const VARIABLE: &str = "MAINSTAY_LOG_FILE";

/// The size at which the file is rotated to `.1`, replacing the previous one; enough for a few
/// months of messages.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// Bytes written between checks of the file size.
const CHECK_BYTES: usize = 64 << 10;

/// Opens a log to append to it.
pub(crate) fn open(path: &Path) -> io::Result<fs::File> {
    fs::OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

/// A writer of log lines to stderr.
pub(crate) fn stderr() -> Mutex<impl Write> {
    Mutex::new(Stderr { path: std::env::var_os(VARIABLE).map(PathBuf::from), unchecked: 0 })
}

struct Stderr {
    /// The file that stderr is redirected to, if this process is responsible for rotating it.
    path: Option<PathBuf>,
    /// Bytes written since the last size check.
    unchecked: usize,
}

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(path) = self.path.as_deref().filter(|_| self.unchecked == 0)
            && let Err(error) = rotate(path)
        {
            writeln!(io::stderr(), "cannot rotate {}: {error}", path.display())?;
        }
        self.unchecked =
            Some(self.unchecked + line.len()).filter(|n| *n < CHECK_BYTES).unwrap_or(0);
        io::stderr().write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Rotates the file if it is too large, and redirects stderr to the new file so that it also
/// receives panics.
fn rotate(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(file) if file.len() < FILE_BYTES_MAX => return Ok(()),
        Ok(_) => fs::rename(path, path.with_added_extension("1"))?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    Ok(nix::unistd::dup2_stderr(open(path)?)?)
}
