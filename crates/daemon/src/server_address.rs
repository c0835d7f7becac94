//! Follows a change of the host's address, as after a new DHCP lease, if the server's address was
//! detected. An address that the user has chosen is never replaced.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use agent::host_checks::has_address;
use serde::{Deserialize, Serialize};

use crate::{address, error::Error, host};

/// The file of [`Origin`] in a server's directory.
const FILE: &str = "address.json";

/// The time between two checks of the host's addresses.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The number of checks in a row that must agree, because renewing a lease removes the address for
/// a moment.
const CHECKS: u32 = 5;

/// An address in `server.yaml` that the host has had. Behind NAT or a proxy, it never has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Origin {
    address: IpAddr,
    is_detected: bool,
}

/// What has happened to the address in `server.yaml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    None,
    /// The host has this address instead of the detected one.
    Moved(IpAddr),
    /// The host has this address instead of the one that the user has chosen.
    Lost(IpAddr),
}

/// `own` is the address from which the host reaches others.
fn change(origin: Option<Origin>, is_present: bool, own: IpAddr) -> Change {
    match origin {
        Some(origin) if !is_present && !own.is_loopback() && own != origin.address => {
            if origin.is_detected { Change::Moved(own) } else { Change::Lost(own) }
        }
        _ => Change::None,
    }
}

/// Records that the address in `server.yaml` was detected.
pub(crate) fn record_detected(dir: &Path, address: IpAddr) -> Result<(), Error> {
    host::write(&dir.join(FILE), &serde_json::to_vec(&Origin { address, is_detected: true })?)
}

/// The address at which other hosts reach a server.
#[derive(Clone, Copy, Debug)]
pub struct ServerAddress {
    origin: Option<Origin>,
    /// The address to advertise.
    pub current: SocketAddr,
}

impl ServerAddress {
    /// The address of the server in `dir`, whose `server.yaml` has `configured`.
    pub fn find(dir: &Path, configured: SocketAddr) -> Self {
        let (path, address) = (dir.join(FILE), configured.ip());
        let stored = std::fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let mut origin = stored.filter(|origin: &Origin| origin.address == address);
        if origin.is_none() && has_address(address) {
            let chosen = origin.insert(Origin { address, is_detected: false });
            // Only a warning depends on it, so a full disk must not prevent the start.
            host::write(&path, &serde_json::to_vec(chosen).unwrap_or_default()).ok();
        }
        let mut found = Self { origin, current: configured };
        if let Change::Moved(new) = found.change() {
            found.current.set_ip(new);
            tracing::warn!(
                event = "address changed", from = %configured, to = %found.current,
                "using the host's new address; if this is the only server, add it to `servers` in agent.yaml of \
                 the other nodes and restart their agents"
            );
        }
        found
    }

    fn change(&self) -> Change {
        let origin = self.origin.map(|origin| Origin { address: self.current.ip(), ..origin });
        change(origin, has_address(self.current.ip()), address::own_address())
    }

    /// Returns once the server must start again with another address. Warns about a change that it
    /// cannot follow.
    pub async fn moved(&self) {
        let (mut last, mut count) = (Change::None, 0_u32);
        loop {
            let change = self.change();
            count = if change == last { count.saturating_add(1) } else { 1 };
            match change {
                Change::Moved(_) if count == CHECKS => return,
                Change::Lost(new) if count == CHECKS => tracing::error!(
                    event = "address lost", address = %self.current,
                    "this host now has the address {new}: restore the old one, or set `advertise: {}` in \
                     server.yaml and restart the server; if it is the only server, also correct `servers` in \
                     each agent.yaml",
                    SocketAddr::new(new, self.current.port())
                ),
                _ => {}
            }
            last = change;
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_detected_address_is_replaced_and_only_by_a_reachable_one() {
        let [old, new, none] = [[10, 0, 0, 1], [10, 0, 0, 2], [127, 0, 0, 1]].map(IpAddr::from);
        let origin = |is_detected| Some(Origin { address: old, is_detected });
        assert_eq!(change(origin(true), false, new), Change::Moved(new));
        assert_eq!(change(origin(false), false, new), Change::Lost(new));
        assert_eq!(change(origin(true), true, new), Change::None, "it has both");
        assert_eq!(change(origin(true), false, none), Change::None, "the network is down");
        assert_eq!(change(None, false, new), Change::None, "it is behind NAT");
    }
}
