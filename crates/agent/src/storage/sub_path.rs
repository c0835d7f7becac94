//! Mounts a part of a volume (`subPath`) for a container.
//!
//! Docker resolves the source of a mount by name when the container starts, and another container
//! of the pod may have put a symbolic link there by then (CVE-2017-1002101). So the part is opened
//! here, its descriptor is bind-mounted in a directory of the agent, and Docker gets that mount.

use std::{
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags, mount, umount2},
};

use super::descriptor::Descriptor;

/// Maximum number of names in a `subPath`, with those in its symbolic links. Each holds a
/// descriptor.
const STEPS_MAX: usize = 255;

/// Opens the part of a volume at `sub`. Missing directories are created with the mode of the
/// volume. Symbolic links are followed as long as they stay in the volume.
pub(crate) fn open(volume: &Path, sub: &str) -> io::Result<Descriptor> {
    let refused = |why: &str| io::Error::other(format!("subPath {sub:?} {why}"));
    let outside = || refused("points outside its volume");
    let volume = fs::canonicalize(volume)?;
    let root = Descriptor::open(&volume)?;
    let permissions = root.metadata()?.permissions();
    let mut opened: Vec<Descriptor> = vec![];
    let mut pending = reversed_names(Path::new(sub));
    for _ in 0..=STEPS_MAX {
        let Some(name) = pending.pop() else { return Ok(opened.pop().unwrap_or(root)) };
        if name == ".." {
            opened.pop().ok_or_else(outside)?;
            continue;
        }
        let next = open_or_create(opened.last().unwrap_or(&root), &name, &permissions)?;
        if !next.metadata()?.is_symlink() {
            opened.push(next);
            continue;
        }
        let mut target = next.link_target()?;
        if target.is_absolute() {
            target = target.strip_prefix(&volume).map_err(|_| outside())?.to_owned();
            opened.clear();
        }
        pending.extend(reversed_names(&target));
    }
    Err(refused("has too many directories or symbolic links"))
}

fn reversed_names(path: &Path) -> Vec<OsString> {
    path.iter().rev().filter(|name| *name != "." && *name != "/").map(ToOwned::to_owned).collect()
}

fn open_or_create(
    parent: &Descriptor,
    name: &OsString,
    permissions: &fs::Permissions,
) -> io::Result<Descriptor> {
    match parent.child(name) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        found => return found,
    }
    match fs::create_dir(parent.path().join(name)) {
        // Another pod with the same volume was quicker.
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => return parent.child(name),
        created => created?,
    }
    let created = parent.child(name)?;
    if created.metadata()?.is_dir() {
        fs::set_permissions(created.path(), permissions.clone())?;
    }
    Ok(created)
}

/// Mounts an open part of a volume at `target`, in place of an earlier one.
pub(crate) fn bind(part: &Descriptor, target: PathBuf) -> io::Result<PathBuf> {
    release(&target)?;
    if part.metadata()?.is_dir() {
        fs::create_dir(&target)?;
    } else {
        fs::write(&target, "")?;
    }
    // Recursive, as Docker's own mounts are: a volume may have other file systems below it.
    let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
    mount(Some(&part.path()), &target, None::<&str>, flags, None::<&str>).map_err(|e| {
        io::Error::other(format!("cannot mount subPath at {}: {e}", target.display()))
    })?;
    Ok(target)
}

/// Unmounts `target` and removes the mount point. The removal is never recursive, so the data of a
/// volume that is still mounted are safe.
pub(crate) fn release(target: &Path) -> io::Result<()> {
    // Mounts below a shared one would be unmounted in the volume itself, too.
    let private = MsFlags::MS_PRIVATE | MsFlags::MS_REC;
    let unmounted = mount(None::<&str>, target, None::<&str>, private, None::<&str>)
        .and_then(|()| umount2(target, MntFlags::MNT_DETACH));
    match unmounted {
        Err(Errno::ENOENT) => return Ok(()),
        // Nothing is mounted there, or this agent cannot mount at all.
        Ok(()) | Err(Errno::EINVAL | Errno::EPERM) => {}
        Err(e) => return Err(e.into()),
    }
    match fs::symlink_metadata(target) {
        Ok(found) if found.is_dir() => fs::remove_dir(target),
        Ok(_) => fs::remove_file(target),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    #[test]
    fn links_are_followed_only_inside_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().canonicalize().unwrap().join("volume");
        fs::create_dir_all(volume.join("a/b")).unwrap();
        fs::write(volume.join("a/file"), "inside").unwrap();
        let link = |name: &str, target: &Path| symlink(target, volume.join(name)).unwrap();
        link("relative", "a/b/../file".as_ref());
        link("a/absolute", &volume.join("a/file"));
        for sub in ["a/file", "relative", "a/absolute"] {
            let part = open(&volume, sub).unwrap();
            assert_eq!(fs::read_to_string(part.path()).unwrap(), "inside");
        }
        link("out", dir.path());
        link("up", "a/../..".as_ref());
        for sub in ["out", "out/new", "up/new"] {
            let refused = open(&volume, sub).unwrap_err().to_string();
            assert_eq!(refused, format!("subPath {sub:?} points outside its volume"));
        }
        assert!(!dir.path().join("new").exists());
        link("loop", "loop".as_ref());
        assert!(open(&volume, "loop").unwrap_err().to_string().contains("too many"));
    }

    /// Must not happen: a user who may write to a volume cannot write to its `subPath`.
    #[test]
    fn a_new_sub_path_has_the_mode_of_its_volume() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o2777)).unwrap();
        open(dir.path(), "pages/images").unwrap();
        for path in ["pages", "pages/images"] {
            assert_eq!(fs::metadata(dir.path().join(path)).unwrap().mode() & 0o7777, 0o2777);
        }
    }
}
