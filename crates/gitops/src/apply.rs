//! Step 5: proposes a validated commit to the Raft log, or records why it is rejected.

use std::sync::PoisonError;

use delivery::admit::Candidate;
use futures_util::FutureExt;
use leader::{CommitSync, CommitSyncWork, Verdict};
use model::Problem;
use state::{Command, Refusal, View};

use crate::{
    clock,
    error::{Error, done},
    source::SourceSync,
    validate::webhooks,
};

/// What admission does when a webhook does not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Webhooks {
    /// The commit is recorded as waiting, and is retried.
    Awaited,
    /// It fails.
    Required,
    /// It continues: the commit that is rolled back may have broken the webhook.
    IfReachable,
}

/// Maximum number of attempts to write the status of a commit while the commit controller writes it
/// too.
const WRITE_ATTEMPTS_MAX: u32 = 10;

impl SourceSync {
    /// Makes a rendered commit the head of its source after the commands of `first`, or records the
    /// freeze that blocks it or the reason for its rejection. The caller holds the commit lock.
    pub(crate) async fn apply_candidate(
        &self,
        view: &View,
        candidate: Candidate,
        first: Vec<Command>,
        on_unreachable: Webhooks,
    ) -> Result<Verdict, Error> {
        let (source, commit) = (&self.name, candidate.commit.clone());
        let mut commit_sync = CommitSync::new(view, candidate, first);
        while let Some(work) = commit_sync.next(clock::now())? {
            match work {
                CommitSyncWork::Review => {
                    let Candidate { wanted, deletes, .. } = commit_sync.candidate();
                    let quota = self.store.quota();
                    if let Some(message) = quota.commit_rejection(view, wanted, deletes) {
                        commit_sync.refuse(vec![Problem { message, ..Problem::default() }]);
                        continue;
                    }
                    let caller = self.store.webhook_caller();
                    let review = webhooks::review(&*caller, view, commit_sync.candidate());
                    match review.boxed().await {
                        Err(Error::Webhook(problem)) if on_unreachable == Webhooks::IfReachable => {
                            commit_sync.candidate().warnings.push(problem);
                        }
                        Err(Error::Webhook(problem))
                            if on_unreachable == Webhooks::Awaited
                                && !commit_sync.candidate().is_head(view) =>
                        {
                            commit_sync.candidate().wait_for(problem);
                        }
                        objections => commit_sync.refuse(objections?),
                    }
                    if commit_sync.candidate().problems.is_empty() {
                        let problems =
                            self.record_releases(view, commit_sync.candidate()).boxed().await?;
                        commit_sync.refuse(self.explained(problems));
                    }
                }
                CommitSyncWork::Propose(commands) => {
                    let outcomes = self.store.propose(commands).await?;
                    let ended = commit_sync.ended(outcomes, |problems| self.explained(problems));
                    ended.map_err(Error::Refused)?;
                }
            }
        }
        let Candidate { held, problems, awaited, .. } = commit_sync.candidate();
        let (hold, problems) = (held.take(), problems.len());
        let awaited = awaited.take().map(|problem| problem.to_string());
        let verdict = commit_sync.verdict().unwrap_or(Verdict::Refused);
        let earlier = delivery::waiting::latest(view, source).zip(awaited.as_ref());
        let was_waiting =
            earlier.is_some_and(|((_, status), input)| status.message.ends_with(input));
        match verdict {
            Verdict::Admitted => {
                tracing::info!(event = "commit admitted", source, %commit);
                let mut known = self.render_cache.lock().unwrap_or_else(PoisonError::into_inner);
                known.iter_mut().for_each(|known| known.admitted(&commit));
            }
            // Each attempt at a waiting commit ends here.
            Verdict::Held if was_waiting => {}
            Verdict::Held => tracing::info!(
                event = "commit held", source, %commit, ?hold, ?awaited,
                "the commit is on hold and is not applied yet"
            ),
            Verdict::Refused => tracing::info!(event = "commit refused", source, %commit, problems),
        }
        Ok(verdict)
    }

    /// Adds the causes to problems of the last commit that was read.
    fn explained(&self, problems: Vec<Problem>) -> Vec<Problem> {
        if problems.is_empty() {
            return problems;
        }
        let known = self.render_cache.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match (known, self.mirror.reader()) {
            (Some(known), Ok(reader)) => {
                let context = self.render_context(&self.store.view());
                problems
                    .into_iter()
                    .map(|problem| known.explained(&reader, &context, problem))
                    .collect()
            }
            _ => problems,
        }
    }

    /// Proposes the commands that `commands` builds from the latest View, and retries on a conflict
    /// with another writer.
    pub(crate) async fn record(
        &self,
        commands: impl Fn(&View) -> Vec<Command>,
    ) -> Result<(), Error> {
        let mut attempts = 1;
        loop {
            let commands = commands(&self.store.view());
            if commands.is_empty() {
                return Ok(());
            }
            match done(self.store.propose(commands).await?) {
                Err(Error::Refused(Refusal::Conflict { .. })) if attempts < WRITE_ATTEMPTS_MAX => {
                    attempts += 1;
                }
                result => return result,
            }
        }
    }
}
