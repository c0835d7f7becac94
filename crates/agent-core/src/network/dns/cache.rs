//! A cache of resolver responses.
//!
//! In: responses with their TTL, and the time. Out: a response with its age. When the cache is
//! full, the least recently used response is evicted first. An expired response is kept for a
//! while, because it is better than none when no resolver responds (RFC 8767).

use std::{collections::BTreeMap, sync::Arc};

use model::Timestamp;
use smol_str::SmolStr;

use super::lower;

/// Maximum number of cached responses.
const RESPONSES_MAX: usize = 10_000;

/// Maximum size of the cache in bytes: the whole agent uses about 32 MiB.
const BYTES_MAX: usize = 4 << 20;

/// Overhead of an entry in the two maps, in addition to the bytes of the response and its name.
const ENTRY_BYTES: usize = 200;

/// Maximum lifetime of a response with records. A wrong record is corrected after an hour.
const FOUND_SECONDS_MAX: u32 = 3_600;

/// Maximum lifetime of a negative response: a newly added name should be usable soon.
const MISSING_SECONDS_MAX: u32 = 300;

/// Lifetime of a negative response without an SOA record to specify one, as systemd-resolved
/// returns. It only has to last for one lookup, in which a client queries the same name several
/// times.
const UNLIMITED_SECONDS: u32 = 5;

/// How long a response is kept after its TTL expires.
const STALE_SECONDS: i64 = 24 * 3_600;

/// Seconds for which a client may cache a stale response (RFC 8767, section 4).
pub const STALE_TTL_SECONDS: u32 = 30;

/// A query for a name outside the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lookup {
    name: SmolStr,
    kind: u16,
}

impl Lookup {
    /// A query for the records of a type, such as 28 for AAAA. Case and the trailing dot are
    /// ignored.
    pub fn new(name: &str, kind: u16) -> Self {
        Self { name: lower(name), kind }
    }

    /// The name in lower case, without the trailing dot.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The numeric record type.
    pub fn kind(&self) -> u16 {
        self.kind
    }
}

/// Cached resolver responses.
#[derive(Debug, Default)]
pub struct Cache {
    answers: BTreeMap<Lookup, Entry>,
    /// The queries by the sequence number of their last use.
    by_use: BTreeMap<u64, Lookup>,
    uses: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    answer: Arc<[u8]>,
    came_at: Timestamp,
    fresh_until: Timestamp,
    last_use: u64,
}

/// A cached response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedAnswer {
    /// The response as it was stored.
    pub answer: Arc<[u8]>,
    /// The seconds to subtract from its TTLs.
    pub age_seconds: u32,
    /// Whether the TTL has not expired.
    pub is_fresh: bool,
}

/// The seconds for which a response may be used. `ttl` is the lowest TTL of its records, and of the
/// SOA record when the requested records are missing (RFC 2308, section 5).
pub fn lifetime(ttl: Option<u32>, is_missing: bool) -> u32 {
    match (ttl, is_missing) {
        (Some(ttl), false) => ttl.min(FOUND_SECONDS_MAX),
        (Some(ttl), true) => ttl.min(MISSING_SECONDS_MAX),
        (None, _) => UNLIMITED_SECONDS,
    }
}

impl Cache {
    /// The cached response to a query; it may be stale.
    pub fn get(&mut self, lookup: &Lookup, now: Timestamp) -> Option<CachedAnswer> {
        let entry = self.answers.get_mut(lookup)?;
        if now >= entry.fresh_until.plus_seconds(STALE_SECONDS) {
            self.remove(lookup);
            return None;
        }
        self.uses += 1;
        let last_use = std::mem::replace(&mut entry.last_use, self.uses);
        if let Some(lookup) = self.by_use.remove(&last_use) {
            self.by_use.insert(self.uses, lookup);
        }
        let age = now.since(entry.came_at).as_secs();
        Some(CachedAnswer {
            answer: entry.answer.clone(),
            age_seconds: u32::try_from(age).unwrap_or(u32::MAX),
            is_fresh: now < entry.fresh_until,
        })
    }

    /// Stores a response for its [`lifetime`], replacing the previous one; with 0 seconds, nothing
    /// is stored.
    pub fn put(&mut self, lookup: Lookup, answer: Arc<[u8]>, seconds: u32, now: Timestamp) {
        self.remove(&lookup);
        if seconds == 0 {
            return;
        }
        self.uses += 1;
        self.bytes += bytes(&lookup, &answer);
        self.by_use.insert(self.uses, lookup.clone());
        let fresh_until = now.plus_seconds(seconds.into());
        let entry = Entry { answer, came_at: now, fresh_until, last_use: self.uses };
        self.answers.insert(lookup, entry);
        while self.answers.len() > RESPONSES_MAX || self.bytes > BYTES_MAX {
            let Some(oldest) = self.by_use.values().next().cloned() else { return };
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, lookup: &Lookup) {
        if let Some(entry) = self.answers.remove(lookup) {
            self.by_use.remove(&entry.last_use);
            self.bytes -= bytes(lookup, &entry.answer);
        }
    }
}

fn bytes(lookup: &Lookup, answer: &[u8]) -> usize {
    lookup.name.len() + answer.len() + ENTRY_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp(seconds * 1_000)
    }

    fn name(i: usize) -> Lookup {
        Lookup::new(&format!("name-{i}.example"), 1)
    }

    fn answer(bytes: usize) -> Arc<[u8]> {
        vec![7; bytes].into()
    }

    /// The age of the response, and whether it is fresh.
    fn get(cache: &mut Cache, lookup: &Lookup, now: Timestamp) -> Option<(u32, bool)> {
        cache.get(lookup, now).map(|found| (found.age_seconds, found.is_fresh))
    }

    #[test]
    fn cached_answer_becomes_stale_and_then_expires() {
        let mut cache = Cache::default();
        cache.put(Lookup::new("Example.ORG.", 1), answer(40), 60, at(100));
        let lookup = Lookup::new("example.org", 1);
        assert_eq!(get(&mut cache, &lookup, at(100)), Some((0, true)));
        assert_eq!(get(&mut cache, &lookup, at(159)), Some((59, true)));
        assert_eq!(get(&mut cache, &lookup, at(160)), Some((60, false)));
        assert_eq!(get(&mut cache, &Lookup::new("example.org", 28), at(100)), None);
        assert_eq!(get(&mut cache, &lookup, at(160 + 86_400)), None);
        assert_eq!((cache.answers.len(), cache.by_use.len(), cache.bytes), (0, 0, 0));
    }

    #[test]
    fn times_to_live_have_bounds() {
        assert_eq!(lifetime(Some(60), false), 60);
        assert_eq!(lifetime(Some(86_400), false), 3_600);
        assert_eq!(lifetime(Some(86_400), true), 300);
        assert_eq!(lifetime(None, true), 5);
        let mut cache = Cache::default();
        cache.put(name(1), answer(40), 60, at(0));
        // An uncacheable response also evicts the older one.
        cache.put(name(1), answer(40), 0, at(1));
        assert_eq!(get(&mut cache, &name(1), at(1)), None);
    }

    #[test]
    fn the_least_recently_used_answer_goes_first() {
        let mut cache = Cache::default();
        for i in 0..RESPONSES_MAX {
            cache.put(name(i), answer(40), 60, at(0));
        }
        assert!(get(&mut cache, &name(0), at(1)).is_some());
        cache.put(name(RESPONSES_MAX), answer(40), 60, at(1));
        assert_eq!(cache.answers.len(), RESPONSES_MAX);
        assert!(get(&mut cache, &name(0), at(1)).is_some());
        assert!(get(&mut cache, &name(1), at(1)).is_none());
        // Large responses are bounded by the byte limit.
        for i in 0..200 {
            cache.put(name(i), answer(60_000), 60, at(2));
        }
        assert!(cache.bytes <= BYTES_MAX);
        let kept: usize = cache.answers.iter().map(|(l, e)| bytes(l, &e.answer)).sum();
        assert_eq!((cache.bytes, cache.by_use.len()), (kept, cache.answers.len()));
        assert!(get(&mut cache, &name(199), at(2)).is_some());
        assert!(get(&mut cache, &name(100), at(2)).is_none());
    }
}
