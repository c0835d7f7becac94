//! The Git commits that reach the cluster together, and the trailers that apply to each of them.
//!
//! A trailer belongs to its own commit. The trailers of a merge also apply to the commits that it
//! brings in, and those of an empty commit to all new commits below it. So does every
//! `Freeze-Override`: an urgent commit cannot be applied without the commits that it builds on.

use std::collections::{BTreeMap, BTreeSet};

use kinds::GitSource;
use model::CommitId;

use crate::{
    canaries, deadline, failure, freeze, purpose,
    repository::{GitCommit, RepositoryError, RepositoryView, is_below},
};

/// The trailer that limits the trailers of an approval to one source.
pub const SOURCE_TRAILER: &str = "Mainstay-Source";

/// Maximum number of new commits that are read; the trailers of older ones have no effect.
const COMMITS_MAX: usize = 1000;

/// Maximum number of new commits whose objects are compared one by one.
pub(crate) const RENDERED_MAX: usize = 100;

/// The trailers with which users control how a commit is applied.
const SETTINGS: [&str; 7] = [
    canaries::TRAILER,
    render::TRAILER,
    render::NAMING_TRAILER,
    freeze::OVERRIDE_TRAILER,
    failure::RETRY_TRAILER,
    failure::ON_FAILURE_TRAILER,
    deadline::TRAILER,
];

/// The trailers of a commit message, as names and values.
pub type Trailers = Vec<(String, String)>;

/// A commit that the cluster has not applied before.
#[derive(Clone, Debug)]
pub(crate) struct NewCommit {
    pub(crate) git: GitCommit,
    /// The settings that apply to it; of two with the same name, the later one counts.
    pub(crate) settings: Trailers,
}

impl NewCommit {
    pub(crate) fn is_merge(&self) -> bool {
        self.git.parents.len() > 1
    }

    /// Whether a person or the cluster made the commit in order to undo others.
    pub(crate) fn is_revert(&self) -> bool {
        purpose::is_git_revert(&self.git.subject)
            || purpose::declared(&self.git.trailers) == kinds::CommitPurpose::Rollback
    }

    /// Whether the commit changes a file in a directory.
    pub(crate) fn changes_files_in(
        &self,
        repository: &mut RepositoryView<'_>,
        directory: &str,
    ) -> Result<bool, RepositoryError> {
        let Some(parent) = self.git.parents.first() else { return Ok(true) };
        let paths = repository.git.changed_files(parent, &self.git.id)?;
        Ok(paths.iter().any(|path| is_below(path, directory)))
    }
}

/// The commits of `base..tip`.
#[derive(Clone, Debug)]
pub(crate) struct NewCommits {
    /// The commits, each before its parents.
    pub(crate) all: Vec<NewCommit>,
    /// Whether `all` lacks no commit.
    pub(crate) is_complete: bool,
}

impl NewCommits {
    /// Reads the commits; `None` if the repository does not have `base`.
    pub(crate) fn read(
        repository: &mut RepositoryView<'_>,
        base: &CommitId,
        tip: &CommitId,
    ) -> Result<Option<Self>, RepositoryError> {
        let Some(commits) = repository.git.commits_between(base, tip, COMMITS_MAX)? else {
            return Ok(None);
        };
        let graph = Graph::new(base, &commits);
        let mut settings: BTreeMap<&CommitId, Trailers> = BTreeMap::new();
        for commit in commits.iter().rev() {
            let own = own_settings(repository, commit);
            if own.is_empty() {
                continue;
            }
            let covered = match commit.parents.as_slice() {
                [parent] if repository.git.changed_files(parent, &commit.id)?.is_empty() => {
                    graph.ancestors([&commit.id])
                }
                [] | [_] => BTreeSet::from([&commit.id]),
                _ => graph.merged_by(commit, |id| {
                    repository.view.commit_of(repository.source, id).is_some()
                }),
            };
            covered.into_iter().for_each(|id| settings.entry(id).or_default().extend(own.clone()));
            let is_override =
                |(name, _): &&(String, _)| name.eq_ignore_ascii_case(freeze::OVERRIDE_TRAILER);
            for trailer in own.iter().filter(is_override) {
                let below = graph.ancestors(&commit.parents);
                below
                    .into_iter()
                    .for_each(|id| settings.entry(id).or_default().push(trailer.clone()));
            }
        }
        let new = |git: &GitCommit| NewCommit {
            git: git.clone(),
            settings: settings.get(&git.id).cloned().unwrap_or_default(),
        };
        let all = commits.iter().map(new).collect();
        Ok(Some(Self { all, is_complete: commits.len() < COMMITS_MAX }))
    }

    /// The commits that are not merges.
    pub(crate) fn changes(&self) -> impl Iterator<Item = &NewCommit> {
        self.all.iter().filter(|commit| !commit.is_merge())
    }

    /// The commits that are not merges and change files in a directory; if there are none, all that
    /// are not merges, since a kustomization also reads files elsewhere.
    pub(crate) fn changes_in(
        &self,
        repository: &mut RepositoryView<'_>,
        directory: &str,
    ) -> Result<Vec<&NewCommit>, RepositoryError> {
        let mut inside = Vec::new();
        for commit in self.changes() {
            inside.extend(commit.changes_files_in(repository, directory)?.then_some(commit));
        }
        Ok(if inside.is_empty() { self.changes().collect() } else { inside })
    }
}

/// Whether a trailer is one of the settings.
pub(crate) fn is_setting(name: &str) -> bool {
    SETTINGS.iter().any(|setting| setting.eq_ignore_ascii_case(name))
}

/// The settings in a commit's own message, unless they are meant for another source.
fn own_settings(repository: &RepositoryView<'_>, commit: &GitCommit) -> Trailers {
    let source = repository.view.get::<GitSource>("", repository.source);
    let is_own =
        |name| name == repository.source || source.and_then(GitSource::parent) == Some(name);
    let applies = purpose::trailer(&commit.trailers, SOURCE_TRAILER).is_none_or(is_own);
    commit.trailers.iter().filter(|(name, _)| applies && is_setting(name)).cloned().collect()
}

/// The ancestry of new commits.
struct Graph<'a> {
    parents: BTreeMap<&'a CommitId, &'a [CommitId]>,
    /// The base, and the new commits that descend from it.
    after_base: BTreeSet<&'a CommitId>,
}

impl<'a> Graph<'a> {
    fn new(base: &'a CommitId, commits: &'a [GitCommit]) -> Self {
        let mut after_base = BTreeSet::from([base]);
        for commit in commits.iter().rev() {
            if commit.parents.iter().any(|parent| after_base.contains(parent)) {
                after_base.insert(&commit.id);
            }
        }
        let parents = commits.iter().map(|commit| (&commit.id, &*commit.parents)).collect();
        Self { parents, after_base }
    }

    /// The new commits among these commits and their ancestors.
    fn ancestors(&self, of: impl IntoIterator<Item = &'a CommitId>) -> BTreeSet<&'a CommitId> {
        let (mut found, mut waiting) = (BTreeSet::new(), Vec::from_iter(of));
        while let Some(id) = waiting.pop() {
            if let Some(parents) = self.parents.get(id).filter(|_| found.insert(id)) {
                waiting.extend(*parents);
            }
        }
        found
    }

    /// A merge and the commits that it brings to the branch: not those of the parent that continues
    /// the branch, and none that `was_on_branch` before.
    fn merged_by(
        &self,
        merge: &'a GitCommit,
        was_on_branch: impl Fn(&CommitId) -> bool,
    ) -> BTreeSet<&'a CommitId> {
        let sides = || merge.parents.iter().filter(|parent| self.after_base.contains(parent));
        let mainline = sides().find(|side| {
            let below = self.ancestors([*side]);
            let is_below = |other| below.contains(other) || !self.parents.contains_key(other);
            !sides().any(|other| other != *side && is_below(other))
        });
        let all = self.ancestors([&merge.id]);
        let seen = all.iter().copied().filter(|id| **id != merge.id && was_on_branch(id));
        &all - &self.ancestors(seen.chain(mainline.or(merge.parents.first())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(digit: char) -> CommitId {
        CommitId::parse(&digit.to_string().repeat(40)).unwrap()
    }

    /// The commits that the first commit merges. Each word is a commit with its parents; `0` is
    /// the base, and `9` is older.
    fn merged(history: &str, seen: &str) -> String {
        let commit = |word: &str| GitCommit {
            id: id(word.chars().next().unwrap()),
            parents: word.chars().skip(2).map(id).collect(),
            subject: String::new(),
            body: String::new(),
            trailers: Vec::new(),
        };
        let (base, commits) = (id('0'), history.split(' ').map(commit).collect::<Vec<_>>());
        let was_seen = |commit: &CommitId| seen.contains(&commit.as_str()[..1]);
        let merged = Graph::new(&base, &commits).merged_by(&commits[0], was_seen);
        merged.iter().map(|id| &id.as_str()[..1]).collect()
    }

    #[test]
    fn merge_brings_the_same_commits_in_either_order_of_its_parents() {
        for merge in ["e:0b", "e:b0"] {
            assert_eq!(merged(&format!("{merge} b:a a:0"), ""), "abe");
            assert_eq!(merged(&format!("{merge} b:a a:9"), ""), "abe");
        }
        for merge in ["e:ab", "e:ba"] {
            assert_eq!(merged(&format!("{merge} b:9 a:0"), ""), "be");
            assert_eq!(merged(&format!("{merge} b:a a:0"), ""), "be");
        }
    }

    #[test]
    fn merge_does_not_bring_a_commit_that_was_on_the_branch() {
        assert_eq!(merged("e:ab b:0 a:0", ""), "be");
        assert_eq!(merged("e:ab b:0 a:0", "b"), "e");
    }
}
