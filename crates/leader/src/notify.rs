//! The notifications for one receiver.

use model::Timestamp;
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
    Drop(u64),
}

/// Decides when to send which notification to a receiver: the oldest first, retrying each until it
/// is accepted.
#[derive(Clone, Debug)]
pub struct Notifier {
    receiver: String,
    retry: Retry,
}

impl Notifier {
    /// For the receiver with this name in the servers' configuration.
    pub fn new(receiver: &str) -> Self {
        Self { receiver: receiver.to_owned(), retry: Retry::up_to(PAUSE_SECONDS_MAX) }
    }

    /// The next task, if one is due. The View must reflect the result of the previous task.
    pub fn next(&self, view: &View, now: Timestamp) -> Option<NotificationTask> {
        if self.retry.is_pause(now) {
            return None;
        }
        let (id, notice) = view.due_notifications(&self.receiver).next()?;
        let is_old = notice.at.plus_seconds(AGE_SECONDS_MAX) < now;
        Some(if is_old {
            NotificationTask::Drop(id)
        } else {
            NotificationTask::Send(id, notice.clone().into())
        })
    }

    /// When to request the next task if State does not change first; `None` when no notification is
    /// pending.
    pub fn wake_at(&self, view: &View, now: Timestamp) -> Option<Timestamp> {
        let waits = view.due_notifications(&self.receiver).next().is_some();
        waits.then(|| self.retry.at(now).unwrap_or(now))
    }

    /// Records whether the notification has left the outbox.
    pub fn ended(&mut self, is_done: bool, now: Timestamp) {
        match is_done {
            true => self.retry.succeeded(),
            false => self.retry.failed(now),
        }
    }
}
