//! Chooses what a rollback undoes, and writes its commit message.
//!
//! An automatic rollback undoes the Git commits that changed the failed workloads or their
//! configuration. A manual one undoes everything since its target.

use std::collections::BTreeSet;

use kinds::{
    Commit, CommitFailure, CommitPurpose, GitSource, OnFailure, RevertState, RolloutState,
    UnpushedCommit,
};
use model::{CommitId, CommitName, Key, Problem};
use state::{MAIN_SOURCE, View};

pub use crate::revert::RevertError;
use crate::{
    failure, freeze, purpose,
    purpose::{REVERT_TRAILER, VIA_ROLLBACK, VIA_TRAILER},
    repository,
    repository::{GitCommit, Repository, RepositoryError},
    revert::{RevertBuilder, RevertFiles, Undo},
    revert_safety::Limits,
    rollback_preview, rollout, unpushed,
};

/// Maximum number of commits of one push that are examined one by one; a longer push is undone as a
/// whole.
const PUSH_COMMITS_MAX: usize = 100;

/// Maximum number of lines of one list in a commit message.
const LINES_MAX: usize = 50;

/// A rollback that is ready to be committed.
#[derive(Clone, Debug)]
pub struct Rollback {
    /// The parent of the commit.
    pub parent: CommitId,
    /// A scratch commit with its files.
    pub files: CommitId,
    /// Its message.
    pub message: String,
    /// The changes that it does not undo, with the reasons.
    pub left_out: Vec<Problem>,
    /// For a manual rollback: what a user should know about its target.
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
}

/// The rollback of a commit whose rollout failed; `None` if a later commit has changed the failed
/// objects meanwhile.
pub fn automatic(
    repository: &mut dyn Repository,
    view: &View,
    bad: &CommitName,
) -> Result<Option<Rollback>, RevertError> {
    let source = bad.source.as_str();
    let Some((commit, head)) = view.commit(bad).zip(view.head_of(source)) else { return Ok(None) };
    let Some(failure) = &commit.status.failure else { return Ok(None) };
    let objects: BTreeSet<Key> = keys(&failure.objects).collect();
    let Some(faults) = faults(repository, view, bad, &objects)? else { return Ok(None) };
    // An earlier release made `good` the applied commit before it pushed the revert.
    let went_back = commit.status.rollout.is_none() && failure.good == head.commit.as_str();
    let parent = if went_back { &bad.id } else { &head.commit };
    let directory = view.get::<GitSource>("", source).map_or("", |source| &source.spec.path);
    let upgraded = commit.status.rollout.iter().flat_map(|rollout| keys(&rollout.upgraded));
    let limits = Limits {
        failed: objects,
        upgraded: Some(upgraded.collect()),
        namespaces: failure.namespaces.clone(),
    };
    let builder = RevertBuilder { repository, view, source, parent, directory, limits };
    let files = builder.build(&faults.undos)?;
    if files.changed.is_empty() {
        let reason = files.left_out.first().map(|problem| problem.message.as_str());
        let reason = reason
            .unwrap_or("the commits that caused the failure changed nothing that can be reverted");
        return Err(RevertError::Impossible(reason.to_owned()));
    }
    let held = if failure.revert == RevertState::Held {
        Some(failure::HELD_BY_POLICY.to_owned())
    } else {
        files.leaves_directory.then(|| format!("it changes files outside {directory}"))
    };
    let (subject, reverted) = match faults.commits.as_slice() {
        [] => (format!("Roll back the workloads of {}", bad.id.short()), String::new()),
        [one] => (format!("Revert \"{}\"", one.subject), reverts(&faults.commits)),
        [newest, more @ ..] => {
            let subject = format!("Revert \"{}\" and {} more", newest.subject, more.len());
            (subject, reverts(&faults.commits))
        }
    };
    let cause = format!("Its rollout failed ({}): {}", commit.status.reason, failure.problem);
    let paragraphs = [subject, reverted, cause, list("", &failure.evidence)];
    let hooks = hooks_of(view, source, &failure.commits);
    let message = message(&paragraphs, &files, &hooks, &format!("{REVERT_TRAILER}: {bad}"));
    Ok(Some(Rollback { reverts: Some(bad.id.clone()), held, ..rollback(parent, files, message) }))
}

fn rollback(parent: &CommitId, files: RevertFiles, message: String) -> Rollback {
    Rollback {
        parent: parent.clone(),
        files: files.files,
        message,
        left_out: files.left_out,
        warnings: Vec::new(),
        retained: files.retained.into_iter().collect(),
        reverts: None,
        held: None,
    }
}

fn keys(paths: &[String]) -> impl Iterator<Item = Key> {
    paths.iter().filter_map(|path| Key::parse(path).ok())
}

/// The changes that caused a failure, newest first.
#[derive(Debug, Default)]
struct Faults {
    undos: Vec<Undo>,
    /// The Git commits that are undone.
    commits: Vec<GitCommit>,
}

/// The changes that caused the failure; `None` if a later commit has changed the failed objects.
fn faults(
    repository: &mut dyn Repository,
    view: &View,
    bad: &CommitName,
    objects: &BTreeSet<Key>,
) -> Result<Option<Faults>, RevertError> {
    let source = bad.source.as_str();
    let Some(status) = view.commit(bad).map(|commit| &commit.status) else { return Ok(None) };
    let Some(failure) = &status.failure else { return Ok(None) };
    if status.rollout.is_none() {
        return Ok(earlier_release(view, bad, failure));
    }
    let is_later = |id: &CommitId| {
        let later = view.commit_of(source, id).map(|commit| commit.status.timings.admitted_at);
        later > Some(status.timings.admitted_at)
            && !view.commit_of(source, id).is_some_and(rollout::is_operation)
    };
    let is_overtaken = |key: &Key| match view.origin_in(source, key) {
        Some(origin) => origin.rollouts.last().is_some_and(is_later),
        None => kinds::is_workload(key),
    };
    if objects.iter().any(is_overtaken) {
        return Ok(None);
    }
    let (mut faults, mut exempt) = (Faults::default(), None);
    for id in failure.commits.iter().rev().filter_map(|id| CommitId::parse(id)) {
        let rollout = view.commit_of(source, &id).and_then(|c| c.status.rollout.as_ref());
        let Some(base) = rollout.and_then(|r| CommitId::parse(r.base.as_deref()?)) else {
            continue;
        };
        let push = Push::between(repository, &base, &id)?;
        for commit in push.at_fault(repository, view, source, objects)? {
            match (exemption(&commit), commit.parent.clone()) {
                (None, Some(before)) => {
                    faults.undos.push(Undo { before, after: commit.id.clone(), only: None });
                    faults.commits.push(commit);
                }
                (reason, _) => exempt = exempt.or(reason),
            }
        }
        if push.fork != base {
            // The branch was rewritten, or the push is too long to examine.
            let only = push.is_rewritten.then(|| objects.clone());
            faults.undos.push(Undo { before: base, after: push.fork, only });
        }
    }
    match exempt.filter(|_| faults.undos.is_empty()) {
        Some(reason) => Err(RevertError::Impossible(reason)),
        None => Ok(Some(faults)),
    }
}

/// The changes that caused a failure recorded by an earlier release: all since the good commit.
fn earlier_release(view: &View, bad: &CommitName, failure: &CommitFailure) -> Option<Faults> {
    let (head, good) = (&view.head_of(&bad.source)?.commit, CommitId::parse(&failure.good)?);
    let undo = Undo { before: good.clone(), after: bad.id.clone(), only: None };
    (*head == good || *head == bad.id).then(|| Faults { undos: vec![undo], commits: Vec::new() })
}

/// The reason why a commit is never reverted automatically.
fn exemption(commit: &GitCommit) -> Option<String> {
    let reason = match purpose::declared(&commit.trailers) {
        CommitPurpose::Operation => "is an operational write",
        CommitPurpose::Rollback => "is a revert",
        _ if purpose::is_git_revert(&commit.subject) => "is a revert",
        _ if failure::on_failure(&commit.trailers) == Ok(Some(OnFailure::Ignore)) => {
            "has the trailer On-Failure: ignore"
        }
        CommitPurpose::Change => return None,
    };
    Some(format!("{} {reason}", commit.id.short()))
}

/// The Git commits that the cluster accepted in one step.
#[derive(Debug)]
struct Push {
    /// The commits along first parents, newest first.
    commits: Vec<GitCommit>,
    /// The parent of the oldest one: the commit that ran before, unless the push is too long or
    /// does not follow that commit.
    fork: CommitId,
    /// Whether the push does not contain the commit that ran before.
    is_rewritten: bool,
}

impl Push {
    fn between(
        repository: &mut dyn Repository,
        base: &CommitId,
        tip: &CommitId,
    ) -> Result<Self, RepositoryError> {
        let (mut commits, mut fork) = (Vec::new(), tip.clone());
        while commits.len() < PUSH_COMMITS_MAX && !repository.contains(base, &fork)? {
            let commit = repository.commit(&fork)?;
            let Some(parent) = commit.parent.clone() else { break };
            commits.push(commit);
            fork = parent;
        }
        let is_rewritten = fork != *base && !repository.contains(&fork, base)?;
        Ok(Self { commits, fork, is_rewritten })
    }

    /// The commits that changed one of the objects. A hook runs for the whole push, so its failure
    /// is attributed to all commits.
    fn at_fault(
        &self,
        repository: &mut dyn Repository,
        view: &View,
        source: &str,
        objects: &BTreeSet<Key>,
    ) -> Result<Vec<GitCommit>, RepositoryError> {
        let is_hook = |key| view.object(key).is_some_and(|o| kinds::order(o).hook.is_some());
        if objects.iter().any(is_hook) {
            return Ok(self.commits.clone());
        }
        let mut found = Vec::new();
        for commit in &self.commits {
            let after = repository::objects(repository, view, source, &commit.id)?;
            let parent = commit.parent.as_ref().unwrap_or(&self.fork);
            let before = repository::objects(repository, view, source, parent)?;
            if objects.iter().any(|key| repository::differs(&before, &after, key)) {
                found.push(commit.clone());
            }
        }
        Ok(found)
    }
}

/// The default target of a manual rollback: the latest commit before the applied one whose rollout
/// succeeded, or else the previously applied commit.
pub fn default_target(view: &View) -> Result<CommitId, RevertError> {
    let impossible = |text: String| Err(RevertError::Impossible(text));
    let Some(head) = view.head() else {
        return impossible("no commit has been applied yet".to_owned());
    };
    let all = || view.commits_of(MAIN_SOURCE);
    let is_reverted_by_head = |commit: &Commit| {
        commit.status.failure.as_ref().is_some_and(|failure| {
            failure.revert != RevertState::Overtaken
                && failure.commit.as_deref() == Some(head.commit.as_str())
        })
    };
    if let Some((bad, ..)) = all().find(|(.., commit)| is_reverted_by_head(commit)) {
        return impossible(format!(
            "{} already reverts {}; specify a commit to roll back further",
            head.commit.short(),
            bad.id.short()
        ));
    }
    let running = view.commit_of(MAIN_SOURCE, &head.commit);
    let until = running.and_then(|c| c.status.timings.admitted_at).unwrap_or(i64::MAX);
    let is_good = |commit: &Commit| {
        let status = &commit.status;
        let is_complete =
            status.rollout.as_ref().is_some_and(|r| r.state == RolloutState::Complete);
        (is_complete || status.timings.healthy_at.is_some())
            && status.timings.admitted_at.is_some_and(|at| at <= until)
    };
    let good = all().filter(|(name, _, commit)| name.id != head.commit && is_good(commit));
    let good = good.max_by_key(|(.., commit)| commit.status.timings.admitted_at);
    let before = running.and_then(|commit| {
        let base = commit.status.rollout.as_ref().and_then(|rollout| rollout.base.as_ref());
        CommitId::parse(base.or(commit.spec.parents.first())?)
    });
    match good.map(|(name, ..)| name.id).or(before) {
        Some(target) => Ok(target),
        None => impossible(format!("{} is the first commit", head.commit.short())),
    }
}

/// The rollback of the main source from `parent` to the files of `target`.
pub fn manual(
    repository: &mut dyn Repository,
    view: &View,
    parent: &CommitId,
    target: &CommitId,
) -> Result<Rollback, RevertError> {
    let commits = Push::between(repository, target, parent)?.commits;
    let subject = match commits.as_slice() {
        [one] if one.parent.as_ref() == Some(target) => format!("Revert \"{}\"", one.subject),
        _ => format!("Roll back to {} \"{}\"", target.short(), repository.commit(target)?.subject),
    };
    let limits = Limits::default();
    let builder = RevertBuilder {
        repository: &mut *repository,
        view,
        source: MAIN_SOURCE,
        parent,
        directory: "",
        limits,
    };
    let files =
        builder.build(&[Undo { before: target.clone(), after: parent.clone(), only: None }])?;
    if repository.changed_files(parent, &files.files)?.is_empty() {
        let same = format!("{} has the same files as {}", parent.short(), target.short());
        let reason = files.left_out.first().map_or(same, |problem| problem.message.clone());
        return Err(RevertError::Impossible(reason));
    }
    let ids: Vec<String> = commits.iter().map(|commit| commit.id.to_string()).collect();
    let restores = format!("This restores the files of commit {target}.");
    let paragraphs = [subject, reverts(&commits), restores];
    // A rollback during a freeze is meant to override the freeze.
    let trailers =
        format!("{VIA_TRAILER}: {VIA_ROLLBACK}\n{}: {VIA_ROLLBACK}", freeze::OVERRIDE_TRAILER);
    let message = message(&paragraphs, &files, &hooks_of(view, MAIN_SOURCE, &ids), &trailers);
    let warnings = rollback_preview::of_target(view, target, &commits);
    Ok(Rollback { warnings, ..rollback(parent, files, message) })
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

/// The hooks that succeeded for these commits.
fn hooks_of(view: &View, source: &str, commits: &[String]) -> Vec<String> {
    let commits = commits.iter().filter_map(|id| view.commit_of(source, &CommitId::parse(id)?));
    let rollouts = commits.filter_map(|commit| commit.status.rollout.as_ref());
    let hooks: BTreeSet<Key> = rollouts.flat_map(|rollout| keys(&rollout.hooks)).collect();
    hooks.iter().map(Key::to_string).collect()
}

/// The lines with which `git revert` names the reverted commits.
fn reverts(commits: &[GitCommit]) -> String {
    let lines = commits.iter().map(|commit| format!("This reverts commit {}.", commit.id));
    lines.collect::<Vec<_>>().join("\n")
}

fn message(paragraphs: &[String], files: &RevertFiles, hooks: &[String], trailers: &str) -> String {
    let left_out: Vec<String> = files.left_out.iter().map(Problem::to_string).collect();
    let retained: Vec<String> = files.retained.iter().map(Key::to_string).collect();
    let lists = [
        list("Not reverted:", &left_out),
        list("Retained in the cluster until a commit adopts them or you delete them:", &retained),
        list("These hooks ran, and their effects are not undone:", hooks),
    ];
    let all = paragraphs.iter().chain(&lists).map(String::as_str).chain([trailers]);
    all.filter(|text| !text.is_empty()).collect::<Vec<_>>().join("\n\n") + "\n"
}

/// A list with a heading; empty without items.
fn list(heading: &str, items: &[String]) -> String {
    let mut lines: Vec<String> = items.iter().take(LINES_MAX).map(|i| format!("- {i}")).collect();
    if items.len() > LINES_MAX {
        lines.push(format!("- and {} more", items.len() - LINES_MAX));
    }
    if !lines.is_empty() && !heading.is_empty() {
        lines.insert(0, heading.to_owned());
    }
    lines.join("\n")
}
