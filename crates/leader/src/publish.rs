//! The status branch, the Git notes on commits, and the notifications for receivers.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZero,
};

use delivery::notices::NotificationReceiver;
use kinds::CommitState;
use model::{CommitId, CommitName, Revision, Timestamp};
use report::Burst;
use state::{Command, View};

use super::{push_budget::PushBudget, retry::Retry};

/// The pushes per minute that are reserved for a commit's result: the branch, and its note.
const RESERVED_PUSHES: usize = 2;

/// What the publisher is allowed to push. By default the branch is enabled and there is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublishPolicy {
    /// Whether the status branch is written; notes always are.
    pub has_branch: bool,
    /// Maximum pushes of the branch and the notes in any minute; at least 2, since a commit's note
    /// immediately follows the branch.
    pub pushes_per_minute: Option<NonZero<usize>>,
}

impl Default for PublishPolicy {
    fn default() -> Self {
        Self { has_branch: true, pushes_per_minute: None }
    }
}

/// The part of the status branch that a commit writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusScope {
    /// The files that have changed since the last commit.
    Changes,
    /// All files, because the branch has lost commits.
    All,
}

/// The next work of the publisher.
#[derive(Clone, Debug)]
pub enum PublishWork {
    /// Propose these commands, which add notifications to the outbox.
    Notify(Vec<Command>),
    /// Push this commit of the View's status, then propose that the View is exported.
    PushStatus(Box<View>, StatusScope),
    /// Write these notes, then propose these commands.
    Note(BTreeMap<CommitId, String>, Vec<Command>),
}

/// Decides when the status branch is updated, along with the related notes and notifications.
///
/// The branch is pushed before the notes, so that a note never describes a state that the branch
/// does not show yet. Receivers get their notifications together with the branch: a commit whose
/// record is still changing would be reported twice. Notifications do not wait when the push limit
/// delays the branch.
#[derive(Clone, Debug)]
pub struct Publisher {
    /// The receivers of notifications.
    receivers: Vec<NotificationReceiver>,
    /// Notes whose notifications are in the outbox: a note may wait for the remote longer than they
    /// do.
    with_notices: BTreeSet<u64>,
    burst: Burst,
    /// The changes since receivers were last notified.
    notice_burst: Burst,
    has_branch: bool,
    budget: PushBudget,
    retry: Retry,
    /// Whether the last attempt to write the branch and the notes wrote both.
    has_succeeded: bool,
    /// Whether the branch was created for a cluster that had none.
    has_started_here: bool,
    scope: StatusScope,
    step: Step,
}

/// The task that the caller is performing, for one View.
#[derive(Clone, Debug)]
enum Step {
    None,
    /// The branch alone.
    Begin(View),
    /// Only the notifications.
    NoticesAhead(View),
    Notices(View),
    Branch(View),
    Notes(View),
}

impl Publisher {
    /// A publisher for a new leader.
    pub fn new(receivers: Vec<NotificationReceiver>) -> Self {
        Self {
            receivers,
            with_notices: BTreeSet::new(),
            burst: Burst::default(),
            notice_burst: Burst::default(),
            has_branch: true,
            budget: PushBudget::default(),
            retry: Retry::default(),
            has_succeeded: false,
            has_started_here: false,
            scope: StatusScope::Changes,
            step: Step::None,
        }
    }

    /// The same publisher with another policy.
    #[must_use]
    pub fn with_policy(self, policy: PublishPolicy) -> Self {
        let budget = PushBudget::new(policy.pushes_per_minute);
        Self { has_branch: policy.has_branch, budget, ..self }
    }

    /// The next task, if one is due. [`ended`](Self::ended) must follow each task.
    pub fn next(&mut self, view: &View, now: Timestamp) -> Option<PublishWork> {
        self.burst.see(view, now);
        if self.retry.is_pause(now) {
            return None;
        }
        if matches!(self.step, Step::None) {
            self.step = self.begin(view, now)?;
        }
        loop {
            if let Some(work) = self.work(now) {
                return Some(work);
            }
            self.advance();
            if matches!(self.step, Step::None) {
                return None;
            }
        }
    }

    /// When to request the next task if State does not change first.
    pub fn wake_at(&mut self, view: &View, now: Timestamp) -> Option<Timestamp> {
        self.burst.see(view, now);
        let due = if self.is_first(view) {
            self.budget.free_at(1, now).unwrap_or(now)
        } else {
            let due = self.burst.due()?;
            let next = self.delayed_until(view, now).map(|free| {
                self.notice_burst.see(view, now);
                self.notice_burst.due().map_or(free, |notices| notices.min(free))
            });
            next.map_or(due, |next| next.max(due))
        };
        Some(self.retry.at(now).map_or(due, |again| again.max(due)))
    }

    /// Whether the branch shows everything, as far as this leader knows.
    pub fn is_idle(&self) -> bool {
        self.burst.due().is_none()
    }

    /// Whether the remote accepts the pushes, or none is needed.
    pub fn is_healthy(&self) -> bool {
        self.has_succeeded || self.is_idle()
    }

    /// Records that the branch has lost commits, so that the last task is repeated with all files.
    pub fn lost(&mut self) {
        self.scope = StatusScope::All;
    }

    /// Records the result of the last task. After a failure, everything that is then due is
    /// retried.
    pub fn ended(&mut self, is_done: bool, now: Timestamp) {
        // A push that failed counts too: it may have arrived.
        match &self.step {
            Step::Begin(_) | Step::Branch(_) => self.budget.spend(now),
            Step::Notes(view) if has_notes(view) => self.budget.spend(now),
            _ => {}
        }
        if is_done {
            self.advance();
        } else {
            (self.step, self.has_succeeded) = (Step::None, false);
            self.retry.failed(now);
        }
    }

    /// A user who starts a cluster looks for the branch, and the pods of a large commit take longer
    /// than a push, so the first commit does not wait for the end of its burst.
    fn is_first(&self, view: &View) -> bool {
        self.has_branch
            && !self.has_started_here
            && view.exported() == Revision(0)
            && view.head().is_some()
    }

    fn begin(&mut self, view: &View, now: Timestamp) -> Option<Step> {
        if self.is_first(view) {
            return self.budget.free_at(1, now).is_none().then(|| Step::Begin(view.clone()));
        }
        self.burst.due().filter(|at| *at <= now)?;
        if self.delayed_until(view, now).is_none() {
            return Some(Step::Notices(view.clone()));
        }
        self.notice_burst.see(view, now);
        let is_due = self.notice_burst.due().is_some_and(|at| at <= now);
        is_due.then(|| Step::NoticesAhead(view.clone()))
    }

    /// The time until which the limit of pushes delays a View; `None` if it does not.
    fn delayed_until(&mut self, view: &View, now: Timestamp) -> Option<Timestamp> {
        let pushes = usize::from(self.has_branch) + usize::from(has_notes(view));
        let reserve = if pushes == 0 || has_verdict(view) { 0 } else { RESERVED_PUSHES };
        self.budget.free_at(pushes + reserve, now)
    }

    /// The work of the present step; `None` when there is nothing to do.
    fn work(&self, now: Timestamp) -> Option<PublishWork> {
        match &self.step {
            Step::None => None,
            Step::NoticesAhead(view) | Step::Notices(view) => {
                let fresh = view.due_notes().filter(|(id, _)| !self.with_notices.contains(id));
                let notes: Vec<(u64, CommitName)> = fresh.map(|(id, c)| (id, c.clone())).collect();
                let commands = delivery::notices::notices(view, &self.receivers, &notes, now);
                (!commands.is_empty()).then_some(PublishWork::Notify(commands))
            }
            Step::Begin(view) | Step::Branch(view) => (self.has_branch
                && view.exported() < view.revision())
            .then(|| PublishWork::PushStatus(Box::new(view.clone()), self.scope)),
            Step::Notes(view) => {
                let done: Vec<Command> =
                    view.due_notes().map(|(id, _)| Command::Done(id)).collect();
                // Every other source has its own `NoteWriter`.
                let commits = view.due_notes().filter(|(_, name)| name.is_main());
                let text =
                    |(_, name): (u64, &CommitName)| (name.id.clone(), report::note(view, &name.id));
                (!done.is_empty()).then(|| PublishWork::Note(commits.map(text).collect(), done))
            }
        }
    }

    fn advance(&mut self) {
        self.step = match std::mem::replace(&mut self.step, Step::None) {
            Step::None => Step::None,
            Step::Begin(_) => {
                (self.has_started_here, self.scope) = (true, StatusScope::Changes);
                Step::None
            }
            Step::NoticesAhead(view) => {
                self.notified(&view);
                Step::None
            }
            Step::Notices(view) => {
                self.notified(&view);
                Step::Branch(view)
            }
            Step::Branch(view) => {
                self.scope = StatusScope::Changes;
                Step::Notes(view)
            }
            Step::Notes(view) => {
                self.burst.shown(&view);
                (self.retry, self.has_succeeded) = (Retry::default(), true);
                Step::None
            }
        };
    }

    fn notified(&mut self, view: &View) {
        self.with_notices = view.due_notes().map(|(id, _)| id).collect();
        self.notice_burst.shown(view);
    }
}

/// Whether a note must be pushed.
fn has_notes(view: &View) -> bool {
    view.due_notes().any(|(_, name)| name.is_main())
}

/// Whether a note that must be pushed has the result that a person waits for. Commits of other
/// sources do not count, so that no team can use up the reserve.
fn has_verdict(view: &View) -> bool {
    use CommitState::{Degraded, Healthy, Held, Refused};
    let commits = view.due_notes().filter(|(_, name)| name.is_main());
    let mut states = commits.filter_map(|(_, name)| Some(view.commit(name)?.status.state));
    states.any(|state| matches!(state, Healthy | Degraded | Refused | Held))
}

/// A commit for the status branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusCommit {
    /// Whether the files are all that the branch has.
    pub whole: bool,
    /// Whether the files build on earlier commits, which the branch must still have.
    pub continues: bool,
    /// The new content of each file; `None` for a file that is removed.
    pub files: BTreeMap<String, Option<Vec<u8>>>,
    /// The message, whose trailers name the cluster and the revision.
    pub message: String,
}

/// The commit that brings the status branch up to a View; `None` when no file differs. The cost
/// grows with the changes since the View's exported revision.
pub fn status_commit(view: &View, term: u64, scope: StatusScope) -> Option<StatusCommit> {
    let since = match scope {
        StatusScope::Changes => view.exported(),
        StatusScope::All => Revision(0),
    };
    let files = report::status_branch(view, since);
    let message = || report::status_commit_message(view, since, term);
    let differs = files.whole || !files.files.is_empty();
    let continues = since > Revision(0) && !files.whole;
    let (whole, files) = (files.whole, files.files);
    differs.then(|| StatusCommit { whole, continues, files, message: message() })
}
