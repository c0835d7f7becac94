//! Builds the response to a query: from the zone, from upstream resolvers' responses, or from both
//! when a pod searches for a short name.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use agent_core::network::dns::{
    Answer, Data, Lookup, Question, Record as ZoneRecord, Resolvers, TTL_SECONDS, Zone,
};
use hickory_proto::{
    op::{Header, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::{A, AAAA, PTR, SOA, SRV},
    },
    serialize::binary::{BinDecodable, BinDecoder},
};
use tokio::sync::watch;

use super::{
    context::{Context, Source},
    forward::{Forwarder, PackedAnswer},
    recent::RecentAnswers,
    reply::Reply,
};

/// Answers queries.
pub(super) struct NameServer {
    names: watch::Sender<Names>,
    forwarder: Arc<Forwarder>,
    context: Arc<Context>,
}

/// The cluster's DNS zone, and the resolvers for other names.
#[derive(Default)]
pub(super) struct Names {
    zone: Arc<Zone>,
    /// The record that sets the TTL for negative caching (RFC 2308).
    soa: Option<Record>,
    resolvers: Resolvers,
}

impl Names {
    fn answer(&self, query: &Query) -> Answer {
        self.zone.answer(&query.name().to_ascii(), question(query.query_type()))
    }

    fn nothing(&self, code: ResponseCode) -> Reply {
        Reply { authorities: self.soa.iter().cloned().collect(), ..Reply::code(code) }
    }
}

/// The resolvers' responses during one search; `None` when no resolver responded.
type ResolverAnswers = BTreeMap<Lookup, Option<PackedAnswer>>;

/// Parses a query. A malformed one becomes a message without a question, which [`NameServer`]
/// rejects. Returns `None` for a packet that must not be answered, such as a response.
pub(super) fn read_request(packet: &[u8]) -> Option<Message> {
    let message = Message::from_vec(packet).ok().or_else(|| {
        let header = Header::read(&mut BinDecoder::new(packet)).ok()?.metadata;
        Some(Message::new(header.id, header.message_type, header.op_code))
    });
    message.filter(|message| message.metadata.message_type == MessageType::Query)
}

impl NameServer {
    pub(super) fn new(resolvers: Resolvers, context: Arc<Context>, deadline: Duration) -> Self {
        Self {
            names: watch::Sender::new(Names { resolvers, ..Names::default() }),
            forwarder: Arc::new(Forwarder::new(context.clone(), deadline)),
            context,
        }
    }

    pub(super) fn set_zone(&self, zone: Arc<Zone>) {
        self.names.send_modify(|names| {
            names.soa = soa(zone.domain());
            names.zone = zone;
        });
    }

    pub(super) fn set_resolvers(&self, resolvers: Resolvers) {
        let is_new = self.names.send_if_modified(|names| {
            let is_new = names.resolvers != resolvers;
            names.resolvers = resolvers;
            is_new
        });
        if is_new {
            self.forwarder.forget();
        }
    }

    /// A cache for the responses of one socket.
    pub(super) fn recent_answers(&self) -> RecentAnswers {
        RecentAnswers::new(self.names.subscribe(), self.context.clone())
    }

    /// The response, if no resolver has to be queried for it.
    pub(super) fn reply_at_once(&self, request: &Message, client: IpAddr) -> Option<Reply> {
        self.try_reply(request, client, &ResolverAnswers::new()).ok()
    }

    /// The response; queries resolvers where necessary.
    pub(super) async fn reply(&self, request: &Message, client: IpAddr) -> Reply {
        let mut resolved = ResolverAnswers::new();
        loop {
            let lookup = match self.try_reply(request, client, &resolved) {
                Ok(reply) => return reply,
                Err(lookup) => lookup,
            };
            let resolvers = self.resolvers(&lookup);
            let answer = self.forwarder.look_up(&lookup, &resolvers).await;
            resolved.insert(lookup, answer);
        }
    }

    fn resolvers(&self, lookup: &Lookup) -> Vec<SocketAddr> {
        self.names.borrow().resolvers.of(lookup.name()).to_vec()
    }

    /// Encodes a reply as a packet, and counts it.
    pub(super) fn finish(
        &self,
        request: &Message,
        reply: Reply,
        bytes_max: u16,
    ) -> io::Result<Vec<u8>> {
        self.context.count(reply.source, reply.code);
        reply.packet(request, bytes_max.into())
    }

    /// Answers from the zone and the resolvers' responses. `Err` is a query that a resolver must
    /// answer first.
    fn try_reply(
        &self,
        request: &Message,
        client: IpAddr,
        resolved: &ResolverAnswers,
    ) -> Result<Reply, Lookup> {
        if request.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
            return Ok(Reply::code(ResponseCode::BADVERS));
        }
        if request.metadata.op_code != OpCode::Query {
            return Ok(Reply::code(ResponseCode::NotImp));
        }
        let [query] = request.queries.as_slice() else {
            return Ok(Reply::code(ResponseCode::FormErr));
        };
        if query.query_class() != DNSClass::IN {
            return Ok(Reply::code(ResponseCode::Refused));
        }
        let names = self.names.borrow();
        let answer = names.answer(query);
        if answer == Answer::NoName
            && let Some(found) = self.search(&names, query, client, resolved)?
        {
            return Ok(found);
        }
        self.compose(&names, query, answer, resolved)
    }

    /// The answer for the name that a pod's search would eventually find, when `query` is the first
    /// query of that search. It is returned as an alias, which glibc and musl follow. `None` when
    /// the search finds nothing or a resolver fails: the pod then continues the search itself.
    fn search(
        &self,
        names: &Names,
        query: &Query,
        client: IpAddr,
        resolved: &ResolverAnswers,
    ) -> Result<Option<Reply>, Lookup> {
        let first = query.name().to_ascii();
        let others = self.context.with_path(client, |path| path.names_after(&first, &names.zone));
        for other in others.unwrap_or_default() {
            let answer = names.zone.answer(&other, question(query.query_type()));
            if answer == Answer::NoName {
                continue;
            }
            // The pod also skips a name that is too long.
            let Some(name) = name(&other) else { continue };
            let other = Query::query(name.clone(), query.query_type());
            let reply = self.compose(names, &other, answer, resolved)?;
            match reply.code {
                ResponseCode::NXDomain => {}
                ResponseCode::NoError => return Ok(Some(reply.with_alias(query.name(), name))),
                _ => return Ok(None),
            }
        }
        Ok(None)
    }

    /// The reply with the response of the zone, or with that of a resolver for other names.
    fn compose(
        &self,
        names: &Names,
        query: &Query,
        answer: Answer,
        resolved: &ResolverAnswers,
    ) -> Result<Reply, Lookup> {
        match answer {
            Answer::Elsewhere => self.look_up(query, resolved),
            Answer::Alias(target) => self.follow(names, query, &target, resolved),
            Answer::NoName => Ok(names.nothing(ResponseCode::NXDomain)),
            Answer::NoData => Ok(names.nothing(ResponseCode::NoError)),
            Answer::Records { answers, additionals } => Ok(Reply {
                answers: answers.iter().filter_map(|r| wire(r, query.name().clone())).collect(),
                additionals: additionals.iter().filter_map(|r| wire(r, name(&r.name)?)).collect(),
                ..Reply::default()
            }),
        }
    }

    /// A resolver's response, fresh or cached.
    fn look_up(&self, query: &Query, resolved: &ResolverAnswers) -> Result<Reply, Lookup> {
        let lookup = Lookup::new(&query.name().to_ascii(), query.query_type().into());
        let answer = match resolved.get(&lookup) {
            Some(answer) => answer.clone(),
            None => Some(self.forwarder.cached(&lookup).ok_or(lookup)?),
        };
        let failed = || Reply { source: Source::Resolver, ..Reply::code(ResponseCode::ServFail) };
        Ok(answer.and_then(|answer| answer.unpack()).unwrap_or_else(failed))
    }

    /// The response for an ExternalName: the alias, and the addresses of its target. When the
    /// target is an alias too, it is not followed, so that a cycle of aliases ends.
    fn follow(
        &self,
        names: &Names,
        query: &Query,
        target: &str,
        resolved: &ResolverAnswers,
    ) -> Result<Reply, Lookup> {
        let Some(to) = name(target) else { return Ok(Reply::code(ResponseCode::ServFail)) };
        let behind = Query::query(to.clone(), query.query_type());
        let reply = match names.answer(&behind) {
            _ if query.query_type() == RecordType::CNAME => Reply::default(),
            Answer::Alias(_) => names.nothing(ResponseCode::NoError),
            answer => self.compose(names, &behind, answer, resolved)?,
        };
        Ok(reply.with_alias(query.name(), to))
    }
}

fn question(kind: RecordType) -> Question {
    match kind {
        RecordType::A => Question::A,
        RecordType::AAAA => Question::Aaaa,
        RecordType::SRV => Question::Srv,
        RecordType::PTR => Question::Ptr,
        _ => Question::Other,
    }
}

/// A fully qualified name; `None` for a name that DNS does not allow (a label over 63 bytes, or a
/// name over 255), which validated objects never have.
fn name(text: &str) -> Option<Name> {
    Name::from_ascii(format!("{text}.")).ok()
}

fn soa(domain: &str) -> Option<Record> {
    let server = name(&format!("ns.dns.{domain}"))?;
    let mail = name(&format!("hostmaster.{domain}"))?;
    let soa = SOA::new(server, mail, 1, 7_200, 1_800, 86_400, TTL_SECONDS);
    Some(Record::from_rdata(name(domain)?, TTL_SECONDS, RData::SOA(soa)))
}

/// A record of the zone in the form of the DNS library. `owner` is its name.
fn wire(record: &ZoneRecord, owner: Name) -> Option<Record> {
    let data = match &record.data {
        Data::Address(IpAddr::V4(ip)) => RData::A(A(*ip)),
        Data::Address(IpAddr::V6(ip)) => RData::AAAA(AAAA(*ip)),
        Data::Srv { port, target, weight } => {
            RData::SRV(SRV::new(0, *weight, *port, name(target)?))
        }
        Data::Ptr(target) => RData::PTR(PTR(name(target)?)),
    };
    Some(Record::from_rdata(owner, TTL_SECONDS, data))
}
