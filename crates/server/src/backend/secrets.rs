//! Decrypts sealed objects.

use apiserver::SecretsBackend;
use model::Object;

use super::Backend;

impl SecretsBackend for Backend {
    fn opened(&self, object: &Object) -> Object {
        self.opener.open(object)
    }

    fn needs_resealing(&self, object: &Object) -> bool {
        self.opener.keyring().needs_resealing(object)
    }

    fn recipients(&self) -> Vec<String> {
        self.opener.recipients()
    }
}
