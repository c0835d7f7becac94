//! Resolves the external servers that Ingresses reference.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use ingress_core::ExternalHost;
use tokio::{
    net::lookup_host,
    time::{Instant, timeout},
};

/// Time for which a response is used, as in ingress-nginx.
const VALID: Duration = Duration::from_secs(30);

/// Maximum time for a lookup.
const LOOKUP_MAX: Duration = Duration::from_secs(5);

/// The address at which EC2 serves the credentials of a host over IPv6.
const METADATA: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);

type Answers = BTreeMap<Arc<str>, (Instant, Vec<IpAddr>)>;

/// The node's resolver, with a cache. Names come from objects, so their number is bounded.
#[derive(Default)]
pub(crate) struct Resolver(Mutex<Answers>);

impl Resolver {
    /// The addresses of a host that a tenant may reach; none if it cannot be resolved.
    pub(crate) async fn addresses(&self, host: &ExternalHost) -> Vec<SocketAddr> {
        let known = self.answers().get(&host.name).cloned();
        let addresses = match known.filter(|(at, _)| at.elapsed() < VALID) {
            Some((_, addresses)) => addresses,
            None => self.look_up(&host.name).await,
        };
        let outside = addresses.into_iter().filter(|address| host.is_outside(*address));
        outside.map(|address| SocketAddr::new(address, host.port)).collect()
    }

    async fn look_up(&self, name: &Arc<str>) -> Vec<IpAddr> {
        let found = timeout(LOOKUP_MAX, lookup_host((&**name, 0))).await;
        match found.map_err(std::io::Error::from).and_then(|found| found) {
            Ok(found) => {
                let found = found.map(|address| address.ip().to_canonical());
                let addresses: Vec<IpAddr> = found.filter(|address| is_remote(*address)).collect();
                let mut answers = self.answers();
                answers.retain(|_, (at, _)| at.elapsed() < VALID);
                answers.insert(name.clone(), (Instant::now(), addresses.clone()));
                addresses
            }
            Err(error) => {
                tracing::debug!(event = "host not resolved", %name, %error);
                Vec::new()
            }
        }
    }

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether an address is neither the node's loopback nor that of a cloud's metadata service.
fn is_remote(address: IpAddr) -> bool {
    let is_local = match address {
        IpAddr::V4(address) => address.is_link_local() || address.octets()[0] == 0,
        IpAddr::V6(address) => address.is_unicast_link_local() || address == METADATA,
    };
    !is_local && !address.is_loopback() && !address.is_unspecified() && !address.is_multicast()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_link_local_and_unspecified_addresses_are_excluded() {
        let remote = |text: &str| is_remote(text.parse::<IpAddr>().unwrap().to_canonical());
        let local =
            ["127.0.0.2", "::1", "::ffff:127.0.0.1", "0.0.0.0", "::", "169.254.0.1", "fe80::1"];
        assert!(!local.into_iter().any(remote));
        assert!(["192.0.2.7", "10.0.0.1", "2001:db8::7"].into_iter().all(remote));
    }
}
