//! Sources with units: the field that turns units on, and the source of each unit.

use k8s_openapi::Resource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::git_source::SOURCE_NAME_MAX;
use crate::{GitSource, GitSourceSpec, meta::names};

/// The part of a source that is accepted or rejected atomically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Atomic {
    /// The whole commit: one error rejects all of it.
    #[default]
    Whole,
    /// Each directory directly under `path`. The directory becomes a separate `GitSource` named
    /// `<name>-<directory>`, and its errors do not block the other directories.
    Unit,
}

/// The units of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitSourceUnits {
    /// The number of units.
    pub count: u64,
    /// The number of units that are `Ready`.
    pub ready: u64,
}

impl GitSourceSpec {
    /// Whether each directory directly under the path is a unit.
    pub fn is_by_unit(&self) -> bool {
        self.atomic == Some(Atomic::Unit)
    }

    /// The spec of one unit: that of its parent, restricted to the unit's directory. The parent
    /// waits for its own dependencies on behalf of all units.
    pub fn of_unit(&self, folder: &str) -> Self {
        Self { path: self.path_of(folder), atomic: None, depends_on: Vec::new(), ..self.clone() }
    }

    /// The path of a file or directory directly under the path of the source.
    pub fn path_of(&self, name: &str) -> String {
        let path = self.path.trim_matches('/');
        if path.is_empty() { name.to_owned() } else { format!("{path}/{name}") }
    }
}

impl GitSource {
    /// The name of the unit for a directory; `None` if that is not a valid source name.
    pub fn unit_name(source: &str, folder: &str) -> Option<String> {
        let name = format!("{source}-{folder}");
        let fits = name.len() <= SOURCE_NAME_MAX && names::dns1123_subdomain(&name).is_empty();
        fits.then_some(name)
    }

    /// Whether the latest commit that was evaluated for this source is its applied commit.
    pub fn has_applied_latest(&self) -> bool {
        let status = &self.status;
        let judged = status.judged.as_ref().and_then(|judged| judged.commit.as_ref());
        status.refused_commit.is_none()
            && judged.is_some()
            && [&status.observed_commit, &status.admitted_commit]
                .iter()
                .all(|id| id.as_ref() == judged)
    }

    /// The source that this unit belongs to; `None` for a source that is not a unit.
    pub fn parent(&self) -> Option<&str> {
        let mut owners = self.metadata.owner_references.iter().flatten();
        let is_source =
            |kind: &str, version: &str| kind == Self::KIND && version == GitSource::API_VERSION;
        owners
            .find(|owner| {
                owner.controller == Some(true) && is_source(&owner.kind, &owner.api_version)
            })
            .map(|owner| owner.name.as_str())
    }
}
