//! Notices when another process flushes the host's firewall, which suspends Services and
//! NetworkPolicies until the rules are repaired. Legacy iptables sends no notifications.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    time::Duration,
};

use netlink_packet_core::NetlinkBuffer;
use netlink_sys::{Socket, protocols::NETLINK_NETFILTER};
use tokio::{net::UnixDatagram, sync::Notify};

use crate::command::{Netns, blocking};

/// `NFNLGRP_NFTABLES`
const GROUP: u32 = 7;

/// `NFT_MSG_DELTABLE` and `NFT_MSG_DELRULE`, with the number of their subsystem.
const DELETE_TABLE: u16 = 10 << 8 | 2;
const DELETE_RULE: u16 = 10 << 8 | 8;

/// Built-in chains with the jumps to the agent's rules. Its own changes are in other chains.
const ENTRY_CHAINS: [&[u8]; 2] = [b"\0FORWARD\0", b"\0PREROUTING\0"];

/// Notifies after each flush. Returns only if the kernel's notifications cannot be read.
pub(super) async fn watch(netns: &Netns, flushed: &Notify) -> io::Result<()> {
    let socket = blocking(netns, "netlink", Duration::from_secs(10), subscribe).await;
    // Receiving is the same for datagram sockets of all families.
    let socket = UnixDatagram::from_std(socket.map_err(io::Error::other)??.into())?;
    let mut datagram = vec![0; 64 << 10];
    loop {
        match socket.recv(&mut datagram).await {
            Ok(length) if !has_flush(&datagram[..length]) => {}
            Err(error) if error.raw_os_error() != Some(nix::libc::ENOBUFS) => return Err(error),
            // Lost notifications may have been those of a flush.
            _ => flushed.notify_one(),
        }
    }
}

fn subscribe() -> io::Result<OwnedFd> {
    let mut socket = Socket::new(NETLINK_NETFILTER)?;
    socket.bind_auto()?;
    socket.add_membership(GROUP)?;
    socket.set_non_blocking(true)?;
    socket.as_fd().try_clone_to_owned()
}

fn has_flush(mut datagram: &[u8]) -> bool {
    while let Ok(message) = NetlinkBuffer::new_checked(datagram) {
        let names =
            |chain: &&[u8]| message.payload().windows(chain.len()).any(|part| part == *chain);
        match message.message_type() {
            DELETE_TABLE => return true,
            DELETE_RULE if ENTRY_CHAINS.iter().any(names) => return true,
            _ => {
                datagram = datagram
                    .get((message.length() as usize).next_multiple_of(4)..)
                    .unwrap_or_default()
            }
        }
    }
    false
}
