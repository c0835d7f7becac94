//! The server's [`Store`] as the store of the GitOps pipeline.

use std::sync::Arc;

use apiserver::webhooks::WebhookCaller;
use futures_util::{FutureExt, future::BoxFuture};
use gitops::ClusterStore;
use raft::{ProposeError, Role};
use state::{Command, Outcome, Quota, View};
use tokio::sync::watch;

use crate::{store::Store, webhooks::Caller};

impl Store {
    /// A handle to this store for the crate `gitops`.
    pub(crate) fn shared(&self) -> Arc<dyn ClusterStore> {
        Arc::new(GitOpsStore(self.clone()))
    }
}

struct GitOpsStore(Store);

impl ClusterStore for GitOpsStore {
    fn view(&self) -> View {
        self.0.view()
    }

    fn views(&self) -> watch::Receiver<View> {
        self.0.views()
    }

    fn roles(&self) -> watch::Receiver<Role> {
        self.0.roles()
    }

    fn is_leader(&self) -> bool {
        self.0.is_leader()
    }

    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Vec<Outcome>, ProposeError>> {
        self.0.propose(commands).boxed()
    }

    fn log_version(&self) -> u16 {
        self.0.node().format()
    }

    fn quota(&self) -> Quota {
        self.0.quota()
    }

    fn commit_deadline_seconds(&self) -> Option<i64> {
        self.0.settings().config.timing.commit_deadline_seconds
    }

    fn webhook_caller(&self) -> Box<dyn WebhookCaller> {
        Box::new(Caller { store: self.0.clone() })
    }
}
