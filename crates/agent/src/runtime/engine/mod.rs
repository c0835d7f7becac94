//! The interface of a container engine, one trait for each concern.
//!
//! An engine implements the five services and nothing else. Every call has a timeout, unless its
//! description says otherwise; an engine that does not respond gives
//! [`Unreachable`](agent_core::runtime::Error::Unreachable).

mod containers;
mod images;
mod network;
mod stats;
mod streams;

pub use self::{
    containers::{
        ContainerConfig, ContainerInfo, ContainerMount, ContainerRef, ContainerService,
        EngineFacts, SandboxConfig,
    },
    images::ImageService,
    network::NetworkService,
    stats::{ContainerStats, Counters, Detail, InterfaceStats, SandboxSummary, StatsService},
    streams::{
        Attachment, Demultiplexer, Duplex, ExecResult, LogOptions, LogStream, Process,
        StreamService, Wire,
    },
};

/// A container engine: any type that implements all services. Clones share one connection.
pub trait ContainerEngine:
    ContainerService + ImageService + NetworkService + StatsService + StreamService + Clone + 'static
{
}

impl<E> ContainerEngine for E where
    E: ContainerService
        + ImageService
        + NetworkService
        + StatsService
        + StreamService
        + Clone
        + 'static
{
}
