//! Read access to the commit that an edit changes.

use kinds::{Kinds, helm::HelmSpec};
use model::Problem;
use serde_json::Value;

use crate::{
    Options, PathContent,
    helm::{Release, ReleaseResult},
};

/// Gives access to the commit that [`rewrite`](super::rewrite) changes.
#[derive(Clone, Copy)]
pub struct Repository<'a> {
    /// The options of the rendering.
    pub options: &'a Options,
    /// All kinds of the cluster, including those that the commit defines.
    pub kinds: &'a Kinds,
    /// The synced directory; empty for the whole repository.
    pub root: &'a str,
    /// Whether only files in `root` may change.
    pub stays_in_root: bool,
    /// Reads the content of a path.
    pub find: &'a dyn Fn(&str) -> PathContent,
    /// The settings of a source that is one chart.
    pub helm: Option<&'a HelmSpec>,
    /// Renders a Helm release.
    pub release: &'a dyn Fn(&Release) -> ReleaseResult,
    /// Whether a file is read directly, without a kustomization for its directory.
    pub is_plain: &'a dyn Fn(&str) -> bool,
    /// Finds the directories whose kustomizations have read a path.
    pub readers: &'a dyn Fn(&str) -> Vec<String>,
    /// Creates the bytes of a new file with one object: [`new_file`](super::new_file), or a sealed
    /// file.
    pub new_file: &'a dyn Fn(&Value) -> Result<Vec<u8>, Problem>,
}
