//! A DNS response before it is encoded.

use std::io;

use agent_core::network::dns::TTL_SECONDS;
use hickory_proto::{
    op::{Message, MessageType, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType, rdata::CNAME},
};

use super::{context::Source, resolver::edns};

/// The parts of a DNS answer.
#[derive(Default)]
pub(super) struct Reply {
    pub(super) code: ResponseCode,
    pub(super) source: Source,
    /// Whether the first record is an alias that this server generated.
    pub(super) has_alias: bool,
    /// Whether the response is truncated: the missing records only fit over TCP.
    pub(super) is_cut: bool,
    pub(super) answers: Vec<Record>,
    pub(super) authorities: Vec<Record>,
    pub(super) additionals: Vec<Record>,
}

impl Reply {
    pub(super) fn code(code: ResponseCode) -> Self {
        Self { code, ..Self::default() }
    }

    /// The same answer for a name that is an alias of the answered one.
    pub(super) fn with_alias(mut self, name: &Name, target: Name) -> Self {
        let data = RData::CNAME(CNAME(target));
        self.answers.insert(0, Record::from_rdata(name.clone(), TTL_SECONDS, data));
        self.has_alias = true;
        self
    }

    /// Whether the same query gets the same packet again: not when addresses are rotated, nor after
    /// a failure.
    pub(super) fn is_lasting(&self, request: &Message) -> bool {
        let takes_turns = || {
            let kind = request.queries.first().map(Query::query_type);
            kind.is_some_and(|kind| self.turns(kind).is_some())
        };
        matches!(self.code, ResponseCode::NoError | ResponseCode::NXDomain) && !takes_turns()
    }

    /// The index of the first of several records that are rotated.
    fn turns(&self, kind: RecordType) -> Option<usize> {
        let first = self.answers.iter().position(|record| record.record_type() == kind)?;
        let records = &self.answers[first..];
        let are_alike = records.iter().all(|record| record.record_type() == kind);
        (records.len() > 1 && are_alike).then_some(first)
    }

    /// Starts with a different address each time, because clients use the first one.
    fn rotate(&mut self, kind: RecordType, turn: u16) {
        if let Some(first) = self.turns(kind) {
            let records = &mut self.answers[first..];
            records.rotate_left(usize::from(turn) % records.len());
        }
    }

    /// The packet of at most `bytes_max` bytes that answers a request.
    pub(super) fn packet(mut self, request: &Message, bytes_max: usize) -> io::Result<Vec<u8>> {
        if let Some(query) = request.queries.first() {
            self.rotate(query.query_type(), request.metadata.id);
        }
        let mut message =
            Message::new(request.metadata.id, MessageType::Response, request.metadata.op_code);
        let metadata = &mut message.metadata;
        metadata.response_code = self.code;
        metadata.authoritative = self.has_alias || self.source == Source::Cluster;
        metadata.truncation = self.is_cut;
        metadata.recursion_desired = request.metadata.recursion_desired;
        metadata.recursion_available = true;
        metadata.checking_disabled = request.metadata.checking_disabled;
        message.queries.clone_from(&request.queries);
        message.answers = self.answers;
        message.authorities = self.authorities;
        message.additionals = self.additionals;
        if request.edns.is_some() {
            message.set_edns(edns());
        }
        fit(message, bytes_max)
    }
}

/// Encodes a message. If it is too large, drops the records that were not requested, then as many
/// answers as necessary, and marks it as truncated.
fn fit(mut message: Message, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = message.to_vec().map_err(io::Error::other)?;
    if bytes.len() > bytes_max && !message.answers.is_empty() {
        message.authorities.clear();
        message.additionals.clear();
        bytes = message.to_vec().map_err(io::Error::other)?;
    }
    while bytes.len() > bytes_max && !message.answers.is_empty() {
        let (count, fits) = (message.answers.len(), message.answers.len() * bytes_max);
        message.answers.truncate((fits / bytes.len()).min(count - 1));
        message.metadata.truncation = true;
        bytes = message.to_vec().map_err(io::Error::other)?;
    }
    Ok(bytes)
}
