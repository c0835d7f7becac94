//! The address at which other hosts reach this host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};

/// Name prefixes of the network interfaces used by containers and virtual machines.
const INNER_LINKS: [&str; 9] =
    ["docker", "br-", "veth", "virbr", "podbr", "podlb", "podvx", "cni", "flannel"];

/// The source address that this host uses to reach others, or loopback if it has no route. No
/// packets are sent.
pub fn own_address() -> IpAddr {
    // Addresses reserved for documentation, which no host has.
    let four = toward((Ipv4Addr::new(192, 0, 2, 1), 9).into());
    let six = || toward((Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 9).into());
    four.or_else(six).unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// The source address for the first of these servers that this host has a route to. Needed on hosts
/// with several interfaces, where the default route may lead elsewhere. `None` while there is no
/// network. No packets are sent.
pub async fn toward_servers(servers: &[String]) -> Option<IpAddr> {
    let mut loopback = None;
    for server in servers {
        let Ok(found) = tokio::net::lookup_host(server).await else { continue };
        for address in found.filter_map(toward) {
            if !address.is_loopback() {
                return Some(address);
            }
            loopback = Some(address);
        }
    }
    // The server is on this machine: others reach the node as they reach the server.
    loopback.map(|_| own_address())
}

fn toward(other: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((all_of(other.ip()), 0)).ok()?;
    socket.connect(other).ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}

/// The wildcard address for a host that is reachable at `own`.
pub fn all_of(own: IpAddr) -> IpAddr {
    match own {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// The listen address for a process that is reachable at `own`. The configuration's default, the
/// IPv4 wildcard, does not work on an IPv6-only host.
pub fn listen_for(own: IpAddr, listen: SocketAddr) -> SocketAddr {
    let is_default = listen.ip() == IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    if is_default { SocketAddr::new(all_of(own), listen.port()) } else { listen }
}

/// A warning for a user who did not choose the address, if the host has several or none that is
/// reachable. `None` if the address is unambiguous.
pub fn ambiguity_warning(chosen: IpAddr) -> Option<String> {
    let links = getifaddrs().into_iter().flatten().filter_map(|link| {
        let address = link.address?.as_sockaddr_in()?.ip();
        link.flags.contains(InterfaceFlags::IFF_UP).then_some((link.interface_name, address))
    });
    ambiguity(chosen, &links.collect::<Vec<_>>())
}

fn ambiguity(chosen: IpAddr, links: &[(String, Ipv4Addr)]) -> Option<String> {
    const SET: &str = "use `--advertise ADDRESS:PORT` to set a different address";
    if chosen.is_loopback() {
        let text = "this host has no network: other hosts cannot reach the server at";
        return Some(format!("{text} {chosen}; {SET}"));
    }
    let is_outer = |name: &str| !INNER_LINKS.iter().any(|inner| name.starts_with(inner));
    let outer = links.iter().filter(|(name, address)| {
        is_outer(name) && !address.is_loopback() && !address.is_link_local()
    });
    let others = outer.filter(|(_, address)| IpAddr::V4(*address) != chosen);
    let others: Vec<String> = others.map(|(name, address)| format!("{address} ({name})")).collect();
    (!others.is_empty()).then(|| {
        let others = others.join(", ");
        format!("other hosts will reach this host at {chosen} (it also has {others}); {SET}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_with_several_addresses_suggests_the_advertise_flag() {
        let links: Vec<(String, Ipv4Addr)> = [
            ("lo", [127, 0, 0, 1]),
            ("eth0", [10, 0, 2, 15]),
            ("docker0", [172, 17, 0, 1]),
            ("podbr0", [10, 244, 0, 1]),
        ]
        .map(|(name, address)| (name.to_owned(), address.into()))
        .into();
        let chosen = IpAddr::from([10, 0, 2, 15]);
        assert_eq!(ambiguity(chosen, &links), None);
        let vagrant = [links, vec![("eth1".to_owned(), [192, 168, 56, 10].into())]].concat();
        assert_eq!(
            ambiguity(chosen, &vagrant).unwrap(),
            "other hosts will reach this host at 10.0.2.15 (it also has 192.168.56.10 (eth1)); use `--advertise \
             ADDRESS:PORT` to set a different address"
        );
        let none = ambiguity(IpAddr::from([127, 0, 0, 1]), &vagrant).unwrap();
        assert!(none.starts_with("this host has no network"), "{none}");
    }

    #[tokio::test]
    async fn own_address_comes_from_the_route_to_the_servers() {
        // A server on this machine is reached by others at the address of the machine.
        let local = toward_servers(&["127.0.0.1:6443".to_owned()]).await;
        assert_eq!(local, Some(own_address()));
        assert_eq!(toward_servers(&["no such name:6443".to_owned()]).await, None);
        assert_eq!(toward_servers(&[]).await, None);
    }
}
