//! The rollbacks that users ask for: to the files of an earlier commit, or the revert that was not
//! safe to make automatically.

use kinds::{BlockedRollback, Commit, CommitState, RevertState, RolloutState};
use model::{CommitId, CommitName, Key, Problem};
use render::Manifests;
use state::{MAIN_SOURCE, View};

use super::{
    RevertError, Rollback, faults, message, message::Message, preview, safety::RevertPlan,
};
use crate::{
    deletion,
    fault::Fault,
    freeze,
    new_commits::NewCommits,
    purpose::{SKIPS_HOOKS_TRAILER, VIA_ROLLBACK, VIA_TRAILER},
    replay::{Change, Replay, ReplayError},
    repository::{GitCommit, RepositoryView},
    revert_hooks, unpushed,
};

/// Maximum number of risks that a preview lists.
const RISKS_MAX: usize = 50;

/// The default target of a manual rollback: the latest commit before the applied one whose rollout
/// succeeded, or else the previously applied commit.
pub fn default_target(view: &View, source: &str) -> Result<CommitId, RevertError> {
    let impossible = |text: String| Err(RevertError::Impossible(text));
    let Some(head) = view.head_of(source) else {
        return impossible("no commit has been applied yet".to_owned());
    };
    let all = || view.commits_of(source);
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
    let running = view.commit_of(source, &head.commit);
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

fn blocked(commit: &Commit) -> Option<&BlockedRollback> {
    commit.status.rollout.as_ref()?.blocked.as_ref()
}

/// The commit of a source whose automatic rollback was blocked: the one whose ID starts with
/// `prefix`, or without a prefix, the latest one that still waits for a decision.
pub fn failed_commit(view: &View, source: &str, prefix: &str) -> Result<CommitName, RevertError> {
    let is_meant = |name: &CommitName, commit: &Commit| {
        blocked(commit).is_some_and(|blocked| match prefix {
            "" => blocked.pending,
            prefix => name.id.as_str().starts_with(prefix),
        })
    };
    let all = view.commits_of(source).filter(|(name, _, commit)| is_meant(name, commit));
    let latest = all.max_by_key(|(.., commit)| commit.status.timings.admitted_at);
    latest.map(|(name, ..)| name).ok_or_else(|| {
        RevertError::Impossible(match prefix {
            "" => format!("no failed rollout of source {source} is waiting for a decision"),
            prefix => {
                format!("{prefix} is not a commit of source {source} whose rollback was blocked")
            }
        })
    })
}

/// A source other than the main one that waits for a user to roll it back, while the main source is
/// healthy and does not. A request that names no source most likely means that one.
pub fn other_source(view: &View) -> Option<&str> {
    let waits = |source: &str| {
        let mut pending = unpushed::of(view, source).into_iter().flat_map(|all| &all.commits);
        pending.any(|commit| commit.held.is_some()) || failed_commit(view, source, "").is_ok()
    };
    let main = view.commit_of(MAIN_SOURCE, &view.head()?.commit)?;
    let is_fine = main.status.state == CommitState::Healthy && !waits(MAIN_SOURCE);
    view.heads().map(|(source, _)| source).find(|source| is_fine && waits(source))
}

/// The rollback of a source from `parent` to the files of `target`.
pub fn to_commit(
    repository: &mut RepositoryView<'_>,
    parent: &CommitId,
    target: &CommitId,
) -> Result<Rollback, RevertError> {
    let (view, source, directory) = (repository.view, repository.source, repository.directory());
    let earlier = repository.git.commit(target)?;
    let changes = [Change { from: parent.clone(), to: target.clone() }];
    let replay = Replay { changes: &changes, onto: parent, directory, namespaces: &[] };
    let revert = replay.run(repository).map_err(|error| match error {
        ReplayError::Repository(error) => RevertError::Repository(error),
        ReplayError::Conflict(key) => RevertError::Impossible(format!("cannot restore {key}")),
    })?;
    let name = CommitName::new(source, target);
    let skips_hooks =
        view.commit(&name).is_some_and(|commit| revert_hooks::is_advised(&name, &commit.status));
    if !skips_hooks && repository.git.changed_files(parent, &revert.files)?.is_empty() {
        let same = format!("{} has the same files as {}", parent.short(), target.short());
        return Err(RevertError::Impossible(same));
    }
    let commits: Vec<GitCommit> = match NewCommits::read(repository, target, parent)? {
        Some(new) => new.changes_in(repository, directory)?.iter().map(|c| c.git.clone()).collect(),
        None => Vec::new(),
    };
    let subject = match commits.as_slice() {
        [one] if one.parents == [target.clone()] => message::subject(&commits, parent),
        _ => format!("Roll back to {} \"{}\"", target.short(), earlier.subject),
    };
    let (running, planned) = (repository.objects(parent)?, repository.objects(&revert.files)?);
    let mut warnings = preview::of_target(view, source, target, &commits);
    warnings.extend(crate::canaries::unpromoted_in(view, source, target));
    warnings.extend(preview::adopted(view, source, &running, &planned));
    warnings.extend(preview::risks(view, &running, &planned));
    let ids: Vec<CommitId> = commits.iter().map(|commit| commit.id.clone()).collect();
    let retained = retained(view, &running, &planned);
    let message = Message {
        subject,
        commits: &commits,
        paragraphs: &[format!("This restores the files of commit {target}.")],
        unmerged: &revert.unmerged,
        retained: &retained,
        hooks: message::hooks_of(view, source, &ids),
        trailers: if skips_hooks {
            format!("{}\n{SKIPS_HOOKS_TRAILER}: {name}", trailers())
        } else {
            trailers()
        },
    };
    let message = message.to_string();
    let (parent, files, reverts, held) = (parent.clone(), revert.files, None, None);
    let rollback =
        Rollback { parent, files, message, commits: ids, warnings, retained, reverts, held };
    with_directory_warning(repository, rollback)
}

/// The revert of the commits at fault for the failure of `bad`, on top of `parent`. Its warnings
/// are the changes that keep it from being automatic.
pub fn of_failed(
    repository: &mut RepositoryView<'_>,
    parent: &CommitId,
    bad: &CommitName,
) -> Result<Rollback, RevertError> {
    let (view, source) = (repository.view, repository.source);
    let Some(fault) = view.commit(bad).and_then(blocked).map(Fault::of_blocked) else {
        return Err(RevertError::Impossible(format!("{} has not failed", bad.id.short())));
    };
    let faults = faults::find(repository, &fault)?;
    let revert = super::revert(repository, &fault, &faults, parent)?;
    let (running, planned) = (repository.objects(parent)?, repository.objects(&revert.files)?);
    let (running, planned, touched) = (&running, &planned, &revert.touched);
    let plan = RevertPlan { view, source, fault: &fault, running, planned, touched };
    let warnings = plan.obstacles().into_iter().take(RISKS_MAX).map(|obstacle| {
        let versions = obstacle.object.map(|key| (running.object(&key), planned.object(&key)));
        let (now, next) = versions.unwrap_or_default();
        let risk = now
            .as_ref()
            .zip(next.as_ref())
            .and_then(|(a, b)| preview::data_risk(view, &a.object, &b.object));
        let message =
            obstacle.reason + &risk.map(|risk| format!(": it {risk}")).unwrap_or_default();
        let (file, line) = now.or(next).map(|found| (found.file, found.line)).unwrap_or_default();
        Problem { file, line, message, ..Problem::default() }
    });
    let retained = retained(view, running, planned);
    let message = Message {
        subject: message::subject(&faults.commits, &bad.id),
        commits: &faults.commits,
        paragraphs: &[format!(
            "The rollout of {} failed, and was not rolled back automatically.",
            bad.id
        )],
        unmerged: &revert.unmerged,
        retained: &retained,
        hooks: message::hooks_of(view, source, &fault.commits),
        trailers: trailers(),
    };
    let rollback = Rollback {
        parent: parent.clone(),
        files: revert.files.clone(),
        message: message.to_string(),
        commits: faults.ids(),
        warnings: warnings.collect(),
        retained,
        reverts: None,
        held: None,
    };
    with_directory_warning(repository, rollback)
}

/// A rollback during a freeze is meant to override the freeze.
fn trailers() -> String {
    format!("{VIA_TRAILER}: {VIA_ROLLBACK}\n{}: {VIA_ROLLBACK}", freeze::OVERRIDE_TRAILER)
}

/// The objects that leave Git and stay in the cluster, because they may contain data.
fn retained(view: &View, running: &Manifests, planned: &Manifests) -> Vec<Key> {
    let removed: Vec<Key> = running.keys().filter(|key| !planned.contains(key)).cloned().collect();
    deletion::retained(view, &removed).into_iter().collect()
}

fn with_directory_warning(
    repository: &mut RepositoryView<'_>,
    mut rollback: Rollback,
) -> Result<Rollback, RevertError> {
    let outside = super::outside_directory(repository, &rollback.parent, &rollback.files)?;
    rollback.warnings.extend(outside.map(|text| Problem {
        message: format!("{text}, which other sources may use too"),
        ..Problem::default()
    }));
    Ok(rollback)
}
