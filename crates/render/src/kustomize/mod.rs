//! Renders kustomizations: gives the same objects as `kubectl kustomize` for a directory.
//!
//! In: the directory of a kustomization, and access to the files of its commit by path. Out: the
//! objects with their lines, and every problem. [`Layout`] decides which directories are rendered.
//! Called by `gitops`, `mainstay vet` and `plan`. A base in another repository is requested like a
//! file: the caller fetches it, or returns the reason why it cannot. No program is run, and no path
//! leaves its repository; unsupported features are rejected by name. The order of steps and their
//! details follow the kustomize version in kubectl
//! (kubectl.docs.kubernetes.io/references/kustomize), and tests/kustomize compares the two.

mod budget;
mod build;
mod charts;
mod expression;
mod fields;
mod file;
mod folders;
mod generate;
mod layout;
mod merge;
mod name_index;
mod patch;
mod paths;
mod references;
mod remote;
mod replace;
mod resource;
mod select;
mod specs;
mod tables;
#[cfg(test)]
mod tests;
mod trail;
mod transform;
mod transformer;
mod vars;

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

pub use budget::{Budget, Cost};
pub use layout::Layout;
pub use remote::RemoteBase;
pub use trail::selector_labels;
pub(super) use {
    charts::inline_pointer,
    file::NAMES,
    folders::{ancestors, join, resolve},
    merge::between,
    remote::is_elsewhere,
    resource::{FilePosition, Stage},
    trail::{Entry, Trail, trail},
    transform::image_parts,
};

use kinds::helm::HelmSpec;
use model::Problem;

use super::{
    FileResult, file as plain,
    helm::{self, Release, ReleaseResult},
};

/// The content of a path of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathContent {
    /// A file, with its bytes.
    File(Arc<[u8]>),
    /// A directory.
    SourceDirectory,
    /// The path does not exist.
    Nothing,
    /// The path cannot be read, with the reason: a link, or a file that is too large.
    Unusable(String),
}

/// Gives access to the files of one commit, by path. The implementor also learns on which paths a
/// rendering depends.
pub trait Files {
    /// The content of a path. `/` separates its parts, and the empty path is the repository root. A
    /// path may lead into another repository, which [`RemoteBase::of`] finds out.
    fn find(&mut self, path: &str) -> PathContent;

    /// The output of Helm for a release.
    fn release(&mut self, release: &Release) -> ReleaseResult {
        helm::without_helm(release)
    }
}

/// Files that are all in memory.
#[derive(Debug, Default)]
pub struct MemoryFiles<'a>(BTreeMap<&'a str, &'a [u8]>);

impl<'a> FromIterator<(&'a str, &'a [u8])> for MemoryFiles<'a> {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a [u8])>>(files: I) -> Self {
        Self(files.into_iter().collect())
    }
}

impl MemoryFiles<'_> {
    /// Whether there is a file from the repository into which a path leads.
    fn has_repository_of(&self, path: &str) -> bool {
        let (top, _) = remote::split(path);
        top.is_empty() || self.0.keys().any(|held| held.starts_with(top))
    }
}

impl Files for MemoryFiles<'_> {
    fn find(&mut self, path: &str) -> PathContent {
        if let Some(bytes) = self.0.get(path) {
            return PathContent::File(Arc::from(*bytes));
        }
        let prefix = folders::join(path, "");
        let first = self.0.range(prefix.as_str()..).next();
        match path.is_empty() || first.is_some_and(|(found, _)| found.starts_with(&prefix)) {
            true => PathContent::SourceDirectory,
            false if !self.has_repository_of(path) => {
                PathContent::Unusable("is in another repository, which has not been fetched".into())
            }
            false => PathContent::Nothing,
        }
    }
}

/// Renders the kustomization of a directory with everything that it refers to.
///
/// The result depends only on the paths that are requested from `files`. A kustomization with
/// problems gives no objects, since a part of them would not be what its author wrote.
pub fn render_kustomization(folder: &str, files: &mut dyn Files) -> FileResult {
    render_within(folder, files, &mut Budget::default())
}

/// Like [`render_kustomization`], for one of several kustomizations of a commit: the rendering
/// stops with a problem when `budget` is used up.
pub(crate) fn render_within(
    folder: &str,
    files: &mut dyn Files,
    budget: &mut Budget,
) -> FileResult {
    let path = folders::join(folder, name_in(folder, files));
    let mut result = FileResult { path, built: true, ..FileResult::default() };
    if !budget.is_exceeded() && is_component(&result.path, files) {
        let message =
            "this Component is ignored because no kustomization in the source references it";
        let (file, line) = (result.path.clone(), 1);
        result.warnings.push(Problem {
            file,
            line,
            field: "kind".into(),
            message: message.into(),
            reason: None,
        });
        return result;
    }
    complete(result, build::build(files, folder, budget))
}

/// Renders the chart in a directory, as a kustomization with only that chart would.
pub(crate) fn render_chart(
    directory: &str,
    spec: &HelmSpec,
    files: &mut dyn Files,
    budget: &mut Budget,
) -> FileResult {
    let path = folders::join(directory, helm::CHART_FILE);
    let result = FileResult { path, built: true, ..FileResult::default() };
    complete(result, build::build_chart(files, directory, spec, budget))
}

fn complete(mut result: FileResult, made: build::Output) -> FileResult {
    result.releases = made.releases.rendered;
    if made.problems.is_empty() {
        result.sealed = made.sealed;
        admit(made.set, &mut result);
    } else {
        result.problems = made.problems;
        plain::finish(&mut result, 0);
    }
    result.problems.extend(made.releases.problems);
    result.is_partial = !made.releases.unchecked.is_empty();
    result.unread.extend(made.releases.unchecked);
    result.warnings.extend(made.warnings);
    result.problems.dedup();
    result
}

/// The objects of a directory's kustomization before defaults and validation; for tests that
/// compare them.
///
/// # Errors
///
/// All problems of the kustomization.
pub fn build_values(folder: &str, files: &mut dyn Files) -> Result<Vec<Value>, Vec<Problem>> {
    let mut made = build::build(files, folder, &mut Budget::default());
    made.problems.extend(made.releases.problems);
    match made.problems.is_empty() {
        true => Ok(made.set.into_iter().map(|resource| resource.value).collect()),
        false => Err(made.problems),
    }
}

/// The file name of the kustomization in a directory.
fn name_in(folder: &str, files: &mut dyn Files) -> &'static str {
    let is_there =
        |name: &&&str| matches!(files.find(&folders::join(folder, name)), PathContent::File(_));
    file::NAMES.iter().find(is_there).unwrap_or(&file::NAMES[0])
}

fn is_component(path: &str, files: &mut dyn Files) -> bool {
    let PathContent::File(bytes) = files.find(path) else { return false };
    let source = resource::Source { path: path.to_owned(), bytes };
    file::Kustomization::read(Arc::new(source)).is_ok_and(|file| file.is_component())
}

/// Validates the objects by kind; problems are reported at the lines that the objects come from.
fn admit(set: Vec<resource::Resource>, result: &mut FileResult) {
    let sources: Vec<Arc<resource::Source>> =
        set.iter().map(|resource| resource.position.source.clone()).collect();
    let mut readers: BTreeMap<&str, plain::Reader<'_>> = BTreeMap::new();
    for source in &sources {
        let reader = || plain::Reader::new(&source.path, &source.bytes);
        readers.entry(source.path.as_str()).or_insert_with(reader);
    }
    for (resource, source) in set.into_iter().zip(&sources) {
        let reader = &readers[source.path.as_str()];
        let resource::FilePosition { document, prefix, line, .. } = resource.position;
        let object_position = plain::ObjectPosition { document, prefix, line, reader };
        plain::of_chart(resource.chart.as_ref(), resource.value, result, |value, result| {
            plain::read_object(&object_position, value, result);
        });
    }
    plain::check_seals(result);
    let built = format!(" (as rendered by {})", result.path);
    let is_of_release = |problem: &Problem| {
        result.releases.iter().any(|one| one.release.at.file == result.path)
            && problem.file == result.path
    };
    for problem in
        result.problems.iter_mut().chain(&mut result.warnings).filter(|p| !is_of_release(p))
    {
        problem.message.push_str(&built);
    }
    let more = readers.values().map(plain::Reader::more).sum();
    plain::finish(result, more);
}
