//! Renders one kustomization or chart from a commit, and notes everything that it reads.

use std::collections::{BTreeMap, BTreeSet};

use git::{At, DirectoryId, Reader};
use helm::Session;
use model::{CommitId, Key, Problem, ProblemReason};
use render::{
    Budget, Cost, FileResult, Files, PathContent, RemoteBase, Renderer,
    helm::{Release, ReleaseFailure, ReleaseResult},
};
use smol_str::SmolStr;

use super::{
    charts::{self, CommitDirectories},
    content::found,
    context::RenderContext,
    remote_bases::OpenBases,
    sealed::{proven, shown},
};
use crate::error::Error;

/// The inputs for rendering a kustomization.
#[derive(Clone, Copy)]
pub(crate) struct RenderInput<'a> {
    pub(crate) reader: &'a Reader,
    pub(crate) commit: &'a CommitId,
    pub(crate) context: &'a RenderContext,
}

/// A rendered kustomization, or the chart of a source.
pub(super) struct Root {
    /// The path of its result.
    pub(super) path: String,
    /// The paths that the kustomization read, each with its content at that time.
    seen: BTreeMap<SmolStr, At>,
    /// The same for the directories of its charts.
    pub(super) directories: BTreeMap<String, Option<DirectoryId>>,
    /// The other repositories that the kustomization needs, each with its commit; `None` for a
    /// repository that could not be read.
    pub(super) bases: BTreeMap<RemoteBase, Option<CommitId>>,
    /// The problem of a repository that could not be reached but may be reached later.
    pub(super) waits: Option<Problem>,
    /// What the kustomization used of the budget of its commit.
    pub(super) cost: Cost,
    /// Whether the rendering had problems, which may be due to the cost of other kustomizations.
    pub(super) has_problems: bool,
}

/// Renders a directory, after other roots have `spent` a part of the commit's budget. The session
/// with Helm starts at the first release.
pub(super) fn render_root<'a>(
    folder: &str,
    read: &RenderInput<'a>,
    open: &mut OpenBases<'a>,
    helm: &mut Option<Session<'a>>,
    spent: Cost,
) -> Result<(Root, FileResult), Error> {
    let RenderContext { spec, keyring, bases, .. } = read.context;
    loop {
        let (mut files, mut budget) = (CommitFiles::of(read, open, helm), Budget::after(spent));
        let result =
            Renderer::of_directory(folder, spec.helm.as_ref()).render(&mut files, &mut budget);
        let CommitFiles { seen, wanted, failed, directories, waits, .. } = files;
        failed.map_or(Ok(()), Err)?;
        let result = match wanted.first().filter(|_| bases.is_offline) {
            Some(base) => unchecked(result.path, base),
            None if !bases.is_offline && open.fetch_missing() => continue,
            None => proven(result, keyring),
        };
        let unreachable = wanted.iter().find_map(|base| open.transient_failure(base));
        let root = Root {
            path: result.path.clone(),
            seen,
            directories: directories.into_seen()?,
            waits: unreachable
                .map(|why| problem_of_base(&result.problems, &result.path, why))
                .map(|problem| problem.with_reason(ProblemReason::RepositoryUnavailable))
                .or(waits),
            bases: wanted.iter().map(|base| (base.clone(), open.commit(base).cloned())).collect(),
            cost: budget.own(),
            has_problems: !result.problems.is_empty() || result.is_partial,
        };
        return Ok((root, result));
    }
}

/// The result for a kustomization with a remote base, without a network.
fn unchecked(path: String, base: &RemoteBase) -> FileResult {
    let message = format!("this kustomization was not checked: it needs {base}");
    let unread = vec![Problem { file: path.clone(), message, ..Problem::default() }];
    FileResult { path, built: true, is_partial: true, unread, ..FileResult::default() }
}

/// The line at which a kustomization adds labels to the selectors of an object.
pub(super) fn selector_labels(read: &RenderInput<'_>, folder: &str, key: &Key) -> Option<Problem> {
    let mut open = OpenBases::new(&read.context.bases, BTreeSet::new());
    render::selector_labels(folder, &mut CommitFiles::of(read, &mut open, &mut None), key)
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
    /// The files and directories that were read.
    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        self.seen.keys().map(SmolStr::as_str).chain(self.directories.keys().map(String::as_str))
    }

    /// Whether a path that the kustomization read has changed.
    pub(super) fn is_stale(&self, reader: &Reader, commit: &CommitId) -> Result<bool, Error> {
        for (path, before) in &self.seen {
            if reader.at(commit, path)? != *before {
                return Ok(true);
            }
        }
        for (path, before) in &self.directories {
            if reader.folder(commit, path)? != *before {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The files of a commit, and the paths that a kustomization reads.
struct CommitFiles<'a, 'b> {
    read: RenderInput<'b>,
    bases: &'a mut OpenBases<'b>,
    helm: &'a mut Option<Session<'b>>,
    directories: CommitDirectories<'b>,
    /// The problem of a chart that may be available later.
    waits: Option<Problem>,
    seen: BTreeMap<SmolStr, At>,
    /// The other repositories that the kustomization named.
    wanted: BTreeSet<RemoteBase>,
    /// The first error of Git; the rendering after it is not used.
    failed: Option<git::Error>,
}

impl Files for CommitFiles<'_, '_> {
    fn release(&mut self, release: &Release) -> ReleaseResult {
        let session = self.helm.get_or_insert_with(|| charts::session(self.read.context));
        let result = session.render(release, &mut self.directories);
        if let Err(ReleaseFailure::Unavailable(problem)) = &result {
            self.waits.get_or_insert_with(|| problem.clone());
        }
        result
    }

    fn find(&mut self, path: &str) -> PathContent {
        self.look(path).unwrap_or_else(|error| {
            self.failed.get_or_insert(error);
            PathContent::Nothing
        })
    }
}

impl<'a, 'b> CommitFiles<'a, 'b> {
    fn of(
        read: &RenderInput<'b>,
        bases: &'a mut OpenBases<'b>,
        helm: &'a mut Option<Session<'b>>,
    ) -> Self {
        let directories = CommitDirectories::new(read.reader, read.commit, &read.context.bases);
        let (seen, wanted, failed, waits) = Default::default();
        Self { read: *read, bases, helm, directories, waits, seen, wanted, failed }
    }

    fn look(&mut self, path: &str) -> git::Result<PathContent> {
        if let Some((base, inner)) = RemoteBase::of(path) {
            let found = self.bases.find(&base, inner);
            self.wanted.insert(base);
            return found.map(|found| shown(found, &self.read.context.keyring));
        }
        let at = self.read.reader.at(self.read.commit, path)?;
        self.seen.insert(path.into(), at);
        found(self.read.reader, at).map(|found| shown(found, &self.read.context.keyring))
    }
}
