//! ServiceAccounts.

use k8s_openapi::api::core::v1::{ObjectReference, ServiceAccount};

use crate::Kind;

impl Kind for ServiceAccount {
    /// Keeps only the names of Secrets: they are always in the account's own namespace.
    fn prepare_create(&mut self) {
        for secret in self.secrets.iter_mut().flatten() {
            let name = secret.name.take();
            *secret = ObjectReference { name, ..Default::default() };
        }
    }

    fn prepare_update(&mut self, _live: &Self) {
        self.prepare_create();
    }
}
