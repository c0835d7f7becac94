//! The container runtime's types: the pods on the node, the containers to create, and errors.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use model::Key;

use super::pod::state::{Container, Sandbox};

/// An error from the container runtime or the disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The daemon did not respond in time, or is not running: the state of the node's containers is
    /// unknown.
    #[error("the container runtime is not responding: {0}")]
    Unreachable(String),
    /// The container, the image or the file does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The daemon or the disk rejected the request.
    #[error("{0}")]
    Refused(String),
}

/// The state of one pod on the machine.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuntimePod {
    /// The pod's key, from its labels; `None` if only its directory is left.
    pub key: Option<Key>,
    /// The grace period, from the labels.
    pub grace: Option<Duration>,
    /// The sandbox.
    pub sandbox: Option<Sandbox>,
    /// The address of the sandbox, whether it runs or not.
    pub claimed: Option<Ipv4Addr>,
    /// The IPv6 address of the sandbox, whether it runs or not.
    pub claimed6: Option<Ipv6Addr>,
    /// The containers, by name, then by attempt.
    pub containers: BTreeMap<String, Vec<Container>>,
    /// The volumes on disk, each with the hash of its last written content.
    pub volumes: BTreeMap<String, String>,
    /// Whether the pod has a directory.
    pub directory: bool,
    /// Whether part of the pod could not be read: then no step may be taken.
    pub unknown: bool,
}

/// An image that is on the machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundImage {
    /// `docker-pullable://…` or `docker://sha256:…`.
    pub id: String,
    /// The user that the image runs as.
    pub user: String,
}

/// The container to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerRequest {
    /// The name of the container.
    pub name: String,
    /// The number of earlier restarts of the container.
    pub attempt: u32,
    /// The delay before the next restart of the container.
    pub backoff: Duration,
    /// The sandbox's id.
    pub sandbox: String,
    /// The id of the container whose processes the new container sees.
    pub target: Option<String>,
    /// The user that the image runs as; empty for root.
    pub image_user: String,
}
