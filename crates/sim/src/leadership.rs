//! The in-memory state of a server while it is the leader.

use std::{collections::BTreeMap, sync::Arc};

use delivery::{notices::NotificationReceiver, source_policy::guests, unpushed::PendingPush};
use kinds::GitSourceSpec;
use leader::{
    Agents, Driver, DriverConfig, Notifier, PublishWork, Publisher, Pusher, RepairWork, Repairer,
    Session, SourcePoller,
};
use model::{ClockWatch, Clocks, NodeName, Timestamp};
use state::{MAIN_SOURCE, View};

/// The work for a source.
#[derive(Clone, Debug)]
pub(super) enum SourceWork {
    /// Keeps the source, or this unit of it, at its applied commit.
    Keep(String, RepairWork),
    /// Polls the repository.
    Look,
}

/// A push to the repository.
#[derive(Debug)]
pub(super) enum Push {
    /// The unpushed commits of `name`, which is `source` or one of its units.
    Commits { source: String, name: String, push: PendingPush },
    /// The status branch or the notes.
    Export(PublishWork),
}

/// A source that the leader follows.
#[derive(Debug)]
pub(super) struct FollowedSource {
    spec: GitSourceSpec,
    pub(super) follower: SourcePoller,
    pub(super) keeper: Repairer,
    pub(super) pusher: Pusher,
    /// The end of a fetch that takes a while.
    pub(super) fetched_at: Option<Timestamp>,
}

/// The in-memory state of a server while it is the leader; a new leader starts without it.
#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) term: u64,
    pub(super) driver: Driver,
    pub(super) agents: Agents,
    /// The session of each node, with its number.
    pub(super) sessions: BTreeMap<NodeName, (u64, Session)>,
    pub(super) drive_at: Option<Timestamp>,
    pub(super) tell_at: Option<Timestamp>,
    pub(super) publisher: Publisher,
    pub(super) notifier: Option<Notifier>,
    pub(super) export_at: Option<Timestamp>,
    /// A push that takes a while, and when it arrives.
    pub(super) late_push: Option<(Timestamp, Push)>,
    pub(super) sources: BTreeMap<String, FollowedSource>,
    pub(super) look_at: Option<Timestamp>,
    /// When the leader is notified that the remote may have changed.
    pub(super) hint_at: Option<Timestamp>,
    /// The number of rounds in a row that proposed commands, and the time of the last one.
    pub(super) rounds: u32,
    pub(super) round_at: Timestamp,
}

impl Leadership {
    pub(super) fn new(
        term: u64,
        config: Arc<DriverConfig>,
        chat: Option<&NotificationReceiver>,
        clocks: Clocks,
        clock: ClockWatch,
    ) -> Self {
        Self {
            term,
            driver: Driver::new(config, clocks, clock),
            agents: Agents::default(),
            sessions: BTreeMap::new(),
            drive_at: None,
            tell_at: None,
            publisher: Publisher::new(chat.cloned().into_iter().collect()),
            notifier: chat.map(|chat| Notifier::new(&chat.name, chat.kind)),
            export_at: None,
            late_push: None,
            sources: BTreeMap::new(),
            look_at: None,
            hint_at: None,
            rounds: 0,
            round_at: clocks.now,
        }
    }

    /// Tracks the sources of a View. Tracking restarts for a source whose spec changed.
    pub(super) fn follow_sources(&mut self, view: &View) {
        let guests = guests(view).filter(|(_, source)| source.parent().is_none());
        let guests = guests.filter(|(_, source)| !source.spec.suspend);
        let mut wanted: BTreeMap<&str, GitSourceSpec> =
            guests.map(|(name, source)| (name, source.spec.clone())).collect();
        // The spec of the main source is in the configuration of the servers.
        wanted.insert(MAIN_SOURCE, GitSourceSpec::default());
        self.sources.retain(|name, source| wanted.get(name.as_str()) == Some(&source.spec));
        for (name, spec) in wanted {
            let (follower, keeper) = (SourcePoller::new(name), Repairer::new(name));
            let (pusher, fetched_at) = (Pusher::new(name), None);
            let new = FollowedSource { spec, follower, keeper, pusher, fetched_at };
            self.sources.entry(name.to_owned()).or_insert(new);
        }
    }

    /// The next work for a source, with its name. `clock` is the leader's wall clock at `now`.
    pub(super) fn next_for_sources(
        &mut self,
        view: &View,
        now: Timestamp,
        clock: Timestamp,
    ) -> Option<(String, SourceWork)> {
        self.follow_sources(view);
        let next = |(name, source): (&String, &mut FollowedSource)| {
            if let Some((unit, work)) = source.keeper.next(view, clock) {
                return Some((name.clone(), SourceWork::Keep(unit, work)));
            }
            let looks = match source.fetched_at {
                Some(at) => at <= now,
                None => source.follower.next(view, clock).is_some(),
            };
            looks.then(|| (name.clone(), SourceWork::Look))
        };
        self.sources.iter_mut().find_map(next)
    }

    /// The next push of unpushed commits.
    pub(super) fn next_push(&self, view: &View, now: Timestamp) -> Option<Push> {
        self.sources.iter().find_map(|(source, followed)| {
            let (name, push) = followed.pusher.next(view, now)?;
            Some(Push::Commits { source: source.clone(), name, push })
        })
    }
}
