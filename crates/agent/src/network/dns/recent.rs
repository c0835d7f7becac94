//! The last answers over UDP, in their bytes: a program asks for the same name again and again, and
//! a search through a path costs more than sending its result.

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

/// The time after which all answers are forgotten, and so the most by which a client may remember
/// one for too long.
const LIFE: Duration = Duration::from_secs(1);

/// Most answers, of at most 1,232 bytes each.
const ANSWERS_MAX: usize = 512;

/// Bytes at the begin of each packet that number the question.
const ID_BYTES: usize = 2;

/// The answers of the last second; none from before a change of what they were made of.
pub(super) struct RecentAnswers {
    answers: BTreeMap<Vec<u8>, RecentAnswer>,
    begun: Instant,
    names: watch::Receiver<Names>,
    paths: watch::Receiver<BTreeMap<Ipv4Addr, SearchPath>>,
    context: Arc<Context>,
    /// The key of the present question, in memory that is used again.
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

    /// The answer to the same question of the same client, if there is one.
    pub(super) fn get(&mut self, question: &[u8], client: IpAddr, now: Instant) -> Option<&[u8]> {
        // A sender that is gone changes nothing any more.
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

    /// Keeps the packet with the answer to the question that [`get`](Self::get) had last.
    pub(super) fn put(&mut self, origin: (Source, ResponseCode), packet: &[u8]) {
        if self.answers.len() < ANSWERS_MAX {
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
