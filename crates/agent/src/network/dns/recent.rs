//! Caches recent UDP responses in wire format: applications query the same name repeatedly, and
//! walking a search path costs more than sending its result.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::{Duration, Instant},
};

use agent_core::network::dns::SearchPath;
use hickory_proto::op::ResponseCode;
use tokio::sync::watch;

use super::{
    answer::Names,
    context::{Context, Source},
};

/// The time after which the cache is cleared, and so the maximum time by which a client may exceed
/// a TTL.
const LIFE: Duration = Duration::from_secs(1);

/// Maximum number of responses, of at most 1,232 bytes each.
const RESPONSES_MAX: usize = 512;

/// The length of the query ID at the start of each packet.
const ID_BYTES: usize = 2;

/// The responses of the last second; cleared when the data they were built from changes.
pub(super) struct RecentAnswers {
    answers: BTreeMap<Vec<u8>, RecentAnswer>,
    begun: Instant,
    names: watch::Receiver<Names>,
    paths: watch::Receiver<BTreeMap<Ipv4Addr, SearchPath>>,
    context: Arc<Context>,
    /// The key of the current query, in a reused buffer.
    key: Vec<u8>,
}

struct RecentAnswer {
    packet: Vec<u8>,
    origin: (Source, ResponseCode),
}

impl RecentAnswers {
    pub(super) fn new(names: watch::Receiver<Names>, context: Arc<Context>) -> Self {
        Self {
            answers: BTreeMap::new(),
            begun: Instant::now(),
            names,
            paths: context.search_paths(),
            context,
            key: Vec::new(),
        }
    }

    /// The cached response to the same query from the same client, if any.
    pub(super) fn get(&mut self, question: &[u8], client: IpAddr, now: Instant) -> Option<&[u8]> {
        // A dropped sender causes no further changes.
        let is_new = self.names.has_changed().unwrap_or_default()
            || self.paths.has_changed().unwrap_or_default();
        if is_new || now.duration_since(self.begun) >= LIFE {
            self.names.mark_unchanged();
            self.paths.mark_unchanged();
            self.answers.clear();
            self.begun = now;
        }
        self.key.clear();
        self.key.extend_from_slice(question.get(ID_BYTES..)?);
        match client {
            IpAddr::V4(ip) => self.key.extend(ip.octets()),
            IpAddr::V6(ip) => self.key.extend(ip.octets()),
        }
        let answer = self.answers.get_mut(&self.key)?;
        answer.packet[..ID_BYTES].copy_from_slice(&question[..ID_BYTES]);
        self.context.count(answer.origin.0, answer.origin.1);
        Some(&answer.packet)
    }

    /// Caches the response to the query that was last passed to [`get`](Self::get).
    pub(super) fn put(&mut self, origin: (Source, ResponseCode), packet: &[u8]) {
        if self.answers.len() < RESPONSES_MAX {
            let answer = RecentAnswer { packet: packet.to_vec(), origin };
            self.answers.insert(self.key.clone(), answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use agent_core::network::dns::Resolvers;

    use super::{super::answer::NameServer, *};

    #[test]
    fn recent_answer_is_cached_per_client_for_one_second() {
        let server = NameServer::new(Resolvers::default(), Arc::default(), Duration::ZERO);
        let mut recent = server.recent_answers();
        let (now, client, other) = (recent.begun, [10, 244, 1, 5].into(), [10, 244, 1, 6].into());
        assert_eq!(recent.get(&[0, 7, 1, 2], client, now), None);
        recent.put((Source::Cluster, ResponseCode::NoError), &[0, 7, 9]);
        assert_eq!(recent.get(&[5, 8, 1, 2], client, now), Some(&[5, 8, 9][..]));
        for (question, client) in
            [(&[5, 8, 1, 3][..], client), (&[5, 8, 1, 2], other), (&[], client)]
        {
            assert_eq!(recent.get(question, client, now), None);
        }
        assert_eq!(recent.get(&[5, 8, 1, 2], client, now + LIFE), None);
    }
}
