//! Turns a write to an object of a unit into a commit on the branch that all units share.

use std::sync::{Arc, Mutex, PoisonError};

use apiserver::{CommitFailure, WriteRequest};
use git::Delivery;
use leader::WriteKind;
use model::CommitId;

use super::{class, deliver::remote_timeout, gather::WriteOutcome, of_git, unavailable};
use crate::{source::SourceSync, units::UnitSync};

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
        let _lock = self.top().lock_commits().await?;
        for _ in 0..PUSHES_MAX {
            let tip = self.sync_locked().await.map_err(unavailable)?;
            let view = unit.store.view();
            leader::unit_obstacle(&view, &unit.name, &tip).map_or(Ok(()), Err)?;
            let outcomes = Mutex::default();
            let made =
                unit.store_commit(view.clone(), Some(tip.clone()), requests.clone(), &outcomes);
            let made = made.await?;
            let outcome = outcomes.into_inner().unwrap_or_else(PoisonError::into_inner).pop();
            if let Some(WriteOutcome::Refused(why)) = outcome {
                return Err(why);
            }
            let Some(made) = made else { return Ok(tip) };
            let (id, within) = (made.id.clone(), remote_timeout(WriteKind::Change));
            let delivery = unit.in_repository(&view, move |r| r.mirror.deliver(&tip, &id, within));
            match delivery.await.map_err(unavailable)?.map_err(|error| of_git(&error))? {
                Delivery::Moved => {}
                Delivery::Unconfirmed(error) => {
                    let why = format!("{}: {error}", super::BROKEN_OFF);
                    return Err(CommitFailure::not_now(why));
                }
                Delivery::Done => {
                    let tip = self.sync_locked().await.map_err(unavailable)?;
                    let obstacle = leader::unit_obstacle(&unit.store.view(), &unit.name, &tip);
                    return obstacle.map_or(Ok(made.id), Err);
                }
            }
        }
        Err(CommitFailure::not_now("the branch keeps being updated by other pushes; try again"))
    }
}
