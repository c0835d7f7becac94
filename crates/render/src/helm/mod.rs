//! What a commit asks of Helm, and what comes back.
//!
//! In: an entry of `helmCharts`, or the settings of a source. Out: a [`Release`], which is passed
//! to [`Files::release`](crate::Files::release). The crate `helm` answers with a
//! [`RenderedRelease`]. Never here: running Helm, downloads, decryption.

mod ignore;
mod origin;
mod values;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub use ignore::{HELM_IGNORE_FILE, HelmIgnore};
use k8s_openapi::{
    api::core::v1::Secret,
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kinds::helm::{RECORD_NAMESPACE, ReleaseRevision};
use model::{Key, Object, Problem};
pub use origin::ChartOrigin;
use serde_json::Value;
pub use values::{Values, field_of, leaves, merge, steps, text_of};

use crate::{Fault, hashes, yaml};

/// The file that marks a directory as a chart.
pub const CHART_FILE: &str = "Chart.yaml";

/// The file with a chart's default values.
pub const VALUES_FILE: &str = "values.yaml";

/// Where a chart comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChartSource {
    /// A directory of the commit.
    Directory(String),
    /// A chart repository or an OCI registry.
    Repository(RemoteChart),
}

/// A chart in a repository or registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteChart {
    /// `https://…` or `oci://…`, without the name of the chart.
    pub repository: String,
    /// The name of the chart.
    pub name: String,
    /// A version or a range; empty for the latest stable version.
    pub version: String,
}

/// A chart with its values and options.
#[derive(Clone, Debug, PartialEq)]
pub struct Release {
    /// Identifies the release: `namespace/name`, after all overlays.
    pub id: String,
    /// What happens to the names of its objects.
    pub overlay: Overlay,
    /// `.Release.Name`
    pub name: String,
    /// `.Release.Namespace`
    pub namespace: String,
    /// The chart.
    pub chart: ChartSource,
    /// The default values of a chart in the commit.
    pub defaults: Option<Values>,
    /// The values; later ones take precedence.
    pub values: Vec<Values>,
    /// The options.
    pub options: ReleaseOptions,
    /// Where the release is declared, as a problem without a message.
    pub at: Problem,
}

/// What the kustomizations above a chart do to its objects. Two overlays of one base are two
/// releases, each with its own generated values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overlay {
    pub(crate) namespace: String,
    pub(crate) prefix: String,
    pub(crate) suffix: String,
}

impl Overlay {
    /// The final namespace and name of something in the first of `namespaces` that is not empty.
    pub fn apply(&self, namespaces: &[&str], name: &str) -> (String, String) {
        let namespace = first_set(&[&self.namespace, &first_set(namespaces)]);
        (namespace, format!("{}{name}{}", self.prefix, self.suffix))
    }
}

pub(crate) fn first_set(texts: &[&str]) -> String {
    texts.iter().find(|text| !text.is_empty()).copied().unwrap_or_default().to_owned()
}

/// The options of `helm template`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReleaseOptions {
    /// Whether the files in `crds/` are rendered; `None` if the user has not decided.
    pub include_crds: Option<bool>,
    /// Whether hooks are left out.
    pub skip_hooks: bool,
    /// Whether the chart's defaults take precedence over the first of the values.
    pub prefers_defaults: bool,
    /// Replaces the cluster's version, unless empty.
    pub kube_version: String,
    /// APIs that count as served in addition to the cluster's.
    pub api_versions: Vec<String>,
}

impl Release {
    /// A problem at the declaration of the release.
    pub fn problem(&self, message: impl Into<String>) -> Problem {
        Problem { message: message.into(), ..self.at.clone() }
    }

    /// The values in the commit, from the highest precedence to the lowest.
    pub fn layers(&self) -> impl Iterator<Item = &Values> {
        self.values.iter().rev().chain(&self.defaults)
    }

    /// Where the commit sets the value at a JSON pointer.
    pub fn position_of(&self, pointer: &str) -> Option<Problem> {
        let layer = self.layers().find(|layer| layer.value.pointer(pointer).is_some())?;
        Some(layer.position_of(pointer))
    }
}

/// One object of Helm's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChartManifest {
    /// The template, beginning with the chart's name.
    pub template: String,
    /// The object as JSON, which takes a tenth of the memory of a parsed value.
    pub json: String,
}

/// The output of Helm for a release. Sensitive values are sealed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RenderedRelease {
    /// See [`Release::id`].
    pub id: String,
    /// The objects.
    pub manifests: Vec<ChartManifest>,
    /// The seal annotation of the objects with sealed values.
    pub seal: Option<String>,
    /// The default values of the chart and its dependencies, as JSON.
    pub defaults: String,
    /// Warnings for the commit's author.
    pub warnings: Vec<String>,
    /// The entry for the release's record.
    pub revision: ReleaseRevision,
    /// The revision that was applied when this one was rendered or loaded.
    pub base: Option<String>,
    /// The age recipients of the record at that time.
    pub recipients: Vec<String>,
    /// The record of another source from which the release has its values.
    pub donor: Option<Key>,
    /// The same, if that source no longer has the release. The record is then deleted.
    pub predecessor: Option<Key>,
    /// What the chart looked up, each with a digest of the commit's changes to it.
    pub lookups: BTreeMap<Key, u64>,
    /// The revision as it is stored; empty for a preview, which must not be applied.
    pub stored: Vec<u8>,
}

/// Why there is no output for a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReleaseFailure {
    /// The commit is rejected.
    Invalid(Vec<Problem>),
    /// A later attempt may succeed.
    Unavailable(Problem),
    /// The reader lacks the network or the keys, so the release may well be valid.
    Unchecked(Problem),
}

/// The answer to a [`Release`].
pub type ReleaseResult = Result<Arc<RenderedRelease>, ReleaseFailure>;

/// The answer of a reader that cannot run Helm.
pub fn without_helm(release: &Release) -> ReleaseResult {
    Err(ReleaseFailure::Invalid(vec![release.problem("Helm charts cannot be rendered here")]))
}

/// A release of a commit, with its output.
#[derive(Clone, Debug, PartialEq)]
pub struct CommitRelease {
    /// The request.
    pub release: Arc<Release>,
    /// The answer.
    pub rendered: Arc<RenderedRelease>,
}

/// The problems of releases that would share one record.
pub(crate) fn duplicates<'a>(all: impl Iterator<Item = &'a CommitRelease>) -> Vec<Problem> {
    let mut known = BTreeSet::new();
    let again = all.map(|one| &one.release).filter(|release| !known.insert(&release.id));
    let fix = "give one of them another releaseName or namespace";
    again.map(|one| one.problem(format!("release {} is declared twice: {fix}", one.id))).collect()
}

/// Whether the path of a template, as Helm prints it, is that of a file in `crds/`.
pub fn is_in_crds(template: &str) -> bool {
    template.contains("/crds/") && !template.contains("/templates/")
}

/// Whether two releases bring the same CustomResourceDefinition. As in Helm, the first one has it.
pub(crate) fn is_shared_definition(first: &Object, other: &Object) -> bool {
    let content = |object: &Object| {
        let mut value = object.value();
        value["metadata"]["annotations"].as_object_mut()?.remove(kinds::helm::RELEASE)?;
        Some(value)
    };
    first.key().is::<CustomResourceDefinition>()
        && content(first).is_some_and(|first| Some(first) == content(other))
}

/// The first Secret of the record of a release.
pub fn record_key(source: &str, release: &str) -> Key {
    let digest = hashes::digest(format!("{source} {release}").as_bytes());
    Key::of::<Secret>(RECORD_NAMESPACE, &format!("helm-release-{digest:032x}"))
}

/// Parses YAML as Helm does: the last of two equal keys takes precedence.
pub fn documents(bytes: &[u8]) -> Result<Vec<Value>, Fault> {
    let (documents, _) = yaml::read_manifests(bytes)?;
    Ok(documents.into_iter().map(|document| document.value).collect())
}

/// Resolves a relative path from a directory of the commit.
pub fn resolve(directory: &str, relative: &str) -> Result<String, String> {
    crate::kustomize::resolve(directory, relative)
}

/// The path of a file in a directory of the commit.
pub fn join(directory: &str, name: &str) -> String {
    crate::kustomize::join(directory, name)
}
