//! Background processes: `detach` starts a process and waits until it is ready, and `stop`
//! terminates a process by its ID.

use std::{
    ffi::OsString,
    fs,
    io::{BufRead, BufReader, Read, Write},
    os::unix::{fs::OpenOptionsExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::log_file;
use crate::cli::{Error, output, output::progress::Progress};

/// Seconds that a process may take to stop.
const STOP_SECONDS_MAX: u64 = 30;

/// Number of log lines shown when a process exits before it is ready.
const LAST_LINES: usize = 8;

/// Starts this program again with `args` in a process group of its own, with stderr appended to
/// `dir`/`log`. Waits for the first line on stdout, which the process writes when it is ready, and
/// prints this line.
pub(crate) fn detach(dir: &Path, log: &str, args: &[OsString]) -> Result<(), Error> {
    let ours = |what: &str| {
        let what = what.to_owned();
        move |e: std::io::Error| Error::ours(format!("{what}: {e}"))
    };
    fs::create_dir_all(dir).map_err(ours(&dir.display().to_string()))?;
    let log_path = dir.join(log);
    let log_file = log_file::open(&log_path).map_err(ours(&log_path.display().to_string()))?;
    let program = std::env::current_exe().map_err(ours("cannot locate the mainstay binary"))?;
    let mut child = Command::new(program)
        .args(args)
        .env(log_file::VARIABLE, &log_path)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log_file)
        .process_group(0)
        .spawn()
        .map_err(ours("cannot start the background process"))?;
    let progress = Progress::begin(&format!("starting; logging to {}", log_path.display()));
    let mut first_line = String::new();
    if let Some(stdout) = child.stdout.take() {
        BufReader::new(stdout)
            .read_line(&mut first_line)
            .map_err(ours("cannot read the output of the background process"))?;
    }
    drop(progress);
    if first_line.trim().is_empty() {
        let status = child.wait().map_err(ours("cannot wait for the background process"))?;
        let text = format!(
            "the process exited before it was ready ({status}):\n{}",
            last_lines(&log_path)
        );
        return Err(Error::ours(text).hint(format!("see the full log in {}", log_path.display())));
    }
    output::write(first_line.as_bytes())
}

fn last_lines(path: &Path) -> String {
    let mut text = String::new();
    let read = fs::File::open(path).and_then(|mut file| file.read_to_string(&mut text));
    if read.is_err() {
        return String::new();
    }
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
}

/// The PID file of a running process; removed on a clean exit.
///
/// The process holds a lock on the file for as long as it runs, however it exits: the PID alone may
/// have been reused by another process.
pub(crate) struct PidFile {
    path: PathBuf,
    /// Holds the lock until it is closed.
    _lock: fs::File,
}

impl PidFile {
    /// Writes the id of this process. It is an error when another process holds the file.
    pub(crate) fn take(dir: &Path, name: &str) -> Result<Self, Error> {
        let path = dir.join(name);
        let ours = |e: std::io::Error| Error::ours(format!("{}: {e}", path.display()));
        let mut options = fs::OpenOptions::new();
        let options = options.create(true).truncate(false).read(true).write(true).mode(0o600);
        let mut file = options.open(&path).map_err(ours)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(fs::TryLockError::WouldBlock) => {
                let number = number_in(&mut file).map(|n| n.to_string()).unwrap_or_default();
                let text = format!("process {number} is already running in {}", dir.display());
                return Err(Error::yours(text).hint("stop it first"));
            }
            Err(fs::TryLockError::Error(e)) => return Err(ours(e)),
        }
        file.set_len(0).map_err(ours)?;
        file.write_all(std::process::id().to_string().as_bytes()).map_err(ours)?;
        Ok(Self { path, _lock: file })
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::debug!(event = "pid file stays", path = %self.path.display(), %error);
        }
    }
}

/// The process whose id is in a file, if it still holds the lock.
pub(crate) fn running(path: &Path) -> Option<i32> {
    let mut file = fs::File::open(path).ok()?;
    match file.try_lock_shared() {
        Err(fs::TryLockError::WouldBlock) => number_in(&mut file),
        _ => None,
    }
}

fn number_in(file: &mut fs::File) -> Option<i32> {
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

/// Signals the process whose ID is in `dir`/`name` to terminate, and waits until it has exited.
/// Returns whether there was such a process.
pub(crate) fn stop(dir: &Path, name: &str) -> Result<bool, Error> {
    let path = dir.join(name);
    let Some(pid) = running(&path) else { return Ok(false) };
    match kill(Pid::from_raw(pid), Signal::SIGTERM) {
        Ok(()) | Err(Errno::ESRCH) => {}
        Err(e) => return Err(Error::ours(format!("process {pid}: {e}"))),
    }
    let deadline = Instant::now() + Duration::from_secs(STOP_SECONDS_MAX);
    while running(&path) == Some(pid) {
        if Instant::now() > deadline {
            let text = format!("process {pid} did not exit within {STOP_SECONDS_MAX} s");
            return Err(Error::ours(text).hint(format!("see its log in {}", dir.display())));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(true)
}

/// Replaces this process with a new `server` or `agent`. Returns only an error.
pub(crate) fn restart(role: &str, dir: &Path) -> Error {
    use std::os::unix::process::CommandExt;
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut next = std::process::Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    let error = next.args([role, "--dir"]).arg(dir).stdout(std::process::Stdio::null()).exec();
    Error::ours(format!("cannot restart the {role}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pid_file_is_valid_only_while_its_process_runs() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.pid");
        // A process that was killed left this file; its id belongs to another process now, here to
        // the test.
        fs::write(&path, std::process::id().to_string()).unwrap();
        assert_eq!(running(&path), None);
        assert!(!stop(dir.path(), "x.pid").unwrap());

        let held = PidFile::take(dir.path(), "x.pid").unwrap();
        assert_eq!(running(&path), Some(std::process::id().cast_signed()));
        let again = PidFile::take(dir.path(), "x.pid").err().unwrap();
        assert!(again.message.contains("is already running in"), "{}", again.message);
        drop(held);
        assert!(!path.exists());
        assert_eq!(running(&path), None);
    }
}
