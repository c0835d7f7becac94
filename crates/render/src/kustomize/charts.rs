//! Turns `helmCharts`, or the settings of a source, into releases.

use std::sync::Arc;

use kinds::helm::HelmSpec;
use model::Problem;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{
    Files, PathContent,
    file::Kustomization,
    folders::{join, resolve},
};
use crate::helm::{
    CHART_FILE, ChartSource, Overlay, Release, ReleaseOptions, RemoteChart, VALUES_FILE, Values,
    first_set,
};

/// Helm's name for a release without one.
const UNNAMED: &str = "release-name";

/// Helm's limit for the name of a release.
const NAME_CHARS_MAX: usize = 53;

/// `helmGlobals`
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Globals {
    chart_home: Option<String>,
}

/// An entry of `helmCharts`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Entry {
    name: String,
    version: String,
    repo: String,
    release_name: String,
    namespace: String,
    values_file: String,
    additional_values_files: Vec<String>,
    values_inline: Option<Map<String, Value>>,
    values_merge: ValuesMerge,
    #[serde(rename = "includeCRDs")]
    include_crds: Option<bool>,
    skip_hooks: bool,
    /// Tests are always skipped.
    #[serde(rename = "skipTests")]
    _skip_tests: bool,
    /// Changes only what Helm logs.
    #[serde(rename = "debug")]
    _debug: bool,
    devel: bool,
    api_versions: Vec<String>,
    kube_version: String,
}

/// How `valuesInline` relates to `valuesFile`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum ValuesMerge {
    #[default]
    Override,
    Merge,
    Replace,
}

impl Overlay {
    /// Adds the next kustomization on the way to the chart.
    pub(super) fn with(&self, file: &Kustomization) -> Self {
        Self {
            namespace: first_set(&[&self.namespace, file.text("namespace")]),
            prefix: format!("{}{}", self.prefix, file.text("namePrefix")),
            suffix: format!("{}{}", file.text("nameSuffix"), self.suffix),
        }
    }
}

fn chart_home(file: &Kustomization, problems: &mut Vec<Problem>) -> String {
    let globals: Globals = file.one("helmGlobals", problems);
    globals.chart_home.unwrap_or_else(|| "charts".to_owned())
}

/// The relative paths at which a kustomization looks for its charts.
pub(super) fn references(file: &Kustomization) -> Vec<String> {
    let home = chart_home(file, &mut Vec::new());
    let entries = file.list::<Entry>("helmCharts", &mut Vec::new());
    entries.iter().map(|(_, entry)| entry.local_path(&home)).collect()
}

/// The releases of a kustomization, without those that have problems.
pub(super) fn releases(
    folder: &str,
    file: &Kustomization,
    overlay: &Overlay,
    files: &mut dyn Files,
    problems: &mut Vec<Problem>,
) -> Vec<Release> {
    let home = chart_home(file, problems);
    let mut releases = Vec::new();
    for (field, entry) in file.list::<Entry>("helmCharts", problems) {
        let declaration = Declaration { folder, file, field: &field, entry: &entry };
        match declaration.release(&home, overlay, files) {
            Ok(release) => releases.push(release),
            Err(problem) => problems.push(problem),
        }
    }
    releases
}

impl Entry {
    /// Where kustomize looks for the chart before it downloads it.
    fn local_path(&self, home: &str) -> String {
        let Self { name, version, repo, .. } = self;
        match repo.is_empty() || version.is_empty() {
            true => format!("{home}/{name}"),
            false => format!("{home}/{name}-{version}/{name}"),
        }
    }
}

/// An entry in its kustomization.
struct Declaration<'a> {
    folder: &'a str,
    file: &'a Kustomization,
    field: &'a str,
    entry: &'a Entry,
}

impl Declaration<'_> {
    fn problem(&self, inner: &str, message: impl Into<String>) -> Problem {
        self.file.problem(&format!("{}.{inner}", self.field), message)
    }

    fn release(
        &self,
        home: &str,
        overlay: &Overlay,
        files: &mut dyn Files,
    ) -> Result<Release, Problem> {
        let entry = self.entry;
        let chart = self.chart(home, files).map_err(|why| self.problem("name", why))?;
        let name = first_set(&[&entry.release_name, UNNAMED]);
        check_name(&name).map_err(|why| self.problem("releaseName", why))?;
        let own = first_set(&[&entry.release_name, &entry.name]);
        let (final_namespace, final_name) = overlay.apply(&[&entry.namespace, "default"], &own);
        Ok(Release {
            id: format!("{final_namespace}/{final_name}"),
            overlay: overlay.clone(),
            name,
            namespace: first_set(&[&entry.namespace, &overlay.namespace, "default"]),
            defaults: defaults(&chart, files)?,
            chart,
            values: self.values(files)?,
            options: ReleaseOptions {
                include_crds: entry.include_crds,
                skip_hooks: entry.skip_hooks,
                prefers_defaults: entry.values_merge == ValuesMerge::Merge
                    && entry.values_inline.is_some()
                    && entry.values_file.is_empty(),
                kube_version: entry.kube_version.clone(),
                api_versions: entry.api_versions.clone(),
            },
            at: self.file.problem(self.field, ""),
        })
    }

    fn chart(&self, home: &str, files: &mut dyn Files) -> Result<ChartSource, String> {
        let entry = self.entry;
        if entry.name.is_empty() {
            return Err("Required value: the name of the chart".to_owned());
        }
        let directory = resolve(self.folder, &entry.local_path(home))?;
        let chart_file = join(&directory, CHART_FILE);
        match files.find(&chart_file) {
            PathContent::File(_) => Ok(ChartSource::Directory(directory)),
            PathContent::Unusable(why) => Err(format!("{chart_file} {why}")),
            _ if entry.repo.is_empty() => Err(format!(
                "{chart_file} not found: set repo, or set helmGlobals.chartHome to the directory \
                 that contains the chart's directory"
            )),
            _ => Ok(ChartSource::Repository(RemoteChart {
                repository: entry.repo.clone(),
                name: entry.name.clone(),
                version: first_set(&[&entry.version, if entry.devel { ">0.0.0-0" } else { "" }]),
            })),
        }
    }

    fn values(&self, files: &mut dyn Files) -> Result<Vec<Values>, Problem> {
        let entry = self.entry;
        let mut read = |inner: &str, reference: &str| {
            values_file(self.folder, reference, files, |why| self.problem(inner, why))
        };
        let named = Some(&entry.values_file).filter(|name| !name.is_empty());
        let file = named.map(|name| read("valuesFile", name)).transpose()?;
        let inline = entry.values_inline.clone().map(|map| Values {
            path: self.file.source.path.clone(),
            bytes: self.file.source.bytes.clone(),
            root: inline_pointer(self.field),
            value: map.into(),
        });
        let first = match entry.values_merge {
            ValuesMerge::Override => [file, inline],
            ValuesMerge::Merge => [inline, file],
            ValuesMerge::Replace => [inline.or(file), None],
        };
        let more = entry.additional_values_files.iter().enumerate();
        let more = more.map(|(i, name)| read(&format!("additionalValuesFiles[{i}]"), name));
        first.into_iter().flatten().map(Ok).chain(more).collect()
    }
}

/// The JSON pointer of the inline values of the entry at `field`.
pub(crate) fn inline_pointer(field: &str) -> String {
    format!("/{}/valuesInline", crate::yaml::steps(field).join("/"))
}

/// The release that the settings of a source select.
pub(super) fn of_source(
    directory: &str,
    spec: &HelmSpec,
    files: &mut dyn Files,
) -> Result<Release, Problem> {
    let at = Problem { file: join(directory, CHART_FILE), line: 1, ..Problem::default() };
    let setting = |field: &str, why: String| Problem {
        message: format!("helm.{field} of the source: {why}"),
        ..Problem::default()
    };
    if !matches!(files.find(&at.file), PathContent::File(_)) {
        let message = "not found: set the source's path to the directory of a chart, or remove \
                       its helm setting";
        return Err(Problem { message: message.to_owned(), line: 0, ..at });
    }
    check_name(&spec.release_name).map_err(|why| setting("releaseName", why))?;
    let read = |name: &String| values_file(directory, name, files, |e| setting("valuesFiles", e));
    let mut values = spec.values_files.iter().map(read).collect::<Result<Vec<_>, _>>()?;
    if !spec.values.is_empty() {
        let inline = Values::read("", Arc::from(spec.values.as_bytes()));
        values.push(inline.map_err(|problem| setting("values", problem.message))?);
    }
    let chart = ChartSource::Directory(directory.to_owned());
    let namespace = first_set(&[&spec.namespace, "default"]);
    Ok(Release {
        id: format!("{namespace}/{}", spec.release_name),
        overlay: Overlay::default(),
        name: spec.release_name.clone(),
        namespace,
        defaults: defaults(&chart, files)?,
        chart,
        values,
        options: ReleaseOptions { include_crds: Some(true), ..ReleaseOptions::default() },
        at,
    })
}

fn check_name(name: &str) -> Result<(), String> {
    let is_edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_valid = name.len() <= NAME_CHARS_MAX
        && name.starts_with(is_edge)
        && name.ends_with(is_edge)
        && name.chars().all(|c| is_edge(c) || "-.".contains(c));
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "Invalid value: {name:?}: use at most {NAME_CHARS_MAX} lowercase letters, digits, '-' \
             and '.', with a letter or digit at each end"
        )
    })
}

fn defaults(chart: &ChartSource, files: &mut dyn Files) -> Result<Option<Values>, Problem> {
    let ChartSource::Directory(directory) = chart else { return Ok(None) };
    let path = join(directory, VALUES_FILE);
    match files.find(&path) {
        PathContent::File(bytes) => Values::read(&path, bytes).map(Some),
        _ => Ok(None),
    }
}

fn values_file(
    folder: &str,
    reference: &str,
    files: &mut dyn Files,
    problem: impl Fn(String) -> Problem,
) -> Result<Values, Problem> {
    let path = resolve(folder, reference).map_err(&problem)?;
    match files.find(&path) {
        PathContent::File(bytes) => Values::read(&path, bytes),
        PathContent::Unusable(why) => Err(problem(format!("{path} {why}"))),
        _ => Err(problem(format!("file {path} not found"))),
    }
}
