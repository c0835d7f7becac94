//! Changes the elements of the table over netlink, in one transaction.

use std::io;

use agent_core::network::rules::{
    Family,
    nftables::{Data, ElementChanges, TABLE_NAME},
};
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterProtoFamily, NetfilterSubsystem,
    nftables::{
        DataAttribute, ListAttribute, NfTablesMessage, SetElementAttribute, SetElementList,
        SetElementMessage, Verdict, VerdictAttribute,
    },
    none::ControlMessage,
};
use netlink_sys::{Socket, SocketAddr, protocols::NETLINK_NETFILTER};
use nix::sys::socket::{getsockopt, setsockopt, sockopt};

/// Maximum number of elements in one message: an attribute of netlink has 64 KiB, and an element
/// takes up to 100 bytes.
const ELEMENTS_MAX: usize = 500;

/// The kernel's numbers for terminal verdicts.
const DROP: u32 = 0;
const ACCEPT: u32 = 1;

/// A socket to nf_tables in the namespace of this thread. Closing it blocks until the kernel has
/// freed the deleted elements, which takes ten times as long as a change.
pub(super) fn connect() -> io::Result<Socket> {
    let socket = Socket::new(NETLINK_NETFILTER)?;
    socket.connect(&SocketAddr::new(0, 0))?;
    // The kernel has responded when `send` returns.
    socket.set_non_blocking(true)?;
    Ok(socket)
}

/// Applies all changes or none. After an error, further responses may be queued on the socket.
pub(super) fn apply(socket: &Socket, family: Family, all: Vec<ElementChanges>) -> io::Result<()> {
    let batch = batch(family, all.into_iter().flat_map(messages).collect());
    // A transaction is one datagram. The kernel keeps half of the buffer for itself.
    if batch.len() > getsockopt(socket, sockopt::SndBuf)? / 2 {
        setsockopt(socket, sockopt::SndBufForce, &batch.len())?;
    }
    socket.send(&batch, 0)?;
    // Errors come before the acknowledgment of the last message.
    let (answer, _) = socket.recv_from_full()?;
    let answer = NetlinkMessage::<NetfilterMessage>::deserialize(&answer);
    match answer.map_err(io::Error::other)?.payload {
        NetlinkPayload::Error(error) if error.code.is_none() => Ok(()),
        NetlinkPayload::Error(error) => Err(error.to_io()),
        other => Err(io::Error::other(format!("unexpected response from the kernel: {other:?}"))),
    }
}

fn batch(family: Family, messages: Vec<NfTablesMessage>) -> Vec<u8> {
    let family = match family {
        Family::Ipv4 => NetfilterProtoFamily::IPv4,
        Family::Ipv6 => NetfilterProtoFamily::IPv6,
    };
    let subsystem = u8::from(NetfilterSubsystem::NfTables).into();
    let control = |message: ControlMessage| {
        let header = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, subsystem);
        NetfilterMessage::new(header, message)
    };
    let (mut bytes, count) = (Vec::new(), messages.len());
    append(&mut bytes, control(ControlMessage::BatchBegin), 0);
    for (message, number) in messages.into_iter().zip(1..) {
        // With a deletion, the bit of NLM_F_CREATE has another meaning.
        let creates = matches!(message, NfTablesMessage::NewSetElement(_));
        let create = if creates { NLM_F_CREATE } else { 0 };
        let ack = if number == count { NLM_F_ACK } else { 0 };
        let message = NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), message);
        append(&mut bytes, message, create | ack);
    }
    append(&mut bytes, control(ControlMessage::BatchEnd), 0);
    bytes
}

fn append(bytes: &mut Vec<u8>, message: NetfilterMessage, flags: u16) {
    let payload = NetlinkPayload::InnerMessage(message);
    let mut packet = NetlinkMessage::new(NetlinkHeader::default(), payload);
    packet.header.flags = NLM_F_REQUEST | flags;
    packet.finalize();
    let start = bytes.len();
    bytes.resize(start + packet.buffer_len(), 0);
    packet.serialize(&mut bytes[start..]);
}

fn messages(ElementChanges { name, deleted, added }: ElementChanges) -> Vec<NfTablesMessage> {
    let deleted = lists(&name, deleted.into_iter().map(|key| (key, Data::None)));
    let added = lists(&name, added.into_iter());
    let deleted = deleted.map(NfTablesMessage::DeleteSetElement);
    deleted.chain(added.map(NfTablesMessage::NewSetElement)).collect()
}

fn lists(
    name: &str,
    mut elements: impl Iterator<Item = (Vec<u8>, Data)>,
) -> impl Iterator<Item = SetElementMessage> {
    std::iter::from_fn(move || {
        let some: Vec<_> =
            elements.by_ref().take(ELEMENTS_MAX).map(|(key, data)| element(key, data)).collect();
        let table = SetElementList::Table(TABLE_NAME.to_owned());
        let set = SetElementList::Set(name.to_owned());
        (!some.is_empty()).then(|| SetElementMessage {
            attributes: vec![table, set, SetElementList::Elements(some)],
        })
    })
}

fn element(key: Vec<u8>, data: Data) -> ListAttribute<SetElementAttribute> {
    let code = VerdictAttribute::Code;
    let data = match data {
        Data::None => None,
        Data::Target(bytes) => Some(DataAttribute::Value(bytes)),
        Data::Goto(chain) => {
            Some(DataAttribute::Verdict(vec![code(Verdict::Goto), VerdictAttribute::Chain(chain)]))
        }
        Data::Accept => Some(DataAttribute::Verdict(vec![code(Verdict::Other(ACCEPT))])),
        Data::Drop => Some(DataAttribute::Verdict(vec![code(Verdict::Other(DROP))])),
    };
    let key = SetElementAttribute::Key(DataAttribute::Value(key));
    ListAttribute::Element([key].into_iter().chain(data.map(SetElementAttribute::Data)).collect())
}
