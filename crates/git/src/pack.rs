//! Keeps the mirror small: many loose objects and packs become one pack.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::PoisonError,
};

use git2::Repository;
use model::CommitId;

use super::{
    error::{Error, Result},
    mirror::{Mirror, find_commit},
};

/// Number of loose objects above which the mirror is packed. A status commit creates three or four;
/// Git's own `gc --auto` waits for 6,700.
pub const LOOSE_OBJECTS_MAX: usize = 2_000;

/// Number of packs above which the mirror is packed; each fetch adds a pack. Git's
/// `gc.autoPackLimit`.
pub const PACKS_MAX: usize = 50;

impl Mirror {
    /// Packs the mirror if it has more than [`LOOSE_OBJECTS_MAX`] loose objects or [`PACKS_MAX`]
    /// packs. Returns whether it packed.
    ///
    /// Unreachable objects are removed, except the commits in `keep` and their objects: the applied
    /// commit may no longer be on its branch. Packing blocks fetches and writes, so it should run
    /// only occasionally.
    pub fn tidy(&self, keep: &[CommitId]) -> Result<bool> {
        self.tidy_above(LOOSE_OBJECTS_MAX, PACKS_MAX, keep)
    }

    pub(super) fn tidy_above(
        &self,
        loose_max: usize,
        packs_max: usize,
        keep: &[CommitId],
    ) -> Result<bool> {
        let _lock = self.swap.write().unwrap_or_else(PoisonError::into_inner);
        let objects = self.dir.join("objects");
        let loose = loose_objects(&objects)?;
        let packs = packs(&objects.join("pack"))?;
        if loose.len() <= loose_max && packs.len() / 2 <= packs_max {
            return Ok(false);
        }
        let repo = self.repository()?;
        let kept = write_pack(&repo, &objects.join("pack"), keep)?;
        // The new pack is complete and has its final name: only now may the old files be removed.
        let old = packs.into_iter().filter(|path| !kept.contains(path));
        for path in loose.into_iter().chain(old) {
            fs::remove_file(&path).map_err(|cause| Error::disk(&path, &cause))?;
        }
        Ok(true)
    }
}

/// Writes everything reachable from the refs and the commits in `keep`. Returns the files of the
/// new pack (none if there are no objects).
fn write_pack(repo: &Repository, dir: &Path, keep: &[CommitId]) -> Result<BTreeSet<PathBuf>> {
    let mut builder = repo.packbuilder()?;
    let mut walk = repo.revwalk()?;
    // A commit that is not in the mirror needs no protection.
    for commit in keep.iter().filter_map(|id| find_commit(repo, id).ok()) {
        walk.push(commit.id())?;
    }
    for reference in repo.references()? {
        let Some(id) = reference?.target() else { continue };
        builder.insert_object(id, None)?;
        let object = repo.find_object(id, None)?;
        match object.peel_to_commit() {
            Ok(commit) => walk.push(commit.id())?,
            Err(_) => builder.insert_recursive(id, None)?,
        }
    }
    builder.insert_walk(&mut walk)?;
    if builder.object_count() == 0 {
        return Ok(BTreeSet::new());
    }
    builder.write(dir, 0o444)?;
    let name = builder.name()?.unwrap_or_default().to_owned();
    Ok(["pack", "idx"].map(|ending| dir.join(format!("pack-{name}.{ending}"))).into())
}

fn loose_objects(objects: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for folder in entries(objects)? {
        let name = folder.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.len() == 2 && name.bytes().all(|b| b.is_ascii_hexdigit()) {
            found.extend(entries(&folder)?);
        }
    }
    Ok(found)
}

fn packs(dir: &Path) -> Result<Vec<PathBuf>> {
    let pack = |path: &PathBuf| path.extension().is_some_and(|e| e == "pack" || e == "idx");
    let mut found: Vec<PathBuf> = entries(dir)?.into_iter().filter(pack).collect();
    // Each `.idx` comes before its `.pack`, so that a crash between the two removals leaves no
    // index without its pack.
    found.sort_by_key(|path| path.extension().is_some_and(|e| e == "pack"));
    Ok(found)
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let disk = |cause: std::io::Error| Error::disk(dir, &cause);
    let read = fs::read_dir(dir).map_err(disk)?;
    read.map(|entry| entry.map(|entry| entry.path()).map_err(disk)).collect()
}
