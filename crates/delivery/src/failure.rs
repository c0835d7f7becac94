//! Failed rollouts: decides whether one is rolled back, records the state of its revert, and
//! prevents another rollout of the same content.
//!
//! The `Commit` object has all of this in `status.failure`, so that every leader decides in the
//! same way.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::batch::Batch;
use kinds::{
    BlockedRollback, Commit, CommitChanges, CommitFailure, CommitStatus, GitSource, OnFailure,
    RevertState, RolloutState, UnpushedCommits,
};
use model::{CommitId, CommitName, Key, Object, Problem, Timestamp, fnv1a, fnv1a_from};
use render::Manifests;
use state::{Command, OutboxItem, View};

use crate::{
    commit_conditions, evidence::evidence, health::Waiting, key_of, purpose, rollout::Membership,
    template,
};

/// The trailer that sets a commit's failure policy.
pub const ON_FAILURE_TRAILER: &str = "On-Failure";

/// The trailer that retries a rollout of content that failed before.
pub const RETRY_TRAILER: &str = "Retry-Failed";

/// The reason of a commit that is rejected because its content failed before.
pub const FAILED_BEFORE: &str = "FailedBefore";

/// The reason why a revert is not pushed under the policy `hold`.
pub(crate) const HELD_BY_POLICY: &str = "onFailure is set to hold";

/// Maximum number of problems that a commit's status lists; its message has the number of the
/// others.
pub(crate) const PROBLEMS_MAX: usize = 20;

/// Maximum number of failed workloads used to determine which commits caused the failure.
const WORKLOADS_MAX: usize = 200;

/// The reporter of events.
const REPORTER: &str = "commit-controller";

/// A workload that made a rollout fail.
pub(crate) struct FailedWorkload<'a> {
    pub(crate) key: &'a Key,
    membership: &'a Membership,
    /// The time since which it has been unavailable, if it is.
    away_since: Option<Timestamp>,
    /// The reason of its failure, in one word.
    pub(crate) reason: String,
    /// Its file and line, and the reason as a sentence.
    pub(crate) problem: Problem,
}

impl<'a> FailedWorkload<'a> {
    pub(crate) fn new(waiting: &'a Waiting, membership: &'a Membership, reason: &str) -> Self {
        let (key, away_since, problem) =
            (&waiting.key, waiting.away_since, waiting.problem.clone());
        Self { key, membership, away_since, reason: reason.to_owned(), problem }
    }

    /// Whether undoing its commits would return the workload to a version that worked.
    fn has_good_version(&self, view: &View, name: &CommitName, status: &CommitStatus) -> bool {
        // Condition timestamps only have one-second resolution.
        let admitted = status.timings.admitted_at.unwrap_or_default() / 1000;
        let broke_since = self.away_since.is_some_and(|since| since.0 / 1000 >= admitted);
        let can_be_undone = |id: &CommitId| {
            let Some(commit) = view.commit_of(&name.source, id) else { return false };
            let Some(rollout) = &commit.status.rollout else { return false };
            let stayed = rollout.state == RolloutState::Failed
                && commit.status.failure.is_none()
                && rollout.blocked.is_none();
            let base = rollout.base.as_deref().and_then(CommitId::parse);
            // An empty tree deletes nothing, so a source cannot return to one.
            let is_empty = |base: &Commit| {
                base.status.counts.is_empty() && base.status.changes == CommitChanges::default()
            };
            !stayed
                && base.is_some_and(|id| !view.commit_of(&name.source, &id).is_some_and(is_empty))
        };
        (broke_since || !self.membership.is_by_configuration)
            && self.membership.commits.iter().all(can_be_undone)
    }
}

/// The failure policy of a commit: from its trailer, or else from its source.
pub(crate) fn policy(view: &View, name: &CommitName, status: &CommitStatus) -> OnFailure {
    status.on_failure.unwrap_or_else(|| policy_of_source(view, &name.source))
}

/// The failure policy for commits without a trailer.
pub(crate) fn policy_of_source(view: &View, source: &str) -> OnFailure {
    view.get::<GitSource>("", source).and_then(|source| source.spec.on_failure).unwrap_or_default()
}

/// The least cautious policy of commits that are applied together, if it is not that of their
/// source. The rollback then follows the policies of those that turn out to be at fault.
pub(crate) fn least_cautious(
    of_source: OnFailure,
    commits: impl Iterator<Item = Option<OnFailure>>,
) -> Option<OnFailure> {
    let policies: Vec<OnFailure> = commits.map(|own| own.unwrap_or(of_source)).collect();
    let mut all = [OnFailure::Revert, OnFailure::Hold, OnFailure::Ignore].into_iter();
    all.find(|policy| policies.contains(policy)).filter(|policy| *policy != of_source)
}

/// The warning that a failed commit is not rolled back.
pub(crate) fn skipped(bad: &CommitId, why: &str) -> Problem {
    Problem { message: format!("{} was not rolled back: {why}", bad.short()), ..Problem::default() }
}

/// The record of a failed rollout that must be rolled back. `None` if no failed workload has a good
/// version to return to, or if the source leaves the decision to users.
pub(crate) fn of(
    view: &View,
    name: &CommitName,
    status: &CommitStatus,
    failed: &[FailedWorkload<'_>],
) -> Option<CommitFailure> {
    let revert = match policy(view, name, status) {
        OnFailure::Ignore => return None,
        OnFailure::Hold => RevertState::Held,
        OnFailure::Revert => RevertState::Due,
    };
    let failed = failed.iter().filter(|workload| workload.has_good_version(view, name, status));
    let failed: Vec<&FailedWorkload<'_>> = failed.take(WORKLOADS_MAX).collect();
    let commits: BTreeSet<&CommitId> = failed.iter().flat_map(|f| &f.membership.commits).collect();
    let commits =
        commits.into_iter().filter_map(|id| Some((id, view.commit_of(&name.source, id)?)));
    let mut commits: Vec<(&CommitId, &Commit)> = commits.collect();
    commits.sort_by_key(|(id, commit)| (**id == name.id, commit.status.timings.admitted_at));
    let (_, oldest) = commits.first()?;
    let live = || failed.iter().filter_map(|workload| view.object(workload.key));
    let mut objects: BTreeSet<Key> = failed.iter().map(|workload| workload.key.clone()).collect();
    objects.extend(live().flat_map(template::configuration));
    let is_namespaced = |hook: &Object| kinds::order(hook).hook.is_some_and(|h| h.is_namespaced);
    let namespaces = live().map(|o| is_namespaced(o).then(|| o.key().namespace.to_string()));
    let namespaces: BTreeSet<String> = namespaces.collect::<Option<_>>().unwrap_or_default();
    let files: BTreeSet<String> = failed.iter().map(|f| f.problem.file.clone()).collect();
    let problems: Vec<(&Key, &Problem)> = failed.iter().map(|f| (f.key, &f.problem)).collect();
    let digests = view.origins_in(&name.source).map(|(key, origin)| (key, origin.digest.clone()));
    Some(CommitFailure {
        good: oldest.status.rollout.as_ref()?.base.clone()?,
        problem: status.message.clone(),
        content: content(digests),
        files: files.into_iter().collect(),
        commits: commits.iter().map(|(id, _)| id.to_string()).collect(),
        objects: objects.iter().map(Key::to_path).collect(),
        namespaces: namespaces.into_iter().collect(),
        evidence: evidence(view, &name.source, &problems),
        revert,
        ..CommitFailure::default()
    })
}

/// The failure policy in the last trailer with this name.
pub(crate) fn on_failure(trailers: &[(String, String)]) -> Result<Option<OnFailure>, Problem> {
    let mut found =
        trailers.iter().rev().filter(|(k, _)| k.eq_ignore_ascii_case(ON_FAILURE_TRAILER));
    let Some((_, text)) = found.next() else { return Ok(None) };
    match text.trim().to_ascii_lowercase().as_str() {
        "revert" => Ok(Some(OnFailure::Revert)),
        "hold" => Ok(Some(OnFailure::Hold)),
        "ignore" => Ok(Some(OnFailure::Ignore)),
        _ => Err(Problem {
            message: format!(
                "{ON_FAILURE_TRAILER}: invalid value {text:?}: use revert, hold or ignore"
            ),
            ..Problem::default()
        }),
    }
}

/// A digest of a commit's objects and their content, independent of their files.
fn content<'a>(objects: impl Iterator<Item = (&'a Key, String)>) -> String {
    let sorted: BTreeMap<String, String> =
        objects.map(|(key, digest)| (key.to_string(), digest)).collect();
    let begin = fnv1a(b"content");
    let sum = sorted.iter().fold(begin, |sum, (key, digest)| {
        fnv1a_from(fnv1a_from(sum, key.as_bytes()), digest.as_bytes())
    });
    format!("{sum:016x}")
}

/// An earlier failure of the same objects.
#[derive(Clone, Debug)]
pub(crate) struct Repetition {
    /// The commit whose rollout failed.
    pub(crate) commit: CommitId,
    /// The digest of the objects.
    pub(crate) content: String,
}

/// The failure of a commit of the same source with the same objects, unless these objects have been
/// rolled out successfully since.
pub(crate) fn repeated(
    view: &View,
    manifests: &Manifests,
    commit: &CommitName,
) -> Option<Repetition> {
    let all = || view.commits_of(&commit.source);
    // A source other than the main source may retry the failed commit itself, with a changed spec.
    let failed: Vec<(CommitName, &CommitStatus)> = all()
        .map(|(name, _, earlier)| (name, &earlier.status))
        .filter(|(name, status)| status.failure.is_some() && (name != commit || !commit.is_main()))
        .collect();
    if failed.is_empty() {
        return None;
    }
    let digests = manifests.objects().map(|(key, found)| (key, format!("{:032x}", found.digest)));
    let content = content(digests);
    let is_same =
        |status: &CommitStatus| status.failure.as_ref().is_some_and(|f| f.content == content);
    let same = failed.into_iter().filter(|(_, status)| is_same(status));
    let (name, failed) = same.max_by_key(|(_, status)| status.timings.admitted_at)?;
    let has_recovered = all().map(|(.., later)| &later.status).any(|later| {
        let rollout = later.rollout.as_ref().filter(|rollout| rollout.retried_content == content);
        rollout.is_some_and(|rollout| rollout.state == RolloutState::Complete)
            && later.timings.admitted_at > failed.timings.admitted_at
    });
    (!has_recovered).then_some(Repetition { commit: name.id, content })
}

/// Whether a commit asks for another rollout of content that failed.
pub(crate) fn requests_retry(trailers: &[(String, String)]) -> bool {
    purpose::trailer(trailers, RETRY_TRAILER).is_some_and(|value| value.eq_ignore_ascii_case("yes"))
}

/// The problem of a commit whose content failed before.
pub(crate) fn repeats(view: &View, source: &str, earlier: &CommitId) -> Problem {
    let commit = view.commit_of(source, earlier);
    let why = commit.and_then(|c| c.status.failure.as_ref()).map(|f| f.problem.clone());
    let message = format!(
        "has the same content as {}, whose rollout failed ({}): fix the failure, or retry with the trailer \
         {RETRY_TRAILER}: yes",
        earlier.short(),
        why.unwrap_or_default()
    );
    Problem { message, ..Problem::default() }
}

/// The state of a revert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RevertOutcome {
    pub(crate) state: RevertState,
    /// The commit that reverts the failed one, or that replaced it at the source.
    pub(crate) commit: Option<String>,
    /// The reason why the revert is not on the synced branch.
    pub(crate) why: String,
}

impl RevertOutcome {
    /// The state of the revert of `bad` if it is among the unpushed commits.
    pub(crate) fn of(unpushed: &UnpushedCommits, bad: &CommitId) -> Option<Self> {
        let revert =
            unpushed.commits.iter().find(|c| c.reverts.as_deref() == Some(bad.as_str()))?;
        let (state, why) = match (&revert.held, unpushed.rejected, &unpushed.proposed_on) {
            (Some(held), ..) => (RevertState::Held, held.clone()),
            (None, true, Some(_)) => (RevertState::Proposed, unpushed.why.clone()),
            (None, true, None) => (RevertState::Held, unpushed.why.clone()),
            (None, false, _) => (RevertState::Due, String::new()),
        };
        Some(Self { state, commit: Some(revert.id.clone()), why })
    }

    /// A revert that `head` has made unnecessary.
    pub(crate) fn overtaken(head: &CommitId) -> Self {
        Self { state: RevertState::Overtaken, commit: Some(head.to_string()), why: String::new() }
    }
}

/// Records the state of the revert of `bad` in `batch`; returns the command that updates the
/// commit's note, if that is due.
pub(crate) fn settle(
    view: &View,
    bad: &CommitName,
    outcome: RevertOutcome,
    batch: &mut Batch,
) -> Option<Command> {
    let object = view.object(&key_of(bad))?;
    let before = &object.view::<Commit>()?.status;
    let mut status = before.clone();
    let failure = status.failure.as_mut()?;
    let is_news = failure.revert != outcome.state;
    (failure.revert, failure.commit, failure.why) = (outcome.state, outcome.commit, outcome.why);
    status.message = message(bad, &status)?;
    if status == *before {
        return None;
    }
    commit_conditions::note(&mut status, object, view.applied_at());
    batch.status(object, &status);
    match outcome.state {
        _ if !is_news => return None,
        RevertState::Due => {}
        RevertState::Proposed | RevertState::Held => {
            batch.warning(object, REPORTER, "RevertNotPushed", status.message);
        }
        RevertState::Pushed | RevertState::Overtaken => {
            batch.event(object, REPORTER, "Reverted", status.message);
        }
    }
    Some(Command::Enqueue(OutboxItem::Note(bad.clone())))
}

/// The commands that record that a later commit changed the failed objects before the rollback of
/// `bad` was applied.
pub fn overtaken(view: &View, bad: &CommitName) -> Vec<Command> {
    let Some(head) = view.head_of(&bad.source) else { return Vec::new() };
    let mut batch = Batch::default();
    let note = settle(view, bad, RevertOutcome::overtaken(&head.commit), &mut batch);
    batch.into_commands().into_iter().chain(note).collect()
}

/// The commands that record why `bad` is not rolled back. It then stays, as with the policy
/// `ignore`.
pub fn abandon(view: &View, bad: &CommitName, why: &str) -> Vec<Command> {
    give_up(view, bad, why, |_| None)
}

/// As [`abandon`]; `blocked` makes the record that asks a person to decide.
pub(crate) fn give_up(
    view: &View,
    bad: &CommitName,
    why: &str,
    blocked: impl FnOnce(CommitFailure) -> Option<BlockedRollback>,
) -> Vec<Command> {
    let object = view.object(&key_of(bad));
    let Some((object, commit)) = object.and_then(|o| Some((o, o.view::<Commit>()?))) else {
        return Vec::new();
    };
    let mut status = commit.status.clone();
    let Some(failure) = status.failure.take() else { return Vec::new() };
    let warning = skipped(&bad.id, why);
    status.message = format!("{}; {}", failure.problem, warning.message);
    if let Some(rollout) = &mut status.rollout {
        rollout.message.clone_from(&status.message);
        rollout.blocked = blocked(failure);
    }
    status.warnings.insert(0, warning);
    commit_conditions::note(&mut status, object, view.applied_at());
    let mut batch = Batch::default();
    batch.status(object, &status);
    batch.warning(object, REPORTER, "RollbackSkipped", status.message);
    let mut commands = batch.into_commands();
    commands.push(Command::Enqueue(OutboxItem::Note(bad.clone())));
    commands
}

/// The message in the status of a commit that is rolled back; `None` for other commits.
pub(crate) fn message(bad: &CommitName, status: &CommitStatus) -> Option<String> {
    let failure = status.failure.as_ref()?;
    let by = failure.commit.as_deref().map(|id| id.get(..7).unwrap_or(id));
    let why = &failure.why;
    let outcome = match (failure.revert, by) {
        (_, None) => "rollback pending".to_owned(),
        (RevertState::Due, Some(by)) => {
            format!("rolled back by {by}, which has not been pushed yet")
        }
        (RevertState::Pushed, Some(by)) => format!("rolled back by {by}"),
        (RevertState::Proposed, Some(by)) => format!(
            "rolled back by {by}, which was not pushed ({why}): merge the branch \
             mainstay/revert/{bad}"
        ),
        (RevertState::Held, Some(by)) => format!(
            "rolled back by {by}, which was not pushed ({why}): push it with `mainstay rollback{}`, \
             revert {}, or push a fix",
            crate::source_option(&bad.source),
            bad.id.short()
        ),
        (RevertState::Overtaken, Some(by)) => format!("replaced by {by}"),
    };
    let hooks = status.rollout.iter().flat_map(|rollout| &rollout.hooks);
    let hooks: Vec<String> =
        hooks.filter_map(|path| Some(Key::parse(path).ok()?.to_string())).collect();
    let hooks = match hooks.as_slice() {
        [] => String::new(),
        hooks => format!("; the effects of {} are not undone", hooks.join(", ")),
    };
    Some(format!("{}; {outcome}{hooks}", failure.problem))
}
