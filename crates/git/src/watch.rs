//! Detects changes to a local repository.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use notify::{Event, RecursiveMode, Watcher};
use tokio::sync::mpsc;

use super::error::{Error, Result};

/// Watches a local repository until it is dropped.
pub struct Watch {
    moved: mpsc::Receiver<()>,
    dir: PathBuf,
    inode: Option<u64>,
    _watcher: notify::RecommendedWatcher,
}

impl Watch {
    /// Watches the refs of the repository in `path` (bare or not).
    ///
    /// With `reference` (`refs/heads/main`), changes to other refs are ignored, for example
    /// mainstay's status commits; without it, every ref is watched. Only writes on this host are
    /// seen, so the caller must still poll.
    pub fn start(path: &Path, reference: Option<&str>) -> Result<Self> {
        let dir = git_dir(path)?;
        let inode = inode_of(&dir);
        let refs = dir.join("refs");
        let wanted = reference.map(|name| dir.join(name));
        let (tell, moved) = mpsc::channel(1);
        let packed = dir.join("packed-refs");
        let mut watcher = notify::recommended_watcher(move |event: notify::Result<Event>| {
            let relevant = match event {
                Ok(event) => is_move(&event, &packed, wanted.as_deref()),
                // The queue overflowed or the directory disappeared: an extra fetch is harmless.
                Err(_) => true,
            };
            if relevant {
                // A full channel means that a fetch is due already.
                tell.try_send(()).ok();
            }
        })
        .map_err(|cause| watching(&dir, &cause))?;
        let mut add =
            |path: &Path, mode| watcher.watch(path, mode).map_err(|cause| watching(path, &cause));
        add(&refs, RecursiveMode::Recursive)?;
        add(&dir, RecursiveMode::NonRecursive)?;
        Ok(Self { moved, dir, inode, _watcher: watcher })
    }

    /// Whether the repository was moved away or replaced, so that this watch misses its changes.
    pub fn is_stale(&self) -> bool {
        inode_of(&self.dir) != self.inode
    }

    /// Waits until a ref moves; several moves may be coalesced. `None` when the watch has ended.
    pub async fn moved(&mut self) -> Option<()> {
        self.moved.recv().await
    }
}

fn inode_of(dir: &Path) -> Option<u64> {
    dir.metadata().ok().map(|metadata| metadata.ino())
}

fn git_dir(path: &Path) -> Result<PathBuf> {
    let repo = git2::Repository::open(path)?;
    let dir = repo.commondir();
    dir.canonicalize().map_err(|cause| Error::disk(dir, &cause))
}

fn watching(path: &Path, cause: &notify::Error) -> Error {
    let reason = format!(
        "watch failed: {cause}; increase fs.inotify.max_user_watches if that limit was reached"
    );
    Error::Disk { path: path.into(), reason }
}

/// Whether an event can mean that the watched ref moved. Git writes `main.lock` and renames it to
/// `main`. A new parent directory of the ref also matches: its files may have been written before
/// the directory was watched.
fn is_move(event: &Event, packed: &Path, wanted: Option<&Path>) -> bool {
    let lock = |path: &Path| path.extension().is_some_and(|ending| ending == "lock");
    if event.kind.is_access() {
        return false;
    }
    event.paths.iter().filter(|path| !lock(path)).any(|path| {
        let in_refs = || packed.parent().is_some_and(|dir| path.starts_with(dir.join("refs")));
        path == packed || wanted.map_or_else(in_refs, |wanted| wanted.starts_with(path))
    })
}
