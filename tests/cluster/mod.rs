//! Whole clusters on this machine, and their behavior in failures. Each node has its own namespaces
//! and dockerd (`tests/harness/cluster.sh`). Needs root, dockerd and rustc; without them the tests
//! are skipped.

mod backup;
pub(crate) mod canary;
mod client;
mod clocks;
mod container_output;
mod drill;
mod fencing;
mod gateway;
mod host_faults;
mod ingress;
mod input;
mod joining;
mod keys;
pub(crate) mod look;
mod members;
mod monitoring;
mod nodes;
mod postgres;
mod postgres_image;
pub(crate) mod replication;
mod servers;
mod services;
mod source;
mod storage;
mod torture;
mod traffic;
mod volumes;
mod workloads;
pub(crate) mod world;
