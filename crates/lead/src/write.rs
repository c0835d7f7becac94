//! The way of writes through the API to a commit that runs.
//!
//! The writes edit the files of the running commit, and the push only succeeds on top of that
//! commit. When the branch has moved, the leader first admits the new commits and then makes the
//! same writes on them, so changes of other authors are kept
//! (docs/adr/0021-writes-become-commits.md).

use kinds::{Commit, CommitState};
use model::{CommitFailure, CommitId, Problem};
use plan::delivery::freeze;
use state::View;

/// Most pushes of one commit: each further one means that another push came between the fetch and
/// the push of mainstay.
const PUSHES_MAX: usize = 10;

/// The failure while there is no running commit to change.
const NOTHING_YET: &str = "nothing was admitted from Git yet";

/// The next work for a commit of writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteWork {
    /// To fetch the branch, to consider its tip, and to call [`Writer::looked`].
    Look,
    /// To edit the files of this commit, to push the result on top of it, and to call
    /// [`Writer::pushed`]. Without a commit, the push begins the branch.
    Push(Option<CommitId>),
    /// To consider the pushed commit.
    Admit(CommitId),
    /// To ask again when State has changed, and after a while to give up with this failure.
    Wait(CommitFailure),
    /// To tell the writers that this commit has their writes.
    Answer(CommitId),
}

/// The end of a push that the remote has answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushEnd {
    /// The commit is on the branch.
    Done(CommitId),
    /// The files have the changes already.
    Nothing,
    /// The branch has another tip.
    Moved,
}

/// Decides on which commit writes are made, how often they are tried, and what the writers hear.
#[derive(Clone, Debug)]
pub struct Writer {
    changes_freeze: bool,
    /// The tip of the branch at the last fetch.
    tip: Option<CommitId>,
    pushes: usize,
    step: Step,
}

#[derive(Clone, Debug)]
enum Step {
    Begin,
    Look,
    Push,
    Admit(CommitId),
    Judge(CommitId),
    /// Nothing had to be pushed.
    Keep,
}

impl Writer {
    /// For the writes of one commit. `tip` is that of the last fetch.
    pub fn new(tip: Option<CommitId>, changes_freeze: bool) -> Self {
        Self { changes_freeze, tip, pushes: 0, step: Step::Begin }
    }

    /// The next work, or what the writers hear in place of an answer.
    pub fn next(&mut self, view: &View) -> Result<WriteWork, CommitFailure> {
        match self.step.clone() {
            Step::Begin if view.head().is_none() => Ok(WriteWork::Look),
            // Most writes find the branch as it was, and need no fetch.
            Step::Begin => Ok(WriteWork::Push(Some(self.base(view)?))),
            Step::Look if self.pushes < PUSHES_MAX => Ok(WriteWork::Look),
            Step::Look => Err(CommitFailure::not_now("the branch keeps moving: try again")),
            Step::Push => {
                let Some(tip) = &self.tip else { return Ok(WriteWork::Push(None)) };
                let base = self.base(view)?;
                if *tip == base {
                    Ok(WriteWork::Push(Some(base)))
                } else {
                    Err(obstacle(view, tip))
                }
            }
            Step::Admit(commit) => {
                self.step = Step::Judge(commit.clone());
                Ok(WriteWork::Admit(commit))
            }
            Step::Judge(commit) => judge(view, commit),
            Step::Keep => self.base(view).map(WriteWork::Answer),
        }
    }

    /// Notes the tip of the branch; `None` for a repository without any branch.
    pub fn looked(&mut self, tip: Option<CommitId>) {
        (self.tip, self.step) = (tip, Step::Push);
    }

    /// Notes the end of a push.
    pub fn pushed(&mut self, end: PushEnd) {
        self.pushes += 1;
        self.step = match end {
            PushEnd::Done(commit) => Step::Admit(commit),
            PushEnd::Nothing => Step::Keep,
            PushEnd::Moved => Step::Look,
        };
    }

    /// The commit that the writes change: the running one. While a freeze holds the newest commit,
    /// a write to a Freeze changes the newest one, so that it can end the freeze.
    pub fn base(&self, view: &View) -> Result<CommitId, CommitFailure> {
        let head = view.head().ok_or_else(|| CommitFailure::not_now(NOTHING_YET))?;
        let held = self.tip.as_ref().filter(|tip| self.changes_freeze && is_held(view, tip));
        Ok(held.unwrap_or(&head.commit).clone())
    }
}

/// What follows once a pushed commit was considered.
fn judge(view: &View, commit: CommitId) -> Result<WriteWork, CommitFailure> {
    if view.head().is_some_and(|head| head.commit == commit) || is_held(view, &commit) {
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
        let why = format!("commit {} is the newest, and {}", tip.short(), freeze::words(hold));
        return CommitFailure::Forbidden(why);
    }
    let message = format!("commit {} is the newest and does not run: mend that first", tip.short());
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
