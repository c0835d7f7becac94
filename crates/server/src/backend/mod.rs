//! The server's implementation of [`apiserver::Backend`], with one file for each of its traits.

mod extension_proxy;
mod git_ops;
mod health;
mod node_proxy;
mod scheduling;
mod secrets;
mod store;
mod tokens;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use apiserver::webhooks::WebhookCaller;
use futures_util::{FutureExt, future::BoxFuture};
use git::Mirror;
use gitops::Opener;
use k8s_openapi::api::admissionregistration::v1::WebhookClientConfig;
use model::Timestamp;
use report::graphs::{Graphs, History};
use rustls::ClientConfig;
use serde_json::Value;
use tokio::sync::watch;

use super::{
    Store,
    certificates::keys::Keys,
    clock,
    extension_client::ExtensionClient,
    leader_tasks::{controller_manager::DriverStats, dispatch::Dispatch, presence::NodePages},
    notifications::NotifyStats,
    nudge::SyncTrigger,
    settings::Settings,
};
use crate::{
    membership::silence::{ImpairedServers, ReachabilityCache},
    webhooks::Caller,
};

/// The parts of the server that the API uses.
pub(crate) struct Backend {
    pub(crate) store: Store,
    pub(crate) leader_silence: ReachabilityCache,
    pub(crate) impaired: ImpairedServers,
    pub(crate) main_source: Arc<gitops::SourceSync>,
    pub(crate) mirror: Arc<Mirror>,
    pub(crate) nudge: SyncTrigger,
    pub(crate) agents: Dispatch,
    pub(crate) opener: Opener,
    pub(crate) status_writes: Arc<gitops::StatusWriterStats>,
    pub(crate) notices: Arc<NotifyStats>,
    pub(crate) drives: Arc<DriverStats>,
    pub(crate) hook_secret: Option<Vec<u8>>,
    pub(crate) agent_tls: watch::Receiver<Arc<ClientConfig>>,
    pub(crate) audit: apiserver::Audit,
    pub(crate) keys: watch::Receiver<Arc<Keys>>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) pages: NodePages,
    pub(crate) history: Mutex<History>,
    pub(crate) extensions: ExtensionClient,
    pub(crate) catalog: watch::Receiver<Arc<apiserver::Catalog>>,
}

impl WebhookCaller for Backend {
    fn call<'a>(
        &'a self,
        client: &'a WebhookClientConfig,
        question: &'a Value,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Value, String>> {
        async move { Caller { store: self.store.clone() }.call(client, question, limit).await }
            .boxed()
    }
}

impl apiserver::Backend for Backend {
    fn now(&self) -> Timestamp {
        clock::now()
    }

    fn audit(&self) -> apiserver::Audit {
        self.audit.clone()
    }

    fn graphs<'a>(&'a self, namespace: Option<&'a str>, seconds: u32) -> BoxFuture<'a, Graphs> {
        crate::graphs::read(self, namespace, seconds).boxed()
    }

    fn freeze_of(&self, view: &state::View, release: &canary::Release) -> Option<String> {
        delivery::canaries::freeze(view, release, self.now()).map(|hold| hold.freeze)
    }

    fn random(&self) -> u128 {
        rand::random()
    }
}
