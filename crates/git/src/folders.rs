//! Directory listings, and IDs that change with a directory's content.

use std::collections::BTreeMap;

use git2::Oid;
use model::{CommitId, Problem};

use super::{
    error::Result,
    mirror::Reader,
    tree::{File, Kind, Limits, Walk, root_prefix},
};

/// The ID of a directory and everything below it: equal IDs mean equal files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryId(Oid);

/// The direct children of a directory.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// Its subdirectories, by name.
    pub folders: BTreeMap<String, DirectoryId>,
    /// The paths of the files in it, in order.
    pub files: Vec<String>,
    /// The unusable paths in the directory.
    pub problems: Vec<Problem>,
}

impl std::fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl Reader {
    /// Lists the direct children of a directory in a commit; `None` if the directory does not
    /// exist. Unusable paths are reported if `wanted` accepts them.
    pub fn listing(
        &self,
        commit: &CommitId,
        root: &str,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Option<Listing>> {
        let Some(id) = self.tree_at(commit, root)? else { return Ok(None) };
        let tree = self.repo.find_tree(id).map_err(|cause| self.explain_error(cause))?;
        let (prefix, limits) = (root_prefix(root), Limits::default());
        let mut walk = Walk::new(self, wanted, &limits);
        let mut listing = Listing::default();
        for entry in &tree {
            match walk.usable(&entry, &prefix) {
                Some((path, Kind::SourceDirectory)) => {
                    let name = path[prefix.len()..].to_owned();
                    listing.folders.insert(name, DirectoryId(entry.id()));
                }
                Some((path, _)) => listing.files.push(path),
                None => {}
            }
        }
        listing.problems = walk.finish().problems;
        Ok(Some(listing))
    }

    /// The ID of a directory in a commit; `None` if the directory does not exist.
    pub fn folder(&self, commit: &CommitId, path: &str) -> Result<Option<DirectoryId>> {
        Ok(self.tree_at(commit, path)?.map(DirectoryId))
    }

    /// The files under the directory at `path` that `wanted` accepts, recursively. Unusable paths
    /// are omitted: [`Reader::listing`] reports them.
    pub fn files_in(
        &self,
        folder: DirectoryId,
        path: &str,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<File>> {
        let limits = Limits::default();
        let mut walk = Walk::new(self, wanted, &limits);
        walk.folder(folder.0, &root_prefix(path), 0)?;
        Ok(walk.finish().files)
    }
}
