//! The kustomizations of the commit that was read last, so that a kustomization is rendered again
//! only when a path that it reads has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use git::{At, FILE_BYTES_MAX, Limits, Reader};
use imbl::{OrdMap, OrdSet};
use model::{CommitId, Key, Problem};
use render::{Budget, Cost, Files, Layout, Manifests, PathContent, RemoteBase};
use smol_str::SmolStr;
use sops::Keyring;

use super::{
    remote_bases::{OpenBases, RemoteBases},
    sealed::{proven, shown},
};
use crate::error::Error;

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

/// The inputs for rendering a kustomization.
#[derive(Clone, Copy)]
pub(crate) struct RenderInput<'a> {
    pub(crate) reader: &'a Reader,
    pub(crate) commit: &'a CommitId,
    pub(crate) keyring: &'a Keyring,
}

/// A rendered kustomization.
struct Root {
    /// The path of its result.
    path: String,
    /// The paths that the kustomization read, each with its content at that time.
    seen: BTreeMap<SmolStr, At>,
    /// The other repositories that the kustomization needs, each with its commit; `None` for a
    /// repository that could not be read.
    bases: BTreeMap<RemoteBase, Option<CommitId>>,
    /// The problem of a repository that could not be reached but may be reached later.
    waits: Option<Problem>,
    /// What the kustomization used of the budget of its commit.
    cost: Cost,
    /// Whether the rendering had problems, which may be due to the cost of other kustomizations.
    has_problems: bool,
}

impl RenderedKustomizations {
    /// Whether there is no rendered kustomization.
    pub(crate) fn is_empty(&self) -> bool {
        self.roots.is_empty()
    }

    /// Whether a file is a standalone manifest.
    pub(crate) fn is_plain(&self, path: &str) -> bool {
        self.layout.is_plain(path)
    }

    /// The directories of Helm charts, which the cluster does not read.
    pub(crate) fn charts(&self) -> impl Iterator<Item = &SmolStr> {
        self.layout.charts()
    }

    /// The directories whose kustomizations read a path.
    pub(crate) fn readers(&self, path: &str) -> Vec<String> {
        let folders = self.readers.get(path);
        folders.into_iter().flatten().map(SmolStr::to_string).collect()
    }

    /// The line at which a kustomization adds labels to the selectors of an object.
    pub(crate) fn selector_labels(
        &self,
        reader: &Reader,
        commit: &CommitId,
        folder: &str,
        key: &Key,
    ) -> Option<Problem> {
        let mut open = OpenBases::new(self.bases.as_deref()?, BTreeSet::new());
        let keyring = Keyring::unasked();
        let mut files = CommitFiles::of(reader, commit, &mut open, &keyring);
        render::selector_labels(folder, &mut files, key)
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
        let paths = || diff.changes.iter().map(|(path, _)| path.clone()).collect();
        Ok(diff.problems.is_empty().then(paths))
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
        let mut stale: BTreeSet<SmolStr> =
            wanted.iter().filter(|folder| !self.roots.contains_key(*folder)).cloned().collect();
        match moved {
            Some(paths) => {
                let readers = paths.iter().filter_map(|path| self.readers.get(path.as_str()));
                stale.extend(readers.flatten().cloned());
            }
            None => {
                for (folder, root) in &self.roots {
                    if root.is_stale(read.reader, read.commit)? {
                        stale.insert(folder.clone());
                    }
                }
            }
        }
        // A repository that could not be read may be available now, and so may more of the budget.
        let lacks = |root: &Root| root.has_problems || root.bases.values().any(Option::is_none);
        stale.extend(self.roots.iter().filter(|(_, root)| lacks(root)).map(|(f, _)| f.clone()));
        let Some(bases) = self.bases.clone().filter(|_| !stale.is_empty()) else { return Ok(()) };
        let stay = || self.roots.iter().filter(|(folder, _)| !stale.contains(*folder));
        let mut spent = stay().map(|(_, root)| root.cost).sum();
        let others = stay().flat_map(|(_, root)| root.bases.keys().cloned()).collect();
        let mut open = OpenBases::new(&bases, others);
        for folder in stale {
            self.take_out(&folder, manifests, touched);
            self.render(&folder, read, &mut open, &mut spent, manifests, touched)?;
        }
        Ok(())
    }

    fn take_out(&mut self, folder: &str, manifests: &mut Manifests, touched: &mut BTreeSet<Key>) {
        let Some(root) = self.roots.remove(folder) else { return };
        manifests.remove(&root.path, touched);
        for path in root.seen.keys() {
            let Some(readers) = self.readers.get_mut(path) else { continue };
            readers.remove(folder);
            if readers.is_empty() {
                self.readers.remove(path);
            }
        }
    }

    fn render(
        &mut self,
        folder: &SmolStr,
        read: &RenderInput<'_>,
        open: &mut OpenBases<'_>,
        spent: &mut Cost,
        manifests: &mut Manifests,
        touched: &mut BTreeSet<Key>,
    ) -> Result<(), Error> {
        let RenderInput { reader, commit, keyring } = *read;
        let (result, seen, wanted, budget) = loop {
            let mut files = CommitFiles::of(reader, commit, open, keyring);
            let mut budget = Budget::after(*spent);
            let result = render::render_within(folder, &mut files, &mut budget);
            let CommitFiles { seen, wanted, failed, .. } = files;
            if let Some(error) = failed {
                return Err(error.into());
            }
            if !open.fetch_missing() {
                break (proven(result, keyring), seen, wanted, budget);
            }
        };
        *spent = budget.total();
        for path in seen.keys() {
            self.readers.entry(path.clone()).or_default().insert(folder.clone());
        }
        let waits = wanted.iter().find_map(|base| open.transient_failure(base));
        let waits = waits.map(|why| problem_of_base(&result.problems, &result.path, why));
        let at = |base: RemoteBase| (open.commit(&base).cloned(), base);
        let bases = wanted.into_iter().map(at).map(|(commit, base)| (base, commit)).collect();
        let (cost, has_problems) = (budget.own(), !result.problems.is_empty());
        let root = Root { path: result.path.clone(), seen, bases, waits, cost, has_problems };
        self.roots.insert(folder.clone(), Arc::new(root));
        manifests.put(Arc::new(result), touched);
        Ok(())
    }
}

/// The problem that shows why a kustomization waits for a base: the one at the line that names the
/// base, if it is among the reported ones.
fn problem_of_base(problems: &[Problem], file: &str, why: &str) -> Problem {
    let located = problems.iter().find(|problem| problem.message.contains(why)).cloned();
    located.unwrap_or_else(|| Problem {
        file: file.into(),
        message: why.into(),
        ..Problem::default()
    })
}

impl Root {
    /// Whether a path that the kustomization read has changed.
    fn is_stale(&self, reader: &Reader, commit: &CommitId) -> Result<bool, Error> {
        for (path, before) in &self.seen {
            if reader.at(commit, path)? != *before {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The files of a commit, and the paths that a kustomization reads.
struct CommitFiles<'a, 'b> {
    reader: &'a Reader,
    commit: &'a CommitId,
    bases: &'a mut OpenBases<'b>,
    keyring: &'a Keyring,
    seen: BTreeMap<SmolStr, At>,
    /// The other repositories that the kustomization named.
    wanted: BTreeSet<RemoteBase>,
    /// The first error of Git; the rendering after it is not used.
    failed: Option<git::Error>,
}

impl Files for CommitFiles<'_, '_> {
    fn find(&mut self, path: &str) -> PathContent {
        self.look(path).unwrap_or_else(|error| {
            self.failed.get_or_insert(error);
            PathContent::Nothing
        })
    }
}

impl<'a, 'b> CommitFiles<'a, 'b> {
    fn of(
        reader: &'a Reader,
        commit: &'a CommitId,
        bases: &'a mut OpenBases<'b>,
        keyring: &'a Keyring,
    ) -> Self {
        let (seen, wanted, failed) = Default::default();
        Self { reader, commit, bases, keyring, seen, wanted, failed }
    }

    fn look(&mut self, path: &str) -> git::Result<PathContent> {
        if let Some((base, inner)) = RemoteBase::of(path) {
            let found = self.bases.find(&base, inner);
            self.wanted.insert(base);
            return found.map(|found| shown(found, self.keyring));
        }
        let at = self.reader.at(self.commit, path)?;
        self.seen.insert(path.into(), at);
        found(self.reader, at).map(|found| shown(found, self.keyring))
    }
}

/// The content of a path of a commit, for a kustomization.
pub(crate) fn found(reader: &Reader, at: At) -> git::Result<PathContent> {
    Ok(match at {
        At::File(blob) if reader.bytes(blob)? > FILE_BYTES_MAX => {
            PathContent::Unusable(format!("is larger than {FILE_BYTES_MAX} bytes: split it"))
        }
        At::File(blob) => PathContent::File(Arc::from(reader.read(blob)?)),
        At::SourceDirectory => PathContent::SourceDirectory,
        At::Link => PathContent::Unusable(
            "is a symbolic link, which is not followed; use the path of its target".to_owned(),
        ),
        At::Submodule => PathContent::Unusable(
            "is a submodule, which is not followed; commit its files directly".to_owned(),
        ),
        At::Nothing => PathContent::Nothing,
    })
}
