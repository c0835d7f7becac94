//! Decides which kustomizations of a source are rendered, and which of its files are read directly.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::{
    charts,
    file::{Kustomization, NAMES},
    folders::{ancestors, resolve},
    remote::is_elsewhere,
    resource::Source,
};
use crate::helm::CHART_FILE;

/// The directories of a source that have a kustomization, and the paths to which these refer.
///
/// A directory with a kustomization covers everything below it: files there are read only when a
/// kustomization refers to them. The topmost of these directories are rendered on their own
/// ([`Layout::roots`]), except those that other kustomizations use. A Helm chart covers everything
/// below its directory in the same way. A clone shares all data.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    folders: OrdMap<SmolStr, BTreeMap<SmolStr, LayoutFacts>>,
    /// The directories of Helm charts.
    charts: OrdSet<SmolStr>,
    /// The directory of the source, if its settings render it as a chart.
    selected: Option<SmolStr>,
}

/// The data of one kustomization that the layout needs.
#[derive(Clone, Debug, Default)]
struct LayoutFacts {
    component: bool,
    /// The paths in the repository to which the kustomization refers.
    names: Vec<SmolStr>,
    /// The directories in which it looks for charts.
    charts: Vec<String>,
}

impl Layout {
    /// The layout of a source that is one chart.
    pub fn of_chart(directory: &str) -> Self {
        let parts = directory.split('/').filter(|part| !matches!(*part, "" | "."));
        Self { selected: Some(Vec::from_iter(parts).join("/").into()), ..Self::default() }
    }

    /// Whether the name of a path is that of a kustomization.
    pub fn is_kustomization(path: &str) -> bool {
        NAMES.contains(&path.rsplit('/').next().unwrap_or(path))
    }

    /// Whether the name of a path determines how its directory is read: the file is a
    /// kustomization, or marks the directory as a Helm chart. A chart at the top does not count,
    /// since the repository is followed for its other files.
    pub fn is_shaped_by(path: &str) -> bool {
        Self::is_kustomization(path) || chart_of(path).is_some()
    }

    /// The directories of Helm charts, without their subcharts.
    pub fn charts(&self) -> impl Iterator<Item = &SmolStr> {
        let is_inner = |chart: &str| ancestors(chart).any(|above| self.charts.contains(above));
        self.charts.iter().filter(move |chart| self.selected.is_none() && !is_inner(chart))
    }

    /// The paths in the repository to which a kustomization refers.
    pub fn names_of(path: &str, bytes: &[u8]) -> Vec<String> {
        let LayoutFacts { names, charts, .. } = layout_of(path, bytes);
        names.iter().map(SmolStr::to_string).chain(charts).collect()
    }

    /// Adds a kustomization (or a chart), or replaces the one at its path; returns whether the
    /// directory had none before.
    pub fn put(&mut self, path: &str, bytes: &[u8]) -> bool {
        if let Some(folder) = chart_of(path) {
            return self.charts.insert(folder.into()).is_none();
        }
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let is_new = !self.folders.contains_key(folder);
        let files = self.folders.entry(folder.into()).or_default();
        files.insert(name.into(), layout_of(path, bytes));
        is_new
    }

    /// Removes a kustomization (or a chart); returns whether the directory has none left.
    pub fn remove(&mut self, path: &str) -> bool {
        if let Some(folder) = chart_of(path) {
            return self.charts.remove(folder).is_some();
        }
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let Some(files) = self.folders.get_mut(folder) else { return false };
        files.remove(name);
        let is_gone = files.is_empty();
        if is_gone {
            self.folders.remove(folder);
        }
        is_gone
    }

    /// Whether no directory has a kustomization or is a chart.
    pub fn is_empty(&self) -> bool {
        self.folders.is_empty() && self.charts.is_empty()
    }

    /// Whether a file is read directly: no directory above it has a kustomization or is a chart.
    pub fn is_plain(&self, path: &str) -> bool {
        self.selected.is_none()
            && (self.is_empty() || !ancestors(path).any(|folder| self.is_taken(folder)))
    }

    /// Whether a kustomization or chart covers everything below a directory.
    fn is_taken(&self, folder: &str) -> bool {
        self.folders.contains_key(folder) || self.charts.contains(folder)
    }

    /// The directories whose kustomizations are rendered on their own: the topmost ones, except
    /// Components and those to which another kustomization of the source refers. A topmost
    /// directory that none of these reaches is rendered too, so that nothing is left out silently.
    pub fn roots(&self) -> BTreeSet<SmolStr> {
        if let Some(chart) = &self.selected {
            return [chart.clone()].into();
        }
        let topmost = |folder: &&SmolStr| {
            folder.is_empty() || !ancestors(folder).any(|above| self.is_taken(above))
        };
        let topmost: Vec<&SmolStr> = self.folders.keys().filter(topmost).collect();
        let named: BTreeSet<&SmolStr> =
            self.folders.keys().flat_map(|folder| self.names(folder)).collect();
        let mut roots = BTreeSet::new();
        let mut reached = BTreeSet::new();
        let free = |folder: &&&SmolStr| !named.contains(**folder) && !self.is_component(folder);
        for folder in topmost.iter().filter(free) {
            roots.insert((*folder).clone());
            self.reach(folder, &mut reached);
        }
        let (parts, wholes): (Vec<&SmolStr>, Vec<&SmolStr>) =
            topmost.into_iter().partition(|folder| self.is_component(folder));
        for folder in wholes.into_iter().chain(parts) {
            if !reached.contains(folder) {
                roots.insert(folder.clone());
                self.reach(folder, &mut reached);
            }
        }
        roots
    }

    fn is_component(&self, folder: &str) -> bool {
        let files = self.folders.get(folder);
        files.is_some_and(|files| files.values().any(|facts| facts.component))
    }

    /// The directories to which the kustomization of a directory refers, without the directory
    /// itself.
    fn names<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = &'a SmolStr> {
        let files = self.folders.get(folder).into_iter().flat_map(BTreeMap::values);
        files.flat_map(|facts| &facts.names).filter(move |name| name.as_str() != folder)
    }

    /// Adds a directory, and all directories that it reaches.
    fn reach(&self, folder: &SmolStr, reached: &mut BTreeSet<SmolStr>) {
        let mut next = vec![folder];
        while let Some(folder) = next.pop() {
            if reached.insert(folder.clone()) {
                next.extend(self.names(folder));
            }
        }
    }
}

/// The directory that a path marks as a Helm chart.
fn chart_of(path: &str) -> Option<&str> {
    path.strip_suffix(CHART_FILE)?.strip_suffix('/')
}

fn layout_of(path: &str, bytes: &[u8]) -> LayoutFacts {
    let source = Source { path: path.to_owned(), bytes: Arc::from(bytes) };
    // An unreadable kustomization refers to nothing; rendering it reports the problem.
    let Ok(file) = Kustomization::read(Arc::new(source)) else { return LayoutFacts::default() };
    let (folder, _) = path.rsplit_once('/').unwrap_or(("", path));
    let names = file.references().into_iter().filter_map(|name| resolve(folder, name).ok());
    let names = names.filter(|path| !is_elsewhere(path));
    let charts = charts::references(&file);
    let charts = charts.iter().filter_map(|name| resolve(folder, name).ok()).collect();
    LayoutFacts {
        component: file.is_component(),
        names: names.map(SmolStr::from).collect(),
        charts,
    }
}
