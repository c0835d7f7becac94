//! The Git commits that reach the cluster together, and the trailers that apply to each of them.
//!
//! A trailer belongs to its own commit. The trailers of a merge also apply to the commits that it
//! brings in, and those of an empty commit to all new commits below it. So does every
//! `Freeze-Override`: an urgent commit cannot be applied without the commits that it builds on.

use std::collections::{BTreeMap, BTreeSet};

use kinds::{GitSource, GitSourceSpec};
use model::CommitId;

pub use crate::message_trailers::{SOURCE_TRAILER, Trailers};
use crate::{
    freeze,
    message_trailers::{MessageTrailers, SETTINGS},
    repository::{GitCommit, RepositoryError, RepositoryView, is_below},
};

/// Maximum number of new commits that are read; the trailers of older ones have no effect.
const COMMITS_MAX: usize = 1000;

/// Maximum number of new commits whose objects are compared one by one.
pub(crate) const RENDERED_MAX: usize = 100;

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
    /// The messages with a trailer that is misplaced or wrong, oldest first.
    pub(crate) irregular: Vec<IrregularMessage>,
}

/// A message with a trailer that is misplaced or wrong.
#[derive(Clone, Debug)]
pub(crate) struct IrregularMessage {
    pub(crate) commit: CommitId,
    /// The commits that its trailers apply to.
    pub(crate) covered: BTreeSet<CommitId>,
    /// Its mistakes are those that no later commit has resolved.
    pub(crate) trailers: MessageTrailers,
}

impl IrregularMessage {
    /// A later commit resolves a mistake by having the right trailer. An empty one resolves all of
    /// them, and their cautious reading applies.
    fn resolve(&mut self, later: &Trailers, is_empty: bool) {
        let MessageTrailers { mistakes, warnings, has_misplaced_steps, .. } = &mut self.trailers;
        let is_corrected = |trailer: &str| later.iter().any(|(name, _)| name == trailer);
        let resolved = mistakes.extract_if(.., |one| is_empty || is_corrected(one.trailer));
        // Only the trailers of an empty commit take the place of the wrong ones.
        warnings.extend(
            resolved.filter(|one| !(is_empty && is_corrected(one.trailer))).map(|one| one.message),
        );
        *has_misplaced_steps &= !(is_empty && is_corrected(crate::canaries::TRAILER));
    }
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
        let mut irregular: Vec<IrregularMessage> = Vec::new();
        for commit in commits.iter().rev() {
            let Some(trailers) = read_message(repository, commit) else { continue };
            let own = trailers.settings.clone();
            if own.is_empty() && trailers.is_regular() && irregular.is_empty() {
                continue;
            }
            let is_empty = match commit.parents.as_slice() {
                [parent] => repository.git.changed_files(parent, &commit.id)?.is_empty(),
                _ => false,
            };
            if !irregular.is_empty() && (is_empty || !own.is_empty()) {
                let below = graph.ancestors(&commit.parents);
                for earlier in
                    irregular.iter_mut().filter(|earlier| below.contains(&earlier.commit))
                {
                    earlier.resolve(&own, is_empty);
                }
            }
            let covered = match commit.parents.as_slice() {
                _ if is_empty => graph.ancestors([&commit.id]),
                [] | [_] => BTreeSet::from([&commit.id]),
                _ => graph.merged_by(commit, |id| {
                    repository.view.commit_of(repository.source, id).is_some()
                }),
            };
            if !trailers.is_regular() {
                let covered = covered.iter().copied().cloned().collect();
                irregular.push(IrregularMessage { commit: commit.id.clone(), covered, trailers });
            }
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
        Ok(Some(Self { all, irregular, is_complete: commits.len() < COMMITS_MAX }))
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
pub(crate) fn read_message(
    repository: &RepositoryView<'_>,
    commit: &GitCommit,
) -> Option<MessageTrailers> {
    let source = repository.view.get::<GitSource>("", repository.source);
    let is_own =
        |name: &str| name == repository.source || source.and_then(GitSource::parent) == Some(name);
    let usual = GitSourceSpec::default();
    let spec = source.map_or(&usual, |source| &source.spec);
    let trailers = MessageTrailers::read(&commit.message, &commit.trailers, spec);
    trailers.source.as_deref().is_none_or(is_own).then_some(trailers)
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
            message: String::new(),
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
