//! Userspace WireGuard, for kernels without it: passes packets between a TUN device and a UDP
//! socket.
//!
//! The device is removed when the process exits. Until the agent runs again, the routes reject the
//! packets.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use gotatun::{
    device::{self, DeviceBuilder, Peer as Other},
    packet::{Ip, Packet, PacketBufPool},
    tun::{IpRecv, IpSend, MtuWatcher},
    udp::{
        UdpRecv, UdpTransportFactory, UdpTransportFactoryParams,
        socket::{SockOpt, UdpSocket},
    },
    x25519::PublicKey,
};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

use super::{Change, DEADLINE, Error, Peer};
use crate::command::{Netns, blocking};

/// Size in bytes of the buffers of the UDP socket: a burst of some milliseconds on a fast link.
const SOCKET_BYTES: usize = 4 << 20;

/// Maximum time until the port is free: the device opens its sockets again with each new key, and
/// the earlier ones close when their last packets are sent.
const PORT_FREE_MAX: Duration = Duration::from_secs(5);

/// Time between two attempts to open the port.
const PORT_EVERY: Duration = Duration::from_millis(20);

/// A userspace WireGuard device. It is removed when this value is dropped.
pub(super) struct Process(device::Device<(Sockets, Tun, Tun)>);

impl Process {
    /// Creates the device, which listens on a port of the node's own address.
    pub(super) async fn start(
        netns: &Netns,
        name: &str,
        address: IpAddr,
        port: u16,
        mtu: u16,
    ) -> Result<Self, Error> {
        let (runtime, name) = (Handle::current(), name.to_owned());
        let open = move || {
            let _guard = runtime.enter();
            tun_rs::DeviceBuilder::new().name(name).build_async()
        };
        let tun = blocking(netns, "the setup of /dev/net/tun", DEADLINE, open).await?;
        let tun = Tun { device: Arc::new(tun.map_err(Error::Tun)?), mtu };
        let sockets = Sockets { netns: netns.clone(), address };
        let builder = DeviceBuilder::new().with_udp(sockets).with_ip(tun).with_listen_port(port);
        Ok(Self(builder.build().await?))
    }

    /// Stops the device and frees its port.
    pub(super) async fn stop(self) {
        self.0.stop().await;
    }

    /// Updates the key and the peers.
    pub(super) async fn apply(&self, change: &Change) -> Result<(), Error> {
        let written = self.0.write(async |device| {
            if let Some(key) = &change.key {
                device.set_private_key(key.secret()).await;
            }
            for key in &change.gone {
                device.remove_peer(&PublicKey::from(key.0)).await;
            }
            for peer in &change.new {
                device.add_or_update_peer(other(peer)).await;
            }
        });
        Ok(written.await?)
    }
}

fn other(peer: &Peer) -> Other {
    // A range that cannot be parsed would let no packet pass.
    let ranges = peer.pods.iter().filter_map(|range| range.to_string().parse().ok());
    Other::new(PublicKey::from(peer.key.0)).with_endpoint(peer.at).with_allowed_ips(ranges)
}

/// The device through which the kernel passes packets to this process.
#[derive(Clone)]
struct Tun {
    device: Arc<tun_rs::AsyncDevice>,
    mtu: u16,
}

impl IpSend for Tun {
    async fn send(&mut self, packet: Packet<Ip>) -> io::Result<()> {
        self.device.send(&packet.into_bytes()).await.map(drop)
    }
}

impl IpRecv for Tun {
    async fn recv<'a>(
        &'a mut self,
        pool: &mut PacketBufPool,
    ) -> io::Result<impl Iterator<Item = Packet<Ip>> + Send + 'a> {
        let mut packet = pool.get();
        let length = self.device.recv(&mut packet).await?;
        packet.truncate(length);
        // The kernel sends nothing but IP packets.
        Ok(packet.try_into_ip().into_iter())
    }

    fn mtu(&self) -> MtuWatcher {
        MtuWatcher::new(self.mtu)
    }
}

/// Opens the UDP sockets in the namespace of the device, at the node's own address: other nodes
/// know the node by it.
struct Sockets {
    netns: Netns,
    address: IpAddr,
}

impl UdpTransportFactory for Sockets {
    type Send = UdpSocket;
    type Recv = UdpSocket;

    async fn bind(
        &mut self,
        wanted: &UdpTransportFactoryParams,
    ) -> io::Result<(Self::Send, Self::Recv)> {
        let at = SocketAddr::from((self.address, wanted.port));
        let begun = Instant::now();
        let socket = loop {
            match self.open(at).await {
                Err(error)
                    if error.kind() == io::ErrorKind::AddrInUse
                        && begun.elapsed() < PORT_FREE_MAX =>
                {
                    sleep(PORT_EVERY).await;
                }
                opened => break opened?,
            }
        };
        socket.enable_udp_gro()?;
        Ok((socket.clone(), socket))
    }
}

impl Sockets {
    async fn open(&self, at: SocketAddr) -> io::Result<UdpSocket> {
        let runtime = Handle::current();
        let open = move || {
            let _guard = runtime.enter();
            let size = Some(SOCKET_BYTES);
            let sizes =
                SockOpt { recv_buffer_size: size, send_buffer_size: size, ..SockOpt::default() };
            UdpSocket::bind(at, sizes)
        };
        let opened = blocking(&self.netns, "socket setup", DEADLINE, open).await;
        opened.map_err(io::Error::other)?
    }
}
