//! The directories of a source with units in one commit, and which of them are units.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{CommitId, Problem};

use crate::unit_settings::{self, UnitSettings};

/// The content of one directory of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceDirectory {
    /// Whether the directory has a manifest.
    pub is_used: bool,
    /// The directories with a kustomization: this directory or directories inside it.
    pub built: BTreeSet<String>,
    /// The paths that the kustomizations of the directory name.
    pub names: BTreeSet<String>,
    /// The settings of its unit.
    pub settings: UnitSettings,
}

/// The files and directories directly in the path of a source, in one commit.
#[derive(Clone, Debug)]
pub struct Tip {
    /// The id of the commit.
    pub commit: CommitId,
    /// The directories in the path, by name.
    pub folders: BTreeMap<String, Arc<SourceDirectory>>,
    /// The paths of manifests outside these directories.
    pub beside: Vec<String>,
    /// The trailers of the commit's message.
    pub trailers: Vec<(String, String)>,
    /// The files that cannot be used.
    pub problems: Vec<Problem>,
}

impl Tip {
    /// The directories that are units: those with manifests, except for directories that the
    /// kustomizations of other directories use.
    pub fn units(&self) -> BTreeSet<&str> {
        let built = |(name, folder): (&'_ String, &'_ Arc<SourceDirectory>)| {
            folder.built.iter().map(|path| (path.clone(), name.clone())).collect::<Vec<_>>()
        };
        let holders: BTreeMap<String, String> = self.folders.iter().flat_map(built).collect();
        let bases = |name: &str| -> BTreeSet<&str> {
            let named = self.folders.get(name).into_iter().flat_map(|folder| &folder.names);
            let holders = named.filter_map(|path| holders.get(path)).map(String::as_str);
            let found: BTreeSet<&str> = holders.filter(|holder| *holder != name).collect();
            found
                .into_iter()
                .filter_map(|base| Some(self.folders.get_key_value(base)?.0.as_str()))
                .collect()
        };
        // Most directories name no other.
        let names = || {
            self.folders
                .iter()
                .filter(|(_, one)| !one.names.is_empty())
                .map(|(name, _)| name.as_str())
        };
        let named: BTreeSet<&str> = names().flat_map(bases).collect();
        // The search starts at directories that no other directory names, so that two directories
        // that name each other are not both left out silently.
        let mut next: Vec<&str> = names().filter(|name| !named.contains(name)).collect();
        let mut reached = BTreeSet::new();
        while let Some(name) = next.pop() {
            next.extend(bases(name).into_iter().filter(|base| reached.insert(*base)));
        }
        let used = self.folders.iter().filter(|(_, folder)| folder.is_used);
        used.map(|(name, _)| name.as_str()).filter(|name| !reached.contains(name)).collect()
    }

    /// The problem of the settings of the unit with this spec.
    pub fn settings_problem(&self, unit: &kinds::GitSourceSpec) -> Option<Problem> {
        let folder = unit.path.rsplit('/').next().unwrap_or_default();
        self.folders.get(folder).filter(|found| found.settings != UnitSettings::default())?;
        unit_settings::dependencies(self, &self.units(), folder).err()
    }
}
