//! Turns API writes into an applied commit.
//!
//! The writes edit the files of the applied commit, and the push only succeeds on top of that
//! commit. When the branch has moved, the leader first applies the new commits and then repeats the
//! writes on them, so changes by other authors are kept (docs/adr/0021-writes-become-commits.md).
//! An operational write that cannot be pushed now is applied first and pushed later
//! (docs/adr/0075-unpushed-commits.md).

use delivery::{freeze, unpushed};
use kinds::{CommitState, GitSource};
use model::{CommitFailure, CommitId, Problem};
use state::{MAIN_SOURCE, View};

/// Maximum pushes of one commit: each retry means that another push came between mainstay's fetch
/// and its push.
const PUSHES_MAX: usize = 10;

/// The failure while there is no applied commit to change.
const NOTHING_YET: &str = "no commit has been applied from Git yet";

/// How the writes of a commit are handled when it cannot be pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// They fail.
    Change,
    /// They change a Freeze: on the commit that it blocks, or else as an operation.
    Freeze,
    /// They are applied without the branch.
    Operation,
}

impl WriteKind {
    /// Whether the writes take effect even if the branch does not get them.
    pub fn is_urgent(self) -> bool {
        self != Self::Change
    }
}

/// The next work for a commit of writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteWork {
    /// Fetch the branch, sync its tip, and call [`Writer::fetched`].
    Fetch,
    /// Edit the files of this commit, push the result on top of it, and call [`Writer::pushed`].
    /// Without a commit, the push creates the branch.
    Push(Option<CommitId>),
    /// Edit the files of this commit, apply the result as an unpushed commit, and call
    /// [`Writer::pushed`].
    Apply(CommitId),
    /// Sync the pushed commit.
    Admit(CommitId),
    /// Check again when State has changed, and give up with this failure after a while.
    Wait(CommitFailure),
    /// Report to the writers that this commit contains their writes.
    Answer(CommitId),
}

/// The result of a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushEnd {
    /// The commit is on the branch.
    Done(CommitId),
    /// The commit is applied, and is pushed later.
    Applied(CommitId),
    /// The files have the changes already.
    Nothing,
    /// The branch has another tip.
    Moved,
}

/// Decides on which commit writes are made, how often they are tried, and the result for the
/// writers.
#[derive(Clone, Debug)]
pub struct Writer {
    source: String,
    kind: WriteKind,
    /// The tip of the branch at the last fetch.
    tip: Option<CommitId>,
    pushes: usize,
    step: Step,
}

#[derive(Clone, Debug)]
enum Step {
    Begin,
    Fetch,
    Push,
    Apply,
    Admit(CommitId),
    Judge(CommitId),
    /// Nothing had to be pushed.
    Keep,
}

impl Writer {
    /// For the writes of one commit. `tip` is that of the last fetch.
    pub fn new(source: &str, tip: Option<CommitId>, kind: WriteKind) -> Self {
        Self { source: source.to_owned(), kind, tip, pushes: 0, step: Step::Begin }
    }

    /// The next work, or the error for the writers.
    pub fn next(&mut self, view: &View) -> Result<WriteWork, CommitFailure> {
        let source = self.source.clone();
        let source = source.as_str();
        match self.step.clone() {
            Step::Begin if view.head_of(source).is_none() => Ok(WriteWork::Fetch),
            // The credentials of other sources may be read-only; their loops push afterwards.
            Step::Begin
                if self.kind == WriteKind::Operation
                    && (source != MAIN_SOURCE || is_behind(view)) =>
            {
                self.base(view).map(WriteWork::Apply)
            }
            // Most writes find the branch as it was, and need no fetch.
            Step::Begin if held_rollback(view, source).is_none() => {
                Ok(WriteWork::Push(Some(self.base(view)?)))
            }
            Step::Begin => Ok(WriteWork::Fetch),
            Step::Apply => self.head(view).map(WriteWork::Apply),
            Step::Fetch if self.pushes < PUSHES_MAX => Ok(WriteWork::Fetch),
            Step::Fetch => Err(CommitFailure::not_now(
                "the branch keeps being updated by other pushes; try again",
            )),
            Step::Push => {
                let Some(tip) = &self.tip else { return Ok(WriteWork::Push(None)) };
                let base = self.base(view)?;
                let is_on_tip = *tip == base || unpushed::base(view, source).as_ref() == Some(tip);
                match if is_on_tip {
                    held_rollback(view, source)
                } else {
                    Some(obstacle(view, source, tip))
                } {
                    None => Ok(WriteWork::Push(Some(base))),
                    Some(_) if self.kind.is_urgent() => self.head(view).map(WriteWork::Apply),
                    Some(failure) => Err(failure),
                }
            }
            Step::Admit(commit) => {
                self.step = Step::Judge(commit.clone());
                Ok(WriteWork::Admit(commit))
            }
            Step::Judge(commit) => after_sync(view, source, commit),
            Step::Keep => self.base(view).map(WriteWork::Answer),
        }
    }

    /// Notes the tip of the branch; `None` for a repository without any branch.
    pub fn fetched(&mut self, tip: Option<CommitId>) {
        (self.tip, self.step) = (tip, Step::Push);
    }

    /// Records that a fetch or a push failed; returns the failure unless the writes can proceed
    /// without it.
    pub fn failed(&mut self, failure: CommitFailure) -> Result<(), CommitFailure> {
        self.step = Step::Apply;
        match failure {
            CommitFailure::Unavailable(_) | CommitFailure::Forbidden(_)
                if self.kind.is_urgent() =>
            {
                Ok(())
            }
            failure => Err(failure),
        }
    }

    /// Records the result of a push.
    pub fn pushed(&mut self, end: PushEnd) {
        self.pushes += 1;
        self.step = match end {
            PushEnd::Done(commit) => Step::Admit(commit),
            PushEnd::Applied(commit) => Step::Judge(commit),
            PushEnd::Nothing => Step::Keep,
            PushEnd::Moved => Step::Fetch,
        };
    }

    /// The commit that the writes change: the applied one. While a freeze blocks the latest commit,
    /// a write to a Freeze changes the latest one, so that it can lift the freeze.
    pub fn base(&self, view: &View) -> Result<CommitId, CommitFailure> {
        let head = self.head(view)?;
        // The latest commit lacks a freeze that is not pushed.
        let is_on_tip =
            self.kind == WriteKind::Freeze && unpushed::of(view, &self.source).is_none();
        let held = self.tip.clone().filter(|tip| is_on_tip && is_frozen(view, &self.source, tip));
        Ok(held.unwrap_or(head))
    }

    fn head(&self, view: &View) -> Result<CommitId, CommitFailure> {
        let head = view.head_of(&self.source).ok_or_else(|| CommitFailure::not_now(NOTHING_YET))?;
        Ok(head.commit.clone())
    }
}

/// Why a change cannot be made for a unit that has evaluated the tip. Its applied commit may be an
/// earlier one with the same files.
pub fn unit_obstacle(view: &View, unit: &str) -> Option<CommitFailure> {
    let Some(source) = view.get::<GitSource>("", unit) else { return Some(CommitFailure::Gone) };
    if unpushed::of(view, unit).is_some_and(|all| !all.rejected) {
        let why =
            format!("source {unit} has commits that are not pushed yet; see `mainstay status`");
        return held_rollback(view, unit).or_else(|| Some(CommitFailure::not_now(why)));
    }
    let latest = source.status.observed_commit.as_deref().and_then(CommitId::parse)?;
    let is_held =
        view.commit_of(unit, &latest).is_some_and(|c| c.status.state == CommitState::Held);
    (source.status.refused_commit.is_some() || is_held).then(|| obstacle(view, unit, &latest))
}

/// The failure for a write while a source does not apply its latest commit.
pub fn not_applied(source: &str, tip: &CommitId) -> CommitFailure {
    CommitFailure::Forbidden(format!(
        "the latest commit of source {source} ({}) is not applied; `mainstay status` shows why",
        tip.short()
    ))
}

/// Whether the last fetch from the main source got no response.
pub fn is_unreachable(view: &View) -> bool {
    let source = view.get::<GitSource>("", MAIN_SOURCE);
    let mut conditions = source.iter().flat_map(|source| &source.status.conditions);
    conditions.any(|c| c.type_ == "SourceReady" && ["Unreachable", "Timeout"].contains(&&*c.reason))
}

/// Whether a push would most likely fail or be slow now, and may succeed later.
fn is_behind(view: &View) -> bool {
    unpushed::of(view, MAIN_SOURCE).map_or_else(|| is_unreachable(view), |all| !all.rejected)
}

/// The failure for a write on top of a rollback that must not be pushed.
fn held_rollback(view: &View, source: &str) -> Option<CommitFailure> {
    let commits = &unpushed::of(view, source)?.commits;
    let why = commits.iter().find_map(|commit| commit.held.as_ref())?;
    Some(CommitFailure::Forbidden(format!(
        "the cluster has applied a rollback that is not on the branch ({why}); push a fix, or push the rollback \
         with `mainstay rollback`"
    )))
}

/// The next task after a pushed commit was synced.
fn after_sync(view: &View, source: &str, commit: CommitId) -> Result<WriteWork, CommitFailure> {
    let is_head = view.head_of(source).is_some_and(|head| head.commit == commit);
    if is_head
        || unpushed::base(view, source).as_ref() == Some(&commit)
        || is_frozen(view, source, &commit)
    {
        return Ok(WriteWork::Answer(commit));
    }
    if let Some(known) = view.commit_of(source, &commit).filter(|known| known.status.is_waiting()) {
        let why = format!("commit {} was pushed, and is {}", commit.short(), known.status.message);
        return Err(CommitFailure::not_now(why));
    }
    let problems = problems(view, source, &commit);
    if !problems.is_empty() {
        return Err(CommitFailure::Refused(problems));
    }
    let late = format!("commit {} was pushed but has not been applied yet", commit.short());
    Ok(WriteWork::Wait(CommitFailure::not_now(late)))
}

/// The failure for a tip that is rejected or blocked: a commit on top of it would be too.
fn obstacle(view: &View, source: &str, tip: &CommitId) -> CommitFailure {
    let known = view.commit_of(source, tip);
    if known.is_none() && source != MAIN_SOURCE {
        return not_applied(source, tip);
    }
    if let Some(known) = known.filter(|known| known.status.is_waiting()) {
        // The details may be about objects that the writer cannot read.
        let (id, reason) = (tip.short(), &known.status.reason);
        return CommitFailure::not_now(format!(
            "the latest commit of source {source} ({id}) is not applied yet ({reason}); `mainstay status` shows why"
        ));
    }
    let hold = known.and_then(|known| known.status.hold.as_ref());
    if let Some(hold) = hold.filter(|_| is_frozen(view, source, tip)) {
        let why = format!("the latest commit ({}) is {}", tip.short(), freeze::hold_message(hold));
        return CommitFailure::Forbidden(why);
    }
    let message = format!(
        "the latest commit on the branch ({}) was rejected; fix or revert it first",
        tip.short()
    );
    let first = Problem { message, ..Problem::default() };
    CommitFailure::Refused([vec![first], problems(view, source, tip)].concat())
}

fn problems(view: &View, source: &str, commit: &CommitId) -> Vec<Problem> {
    let known = view.commit_of(source, commit);
    known.map(|known| known.status.problems.clone()).unwrap_or_default()
}

fn is_frozen(view: &View, source: &str, commit: &CommitId) -> bool {
    view.commit_of(source, commit).is_some_and(|known| known.status.is_frozen())
}
