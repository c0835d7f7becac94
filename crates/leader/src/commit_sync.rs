//! The entries that apply a rendered commit to State, or record why it was not applied.

use std::collections::VecDeque;

use delivery::{admit, admit::Candidate, freeze, waiting};
use model::{ObjectError, Problem, Timestamp};
use state::{Command, Outcome, Refusal, View};

/// Maximum times that the parts of a commit are rewritten because one of its objects changed
/// between the first and the last part.
const RESTARTS_MAX: u32 = 3;

/// The next work for a rendered commit.
#[derive(Clone, Debug)]
pub enum CommitSyncWork {
    /// Call webhooks for the [`candidate`](CommitSync::candidate), which they may mutate, and
    /// record their denials with [`CommitSync::refuse`].
    Review,
    /// Propose this entry, and record its outcomes with [`CommitSync::ended`].
    Propose(Vec<Command>),
}

/// The result of a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The commit is the head of its source.
    Admitted,
    /// A freeze blocks the commit, or it waits for an input.
    Held,
    /// The commit has problems, and its source stays on the previously applied commit.
    Refused,
}

/// Makes a rendered commit the head of its source, or records the freeze that blocks it or the
/// reasons why it is rejected.
#[derive(Clone, Debug)]
pub struct CommitSync {
    /// The View with which the candidate was compared.
    view: View,
    candidate: Candidate,
    /// The commands that come before those of the commit.
    first: Vec<Command>,
    entries: VecDeque<Vec<Command>>,
    /// The parts of the commit, for a restart.
    parts: Vec<Command>,
    restarts: u32,
    step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Begin,
    Validate,
    Apply,
    End(Verdict),
}

impl CommitSync {
    /// Creates a sync for a candidate that was compared with `view`. If it is accepted, the
    /// commands in `first` come before its own.
    pub fn new(view: &View, candidate: Candidate, first: Vec<Command>) -> Self {
        let (view, entries) = (view.clone(), VecDeque::new());
        Self { view, candidate, first, entries, parts: Vec::new(), restarts: 0, step: Step::Begin }
    }

    /// The next work, if some is left.
    pub fn next(&mut self, now: Timestamp) -> Result<Option<CommitSyncWork>, ObjectError> {
        let (view, candidate) = (&self.view, &mut self.candidate);
        if self.step == Step::Begin {
            if let Some(record) = freeze::record_hold(view, candidate)? {
                self.step = Step::End(Verdict::Held);
                self.entries.extend((!record.is_empty()).then_some(record));
            } else {
                self.step = Step::Validate;
                if candidate.problems.is_empty() {
                    return Ok(Some(CommitSyncWork::Review));
                }
            }
        }
        if self.step == Step::Validate {
            if candidate.problems.is_empty() {
                let commands = admit::admit(view, candidate, now)?;
                let parts = commands.iter().filter(|command| matches!(command, Command::Adopt(_)));
                self.parts = parts.cloned().collect();
                // The commands have the objects now, and a large commit has many.
                candidate.wanted = Vec::new();
                let all = self.first.drain(..).chain(commands);
                self.entries = all.map(|command| vec![command]).collect();
                self.step = Step::Apply;
            } else if let Some(record) = waiting::record_wait(view, candidate)? {
                self.entries = (!record.is_empty()).then_some(record).into_iter().collect();
                self.step = Step::End(Verdict::Held);
            } else {
                let problems = candidate.problems.clone();
                let record = admit::refuse(view, candidate, problems, now)?;
                self.entries = (!record.is_empty()).then_some(record).into_iter().collect();
                self.step = Step::End(Verdict::Refused);
            }
        }
        let entry = self.entries.pop_front();
        if entry.is_none() && self.step == Step::Apply {
            self.step = Step::End(Verdict::Admitted);
        }
        Ok(entry.map(CommitSyncWork::Propose))
    }

    /// Records the outcomes of the last entry. When State rejects a part of the commit for its
    /// content, the commit is rejected with the problems that `explain` derives from the reasons.
    /// An outdated commit restarts; other rejections are errors.
    pub fn ended(
        &mut self,
        outcomes: Vec<Outcome>,
        explain: impl Fn(Vec<Problem>) -> Vec<Problem>,
    ) -> Result<(), Refusal> {
        let problems = match problems_of(outcomes) {
            Err(Refusal::Outdated { .. }) if self.restarts < RESTARTS_MAX => {
                self.restarts += 1;
                self.entries = self.parts.iter().map(|part| vec![part.clone()]).collect();
                return Ok(());
            }
            other => other?,
        };
        if !problems.is_empty() {
            self.step = Step::Validate;
            self.refuse(explain(problems));
        }
        Ok(())
    }

    /// Records reasons to reject the commit.
    pub fn refuse(&mut self, problems: Vec<Problem>) {
        self.candidate.problems.extend(problems);
    }

    /// The candidate, for webhooks.
    pub fn candidate(&mut self) -> &mut Candidate {
        &mut self.candidate
    }

    /// The result of the sync; `None` while work is left.
    pub fn verdict(&self) -> Option<Verdict> {
        match self.step {
            Step::End(verdict) => Some(verdict),
            _ => None,
        }
    }
}

/// The problems for which State rejects a part of a commit, worded for the commit's author; other
/// rejections are errors.
pub fn problems_of(outcomes: Vec<Outcome>) -> Result<Vec<Problem>, Refusal> {
    match outcomes.into_iter().next() {
        Some(Outcome::Refused(Refusal::Invalid { problems })) => Ok(problems),
        Some(Outcome::Refused(Refusal::Exhausted(message))) => {
            Ok(vec![Problem { message, ..Problem::default() }])
        }
        Some(Outcome::Refused(refusal)) => Err(refusal),
        Some(Outcome::Done(_)) | None => Ok(Vec::new()),
    }
}
