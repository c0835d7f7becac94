//! The recent responses of a node's replicas, for clients that wait or retry.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    command::{Response, Sequence},
    journal::Entry,
};

/// Maximum size of a response to a write, and of one to a read that another node serves.
pub const RESPONSE_BYTES_MAX: usize = 2 << 20;

/// Maximum size of the responses that are kept for requests with an `Idempotency-Key`.
const KEYED_BYTES_MAX: usize = 16 << 20;

/// Maximum size of the other responses, which are needed only until their client has them.
const OTHER_BYTES_MAX: usize = 4 << 20;

/// Responses by request and digest.
#[derive(Debug, Default)]
pub struct Responses {
    keyed: Recent,
    others: Recent,
}

#[derive(Debug, Default)]
struct Recent {
    all: BTreeMap<Sequence, Vec<(u64, Arc<Response>)>>,
    bytes: usize,
}

impl Responses {
    /// Adds a response with its digest, and forgets the oldest beyond the limit.
    pub fn insert(&mut self, entry: &Entry, digest: u64, response: Arc<Response>) {
        let (recent, bytes_max) = match entry.request.key() {
            Some(_) => (&mut self.keyed, KEYED_BYTES_MAX),
            None => (&mut self.others, OTHER_BYTES_MAX),
        };
        let known = recent.all.entry(entry.sequence).or_default();
        if known.iter().all(|(other, _)| *other != digest) {
            recent.bytes += response.bytes();
            known.push((digest, response));
        }
        while recent.bytes > bytes_max
            && let Some((_, oldest)) = recent.all.pop_first()
        {
            recent.bytes -= oldest.iter().map(|(_, response)| response.bytes()).sum::<usize>();
        }
    }

    /// The first response to a request, or the one with a digest.
    pub fn get(&self, sequence: Sequence, digest: Option<u64>) -> Option<Arc<Response>> {
        let mut all = self.keyed.all.get(&sequence).or(self.others.all.get(&sequence))?.iter();
        all.find(|(own, _)| digest.is_none_or(|wanted| wanted == *own))
            .map(|(_, found)| found.clone())
    }
}
