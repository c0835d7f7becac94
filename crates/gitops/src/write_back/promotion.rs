//! The commits of `mainstay promote` and `mainstay approve`.

use apiserver::{Failure, Peer};
use delivery::{approval, new_commits::SOURCE_TRAILER};
use git::Message;
use model::{CommitId, CommitName};

use super::proposal::WRITE_BRANCHES;
use crate::{
    clock,
    error::api_failure,
    plan::{preview::PlanMode, revision::GIT_TIMEOUT},
    source::SourceSync,
    status::status_writer,
};

impl SourceSync {
    /// Merges a revision into the desired branch, unless the cluster would reject the result.
    /// `shown` is the commit of the revision that the user has reviewed.
    pub async fn promote(
        &self,
        revision: String,
        shown: Option<CommitId>,
        who: Peer,
    ) -> Result<CommitId, Failure> {
        let tip = self.resolve(revision.clone()).await?;
        if let Some(shown) = shown.filter(|shown| *shown != tip) {
            let (shown, tip) = (shown.short(), tip.short());
            return Err(Failure::conflict(format!(
                "{revision} has moved from {shown} to {tip}: review it again"
            )));
        }
        let plan = self.plan_commit(tip.clone(), PlanMode::Merged).await?;
        if !plan.problems.is_empty() {
            let text = format!("{revision} cannot be promoted");
            return Err(Failure::invalid(&text, plan.problems));
        }
        self.push_merged(tip, format!("Promote {revision}"), "mainstay promote", &who).await
    }

    /// Fast-forwards the desired branch to a commit, or merges that with this subject.
    pub(super) async fn push_merged(
        &self,
        tip: CommitId,
        subject: String,
        via: &str,
        who: &Peer,
    ) -> Result<CommitId, Failure> {
        let author = person(who);
        let message = Message {
            subject,
            body: format!("This merges commit {tip}."),
            trailers: vec![("Via".to_owned(), via.to_owned())],
        };
        let (mirror, from) = (self.mirror.clone(), tip.clone());
        let push = move || {
            mirror.promote(&from, &message, &author, &status_writer::committer(), GIT_TIMEOUT)
        };
        let pushed = tokio::task::spawn_blocking(push).await;
        match pushed.map_err(|e| Failure::internal(e.to_string()))? {
            Ok(pushed) => Ok(pushed.commit),
            Err(error) if error.is_rejection() => {
                Err(Failure::conflict(self.propose(&tip, &error).await))
            }
            Err(error) => Err(api_failure(&error)),
        }
    }

    /// Approves the latest commit, if it is only waiting for approval.
    pub async fn approve(
        &self,
        name: CommitName,
        reason: String,
        who: Peer,
    ) -> Result<CommitId, Failure> {
        let approval =
            approval::of_commit(&self.store.view(), &name, &reason).ok_or_else(|| {
                Failure::not_found(format!(
                    "source {} has not seen commit {}",
                    name.source, name.id
                ))
            })?;
        // A follower may not have fetched it yet.
        let tip = self.resolve(approval::tip_for(&self.store.view(), &name).to_string()).await?;
        let (mirror, author, commit) = (self.mirror.clone(), person(&who), name.id);
        let push = move || {
            let facts = mirror.reader()?.commit(&commit)?;
            let Some(approval) = approval else {
                let what = format!("commit {commit}");
                let reason = "is not waiting for approval".to_owned();
                return Err(git::Error::Argument { what, reason });
            };
            let source = (SOURCE_TRAILER.to_owned(), name.source.to_string());
            let trailers =
                vec![approval, source, ("Via".to_owned(), "mainstay approve".to_owned())];
            let message = Message {
                subject: format!("Approve \"{}\"", facts.subject),
                body: format!("{reason}\n\nThis approves commit {commit}."),
                trailers,
            };
            let committer = status_writer::committer();
            match mirror.approve(&tip, &message, &author, &committer, GIT_TIMEOUT) {
                Err(rejection @ git::Error::Rejected { .. }) => {
                    let branch =
                        format!("{WRITE_BRANCHES}approve-{}-{}", name.source, commit.short());
                    match mirror.propose_approval(
                        &branch,
                        &tip,
                        &message,
                        [&author, &committer],
                        GIT_TIMEOUT,
                    ) {
                        Ok(()) => Ok(Err((rejection, branch))),
                        Err(_) => Err(rejection),
                    }
                }
                result => result.map(Ok),
            }
        };
        let pushed = tokio::task::spawn_blocking(push).await;
        let pushed = pushed.map_err(|e| Failure::internal(e.to_string()))?;
        pushed.map_err(|e| api_failure(&e))?.map(|pushed| pushed.commit).map_err(
            |(rejection, branch)| {
                Failure::conflict(format!(
                    "{rejection}; the commit is not approved yet: {}",
                    self.how_to_merge(&branch)
                ))
            },
        )
    }
}

/// The caller as the author of a commit.
pub(super) fn person(who: &Peer) -> git::Person {
    let email = format!("{}@mainstay", who.user.replace(':', "."));
    git::Person { name: who.user.clone(), email, at: clock::now() }
}
