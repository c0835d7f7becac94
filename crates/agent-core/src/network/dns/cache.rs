//! The answers of resolvers, for as long as they may be used.
//!
//! In: answers with their time to live, and the time. Out: an answer with its age. When the cache
//! is full, the answer that was not used for the longest time goes first. An answer whose time is
//! over stays for a while, because it is better than none when no resolver answers (RFC 8767).

use std::{collections::BTreeMap, sync::Arc};

use model::Timestamp;
use smol_str::SmolStr;

use super::lower;

/// Most answers in the cache.
const ANSWERS_MAX: usize = 10_000;

/// Most bytes of the cache: an agent as a whole holds about 32 MiB.
const BYTES_MAX: usize = 4 << 20;

/// Bytes that an answer needs in the two maps beside its own and those of its name.
const ENTRY_BYTES: usize = 200;

/// The longest time for an answer with records. A wrong record is corrected after an hour.
const FOUND_SECONDS_MAX: u32 = 3_600;

/// The longest time for an answer without records: whoever adds a name wants to use it soon.
const MISSING_SECONDS_MAX: u32 = 300;

/// The time for an answer without records and without the SOA record that would say the time, such
/// as systemd-resolved gives. It only has to last for one lookup, in which a client asks for the
/// same name several times.
const UNLIMITED_SECONDS: u32 = 5;

/// The time for which an answer is kept after its time to live.
const STALE_SECONDS: i64 = 24 * 3_600;

/// Seconds for which a client may cache an answer whose time is over (RFC 8767, section 4).
pub const STALE_TTL_SECONDS: u32 = 30;

/// A question for a name outside the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lookup {
    name: SmolStr,
    kind: u16,
}

impl Lookup {
    /// A question for the records of a type, such as 28 for AAAA. Upper and lower case and the last
    /// dot make no difference.
    pub fn new(name: &str, kind: u16) -> Self {
        Self { name: lower(name), kind }
    }

    /// The name in lower case, without the last dot.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The number of the type of the records.
    pub fn kind(&self) -> u16 {
        self.kind
    }
}

/// The answers of resolvers.
#[derive(Debug, Default)]
pub struct Cache {
    answers: BTreeMap<Lookup, Entry>,
    /// The questions by the number of their last use.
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

/// An answer from the cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedAnswer {
    /// The answer as it was put in.
    pub answer: Arc<[u8]>,
    /// The seconds by which its times to live are shorter now.
    pub age_seconds: u32,
    /// Whether the time to live is not over.
    pub is_fresh: bool,
}

/// The seconds for which an answer may be used. `ttl` is the lowest time to live of its records,
/// and of the SOA record when the wanted records are missing (RFC 2308, section 5).
pub fn lifetime(ttl: Option<u32>, is_missing: bool) -> u32 {
    match (ttl, is_missing) {
        (Some(ttl), false) => ttl.min(FOUND_SECONDS_MAX),
        (Some(ttl), true) => ttl.min(MISSING_SECONDS_MAX),
        (None, _) => UNLIMITED_SECONDS,
    }
}

impl Cache {
    /// The answer to a question, which may be stale.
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

    /// Keeps an answer for its [`lifetime`] in place of the one before; 0 seconds keep nothing.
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
        while self.answers.len() > ANSWERS_MAX || self.bytes > BYTES_MAX {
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

    /// The age of the answer, and whether it is fresh.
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
        // An answer that may not be kept takes the place of the older one too.
        cache.put(name(1), answer(40), 0, at(1));
        assert_eq!(get(&mut cache, &name(1), at(1)), None);
    }

    #[test]
    fn the_least_recently_used_answer_goes_first() {
        let mut cache = Cache::default();
        for i in 0..ANSWERS_MAX {
            cache.put(name(i), answer(40), 60, at(0));
        }
        assert!(get(&mut cache, &name(0), at(1)).is_some());
        cache.put(name(ANSWERS_MAX), answer(40), 60, at(1));
        assert_eq!(cache.answers.len(), ANSWERS_MAX);
        assert!(get(&mut cache, &name(0), at(1)).is_some());
        assert!(get(&mut cache, &name(1), at(1)).is_none());
        // Large answers are bounded by their bytes.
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
