//! The inputs and outputs of the [`NodeManager`](super::NodeManager).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use k8s_openapi::api::core::v1::ContainerImage;
use model::{
    Object, Objects, Revision, Timestamp,
    fencing::{Lease, LeaseAck},
    session::{ObservedEvent, ObservedPod, ToAgent, ToServer},
};

use super::{
    network::{NetworkRanges, PodRules, ProxyStatus},
    status::ConditionState,
};
use crate::{
    DesiredState,
    desired::StaleGeneration,
    network::dns::SearchPath,
    node_status::{faults::NodeFault, pressure::Condition},
    pod_manager::Settings,
};

/// Something that happened on the node or in its session.
#[derive(Clone, Debug)]
pub enum Event {
    /// The desired state was read from the disk when the agent started.
    CacheLoaded(Box<DesiredState>),
    /// The leader has accepted a session.
    SessionOpened,
    /// The session, or the attempt to open one, has ended.
    SessionClosed,
    /// A message from the leader.
    Message(Box<ToAgent>),
    /// The result of [`Effect::AcceptLease`].
    LeaseStored(LeaseAck),
    /// The result of [`Effect::Send`] when the session's queue is full.
    SendFailed(Box<ToServer>),
    /// An event and all results of its effects have been applied, so deferred reports may be sent.
    Flush {
        /// Whether the session's queue is empty.
        is_queue_empty: bool,
    },
    /// The status of a pod changed.
    PodStatus(ObservedPod),
    /// An event of a pod, for users.
    PodEvent(ObservedEvent),
    /// The manifests of the static pods were read.
    StaticPods(Vec<Object>),
    /// The PVC directories were listed. Precedes the status of a pod that uses a new one.
    Volumes(Vec<String>),
    /// The result of [`Effect::SyncVolumes`]: the PVC directories afterwards.
    VolumesSynced(Vec<String>),
    /// The result of [`Effect::CreateNetwork`].
    NetworkCreated {
        /// The ranges of the effect.
        ranges: NetworkRanges,
        /// The IPv6 address of an IPv4 node in a dual-stack cluster.
        second_ip: Option<IpAddr>,
        /// The content of the node's resolv.conf.
        resolv_conf: String,
    },
    /// The result of a failed [`Effect::CreateNetwork`]. The next desired state retries it.
    NetworkFailed,
    /// The Service proxy has published its status.
    Proxy {
        /// The status.
        status: ProxyStatus,
        /// The rules of the last repair.
        repaired: Vec<String>,
    },
    /// The state of the Ingress ports changed.
    IngressPorts(ConditionState),
    /// The logs of replicated Services on the node changed; the text lists them.
    ReplicationLogs(String),
    /// The runtime's images were listed.
    Images(Vec<ContainerImage>),
    /// The pressure conditions that are currently true.
    Pressure(BTreeSet<Condition>),
    /// The host was checked for a fault; the error says what is wrong and what to do.
    HostChecked(NodeFault, Result<(), String>),
    /// The addresses of the pods that have a network interface, while the runtime does not answer.
    AttachedPods(BTreeSet<Ipv4Addr>),
    /// The node is shutting down.
    ShuttingDown,
}

/// Something that the caller must do. Effects are performed in order, each to completion. Their
/// results are applied next, before any other event.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Queue a report for the leader without waiting. May result in [`Event::SendFailed`].
    Send(ToServer),
    /// Dial these servers from now on.
    SetServers(Vec<String>),
    /// Trust these CA certificates (PEM).
    SetRoots(String),
    /// Pass the id of the connected server's cluster to the fence.
    SetCluster(String),
    /// Renew the node's lease from the heartbeat that was sent at this time.
    RenewLease(Timestamp),
    /// Renew the node's lease and store its roster. Results in [`Event::LeaseStored`].
    AcceptLease(Lease),
    /// Write the desired state to the disk soon.
    Save {
        /// Whether only Services and their endpoints changed, which may be written later.
        only_services: bool,
    },
    /// Report that the leader sent an outdated generation, which was ignored.
    RejectUpdate(StaleGeneration),
    /// Move PVC directories into and out of the trash, and limit their sizes, to match these
    /// objects. Results in [`Event::VolumesSynced`].
    SyncVolumes(Objects),
    /// Make the desired state available to the polls of witnesses.
    PublishDesiredState,
    /// Create the pod network. Results in [`Event::NetworkCreated`] or [`Event::NetworkFailed`].
    CreateNetwork(NetworkRanges),
    /// Start the Service proxy and the name server, in place of any that run.
    StartProxy(NetworkRanges),
    /// Pass the node's settings to the pod manager.
    ConfigurePods(Box<Settings>),
    /// Pass the node's pods, and the objects that they use, to the pod manager.
    SyncPods(Objects),
    /// Route requests by the Ingresses and Gateways among these objects.
    SyncIngress(Objects),
    /// Give the name server the search path of each pod, by the pod's address.
    SetSearchPaths(BTreeMap<Ipv4Addr, SearchPath>),
    /// Have the Service proxy program rules, routes and DNS.
    ProgramNetwork {
        /// The generation of the objects.
        generation: Revision,
        /// The desired state.
        objects: Objects,
        /// The rules for the node's own pods.
        rules: PodRules,
    },
    /// Have the Service proxy check the host soon, because a pod may have a new interface.
    CheckNetwork,
}
