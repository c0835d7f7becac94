//! Works in directories that a container can change at the same time.
//!
//! A name that was checked may be a symbolic link a moment later. So each entry is opened without
//! following links, relative to its open directory, and only the descriptor is used after that.

use std::{
    ffi::{OsStr, OsString},
    fs, io,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
};

use nix::{
    fcntl::{OFlag, open, openat, readlinkat},
    sys::stat::Mode,
};

/// An open directory, file or symbolic link (`O_PATH`). Opening does not affect a device or pipe.
#[derive(Debug)]
pub(crate) struct Descriptor(fs::File);

impl Descriptor {
    /// Opens a path that no container can change.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?.into()))
    }

    /// Opens an entry of this directory; for a symbolic link, the link itself.
    pub(crate) fn child(&self, name: &OsStr) -> io::Result<Self> {
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        Ok(Self(openat(&self.0, name, flags, Mode::empty())?.into()))
    }

    pub(crate) fn metadata(&self) -> io::Result<fs::Metadata> {
        self.0.metadata()
    }

    /// The target of this symbolic link.
    pub(crate) fn link_target(&self) -> io::Result<PathBuf> {
        Ok(readlinkat(&self.0, "")?.into())
    }

    /// A path that refers to this exact file while it is open, even if it is renamed or replaced.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

/// A directory on the path to the one that is being emptied.
struct Level {
    /// The device and the inode.
    id: (u64, u64),
    /// The directories that are still in it; the last one is next.
    directories: Vec<OsString>,
}

impl Level {
    /// Removes all entries that are not directories.
    fn enter(directory: &Descriptor) -> io::Result<Self> {
        let mut directories = vec![];
        for entry in fs::read_dir(directory.path())? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                directories.push(entry.file_name());
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(Self { id: id(directory)?, directories })
    }
}

fn id(file: &Descriptor) -> io::Result<(u64, u64)> {
    file.metadata().map(|found| (found.dev(), found.ino()))
}

/// Removes a directory with all that is in it. `fs::remove_dir_all` needs a stack frame and a
/// descriptor for each level, and a container can nest directories without a limit.
pub(crate) fn remove_tree(path: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(path)?.is_dir() {
        return fs::remove_file(path);
    }
    let changed =
        || io::Error::other(format!("{} changed while it was being removed", path.display()));
    let mut current = Descriptor::open(path)?;
    let mut levels = vec![Level::enter(&current)?];
    while let Some(level) = levels.last() {
        if let Some(name) = level.directories.last() {
            current = current.child(name)?;
            if !current.metadata()?.is_dir() {
                return Err(changed());
            }
            levels.push(Level::enter(&current)?);
            continue;
        }
        levels.pop();
        let Some(parent) = levels.last_mut() else { break };
        current = current.child("..".as_ref())?;
        if id(&current)? != parent.id {
            return Err(changed());
        }
        if let Some(name) = parent.directories.pop() {
            fs::remove_dir(current.path().join(name))?;
        }
    }
    fs::remove_dir(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deep_tree_is_removed_on_a_small_stack_and_links_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let (tree, outside) = (dir.path().join("tree"), dir.path().join("outside"));
        fs::create_dir_all(tree.join("beside/below")).unwrap();
        fs::create_dir_all(outside.join("kept")).unwrap();
        let mut deepest = Descriptor::open(&tree).unwrap();
        for _ in 0..3000 {
            fs::create_dir(deepest.path().join("d")).unwrap();
            deepest = deepest.child("d".as_ref()).unwrap();
        }
        std::os::unix::fs::symlink(&outside, deepest.path().join("link")).unwrap();
        drop(deepest);
        let small = std::thread::Builder::new().stack_size(64 << 10);
        small.spawn(move || remove_tree(&tree)).unwrap().join().unwrap().unwrap();
        assert!(!dir.path().join("tree").exists() && outside.join("kept").exists());
    }
}
