//! Renders the files of a commit into objects and problems.
//!
//! In: bytes by path. Out: the objects with their positions, and all problems of the commit at
//! once. Called by `gitops` (and by `mainstay vet` and `plan`). A [`Renderer`] handles one plain
//! file, kustomization or Helm chart, and its result can be cached by the paths that it requested,
//! so that an unchanged file costs nothing. A [`Layout`] decides which one applies to a path. A
//! [`Manifests`] combines the files of one commit, and replaces the changed files for the next
//! commit ([`combine()`] does this in one step). [`prune_guard`] decides which objects may be
//! deleted. This crate never reads a disk or Git, and never panics on any bytes: an error in a file
//! is a [`Problem`], not a failure.

mod combine;
pub mod edit;
mod faults;
mod file;
mod foreign;
mod hashes;
pub mod helm;
mod ignore;
mod inputs;
mod kustomize;
mod manifests;
mod own_keys;
mod prune;
mod quotes;
mod renderer;
pub mod sealed;
mod sealed_secret;
pub mod suggest;
#[cfg(test)]
mod tests;
mod unfollowed;
mod yaml;

use std::collections::BTreeMap;

pub use combine::{apply_order, combine};
pub use faults::Fault;
pub use file::{FileObject, FileResult, Unknown, render_file};
pub use ignore::{IGNORE_FILE, Ignore};
pub use inputs::SourceFiles;
pub use kustomize::{
    Budget, Cost, Files, Layout, MemoryFiles, PathContent, RemoteBase, build_values,
    render_kustomization, selector_labels,
};
pub use manifests::{Manifests, Options};
pub use prune::{Deletions, NAMING_TRAILER, PruneOptions, TRAILER, approval, prune_guard};
pub use renderer::Renderer;
pub use yaml::{BYTES_MAX, documents};

use model::{Key, Object, Problem};
use smol_str::SmolStr;

/// One object of a commit, and its position.
#[derive(Clone, Debug, PartialEq)]
pub struct RenderedObject {
    /// The object, defaulted and valid; without uid, times and status.
    pub object: Object,
    /// The path of the object's file.
    pub file: String,
    /// The line at which the object's document begins, from 1.
    pub line: u32,
    /// The kustomization that built the object; absent for an object that comes unchanged from a
    /// file.
    pub made_by: Option<String>,
    /// The first 128 bits of the SHA-256 of the object's canonical JSON: objects with equal digests
    /// are equal.
    pub digest: u128,
    /// The hash of the manifest without defaults, with the version of the hash: equal hashes come
    /// from equal manifests, also when releases with other defaults rendered them.
    pub manifest_hash: SmolStr,
    /// Whether the file leaves out `spec.replicas`, in a kind with this field: then an autoscaler
    /// or a user sets the number.
    pub open: bool,
    /// The fields that the manifest has, as opposed to the defaults in `object`.
    pub written_fields: kinds::ownership::WrittenFields,
}

/// The objects of a commit. The commit may be accepted when `problems` is empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rendered {
    /// Every object that could be read, by key.
    pub objects: BTreeMap<Key, RenderedObject>,
    /// The problems for which the commit cannot be accepted, in the order of files and lines.
    pub problems: Vec<Problem>,
    /// Warnings for the author of the commit.
    pub warnings: Vec<Problem>,
}

/// Renders a whole commit: [`render_file`] for each file that is read directly,
/// [`render_kustomization`] for each directory that is rendered on its own, then [`combine()`].
pub fn render<'a>(
    files: impl IntoIterator<Item = (&'a str, &'a [u8])>,
    options: &Options,
) -> Rendered {
    let files: Vec<(&str, &[u8])> = files.into_iter().collect();
    let mut held: MemoryFiles<'_> = files.iter().copied().collect();
    combine(&render_files(&files, &mut held), options)
}

/// The objects of the files of a commit; kustomizations may refer to files in `all`.
pub fn render_files(files: &[(&str, &[u8])], all: &mut dyn Files) -> Vec<FileResult> {
    let rules = files.iter().find(|(path, _)| *path == IGNORE_FILE);
    let ignore = Ignore::parse(rules.map_or(&[][..], |(_, bytes)| bytes));
    let wanted = || files.iter().filter(|(path, _)| ignore.is_manifest(path));
    let mut layout = Layout::default();
    for (path, bytes) in wanted().filter(|(path, _)| Layout::is_shaped_by(path)) {
        layout.put(path, bytes);
    }
    let plain = wanted().filter(|(path, _)| layout.is_plain(path));
    let mut results: Vec<FileResult> =
        plain.map(|(path, bytes)| render_file(path, bytes)).collect();
    let mut budget = Budget::default();
    for folder in layout.roots() {
        budget = Budget::after(budget.total());
        results.push(Renderer::Kustomization(&folder).render(all, &mut budget));
    }
    results
}
