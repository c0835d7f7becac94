//! The lane of a request, and the seats of each lane: pure.

use super::seats::Bounds;
use crate::{RequestInfo, User, authz};

/// The group of this cluster's servers.
const SERVERS: &str = "mainstay:servers";

/// Requests that share seats. The lanes have the names of Kubernetes' priority levels where
/// Kubernetes has such a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// Administrators of the cluster and its servers.
    System,
    /// Nodes.
    NodeHigh,
    /// Leases of controllers: a controller whose lease request is late loses its leadership.
    LeaderElection,
    /// All other requests of service accounts.
    WorkloadLow,
    /// All other authenticated users.
    GlobalDefault,
    /// Unauthenticated requests.
    CatchAll,
}

impl Lane {
    /// All lanes.
    pub(super) const ALL: [Self; 6] = [
        Self::System,
        Self::NodeHigh,
        Self::LeaderElection,
        Self::WorkloadLow,
        Self::GlobalDefault,
        Self::CatchAll,
    ];

    /// The lane of a request.
    pub(super) fn of(user: &User, info: &RequestInfo) -> Self {
        let lease = info.resource.as_ref().is_some_and(|resource| {
            (resource.group.as_str(), resource.resource.as_str())
                == ("coordination.k8s.io", "leases")
        });
        match user {
            user if user.is_in("system:masters") || user.is_in(SERVERS) => Self::System,
            user if user.node().is_some() => Self::NodeHigh,
            user if user.service_account().is_some() && lease => Self::LeaderElection,
            user if user.service_account().is_some() => Self::WorkloadLow,
            user if user.is_in("system:authenticated") => Self::GlobalDefault,
            _ => Self::CatchAll,
        }
    }

    /// `workload-low`
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::NodeHigh => "node-high",
            Self::LeaderElection => "leader-election",
            Self::WorkloadLow => "workload-low",
            Self::GlobalDefault => "global-default",
            Self::CatchAll => "catch-all",
        }
    }

    /// The lane's share of the concurrent requests. The sum is
    /// [`REQUESTS_MAX`](crate::REQUESTS_MAX).
    const fn seats(self) -> usize {
        match self {
            Self::System | Self::NodeHigh | Self::WorkloadLow => 64,
            Self::GlobalDefault => 40,
            Self::LeaderElection => 16,
            Self::CatchAll => 8,
        }
    }

    /// One user gets at most three quarters of the seats. The queue has twice as many places as the
    /// lane has seats: requests further back would time out.
    pub(super) const fn bounds(self) -> Bounds {
        let seats = self.seats();
        Bounds { seats, seats_user: seats * 3 / 4, waiting: seats * 2 }
    }
}

/// How a request uses seats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Needs no seat: a busy server must still respond to health checks.
    Free,
    /// Takes a seat of its lane, and waits for a free seat.
    Short,
    /// Stays open for long and needs little memory.
    Watch,
    /// Waits for the cluster, or carries bytes for any length of time.
    Stream,
}

impl Class {
    /// The class of a request.
    pub(crate) fn of(info: &RequestInfo) -> Self {
        let streams = ["log", "exec", "attach", "portforward", "proxy"];
        let path = info.path.as_str();
        match &info.resource {
            Some(_) if info.verb == "watch" => Self::Watch,
            Some(resource) if streams.contains(&resource.subresource.as_str()) => Self::Stream,
            Some(_) => Self::Short,
            None if is_health(info) => Self::Free,
            None if path == "/mainstay/v1/changes" => Self::Watch,
            None if path.ends_with("/wait") || path.ends_with("/logs") => Self::Stream,
            None => Self::Short,
        }
    }

    /// Whether the request may last for any length of time.
    pub(crate) fn is_long(self) -> bool {
        matches!(self, Self::Watch | Self::Stream)
    }
}

/// Whether a request reads the server's health or version.
pub(crate) fn is_health(info: &RequestInfo) -> bool {
    matches!(info.verb, "get" | "head")
        && authz::is_open(&info.path)
        && !info.path.starts_with("/hooks")
        && !info.path.starts_with(authz::LOGIN_PATH)
}
