//! Which servers the leader can reach, and the time since the others last responded.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use raft::Member;
use report::LogFacts;
use tokio::time::Instant;

use crate::{Store, http::leader_client::exchange};

/// The path where followers ask the leader which servers are reachable.
pub(crate) const REACHABILITY_PATH: &str = "/mainstay/v1/members/silence";

/// Timeout for that request.
const REACHABILITY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a follower caches the leader's response: any client can query readiness, at any rate.
const REACHABILITY_TTL: Duration = Duration::from_secs(1);

/// Milliseconds since each server's last response, by server id.
pub(crate) type Silence = BTreeMap<String, u64>;

/// The time since each server's last response; `None` unless this server is the leader.
pub(crate) fn silence(store: &Store) -> Option<Silence> {
    let milliseconds = |ago: Duration| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
    let all = store.node().last_contact()?.into_iter();
    Some(all.map(|(id, ago)| (format!("{id:016x}"), milliseconds(ago))).collect())
}

/// The leader's last response; empty if there was none.
#[derive(Default)]
pub(crate) struct ReachabilityCache(tokio::sync::Mutex<Option<(Instant, Option<Silence>)>>);

impl ReachabilityCache {
    async fn get(&self, store: &Store, leader: &Member) -> Option<Silence> {
        // The lock is held during the request, so concurrent callers wait for the same response.
        let mut last = self.0.lock().await;
        if let Some((_, silence)) = last.as_ref().filter(|(at, _)| at.elapsed() < REACHABILITY_TTL)
        {
            return silence.clone();
        }
        let (tls, address) = (store.tls(), &leader.address);
        let answer = exchange(tls, address, REACHABILITY_PATH, Vec::new(), REACHABILITY_TIMEOUT);
        let silence: Option<Silence> = answer.await.ok();
        *last = Some((Instant::now(), silence.clone()));
        silence
    }
}

/// Adds to the Raft status which servers the leader can reach; adds nothing if no leader responds.
pub(crate) async fn with_reachability(
    store: &Store,
    last: &ReachabilityCache,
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

/// The ids of the servers that could not store entries when last queried.
#[derive(Default)]
pub(crate) struct ImpairedServers(tokio::sync::Mutex<Option<(Instant, BTreeSet<String>)>>);

impl ImpairedServers {
    /// Marks the servers that are reachable but cannot store entries, and counts them as lost.
    pub(crate) async fn mark(&self, store: &Store, mut facts: LogFacts) -> LogFacts {
        // The lock is held during the requests, so concurrent callers get the same responses.
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= REACHABILITY_TTL) {
            let impaired = Self::ask(store, &facts).await;
            *last = Some((Instant::now(), impaired));
        }
        for member in &mut facts.members {
            member.impaired = last.as_ref().is_some_and(|(_, ids)| ids.contains(&member.id));
        }
        facts.losses_tolerated = report::losses_tolerated(&facts.members);
        facts
    }

    /// Queries only the servers that the leader can reach, so that a lost server does not delay the
    /// status.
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

/// The number of further server failures tolerated; `None` unless this server is the leader.
pub(crate) fn losses_tolerated(store: &Store) -> Option<u64> {
    let silence = store.node().last_contact()?;
    let ago = |m: &Member| Some(silence.get(&m.id).copied().unwrap_or_default());
    let members: Vec<_> = store.members().iter().map(|m| printed_member(m, ago(m))).collect();
    report::losses_tolerated(&members)
}
