//! Sends one query to one resolver.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use agent_core::network::dns::Lookup;
use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::Name,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

/// Maximum size in bytes of a UDP packet in both directions (RFC 9715).
pub(super) const UDP_BYTES_MAX: u16 = 1_232;

/// The timeout for a resolver's response; the C library in the pod retries after 5 s.
pub(super) const DEADLINE: Duration = Duration::from_secs(2);

/// The part of that timeout for a long response over TCP, which some firewalls drop. If none
/// arrives, the client gets what fit into the UDP packet.
const TCP_DEADLINE: Duration = Duration::from_secs(1);

/// The EDNS record of all our packets.
pub(super) fn edns() -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(UDP_BYTES_MAX);
    edns
}

/// Queries over UDP, and over TCP if the response was truncated. Each query has a new id and port,
/// so that a response is hard to forge.
pub(super) async fn query(resolver: SocketAddr, lookup: &Lookup) -> io::Result<Message> {
    let name = Name::from_ascii(format!("{}.", lookup.name())).map_err(io::Error::other)?;
    let mut question = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    question.metadata.recursion_desired = true;
    question.add_query(Query::query(name, lookup.kind().into()));
    question.set_edns(edns());
    let mut answer = query_udp(resolver, &question).await?;
    if answer.metadata.response_code == ResponseCode::FormErr {
        // An old resolver, which does not know EDNS (RFC 6891, section 7).
        question.edns = None;
        answer = query_udp(resolver, &question).await?;
    }
    if !answer.metadata.truncation {
        return Ok(answer);
    }
    match timeout(TCP_DEADLINE, query_tcp(resolver, &question)).await {
        Ok(Ok(complete)) => Ok(complete),
        Ok(Err(cause)) => {
            tracing::debug!("cannot query {resolver} over TCP: {cause}");
            Ok(answer)
        }
        Err(_) => Ok(answer),
    }
}

async fn query_udp(resolver: SocketAddr, question: &Message) -> io::Result<Message> {
    let any: SocketAddr = match resolver {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(resolver).await?;
    socket.send(&question.to_vec().map_err(io::Error::other)?).await?;
    let mut buffer = vec![0; usize::from(u16::MAX)];
    loop {
        // Packets that do not answer the query are skipped; the caller's deadline ends the wait.
        let length = socket.recv(&mut buffer).await?;
        if let Some(answer) = accept(&buffer[..length], question) {
            return Ok(answer);
        }
    }
}

async fn query_tcp(resolver: SocketAddr, question: &Message) -> io::Result<Message> {
    let mut stream = TcpStream::connect(resolver).await?;
    let bytes = question.to_vec().map_err(io::Error::other)?;
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), bytes.as_slice()].concat()).await?;
    let length = stream.read_u16().await?;
    let mut answer = vec![0; usize::from(length)];
    stream.read_exact(&mut answer).await?;
    accept(&answer, question)
        .ok_or_else(|| io::Error::other("the response does not match the query"))
}

/// Parses a packet; `None` when it does not match the query. A resolver that could not parse the
/// query may omit the question.
fn accept(bytes: &[u8], question: &Message) -> Option<Message> {
    let answer = Message::from_vec(bytes).ok()?;
    let is_icmp_error =
        answer.queries.is_empty() && answer.metadata.response_code == ResponseCode::FormErr;
    let is_answer = answer.metadata.id == question.metadata.id
        && answer.metadata.message_type == MessageType::Response
        && (answer.queries == question.queries || is_icmp_error);
    is_answer.then_some(answer)
}
