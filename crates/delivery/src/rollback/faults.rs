//! Finds the Git commits at fault for a failed rollout.
//!
//! Of the commits that the cluster applied in one step, those are at fault that changed the pod
//! template or the configuration of a failed workload. All of them are, if reverting only these
//! would not bring back what the cluster ran: after a force push, or a merge that resolved a
//! conflict.

use std::collections::BTreeSet;

use kinds::{CommitFailure, CommitPurpose, OnFailure};
use model::{CommitId, Key};
use render::Manifests;

use super::RevertError;
use crate::{
    failure,
    fault::Fault,
    new_commits::{NewCommit, NewCommits, RENDERED_MAX},
    purpose,
    replay::{Change, Replay, ReplayError},
    repository::{GitCommit, RepositoryError, RepositoryView, changed_objects},
    template,
};

/// The commits at fault.
#[derive(Debug, Default)]
pub(super) struct Faults {
    /// Their reverts, in the order in which they are made.
    pub(super) changes: Vec<Change>,
    /// The commits, newest first.
    pub(super) commits: Vec<GitCommit>,
    /// The `On-Failure` trailer of each commit.
    policies: Vec<Option<OnFailure>>,
}

impl Faults {
    pub(super) fn ids(&self) -> Vec<CommitId> {
        self.commits.iter().map(|commit| commit.id.clone()).collect()
    }

    /// The most cautious failure policy of the commits; an error if one must not be reverted.
    pub(super) fn policy(&self, of_source: OnFailure) -> Result<OnFailure, RevertError> {
        let policies = || self.policies.iter().map(|policy| policy.unwrap_or(of_source));
        if let Some(index) = policies().position(|policy| policy == OnFailure::Ignore) {
            let id = self.commits[index].id.short();
            return Err(RevertError::Impossible(format!("the failure policy of {id} is ignore")));
        }
        Ok(policies().find(|policy| *policy == OnFailure::Hold).unwrap_or(OnFailure::Revert))
    }

    fn name(&mut self, commits: &[&NewCommit]) {
        self.commits.extend(commits.iter().map(|commit| commit.git.clone()));
        let policy = |commit: &&NewCommit| failure::on_failure(&commit.settings).ok().flatten();
        self.policies.extend(commits.iter().map(policy));
    }
}

/// The commits at fault in all steps of a failure.
pub(super) fn find(
    repository: &mut RepositoryView<'_>,
    fault: &Fault,
) -> Result<Faults, RevertError> {
    let (view, source) = (repository.view, repository.source);
    let mut faults = Faults::default();
    for tip in fault.commits.iter().rev() {
        let rollout = view.commit_of(source, tip).and_then(|commit| commit.status.rollout.as_ref());
        let Some(base) = rollout.and_then(|rollout| CommitId::parse(rollout.base.as_deref()?))
        else {
            continue;
        };
        // Other steps may have changed a workload successfully before one made it fail.
        let is_own =
            |key: &&Key| view.origin_in(source, key).is_none_or(|o| o.rollouts.contains(tip));
        let own: BTreeSet<Key> = fault.objects.iter().filter(is_own).cloned().collect();
        let failed = if own.is_empty() { &fault.objects } else { &own };
        let canary = view.commit_of(source, tip).and_then(|commit| commit.status.canary.as_ref());
        let has_canary = canary.is_some_and(|canary| !canary.steps.is_empty());
        Step { has_canary, base: &base, tip, failed, namespaces: &fault.namespaces }
            .add_to(repository, &mut faults)?;
    }
    Ok(faults)
}

/// The changes at fault for a failure that an earlier release recorded: all since the good commit.
pub(super) fn since_good(
    bad: &CommitId,
    head: &CommitId,
    failure: &CommitFailure,
) -> Option<Faults> {
    let good = CommitId::parse(&failure.good).filter(|good| head == good || head == bad)?;
    Some(Faults { changes: vec![Change { from: bad.clone(), to: good }], ..Faults::default() })
}

/// The move of the cluster from one applied commit to the next.
struct Step<'a> {
    base: &'a CommitId,
    tip: &'a CommitId,
    /// The failed workloads and their configuration.
    failed: &'a BTreeSet<Key>,
    namespaces: &'a [String],
    /// Whether it took canary steps, and so was no return, whatever its subject says.
    has_canary: bool,
}

impl Step<'_> {
    fn add_to(
        &self,
        repository: &mut RepositoryView<'_>,
        faults: &mut Faults,
    ) -> Result<(), RepositoryError> {
        let whole = Change { from: self.tip.clone(), to: self.base.clone() };
        let Some(new) = NewCommits::read(repository, self.base, self.tip)? else {
            // Rendering the base reports that it is missing.
            faults.changes.push(whole);
            return Ok(());
        };
        let mut compared: Vec<&NewCommit> = new.changes().collect();
        if compared.len() > RENDERED_MAX {
            compared = new.changes_in(repository, repository.directory())?;
        }
        if let Some(commits) = self.at_fault(repository, &new, &compared)? {
            faults.name(&commits);
            let is_everything = !commits.is_empty() && commits.len() == new.all.len();
            faults.changes.extend(if is_everything { vec![whole] } else { reverts(&commits) });
        } else {
            let mut commits = new.changes_in(repository, repository.directory())?;
            commits.retain(|commit| !self.is_exempt(&commit.git));
            faults.name(&commits);
            faults.changes.push(whole);
        }
        Ok(())
    }

    /// The commits at fault among `compared`; `None` if the whole step is.
    fn at_fault<'c>(
        &self,
        repository: &mut RepositoryView<'_>,
        new: &NewCommits,
        compared: &[&'c NewCommit],
    ) -> Result<Option<Vec<&'c NewCommit>>, RepositoryError> {
        if !new.is_complete || compared.len() > RENDERED_MAX || self.is_rewritten(repository)? {
            return Ok(None);
        }
        let applied = repository.objects(self.tip)?;
        let is_hook =
            |key| applied.object(key).is_some_and(|o| kinds::order(&o.object).hook.is_some());
        let has_hook_failed = self.failed.iter().any(is_hook);
        let (mut commits, mut has_exempt, mut of_others) = (Vec::new(), false, BTreeSet::new());
        for commit in compared {
            let (before, after) = repository.objects_around(&commit.git)?;
            let changed = changed_objects(&before, &after);
            // A hook runs for all changes in its scope.
            let is_cause = self.changes_failed(&before, &after)
                || has_hook_failed && changed.iter().any(|key| self.has(key));
            has_exempt |= is_cause && self.is_exempt(&commit.git);
            if is_cause && !self.is_exempt(&commit.git) {
                commits.push(*commit);
            } else {
                of_others.extend(changed);
            }
        }
        let is_linear = compared.len() == new.all.len()
            && new.all.last().is_some_and(|oldest| oldest.git.parents.contains(self.base));
        let is_exact =
            is_linear || has_exempt || self.restores_base(repository, &commits, &of_others)?;
        Ok(is_exact.then_some(commits))
    }

    /// Whether a commit is an operational write or a revert. Those are not reverted in turn.
    fn is_exempt(&self, commit: &GitCommit) -> bool {
        purpose::declared(&commit.trailers) != CommitPurpose::Change
            || purpose::is_git_revert(&commit.subject) && !self.has_canary
    }

    fn has(&self, key: &Key) -> bool {
        self.namespaces.is_empty() || self.namespaces.iter().any(|name| *name == key.namespace)
    }

    fn changes_failed(&self, before: &Manifests, after: &Manifests) -> bool {
        self.failed.iter().any(|key| template::changes_version(before, after, key))
    }

    /// Whether the tip lacks a commit of a user that the cluster ran. The cluster's own commits are
    /// replaced when they are rebased.
    fn is_rewritten(&self, repository: &mut RepositoryView<'_>) -> Result<bool, RepositoryError> {
        let lost = repository.git.commits_between(self.tip, self.base, RENDERED_MAX)?;
        let mut lost = lost.iter().flatten();
        Ok(lost.any(|commit| purpose::declared(&commit.trailers) == CommitPurpose::Change))
    }

    /// Whether reverting these commits returns the failed objects to the version that ran before,
    /// and changes nothing else from what ran but the objects `of_others`. It does not if a merged
    /// commit repeats a change that the cluster already had.
    fn restores_base(
        &self,
        repository: &mut RepositoryView<'_>,
        commits: &[&NewCommit],
        of_others: &BTreeSet<Key>,
    ) -> Result<bool, RepositoryError> {
        let replay =
            Replay { changes: &reverts(commits), onto: self.tip, directory: "", namespaces: &[] };
        let files = match replay.run(repository) {
            Ok(replayed) => replayed.files,
            Err(ReplayError::Conflict(_)) => return Ok(false),
            Err(ReplayError::Repository(error)) => return Err(error),
        };
        let (before, after) = (repository.objects(self.base)?, repository.objects(&files)?);
        Ok(!commits.is_empty()
            && !self.changes_failed(&before, &after)
            && changed_objects(&before, &after).is_subset(of_others))
    }
}

fn reverts(commits: &[&NewCommit]) -> Vec<Change> {
    let revert = |commit: &&NewCommit| {
        Some(Change { from: commit.git.id.clone(), to: commit.git.parents.first()?.clone() })
    };
    commits.iter().filter_map(revert).collect()
}
