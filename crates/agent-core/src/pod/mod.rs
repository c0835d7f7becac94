//! One pod on a node: its admission, its configuration, its next step and its status.

pub mod admission;
pub mod assignment;
pub mod backoff;
pub mod credentials;
pub mod deadline;
pub mod env;
pub mod event_budget;
pub mod files;
pub mod probe;
pub(crate) mod progress;
pub(crate) mod pull_policy;
pub mod replica;
pub mod resources;
pub mod restart;
pub mod sandbox;
pub mod security;
pub(crate) mod service_env;
pub mod shutdown;
pub mod size_budget;
pub mod state;
pub mod static_pod;
pub mod status;
pub mod step;
pub(crate) mod trust_bundle;

pub use kinds::registry_login as registry;
