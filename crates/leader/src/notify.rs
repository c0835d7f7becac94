//! The notices for one receiver.

use model::Timestamp;
use state::{Notice, View};

use super::retry::Retry;

/// Longest pause in seconds between two attempts to deliver a notice.
const PAUSE_SECONDS_MAX: u64 = 300;

/// Seconds after which a notice that its receiver has not accepted is of no use any more: a day.
const AGE_SECONDS_MAX: i64 = 24 * 3600;

/// The next work for a receiver. After it, the notice with this number leaves the outbox
/// (`Command::Done`).
#[derive(Clone, Debug)]
pub enum NoticeWork {
    /// To send the notice.
    Send(u64, Box<Notice>),
    /// To send nothing: the notice is too old.
    Drop(u64),
}

/// Decides when a receiver gets which notice: the oldest first, and each until it is accepted.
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

    /// The next work, if some is due. The View must show how the work before ended.
    pub fn next(&self, view: &View, now: Timestamp) -> Option<NoticeWork> {
        if self.retry.is_pause(now) {
            return None;
        }
        let (id, notice) = view.due_notices(&self.receiver).next()?;
        let is_old = notice.at.plus_seconds(AGE_SECONDS_MAX) < now;
        Some(if is_old {
            NoticeWork::Drop(id)
        } else {
            NoticeWork::Send(id, notice.clone().into())
        })
    }

    /// When to ask for the next work if State does not change before; `None` when no notice waits.
    pub fn wake_at(&self, view: &View, now: Timestamp) -> Option<Timestamp> {
        let waits = view.due_notices(&self.receiver).next().is_some();
        waits.then(|| self.retry.at(now).unwrap_or(now))
    }

    /// Notes whether the notice has left the outbox.
    pub fn ended(&mut self, is_done: bool, now: Timestamp) {
        match is_done {
            true => self.retry.succeeded(),
            false => self.retry.failed(now),
        }
    }
}
