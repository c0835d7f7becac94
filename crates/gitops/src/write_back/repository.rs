//! The mirror of a source as the [`Repository`] in which rollbacks and rebases are built.

use std::{
    collections::BTreeSet,
    sync::{Arc, PoisonError},
    time::{Duration, Instant},
};

use delivery::{
    repository::{FileMerge, GitCommit, Repository, RepositoryError, RepositoryView},
    rollback::Rollback,
    unpushed,
};
use git::{Message, Mirror, Person};
use model::{CommitId, FileChanges, Key};
use render::{Manifests, edit::Edit};
use state::{Quota, View};

use super::{commit, commit::EditBase};
use crate::{
    clock,
    error::Error,
    render::{cache::RenderedCommit, charts::render_release, context::RenderContext},
    source::SourceSync,
    status::status_writer,
};

/// Time after which a rollback or a rebase edits no further objects, because writes wait meanwhile.
const EDIT_TIME_MAX: Duration = Duration::from_secs(10);

/// The mirror of one source, for a thread that may block.
pub(crate) struct SourceRepository {
    pub(crate) mirror: Arc<Mirror>,
    pub(crate) context: RenderContext,
    quota: Quota,
    /// The commit that was rendered last, from which the next one costs only its changes.
    rendered: Option<RenderedCommit>,
    /// Whether a commit was asked for that the mirror does not have.
    pub(crate) lacks_commit: bool,
    /// The time that edits of objects have taken.
    edit_time: Duration,
}

impl SourceSync {
    /// Runs `work` on the mirror, which has the unpushed commits of `view`.
    pub(crate) async fn in_repository<T: Send + 'static>(
        &self,
        view: &View,
        work: impl FnOnce(&mut SourceRepository) -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.in_context(self.render_context(view), work).await
    }

    /// As [`in_repository`](Self::in_repository), with the context for the commits that it renders.
    pub(crate) async fn in_context<T: Send + 'static>(
        &self,
        context: RenderContext,
        work: impl FnOnce(&mut SourceRepository) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let mut repository = SourceRepository {
            mirror: self.mirror.clone(),
            context,
            quota: self.store.quota(),
            rendered: self.render_cache.lock().unwrap_or_else(PoisonError::into_inner).clone(),
            lacks_commit: false,
            edit_time: Duration::ZERO,
        };
        let work = move || {
            load_unpushed(
                &repository.mirror,
                &repository.context.view,
                &repository.context.source,
            )?;
            Ok(work(&mut repository))
        };
        tokio::task::spawn_blocking(work).await?
    }
}

/// Puts the unpushed commits of a source into a mirror that is missing them, because another server
/// made them.
pub(crate) fn load_unpushed(mirror: &Mirror, view: &View, source: &str) -> git::Result<()> {
    let head = view.head_of(source).filter(|_| unpushed::of(view, source).is_some());
    let Some(head) = head else { return Ok(()) };
    if mirror.has(&head.commit)? {
        return Ok(());
    }
    match unpushed::pack(view, source).map(|pack| mirror.take_pack(&pack)) {
        // The branch must stay usable: the commits are dropped when they turn out to be missing.
        Some(Err(error @ git::Error::Argument { .. })) => {
            tracing::warn!(event = "unpushed commits are damaged", source, %error);
            Ok(())
        }
        result => result.unwrap_or(Ok(())),
    }
}

impl SourceRepository {
    /// Runs a function of `delivery` on the mirror.
    pub(crate) fn for_source<T>(&mut self, work: impl FnOnce(&mut RepositoryView<'_>) -> T) -> T {
        let (view, source) = (self.context.view.clone(), self.context.source.clone());
        work(&mut RepositoryView { git: self, view: &view, source: &source })
    }

    /// Whether the mirror has the unpushed commits of the source and the commit below them.
    pub(crate) fn has_unpushed(&self) -> git::Result<bool> {
        let head = self.context.view.head_of(&self.context.source).map(|head| head.commit.clone());
        let mut commits =
            head.into_iter().chain(unpushed::base(&self.context.view, &self.context.source));
        commits.try_fold(true, |all, commit| Ok(all && self.mirror.has(&commit)?))
    }

    /// Stores the commit of a rollback.
    pub(crate) fn commit_rollback(
        &self,
        rollback: &Rollback,
        author: &Person,
    ) -> git::Result<CommitId> {
        let message = Message::from_text(&rollback.message)?;
        self.mirror.commit(
            &rollback.parent,
            &rollback.files,
            &message,
            author,
            &status_writer::committer(),
        )
    }

    /// Runs `work` with the rendered files of a commit, or with no files.
    pub(crate) fn with_edit_base<T>(
        &mut self,
        commit: Option<&CommitId>,
        work: impl FnOnce(&EditBase<'_>) -> T,
    ) -> Result<T, Error> {
        let known = match commit {
            Some(commit) => self.render(commit)?,
            None => RenderedCommit::nothing(&commit::no_commit()),
        };
        let reader = &self.mirror.reader()?;
        Ok(work(&EditBase {
            reader,
            release: &|release| render_release(&self.context, reader, known.commit(), release),
            known: &known,
            view: &self.context.view,
            source: &self.context.source,
            spec: &self.context.spec,
            keyring: &self.context.keyring,
            quota: self.quota,
            now: clock::now(),
            begins: commit.is_none(),
        }))
    }

    pub(crate) fn render(&mut self, commit: &CommitId) -> Result<RenderedCommit, Error> {
        let open = || self.mirror.reader();
        let before = self.rendered.clone();
        let rendered = RenderedCommit::read_from(&open, commit, before, &self.context)?;
        Ok(self.rendered.insert(rendered).clone())
    }

    fn checked<T>(&mut self, result: Result<T, impl Into<Error>>) -> Result<T, RepositoryError> {
        result.map_err(|error| {
            let error = error.into();
            self.lacks_commit |= matches!(error, Error::Git(git::Error::Unknown { .. }));
            RepositoryError(error.to_string())
        })
    }

    fn read<T>(
        &mut self,
        read: impl FnOnce(git::Reader) -> git::Result<T>,
    ) -> Result<T, RepositoryError> {
        self.checked(self.mirror.reader().and_then(read))
    }
}

fn git_commit(
    git::Commit { id, parents, subject, message, trailers, .. }: git::Commit,
) -> GitCommit {
    GitCommit { id, parents, subject, message, trailers }
}

impl Repository for SourceRepository {
    fn commit(&mut self, id: &CommitId) -> Result<GitCommit, RepositoryError> {
        self.read(|reader| reader.commit(id)).map(git_commit)
    }

    fn commits_between(
        &mut self,
        base: &CommitId,
        tip: &CommitId,
        limit: usize,
    ) -> Result<Option<Vec<GitCommit>>, RepositoryError> {
        if !self.checked(self.mirror.has(base))? {
            return Ok(None);
        }
        let commits = self.read(|reader| reader.commits_between(base, tip, limit))?;
        Ok(Some(commits.into_iter().map(git_commit).collect()))
    }

    fn contains(&mut self, later: &CommitId, earlier: &CommitId) -> Result<bool, RepositoryError> {
        self.read(|reader| reader.contains(later, earlier))
    }

    fn changed_files(
        &mut self,
        from: &CommitId,
        to: &CommitId,
    ) -> Result<BTreeSet<String>, RepositoryError> {
        self.read(|reader| reader.changed_paths(from, to))
    }

    fn merge_file(
        &mut self,
        path: &str,
        base: &CommitId,
        ours: &CommitId,
        theirs: &CommitId,
    ) -> Result<FileMerge, RepositoryError> {
        // A checksum covers all values of a sealed file, and would not fit the merged ones.
        let is_plaintext = |content: &[u8]| !render::sealed::is_sealed(content);
        if let Some(content) = self.read(|reader| reader.merge_file(path, base, ours, theirs))? {
            return Ok(if is_plaintext(&content) {
                FileMerge::Clean(content)
            } else {
                FileMerge::Conflict
            });
        }
        let merged = self.read(|reader| reader.merge_lines(path, base, ours, theirs))?;
        Ok(match merged.filter(|merged| is_plaintext(&merged.content)) {
            Some(merged) if merged.has_conflicts => FileMerge::Partial(merged.content),
            Some(merged) => FileMerge::Adjacent(merged.content),
            None => FileMerge::Conflict,
        })
    }

    fn scratch(
        &mut self,
        parent: &CommitId,
        changes: &FileChanges,
    ) -> Result<CommitId, RepositoryError> {
        self.checked(self.mirror.scratch(parent, changes))
    }

    fn recommit(
        &mut self,
        original: &CommitId,
        parent: &CommitId,
        files: &CommitId,
    ) -> Result<CommitId, RepositoryError> {
        let original = self.read(|reader| reader.commit(original))?;
        let message = Message::from_text(&format!("{}\n\n{}", original.subject, original.body));
        let commit = |message| {
            self.mirror.commit(
                parent,
                files,
                &message,
                &original.author,
                &status_writer::committer(),
            )
        };
        let commit = message.and_then(commit);
        self.checked(commit)
    }

    fn manifests(&mut self, commit: &CommitId) -> Result<Manifests, RepositoryError> {
        let rendered = self.render(commit).and_then(|rendered| match rendered.waits() {
            Some(problem) => Err(Error::Base(problem.clone())),
            None => Ok(rendered.manifests().clone()),
        });
        self.checked(rendered)
    }

    fn edit(
        &mut self,
        commit: &CommitId,
        key: &Key,
        edit: &Edit,
    ) -> Result<Option<FileChanges>, RepositoryError> {
        if self.edit_time > EDIT_TIME_MAX {
            return Ok(None);
        }
        let start = Instant::now();
        let edited = self
            .with_edit_base(Some(commit), |edit_base| commit::edit_object(edit_base, key, edit));
        self.edit_time += start.elapsed();
        let edited = self.checked(edited)?;
        let skipped = |why: &_| tracing::info!(event = "object not edited", %key, ?why);
        Ok(edited.inspect_err(skipped).ok())
    }
}
