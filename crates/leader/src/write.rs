//! The way of writes through the API to a commit that runs.
//!
//! The writes edit the files of the running commit, and the push only succeeds on top of that
//! commit. When the branch has moved, the leader first admits the new commits and then makes the
//! same writes on them, so changes of other authors are kept
//! (docs/adr/0021-writes-become-commits.md). An operational write that the branch cannot take now
//! is applied first and pushed later (docs/adr/0075-unpushed-commits.md).

use delivery::{freeze, unpushed};
use kinds::{Commit, CommitState, GitSource};
use model::{CommitFailure, CommitId, Problem};
use state::{MAIN_SOURCE, View};

/// Most pushes of one commit: each further one means that another push came between the fetch and
/// the push of mainstay.
const PUSHES_MAX: usize = 10;

/// The failure while there is no running commit to change.
const NOTHING_YET: &str = "nothing was admitted from Git yet";

/// What the writes of a commit may do when the branch cannot take it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// They fail.
    Change,
    /// They change a Freeze, and are made on the commit that it holds.
    Freeze,
    /// They are applied without the branch.
    Operation,
}

/// The next work for a commit of writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteWork {
    /// To fetch the branch, to sync its tip, and to call [`Writer::fetched`].
    Fetch,
    /// To edit the files of this commit, to push the result on top of it, and to call
    /// [`Writer::pushed`]. Without a commit, the push begins the branch.
    Push(Option<CommitId>),
    /// To edit the files of this commit, to admit the result as an unpushed commit, and to call
    /// [`Writer::pushed`].
    Apply(CommitId),
    /// To sync the pushed commit.
    Admit(CommitId),
    /// To ask again when State has changed, and after a while to give up with this failure.
    Wait(CommitFailure),
    /// To report to the writers that this commit has their writes.
    Answer(CommitId),
}

/// The end of a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushEnd {
    /// The commit is on the branch.
    Done(CommitId),
    /// The commit runs, and is pushed later.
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
    pub fn new(tip: Option<CommitId>, kind: WriteKind) -> Self {
        Self { kind, tip, pushes: 0, step: Step::Begin }
    }

    /// The next work, or the error for the writers.
    pub fn next(&mut self, view: &View) -> Result<WriteWork, CommitFailure> {
        match self.step.clone() {
            Step::Begin if view.head().is_none() => Ok(WriteWork::Fetch),
            Step::Begin if self.kind == WriteKind::Operation && is_behind(view) => {
                self.base(view).map(WriteWork::Apply)
            }
            // Most writes find the branch as it was, and need no fetch.
            Step::Begin if held_rollback(view).is_none() => {
                Ok(WriteWork::Push(Some(self.base(view)?)))
            }
            Step::Begin => Ok(WriteWork::Fetch),
            Step::Apply => self.base(view).map(WriteWork::Apply),
            Step::Fetch if self.pushes < PUSHES_MAX => Ok(WriteWork::Fetch),
            Step::Fetch => Err(CommitFailure::not_now("the branch keeps moving: try again")),
            Step::Push => {
                let Some(tip) = &self.tip else { return Ok(WriteWork::Push(None)) };
                let base = self.base(view)?;
                let is_on_tip =
                    *tip == base || unpushed::base(view, MAIN_SOURCE).as_ref() == Some(tip);
                match if is_on_tip { held_rollback(view) } else { Some(obstacle(view, tip)) } {
                    None => Ok(WriteWork::Push(Some(base))),
                    Some(_) if self.kind == WriteKind::Operation => Ok(WriteWork::Apply(base)),
                    Some(failure) => Err(failure),
                }
            }
            Step::Admit(commit) => {
                self.step = Step::Judge(commit.clone());
                Ok(WriteWork::Admit(commit))
            }
            Step::Judge(commit) => after_sync(view, commit),
            Step::Keep => self.base(view).map(WriteWork::Answer),
        }
    }

    /// Notes the tip of the branch; `None` for a repository without any branch.
    pub fn fetched(&mut self, tip: Option<CommitId>) {
        (self.tip, self.step) = (tip, Step::Push);
    }

    /// Notes that a fetch or a push failed; returns the failure unless the writes can do without.
    pub fn failed(&mut self, failure: CommitFailure) -> Result<(), CommitFailure> {
        self.step = Step::Apply;
        match failure {
            CommitFailure::Unavailable(_) if self.kind == WriteKind::Operation => Ok(()),
            failure => Err(failure),
        }
    }

    /// Notes the end of a push.
    pub fn pushed(&mut self, end: PushEnd) {
        self.pushes += 1;
        self.step = match end {
            PushEnd::Done(commit) => Step::Admit(commit),
            PushEnd::Applied(commit) => Step::Judge(commit),
            PushEnd::Nothing => Step::Keep,
            PushEnd::Moved => Step::Fetch,
        };
    }

    /// The commit that the writes change: the running one. While a freeze holds the newest commit,
    /// a write to a Freeze changes the newest one, so that it can end the freeze.
    pub fn base(&self, view: &View) -> Result<CommitId, CommitFailure> {
        let head = view.head().ok_or_else(|| CommitFailure::not_now(NOTHING_YET))?;
        let held =
            self.tip.as_ref().filter(|tip| self.kind == WriteKind::Freeze && is_held(view, tip));
        Ok(held.unwrap_or(&head.commit).clone())
    }
}

/// Whether the last fetch from the main source got no answer.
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
fn held_rollback(view: &View) -> Option<CommitFailure> {
    let commits = &unpushed::of(view, MAIN_SOURCE)?.commits;
    let why = commits.iter().find_map(|commit| commit.held.as_ref())?;
    Some(CommitFailure::Forbidden(format!(
        "the cluster runs a rollback that is not on the branch ({why}): push a fix, or push the \
         rollback with `mainstay rollback`"
    )))
}

/// What follows once a pushed commit was synced.
fn after_sync(view: &View, commit: CommitId) -> Result<WriteWork, CommitFailure> {
    let is_head = view.head().is_some_and(|head| head.commit == commit);
    if is_head
        || unpushed::base(view, MAIN_SOURCE).as_ref() == Some(&commit)
        || is_held(view, &commit)
    {
        return Ok(WriteWork::Answer(commit));
    }
    let problems = problems(view, &commit);
    if !problems.is_empty() {
        return Err(CommitFailure::Refused(problems));
    }
    let late = format!("commit {} is pushed and not admitted yet", commit.short());
    Ok(WriteWork::Wait(CommitFailure::not_now(late)))
}

/// The failure for a tip that is refused or held: a commit on top of it would be, too.
fn obstacle(view: &View, tip: &CommitId) -> CommitFailure {
    let hold = view.get::<Commit>("", tip.as_str()).and_then(|known| known.status.hold.as_ref());
    if let Some(hold) = hold.filter(|_| is_held(view, tip)) {
        let why =
            format!("commit {} is the newest, and {}", tip.short(), freeze::hold_message(hold));
        return CommitFailure::Forbidden(why);
    }
    let message = format!(
        "the newest commit of the branch, {}, was rejected: fix or revert it first",
        tip.short()
    );
    let first = Problem { message, ..Problem::default() };
    CommitFailure::Refused([vec![first], problems(view, tip)].concat())
}

fn problems(view: &View, commit: &CommitId) -> Vec<Problem> {
    let known = view.get::<Commit>("", commit.as_str());
    known.map(|known| known.status.problems.clone()).unwrap_or_default()
}

fn is_held(view: &View, commit: &CommitId) -> bool {
    let known = view.get::<Commit>("", commit.as_str());
    known.is_some_and(|known| known.status.state == CommitState::Held)
}
