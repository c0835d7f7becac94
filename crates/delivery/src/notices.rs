//! Decides which notifications about commits the receivers still need (docs/adr/0026-notices.md).

use kinds::{GitSource, NoticeKind};
use model::{CommitName, Timestamp};
use state::{Command, MAIN_SOURCE, Notice, OutboxItem, View};

use crate::units;

/// Maximum number of pending notifications per receiver; beyond this, the oldest are dropped. Each
/// commit generates a few.
const WAITING_MAX: usize = 1000;

/// Maximum number of characters of the message in a notification.
const MESSAGE_CHARS_MAX: usize = 500;

/// A receiver of notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotificationReceiver {
    /// The name of the receiver in the servers' configuration.
    pub name: String,
    /// The format that the receiver understands.
    pub kind: NoticeKind,
    /// The sources and units whose commits it gets. If empty: all of them, and for a Git host those
    /// in the main source's repository.
    pub sources: Vec<String>,
}

impl NotificationReceiver {
    /// Whether the receiver is notified about a commit.
    fn hears(&self, view: &View, commit: &CommitName) -> bool {
        if !self.sources.is_empty() {
            return self.sources.iter().any(|name| units::belongs(view, &commit.source, name));
        }
        let url =
            |name: &str| view.get::<GitSource>("", name).map(|source| source.spec.repository());
        matches!(self.kind, NoticeKind::Webhook | NoticeKind::Slack)
            || commit.is_main()
            || url(&commit.source).is_some_and(|own| Some(own) == url(MAIN_SOURCE))
    }
}

/// The commands that put notifications into the outbox for commits whose notes are due, and that
/// drop notifications for receivers that no longer exist or want them.
pub fn notices(
    view: &View,
    receivers: &[NotificationReceiver],
    notes: &[(u64, CommitName)],
    now: Timestamp,
) -> Vec<Command> {
    let unknown = view.outbox().filter_map(|(id, item)| match item {
        OutboxItem::Notice(notice) if receivers.iter().all(|to| to.name != notice.to) => {
            Some(Command::Done(id))
        }
        _ => None,
    });
    let mut commands: Vec<Command> = unknown.collect();
    for to in receivers {
        let waiting: Vec<u64> = view.due_notifications(&to.name).map(|(id, _)| id).collect();
        let surplus = (waiting.len() + notes.len()).saturating_sub(WAITING_MAX);
        commands.extend(waiting.into_iter().take(surplus).map(Command::Done));
        let relevant = notes.iter().filter(|(_, commit)| to.hears(view, commit));
        let all = relevant.filter_map(|note| of_commit(view, &to.name, note, now));
        commands.extend(all.map(|notice| Command::Enqueue(OutboxItem::Notice(notice))));
    }
    commands
}

fn of_commit(
    view: &View,
    to: &str,
    (note, commit): &(u64, CommitName),
    now: Timestamp,
) -> Option<Notice> {
    let status = &view.commit(commit)?.status;
    // What a person has to decide comes first, since the message may be cut.
    let decision = status.pending_rollback().map(|blocked| &blocked.message);
    let message = match decision {
        Some(decision) => {
            format!("{decision}. {}", status.message.trim_end_matches(&format!("; {decision}")))
        }
        None => status.message.clone(),
    };
    Some(Notice {
        to: to.to_owned(),
        commit: commit.clone(),
        note: *note,
        state: status.state,
        reason: status.reason.clone(),
        message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
        at: now,
    })
}

#[cfg(test)]
mod tests {
    use model::CommitId;

    use crate::notices::*;

    /// Must not happen: a commit of a team's source is reported to a Git host that does not have
    /// it.
    #[test]
    fn git_host_hears_only_of_its_repository_and_a_webhook_of_all() {
        let id = CommitId::parse(&"a".repeat(40)).unwrap();
        let hears = |kind, source| {
            let to = NotificationReceiver { name: "x".to_owned(), kind, sources: Vec::new() };
            to.hears(state::State::default().view(), &CommitName::new(source, &id))
        };
        for host in [NoticeKind::Github, NoticeKind::Gitlab, NoticeKind::Gitea] {
            assert_eq!([hears(host, MAIN_SOURCE), hears(host, "team")], [true, false], "{host:?}");
        }
        for chat in [NoticeKind::Webhook, NoticeKind::Slack] {
            assert_eq!([hears(chat, MAIN_SOURCE), hears(chat, "team")], [true, true], "{chat:?}");
        }
    }
}
