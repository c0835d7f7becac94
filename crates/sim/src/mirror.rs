//! The simulated repository as the [`Repository`] in which rollbacks and rebases are built.

use std::{collections::BTreeSet, sync::Arc};

use delivery::{
    admit,
    repository::{FileMerge, GitCommit, Repository, RepositoryError, RepositoryView},
};
use model::{CommitId, FileChanges, FileSource, Key};
use render::{
    Files, Layout, Manifests, MemoryFiles,
    edit::{self, Edit, Rewritten},
};
use state::View;

use super::{
    repository::{Tree, manifests},
    world::World,
};

/// The leader's copy of a source's repository.
pub(super) struct Mirror<'a> {
    pub(super) world: &'a mut World,
    pub(super) view: &'a View,
    pub(super) source: &'a str,
}

impl World {
    /// Runs a function of `delivery` on the repository of a source.
    pub(super) fn for_source<T>(
        &mut self,
        view: &View,
        source: &str,
        work: impl FnOnce(&mut RepositoryView<'_>) -> T,
    ) -> T {
        work(&mut RepositoryView { git: &mut Mirror { world: self, view, source }, view, source })
    }

    /// Renders the manifests below a directory of a tree.
    pub(super) fn render(&mut self, tree: &Tree, directory: &str) -> (Manifests, Layout) {
        let files = manifests(tree, directory);
        let (mut found, mut layout) = (Manifests::default(), Layout::default());
        for (path, bytes) in files.iter().filter(|(path, _)| Layout::is_kustomization(path)) {
            layout.put(path, bytes);
        }
        for (path, bytes) in files.iter().filter(|(path, _)| layout.is_plain(path)) {
            let key = (path.clone(), bytes.clone());
            let rendered = || Arc::new(render::render_file(path, bytes));
            let file = self.rendered.entry(key).or_insert_with(rendered).clone();
            found.put(file, &mut BTreeSet::new());
        }
        let mut files = in_memory(tree);
        for folder in layout.roots() {
            let built = render::render_kustomization(&folder, &mut files);
            found.put(Arc::new(built), &mut BTreeSet::new());
        }
        (found, layout)
    }
}

fn in_memory(tree: &Tree) -> MemoryFiles<'_> {
    tree.iter().map(|(path, bytes)| (path.as_str(), &bytes[..])).collect()
}

impl Mirror<'_> {
    fn tree(&self, id: &CommitId) -> Result<&Tree, RepositoryError> {
        let commit = self.world.repository.get(id);
        commit.map(|commit| &commit.tree).ok_or_else(|| RepositoryError(format!("no commit {id}")))
    }

    fn directory(&self) -> String {
        self.world.spec_of(self.view, self.source).path
    }
}

impl Repository for Mirror<'_> {
    fn commit(&mut self, id: &CommitId) -> Result<GitCommit, RepositoryError> {
        let stored = self.world.repository.get(id);
        let stored = stored.ok_or_else(|| RepositoryError(format!("no commit {id}")))?;
        let subject = stored.message.lines().next().unwrap_or_default();
        Ok(GitCommit {
            id: id.clone(),
            parents: stored.parents().cloned().collect(),
            subject: subject.to_owned(),
            message: stored.message.clone(),
            trailers: self.world.repository.trailers_of(id),
        })
    }

    fn commits_between(
        &mut self,
        base: &CommitId,
        tip: &CommitId,
        limit: usize,
    ) -> Result<Option<Vec<GitCommit>>, RepositoryError> {
        let ids = self.world.repository.between(base, tip);
        ids.iter().take(limit).map(|id| self.commit(id)).collect::<Result<_, _>>().map(Some)
    }

    fn contains(&mut self, later: &CommitId, earlier: &CommitId) -> Result<bool, RepositoryError> {
        Ok(self.world.repository.contains(later, earlier))
    }

    fn changed_files(
        &mut self,
        from: &CommitId,
        to: &CommitId,
    ) -> Result<BTreeSet<String>, RepositoryError> {
        let (from, to) = (self.tree(from)?, self.tree(to)?);
        let paths = from.keys().chain(to.keys()).filter(|path| from.get(*path) != to.get(*path));
        Ok(paths.cloned().collect())
    }

    /// Merges changes that replace lines; one that adds or removes a line is a conflict.
    fn merge_file(
        &mut self,
        path: &str,
        base: &CommitId,
        ours: &CommitId,
        theirs: &CommitId,
    ) -> Result<FileMerge, RepositoryError> {
        let lines = |id| {
            let lines =
                self.tree(id)?.get(path).map(|bytes| bytes.split_inclusive(|b| *b == b'\n'));
            Ok::<_, RepositoryError>(lines.map(Vec::from_iter).unwrap_or_default())
        };
        let (base, ours, theirs) = (lines(base)?, lines(ours)?, lines(theirs)?);
        if base.len() != ours.len() || base.len() != theirs.len() {
            return Ok(FileMerge::Conflict);
        }
        let (mut content, mut has_conflicts) = (Vec::new(), false);
        for ((base, ours), theirs) in base.iter().zip(&ours).zip(&theirs) {
            has_conflicts |= ours != base && theirs != base && theirs != ours;
            content.extend_from_slice(if ours == base { theirs } else { ours });
        }
        Ok(if has_conflicts { FileMerge::Partial(content) } else { FileMerge::Clean(content) })
    }

    fn scratch(
        &mut self,
        parent: &CommitId,
        changes: &FileChanges,
    ) -> Result<CommitId, RepositoryError> {
        let mut tree = self.tree(parent)?.clone();
        for (path, source) in changes {
            let content = match source {
                FileSource::Commit(id) => self.tree(id)?.get(path).cloned(),
                FileSource::Content(bytes) => Some(bytes.as_slice().into()),
                FileSource::Absent => None,
            };
            match content {
                Some(bytes) => tree.insert(path.clone(), bytes),
                None => tree.remove(path),
            };
        }
        Ok(self.world.repository.commit(tree, "Scratch\n", Some(parent.clone()), self.world.now))
    }

    fn recommit(
        &mut self,
        original: &CommitId,
        parent: &CommitId,
        files: &CommitId,
    ) -> Result<CommitId, RepositoryError> {
        let message = self.world.repository.get(original).map(|commit| commit.message.clone());
        let name = format!("{}'", self.world.story.names.of(original.as_str()));
        let tree = self.tree(files)?.clone();
        Ok(self.world.own_commit(&name, tree, &message.unwrap_or_default(), Some(parent)))
    }

    fn manifests(&mut self, commit: &CommitId) -> Result<Manifests, RepositoryError> {
        let (tree, directory) = (self.tree(commit)?.clone(), self.directory());
        Ok(self.world.render(&tree, &directory).0)
    }

    fn edit(
        &mut self,
        commit: &CommitId,
        key: &Key,
        edit: &Edit,
    ) -> Result<Option<FileChanges>, RepositoryError> {
        let (tree, directory) = (self.tree(commit)?.clone(), self.directory());
        let (manifests, layout) = self.world.render(&tree, &directory);
        let kinds = admit::kinds(self.view, self.source, &manifests);
        let repository = edit::Repository {
            options: &admit::options(self.view, self.source),
            kinds: &kinds,
            root: &directory,
            find: &|path| in_memory(&tree).find(path),
            is_plain: &|path| layout.is_plain(path),
            readers: &|_| layout.roots().into_iter().map(|root| root.to_string()).collect(),
            stays_in_root: false,
            helm: None,
            release: &render::helm::without_helm,
            new_file: &|value| Ok(edit::new_file(&kinds, value)),
        };
        let made = edit::rewrite(&repository, &Rewritten::nothing(manifests), key, edit).ok();
        Ok(made.map(|made| made.files.into_iter().map(|(path, new)| (path, new.into())).collect()))
    }
}
