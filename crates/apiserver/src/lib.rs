#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "tests start promtool"))]
//! The HTTP API of a server.
//!
//! In: requests with the [`Peer`] that the TLS listener has identified, and a [`Backend`] with the
//! functions of the server. Out: [`routers`] for the port with TLS and the port without TLS.
//! `server` serves them, and an agent serves the [`metrics_router`]; the clients are `cli` and
//! kubectl. Never here: the decisions of controllers, and access to the log other than through
//! [`StoreBackend::propose`].
//!
//! | path | users | answer |
//! |---|---|---|
//! | `/healthz` `/livez` `/readyz` `/version` | everybody | whether the server lives and is ready, and its version |
//! | `/api` `/apis` and below, to the version | users with the right ([`authz`]) | the list of resources ([`discovery`]) |
//! | `/api/V/…` `/apis/G/V/…` | users with the right | objects ([`resources`], whose page lists the places where other modules connect) |
//! | `/apis/metrics.k8s.io/…` | users with the right | the present use of CPU and memory by nodes and pods ([`top`]) |
//! | `/apis/G/V/…` of an APIService with a Service | users with the right | the answer of that Service ([`aggregation`]) |
//! | `POST /hooks/git` | everybody (the backend checks the signature) | whether the pushed repository is a source |
//! | `/openapi/v2` `/openapi/v3` | users with the right | the OpenAPI documents of all resources |
//! | `/.well-known/openid-configuration` `/openid/v1/jwks` | users with the right | the keys that verify tokens ([`tokens`]) |
//! | `/metrics` | users with the right | Prometheus text |
//! | `/mainstay/v1/…` | users with a rule for the path | the data for `mainstay <verb>` ([`cli_routes`]) |
//! | `/mainstay/v1/changes` | users with a rule for the path | an event after each change ([`changes`]) |
//! | `/mainstay/v1/terminal` | users who may run commands in the pod | a program's screen ([`terminal`]) |
//! | `/ui/` | everybody | the files of the web page ([`ui`]) |
//!
//! Every request has limits: for its body ([`BODY_BYTES_MAX`]), for its time
//! ([`REQUEST_SECONDS_MAX`], or the time that it asks for), and for the number of requests at once
//! ([`REQUESTS_MAX`], [`STREAMS_MAX`]), which users share fairly ([`fairness`]). The audit log
//! records requests if it is configured ([`audit`]).

mod admission;
mod adopt;
mod aggregation;
mod audit;
mod authn;
mod authz;
mod backend;
mod caller;
mod changes;
pub mod cli_routes;
mod codec;
mod context;
mod conversion;
mod discovery;
mod failure;
mod fairness;
mod foreign;
mod freeze;
mod gate;
mod gzip;
mod headers;
mod health;
mod metrics;
mod negotiate;
mod openapi;
mod patch;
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
pub use audit::{Audit, AuditLevel, AuditSettings, Deed};
pub use backend::{
    Backend, Check, Draft, ExtensionProxy, GitOpsBackend, HealthBackend, NodeProxy,
    RollbackRequest, SchedulerBackend, SecretsBackend, StoreBackend, TokenBackend, WriteRequest,
};
pub use caller::{Peer, User};
pub use failure::{Cause, Details, Failure};
pub use foreign::is_foreign;
pub use freeze::{FreezeReport, FreezeRequest};
pub use gate::{REQUEST_SECONDS_MAX, REQUESTS_MAX, STREAMS_MAX};
pub use metrics::{encode, encode_only, metrics_page, metrics_router};
pub use model::CommitFailure;
pub use request::{RequestInfo, ResourceInfo};
pub use resources::{NO_KEY, Writes};
pub use router::{Front, Routers, routers};
pub use streams::connect_to_service;
pub use top::usage;

pub(crate) use context::Api;

/// Most bytes of a request's body. Git hosts send descriptions of whole pushes, of which the server
/// needs only a small part. A body is read, but never parsed, before its signature is checked.
pub const BODY_BYTES_MAX: usize = 2 << 20;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod team_tests;
#[cfg(test)]
mod tests;
