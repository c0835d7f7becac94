//! Kernel WireGuard, configured over netlink.
//!
//! The device remains when the agent exits, and keeps encrypting.

use std::{io, net::IpAddr};

use model::Cidr;
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_REQUEST, NetlinkDeserializable, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable,
};
use netlink_packet_generic::{
    GenlFamily, GenlMessage,
    ctrl::{GenlCtrl, GenlCtrlCmd, nlas::GenlCtrlAttrs},
};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute,
    WireguardCmd, WireguardDeviceFlags, WireguardMessage, WireguardPeer, WireguardPeerAttribute,
    WireguardPeerFlags,
};
use netlink_sys::{Socket, SocketAddr, protocols::NETLINK_GENERIC};

use super::{Change, DEADLINE, Error, Peer};
use crate::command::{CommandError, Netns, blocking, run};

/// Maximum number of peers in one message: a netlink attribute is limited to 64 KiB, and one peer
/// takes 120 bytes.
const PEERS_MAX: usize = 400;

/// Creates the device. Returns whether the kernel supports it.
pub(super) async fn make(netns: &Netns, name: &str) -> Result<bool, Error> {
    let args = ["link", "add", name, "type", "wireguard"];
    match run(netns, "ip", &args, "", DEADLINE).await {
        Err(CommandError::Failed { stderr, .. })
            if stderr.contains("Unknown device type") || stderr.contains("not supported") =>
        {
            Ok(false)
        }
        other => Ok(other.map(|_| true)?),
    }
}

/// Updates the key and the peers.
pub(super) async fn apply(
    netns: &Netns,
    name: &str,
    port: u16,
    change: &Change,
) -> Result<(), Error> {
    let messages = messages(name, port, change);
    let send = move || {
        let socket = Socket::new(NETLINK_GENERIC)?;
        socket.connect(&SocketAddr::new(0, 0))?;
        let family = family(&socket, WireguardMessage::family_name())?;
        for message in messages {
            let mut message = GenlMessage::from_payload(message);
            message.set_resolved_family_id(family);
            request(&socket, message, NLM_F_ACK)?;
        }
        Ok(())
    };
    blocking(netns, "the WireGuard configuration", DEADLINE, send).await?.map_err(Error::Kernel)
}

/// The messages that apply a change. A device whose key is being set has no peers yet, or those of
/// an earlier run of the agent, so they are replaced.
fn messages(name: &str, port: u16, change: &Change) -> Vec<WireguardMessage> {
    let message = |mut attributes: Vec<WireguardAttribute>| {
        attributes.insert(0, WireguardAttribute::IfName(name.to_owned()));
        WireguardMessage { cmd: WireguardCmd::SetDevice, attributes }
    };
    let own = change.key.as_ref().map(|key| {
        let mut settings = vec![
            WireguardAttribute::PrivateKey(key.secret().to_bytes()),
            WireguardAttribute::ListenPort(port),
        ];
        if change.is_first {
            settings.push(WireguardAttribute::Flags(WireguardDeviceFlags::ReplacePeers));
        }
        message(settings)
    });
    let gone = change.gone.iter().map(|key| {
        let flag = WireguardPeerAttribute::Flags(WireguardPeerFlags::RemoveMe);
        WireguardPeer(vec![WireguardPeerAttribute::PublicKey(key.0), flag])
    });
    let peers: Vec<WireguardPeer> = gone.chain(change.new.iter().map(other)).collect();
    let peers = peers.chunks(PEERS_MAX);
    let peers = peers.map(|some| message(vec![WireguardAttribute::Peers(some.to_vec())]));
    own.into_iter().chain(peers).collect()
}

fn other(peer: &Peer) -> WireguardPeer {
    WireguardPeer(vec![
        WireguardPeerAttribute::PublicKey(peer.key.0),
        WireguardPeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps),
        WireguardPeerAttribute::Endpoint(peer.at),
        WireguardPeerAttribute::AllowedIps(peer.pods.iter().map(allowed).collect()),
    ])
}

fn allowed(range: &Cidr<IpAddr>) -> WireguardAllowedIp {
    let family = match range.base() {
        IpAddr::V4(_) => WireguardAddressFamily::Ipv4,
        IpAddr::V6(_) => WireguardAddressFamily::Ipv6,
    };
    WireguardAllowedIp(vec![
        WireguardAllowedIpAttr::Family(family),
        WireguardAllowedIpAttr::IpAddr(range.base()),
        WireguardAllowedIpAttr::Cidr(range.prefix()),
    ])
}

/// The kernel's ID of a generic netlink family.
fn family(socket: &Socket, name: &str) -> io::Result<u16> {
    let nlas = vec![GenlCtrlAttrs::FamilyName(name.to_owned())];
    let question = GenlMessage::from_payload(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas });
    let answer = request(socket, question, 0)?;
    let id = answer.iter().flat_map(|answer| &answer.payload.nlas).find_map(|nla| match nla {
        GenlCtrlAttrs::FamilyId(id) => Some(*id),
        _ => None,
    });
    id.ok_or_else(|| {
        io::Error::other(format!("the kernel returned no ID for netlink family {name}"))
    })
}

/// Sends a message and reads its response; an acknowledgment has no content.
fn request<F>(
    socket: &Socket,
    message: GenlMessage<F>,
    flags: u16,
) -> io::Result<Option<GenlMessage<F>>>
where
    GenlMessage<F>: NetlinkSerializable + NetlinkDeserializable,
    NetlinkPayload<GenlMessage<F>>: From<GenlMessage<F>>,
{
    let mut packet = NetlinkMessage::from(message);
    packet.header.flags = NLM_F_REQUEST | flags;
    packet.finalize();
    let mut bytes = vec![0; packet.buffer_len()];
    packet.serialize(&mut bytes);
    socket.send(&bytes, 0)?;
    let (bytes, _) = socket.recv_from_full()?;
    let answer = NetlinkMessage::deserialize(&bytes).map_err(io::Error::other)?;
    match answer.payload {
        NetlinkPayload::InnerMessage(answer) => Ok(Some(answer)),
        NetlinkPayload::Error(error) if error.code.is_some() => Err(error.to_io()),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use agent_core::network::encryption::PublicKey;

    use super::*;

    /// The kernel merges a message into the device's settings unless flags say otherwise: an
    /// address that a node no longer has must be removed from its peer.
    #[test]
    fn wireguard_messages_remove_old_peers_and_replace_allowed_ips() {
        let peer = Peer {
            key: PublicKey([2; 32]),
            at: "10.0.0.2:9349".parse().unwrap(),
            pods: vec!["10.244.2.0/24".parse().unwrap()],
        };
        let change =
            Change { key: None, is_first: false, gone: vec![PublicKey([1; 32])], new: vec![peer] };
        let [message] = &*messages("podwg0", 9349, &change) else { panic!("one message") };
        let [WireguardAttribute::IfName(name), WireguardAttribute::Peers(peers)] =
            &*message.attributes
        else {
            panic!("{message:?}")
        };
        assert_eq!(name, "podwg0");
        let text = format!("{peers:?}").replace(&format!("{:?}", [1; 32]), "[1]");
        expect_test::expect!["[WireguardPeer([PublicKey([1]), Flags(WireguardPeerFlags(RemoveMe))]), WireguardPeer([PublicKey([2]), Flags(WireguardPeerFlags(ReplaceAllowedIps)), Endpoint(10.0.0.2:9349), AllowedIps([WireguardAllowedIp([Family(Ipv4), IpAddr(10.244.2.0), Cidr(24)])])])]"].assert_eq(&text.replace(&format!("{:?}", [2; 32]), "[2]"));
    }

    #[test]
    fn many_peers_are_split_across_netlink_messages() {
        let gone = (0..PEERS_MAX + 1).map(|_| PublicKey([1; 32])).collect();
        let change = Change { gone, ..Change::default() };
        assert_eq!(messages("podwg0", 9349, &change).len(), 2);
    }

    /// A kernel without WireGuard responds too.
    #[test]
    fn generic_netlink_family_is_resolved_by_name() {
        let socket = Socket::new(NETLINK_GENERIC).unwrap();
        socket.connect(&SocketAddr::new(0, 0)).unwrap();
        assert_eq!(family(&socket, "nlctrl").unwrap(), 0x10);
        let missing = family(&socket, "mainstay-none").unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    }
}
