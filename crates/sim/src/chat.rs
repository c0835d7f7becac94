//! A chat that receives commit notifications, as scheduled by [`leader`].

use std::collections::BTreeMap;

use delivery::notices::NotificationReceiver;
use kinds::{Commit, CommitState, NoticeKind};
use leader::NotificationTask;
use model::CommitName;
use state::{Command, MAIN_SOURCE, Notice, View};

use super::{defect::Defect, world::World};

/// The name of the chat in the servers' configuration.
const NAME: &str = "chat";

/// A notification receiver.
#[derive(Clone, Debug, Default)]
pub(super) struct Chat {
    /// Whether the chat is unreachable.
    pub(super) is_down: bool,
    /// Whether notifications arrive, but their responses are lost.
    pub(super) is_mute: bool,
    /// The notifications by ID; a duplicate ID is ignored.
    notices: BTreeMap<String, (CommitName, CommitState)>,
    /// An ID shared by two different notifications.
    broken: Option<String>,
    /// The last state of each commit.
    latest: BTreeMap<CommitName, CommitState>,
}

impl Chat {
    /// The chat as a server knows it.
    pub(super) fn hearer(&self) -> NotificationReceiver {
        NotificationReceiver { name: NAME.to_owned(), kind: NoticeKind::Slack, sources: Vec::new() }
    }

    /// Receives a notification. Returns whether it is new, and fails if the sender gets no
    /// response.
    fn take(&mut self, id: String, notice: &Notice) -> Result<bool, &'static str> {
        if self.is_down {
            return Err("the chat is not responding");
        }
        let content = (notice.commit.clone(), notice.state);
        let before = self.notices.get(&id);
        if let Some(before) = before.filter(|before| **before != content) {
            self.broken =
                Some(format!("notification ID {id} was used for both {before:?} and {content:?}"));
        }
        let is_new = before.is_none();
        if is_new {
            self.latest.insert(content.0.clone(), content.1);
            self.notices.insert(id, content);
        }
        if self.is_mute { Err("the chat is not responding") } else { Ok(is_new) }
    }
}

impl World {
    /// Sends the notifications that are due.
    pub(super) fn notify(&mut self) {
        let clock = self.clocks().now;
        while let Some((leading, view)) = self.leads()
            && let Some(work) = leading.notifier.as_ref().and_then(|n| n.next(&view, clock))
        {
            let commit = work.commit().clone();
            let is_done = self.send_notification(&view, work);
            let notifier = self.leading.as_mut().and_then(|leading| leading.notifier.as_mut());
            let Some(notifier) = notifier else { return };
            notifier.ended(&commit, is_done, clock);
        }
    }

    /// Sends a notification. Returns whether it has left the outbox.
    fn send_notification(&mut self, view: &View, work: NotificationTask) -> bool {
        let id = match work {
            NotificationTask::Drop(id, _) => id,
            NotificationTask::Send(id, notice) => {
                let Some(chat) = &mut self.chat else { return false };
                let name = report::notification_id(view, &notice);
                let taken = chat.take(name, &notice);
                if let Ok(true) = taken {
                    let commit = self.story.names.of(notice.commit.id.as_str());
                    let text = format!("{commit} {}", report::state_word(notice.state));
                    self.story.tell(self.now, "notice", &text);
                }
                if taken.is_err() && self.planted != Some(Defect::EarlyNotice) {
                    return false;
                }
                if self.crash_between().is_err() {
                    return false;
                }
                id
            }
        };
        self.propose(vec![Command::Done(id)]).is_ok()
    }

    /// Checks that the chat was notified of the outcome of the latest commit, and of each rejected
    /// one.
    pub(super) fn check_notifications(&mut self, view: &View) {
        let Some(chat) = self.chat.as_ref().filter(|chat| !chat.is_down && !chat.is_mute) else {
            return;
        };
        if let Some(text) = chat.broken.clone() {
            return self.fail(text);
        }
        let Some(head) = view.head().filter(|_| view.outbox().next().is_none()) else { return };
        let state = view.commit_of(MAIN_SOURCE, &head.commit).map(|commit| commit.status.state);
        let latest = chat.latest.get(&CommitName::new(MAIN_SOURCE, &head.commit)).copied();
        let refused =
            view.list::<Commit>(None).filter(|(_, c)| c.status.state == CommitState::Refused);
        let mut refused = refused.filter_map(|(object, _)| CommitName::parse(&object.key().name));
        let unheard = refused.find(|name| !chat.latest.contains_key(name));
        if latest != state {
            self.fail(format!(
                "{} is {state:?}, but the chat last received {latest:?}",
                head.commit
            ));
        }
        if let Some(name) = unheard {
            self.fail(format!("{name} was rejected, but the chat was not notified"));
        }
    }
}
