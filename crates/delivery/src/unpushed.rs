//! Commits that the cluster applies before they are on the branch: rollbacks, and operational
//! writes made while pushing was not possible (docs/adr/0075-unpushed-commits.md).
//!
//! The status of the applied commit lists them, and Secrets store their Git objects, so that any
//! leader can push them. If the branch has moved, they are rebased; on a conflict, the branch takes
//! precedence.

use controller_core::batch::Batch;
use k8s_openapi::{
    ByteString, api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kinds::{Commit, DroppedCommit, RevertState, UnpushedCommit, UnpushedCommits};
use model::{CommitId, CommitName, GroupKind, Object, ObjectError, fnv1a};
use state::{Command, Expect, Op, Part, View};

use crate::{
    failure,
    fault::Fault,
    new_commits::NewCommits,
    replay::{Change, Replay, ReplayError},
    repository::{Repository, RepositoryError, RepositoryView},
    template,
};

/// Maximum number of unpushed commits of one source. Every rebase repeats all of them.
const COMMITS_MAX: usize = 100;

/// Maximum number of bytes of a pack in one Secret, which must fit in a Raft log entry when it is
/// encoded.
const PART_BYTES_MAX: usize = 256 << 10;

/// The namespace of the Secrets with packs.
const NAMESPACE: &str = "kube-system";

/// The type of those Secrets.
const PACK_TYPE: &str = "mainstay.io/unpushed-commits";

/// The reason why commits stay unpushed although the remote is reachable.
pub const BRANCH_NOT_RUNNING: &str = "the newest commit of the branch is rejected or held";

/// The unpushed commits of a source.
pub fn of<'a>(view: &'a View, source: &str) -> Option<&'a UnpushedCommits> {
    view.commit_of(source, &view.head_of(source)?.commit)?.status.unpushed.as_ref()
}

/// The latest commit that a source runs and that came from its branch.
pub fn base(view: &View, source: &str) -> Option<CommitId> {
    match of(view, source) {
        Some(unpushed) => CommitId::parse(&unpushed.base),
        None => view.head_of(source).map(|head| head.commit.clone()),
    }
}

/// The unpushed commits of a source after one more, which is a child of `parent`; `None` at the
/// limit.
pub fn extended(
    view: &View,
    source: &str,
    parent: &CommitId,
    commit: UnpushedCommit,
) -> Option<UnpushedCommits> {
    let first = || UnpushedCommits { base: parent.to_string(), ..UnpushedCommits::default() };
    let mut all = of(view, source).cloned().unwrap_or_else(first);
    all.commits.push(commit);
    all.rejected = false;
    (all.commits.len() <= COMMITS_MAX).then_some(all)
}

/// The reason why a source accepts no more unpushed commits.
pub fn too_many() -> String {
    format!("{COMMITS_MAX} commits have not been pushed yet: run `mainstay status` to see why")
}

/// A push of unpushed commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingPush {
    /// The commit at which the branch is expected.
    pub base: CommitId,
    /// The latest commit to push.
    pub commit: CommitId,
    /// The branch on which the commits are proposed if the synced branch rejects them.
    pub proposal: String,
    /// Whether the commits include an automatic rollback, whose branch is never moved.
    pub has_revert: bool,
}

/// The push that is due for a source.
pub fn next_push(view: &View, source: &str) -> Option<PendingPush> {
    let unpushed = of(view, source).filter(|unpushed| !unpushed.rejected)?;
    let free = || unpushed.commits.iter().take_while(|commit| commit.held.is_none());
    let bad = free().filter_map(|commit| CommitId::parse(commit.reverts.as_deref()?)).last();
    let commit = CommitId::parse(&free().last()?.id)?;
    let proposal = match &bad {
        Some(bad) => format!("mainstay/revert/{}", CommitName::new(source, bad)),
        None => format!("mainstay/unpushed/{source}"),
    };
    Some(PendingPush {
        base: CommitId::parse(&unpushed.base)?,
        commit,
        proposal,
        has_revert: bad.is_some(),
    })
}

/// The newest unpushed commit of a source that `tip` contains after all.
pub fn newest_in(
    repository: &mut dyn Repository,
    view: &View,
    source: &str,
    tip: &CommitId,
) -> Result<Option<CommitId>, RepositoryError> {
    let commits = of(view, source).into_iter().flat_map(|unpushed| unpushed.commits.iter().rev());
    for id in commits.filter_map(|commit| CommitId::parse(&commit.id)) {
        if repository.contains(tip, &id)? {
            return Ok(Some(id));
        }
    }
    Ok(None)
}

/// The commands that change the list of a source; a list without commits is removed.
fn update(view: &View, source: &str, change: impl FnOnce(&mut UnpushedCommits)) -> Option<Batch> {
    let object =
        view.object(&crate::key_of(&CommitName::new(source, &view.head_of(source)?.commit)))?;
    let before = &object.view::<Commit>()?.status;
    let mut status = before.clone();
    change(status.unpushed.as_mut()?);
    status.unpushed.take_if(|unpushed| unpushed.commits.is_empty());
    let mut batch = Batch::default();
    batch.status(object, &status);
    (status != *before).then_some(batch)
}

/// The commands that record that the commits up to `newest` are on the branch.
pub fn pushed(view: &View, source: &str, newest: &CommitId) -> Vec<Command> {
    let mut done = Vec::new();
    let batch = update(view, source, |unpushed| {
        if let Some(last) = unpushed.commits.iter().position(|c| c.id == newest.as_str()) {
            done = unpushed.commits.drain(..=last).collect();
            let commits = std::mem::take(&mut unpushed.commits);
            *unpushed = UnpushedCommits { base: newest.to_string(), commits, ..Default::default() };
        }
    });
    let Some(mut batch) = batch else { return Vec::new() };
    // Use a single write; otherwise the commit controller would treat the rollbacks as dropped.
    let mut notes = Vec::new();
    for commit in done {
        if let Some(bad) = commit.reverts.as_deref().and_then(CommitId::parse) {
            let outcome = failure::RevertOutcome {
                state: RevertState::Pushed,
                commit: Some(commit.id),
                why: String::new(),
            };
            notes.extend(failure::settle(
                view,
                &CommitName::new(source, &bad),
                outcome,
                &mut batch,
            ));
        }
    }
    [batch.into_commands(), notes].concat()
}

/// The commands that record why a push failed, if it is still due.
pub fn postponed(view: &View, source: &str, push: &PendingPush, why: &str) -> Vec<Command> {
    if next_push(view, source).as_ref() != Some(push) {
        return Vec::new();
    }
    let batch = update(view, source, |unpushed| why.clone_into(&mut unpushed.why));
    batch.map(Batch::into_commands).unwrap_or_default()
}

/// The commands that record that the repository rejected a push, and the branch that took the
/// commits instead.
pub fn rejected(
    view: &View,
    source: &str,
    push: &PendingPush,
    why: &str,
    branch: Option<&str>,
) -> Vec<Command> {
    if next_push(view, source).as_ref() != Some(push) {
        return Vec::new();
    }
    let batch = update(view, source, |unpushed| {
        (unpushed.rejected, unpushed.why) = (true, why.to_owned());
        unpushed.proposed_on = branch.map(str::to_owned);
    });
    batch.map(Batch::into_commands).unwrap_or_default()
}

/// The commands that release the held commits of a source for pushing.
pub fn released(view: &View, source: &str) -> Vec<Command> {
    let release = |all: &mut UnpushedCommits| all.commits.iter_mut().for_each(|c| c.held = None);
    update(view, source, release).map(Batch::into_commands).unwrap_or_default()
}

/// The unpushed commits on a new tip of the branch.
#[derive(Clone, Debug)]
pub struct Rebase {
    /// The latest commit and the list of all; `None` if no commit is left.
    pub commits: Option<(CommitId, UnpushedCommits)>,
    /// The commits that were dropped.
    pub dropped: Vec<DroppedCommit>,
}

/// Repeats the unpushed commits of a source on `tip`. An automatic rollback is dropped if the
/// branch has changed the template or configuration that failed, or asks for another attempt. Any
/// other commit is dropped if the branch has set a field that it sets.
pub fn rebase(
    repository: &mut RepositoryView<'_>,
    tip: &CommitId,
) -> Result<Rebase, RepositoryError> {
    let (view, source) = (repository.view, repository.source);
    let mut rebase = Rebase { commits: None, dropped: Vec::new() };
    let Some((unpushed, base)) = of(view, source).zip(base(view, source)) else {
        return Ok(rebase);
    };
    let new = NewCommits::read(repository, &base, tip)?;
    let retries = new.iter().flat_map(|new| &new.all).any(|c| failure::requests_retry(&c.settings));
    let (before, after) = (repository.objects(&base)?, repository.objects(tip)?);
    let is_overtaken = |bad: &str| {
        let commit = CommitId::parse(bad).and_then(|bad| view.commit_of(source, &bad));
        let fault = commit.and_then(|commit| commit.status.failure.as_ref()).map(Fault::of_failure);
        let mut failed = fault.iter().flat_map(|fault| &fault.objects);
        retries || failed.any(|key| template::changes_version(&before, &after, key))
    };
    let (mut parent, mut newest, mut commits) = (base, tip.clone(), Vec::new());
    for commit in &unpushed.commits {
        let Some(id) = CommitId::parse(&commit.id) else { continue };
        let changes = [Change { from: std::mem::replace(&mut parent, id.clone()), to: id.clone() }];
        let replay = Replay { changes: &changes, onto: &newest, directory: "", namespaces: &[] };
        let replayed = match replay.run(repository) {
            Ok(replayed) => Some(replayed),
            Err(ReplayError::Conflict(_)) => None,
            Err(ReplayError::Repository(error)) => return Err(error),
        };
        if let Some(replayed) = replayed.as_ref().filter(|replayed| !replayed.is_overridden)
            && repository.git.changed_files(&newest, &replayed.files)?.is_empty()
        {
            continue;
        }
        let kept = replayed.filter(|replayed| match commit.reverts.as_deref() {
            Some(bad) => !is_overtaken(bad),
            None => !replayed.is_overridden,
        });
        let Some(replayed) = kept else {
            rebase.dropped.push(dropped(commit, tip));
            continue;
        };
        newest = repository.git.recommit(&id, &newest, &replayed.files)?;
        commits.push(UnpushedCommit { id: newest.to_string(), ..commit.clone() });
    }
    // Commits that undo each other, such as a freeze and its end, need not wait for a merge.
    if !commits.is_empty() && !repository.git.changed_files(tip, &newest)?.is_empty() {
        let all = UnpushedCommits { base: tip.to_string(), commits, ..UnpushedCommits::default() };
        rebase.commits = Some((newest, all));
    }
    Ok(rebase)
}

/// All unpushed commits of a source, as dropped in favor of `tip`.
pub fn all_dropped(view: &View, source: &str, tip: &CommitId) -> Vec<DroppedCommit> {
    let commits = of(view, source).into_iter().flat_map(|unpushed| &unpushed.commits);
    commits.map(|commit| dropped(commit, tip)).collect()
}

fn dropped(commit: &UnpushedCommit, tip: &CommitId) -> DroppedCommit {
    let UnpushedCommit { id, subject, .. } = commit.clone();
    DroppedCommit { id, subject, conflicts_with: tip.to_string(), dropped_at: 0 }
}

/// The name prefix of a source's Secrets. The source's name may be too long to include.
fn prefix(source: &str) -> String {
    format!("mainstay-unpushed-{:016x}-", fnv1a(source.as_bytes()))
}

fn packs(view: &View, prefix: String) -> impl Iterator<Item = &Object> {
    let all = view.of_kind(&GroupKind::of::<Secret>(), Some(NAMESPACE));
    all.filter(move |secret| secret.key().name.starts_with(&prefix))
}

/// The commands that store the Git pack with the unpushed commits up to `commit`, one entry each.
pub fn store_pack(commit: &CommitName, pack: &[u8]) -> Result<Vec<Command>, ObjectError> {
    let part = |(index, bytes): (usize, &[u8])| {
        let secret = Secret {
            metadata: ObjectMeta {
                name: Some(format!("{}{}-{index:04}", prefix(&commit.source), commit.id)),
                namespace: Some(NAMESPACE.to_owned()),
                ..ObjectMeta::default()
            },
            type_: Some(PACK_TYPE.to_owned()),
            data: Some([("pack".to_owned(), ByteString(bytes.to_vec()))].into()),
            ..Secret::default()
        };
        let object = Object::of(&secret)?;
        Ok(Command::Write(vec![Op::Put { object, expect: Expect::Any, part: Part::Main }]))
    };
    pack.chunks(PART_BYTES_MAX).enumerate().map(part).collect()
}

/// The Git pack with the unpushed commits of a source; `None` without such commits.
pub fn pack(view: &View, source: &str) -> Option<Vec<u8>> {
    let head = &view.head_of(source).filter(|_| of(view, source).is_some())?.commit;
    let parts = packs(view, format!("{}{head}-", prefix(source)));
    let parts = parts.filter_map(|part| part.view::<Secret>()?.data.as_ref()?.get("pack"));
    Some(parts.flat_map(|bytes| bytes.0.iter().copied()).collect())
        .filter(|p: &Vec<u8>| !p.is_empty())
}

/// The Secrets with packs that a source does not need. One that is newer than the applied commit is
/// for a commit that is being accepted.
pub(crate) fn unused_packs<'a>(view: &'a View, source: &str) -> impl Iterator<Item = &'a Object> {
    let head = view.head_of(source);
    let used = head.filter(|_| of(view, source).is_some());
    let used = used.map(|head| format!("{}{}-", prefix(source), head.commit));
    let revision = head.map(|head| head.revision);
    packs(view, prefix(source)).filter(move |secret| {
        revision.is_none_or(|revision| secret.revision() < revision)
            && used.as_ref().is_none_or(|used| !secret.key().name.starts_with(used))
    })
}
