//! Limits the size of directories with the project quotas of ext4 and XFS.
//!
//! In: a directory, a project number for it, and its size. Out: a kernel limit: writes beyond it
//! fail, and the directory's free space reflects it. On ext4, processes with the capability
//! `SYS_RESOURCE` (privileged containers) can exceed the limit. Called by `claim_directories`. This
//! module chooses neither the size nor the number. The tools `chattr` and `setquota` do the work,
//! because the system calls behind them have no safe interface.
//! (man7.org/linux/man-pages/man8/setquota.8.html, "--project")

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use nix::sys::statvfs::statvfs;

/// Puts files and directories into a project.
const CHATTR: &str = "chattr";
/// Maximum number of paths of one command, far below the kernel's limit for arguments.
const PATHS_MAX: usize = 500;
/// Sets the limit of a project; in the package `quota` of most systems.
const SETQUOTA: &str = "setquota";
/// The kernel counts in blocks of this size.
const BLOCK_BYTES: u64 = 1024;

/// A mounted file system that enforces project quotas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QuotaMount {
    /// The mount point of the file system.
    at: PathBuf,
}

impl QuotaMount {
    /// The file system that contains a directory, or the reason why it cannot limit directories.
    pub(crate) fn of(folder: &Path) -> Result<Self, String> {
        // The directory is created with the first volume.
        let existing = folder.ancestors().find_map(|path| fs::canonicalize(path).ok());
        let existing = existing.unwrap_or_else(|| folder.to_owned());
        let mounts = fs::read_to_string("/proc/self/mountinfo").map_err(|e| e.to_string())?;
        let mount = find(&mounts, &existing)?;
        for tool in [CHATTR, SETQUOTA] {
            let found = Command::new(tool).arg("-V").output();
            if found.is_err_and(|e| e.kind() == io::ErrorKind::NotFound) {
                return Err(format!("{tool} is not installed; install it and restart the agent"));
            }
        }
        Ok(mount)
    }

    /// Assigns a directory and its contents to a project. New files inherit the project of their
    /// directory; only directories can have that flag. Links and sockets need no space.
    pub(crate) fn assign(&self, folder: &Path, project: u32) -> io::Result<()> {
        let (mut folders, mut files) = (vec![folder.to_owned()], Vec::new());
        let mut next = 0;
        while let Some(folder) = folders.get(next).cloned() {
            next += 1;
            for entry in fs::read_dir(&folder)? {
                let entry = entry?;
                match entry.file_type()? {
                    kind if kind.is_dir() => folders.push(entry.path()),
                    kind if kind.is_file() => files.push(entry.path()),
                    _ => {}
                }
            }
        }
        let project = project.to_string();
        for (paths, flags) in [(folders, &["+P", "-p", &project][..]), (files, &["-p", &project])] {
            for some in paths.chunks(PATHS_MAX) {
                run(Command::new(CHATTR).args(flags).args(some))?;
            }
        }
        Ok(())
    }

    /// Limits the size of all files of a project; 0 removes the limit.
    pub(crate) fn limit(&self, project: u32, bytes: u64) -> io::Result<()> {
        let blocks = bytes.div_ceil(BLOCK_BYTES).to_string();
        let mut command = Command::new(SETQUOTA);
        let project = project.to_string();
        run(command.args(["-P", &project, "0", &blocks, "0", "0"]).arg(&self.at))
    }
}

/// Whether a directory has no more space than this. The kernel shows the limit of a directory as
/// the size of its file system.
pub(crate) fn is_limited(folder: &Path, bytes: u64) -> io::Result<bool> {
    let found = statvfs(folder)?;
    let size = found.blocks().saturating_mul(found.fragment_size());
    Ok(size <= bytes.next_multiple_of(BLOCK_BYTES))
}

/// Finds the file system of a directory in the kernel's list of mounts (`proc(5)`, mountinfo).
fn find(mounts: &str, folder: &Path) -> Result<QuotaMount, String> {
    let mount = |line: &str| {
        let (place, system) = line.split_once(" - ")?;
        let at = PathBuf::from(place.split(' ').nth(4)?.replace("\\040", " "));
        let mut system = system.split(' ');
        let (kind, _device, options) = (system.next()?, system.next()?, system.next()?);
        folder.starts_with(&at).then(|| (at, kind.to_owned(), options.to_owned()))
    };
    // A later mount at the same directory hides an earlier one.
    let found = mounts.lines().filter_map(mount).max_by_key(|(at, ..)| at.components().count());
    let (at, kind, options) = found.ok_or("cannot determine the file system")?;
    let place = at.display();
    match kind.as_str() {
        "ext4" | "xfs" if options.split(',').any(|o| o == "prjquota") => Ok(QuotaMount { at }),
        "ext4" | "xfs" => Err(format!("the file system at {place} is not mounted with prjquota")),
        _ => Err(format!("the file system at {place} is {kind}; size limits require ext4 or xfs")),
    }
}

fn run(command: &mut Command) -> io::Result<()> {
    let output = command.env("LC_ALL", "C").output()?;
    if output.status.success() {
        return Ok(());
    }
    let program = command.get_program().to_string_lossy().into_owned();
    let text = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{program} failed ({}): {}", output.status, text.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_support_is_decided_by_the_innermost_mount() {
        let mounts = "\
22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,discard
23 22 0:21 / /run rw - tmpfs tmpfs rw,size=100k
24 22 254:1 / /var/lib/main\\040stay rw - xfs /dev/vdb rw,attr2,prjquota
";
        let found = |folder: &str| find(mounts, Path::new(folder));
        let own = PathBuf::from("/var/lib/main stay");
        assert_eq!(found("/var/lib/main stay/volumes"), Ok(QuotaMount { at: own }));
        let plain = "the file system at / is not mounted with prjquota";
        assert_eq!(found("/var/lib/mainstay/volumes"), Err(plain.to_owned()));
        let other = "the file system at /run is tmpfs; size limits require ext4 or xfs";
        assert_eq!(found("/run/volumes"), Err(other.to_owned()));
    }
}
