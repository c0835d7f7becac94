#![expect(
    clippy::disallowed_methods,
    reason = "I/O: reads the clock, generates ids, owns files and sockets"
)]
//! One control-plane replica: connects the Raft log, the API, the controllers and the GitOps sync.
//!
//! In: a configuration, and a directory with keys and a Raft log. Out: a running [`Server`].
//! `lifecycle` starts and stops it, and `components` builds its parts. `leader_tasks` runs the
//! controllers and agent sessions, `membership` joins new nodes and servers, and `backend` serves
//! the API; the `gitops` crate syncs commits into the Raft log. Only the leader's loops are active;
//! every server applies the log and serves Views.
//!
//! Not here: decisions. Each loop calls a pure crate and carries out the result.

mod audit;
mod backend;
mod backup;
mod begin;
mod certificates;
mod clock;
mod components;
mod configuration;
mod error;
mod extension_client;
mod gitops_store;
mod graphs;
mod http;
mod issuers;
mod leader_tasks;
mod lifecycle;
mod membership;
#[cfg(test)]
mod mock_host;
mod notifications;
mod nudge;
mod probes;
mod prometheus;
mod settings;
mod state_machine;
mod store;
mod webhooks;

pub use backup::{
    Backup, BackupError, PATH as BACKUP_PATH,
    resume::{accept_loss, init_from, view_of_data_dir},
};
pub use begin::{begin, own_branch};
pub use certificates::rotation::KeysRequest;
pub use configuration::source::check_source;
pub use error::Error;
pub use gitops::{FirstCommit, OWN_BRANCH};
pub use lifecycle::{Server, Setup};
pub use membership::{
    join::{
        CERTIFICATE_DAYS, JoinRequest, JoinResponse, JoinRole, JoinTokenResponse, LEADER_HEADER,
        RenewRequest, TokenRequest, join_path, node_leaf_of, server_leaf,
    },
    members::{MemberRequest, RemoveRequest},
};
pub use settings::{check_settings, join_settings, with_stored_settings};
pub use store::Store;

/// The group of servers in their certificates.
pub const SERVERS_GROUP: &str = "mainstay:servers";

/// The name of the key directory inside a server's data directory.
pub const PKI: &str = "pki";
