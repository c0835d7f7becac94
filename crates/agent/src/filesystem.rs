//! Measures directories and names block devices.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

/// The unit in which `stat` counts blocks, independent of the file system's block size.
const BLOCK_BYTES: u64 = 512;

/// The disk usage of a directory in bytes, as `du` counts it. Files that are deleted in the
/// meantime are skipped.
pub(crate) fn directory_bytes(directory: &Path) -> io::Result<u64> {
    let (mut bytes, mut waiting) = (0, vec![directory.to_owned()]);
    let mut linked = std::collections::BTreeSet::new();
    while let Some(path) = waiting.pop() {
        let found = match fs::symlink_metadata(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
            found => found?,
        };
        if found.nlink() < 2 || found.is_dir() || linked.insert((found.dev(), found.ino())) {
            bytes += found.blocks() * BLOCK_BYTES;
        }
        if found.is_dir() {
            match fs::read_dir(&path) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                entries => waiting.extend(entries?.flatten().map(|entry| entry.path())),
            }
        }
    }
    Ok(bytes)
}

/// The path of a device (`/dev/sda`); its numbers when the device has no name.
pub(crate) fn device_path(major: u64, minor: u64) -> String {
    let numbers = format!("{major}:{minor}");
    let about = fs::read_to_string(format!("/sys/dev/block/{numbers}/uevent"));
    let about = about.unwrap_or_default();
    let name = about.lines().find_map(|line| line.strip_prefix("DEVNAME="));
    name.map_or(numbers, |name| format!("/dev/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hard_linked_file_is_counted_once() {
        let dir = tempfile::tempdir().unwrap();
        let (empty, file) = (directory_bytes(dir.path()).unwrap(), dir.path().join("a"));
        fs::write(&file, vec![1; 100_000]).unwrap();
        fs::hard_link(&file, dir.path().join("b")).unwrap();
        std::os::unix::fs::symlink("/", dir.path().join("root")).unwrap();
        let more = directory_bytes(dir.path()).unwrap() - empty;
        assert!((100_000..120_000).contains(&more), "{more}");
        assert_eq!(directory_bytes(&dir.path().join("gone")).unwrap(), 0);
    }
}
