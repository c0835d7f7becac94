//! The files of a commit as bytes by path: a walk over tree objects, never a work tree.

use std::fmt;

use git2::{Oid, TreeEntry};
use model::{CommitId, Problem};

use super::{
    error::{Error, Result},
    mirror::Reader,
};

/// Maximum number of entries (files and directories) read in one commit: ten times the largest
/// known manifest repository. A commit with more entries gets a problem, and its listing stops.
pub const COMMIT_ENTRIES_MAX: usize = 1_000_000;

/// Maximum size of one wanted file in bytes. Twice the size of an object that Kubernetes accepts
/// (1.5 MiB in etcd), as YAML.
pub const FILE_BYTES_MAX: u64 = 3 << 20;

/// Maximum total size in bytes of the wanted files of a commit, so that they fit in a server's
/// memory: 10,000 objects of 1.5 KB are 15 MB.
pub const COMMIT_BYTES_MAX: u64 = 256 << 20;

/// Maximum directory depth.
pub const TREE_DEPTH_MAX: usize = 64;

/// Maximum path length in bytes, like `PATH_MAX` on Linux.
pub const PATH_BYTES_MAX: usize = 4096;

/// Maximum number of problems reported for one commit; the last one indicates that there are more.
pub const COMMIT_PROBLEMS_MAX: usize = 1000;

const SYMLINK: i32 = 0o120_000;
const SUBMODULE: i32 = 0o160_000;
const FOLDER: i32 = 0o040_000;
const TYPE_MASK: i32 = 0o170_000;

/// The id of a file's content.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlobId(pub(super) Oid);

impl fmt::Display for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One wanted file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct File {
    /// Path inside the repository, `/` between the parts.
    pub path: String,
    /// The content of the file; read it with [`Reader::read`].
    pub blob: BlobId,
}

/// The wanted files of a commit, and its problems.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Files {
    /// Sorted by path, each path once.
    pub files: Vec<File>,
    /// Unusable paths among the wanted ones: symlinks, submodules, invalid names, files over the
    /// limits; sorted by path. Other paths are never a problem.
    pub problems: Vec<Problem>,
    /// The other symlinks and submodules, where a directory could have wanted files.
    pub links: Vec<String>,
}

/// The content of a path of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum At {
    /// A file.
    File(BlobId),
    /// A directory.
    SourceDirectory,
    /// A symbolic link, which is not followed.
    Link,
    /// A submodule, which is not followed.
    Submodule,
    /// The path does not exist.
    Nothing,
}

/// The limits for one commit. `Limits::default()` has the constants of this module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// See [`COMMIT_ENTRIES_MAX`].
    pub entries: usize,
    /// See [`FILE_BYTES_MAX`].
    pub file_bytes: u64,
    /// See [`COMMIT_BYTES_MAX`].
    pub commit_bytes: u64,
    /// See [`TREE_DEPTH_MAX`].
    pub depth: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            entries: COMMIT_ENTRIES_MAX,
            file_bytes: FILE_BYTES_MAX,
            commit_bytes: COMMIT_BYTES_MAX,
            depth: TREE_DEPTH_MAX,
        }
    }
}

impl Reader {
    /// Lists the files of `commit` under `root` (empty: all files) whose path `wanted` accepts.
    ///
    /// A missing `root` is a problem, so that a typo does not look like an empty commit.
    pub fn files(
        &self,
        commit: &CommitId,
        root: &str,
        wanted: &dyn Fn(&str) -> bool,
        limits: &Limits,
    ) -> Result<Files> {
        let mut walk = Walk::new(self, wanted, limits);
        match self.tree_at(commit, root)? {
            Some(tree) => walk.folder(tree, &root_prefix(root), 0)?,
            None => {
                let message = format!(
                    "directory {root:?} does not exist in commit {}; create it or change the configured path",
                    commit.short()
                );
                walk.problem("", message);
            }
        }
        Ok(walk.finish())
    }

    /// The bytes of a file. A file above [`COMMIT_BYTES_MAX`] is rejected before it is read; the
    /// files of a listing are much smaller.
    pub fn read(&self, blob: BlobId) -> Result<Vec<u8>> {
        let header = self.repo.odb().and_then(|odb| odb.read_header(blob.0));
        let (bytes, _) = header.map_err(|cause| self.explain_error(cause))?;
        if bytes as u64 > COMMIT_BYTES_MAX {
            let reason = format!(
                "is {bytes} bytes, which exceeds the limit of {COMMIT_BYTES_MAX}; split it"
            );
            return Err(Error::Argument { what: format!("file {blob}"), reason });
        }
        let found = self.repo.find_blob(blob.0).map_err(|cause| self.explain_error(cause))?;
        Ok(found.content().to_vec())
    }

    /// The bytes of one file of a commit; `None` when the path does not exist or is not a file.
    pub fn read_path(&self, commit: &CommitId, path: &str) -> Result<Option<Vec<u8>>> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let Some(tree) = self.tree_at(commit, folder)? else { return Ok(None) };
        let tree = self.repo.find_tree(tree).map_err(|cause| self.explain_error(cause))?;
        match tree.get_name(name) {
            Some(entry) if kind(&entry) == Kind::File => self.read(BlobId(entry.id())).map(Some),
            _ => Ok(None),
        }
    }

    /// The content of a path in a commit; the empty path is the root directory.
    pub fn at(&self, commit: &CommitId, path: &str) -> Result<At> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let Some(tree) = self.tree_at(commit, folder)? else { return Ok(At::Nothing) };
        if path.is_empty() {
            return Ok(At::SourceDirectory);
        }
        let tree = self.repo.find_tree(tree).map_err(|cause| self.explain_error(cause))?;
        Ok(tree.get_name(name).map_or(At::Nothing, |entry| match kind(&entry) {
            Kind::File => At::File(BlobId(entry.id())),
            Kind::SourceDirectory => At::SourceDirectory,
            Kind::Symlink => At::Link,
            Kind::Submodule => At::Submodule,
        }))
    }

    /// The path that a symbolic link contains; `None` if the path is not a link.
    pub fn link_target(&self, commit: &CommitId, path: &str) -> Result<Option<String>> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let Some(tree) = self.tree_at(commit, folder)? else { return Ok(None) };
        let tree = self.repo.find_tree(tree).map_err(|cause| self.explain_error(cause))?;
        let link = tree.get_name(name).filter(|entry| kind(entry) == Kind::Symlink);
        let Some(blob) = link.map(|entry| BlobId(entry.id())) else { return Ok(None) };
        if self.bytes(blob)? > PATH_BYTES_MAX as u64 {
            return Ok(None);
        }
        Ok(Some(String::from_utf8_lossy(&self.read(blob)?).into_owned()))
    }

    /// The size of a file in bytes, without reading the file.
    pub fn bytes(&self, blob: BlobId) -> Result<u64> {
        let header = self.repo.odb().and_then(|odb| odb.read_header(blob.0));
        header.map(|(bytes, _)| bytes as u64).map_err(|cause| self.explain_error(cause))
    }

    /// The tree of `root` in a commit; `None` if the directory does not exist.
    pub(super) fn tree_at(&self, commit: &CommitId, root: &str) -> Result<Option<Oid>> {
        let mut id = self.find(commit)?.tree_id();
        for part in root.split('/').filter(|part| !part.is_empty()) {
            let tree = self.repo.find_tree(id).map_err(|cause| self.explain_error(cause))?;
            match tree.get_name(part) {
                Some(entry) if kind(&entry) == Kind::SourceDirectory => id = entry.id(),
                _ => return Ok(None),
            }
        }
        Ok(Some(id))
    }
}

/// The prefix of every path under `root`.
pub(super) fn root_prefix(root: &str) -> String {
    let parts: Vec<&str> = root.split('/').filter(|part| !part.is_empty()).collect();
    if parts.is_empty() { String::new() } else { format!("{}/", parts.join("/")) }
}

/// The type of an entry, by its mode as stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    File,
    SourceDirectory,
    Symlink,
    Submodule,
}

/// The type of an entry.
pub(super) fn kind(entry: &TreeEntry<'_>) -> Kind {
    match entry.filemode_raw() & TYPE_MASK {
        FOLDER => Kind::SourceDirectory,
        SYMLINK => Kind::Symlink,
        SUBMODULE => Kind::Submodule,
        _ => Kind::File,
    }
}

/// Collects files and problems within the limits; shared by listing and diff.
pub(super) struct Walk<'a> {
    pub(super) reader: &'a Reader,
    odb: Option<git2::Odb<'a>>,
    wanted: &'a dyn Fn(&str) -> bool,
    limits: &'a Limits,
    entries: usize,
    bytes: u64,
    full: bool,
    found: Files,
}

impl<'a> Walk<'a> {
    pub(super) fn new(
        reader: &'a Reader,
        wanted: &'a dyn Fn(&str) -> bool,
        limits: &'a Limits,
    ) -> Self {
        let found = Files::default();
        Self { reader, odb: None, wanted, limits, entries: 0, bytes: 0, full: false, found }
    }

    /// Collects everything under one tree.
    pub(super) fn folder(&mut self, id: Oid, prefix: &str, depth: usize) -> Result<()> {
        if depth > self.limits.depth {
            let deepest = self.limits.depth;
            self.problem(
                prefix,
                format!("is nested more than {deepest} directories deep; move it up"),
            );
            return Ok(());
        }
        let reader = self.reader;
        let tree = reader.repo.find_tree(id).map_err(|cause| reader.explain_error(cause))?;
        for entry in &tree {
            if self.full {
                return Ok(());
            }
            self.entry(&entry, prefix, depth)?;
        }
        Ok(())
    }

    /// Collects one entry and everything under it.
    pub(super) fn entry(
        &mut self,
        entry: &TreeEntry<'_>,
        prefix: &str,
        depth: usize,
    ) -> Result<()> {
        let Some((path, kind)) = self.usable(entry, prefix) else { return Ok(()) };
        match kind {
            Kind::SourceDirectory => self.folder(entry.id(), &format!("{path}/"), depth + 1),
            _ => self.file(path, entry.id()),
        }
    }

    /// The path of a usable entry. Counts every entry, and records a problem for an unusable one.
    pub(super) fn usable(&mut self, entry: &TreeEntry<'_>, prefix: &str) -> Option<(String, Kind)> {
        self.entries += 1;
        if self.entries > self.limits.entries {
            let most = self.limits.entries;
            self.problem(
                "",
                format!("the commit has more than {most} files; split the repository"),
            );
            self.full = true;
            return None;
        }
        let name = match proper_name(entry.name_bytes()) {
            Ok(name) => name,
            Err(reason) => {
                let path = format!("{prefix}{}", shown(entry.name_bytes()));
                // Files under a directory with an unreadable name have no usable path, and one of
                // them might be a manifest.
                let below = match kind(entry) {
                    Kind::SourceDirectory => format!("{path}/a.yaml"),
                    _ => path.clone(),
                };
                self.unusable(&below, &path, reason);
                return None;
            }
        };
        let path = format!("{prefix}{name}");
        let reason = match kind(entry) {
            _ if path.len() > PATH_BYTES_MAX => "the path is longer than 4096 bytes; shorten it",
            Kind::Symlink => "is a symbolic link, which is not followed; commit the file itself",
            Kind::Submodule => "is a submodule, which is not followed; commit its files directly",
            kind => return Some((path, kind)),
        };
        self.unusable(&path, &path, reason);
        let may_be_directory = !self.wants(&path) && self.wants(&format!("{path}/a.yaml"));
        if may_be_directory && self.found.links.len() < COMMIT_PROBLEMS_MAX {
            self.found.links.push(path);
        }
        None
    }

    /// Records that a path cannot be used, if a manifest could be there.
    fn unusable(&mut self, wanted: &str, path: &str, reason: &str) {
        if self.wants(wanted) {
            self.problem(path, reason.into());
        }
    }

    /// Whether a path is wanted.
    pub(super) fn wants(&self, path: &str) -> bool {
        (self.wanted)(path)
    }

    /// Adds a file, if it is wanted and within the limits.
    pub(super) fn file(&mut self, path: String, id: Oid) -> Result<()> {
        if !self.wants(&path) {
            return Ok(());
        }
        let bytes = self.size(id)?;
        if bytes > self.limits.file_bytes {
            let most = self.limits.file_bytes;
            let way_out = "split the file (for `helm template`, with --output-dir), or add it to .mainstayignore if it is not a manifest";
            self.problem(
                &path,
                format!("is {bytes} bytes, which exceeds the limit of {most}; {way_out}"),
            );
            return Ok(());
        }
        self.bytes += bytes;
        if self.bytes > self.limits.commit_bytes {
            let most = self.limits.commit_bytes;
            let message = format!(
                "the total size of the commit's files exceeds {most} bytes; split the repository"
            );
            self.problem("", message);
            self.full = true;
            return Ok(());
        }
        self.found.files.push(File { path, blob: BlobId(id) });
        Ok(())
    }

    /// Records a problem, up to a maximum number.
    pub(super) fn problem(&mut self, file: &str, message: String) {
        let problems = &mut self.found.problems;
        if problems.len() < COMMIT_PROBLEMS_MAX {
            problems.push(Problem { file: file.into(), message, ..Problem::default() });
        } else if !self.full {
            let message = format!("there are more than {COMMIT_PROBLEMS_MAX} problems");
            problems.push(Problem { message, ..Problem::default() });
            self.full = true;
        }
    }

    /// The sorted result. A path that appears twice in a crafted tree is a problem, and neither
    /// file is used.
    pub(super) fn finish(mut self) -> Files {
        self.found.files.sort();
        let twice: Vec<String> = (self.found.files)
            .windows(2)
            .filter(|pair| pair[0].path == pair[1].path)
            .map(|pair| pair[0].path.clone())
            .collect();
        for path in &twice {
            self.problem(
                path,
                "appears twice in its directory; rewrite the commit with git".into(),
            );
        }
        self.found.files.retain(|file| twice.binary_search(&file.path).is_err());
        self.found.problems.sort();
        self.found
    }

    fn size(&mut self, id: Oid) -> Result<u64> {
        let reader = self.reader;
        let damage = |cause| reader.explain_error(cause);
        let odb = match self.odb.take() {
            Some(odb) => odb,
            None => reader.repo.odb().map_err(damage)?,
        };
        let (bytes, kind) = odb.read_header(id).map_err(damage)?;
        self.odb = Some(odb);
        if kind != git2::ObjectType::Blob {
            let reason = format!("{id} should be a file, but is a {kind}");
            return Err(Error::Argument { what: "the tree of the commit".into(), reason });
        }
        Ok(bytes as u64)
    }
}

/// Validates one path component; the error is the reason why it cannot be used. Names that have a
/// special meaning for file systems or for Git are rejected even though mainstay never writes them
/// to disk, because users check the repository out elsewhere.
pub(super) fn proper_name(name: &[u8]) -> std::result::Result<&str, &'static str> {
    let text = std::str::from_utf8(name).map_err(|_| "the name is not valid UTF-8; rename it")?;
    let lower = text.to_ascii_lowercase();
    match text {
        "" => Err("has an empty name; rewrite the commit with git"),
        "." | ".." => Err("the name escapes its directory; rewrite the commit with git"),
        _ if text.contains('/') => Err("the name contains '/'; rewrite the commit with git"),
        _ if text.chars().any(char::is_control) => {
            Err("the name contains control characters; rename it")
        }
        _ if lower == "git~1" || lower.trim_end_matches(['.', ' ']) == ".git" => {
            Err("the name is reserved by Git; rename it")
        }
        _ => Ok(text),
    }
}

/// A name for a report: control characters are escaped, so that they cannot forge lines.
fn shown(name: &[u8]) -> String {
    String::from_utf8_lossy(name)
        .chars()
        .flat_map(|c| if c.is_control() { c.escape_default().collect::<Vec<_>>() } else { vec![c] })
        .take(255)
        .collect()
}
