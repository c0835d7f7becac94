//! Forwards queries to upstream resolvers and caches their responses.
//!
//! `agent_core::network::dns` decides how long a response is cached and in which order resolvers
//! are queried. Clients that wait for the same response share one query.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use agent_core::network::dns::{Cache, Lookup, STALE_TTL_SECONDS, UnresponsiveResolvers, lifetime};
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, Shared},
    stream::FuturesUnordered,
};
use hickory_proto::{
    op::{Message, ResponseCode},
    rr::{RData, RecordType},
};
use model::Timestamp;
use tokio::{sync::Semaphore, time::timeout};

use super::{
    context::{Context, Source},
    reply::Reply,
    resolver,
};

/// Maximum number of concurrent upstream lookups; clients that need further lookups get SERVFAIL,
/// so that they retry. Each needs a socket and a few KiB.
const LOOKUPS_MAX: usize = 256;

/// How long to wait for resolvers when an expired response is available (RFC 8767, section 5).
const STALE_AFTER: Duration = Duration::from_millis(1_800);

/// Queries resolvers.
pub(super) struct Forwarder {
    memory: Mutex<Memory>,
    places: Arc<Semaphore>,
    context: Arc<Context>,
    /// The timeout for a resolver's response.
    deadline: Duration,
    epoch: Instant,
}

#[derive(Default)]
struct Memory {
    cache: Cache,
    silent: UnresponsiveResolvers,
    /// The upstream queries in flight.
    running: BTreeMap<Lookup, RunningLookup>,
}

type RunningLookup = Shared<BoxFuture<'static, Option<Arc<[u8]>>>>;

/// A resolver's response in wire format, which needs a fraction of the memory of its parsed
/// records.
#[derive(Clone, Debug)]
pub(super) struct PackedAnswer {
    bytes: Arc<[u8]>,
    age_seconds: u32,
    source: Source,
}

/// The result of one round of queries.
enum Round {
    Answer(Message),
    /// A resolver responded with an error.
    Refusal,
    Silence,
}

impl Forwarder {
    pub(super) fn new(context: Arc<Context>, deadline: Duration) -> Self {
        Self {
            memory: Mutex::default(),
            places: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            context,
            deadline,
            epoch: Instant::now(),
        }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Timestamp {
        Timestamp(i64::try_from(self.epoch.elapsed().as_millis()).unwrap_or(i64::MAX))
    }

    /// Clears the cache and the record of unresponsive resolvers.
    pub(super) fn forget(&self) {
        let mut memory = self.memory();
        (memory.cache, memory.silent) = Default::default();
    }

    /// A cached response that has not expired.
    pub(super) fn cached(&self, lookup: &Lookup) -> Option<PackedAnswer> {
        let found = self.memory().cache.get(lookup, self.now()).filter(|found| found.is_fresh)?;
        let (bytes, age_seconds) = (found.answer, found.age_seconds);
        Some(PackedAnswer { bytes, age_seconds, source: Source::Cache })
    }

    /// The resolvers' response, or a stale one if they give none; `None` if there is neither.
    pub(super) async fn look_up(
        self: &Arc<Self>,
        lookup: &Lookup,
        resolvers: &[SocketAddr],
    ) -> Option<PackedAnswer> {
        let (running, older, are_silent) = {
            let mut memory = self.memory();
            let older = memory.cache.get(lookup, self.now()).map(|found| PackedAnswer {
                bytes: found.answer,
                age_seconds: found.age_seconds,
                source: if found.is_fresh { Source::Cache } else { Source::Stale },
            });
            if older.as_ref().is_some_and(|older| older.source == Source::Cache) {
                return older;
            }
            let are_silent = memory.silent.are_all(resolvers);
            (self.run(&mut memory, lookup, resolvers), older, are_silent)
        };
        let bytes = match older {
            // The lookup runs in its own task, and still refreshes the cache.
            Some(_) if are_silent => None,
            Some(_) => timeout(STALE_AFTER, running).await.unwrap_or(None),
            None => running.await,
        };
        let new =
            bytes.map(|bytes| PackedAnswer { bytes, age_seconds: 0, source: Source::Resolver });
        new.or(older)
    }

    /// Joins a lookup in flight, or starts a new one.
    fn run(
        self: &Arc<Self>,
        memory: &mut Memory,
        lookup: &Lookup,
        resolvers: &[SocketAddr],
    ) -> RunningLookup {
        // A lookup that has finished but is still listed has panicked.
        if let Some(running) = memory.running.get(lookup).filter(|run| run.peek().is_none()) {
            return running.clone();
        }
        let Ok(place) = self.places.clone().try_acquire_owned() else {
            return std::future::ready(None).boxed().shared();
        };
        let (this, key, resolvers) = (self.clone(), lookup.clone(), resolvers.to_vec());
        let task = tokio::spawn(async move {
            let answer = this.query_sequentially(&key, resolvers).await;
            let packed = answer.and_then(|answer| pack(answer, key.kind().into()));
            let now = this.now();
            let mut memory = this.memory();
            memory.running.remove(&key);
            drop(place);
            let (bytes, seconds) = packed?;
            memory.cache.put(key, bytes.clone(), seconds, now);
            Some(bytes)
        });
        let running = task.map(|ended| ended.ok().flatten()).boxed().shared();
        memory.running.insert(lookup.clone(), running.clone());
        running
    }

    async fn query_sequentially(
        self: &Arc<Self>,
        lookup: &Lookup,
        resolvers: Vec<SocketAddr>,
    ) -> Option<Message> {
        let order = self.memory().silent.rounds(&resolvers, self.now());
        let mut is_refused = false;
        for round in order.rounds {
            match self.query_concurrently(lookup, round).await {
                Round::Answer(answer) => return Some(answer),
                Round::Refusal => is_refused = true,
                Round::Silence => {}
            }
        }
        if is_refused {
            return None;
        }
        match self.query_concurrently(lookup, order.last).await {
            Round::Answer(answer) => Some(answer),
            Round::Refusal | Round::Silence => None,
        }
    }

    /// Queries several resolvers and uses the first response. Later responses are still received,
    /// because their resolvers may have been unresponsive before.
    async fn query_concurrently(
        self: &Arc<Self>,
        lookup: &Lookup,
        resolvers: Vec<SocketAddr>,
    ) -> Round {
        let query = |resolver| tokio::spawn(self.clone().query(resolver, lookup.clone()));
        let mut questions: FuturesUnordered<_> = resolvers.into_iter().map(query).collect();
        let mut result = Round::Silence;
        while let Some(ended) = questions.next().await {
            match ended.unwrap_or(Round::Silence) {
                Round::Answer(answer) => return Round::Answer(answer),
                Round::Refusal => result = Round::Refusal,
                Round::Silence => {}
            }
        }
        result
    }

    async fn query(self: Arc<Self>, resolver: SocketAddr, lookup: Lookup) -> Round {
        let answer = timeout(self.deadline, resolver::query(resolver, &lookup)).await;
        let result = match answer {
            Ok(Ok(answer)) => match answer.metadata.response_code {
                ResponseCode::NoError | ResponseCode::NXDomain => Round::Answer(answer),
                code => {
                    tracing::debug!("{resolver} cannot resolve {}: {code}", lookup.name());
                    Round::Refusal
                }
            },
            Ok(Err(cause)) => {
                tracing::debug!("cannot query {resolver}: {cause}");
                Round::Silence
            }
            Err(_) => Round::Silence,
        };
        if !matches!(result, Round::Answer(_)) {
            self.context.count_failure();
        }
        let answered = !matches!(result, Round::Silence);
        if self.memory().silent.put(resolver, answered, self.now()) {
            match answered {
                true => tracing::info!("resolver {resolver} is responding again"),
                false => tracing::warn!("resolver {resolver} is not responding"),
            }
        }
        result
    }
}

/// Packs a response for the cache, without the query-specific parts, and returns it with its TTL in
/// seconds.
fn pack(mut answer: Message, kind: RecordType) -> Option<(Arc<[u8]>, u32)> {
    let is_wanted = |found: RecordType| found == kind || kind == RecordType::ANY;
    let is_missing = !answer.answers.iter().any(|record| is_wanted(record.record_type()));
    answer.queries.clear();
    answer.edns = None;
    answer.authorities.retain(|record| is_missing && record.record_type() == RecordType::SOA);
    for record in &mut answer.authorities {
        if let RData::SOA(soa) = &record.data {
            record.ttl = record.ttl.min(soa.minimum);
        }
    }
    let has_time = !is_missing || !answer.authorities.is_empty();
    let ttl = answer.all_sections().map(|record| record.ttl).min().filter(|_| has_time);
    let seconds = if answer.metadata.truncation { 0 } else { lifetime(ttl, is_missing) };
    Some((answer.to_vec().ok()?.into(), seconds))
}

impl PackedAnswer {
    /// The records with their remaining TTL.
    pub(super) fn unpack(&self) -> Option<Reply> {
        let mut message = Message::from_vec(&self.bytes).ok()?;
        let sections = [&mut message.answers, &mut message.authorities, &mut message.additionals];
        for record in sections.into_iter().flatten() {
            record.ttl = match self.source {
                Source::Stale => STALE_TTL_SECONDS,
                _ => record.ttl.saturating_sub(self.age_seconds),
            };
        }
        Some(Reply {
            code: message.metadata.response_code,
            source: self.source,
            is_cut: message.metadata.truncation,
            answers: message.answers,
            authorities: message.authorities,
            additionals: message.additionals,
            ..Reply::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::{
        op::{MessageType, OpCode},
        rr::{Name, Record, rdata::A},
    };

    use super::*;

    #[tokio::test]
    async fn stale_answer_is_served_when_the_upstream_is_unresponsive() {
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let resolvers = [silent.local_addr().unwrap()];
        let context = Arc::<Context>::default();
        let forwarder = Arc::new(Forwarder::new(context, Duration::from_millis(200)));
        let lookup = Lookup::new("example.org", 1);
        assert!(forwarder.look_up(&lookup, &resolvers).await.is_none());
        let mut answer = Message::new(7, MessageType::Response, OpCode::Query);
        let data = RData::A(A::new(192, 0, 2, 7));
        answer.add_answer(Record::from_rdata(Name::root(), 60, data));
        let (bytes, seconds) = pack(answer, RecordType::A).unwrap();
        let an_hour_ago = forwarder.now().plus_seconds(-3_600);
        forwarder.memory().cache.put(lookup.clone(), bytes, seconds, an_hour_ago);
        assert!(forwarder.cached(&lookup).is_none());
        // The resolver is known to be unresponsive, so the client does not wait for it.
        let old = forwarder.look_up(&lookup, &resolvers).now_or_never().unwrap().unwrap();
        let reply = old.unpack().unwrap();
        assert_eq!((reply.source, reply.answers[0].ttl), (Source::Stale, STALE_TTL_SECONDS));
    }
}
