//! Builds the commit that rolls a source back (docs/adr/0010-rollback-by-revert.md).
//!
//! In: a source's repository and a View. Out: a [`Rollback`], or why there is none. Called by
//! `gitops` and the simulator, which validate, apply and push it. An automatic rollback is the
//! revert of the commits at fault (`faults`), whole or not at all (`safety`). A manual one is not
//! restricted, and shows its risks first.

mod faults;
mod manual;
mod message;
mod preview;
mod relations;
pub(crate) mod retention;
mod safety;

use kinds::{OnFailure, UnpushedCommit};
use model::{CommitId, CommitName, Key, Problem};
use state::View;

pub use self::manual::{default_target, failed_commit, of_failed, other_source, to_commit};
use crate::{
    blocked::Obstacle,
    failure,
    fault::Fault,
    purpose::REVERT_TRAILER,
    replay::{Replay, ReplayError, Replayed},
    repository::{RepositoryError, RepositoryView, changed_objects, is_below},
    rollout, unpushed,
};

/// A rollback that is ready to be committed.
#[derive(Clone, Debug)]
pub struct Rollback {
    /// The parent of the commit.
    pub parent: CommitId,
    /// A scratch commit with its files.
    pub files: CommitId,
    /// Its message.
    pub message: String,
    /// The Git commits that it reverts, newest first.
    pub commits: Vec<CommitId>,
    /// For a manual rollback: the risks that a user should know about.
    pub warnings: Vec<Problem>,
    /// The objects that it removes from Git and keeps in the cluster.
    pub retained: Vec<Key>,
    /// For an automatic rollback: the commit whose rollout failed.
    pub reverts: Option<CommitId>,
    /// Why it is only pushed on a user's request.
    pub held: Option<String>,
}

impl Rollback {
    /// The record of the rollback once it is the commit `id`.
    pub fn unpushed(&self, id: &CommitId) -> UnpushedCommit {
        UnpushedCommit {
            id: id.to_string(),
            subject: self.message.lines().next().unwrap_or_default().to_owned(),
            reverts: self.reverts.as_ref().map(CommitId::to_string),
            held: self.held.clone(),
        }
    }

    /// The obstacle that the commit of this rollback has a problem.
    pub fn rejected(&self, problem: &impl std::fmt::Display) -> Obstacle {
        let reason = format!("the revert would be rejected ({problem})");
        Obstacle { object: None, reason, git_revert: self.commits.clone() }
    }
}

/// The reason why no rollback was built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevertError {
    /// There is nothing to revert, or a commit asks not to be reverted; the text says which.
    #[error("{0}")]
    Impossible(String),
    /// A person has to decide.
    #[error("{0}")]
    Blocked(Obstacle),
    /// The repository could not be read or written.
    #[error(transparent)]
    Repository(#[from] RepositoryError),
}

/// The rollback of a commit whose rollout failed; `None` if a later commit has changed the failed
/// objects meanwhile.
pub fn automatic(
    repository: &mut RepositoryView<'_>,
    bad: &CommitName,
) -> Result<Option<Rollback>, RevertError> {
    let (view, source) = (repository.view, repository.source);
    let Some((commit, head)) = view.commit(bad).zip(view.head_of(source)) else { return Ok(None) };
    let Some(failure) = &commit.status.failure else { return Ok(None) };
    let fault = Fault::of_failure(failure);
    let (faults, parent) = if commit.status.rollout.is_some() {
        if fault.objects.iter().any(|key| crate::fault::is_overtaken(view, bad, key)) {
            return Ok(None);
        }
        (faults::find(repository, &fault)?, &head.commit)
    } else {
        // An earlier release made `good` the applied commit before it pushed the revert.
        let Some(faults) = faults::since_good(&bad.id, &head.commit, failure) else {
            return Ok(None);
        };
        (faults, &bad.id)
    };
    let policy = faults.policy(failure::policy_of_source(view, source))?;
    let revert = revert(repository, &fault, &faults, parent)?;
    let (running, planned) =
        (repository.objects(&head.commit)?, repository.objects(&revert.files)?);
    let plan = safety::RevertPlan {
        view,
        source,
        fault: &fault,
        running: &running,
        planned: &planned,
        touched: &revert.touched,
    };
    let mut obstacles = plan.obstacles().into_iter();
    if let Some(mut obstacle) = obstacles.next() {
        if obstacles.len() > 0 {
            obstacle.reason += &format!(" (and {} more)", obstacles.len());
        }
        return Err(RevertError::Blocked(obstacle));
    }
    let held = if policy == OnFailure::Hold || failure.revert == kinds::RevertState::Held {
        Some(failure::HELD_BY_POLICY.to_owned())
    } else {
        outside_directory(repository, parent, &revert.files)?
    };
    let retained = plan.retained().into_iter().collect::<Vec<_>>();
    let message = message::Message {
        subject: message::subject(&faults.commits, &bad.id),
        commits: &faults.commits,
        paragraphs: &[
            format!("Its rollout failed ({}): {}", commit.status.reason, failure.problem),
            message::list("", &failure.evidence),
        ],
        unmerged: &revert.unmerged,
        retained: &retained,
        hooks: message::hooks_of(view, source, &fault.commits),
        trailers: format!("{REVERT_TRAILER}: {bad}"),
    };
    Ok(Some(Rollback {
        parent: parent.clone(),
        message: message.to_string(),
        files: revert.files,
        commits: faults.ids(),
        warnings: Vec::new(),
        retained,
        reverts: Some(bad.id.clone()),
        held,
    }))
}

/// The files of `parent` without the changes of the commits at fault.
fn revert(
    repository: &mut RepositoryView<'_>,
    fault: &Fault,
    faults: &faults::Faults,
    parent: &CommitId,
) -> Result<Replayed, RevertError> {
    let (directory, namespaces) = (repository.directory(), &*fault.namespaces);
    let replay = Replay { changes: &faults.changes, onto: parent, directory, namespaces };
    let revert = replay.run(repository).map_err(|error| match error {
        ReplayError::Repository(error) => RevertError::Repository(error),
        ReplayError::Conflict(key) => RevertError::Blocked(Obstacle {
            reason: format!("the revert of {key} conflicts with other changes to its files"),
            object: Some(key),
            git_revert: faults.ids(),
        }),
    })?;
    let (before, after) = (repository.objects(parent)?, repository.objects(&revert.files)?);
    if changed_objects(&before, &after).is_empty() {
        let reason = "the commits that caused the failure changed nothing that can be reverted";
        return Err(RevertError::Impossible(reason.to_owned()));
    }
    Ok(revert)
}

/// The statement that `files` differ from `parent` outside the directory of the source, if they do.
pub fn outside_directory(
    repository: &mut RepositoryView<'_>,
    parent: &CommitId,
    files: &CommitId,
) -> Result<Option<String>, RepositoryError> {
    let (directory, paths) = (repository.directory(), repository.git.changed_files(parent, files)?);
    let leaves = paths.iter().any(|path| !is_below(path, directory));
    Ok(leaves.then(|| format!("it changes files outside {directory}")))
}

/// The first rollback of a source that is due.
pub fn due<'a>(view: &'a View, source: &str) -> Option<&'a CommitName> {
    let is_applied = |bad: &CommitName| {
        let mut commits = unpushed::of(view, source).into_iter().flat_map(|all| &all.commits);
        commits.any(|commit| commit.reverts.as_deref() == Some(bad.id.as_str()))
    };
    let is_due = |bad: &&CommitName| {
        bad.source == source
            && view.commit(bad).is_some_and(|commit| rollout::awaits_rollback(&commit.status))
            && !is_applied(bad)
    };
    view.due_reverts().map(|(_, bad)| bad).find(is_due)
}
