//! The kustomizations of the commit that was read last, so that a kustomization is rendered again
//! only when a path that it reads has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use git::{Limits, Reader};
use helm::Session;
use imbl::{OrdMap, OrdSet};
use model::{CommitId, Key, Problem};
use render::{Cost, Layout, Manifests, PathContent, helm::CHART_FILE};
use smol_str::SmolStr;

use super::{
    charts,
    remote_bases::{OpenBases, RemoteBases},
    root::{RenderInput, Root, render_root},
};
use crate::error::Error;

/// Maximum number of passes over a commit. A release is rendered again when an earlier pass has
/// found its credentials, a definition that it tests for, or an object that it looks up.
const PASSES_MAX: usize = 5;

/// The kustomizations of a commit, and the paths that each rendered kustomization read. Cheap to
/// clone.
#[derive(Clone, Default)]
pub(crate) struct RenderedKustomizations {
    layout: Layout,
    /// Whether the layout changed since the roots were rendered.
    unsettled: bool,
    /// The rendered kustomizations, by directory.
    roots: OrdMap<SmolStr, Arc<Root>>,
    /// The directories whose kustomizations read a path.
    readers: OrdMap<SmolStr, OrdSet<SmolStr>>,
    /// The other repositories that the kustomizations build on; `None` before the first commit was
    /// read.
    bases: Option<Arc<RemoteBases>>,
}

impl RenderedKustomizations {
    /// For a source that is the chart in a directory, and so has that one root.
    pub(crate) fn of_chart(directory: &str) -> Self {
        Self { layout: Layout::of_chart(directory), unsettled: true, ..Self::default() }
    }

    /// Whether there is no rendered kustomization.
    pub(crate) fn is_empty(&self) -> bool {
        self.roots.is_empty()
    }

    /// Whether a file is a standalone manifest.
    pub(crate) fn is_plain(&self, path: &str) -> bool {
        self.layout.is_plain(path)
    }

    /// The directories of the Helm charts that nothing selects.
    pub(crate) fn charts(&self) -> impl Iterator<Item = &SmolStr> {
        let is_read = |path: &str| self.readers.contains_key(path);
        let is_selected = move |chart: &str| {
            is_read(&format!("{chart}/{CHART_FILE}"))
                || self.roots.values().any(|root| root.directories.contains_key(chart))
        };
        self.layout.charts().filter(move |chart| !is_selected(chart))
    }

    /// The directories whose kustomizations read a path.
    pub(crate) fn readers(&self, path: &str) -> Vec<String> {
        let folders = self.readers.get(path);
        folders.into_iter().flatten().map(SmolStr::to_string).collect()
    }

    /// Sets the other repositories for later renderings.
    pub(crate) fn build_on(&mut self, bases: RemoteBases) {
        self.bases = Some(Arc::new(bases));
    }

    /// The content of a path in another repository; `None` for a path of the commit.
    pub(crate) fn outside(&self, path: &str) -> Option<PathContent> {
        self.bases.as_ref()?.find(path)
    }

    /// The other repositories that the kustomizations build on, each with its commit.
    pub(crate) fn bases(&self) -> BTreeMap<String, String> {
        let bases = self.roots.values().flat_map(|root| &root.bases);
        bases.filter_map(|(base, id)| Some((base.to_string(), id.as_ref()?.to_string()))).collect()
    }

    /// The problem of a repository that could not be reached.
    pub(crate) fn waits(&self) -> Option<&Problem> {
        self.roots.values().find_map(|root| root.waits.as_ref())
    }

    /// Adds a kustomization; returns whether its directory had none.
    pub(crate) fn learn(&mut self, path: &str, bytes: &[u8]) -> bool {
        self.unsettled = true;
        self.layout.put(path, bytes)
    }

    /// Removes a path; returns whether its directory has no kustomization left.
    pub(crate) fn forget(&mut self, path: &str) -> bool {
        if !Layout::is_shaped_by(path) {
            return false;
        }
        self.unsettled = true;
        self.layout.remove(path)
    }

    /// The paths that kustomizations read and that differ between two commits, inside or outside
    /// the directory of the source; `None` when the difference is unknown.
    pub(crate) fn changed(
        &self,
        reader: &Reader,
        from: &CommitId,
        to: &CommitId,
    ) -> Result<Option<BTreeSet<String>>, Error> {
        let is_read = |path: &str| self.readers.contains_key(path);
        let diff = reader.diff(from, to, "", &is_read, &Limits::default())?;
        let mut paths = BTreeSet::from_iter(diff.changes.into_iter().map(|(path, _)| path));
        for chart in BTreeSet::from_iter(self.roots.values().flat_map(|r| r.directories.keys())) {
            if reader.folder(from, chart)? != reader.folder(to, chart)? {
                paths.insert(chart.clone());
            }
        }
        Ok(diff.problems.is_empty().then_some(paths))
    }

    /// Renders the changed kustomizations. `moved` holds the changed paths; when it is absent, each
    /// kustomization is checked.
    pub(crate) fn update(
        &mut self,
        read: &RenderInput<'_>,
        moved: Option<&BTreeSet<String>>,
        manifests: &mut Manifests,
        touched: &mut BTreeSet<Key>,
    ) -> Result<(), Error> {
        let wanted = match std::mem::take(&mut self.unsettled) {
            true => self.layout.roots(),
            false => self.roots.keys().cloned().collect(),
        };
        let gone: Vec<SmolStr> =
            self.roots.keys().filter(|folder| !wanted.contains(*folder)).cloned().collect();
        for folder in &gone {
            self.take_out(folder, manifests, touched);
        }
        let mut stale = self.stale(read, moved)?;
        stale.extend(wanted.into_iter().filter(|folder| !self.roots.contains_key(folder)));
        let has_releases = manifests.releases().next().is_some();
        let mut helm = has_releases.then(|| charts::session(read.context));
        for _ in 0..PASSES_MAX {
            self.render_all(&stale, read, &mut helm, manifests, touched)?;
            let Some(session) = &mut helm else { break };
            let has_learned = charts::learn(session, read.context, manifests);
            let is_outdated = |root: &Root| {
                let mut releases = manifests.file(&root.path).into_iter().flat_map(|f| &f.releases);
                has_learned && root.has_problems
                    || releases.any(|one| !session.is_current(&one.rendered))
            };
            stale = self
                .roots
                .iter()
                .filter(|(_, root)| is_outdated(root))
                .map(|(f, _)| f.clone())
                .collect();
            if stale.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// The rendered roots whose files have changed, and those that had problems: a repository that
    /// could not be read may be available now, and so may more of the budget.
    fn stale(
        &self,
        read: &RenderInput<'_>,
        moved: Option<&BTreeSet<String>>,
    ) -> Result<BTreeSet<SmolStr>, Error> {
        let readers =
            moved.into_iter().flatten().filter_map(|path| self.readers.get(path.as_str()));
        let mut stale: BTreeSet<SmolStr> = readers.flatten().cloned().collect();
        for (folder, root) in &self.roots {
            if root.has_problems
                || root.bases.values().any(Option::is_none)
                || moved.is_none() && root.is_stale(read.reader, read.commit)?
            {
                stale.insert(folder.clone());
            }
        }
        Ok(stale)
    }

    fn render_all<'a>(
        &mut self,
        stale: &BTreeSet<SmolStr>,
        read: &RenderInput<'a>,
        helm: &mut Option<Session<'a>>,
        manifests: &mut Manifests,
        touched: &mut BTreeSet<Key>,
    ) -> Result<(), Error> {
        if stale.is_empty() {
            return Ok(());
        }
        let stay = || self.roots.iter().filter(|(folder, _)| !stale.contains(*folder));
        let mut spent: Cost = stay().map(|(_, root)| root.cost).sum();
        let others = stay().flat_map(|(_, root)| root.bases.keys().cloned()).collect();
        let mut open = OpenBases::new(&read.context.bases, others);
        for folder in stale {
            self.take_out(folder, manifests, touched);
            let (root, result) = render_root(folder, read, &mut open, helm, spent)?;
            read.context.check_cancelled()?;
            spent = [spent, root.cost].into_iter().sum();
            for path in root.paths() {
                self.readers.entry(path.into()).or_default().insert(folder.clone());
            }
            self.roots.insert(folder.clone(), Arc::new(root));
            manifests.put(Arc::new(result), touched);
        }
        Ok(())
    }

    fn take_out(&mut self, folder: &str, manifests: &mut Manifests, touched: &mut BTreeSet<Key>) {
        let Some(root) = self.roots.remove(folder) else { return };
        manifests.remove(&root.path, touched);
        for path in root.paths() {
            let Some(readers) = self.readers.get_mut(path) else { continue };
            readers.remove(folder);
            if readers.is_empty() {
                self.readers.remove(path);
            }
        }
    }
}
