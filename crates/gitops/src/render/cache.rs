//! The commit that was read last, so that reading the next commit costs only its changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    thread,
};

#[cfg(test)]
use git::Mirror;
use git::{At, BlobId, Change, File, Files, Limits, Reader};
use imbl::OrdMap;
use model::{CommitId, Key, Problem, ProblemReason};
use render::{FileResult, Ignore, Layout, Manifests, PathContent, RenderedObject};
use smol_str::SmolStr;
use sops::Keyring;
use state::View;
use tokio_util::sync::CancellationToken;

use super::{
    context::RenderContext,
    kustomizations::RenderedKustomizations,
    root::{self, RenderInput},
    sealed::read_file,
};
use crate::error::Error;

/// Maximum number of consecutive commits that are read as a diff; the next commit is listed in
/// full, because the per-commit limits (files, bytes) are only checked then.
const DIFFS_MAX: u32 = 100;

/// Minimum number of files for parallel rendering; for fewer files, starting threads costs more
/// than it saves.
const PARALLEL_FILES_MIN: usize = 64;

/// Maximum number of render threads. More would take CPU from the Raft log while a large commit is
/// read.
const THREADS_MAX: usize = 4;

/// Files that a thread takes at a time.
const BATCH_FILES: usize = 16;

/// Maximum number of warnings about unselected charts; they are stored with each commit.
const CHART_WARNINGS_MAX: usize = 20;

/// One commit, read and rendered. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RenderedCommit {
    commit: CommitId,
    rules: Vec<u8>,
    /// The reason why the rules are ignored.
    rules_fault: Option<Problem>,
    blobs: OrdMap<SmolStr, BlobId>,
    manifests: Manifests,
    built: RenderedKustomizations,
    /// The problems of the tree itself, such as links. A commit with any of them cannot be the base
    /// of a difference.
    problems: Vec<Problem>,
    /// The paths that are, or have been, links or submodules in the place of a directory.
    links: BTreeSet<String>,
    diffs: u32,
    /// The commit that this server accepted last, and the keys whose files have changed since then.
    admitted: Option<CommitId>,
    touched: BTreeSet<Key>,
}

impl RenderedCommit {
    /// Reads a commit of a mirror without pinned bases.
    #[cfg(test)]
    pub(crate) fn read(
        mirror: &Mirror,
        commit: &CommitId,
        root: &str,
        before: Option<Self>,
        keyring: &Arc<Keyring>,
    ) -> Result<Self, Error> {
        let bases = super::remote_bases::RemoteBases::new(mirror.bases(true));
        let context = RenderContext::of_test(root, keyring.clone(), bases);
        Self::read_from(&|| mirror.reader(), commit, before, &context)
    }

    /// Reads a commit: from its diff against `before` if the diff is exact, otherwise in full,
    /// reusing the unchanged files of `before`.
    pub(crate) fn read_from(
        open: &dyn Fn() -> git::Result<Reader>,
        commit: &CommitId,
        before: Option<Self>,
        context: &RenderContext,
    ) -> Result<Self, Error> {
        let (reader, root) = (open()?, context.spec.path.as_str());
        let rules = reader.read_path(commit, render::IGNORE_FILE)?.unwrap_or_default();
        let fault = match reader.at(commit, render::IGNORE_FILE)? {
            At::Link | At::Submodule => Some(Problem {
                file: render::IGNORE_FILE.to_owned(),
                message: "is a symbolic link, which is not followed; commit the file itself"
                    .to_owned(),
                ..Problem::default()
            }),
            _ => Ignore::fault(&rules),
        };
        let ignore = Ignore::parse(&rules);
        let is_wanted = |path: &str| ignore.is_manifest(path);
        let exact = |b: &Self| b.problems.is_empty() && b.diffs < DIFFS_MAX && b.rules == rules;
        let mut known = before.unwrap_or_else(|| Self::nothing(commit));
        if context.spec.helm.is_some() && known.built.is_empty() {
            known.built = RenderedKustomizations::of_chart(root);
        }
        let diff = match exact(&known) && !known.blobs.is_empty() {
            // A new mirror may be missing the older commit: then all files are listed.
            true => reader.diff(&known.commit, commit, root, &is_wanted, &Limits::default()).ok(),
            false => None,
        };
        let moved = match (&diff, known.built.is_empty()) {
            (Some(_), false) => known.built.changed(&reader, &known.commit, commit)?,
            (Some(_), true) => Some(BTreeSet::new()),
            (None, _) => None,
        };
        let (changed, gone) = match diff {
            Some(diff) => {
                known.diffs += 1;
                known.problems = diff.problems;
                known.links.extend(diff.links);
                split(diff.changes)
            }
            None => {
                let files = reader.files(commit, root, &is_wanted, &Limits::default())?;
                known.diffs = 0;
                known.against(files)
            }
        };
        known.take(reader, changed, &gone, context)?;
        known.built.build_on(context.bases.clone());
        let Self { built, manifests, touched, .. } = &mut known;
        let reader = &open()?;
        let read = RenderInput { reader, commit, context };
        built.update(&read, moved.as_ref(), manifests, touched)?;
        if known.admitted.is_none() {
            // Any key may differ: see `suspects`.
            known.touched.clear();
        }
        known.commit = commit.clone();
        known.rules = rules;
        known.rules_fault = fault;
        Ok(known)
    }

    /// A commit without files.
    pub(crate) fn nothing(commit: &CommitId) -> Self {
        Self {
            commit: commit.clone(),
            rules: Vec::new(),
            rules_fault: None,
            blobs: OrdMap::new(),
            manifests: Manifests::default(),
            built: RenderedKustomizations::default(),
            problems: Vec::new(),
            links: BTreeSet::new(),
            diffs: 0,
            admitted: None,
            touched: BTreeSet::new(),
        }
    }

    /// Compares a whole listing with this commit: returns the new or changed files, and the paths
    /// that no longer exist.
    fn against(&mut self, files: Files) -> (Vec<File>, Vec<String>) {
        self.problems = files.problems;
        self.links = files.links.into_iter().collect();
        let listed: BTreeSet<&str> = files.files.iter().map(|f| f.path.as_str()).collect();
        let gone = self.blobs.keys().filter(|path| !listed.contains(path.as_str()));
        let gone = gone.map(SmolStr::to_string).collect();
        let is_new = |file: &File| self.blobs.get(file.path.as_str()) != Some(&file.blob);
        (files.files.into_iter().filter(is_new).collect(), gone)
    }

    /// Reads the changed files: kustomizations first, because they decide which files are
    /// standalone manifests.
    fn take(
        &mut self,
        reader: Reader,
        changed: Vec<File>,
        gone: &[String],
        context: &RenderContext,
    ) -> Result<(), Error> {
        let mut moved = false;
        for path in gone {
            self.blobs.remove(path.as_str());
            self.manifests.remove(path, &mut self.touched);
            moved |= self.built.forget(path);
        }
        for File { path, blob } in &changed {
            self.blobs.insert(SmolStr::from(path), *blob);
            if Layout::is_shaped_by(path) {
                moved |= self.built.learn(path, &reader.read(*blob)?);
            }
        }
        let plain = match moved {
            false => changed.into_iter().filter(|f| self.built.is_plain(&f.path)).collect(),
            true => self.plain_after_layout_change(&changed),
        };
        for (_, result) in rendered(reader, plain, &context.keyring, &context.cancellation)? {
            self.manifests.put(Arc::new(result), &mut self.touched);
        }
        Ok(())
    }

    /// The files to render after directories got or lost a kustomization: the changed files, and
    /// those that are now standalone manifests. Files that no longer are standalone manifests are
    /// removed.
    fn plain_after_layout_change(&mut self, changed: &[File]) -> Vec<File> {
        let changed: BTreeSet<&str> = changed.iter().map(|file| file.path.as_str()).collect();
        let mut plain = Vec::new();
        let files = self.blobs.iter().filter(|(path, _)| !Layout::is_shaped_by(path));
        for (path, blob) in files {
            match (self.built.is_plain(path), self.manifests.file(path).is_some()) {
                (true, known) if !known || changed.contains(path.as_str()) => {
                    plain.push(File { path: path.to_string(), blob: *blob });
                }
                (false, true) => self.manifests.remove(path, &mut self.touched),
                _ => {}
            }
        }
        plain
    }

    /// The id of the commit.
    pub(crate) fn commit(&self) -> &CommitId {
        &self.commit
    }

    /// Whether a path that the kustomizations read differs between two commits, inside or outside
    /// the directory of the source.
    pub(crate) fn reads_differ(
        &self,
        reader: &Reader,
        from: &CommitId,
        to: &CommitId,
    ) -> Result<bool, Error> {
        if self.built.is_empty() {
            return Ok(false);
        }
        Ok(self.built.changed(reader, from, to)?.is_none_or(|paths| !paths.is_empty()))
    }

    /// The content of a path in another repository; `None` for a path of the commit.
    pub(crate) fn outside(&self, path: &str) -> Option<PathContent> {
        self.built.outside(path)
    }

    /// The other repositories that the commit builds on, each with its commit.
    pub(crate) fn bases(&self) -> BTreeMap<String, String> {
        self.built.bases()
    }

    /// The problem of a base or a chart that may be available later.
    pub(crate) fn waits(&self) -> Option<&Problem> {
        self.built.waits()
    }

    /// The manifests of all files together.
    pub(crate) fn manifests(&self) -> &Manifests {
        &self.manifests
    }

    /// Whether the file at a path is a standalone manifest: no kustomization covers its directory.
    pub(crate) fn is_plain(&self, path: &str) -> bool {
        Ignore::parse(&self.rules).is_manifest(path) && self.built.is_plain(path)
    }

    /// The directories whose kustomizations read a path.
    pub(crate) fn readers(&self, path: &str) -> Vec<String> {
        self.built.readers(path)
    }

    /// Adds the cause to a problem. A selector cannot change; when a kustomization added labels to
    /// the selector, the user must change that line.
    pub(crate) fn explained(
        &self,
        reader: &Reader,
        context: &RenderContext,
        problem: Problem,
    ) -> Problem {
        if !(problem.field.ends_with("selector")
            && problem.reason() == ProblemReason::FieldValueInvalid)
        {
            return problem;
        }
        let is_it = |found: &RenderedObject| {
            found.made_by.is_some() && (&found.file, found.line) == (&problem.file, problem.line)
        };
        let made = self.manifests.objects().find(|(_, found)| is_it(found));
        let by = made.and_then(|(key, found)| {
            let by = found.made_by?;
            let folder = by.rsplit_once('/').map_or("", |(folder, _)| folder);
            let at = root::selector_labels(
                &RenderInput { reader, commit: &self.commit, context },
                folder,
                key,
            )?;
            Some((key, at))
        });
        let Some((key, at)) = by else { return problem };
        let message = format!(
            "adds labels to the selector of {key}, which is immutable: move them to `labels:` with \
             `includeSelectors: false`"
        );
        Problem { message, ..at }
    }

    /// The problems of the tree itself. A problem in a directory with a kustomization is only
    /// reported by the kustomization that names the path.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let matters = |problem: &&Problem| self.built.is_plain(&problem.file);
        self.problems.iter().filter(matters).chain(&self.rules_fault).cloned().collect()
    }

    /// The paths outside of kustomizations that may be links or submodules instead of directories.
    pub(crate) fn links(&self) -> impl Iterator<Item = &str> {
        self.links.iter().map(String::as_str).filter(|path| self.built.is_plain(path))
    }

    /// The warnings about those charts that nothing selects.
    pub(crate) fn chart_warnings(&self) -> Vec<Problem> {
        let message = format!(
            "this Helm chart is not deployed: list it in helmCharts of a kustomization, sync its \
             directory with a source that sets helm.releaseName, or list it in {}",
            render::IGNORE_FILE
        );
        let warning = |chart: &SmolStr| Problem {
            file: render::helm::join(chart, render::helm::CHART_FILE),
            message: message.clone(),
            ..Problem::default()
        };
        self.charts().take(CHART_WARNINGS_MAX).map(warning).collect()
    }

    /// The directories of the Helm charts that nothing selects.
    pub(crate) fn charts(&self) -> impl Iterator<Item = &SmolStr> {
        self.built.charts()
    }

    /// The keys that may differ from State: those whose files changed since the head was read, and
    /// those whose object is lost. `None` when this server did not admit the head: then any key may
    /// differ.
    pub(crate) fn suspects(&self, view: &View, source: &str) -> Option<BTreeSet<Key>> {
        let head = view.head_of(source).map(|h| &h.commit);
        (head.is_some() && head == self.admitted.as_ref())
            .then(|| self.touched.iter().chain(view.drifted()).cloned().collect())
    }

    /// Records that State now equals this commit.
    pub(crate) fn admitted(&mut self, commit: &CommitId) {
        if self.commit == *commit {
            self.admitted = Some(commit.clone());
            self.touched.clear();
        }
    }
}

fn split(changes: Vec<(String, Change)>) -> (Vec<File>, Vec<String>) {
    let (mut changed, mut gone) = (Vec::new(), Vec::new());
    for (path, change) in changes {
        match change {
            Change::Added(blob) | Change::Modified { to: blob, .. } => {
                changed.push(File { path, blob });
            }
            Change::Removed(_) => gone.push(path),
        }
    }
    (changed, gone)
}

/// Files that wait for a thread, and their reader: one thread reads at a time, and all threads
/// render.
struct Queue {
    reader: Reader,
    files: std::vec::IntoIter<File>,
}

impl Queue {
    fn next(&mut self) -> git::Result<Vec<(File, Vec<u8>)>> {
        let files = self.files.by_ref().take(BATCH_FILES);
        files.map(|file| self.reader.read(file.blob).map(|bytes| (file, bytes))).collect()
    }
}

/// Reads and renders files.
fn rendered(
    reader: Reader,
    files: Vec<File>,
    keyring: &Keyring,
    cancellation: &CancellationToken,
) -> Result<Vec<(BlobId, FileResult)>, Error> {
    let threads = match files.len() {
        0..PARALLEL_FILES_MIN => 1,
        _ => thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX),
    };
    let queue = Mutex::new(Queue { reader, files: files.into_iter() });
    let work = || {
        let mut results = Vec::new();
        loop {
            let batch = queue.lock().unwrap_or_else(PoisonError::into_inner).next()?;
            if cancellation.is_cancelled() {
                return Err(Error::Cancelled);
            }
            if batch.is_empty() {
                return Ok(results);
            }
            let render = |(file, bytes): (File, Vec<u8>)| {
                (file.blob, read_file(&file.path, &bytes, keyring))
            };
            results.extend(batch.into_iter().map(render));
        }
    };
    if threads == 1 {
        return work();
    }
    let results: Vec<Result<_, Error>> = thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let join = |worker: thread::ScopedJoinHandle<'_, _>| {
            worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        workers.into_iter().map(join).collect()
    });
    let parts = results.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(parts.into_iter().flatten().collect())
}

#[cfg(test)]
pub(crate) mod tests;
