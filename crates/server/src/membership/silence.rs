//! The servers that answer the leader, and the time since the last answer of the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use raft::Member;
use report::LogFacts;
use tokio::time::Instant;

use crate::{Store, http::leader_client::exchange};

/// The path at which followers ask the leader which servers answer.
pub(crate) const SILENCE_PATH: &str = "/mainstay/v1/members/silence";

/// Time that the leader may take for that answer.
const SILENCE_ASK_MAX: Duration = Duration::from_secs(2);

/// Time for which a follower keeps the leader's answer: every client may ask whether a server is
/// ready, as often as it likes.
const SILENCE_FRESH: Duration = Duration::from_secs(1);

/// Milliseconds since the last answer of each server, by the server's id.
pub(crate) type Silence = BTreeMap<String, u64>;

/// The time since the last answer of each server; `None` unless this server leads.
pub(crate) fn silence(store: &Store) -> Option<Silence> {
    let milliseconds = |ago: Duration| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
    let all = store.node().silence()?.into_iter();
    Some(all.map(|(id, ago)| (format!("{id:016x}"), milliseconds(ago))).collect())
}

/// The leader's last answer; empty when the leader gave none.
#[derive(Default)]
pub(crate) struct LeaderSilence(tokio::sync::Mutex<Option<(Instant, Option<Silence>)>>);

impl LeaderSilence {
    async fn get(&self, store: &Store, leader: &Member) -> Option<Silence> {
        // The lock is held during the request: callers that come meanwhile wait for the same
        // answer.
        let mut last = self.0.lock().await;
        if let Some((_, silence)) = last.as_ref().filter(|(at, _)| at.elapsed() < SILENCE_FRESH) {
            return silence.clone();
        }
        let (tls, address) = (store.tls(), &leader.address);
        let answer = exchange(tls, address, SILENCE_PATH, Vec::new(), SILENCE_ASK_MAX);
        let silence: Option<Silence> = answer.await.ok();
        *last = Some((Instant::now(), silence.clone()));
        silence
    }
}

/// Adds to the status of the log which servers answer the leader; adds nothing when no leader
/// answers.
pub(crate) async fn with_silence(
    store: &Store,
    last: &LeaderSilence,
    mut facts: LogFacts,
) -> LogFacts {
    let leader = store.roles().borrow().leader.clone();
    let silence = match (silence(store), leader) {
        (Some(silence), _) => Some(silence),
        (None, Some(leader)) => last.get(store, &leader).await,
        (None, None) => None,
    };
    if let Some(silence) = silence {
        for member in &mut facts.members {
            let silent = silence.get(&member.id).copied().unwrap_or_default();
            member.silent_seconds = Some(silent / 1000);
        }
        facts.losses_tolerated = report::losses_tolerated(&facts.members);
    }
    facts
}

/// The ids of the servers that could not store entries when they were last asked.
#[derive(Default)]
pub(crate) struct ImpairedServers(tokio::sync::Mutex<Option<(Instant, BTreeSet<String>)>>);

impl ImpairedServers {
    /// Marks the servers that answer but cannot store entries, and counts them as lost.
    pub(crate) async fn mark(&self, store: &Store, mut facts: LogFacts) -> LogFacts {
        // The lock is held during the requests: callers that come meanwhile get the same answers.
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= SILENCE_FRESH) {
            let impaired = Self::ask(store, &facts).await;
            *last = Some((Instant::now(), impaired));
        }
        for member in &mut facts.members {
            member.impaired = last.as_ref().is_some_and(|(_, ids)| ids.contains(&member.id));
        }
        facts.losses_tolerated = report::losses_tolerated(&facts.members);
        facts
    }

    /// Asks only the servers that answer the leader, so that a lost server delays no status.
    async fn ask(store: &Store, facts: &LogFacts) -> BTreeSet<String> {
        let answers = store.members().into_iter().map(|member| async move {
            let id = format!("{:016x}", member.id);
            let is_up = facts.members.iter().any(|m| m.id == id && m.answers() == Some(true));
            (is_up && store.node().is_impaired(&member).await).then_some(id)
        });
        join_all(answers).await.into_iter().flatten().collect()
    }
}

/// A member in the form for output.
pub(crate) fn printed_member(member: &Member, silent: Option<Duration>) -> report::Member {
    report::Member {
        id: format!("{:016x}", member.id),
        address: member.address.clone(),
        voter: member.voter,
        silent_seconds: silent.map(|silent| silent.as_secs()),
        impaired: false,
    }
}

/// The number of further servers that may be lost; `None` unless this server leads.
pub(crate) fn losses_tolerated(store: &Store) -> Option<u64> {
    let silence = store.node().silence()?;
    let ago = |m: &Member| Some(silence.get(&m.id).copied().unwrap_or_default());
    let members: Vec<_> = store.members().iter().map(|m| printed_member(m, ago(m))).collect();
    report::losses_tolerated(&members)
}
