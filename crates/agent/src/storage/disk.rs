//! Volumes and the small files of pods, on disk.
//!
//! `<root>/pods/<uid>/` contains the content that is allowed on disk, `<memory>/pods/<uid>/` the
//! rest (Secrets, `medium: Memory`): `volumes/<name>` with the content, `written/<name>` with the
//! hash of the content. PVC data is in [`ClaimDirectories`]. Calls block; the caller moves them off
//! the event loop.
//!
//! subPath mounts are in a separate directory, by uid. It is never removed recursively, because
//! that would delete PVC data.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::{
        DirBuilderExt, FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown, symlink,
    },
    path::{Path, PathBuf},
};

use agent_core::{
    Assignment,
    pod::assignment::Mount,
    storage::volumes::{File, Files, HostKind, Source, VolumeSpec},
};
use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags, mount, umount2},
};

use super::{
    claim_directories::{ClaimDirectories, give_to_group},
    descriptor::remove_tree,
    sub_path,
};
use crate::{failpoint, filesystem::directory_bytes};

/// Maximum size in bytes of a termination message (Kubernetes' own limit).
pub const MESSAGE_BYTES_MAX: usize = 4096;

/// The directories with the files of pods.
#[derive(Clone, Debug)]
pub struct Disk {
    root: PathBuf,
    memory: PathBuf,
    sub_paths: PathBuf,
    claims: ClaimDirectories,
}

impl Disk {
    /// `root` is on a disk (`/var/lib/mainstay`), `memory` on a tmpfs (`/run/mainstay`), and
    /// `claims` stores PVC data.
    pub fn new(
        root: impl Into<PathBuf>,
        memory: impl Into<PathBuf>,
        claims: ClaimDirectories,
    ) -> Self {
        let memory: PathBuf = memory.into();
        Self { root: root.into(), sub_paths: memory.join("subpaths"), memory, claims }
    }

    /// The same directories, with subPath mounts in `dir`.
    #[must_use]
    pub fn with_sub_paths_in(self, dir: PathBuf) -> Self {
        Self { sub_paths: dir, ..self }
    }

    /// The volumes of every pod that has a directory, by uid and name, with the hash of their last
    /// content.
    pub fn list(&self) -> io::Result<BTreeMap<String, BTreeMap<String, String>>> {
        let mut pods = BTreeMap::new();
        for base in [&self.root, &self.memory] {
            for uid in names(&base.join("pods"))? {
                let written = self.written(base, &uid)?;
                pods.entry(uid).or_insert_with(BTreeMap::new).extend(written);
            }
        }
        Ok(pods)
    }

    /// The volumes of one pod; `None` when the pod has no directory.
    pub fn pod(&self, uid: &str) -> io::Result<Option<BTreeMap<String, String>>> {
        let uid = component(uid)?;
        let mut found = None;
        for base in [&self.root, &self.memory] {
            if base.join("pods").join(uid).is_dir() {
                found.get_or_insert_with(BTreeMap::new).extend(self.written(base, uid)?);
            }
        }
        Ok(found)
    }

    fn written(&self, base: &Path, uid: &str) -> io::Result<BTreeMap<String, String>> {
        let dir = base.join("pods").join(uid).join("written");
        let read = |name: String| Ok((name.clone(), fs::read_to_string(dir.join(&name))?));
        names(&dir)?.into_iter().map(read).collect()
    }

    /// Writes the wanted content of every volume whose source is known. The hash is written after
    /// the content, so an interrupted write is repeated.
    pub fn write(&self, want: &Assignment) -> io::Result<()> {
        let uid = component(&want.uid)?;
        let have = self.pod(uid)?.unwrap_or_default();
        directory(&self.root.join("pods").join(uid), 0o700)?;
        failpoint::reached("after-pod-directory");
        let mut result = Ok(());
        for volume in &want.volumes {
            let hash = volume.hash();
            if have.get(&volume.name) == Some(&hash) {
                continue;
            }
            let Ok(source) = &volume.source else { continue };
            // One volume that fails must not keep the others from being updated.
            if let Err(error) = self.write_one(uid, volume, source) {
                result = result.and(Err(explain(volume, &error)));
                continue;
            }
            failpoint::reached("after-volume");
            self.mark_written(uid, volume, source)?;
            failpoint::reached("after-volume-written");
        }
        result
    }

    /// Stores the hash of a volume. That of files is in memory, so that they are written again
    /// after a reboot: a power cut may have emptied them.
    fn mark_written(&self, uid: &str, volume: &VolumeSpec, source: &Source) -> io::Result<()> {
        let name = component(&volume.name)?;
        let dir = |base: &Path| base.join("pods").join(uid).join("written");
        let is_files = matches!(source, Source::Files(_));
        if is_files {
            // An earlier release kept it on the disk.
            let _absent = fs::remove_file(dir(&self.root).join(name));
        }
        let dir = dir(if is_files { &self.memory } else { self.base(source) });
        directory(&dir, 0o700)?;
        replace(&dir.join(name), volume.hash().as_bytes(), 0o600)
    }

    fn base(&self, source: &Source) -> &Path {
        match source {
            Source::Files(Files { secret: true, .. }) | Source::Empty { memory: true, .. } => {
                &self.memory
            }
            _ => &self.root,
        }
    }

    /// Removes the content of the emptyDir volumes of a pod in which no container runs.
    pub(crate) fn clear_empty_dirs(&self, want: &Assignment) -> io::Result<()> {
        for volume in &want.volumes {
            let Ok(source @ Source::Empty { .. }) = &volume.source else { continue };
            let pod = self.base(source).join("pods").join(component(&want.uid)?);
            for entry in fs::read_dir(pod.join("volumes").join(component(&volume.name)?))? {
                super::descriptor::remove_tree(&entry?.path())?;
            }
        }
        Ok(())
    }

    fn write_one(&self, uid: &str, volume: &VolumeSpec, source: &Source) -> io::Result<()> {
        let pod = self.base(source).join("pods").join(uid);
        directory(&pod, 0o700)?;
        let dir = pod.join("volumes").join(component(&volume.name)?);
        match source {
            Source::Host { path, kind } => host(Path::new(path), *kind),
            Source::Local { path, keeps_group } => {
                host(Path::new(path), HostKind::Directory)?;
                let Some(group) = volume.group.filter(|_| !volume.read_only) else { return Ok(()) };
                // As in the kubelet, a file system that cannot change owners is still mounted.
                if let Err(error) = give_to_group(&fs::canonicalize(path)?, group, *keeps_group) {
                    tracing::warn!(event = "fsGroup not set", path, %error, "cannot apply fsGroup");
                }
                Ok(())
            }
            // The engine mounts images and NFS directories itself.
            Source::Image { .. } | Source::Nfs { .. } => Ok(()),
            Source::SourceDirectory { folder, keeps_group, size_bytes, must_exist } => {
                let at = self.claims.prepare(folder, *must_exist)?;
                self.claims.limit(&folder.id, *size_bytes)?;
                volume.group.map_or(Ok(()), |group| give_to_group(&at, group, *keeps_group))
            }
            Source::Empty { memory, size_max } => {
                if *memory {
                    mount_memory(&dir, *size_max)?;
                }
                owned_directory(&dir, if *memory { 0o1777 } else { 0o777 }, volume.group)
            }
            Source::Files(files) => {
                owned_directory(&dir, 0o755, volume.group)?;
                swap(&dir, files, volume)
            }
        }
    }

    /// The path on the node that appears at the mount with this index in a container.
    pub fn container_source(
        &self,
        want: &Assignment,
        container: &str,
        index: usize,
        mount: &Mount,
    ) -> io::Result<PathBuf> {
        let volume = self.mount_source(want, mount)?;
        if mount.sub_path.is_empty() {
            return Ok(volume);
        }
        let part = sub_path::open(&volume, &mount.sub_path)?;
        let dir = self.sub_paths.join(component(&want.uid)?);
        directory(&dir, 0o700)?;
        sub_path::bind(&part, dir.join(format!("{}.{index}", component(container)?)))
    }

    fn release_sub_paths(&self, uid: &str) -> io::Result<()> {
        let dir = self.sub_paths.join(uid);
        names(&dir)?.into_iter().try_for_each(|name| sub_path::release(&dir.join(name)))?;
        remove_empty(&dir)
    }

    /// The path on the node of the whole volume of `mount`. A restarting container gets the old
    /// content while the new content is unknown, because no server issues a token or a ConfigMap
    /// was deleted.
    fn mount_source(&self, want: &Assignment, mount: &Mount) -> io::Result<PathBuf> {
        let not_ready = || io::Error::other(format!("volume {:?} is not ready", mount.volume));
        let volume = want.volumes.iter().find(|v| v.name == mount.volume).ok_or_else(not_ready)?;
        let below = |base: &Path| -> io::Result<PathBuf> {
            let pod = base.join("pods").join(component(&want.uid)?);
            Ok(pod.join("volumes").join(component(&mount.volume)?))
        };
        Ok(match &volume.source {
            Ok(Source::Host { path, .. } | Source::Local { path, .. }) => PathBuf::from(path),
            Ok(Source::SourceDirectory { folder, .. }) => self.claims.mountable(folder)?,
            Ok(source) => below(self.base(source))?,
            Err(_) => {
                let kept = [below(&self.memory)?, below(&self.root)?];
                kept.into_iter().find(|dir| dir.exists()).ok_or_else(not_ready)?
            }
        })
    }

    /// The path of a file in the agent's directory.
    pub fn beside(&self, name: &str) -> PathBuf {
        self.root.with_file_name(name)
    }

    /// The size in bytes of a pod's volume on the disk.
    pub fn volume_bytes(&self, uid: &str, name: &str) -> io::Result<u64> {
        let pod = self.root.join("pods").join(component(uid)?);
        directory_bytes(&pod.join("volumes").join(component(name)?))
    }

    /// The text of a seccomp profile, a file in `seccomp` in the agent's directory.
    pub fn seccomp_profile(&self, path: &str) -> io::Result<String> {
        let folder = self.beside("seccomp");
        let inside = agent_core::storage::volumes::inside(path).map_err(io::Error::other)?;
        let file = folder.join(inside);
        fs::read_to_string(&file).map_err(|e| {
            let text = format!(
                "cannot read seccomp profile {}: {e}; copy the profile to that path",
                file.display()
            );
            io::Error::new(e.kind(), text)
        })
    }

    /// Writes a file that the pod's containers mount (`hosts`, `resolv.conf`), and returns its
    /// path.
    pub fn pod_file(&self, uid: &str, name: &str, text: &str) -> io::Result<PathBuf> {
        let dir = self.root.join("pods").join(component(uid)?).join("etc");
        directory(&dir, 0o700)?;
        let path = dir.join(component(name)?);
        // A bind mount refers to the file, not to its name: existing containers see a change only
        // when the file itself is written.
        if fs::read(&path).ok().as_deref() != Some(text.as_bytes()) {
            fs::write(&path, text)?;
        }
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644))?;
        Ok(path)
    }

    /// Creates an empty file for the termination message of a container, and returns its path.
    pub fn message_file(&self, uid: &str, name: &str, attempt: u32) -> io::Result<PathBuf> {
        let path = self.message_path(uid, name, attempt)?;
        if let Some(dir) = path.parent() {
            directory(dir, 0o700)?;
        }
        fs::write(&path, "")?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o666))?;
        Ok(path)
    }

    fn message_path(&self, uid: &str, name: &str, attempt: u32) -> io::Result<PathBuf> {
        let dir = self.root.join("pods").join(component(uid)?).join("messages");
        Ok(dir.join(format!("{}-{attempt}", component(name)?)))
    }

    /// The termination message of a container.
    pub fn message(&self, uid: &str, name: &str, attempt: u32) -> String {
        let read = || {
            let file = fs::File::open(self.message_path(uid, name, attempt)?)?;
            let mut bytes = vec![];
            io::Read::read_to_end(&mut io::Read::take(file, MESSAGE_BYTES_MAX as u64), &mut bytes)?;
            io::Result::Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        // Most containers write no message; a message that cannot be read counts as empty.
        read().unwrap_or_default()
    }

    /// Removes the files of a pod. Host paths and PVC data are kept.
    pub fn remove(&self, uid: &str) -> io::Result<()> {
        let uid = component(uid)?;
        self.release_sub_paths(uid)?;
        let volumes = self.memory.join("pods").join(uid).join("volumes");
        for name in names(&volumes)? {
            unmount(&volumes.join(name))?;
        }
        for base in [&self.memory, &self.root] {
            match remove_tree(&base.join("pods").join(uid)) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                _ => {}
            }
            failpoint::reached("after-directory-part");
        }
        Ok(())
    }

    /// Removes the files of all pods.
    pub fn remove_all(&self) -> io::Result<()> {
        for uid in names(&self.sub_paths)?.into_iter().chain(self.list()?.into_keys()) {
            self.remove(&uid)?;
        }
        remove_empty(&self.sub_paths)
    }
}

fn remove_empty(dir: &Path) -> io::Result<()> {
    match fs::remove_dir(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Mounts a tmpfs for a pod's volume in memory, which limits its size. A directory that already has
/// files is from an earlier agent, and stays as it is.
fn mount_memory(dir: &Path, size_max: Option<u64>) -> io::Result<()> {
    directory(dir, 0o777)?;
    if fs::read_dir(dir)?.next().is_some() || is_mounted(dir)? {
        return Ok(());
    }
    let size = size_max.map(|bytes| format!("size={bytes}"));
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    match mount(Some("tmpfs"), dir, Some("tmpfs"), flags, size.as_deref()) {
        // An agent without permission to mount runs no containers either; the directory is in
        // memory anyway.
        Ok(()) | Err(Errno::EPERM) => Ok(()),
        Err(e) => Err(e.into()),
    }
}

/// Whether a file system is mounted at a directory, which is then on another device than its
/// parent.
fn is_mounted(dir: &Path) -> io::Result<bool> {
    let parent = dir.parent().unwrap_or(dir);
    Ok(fs::symlink_metadata(dir)?.dev() != fs::symlink_metadata(parent)?.dev())
}

fn unmount(dir: &Path) -> io::Result<()> {
    if !is_mounted(dir)? {
        return Ok(());
    }
    Ok(umount2(dir, MntFlags::MNT_DETACH)?)
}

fn explain(volume: &VolumeSpec, e: &io::Error) -> io::Error {
    let text = format!("MountVolume.SetUp failed for volume {:?} : {e}", volume.name);
    io::Error::new(e.kind(), text)
}

/// Validates one path component from a server: the path must not escape the directory.
pub(crate) fn component(name: &str) -> io::Result<&str> {
    let fine = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    let ok = !name.is_empty() && !name.starts_with('.') && name.bytes().all(fine);
    if ok { Ok(name) } else { Err(io::Error::other(format!("{name:?} is not a valid file name"))) }
}

pub(crate) fn names(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(vec![]),
        entries => entries?,
    };
    let mut names = vec![];
    for entry in entries {
        // Names that the agent never creates (`.nfs…`) are skipped.
        names.extend(entry?.file_name().into_string().ok().filter(|n| component(n).is_ok()));
    }
    Ok(names)
}

pub(crate) fn directory(path: &Path, mode: u32) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o755).create(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// A directory that belongs to a group; files created in it belong to the group too.
fn owned_directory(path: &Path, mode: u32, group: Option<u32>) -> io::Result<()> {
    const OF_GROUP: u32 = 0o2050;
    directory(path, mode)?;
    if group.is_some() {
        chown(path, None, group)?;
        // Set after the change of the group, which clears the setgid bit.
        fs::set_permissions(path, fs::Permissions::from_mode(mode | OF_GROUP))?;
    }
    Ok(())
}

/// Replaces a file atomically, so that readers never see partial content.
pub(crate) fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push("..tmp");
    let temporary = path.with_file_name(format!(".{}", name.to_string_lossy()));
    write(&temporary, bytes, mode)?;
    fs::rename(&temporary, path)
}

fn write(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut options = fs::OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(path)?;
    io::Write::write_all(&mut file, bytes)?;
    // Not at creation, where the umask would clear bits of the mode.
    file.set_permissions(fs::Permissions::from_mode(mode))
}

/// Writes a file for its user and group; the group may read it.
fn write_owned(path: &Path, file: &File, group: Option<u32>) -> io::Result<()> {
    const OF_GROUP: u32 = 0o440;
    let mode = if group.is_some() { file.mode | OF_GROUP } else { file.mode };
    write(path, &file.bytes, mode)?;
    match (file.user, group) {
        (None, None) => Ok(()),
        (user, group) => chown(path, user, group),
    }
}

/// Replaces all files atomically, as the kubelet does: the content is in its own directory,
/// `..data` points to it, and every name points through `..data`. A reader sees the old files or
/// the new ones, never a mixture.
fn swap(dir: &Path, files: &Files, volume: &VolumeSpec) -> io::Result<()> {
    let fresh = format!("..{}", volume.hash());
    let _absent = remove_tree(&dir.join(&fresh));
    owned_directory(&dir.join(&fresh), 0o755, volume.group)?;
    for (path, file) in &files.files {
        let mut at = dir.join(&fresh);
        let mut parts = path.split('/').peekable();
        while let Some(part) = parts.next() {
            at.push(part);
            if parts.peek().is_some() && !at.is_dir() {
                owned_directory(&at, 0o755, volume.group)?;
            }
        }
        write_owned(&at, file, volume.group)?;
    }
    let temporary = dir.join("..data_tmp");
    let _absent = fs::remove_file(&temporary);
    symlink(&fresh, &temporary)?;
    fs::rename(&temporary, dir.join("..data"))?;
    let first = |path: &String| path.split('/').next().unwrap_or_default().to_owned();
    let tops: std::collections::BTreeSet<String> = files.files.keys().map(first).collect();
    for top in &tops {
        let link = dir.join(top);
        if fs::symlink_metadata(&link).is_err() {
            symlink(Path::new("..data").join(top), &link)?;
        }
    }
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        if name.starts_with("..") && name != "..data" && name != fresh {
            remove_tree(&dir.join(&*name))?;
        } else if !name.starts_with("..") && !tops.contains(&*name) && is_own_link(dir, &name) {
            fs::remove_file(dir.join(&*name))?;
        }
    }
    Ok(())
}

/// Whether an entry of a volume was made by [`swap`]. Other entries are the mount points of volumes
/// that a container has inside this one.
fn is_own_link(dir: &Path, name: &str) -> bool {
    fs::read_link(dir.join(name)).is_ok_and(|target| target == Path::new("..data").join(name))
}

fn host(path: &Path, kind: HostKind) -> io::Result<()> {
    let meta = fs::metadata(path);
    let must = |ok: fn(&fs::FileType) -> bool, what: &str| match &meta {
        Ok(meta) if ok(&meta.file_type()) => Ok(()),
        _ => Err(io::Error::other(format!(
            "hostPath type check failed: {} is not a {what}",
            path.display()
        ))),
    };
    match kind {
        // Without a type, the container runtimes of Kubernetes create a missing directory.
        HostKind::Any | HostKind::DirectoryOrCreate if meta.is_err() => {
            fs::DirBuilder::new().recursive(true).mode(0o755).create(path)
        }
        HostKind::Any => Ok(()),
        HostKind::Directory => must(fs::FileType::is_dir, "directory"),
        HostKind::File => must(fs::FileType::is_file, "file"),
        HostKind::Socket => must(FileTypeExt::is_socket, "socket file"),
        HostKind::CharDevice => must(FileTypeExt::is_char_device, "character device"),
        HostKind::BlockDevice => must(FileTypeExt::is_block_device, "block device"),
        HostKind::DirectoryOrCreate => must(fs::FileType::is_dir, "directory"),
        HostKind::FileOrCreate if meta.is_err() => write(path, b"", 0o644),
        HostKind::FileOrCreate => must(fs::FileType::is_file, "file"),
    }
}

#[cfg(test)]
mod tests {
    use agent_core::storage::volumes::VolumeSpec;
    use model::Key;

    use super::*;

    fn pod(volumes: Vec<VolumeSpec>) -> Assignment {
        let key = Key::of::<k8s_openapi::api::core::v1::Pod>("shop", "web");
        Assignment { volumes, ..Assignment::orphan(key, "u1", std::time::Duration::ZERO) }
    }

    fn files(list: &[(&str, &str)], secret: bool) -> VolumeSpec {
        let entry = |(path, text): &(&str, &str)| {
            let file = File { bytes: text.as_bytes().to_vec(), mode: 0o640, user: None };
            ((*path).to_owned(), file)
        };
        let files = Files { files: list.iter().map(entry).collect(), secret };
        volume(Source::Files(files), None)
    }

    fn volume(source: Source, group: Option<u32>) -> VolumeSpec {
        VolumeSpec { name: "v".into(), source: Ok(source), group, read_only: false }
    }

    fn empty(group: Option<u32>) -> VolumeSpec {
        volume(Source::Empty { memory: false, size_max: None }, group)
    }

    fn mount(sub_path: &str) -> Mount {
        let (volume, path) = ("v".to_owned(), "/v".to_owned());
        Mount { volume, path, sub_path: sub_path.into(), read_only: true, propagation: "" }
    }

    fn disk() -> (tempfile::TempDir, Disk) {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let disk = Disk::new(at("disk"), at("memory"), ClaimDirectories::new(at("volumes")));
        (dir, disk)
    }

    #[test]
    fn existing_volume_content_is_used_while_its_source_is_unavailable() {
        let (_dir, disk) = disk();
        let unknown = || VolumeSpec { source: Err("no token".into()), ..files(&[], true) };
        let refused = disk.mount_source(&pod(vec![unknown()]), &mount("")).unwrap_err();
        assert_eq!(refused.to_string(), "volume \"v\" is not ready");
        let known = pod(vec![files(&[("token", "t")], true)]);
        disk.write(&known).unwrap();
        let want = pod(vec![unknown()]);
        disk.write(&want).unwrap();
        let at = disk.mount_source(&want, &mount("")).unwrap();
        assert_eq!(at, disk.mount_source(&known, &mount("")).unwrap());
        assert_eq!(fs::read_to_string(at.join("token")).unwrap(), "t");
    }

    #[test]
    fn volume_files_update_atomically_without_leftovers() {
        let (_dir, disk) = disk();
        let want = pod(vec![files(&[("a", "1"), ("x/y", "2")], false)]);
        disk.write(&want).unwrap();
        let at = disk.mount_source(&want, &mount("")).unwrap();
        assert_eq!(fs::read_to_string(at.join("x/y")).unwrap(), "2");
        let mode = fs::metadata(at.join("a")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o640);
        let hash = want.volumes[0].hash();
        assert_eq!(disk.pod("u1").unwrap().unwrap().get("v"), Some(&hash));

        let want = pod(vec![files(&[("a", "new"), ("b", "3")], false)]);
        disk.write(&want).unwrap();
        assert_eq!(fs::read_to_string(at.join("a")).unwrap(), "new");
        let mut left: Vec<_> = fs::read_dir(&at)
            .unwrap()
            .map(|e| e.unwrap().file_name().into_string().unwrap())
            .collect();
        left.sort();
        let fresh = format!("..{}", want.volumes[0].hash());
        let mut expect = vec![fresh, "..data".into(), "a".into(), "b".into()];
        expect.sort();
        assert_eq!(left, expect);

        disk.remove("u1").unwrap();
        assert_eq!(disk.pod("u1").unwrap(), None);
        assert_eq!(disk.list().unwrap(), BTreeMap::new());
    }

    /// Only root can change the owner of files; other users skip this test.
    #[test]
    fn fs_group_can_read_files_and_write_directories() {
        let (dir, disk) = disk();
        let probe = dir.path().join("probe");
        fs::write(&probe, "").unwrap();
        if chown(&probe, Some(7), Some(7)).is_err() {
            return testutil::skip(&testutil::test_name(), testutil::Missing::Setup, "needs root");
        }
        let facts = |path: &Path| {
            let meta = fs::metadata(path).unwrap();
            (meta.permissions().mode() & 0o7777, MetadataExt::uid(&meta), MetadataExt::gid(&meta))
        };
        let mut volume = files(&[("a", "1"), ("x/y", "2")], true);
        volume.group = Some(2000);
        if let Ok(Source::Files(files)) = &mut volume.source {
            let token = File { bytes: b"t".to_vec(), mode: 0o600, user: Some(65532) };
            files.files.insert("token".into(), token);
        }
        let want = pod(vec![volume]);
        disk.write(&want).unwrap();
        let at = disk.mount_source(&want, &mount("")).unwrap();
        assert_eq!(facts(&at), (0o2755, 0, 2000));
        assert_eq!(facts(&at.join("a")), (0o640, 0, 2000));
        assert_eq!(facts(&at.join("x")), (0o2755, 0, 2000));
        assert_eq!(facts(&at.join("token")), (0o640, 65532, 2000));
        disk.remove("u1").unwrap();
        let want = pod(vec![empty(Some(2000))]);
        disk.write(&want).unwrap();
        assert_eq!(facts(&disk.mount_source(&want, &mount("")).unwrap()), (0o2777, 0, 2000));
    }

    #[test]
    fn secrets_never_touch_the_disk() {
        let (dir, disk) = disk();
        disk.write(&pod(vec![files(&[("pw", "hunter2")], true)])).unwrap();
        let text = |base: &str| {
            let path = dir.path().join(base).join("pods/u1/volumes/v/pw");
            fs::read_to_string(path).ok()
        };
        assert_eq!(text("memory").as_deref(), Some("hunter2"));
        assert_eq!(text("disk"), None);
    }

    /// Runs a test in a thread with mounts of its own, which end with the thread.
    fn with_own_mounts(test: impl FnOnce() + Send + 'static) {
        let run = move || {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS)?;
            let private = MsFlags::MS_PRIVATE | MsFlags::MS_REC;
            nix::mount::mount(None::<&str>, "/", None::<&str>, private, None::<&str>)?;
            test();
            nix::Result::Ok(())
        };
        if std::thread::spawn(run).join().unwrap().is_err() {
            testutil::skip(&testutil::test_name(), testutil::Missing::Setup, "needs root");
        }
    }

    #[test]
    fn sub_path_mount_is_unaffected_by_a_later_symlink_swap() {
        with_own_mounts(|| {
            let (dir, disk) = disk();
            let want = pod(vec![empty(None)]);
            disk.write(&want).unwrap();
            let at = disk.mount_source(&want, &mount("")).unwrap();
            let source = disk.container_source(&want, "c", 0, &mount("d")).unwrap();
            fs::write(at.join("d/file"), "of the pod").unwrap();
            fs::write(dir.path().join("file"), "of the node").unwrap();
            fs::rename(at.join("d"), at.join("moved")).unwrap();
            symlink(dir.path(), at.join("d")).unwrap();
            assert_eq!(fs::read_to_string(source.join("file")).unwrap(), "of the pod");
            let refused = disk.container_source(&want, "c", 0, &mount("d")).unwrap_err();
            assert_eq!(refused.to_string(), "subPath \"d\" points outside its volume");
            disk.remove("u1").unwrap();
            assert!(!source.exists());
        });
    }

    #[test]
    fn a_restarted_container_gets_the_new_file_of_its_sub_path() {
        with_own_mounts(|| {
            let (_dir, disk) = disk();
            for text in ["old", "new"] {
                let want = pod(vec![files(&[("a", text)], false)]);
                disk.write(&want).unwrap();
                let source = disk.container_source(&want, "c", 0, &mount("a")).unwrap();
                assert_eq!(fs::read_to_string(source).unwrap(), text);
            }
            disk.remove("u1").unwrap();
        });
    }

    #[test]
    fn a_later_agent_unmounts_sub_paths_and_keeps_their_data() {
        with_own_mounts(|| {
            let (dir, disk) = disk();
            let data = dir.path().join("data");
            fs::create_dir(&data).unwrap();
            let path = data.display().to_string();
            let want = pod(vec![volume(Source::Host { path, kind: HostKind::Directory }, None)]);
            let source = disk.container_source(&want, "c", 0, &mount("db")).unwrap();
            fs::write(source.join("rows"), "1").unwrap();
            let at = |name: &str| dir.path().join(name);
            let later = Disk::new(at("disk"), at("memory"), ClaimDirectories::new(at("volumes")));
            later.remove_all().unwrap();
            assert!(!later.sub_paths.exists());
            assert_eq!(fs::read_to_string(data.join("db/rows")).unwrap(), "1");
        });
    }

    #[test]
    fn pod_uids_with_path_traversal_are_rejected() {
        let (_dir, disk) = disk();
        for bad in ["", "..", "a/b", ".hidden", "/etc"] {
            assert!(disk.pod(bad).is_err(), "{bad:?}");
            assert!(disk.remove(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn host_paths_are_checked() {
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new");
        assert!(host(&new, HostKind::Directory).is_err());
        host(&new, HostKind::DirectoryOrCreate).unwrap();
        host(&new, HostKind::Directory).unwrap();
        assert!(host(&new, HostKind::File).is_err());
        host(&dir.path().join("f"), HostKind::FileOrCreate).unwrap();
        host(&dir.path().join("f"), HostKind::File).unwrap();
        host(Path::new("/dev/null"), HostKind::CharDevice).unwrap();
    }

    #[test]
    fn fs_group_applies_to_local_and_memory_volumes_but_not_to_host_paths() {
        with_own_mounts(|| {
            let (dir, disk) = disk();
            let (data, link) = (dir.path().join("data"), dir.path().join("link"));
            fs::create_dir_all(data.join("db")).and_then(|()| symlink(&data, &link)).unwrap();
            let group_after = |source: Source, read_only| {
                let volume = VolumeSpec {
                    read_only,
                    name: "v".into(),
                    ..volume(source.clone(), Some(1234))
                };
                disk.write_one("uid", &volume, &source).unwrap();
                fs::metadata(data.join("db")).unwrap().gid()
            };
            let path = link.display().to_string();
            let local = Source::Local { path: path.clone(), keeps_group: false };
            assert_eq!(group_after(Source::Host { path, kind: HostKind::Directory }, false), 0);
            assert_eq!(group_after(local.clone(), true), 0);
            assert_eq!(group_after(local, false), 1234);
            group_after(Source::Empty { memory: true, size_max: Some(4096) }, false);
            assert_eq!(
                fs::metadata(disk.memory.join("pods/uid/volumes/v")).unwrap().mode() & 0o7777,
                0o3777
            );
            disk.remove_all().unwrap();
        });
    }
}
