//! The one interface of plain files, kustomizations and Helm charts.

use kinds::helm::HelmSpec;
use model::Problem;

use crate::{Budget, FileResult, Files, PathContent, kustomize, render_file};

/// Something in a commit that is rendered on its own.
#[derive(Clone, Copy, Debug)]
pub enum Renderer<'a> {
    /// The manifest at a path.
    File(&'a str),
    /// The kustomization in a directory.
    Kustomization(&'a str),
    /// The chart in a directory, which the settings of a source select.
    Chart(&'a str, &'a HelmSpec),
}

impl<'a> Renderer<'a> {
    /// The renderer of one of a layout's [roots](crate::Layout::roots).
    pub fn of_directory(directory: &'a str, helm: Option<&'a HelmSpec>) -> Self {
        helm.map_or(Self::Kustomization(directory), |spec| Self::Chart(directory, spec))
    }

    /// The objects with their origins, and all problems. The result depends only on what is
    /// requested from `files`, so the caller can cache it by those requests. Rendering stops with a
    /// problem when the `budget` of the commit is used up.
    pub fn render(self, files: &mut dyn Files, budget: &mut Budget) -> FileResult {
        match self {
            Self::File(path) => match files.find(path) {
                PathContent::File(bytes) => render_file(path, &bytes),
                _ => {
                    let (file, message) = (path.to_owned(), "is not a file".to_owned());
                    let problems = vec![Problem { file, message, ..Problem::default() }];
                    FileResult { path: path.to_owned(), problems, ..FileResult::default() }
                }
            },
            Self::Kustomization(directory) => kustomize::render_within(directory, files, budget),
            Self::Chart(directory, spec) => kustomize::render_chart(directory, spec, files, budget),
        }
    }
}
