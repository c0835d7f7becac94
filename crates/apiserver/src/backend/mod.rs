//! What the API needs from its server: one trait for each concern.

mod extension_proxy;
mod git_ops;
mod health;
mod node_proxy;
mod scheduling;
mod secrets;
mod store;
mod tokens;

use futures_util::future::BoxFuture;
use model::Timestamp;
use report::graphs::{Graphs, History};

use crate::{Audit, webhooks::WebhookCaller};

pub use extension_proxy::ExtensionProxy;
pub use git_ops::{
    DisownReport, DisownRequest, Draft, GitOpsBackend, MonitoringRequest, PromoteRequest,
    RollbackReport, RollbackRequest, WriteRequest,
};
pub use health::{Check, HealthBackend};
pub use node_proxy::NodeProxy;
pub use scheduling::SchedulerBackend;
pub use secrets::SecretsBackend;
pub use store::StoreBackend;
pub use tokens::{LoginGrant, LoginProvider, LoginRequest, LoginTokens, TokenBackend};

/// The server functions that the API uses. Anything derived from State comes from the view; these
/// functions provide the rest.
pub trait Backend:
    StoreBackend
    + HealthBackend
    + SchedulerBackend
    + GitOpsBackend
    + NodeProxy
    + ExtensionProxy
    + SecretsBackend
    + TokenBackend
    + WebhookCaller
    + 'static
{
    /// The server's clock.
    fn now(&self) -> Timestamp;

    /// The audit log; off unless it is configured.
    fn audit(&self) -> Audit {
        Audit::off()
    }

    /// The graphs of a namespace or of all for the last `seconds`, without commits.
    fn graphs<'a>(&'a self, namespace: Option<&'a str>, seconds: u32) -> BoxFuture<'a, Graphs> {
        Box::pin(std::future::ready(History::default().graphs(namespace, seconds, self.now())))
    }

    /// The name of the freeze that covers a release.
    fn freeze_of(&self, _view: &state::View, _release: &canary::Release) -> Option<String> {
        None
    }

    /// Random bits that cannot be guessed, for names and for ids of requests.
    fn random(&self) -> u128;
}
