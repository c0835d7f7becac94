//! Freezes: periods in which the cluster does not change.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use model::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Kind, meta::field::Check};

/// A period in which the cluster does not change: commits with changes are blocked until it ends.
/// It is ended by a commit or expires at the time in `until`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Freeze {
    /// `mainstay.io/v1`
    pub api_version: String,
    /// `Freeze`
    pub kind: String,
    /// Object metadata. The name of the freeze must be unique.
    pub metadata: ObjectMeta,
    /// The end time, reason and scope of the freeze.
    #[serde(default)]
    pub spec: FreezeSpec,
}

/// The end time, reason and scope of a freeze.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FreezeSpec {
    /// The time at which the freeze expires (RFC 3339).
    #[serde(default)]
    pub until: String,
    /// The reason for the freeze, shown to the authors of blocked commits.
    #[serde(default)]
    pub reason: String,
    /// Directories or files whose objects are frozen. If `namespaces` is also set, an object is
    /// frozen if it matches either.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Namespaces whose objects are frozen. If neither `namespaces` nor `paths` is set, all objects
    /// are frozen.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// The sources whose commits are blocked (`main`, or the name of a GitSource). Defaults to all
    /// sources. A freeze from a source other than `main` applies only to that source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<String>,
}

impl FreezeSpec {
    /// The end of the freeze; `None` if `until` is not a valid timestamp.
    pub fn end(&self) -> Option<Timestamp> {
        let at: k8s_openapi::jiff::Timestamp = self.until.parse().ok()?;
        Some(Timestamp(at.as_millisecond()))
    }
}

impl Kind for Freeze {
    fn validate(&self, check: &mut Check) {
        let spec = &self.spec;
        if spec.until.is_empty() {
            check.required("spec.until", "the end time, such as 2026-12-24T18:00:00Z");
        } else if spec.end().is_none() {
            let why = "must be a timestamp with a time zone, such as 2026-12-24T18:00:00Z";
            check.invalid("spec.until", &spec.until, why);
        }
        if spec.reason.trim().is_empty() {
            check.required("spec.reason", "explain the freeze to the authors of blocked commits");
        }
        for (at, path) in spec.paths.iter().enumerate() {
            if path.starts_with('/') || path.split('/').any(|part| part == "..") {
                let why = "must be a path inside the repository, such as apps/shop";
                check.invalid(format!("spec.paths[{at}]"), path, why);
            }
        }
    }
}
