//! Helm releases: the setting that selects a chart, the marks on a release's objects, and the
//! readable part of its record (docs/adr/0082-helm-charts.md).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Secret;
use model::Object;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::order::HookPhase;

/// The annotation with the release that an object belongs to: `namespace/name`.
pub const RELEASE: &str = "mainstay.io/release";

/// The value with which a commit rotates generated values: a map from `SECRET` or `SECRET/KEY` to
/// any token.
pub const ROTATE_VALUE: &str = "mainstay.io/rotate";

/// The annotation with the events on which a hook runs: `pre-install,pre-upgrade`.
pub const HOOK: &str = "helm.sh/hook";

/// The namespace of the Secrets that record releases.
pub const RECORD_NAMESPACE: &str = "kube-system";

/// The type of those Secrets.
pub const RECORD_TYPE: &str = "mainstay.io/helm-release";

/// The key of a record with its [`ReleaseIndex`]. Only the first Secret of a release has it.
pub const INDEX_KEY: &str = "index";

/// The key of a record with content that is encrypted for the cluster's age keys.
pub const SEALED_KEY: &str = "sealed";

/// How the Helm chart in the directory of a source is rendered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HelmSpec {
    /// The name of the release.
    pub release_name: String,
    /// The namespace of the release. Defaults to `default`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Values files, relative to the chart's directory. Later files take precedence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values_files: Vec<String>,
    /// Values as YAML text. They take precedence over the files.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub values: String,
}

/// The release that an object belongs to.
pub fn release_of(object: &Object) -> Option<&str> {
    object.annotation(RELEASE)
}

/// The phases in which a Helm hook runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HookEvents {
    /// When its release is installed.
    pub install: Option<HookPhase>,
    /// When its release is upgraded.
    pub upgrade: Option<HookPhase>,
}

impl HookEvents {
    /// Reads the annotation [`HOOK`]. A hook for both phases of an event runs in the earlier one.
    pub fn parse(text: &str) -> Self {
        let has = |word: &str| text.split(',').any(|one| one.trim().eq_ignore_ascii_case(word));
        let phase = |pre, post| {
            has(pre).then_some(HookPhase::PreSync).or(has(post).then_some(HookPhase::PostSync))
        };
        Self {
            install: phase("pre-install", "post-install"),
            upgrade: phase("pre-upgrade", "post-upgrade"),
        }
    }
}

/// The part of a release's record that can be read without a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReleaseIndex {
    /// The source of the release; for a unit, the source that the unit belongs to.
    pub source: String,
    /// `namespace/name`
    pub release: String,
    /// The age recipients for which the record is encrypted.
    pub recipients: Vec<String>,
    /// Whether the release has Secret values that cannot be rendered again.
    pub has_generated_values: bool,
    /// The stored revisions, the applied one first.
    pub revisions: Vec<ReleaseRevision>,
    /// The hooks that have succeeded or were not due, as object paths.
    pub finished_hooks: BTreeSet<String>,
    /// When each generated certificate of the applied revision expires, by `SECRET/KEY`, in seconds
    /// since the Unix epoch. Records of earlier releases lack it until the next sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates: Option<BTreeMap<String, i64>>,
    /// A checksum of the encrypted part, which shows damage without a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sealed_checksum: Option<u64>,
}

/// One stored output of Helm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReleaseRevision {
    /// A random ID.
    pub id: String,
    /// A digest of the chart, the values and the options.
    pub inputs: String,
    /// The custom APIs that the chart asks about, and whether the cluster served each.
    pub capabilities: BTreeMap<String, bool>,
    /// The name and version of the chart: `postgresql 16.1.0`.
    pub chart: String,
    /// The digests of the archives and schemas that were downloaded.
    pub downloads: BTreeSet<String>,
    /// The number of Secrets that hold the output.
    pub parts: usize,
}

/// The content of a key, if the object is a part of a release's record.
pub fn record_data<'a>(object: &'a Object, key: &str) -> Option<&'a [u8]> {
    let secret = object.view::<Secret>().filter(|_| is_record(object))?;
    Some(&secret.data.as_ref()?.get(key)?.0)
}

/// Whether an object is a part of a release's record.
pub fn is_record(object: &Object) -> bool {
    object.key().namespace == RECORD_NAMESPACE
        && object.view::<Secret>().is_some_and(|s| s.type_.as_deref() == Some(RECORD_TYPE))
}

/// Why the first Secret of a record cannot be read, and what to do; `None` if it can, and for other
/// objects.
pub fn record_problem(object: &Object) -> Option<String> {
    let name = &object.key().name;
    if !is_record(object) || name.contains('.') {
        return None;
    }
    let checksum = || record_data(object, SEALED_KEY).map(model::fnv1a);
    let cause = match record_data(object, INDEX_KEY).map(serde_json::from_slice::<ReleaseIndex>) {
        Some(Ok(index)) if index.sealed_checksum.is_some_and(|sum| Some(sum) != checksum()) => {
            "its encrypted part is damaged".to_owned()
        }
        Some(Ok(index)) if !index.release.is_empty() => return None,
        Some(Err(error)) => error.to_string(),
        _ => "it names no release".to_owned(),
    };
    Some(unreadable_record(name, &cause))
}

/// The message about a record that cannot be read.
pub fn unreadable_record(name: &str, cause: &str) -> String {
    format!(
        "cannot read the record of a Helm release ({cause}): restore releases/{name}.json from the \
         history of the status branch with `kubectl replace -f`, or discard its generated values \
         with `kubectl delete secret -n {RECORD_NAMESPACE} {name}`"
    )
}

impl ReleaseIndex {
    /// The index in the first Secret of a record; `None` for other objects.
    pub fn of(object: &Object) -> Option<Self> {
        serde_json::from_slice(record_data(object, INDEX_KEY)?).ok()
    }

    /// The content of [`INDEX_KEY`].
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}
