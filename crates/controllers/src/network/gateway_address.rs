//! Gives Gateways dedicated addresses from the cluster's pool.
//!
//! On node addresses, Gateways with the same port and host cannot be distinguished. Each of them
//! therefore gets an address from the pool, as does a Gateway that requests one. A Gateway keeps
//! its address until it is deleted or requests another, because DNS records point at it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use controller_core::Pool;
use kinds::networking::gateway::{ADDRESS_TAKEN, Fault, Gateway, GatewayState, Gateways};
use model::{Key, Object, fnv1a};
use state::{Change, View};

/// The dedicated address of a Gateway, or the reason why it has none although it needs one.
pub(super) type Assignment = Result<Ipv4Addr, Fault>;

/// The Gateway that has each dedicated address.
pub(super) fn holders(view: &View) -> BTreeMap<IpAddr, &Key> {
    let gateways = view.list::<Gateway>(None);
    gateways.filter_map(|(o, g)| Some((g.dedicated_address()?.into(), o.key()))).collect()
}

/// Whether a change takes or frees a dedicated address.
pub(super) fn is_moved_by(change: &Change) -> bool {
    let address = |object: &Option<Object>| object.as_ref()?.view::<Gateway>()?.dedicated_address();
    change.key.is::<Gateway>() && address(&change.old) != address(&change.new)
}

/// The assignment of each Gateway that has or needs a dedicated address. `taken` are the addresses
/// of Services and nodes.
pub(super) fn assign<'a>(
    gateways: &Gateways<'a>,
    pool: &Pool,
    mut taken: BTreeSet<IpAddr>,
) -> BTreeMap<&'a Key, Assignment> {
    let requests = |state: &GatewayState<'_>| -> Vec<Ipv4Addr> {
        state.gateway.requested_addresses().filter(|ip| pool.contains(*ip)).collect()
    };
    let mut assignments = BTreeMap::new();
    let mut waiting = Vec::new();
    for state in gateways.iter() {
        let is_wanted =
            |ip: &Ipv4Addr| !names_addresses(state.gateway) || requests(state).contains(ip);
        let kept = state.gateway.dedicated_address().filter(|ip| pool.contains(*ip));
        match kept.filter(|ip| is_wanted(ip) && taken.insert((*ip).into())) {
            Some(address) => drop(assignments.insert(state.object.key(), Ok(address))),
            None => waiting.push(state),
        }
    }
    // Gateways that request a specific address come before those that accept any.
    waiting.sort_by_key(|state| !names_addresses(state.gateway));
    for state in waiting {
        let (key, requests) = (state.object.key(), requests(state));
        let mut take = |ip: &Ipv4Addr| taken.insert((*ip).into());
        let assignment = if let Some(first) = requests.first() {
            requests.iter().copied().find(take).ok_or_else(|| Fault {
                reason: ADDRESS_TAKEN,
                message: format!(
                    "{first} is in use by a Service or another Gateway; specify a free address"
                ),
            })
        } else if let Some(overlap) = overlap(gateways, state) {
            let mut free = pool.from(fnv1a(key.to_path().as_bytes()));
            let free = if names_addresses(state.gateway) { None } else { free.find(&mut take) };
            free.ok_or_else(|| shared(state.gateway, &overlap))
        } else {
            continue;
        };
        assignments.insert(key, assignment);
    }
    assignments
}

fn names_addresses(gateway: &Gateway) -> bool {
    gateway.spec.addresses.iter().any(|address| !address.value.is_empty())
}

/// Another Gateway at the addresses of nodes that has a port and a host of this one.
struct Overlap<'a> {
    other: &'a Key,
    port: u16,
}

fn overlap<'a>(gateways: &Gateways<'a>, state: &GatewayState<'a>) -> Option<Overlap<'a>> {
    let others = gateways.iter().filter(|other| other.object.key() != state.object.key());
    others.filter(|other| other.gateway.is_served_at_nodes()).find_map(|other| {
        Some(Overlap { other: other.object.key(), port: state.shared_port(other)? })
    })
}

fn shared(gateway: &Gateway, overlap: &Overlap<'_>) -> Fault {
    let Overlap { other, port } = overlap;
    let remedy = if names_addresses(gateway) {
        "remove spec.addresses"
    } else {
        "add addresses to loadBalancer.pool in the server configuration"
    };
    let message = format!(
        "Gateway {}/{} has the same hostname on port {port}, so each serves the routes of both; give them \
         different hostnames, or {remedy}",
        other.namespace, other.name
    );
    Fault { reason: "AddressShared", message }
}
