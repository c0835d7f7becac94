//! Wakes the loops that fetch commits: after a webhook, and after a push by mainstay.
//!
//! Only the leader applies new commits, but a webhook can reach any server. So a server that learns
//! of new commits wakes its own loops, because it may become the leader soon, and notifies the
//! leader.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gitops::Sources;
use tokio::sync::Notify;

use super::Store;
use crate::http::leader_client::{SyncScope, request_sync};

/// The state of sync requests to the leader. Triggers that arrive during a request are coalesced
/// into one further request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum LeaderNotification {
    /// No request is in flight.
    #[default]
    Silent,
    /// A request that covers all triggers is in flight.
    Busy,
    /// A request is in flight, and this scope is sent next.
    Again(SyncScope),
}

impl LeaderNotification {
    /// Records a trigger; returns whether the caller must send a request.
    fn note(&mut self, news: SyncScope) -> bool {
        let begins = *self == Self::Silent;
        *self = match *self {
            Self::Silent => Self::Busy,
            Self::Busy => Self::Again(news),
            Self::Again(before) => Self::Again(before.max(news)),
        };
        begins
    }

    /// The scope of the next request, after the leader has received one.
    fn next(&mut self) -> Option<SyncScope> {
        match std::mem::take(self) {
            Self::Again(news) => {
                *self = Self::Busy;
                Some(news)
            }
            Self::Busy | Self::Silent => None,
        }
    }
}

/// The loops to wake.
#[derive(Clone)]
pub(super) struct SyncTrigger {
    pub(super) store: Store,
    /// Wakes the sync of the main source.
    pub(super) main: Arc<Notify>,
    /// Wakes the loop that plans branches.
    pub(super) branches: Arc<Notify>,
    pub(super) sources: Arc<Sources>,
    pub(super) notification: Arc<Mutex<LeaderNotification>>,
}

impl SyncTrigger {
    /// Wakes the loops of this server and of the leader.
    pub(super) fn send(&self, news: SyncScope) {
        self.here(news);
        if self.store.is_leader() || !self.lock().note(news) {
            return;
        }
        // The caller need not wait for the message: if it is lost, the next regular fetch finds the
        // commits.
        let this = self.clone();
        tokio::spawn(async move {
            let mut news = Some(news);
            while let Some(now) = news {
                this.notify_leader(now).await;
                news = this.lock().next();
            }
        });
    }

    async fn notify_leader(&self, news: SyncScope) {
        let leader = self.store.roles().borrow().leader.clone();
        let Some(leader) = leader.filter(|_| !self.store.is_leader()) else { return };
        if let Err(error) = request_sync(self.store.tls(), &leader, news).await {
            tracing::warn!(
                event = "leader not told to look", leader = leader.id, %error,
                "cannot ask the leader to sync; changes are picked up at the next poll"
            );
        }
    }

    fn lock(&self) -> MutexGuard<'_, LeaderNotification> {
        self.notification.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes the loops of this server.
    pub(super) fn here(&self, news: SyncScope) {
        if news == SyncScope::All {
            self.main.notify_one();
        }
        if news != SyncScope::Sources {
            self.branches.notify_one();
        }
        self.sources.nudge();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_notifications_to_the_leader_are_coalesced() {
        let mut notification = LeaderNotification::default();
        assert!(notification.note(SyncScope::Sources));
        for news in [SyncScope::Branches, SyncScope::All, SyncScope::Sources, SyncScope::Branches] {
            assert!(!notification.note(news));
        }
        assert_eq!((notification.next(), notification.next()), (Some(SyncScope::All), None));
        assert!(notification.note(SyncScope::Branches), "a later one starts a new sync");
        assert_eq!(notification.next(), None);
    }
}
