//! Adds the objects of Helm releases to a rendering.

use std::sync::Arc;

use kinds::helm::{HelmSpec, RELEASE};
use model::Problem;
use serde_json::Value;

use super::{Build, OBJECTS_MAX, Output};
use crate::{
    helm::{ChartOrigin, CommitRelease, Release, ReleaseFailure},
    kustomize::{
        Budget, Files,
        budget::Size,
        charts,
        file::Kustomization,
        resource::{FilePosition, Resource, Source},
    },
};

/// What became of the releases of a rendering.
#[derive(Default)]
pub(in crate::kustomize) struct Releases {
    pub(in crate::kustomize) rendered: Vec<CommitRelease>,
    /// These problems leave the other objects in place, because a CustomResourceDefinition or the
    /// credentials among them may be all that the release lacks.
    pub(in crate::kustomize) problems: Vec<Problem>,
    pub(in crate::kustomize) unchecked: Vec<Problem>,
}

/// Renders the chart that the settings of a source select.
pub(in crate::kustomize) fn build_chart(
    files: &mut dyn Files,
    directory: &str,
    spec: &HelmSpec,
    budget: &mut Budget,
) -> Output {
    let mut build = Build { budget: *budget, ..Build::new(files) };
    let mut set = Vec::new();
    match charts::of_source(directory, spec, build.files) {
        Ok(release) => {
            let source = Arc::new(Source { path: release.at.file.clone(), bytes: Arc::from([]) });
            let position = FilePosition { source, document: 0, prefix: String::new(), line: 1 };
            build.release(release, &position, &mut set);
        }
        Err(problem) => build.problems.push(problem),
    }
    set.iter_mut().for_each(mark);
    *budget = build.budget;
    build.output(set)
}

impl Build<'_> {
    /// `helmCharts`
    pub(super) fn charts(&mut self, folder: &str, file: &Kustomization, set: &mut Vec<Resource>) {
        let known = self.problems.len();
        let all = charts::releases(folder, file, &self.overlay, self.files, &mut self.problems);
        self.incomplete |= self.problems.len() > known;
        for release in all {
            let position = file.position(&release.at.field);
            self.release(release, &position, set);
        }
    }

    fn release(&mut self, release: Release, position: &FilePosition, set: &mut Vec<Resource>) {
        let mut values = Size::default();
        release.layers().for_each(|layer| values.add(&layer.value));
        if let Err(excess) = self.budget.grow(values) {
            return self.problems.push(release.problem(excess));
        }
        let rendered = match self.files.release(&release) {
            Ok(rendered) => rendered,
            Err(failure) => {
                self.incomplete = true;
                return match failure {
                    ReleaseFailure::Invalid(problems) => self.releases.problems.extend(problems),
                    ReleaseFailure::Unavailable(problem) => self.releases.problems.push(problem),
                    ReleaseFailure::Unchecked(warning) => self.releases.unchecked.push(warning),
                };
            }
        };
        if set.len() + rendered.manifests.len() > OBJECTS_MAX {
            let message = format!("there are more than {OBJECTS_MAX} objects");
            return self.problems.push(release.problem(message));
        }
        let release = Arc::new(release);
        self.warnings.extend(rendered.warnings.iter().map(|text| release.problem(text)));
        for manifest in &rendered.manifests {
            let value: Value = serde_json::from_str(&manifest.json).unwrap_or_default();
            if let Err(excess) = self.budget.grow(Size::of(&value)) {
                return self.problems.push(release.problem(excess));
            }
            let mut resource = Resource::new(value, position.clone());
            let template = manifest.template.clone();
            resource.chart = Some(ChartOrigin { release: release.clone(), template });
            if !resource.is_in_crds() || !set.iter().any(|first| resource.repeats_definition(first))
            {
                set.push(resource);
            }
        }
        self.releases.rendered.push(CommitRelease { release, rendered });
    }
}

/// Gives a chart's object its release, and the release's namespace if it has none. This comes last,
/// because patches identify an object as the chart printed it.
pub(super) fn mark(resource: &mut Resource) {
    let Some(ChartOrigin { release, .. }) = resource.chart.clone() else { return };
    if resource.namespace().is_empty() && !resource.is_cluster_scoped() {
        resource.set_namespace(&release.namespace);
    }
    let Some(meta) = resource.value.get_mut("metadata").and_then(Value::as_object_mut) else {
        return;
    };
    let annotations = meta.entry("annotations").or_insert(Value::Null);
    if annotations.is_null() || annotations.is_object() {
        annotations[RELEASE] = release.id.as_str().into();
    }
}
