//! Services as kernel rules, using iptables or [`nftables`].
//!
//! In: the cluster's Services and EndpointSlices, and a few [`Facts`] about this node, such as the
//! host ports of its pods. Out: a [`Program`], with the desired chains and the UDP flows that they
//! serve. [`Renderer`] renders successive programs, [`build`] a single one. [`diff`] writes the
//! text that changes one set of chains into another, and [`stale()`] lists the connection-tracking
//! entries to drop after that. Called by `agent::network::proxy`. This module never runs a process.
//!
//! Both modes render the same values: [`service`] describes a Service port, and `Facts` the pods'
//! host ports. In `nftables` mode, the [`nftables`] table has all Services and host ports, and the
//! chains below have everything else.
//!
//! The chains have kube-proxy's names, but there are fewer of them: each service port has one
//! chain, which chooses an endpoint with `-m statistic`. Endpoints have no chains of their own,
//! because the nft variant slows down as the number of chains grows.
//!
//! The chains, each with its table:
//!
//! - `KUBE-SERVICES` (nat): cluster IP, port → `KUBE-SVC-…`; external IP → `KUBE-EXT-…`; last,
//!   local → `KUBE-NODEPORTS`
//! - `KUBE-HOSTPORTS` (nat): only when a pod has a host port: port of the node → DNAT to the pod
//! - `KUBE-NODEPORTS` (nat): node port → mark, `KUBE-SVC-…`; under the policy Local `KUBE-EXT-…`
//! - `KUBE-SVC-…` (nat): mark clients from outside the cluster, then DNAT to one endpoint
//! - `KUBE-SVL-…` (nat): the same with this node's endpoints only
//! - `KUBE-EXT-…` (nat): mark, `KUBE-SVC-…`; policy Local: pods and this node to all, others to the
//!   `SVL` chain
//! - `KUBE-MARK-MASQ` (nat): sets the mark 0x4000
//! - `KUBE-POSTROUTING` (nat): masquerades marked packets, and pod traffic that leaves the cluster
//! - `KUBE-HAIRPIN` (nat): masquerades a pod that reaches itself through a Service
//! - `KUBE-SERVICES` (filter): rejects cluster IPs without endpoints
//! - `KUBE-EXTERNAL-SERVICES` (filter): rejects node ports and external IPs without endpoints,
//!   drops clients that a Service does not allow
//! - `KUBE-FORWARD` (filter): accepts pod traffic, independent of Docker's policy for the FORWARD
//!   chain
//! - `KUBE-POLICY` and others (filter): the connections that NetworkPolicies allow ([`isolation`])
//! - `KUBE-FIREWALL` (filter): drops packets that `route_localnet` would let in to 127.0.0.0/8
//! - `KUBE-INPUT` (filter): accepts the traffic that pods and other nodes must send to this node,
//!   regardless of the host firewall
//! - `KUBE-PODS` (raw): drops packets that should have been encrypted; lets other nodes reach pods
//!   despite the drop rules that Docker 28 adds
//! - `KUBE-TUNNEL` (raw): keeps the packets that the tunnel sends out of connection tracking

mod endpoints;
mod facts;
mod family;
mod fixed_chains;
mod frontend;
mod host_port;
mod isolation;
mod name_servers;
mod names;
pub mod nftables;
mod part;
mod program;
mod refusals;
mod renderer;
mod ruleset;
mod service;
mod service_chains;
mod shared_chains;
mod slices;
mod stale;

#[cfg(test)]
mod tests;

pub(crate) use self::service::has_other_proxy;
pub use endpoints::zone;
pub use facts::{Facts, ProxyMode};
pub use family::Family;
pub use fixed_chains::{FIXED_CHAINS, JUMPS, Jump, is_ours};
pub use frontend::{Front, Fronts};
pub use host_port::{HostPort, host_ports};
pub use isolation::LocalPod;
pub use name_servers::NameServers;
pub use program::{Program, build};
pub use refusals::RejectCounts;
pub use renderer::Renderer;
pub use ruleset::{ChainKey, Rules, Ruleset, Table, diff};
pub(crate) use service::balancer_ips;
pub(crate) use slices::service_of;
pub use slices::{SERVICE_NAME_LABEL, conditions, slices_of};
pub use stale::{StaleFlow, stale, stale_entries, with_entries};
