//! The directories with PVC data, which outlive pods, agents and clusters.
//!
//! `<root>/<id>` contains the data; `<root>/<id>.json` identifies the PVC, so that a new cluster
//! finds the data again. A deleted directory moves into `<root>/trash`, and a restore is prepared
//! in `<root>/restoring`. To erase a directory, the agent first moves it into `<root>/removed`,
//! which is quick; the files are deleted later. A label is written before its directory and removed
//! after it, so a label without a directory is ignored.
//!
//! Where the file system has project quotas, each directory has its own project, which the kernel
//! limits to the size of the PVC.

mod restore;
mod trash;

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, lchown},
    path::{Path, PathBuf},
};

use model::{Timestamp, VolumeDir, fnv1a};
use nix::sys::statvfs::statvfs;
use serde::{Deserialize, Serialize};

pub use self::restore::Restore;
use super::{
    descriptor::{Descriptor, remove_tree},
    disk::{component, directory, names},
    size_limit::{QuotaMount, is_limited},
};

/// The name of the directory with PVC data, in the agent's directory.
pub(crate) const VOLUMES: &str = "volumes";
/// The directory for removed data.
const REMOVED: &str = "removed";
/// The directory for deleted data that can still be undeleted.
const TRASH: &str = "trash";
/// The directory for the new data of restores while they are written.
const RESTORING: &str = "restoring";
/// The directory for the new data of restores when they are complete.
const RESTORED: &str = "restored";
/// The group may read, write and enter the directory, and owns its new files.
const OF_GROUP: u32 = 0o2070;
/// The version of the label format.
const VERSION: u32 = 1;
/// The lowest project ID; other programs number theirs from 1.
const PROJECT_MIN: u32 = 1 << 31;

/// The directories with PVC data.
#[derive(Clone, Debug)]
pub struct ClaimDirectories {
    root: PathBuf,
}

/// The label of a directory, in a file beside it.
#[derive(Debug, Serialize, Deserialize)]
struct Label {
    version: u32,
    namespace: String,
    claim: String,
    /// The project of the directory and its limit, when the file system has quotas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit: Option<Limit>,
    /// When the directory was moved to the trash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deleted_at: Option<Timestamp>,
    /// The commits that deleted the PVC, as `<base>..<tip>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deleted_by: Option<String>,
}

impl Label {
    fn of(folder: &VolumeDir) -> Self {
        let (namespace, claim) = (folder.namespace.clone(), folder.claim.clone());
        Self { version: VERSION, namespace, claim, limit: None, deleted_at: None, deleted_by: None }
    }

    fn folder(&self, id: &str) -> VolumeDir {
        let (namespace, claim) = (self.namespace.clone(), self.claim.clone());
        VolumeDir { namespace, claim, id: id.to_owned() }
    }

    fn read(path: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(path)?)?)
    }

    /// Replaces the file atomically, and syncs it to disk.
    fn write(&self, path: &Path) -> io::Result<()> {
        let directory = path.parent().unwrap_or(path);
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let temporary = directory.join(format!(".{name}..tmp"));
        let mut options = fs::OpenOptions::new();
        let file = options.write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        io::Write::write_all(&mut &file, &serde_json::to_vec(self)?)?;
        file.sync_all()?;
        rename(&temporary, path)
    }
}

/// The limit of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Limit {
    project: u32,
    bytes: u64,
}

/// The space of a PVC's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectorySpace {
    /// The PVC and its directory.
    pub folder: VolumeDir,
    /// The size of the PVC if the file system enforces limits, otherwise the size of the file
    /// system.
    pub size_bytes: u64,
    /// The part of it that is free.
    pub free_bytes: u64,
    /// The total and the free number of inodes.
    pub files: (u64, u64),
}

impl ClaimDirectories {
    /// `root` must be on the disk for the data.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// The parent of the PVC directories.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The path of the directory with this id. The agent's own directories are rejected: a
    /// PersistentVolume must not mount the trash.
    pub fn path(&self, id: &str) -> io::Result<PathBuf> {
        if [REMOVED, TRASH, RESTORING, RESTORED].contains(&id) {
            return Err(io::Error::other(format!("{id:?} is not a valid volume name")));
        }
        Ok(self.root.join(component(id)?))
    }

    /// The directory with this id and its PVC.
    pub fn folder(&self, id: &str) -> io::Result<VolumeDir> {
        Ok(self.read_label(id)?.folder(id))
    }

    fn label(&self, id: &str) -> io::Result<PathBuf> {
        Ok(self.root.join(format!("{}.json", component(id)?)))
    }

    /// Creates a world-writable directory, unless it exists. The label is written first, because a
    /// directory without a label would never be found again.
    pub fn make(&self, folder: &VolumeDir) -> io::Result<()> {
        let (path, label) = (self.path(&folder.id)?, self.label(&folder.id)?);
        if path.is_dir() && label.is_file() {
            return Ok(());
        }
        directory(&self.root, 0o711)?;
        self.write_label(&folder.id, &Label::of(folder))?;
        if !path.is_dir() {
            directory(&path, 0o777)?;
        }
        sync(&self.root)
    }

    /// Makes a directory ready for a pod. A missing directory is created only for a volume that has
    /// had no data yet.
    pub fn prepare(&self, folder: &VolumeDir, must_exist: bool) -> io::Result<PathBuf> {
        if must_exist || self.is_restoring(&folder.id) || self.trash().path(&folder.id)?.is_dir() {
            self.mountable(folder)?;
        }
        self.make(folder)?;
        self.path(&folder.id)
    }

    /// The path of a directory that exists and is not being restored.
    pub fn mountable(&self, folder: &VolumeDir) -> io::Result<PathBuf> {
        let (path, claim) = (self.path(&folder.id)?, &folder.claim);
        if self.is_restoring(&folder.id) {
            let text = format!("`mainstay volume restore` is replacing the data of PVC {claim}");
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, text));
        }
        if !path.is_dir() {
            let text = format!(
                "the data of PVC {claim} is missing from {}; mount its disk, restore a backup with `mainstay \
                 volume restore`, or delete the PVC to start with an empty volume",
                path.display()
            );
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        Ok(path)
    }

    /// All directories with a label, sorted by PVC.
    pub fn list(&self) -> io::Result<Vec<VolumeDir>> {
        let mut all: Vec<_> = self.labels()?.iter().map(|(id, label)| label.folder(id)).collect();
        all.sort();
        Ok(all)
    }

    /// The labels of the directories that exist, by id. A damaged label hides only its own
    /// directory.
    fn labels(&self) -> io::Result<Vec<(String, Label)>> {
        let mut all = vec![];
        for name in names(&self.root)? {
            let Some(id) = name.strip_suffix(".json") else { continue };
            // In this order: a restore moves the directory away only while it is marked.
            if !self.path(id)?.is_dir() && !self.is_swapping(id) && !self.path(id)?.is_dir() {
                continue;
            }
            match self.read_label(id) {
                Ok(label) => all.push((id.to_owned(), label)),
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(error) => tracing::warn!(
                    event = "label of a volume unreadable", id, %error,
                    "cannot read the metadata file of a volume; skipping the volume"
                ),
            }
        }
        Ok(all)
    }

    fn read_label(&self, id: &str) -> io::Result<Label> {
        Label::read(&self.label(id)?)
    }

    fn write_label(&self, id: &str, label: &Label) -> io::Result<()> {
        label.write(&self.label(id)?)
    }

    /// The reason why PVC sizes are not enforced here; `None` if they are.
    pub fn why_unlimited(&self) -> Option<String> {
        QuotaMount::of(&self.root).err()
    }

    /// Limits a directory to a size, if the file system supports it.
    pub fn limit(&self, id: &str, bytes: u64) -> io::Result<()> {
        let path = self.path(id)?;
        let mut label = self.read_label(id)?;
        if label.limit.is_some_and(|limit| limit.bytes == bytes) && is_limited(&path, bytes)? {
            return Ok(());
        }
        let Ok(mount) = QuotaMount::of(&self.root) else { return Ok(()) };
        let project = match label.limit {
            Some(limit) => limit.project,
            None => {
                let project = self.free_project(id)?;
                mount.assign(&path, project)?;
                project
            }
        };
        mount.limit(project, bytes)?;
        label.limit = Some(Limit { project, bytes });
        self.write_label(id, &label)
    }

    /// An unused project ID: two directories with the same ID would share their limit.
    fn free_project(&self, id: &str) -> io::Result<u32> {
        let labels = self.labels()?.into_iter().chain(self.trash().labels()?);
        let taken: BTreeSet<u32> = labels.filter_map(|(_, one)| Some(one.limit?.project)).collect();
        let first = (fnv1a(id.as_bytes()) % u64::from(PROJECT_MIN)) as u32;
        let numbers = (0..PROJECT_MIN).map(|n| PROJECT_MIN + first.wrapping_add(n) % PROJECT_MIN);
        let free = numbers.into_iter().find(|number| !taken.contains(number));
        free.ok_or_else(|| io::Error::other("no quota project IDs are available"))
    }

    /// The space of every directory.
    pub fn spaces(&self) -> io::Result<Vec<DirectorySpace>> {
        let space = |folder: VolumeDir| {
            let found = statvfs(&self.path(&folder.id)?)?;
            let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
            Ok(DirectorySpace {
                folder,
                size_bytes: bytes(found.blocks()),
                free_bytes: bytes(found.blocks_available()),
                files: (found.files(), found.files_available()),
            })
        };
        self.list()?.into_iter().map(space).collect()
    }

    /// Removes a directory without the trash; the next [`sweep`](Self::sweep) deletes its data.
    pub fn remove(&self, id: &str) -> io::Result<()> {
        self.remove_from(self, id)
    }

    /// Removes a directory of `place`, which is this directory or its trash.
    fn remove_from(&self, place: &Self, id: &str) -> io::Result<()> {
        let label = place.read_label(id);
        self.discard(&place.path(id)?)?;
        absent_is_fine(fs::remove_file(place.label(id)?))?;
        match (label.map(|label| label.limit), QuotaMount::of(&self.root)) {
            (Ok(Some(limit)), Ok(mount)) => mount.limit(limit.project, 0),
            _ => Ok(()),
        }
    }

    /// Moves a directory, if it exists, to where [`sweep`](Self::sweep) deletes it.
    fn discard(&self, path: &Path) -> io::Result<()> {
        let Some(meta) = path.metadata().ok() else { return Ok(()) };
        let removed = self.root.join(REMOVED);
        directory(&removed, 0o700)?;
        // No other directory has this inode, not even one that waits for the sweep.
        absent_is_fine(fs::rename(path, removed.join(meta.ino().to_string())))
    }

    /// Deletes the data of removed directories; for many files this takes long.
    pub fn sweep(&self) -> io::Result<()> {
        let removed = self.root.join(REMOVED);
        let delete = |name: &String| absent_is_fine(remove_tree(&removed.join(name)));
        // A directory that cannot be deleted does not block the others.
        let results: Vec<io::Result<()>> = names(&removed)?.iter().map(delete).collect();
        results.into_iter().collect()
    }
}

/// Syncs the entries of a directory to disk.
fn sync(directory: &Path) -> io::Result<()> {
    fs::File::open(directory)?.sync_all()
}

/// Renames a file or directory, and syncs the change to disk.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    let parents: BTreeSet<&Path> = [to, from].into_iter().filter_map(Path::parent).collect();
    parents.into_iter().try_for_each(sync)
}

fn absent_is_fine(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Changes the group of a directory and its files, and grants that group read and write access
/// (`fsGroup`). With `may_keep`, a directory that already has the group is not changed, because it
/// may contain millions of files.
pub(crate) fn give_to_group(path: &Path, group: u32, may_keep: bool) -> io::Result<()> {
    let meta = fs::metadata(path)?;
    if may_keep && meta.gid() == group && meta.mode() & OF_GROUP == OF_GROUP {
        return Ok(());
    }
    give_all(&Descriptor::open(path)?, group, 0)
}

/// Maximum nesting depth for a group change; each level uses a descriptor and a stack frame.
const DEPTH_MAX: usize = 512;

/// A directory gets the group after its files, so that an interrupted change is repeated. Another
/// pod may use the directory meanwhile, so no name is resolved twice.
fn give_all(folder: &Descriptor, group: u32, depth: usize) -> io::Result<()> {
    if depth > DEPTH_MAX {
        let text = format!("fsGroup: directories are nested more than {DEPTH_MAX} levels deep");
        return Err(io::Error::other(text));
    }
    let names = fs::read_dir(folder.path())?.map(|entry| Ok(entry?.file_name()));
    for name in names.collect::<io::Result<Vec<_>>>()? {
        let entry = folder.child(&name)?;
        let kind = entry.metadata()?.file_type();
        if kind.is_dir() {
            give_all(&entry, group, depth + 1)?;
            continue;
        }
        lchown(folder.path().join(&name), None, Some(group))?;
        if kind.is_file() {
            set_mode(&entry.path(), 0o060)?;
        }
    }
    std::os::unix::fs::chown(folder.path(), None, Some(group))?;
    set_mode(&folder.path(), OF_GROUP)
}

fn set_mode(path: &Path, more: u32) -> io::Result<()> {
    let mode = fs::metadata(path)?.mode() | more;
    fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o7777))
}

#[cfg(test)]
mod tests {
    use std::{os::unix::process::CommandExt, process::Command};

    use super::*;

    pub(super) fn folder(claim: &str, id: &str) -> VolumeDir {
        VolumeDir { namespace: "shop".into(), claim: claim.into(), id: id.into() }
    }

    #[test]
    fn claim_directories_persist_across_restarts_until_removed() {
        let dir = tempfile::tempdir().unwrap();
        let folders = ClaimDirectories::new(dir.path().join("volumes"));
        assert_eq!(folders.list().unwrap(), []);
        let (data, logs) = (folder("data", "u1"), folder("logs", "u2"));
        folders.make(&data).unwrap();
        folders.make(&logs).unwrap();
        fs::write(folders.path("u1").unwrap().join("a"), "1").unwrap();
        folders.make(&data).unwrap();
        assert_eq!(fs::read_to_string(folders.path("u1").unwrap().join("a")).unwrap(), "1");
        let again = ClaimDirectories::new(dir.path().join("volumes"));
        assert_eq!(again.list().unwrap(), [data, logs.clone()]);
        again.remove("u1").unwrap();
        again.remove("u1").unwrap();
        assert_eq!(again.list().unwrap(), [logs]);
        again.sweep().unwrap();
        let mut left = names(&again.root).unwrap();
        left.sort();
        assert_eq!(left, [REMOVED, "u2", "u2.json"]);
        assert_eq!(names(&again.root.join(REMOVED)).unwrap(), Vec::<String>::new());
    }

    /// Must not happen: a database initializes itself in an empty directory after its disk was
    /// lost.
    #[test]
    fn lost_claim_directory_is_not_recreated_empty() {
        let dir = tempfile::tempdir().unwrap();
        let (folders, data) = (ClaimDirectories::new(dir.path()), folder("data", "u1"));
        let path = folders.prepare(&data, false).unwrap();
        assert_eq!(folders.prepare(&data, true).unwrap(), path);
        fs::remove_dir(&path).unwrap();
        let error = folders.prepare(&data, true).unwrap_err().to_string();
        assert!(error.starts_with("the data of PVC data is missing from"), "{error}");
        assert!(!path.exists());
        assert_eq!(folders.list().unwrap(), [], "the node does not report a label alone");
    }

    #[test]
    fn a_damaged_label_hides_no_other_folder() {
        let dir = tempfile::tempdir().unwrap();
        let folders = ClaimDirectories::new(dir.path());
        folders.make(&folder("data", "u1")).unwrap();
        folders.make(&folder("logs", "u2")).unwrap();
        fs::write(folders.label("u1").unwrap(), "").unwrap();
        assert_eq!(folders.list().unwrap(), [folder("logs", "u2")]);
    }

    /// Needs root, the tools and a kernel with quotas; other hosts skip the test.
    #[test]
    fn project_quota_limits_directory_size_where_supported() {
        for make in [&["mkfs.ext4", "-q", "-O", "quota,project"][..], &["mkfs.xfs", "-q"]] {
            let dir = tempfile::tempdir().unwrap();
            let (image, at) = (dir.path().join("image"), dir.path().join("disk"));
            fs::create_dir(&at).unwrap();
            // XFS needs 300 MiB; the file has holes.
            fs::File::create(&image).unwrap().set_len(512 << 20).unwrap();
            fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
            let made = works(Command::new(make[0]).args(&make[1..]).arg(&image))
                && works(Command::new("mount").args(["-o", "loop,prjquota"]).args([&image, &at]));
            if !made {
                testutil::skip(
                    &testutil::test_name(),
                    testutil::Missing::Optional,
                    format!("needs root, {} and a kernel with project quotas", make[0]),
                );
                continue;
            }
            let outcome = std::panic::catch_unwind(|| holds_sizes(&at.join("volumes")));
            assert!(works(Command::new("umount").arg(&at)));
            if let Err(panic) = outcome {
                std::panic::resume_unwind(panic);
            }
        }
    }

    fn works(command: &mut Command) -> bool {
        command.output().is_ok_and(|output| output.status.success())
    }

    fn holds_sizes(root: &Path) {
        const MIB: u64 = 1 << 20;
        let folders = ClaimDirectories::new(root);
        assert_eq!(folders.why_unlimited(), None);
        folders.make(&folder("data", "u1")).unwrap();
        let path = folders.path("u1").unwrap();
        // Data written before the limit was set counts too.
        fs::create_dir(path.join("sub")).unwrap();
        fs::write(path.join("sub/old"), vec![1; 2 << 20]).unwrap();
        folders.limit("u1", 8 * MIB).unwrap();
        // Root can exceed a limit.
        let fits = |megabytes: u32| {
            let mut dd = Command::new("dd");
            dd.args(["if=/dev/zero", "bs=1M", "conv=fsync"]).uid(65534);
            works(dd.arg(format!("count={megabytes}")).arg(format!("of={}/f", path.display())))
        };
        assert!(fits(5) && !fits(7));
        assert_eq!(folders.spaces().unwrap()[0].size_bytes, 8 * MIB);
        folders.limit("u1", 12 * MIB).unwrap();
        assert!(fits(9) && !fits(11));
        // The replacement data has the same limit, but its own quota.
        let restore = folders.start_restore(&folder("data", "u1")).unwrap();
        restore.fill(|into| fs::write(into.join("new"), vec![1; 5 << 20])).unwrap();
        restore.commit(Timestamp(1)).unwrap();
        let space = folders.spaces().unwrap().remove(0);
        assert_eq!(space.size_bytes, 12 * MIB);
        assert!(space.free_bytes > 6 * MIB, "{space:?}");
        folders.remove("u1").unwrap();
    }

    /// Only root can change the owner of files; other users skip the test.
    #[test]
    fn fs_group_ownership_is_applied_recursively() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b");
        fs::create_dir_all(&deep).unwrap();
        fs::write(deep.join("f"), "1").unwrap();
        fs::set_permissions(deep.join("f"), fs::Permissions::from_mode(0o600)).unwrap();
        if lchown(dir.path(), None, Some(7)).is_err() {
            return testutil::skip(&testutil::test_name(), testutil::Missing::Setup, "needs root");
        }
        give_to_group(dir.path(), 2000, false).unwrap();
        let facts = |path: &Path| fs::metadata(path).map(|m| (m.gid(), m.mode() & 0o7777)).unwrap();
        assert_eq!(facts(&deep.join("f")), (2000, 0o660));
        assert_eq!(facts(&deep), (2000, 0o2775));
        // With `may_keep`, the files are not checked.
        lchown(deep.join("f"), None, Some(7)).unwrap();
        give_to_group(dir.path(), 2000, true).unwrap();
        assert_eq!(facts(&deep.join("f")).0, 7);
        give_to_group(dir.path(), 2000, false).unwrap();
        assert_eq!(facts(&deep.join("f")).0, 2000);
    }
}
