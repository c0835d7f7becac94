#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "tests start promtool"))]
//! The HTTP API of a server.
//!
//! In: requests with the [`Peer`] identified by the TLS listener, and a [`Backend`] with the
//! server's functions. Out: [`routers`] for the TLS port and the plaintext port. `server` serves
//! them, and an agent serves the [`metrics_router`]; the clients are `cli` and kubectl. Out of
//! scope: controller decisions, and access to the Raft log other than through
//! [`StoreBackend::propose`].
//!
//! | path | users | response |
//! |---|---|---|
//! | `/healthz` `/livez` `/readyz` `/version` | anyone | the server's liveness, readiness and version |
//! | `/api` `/apis` and below, to the version | authorized users ([`authz`]) | the list of resources ([`discovery`]) |
//! | `/api/V/…` `/apis/G/V/…` | authorized users | objects ([`resources`], whose docs list the integration points for other modules) |
//! | `/apis/metrics.k8s.io/…` | authorized users | the current CPU and memory usage of nodes and pods ([`top`]) |
//! | `/apis/G/V/…` of an APIService with a Service | authorized users | the response of that Service ([`aggregation`]) |
//! | `/mainstay/v1/login` | anyone | the identity providers of the web UI, and tokens from them |
//! | `POST /hooks/git` | anyone (the backend checks the signature) | whether the pushed repository is a source |
//! | `/openapi/v2` `/openapi/v3` | authorized users | the OpenAPI documents of all resources |
//! | `/.well-known/openid-configuration` `/openid/v1/jwks` | authorized users | the keys that verify tokens ([`tokens`]) |
//! | `/metrics` | authorized users | Prometheus text |
//! | `/mainstay/v1/…` | users with a rule for the path | the data for `mainstay <subcommand>` ([`cli_routes`]) |
//! | `/mainstay/v1/changes` | users with a rule for the path | an event after each change ([`changes`]) |
//! | `/mainstay/v1/terminal` | users allowed to exec in the pod | a terminal screen ([`terminal`]) |
//! | `/ui/` | anyone | the files of the web UI ([`ui`]) |
//!
//! Every request has a body size limit ([`BODY_BYTES_MAX`]), a timeout ([`REQUEST_SECONDS_MAX`], or
//! the one it specifies), and concurrency limits ([`REQUESTS_MAX`], [`STREAMS_MAX`]), which users
//! share fairly ([`fairness`]). If configured, the audit log records requests ([`audit`]).

mod admission;
mod adopt;
mod aggregation;
pub mod applications;
mod audit;
mod authn;
mod authz;
mod backend;
mod caller;
mod canaries;
mod changes;
pub mod cli_routes;
mod codec;
mod container_output;
mod context;
mod conversion;
mod discovery;
mod disown;
mod failure;
mod fairness;
mod foreign;
mod freeze;
mod gate;
mod gzip;
mod headers;
mod health;
mod login;
mod manifest;
mod metrics;
mod monitoring;
mod negotiate;
mod openapi;
mod patch;
mod previews;
mod protobuf;
mod query;
mod request;
mod resources;
mod reviews;
mod router;
mod streams;
mod terminal;
mod tokens;
mod top;
mod ui;

pub use ::admission::join_token::is_same;
pub use admission::webhooks;
pub use adopt::{AdoptReport, adoptable};
pub use aggregation::{
    as_aggregator,
    catalog::{Catalog, ResourceList},
    route as extension_for,
};
pub use audit::{Audit, AuditAction, AuditLevel, AuditSettings};
pub use backend::{
    Backend, Check, DisownReport, DisownRequest, Draft, ExtensionProxy, GitOpsBackend,
    HealthBackend, LoginGrant, LoginProvider, LoginRequest, LoginTokens, MonitoringRequest,
    NodeProxy, PromoteRequest, RollbackRequest, SchedulerBackend, SecretsBackend, StoreBackend,
    TokenBackend, WriteRequest,
};
pub use caller::{Peer, User};
pub use canaries::{CanaryCommand, CanaryVerb};
pub use failure::{Cause, Details, Failure};
pub use foreign::is_foreign;
pub use freeze::{FreezeReport, FreezeRequest};
pub use gate::{REQUEST_SECONDS_MAX, REQUESTS_MAX, STREAMS_MAX};
pub use metrics::{encode, encode_only, metrics_page, metrics_router};
pub use model::CommitFailure;
pub use request::{RequestInfo, ResourceInfo};
pub use resources::{NO_KEY, Writes};
pub use router::{Front, Routers, routers};
pub use streams::{connect_to_pod, connect_to_service};
pub use top::usage;

pub(crate) use context::Api;

/// Maximum size of a request body in bytes. Git hosts describe the whole push, of which the server
/// needs only a small part. A body is read, but never parsed, before its signature is checked.
pub const BODY_BYTES_MAX: usize = 2 << 20;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod team_tests;
#[cfg(test)]
mod tests;
