//! Turns a write to an object of a unit into a commit on the branch that all units share.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use apiserver::{CommitFailure, WriteRequest};
use git::Delivery;
use leader::{PushEnd, WriteKind};
use model::CommitId;
use tokio::time::timeout;

use super::{
    BROKEN_OFF, TOO_SLOW, WAIT_SECONDS_MAX, class, deliver::remote_timeout, gather::WriteOutcome,
    of_git, unavailable,
};
use crate::{
    source::SourceSync,
    units::{FetchedTip, UnitSync},
};

/// Maximum pushes of one write: each retry means that another push came first.
const PUSHES_MAX: usize = 10;

impl UnitSync {
    /// Makes a commit of a write, and applies it. Leader only.
    pub(crate) async fn commit(
        &self,
        unit: &SourceSync,
        request: WriteRequest,
    ) -> Result<CommitId, CommitFailure> {
        if class::kind(&request) == WriteKind::Operation {
            // Applied first, and rebased when it is pushed.
            return unit.commit(request).await;
        }
        unit.may_write()?;
        let requests: Arc<[WriteRequest]> = [class::with_scopes(request)].into();
        let mut turn = None;
        for _ in 0..PUSHES_MAX {
            let tip = self.evaluated_tip(&unit.name).await?;
            match unit.push_on(&tip, requests.clone()).await? {
                PushEnd::Nothing => return Ok(tip),
                // Writes to different units take turns only once they have collided.
                PushEnd::Moved if turn.is_none() => {
                    let waiting =
                        timeout(Duration::from_secs(WAIT_SECONDS_MAX), self.push_turn.lock());
                    turn = Some(waiting.await.map_err(|_| CommitFailure::not_now(TOO_SLOW))?);
                }
                PushEnd::Moved => {}
                PushEnd::Done(commit) | PushEnd::Applied(commit) => {
                    drop(turn);
                    return self.evaluated_tip(&unit.name).await.map(|_| commit.clone()).map_err(
                        |why| match why {
                            CommitFailure::Unavailable(why) => CommitFailure::not_now(format!(
                                "commit {} was pushed, but {why}",
                                commit.short()
                            )),
                            other => other,
                        },
                    );
                }
            }
        }
        Err(CommitFailure::not_now("the branch keeps being updated by other pushes; try again"))
    }

    /// Fetches, and returns the tip once the unit runs its files.
    async fn evaluated_tip(&self, unit: &str) -> Result<CommitId, CommitFailure> {
        let FetchedTip { id, is_accepted } = self.fetch().await.map_err(unavailable)?;
        if !is_accepted {
            return Err(leader::not_applied(&self.top().name, &id));
        }
        if !self.wait_for(&[unit.to_owned()], Duration::from_secs(WAIT_SECONDS_MAX)).await {
            let why = format!(
                "source {unit} has not synced its latest commit; `mainstay status` shows why"
            );
            return Err(CommitFailure::not_now(why));
        }
        leader::unit_obstacle(&self.top().store.view(), unit).map_or(Ok(id), Err)
    }
}

impl SourceSync {
    /// Makes the commit of a write on `tip`, and pushes it.
    async fn push_on(
        &self,
        tip: &CommitId,
        requests: Arc<[WriteRequest]>,
    ) -> Result<PushEnd, CommitFailure> {
        let _unrecorded = self.unrecorded_commits.read().await;
        let (view, outcomes) = (self.store.view(), Mutex::default());
        let made = self.store_commit(view.clone(), Some(tip.clone()), requests, &outcomes).await?;
        let outcome = outcomes.into_inner().unwrap_or_else(PoisonError::into_inner).pop();
        if let Some(WriteOutcome::Refused(why)) = outcome {
            return Err(why);
        }
        let Some(made) = made else { return Ok(PushEnd::Nothing) };
        let (tip, id, within) = (tip.clone(), made.id.clone(), remote_timeout(WriteKind::Change));
        let delivery = self.in_repository(&view, move |r| r.mirror.deliver(&tip, &id, within));
        match delivery.await.map_err(unavailable)? {
            Ok(Delivery::Done) => Ok(PushEnd::Done(made.id)),
            Ok(Delivery::Moved) => Ok(PushEnd::Moved),
            Ok(Delivery::Unconfirmed(error)) => {
                Err(CommitFailure::not_now(format!("{BROKEN_OFF}: {error}")))
            }
            Err(error) if error.is_rejection() => Err(self.propose_write(&made.id, &error).await),
            Err(error) => Err(of_git(&error)),
        }
    }
}
