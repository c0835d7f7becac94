//! Freezes: periods in which the cluster does not change.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use model::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Kind, meta::field::Check};

/// A period in which the cluster does not change: commits with changes are held until it ends. A
/// commit or the time in `until` ends it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Freeze {
    /// `mainstay.io/v1`
    pub api_version: String,
    /// `Freeze`
    pub kind: String,
    /// The name of the freeze, different from all others.
    pub metadata: ObjectMeta,
    /// The end, the reason and the scope of the freeze.
    #[serde(default)]
    pub spec: FreezeSpec,
}

/// The end, the reason and the scope of a freeze.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FreezeSpec {
    /// The time at which the freeze ends by itself (RFC 3339).
    #[serde(default)]
    pub until: String,
    /// The reason for the freeze, which the authors of held commits see.
    #[serde(default)]
    pub reason: String,
    /// Folders or files whose objects do not change. With `namespaces`, an object does not change
    /// when it is in either.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Namespaces whose objects do not change. Without `namespaces` and `paths`, no object changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// The sources whose commits are held (`main`, or the name of a GitSource); all when empty. A
    /// freeze from a source other than `main` applies only to that source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<String>,
}

impl FreezeSpec {
    /// The end of the freeze; `None` when `until` is not a time.
    pub fn end(&self) -> Option<Timestamp> {
        let at: k8s_openapi::jiff::Timestamp = self.until.parse().ok()?;
        Some(Timestamp(at.as_millisecond()))
    }
}

impl Kind for Freeze {
    fn validate(&self, check: &mut Check) {
        let spec = &self.spec;
        if spec.until.is_empty() {
            check.required("spec.until", "when it ends, as 2026-12-24T18:00:00Z");
        } else if spec.end().is_none() {
            let why = "must be a time with a zone, as 2026-12-24T18:00:00Z";
            check.invalid("spec.until", &spec.until, why);
        }
        if spec.reason.trim().is_empty() {
            check.required("spec.reason", "whoever is held reads it");
        }
        for (at, path) in spec.paths.iter().enumerate() {
            if path.starts_with('/') || path.split('/').any(|part| part == "..") {
                let why = "must be a path inside the repository, as apps/shop";
                check.invalid(format!("spec.paths[{at}]"), path, why);
            }
        }
    }
}
