//! The notifications for one receiver.

use std::collections::BTreeMap;

use kinds::NoticeKind;
use model::{CommitName, Timestamp};
use state::{Notice, View};

use super::retry::Retry;

/// Maximum seconds between two attempts to deliver a notification.
const PAUSE_SECONDS_MAX: u64 = 300;

/// Seconds after which an undelivered notification is no longer useful: a day.
const AGE_SECONDS_MAX: i64 = 24 * 3600;

/// The next task for a receiver. Afterwards, the notification with this number is removed from the
/// outbox (`Command::Done`).
#[derive(Clone, Debug)]
pub enum NotificationTask {
    /// Send the notification.
    Send(u64, Box<Notice>),
    /// Send nothing: the notification is too old.
    Drop(u64, CommitName),
}

impl NotificationTask {
    /// The commit that the notification is about.
    pub fn commit(&self) -> &CommitName {
        match self {
            Self::Send(_, notice) => &notice.commit,
            Self::Drop(_, commit) => commit,
        }
    }
}

/// Decides when to send which notification to a receiver: the oldest first, retrying each until it
/// is accepted. A Git host keeps a status for each commit, so there the order holds only within a
/// commit, and one that fails does not delay the others.
#[derive(Clone, Debug)]
pub struct Notifier {
    receiver: String,
    is_git_host: bool,
    /// The backoff of the whole receiver.
    retry: Retry,
    /// For a Git host: the backoff of each commit whose status has failed.
    failing: BTreeMap<CommitName, Retry>,
}

impl Notifier {
    /// For the receiver with this name in the servers' configuration.
    pub fn new(receiver: &str, kind: NoticeKind) -> Self {
        Self {
            receiver: receiver.to_owned(),
            is_git_host: !matches!(kind, NoticeKind::Webhook | NoticeKind::Slack),
            retry: Retry::up_to(PAUSE_SECONDS_MAX),
            failing: BTreeMap::new(),
        }
    }

    /// The next task, if one is due. The View must reflect the result of the previous task.
    pub fn next(&self, view: &View, now: Timestamp) -> Option<NotificationTask> {
        let (id, notice) =
            self.sendable(view).find(|(_, notice)| !self.retry_of(notice).is_pause(now))?;
        let is_old = notice.at.plus_seconds(AGE_SECONDS_MAX) < now;
        Some(if is_old {
            NotificationTask::Drop(id, notice.commit.clone())
        } else {
            NotificationTask::Send(id, notice.clone().into())
        })
    }

    /// When to request the next task if State does not change first; `None` when no notification is
    /// pending.
    pub fn wake_at(&self, view: &View, now: Timestamp) -> Option<Timestamp> {
        self.sendable(view).map(|(_, notice)| self.retry_of(notice).at(now).unwrap_or(now)).min()
    }

    /// Records whether the notification of a task about this commit has left the outbox.
    pub fn ended(&mut self, commit: &CommitName, is_done: bool, now: Timestamp) {
        if is_done {
            self.failing.remove(commit);
            return self.retry.succeeded();
        }
        // The repeated failure of one commit says nothing new about the receiver.
        if !self.failing.contains_key(commit) {
            self.retry.failed(now);
        }
        if self.is_git_host {
            self.failing
                .entry(commit.clone())
                .or_insert(Retry::up_to(PAUSE_SECONDS_MAX))
                .failed(now);
        }
    }

    /// The pending notifications, except those for commits that a Git host does not have yet.
    fn sendable<'a>(&'a self, view: &'a View) -> impl Iterator<Item = (u64, &'a Notice)> {
        view.due_notifications(&self.receiver).filter(|(_, notice)| {
            let unpushed = delivery::unpushed::of(view, &notice.commit.source);
            let unpushed = unpushed.filter(|all| self.is_git_host && all.proposed_on.is_none());
            unpushed.is_none_or(|all| {
                all.commits.iter().all(|commit| commit.id != notice.commit.id.as_str())
            })
        })
    }

    fn retry_of(&self, notice: &Notice) -> &Retry {
        self.failing.get(&notice.commit).unwrap_or(&self.retry)
    }
}
