//! The part of the backend that decrypts sealed objects.

use model::Object;

/// Decrypts sealed objects.
pub trait SecretsBackend: Send + Sync {
    /// An object with decrypted values, for users allowed to read it. An object that is not sealed,
    /// or cannot be decrypted here, is returned unchanged.
    fn opened(&self, object: &Object) -> Object {
        object.clone()
    }

    /// Whether the data key of a sealed object is not bound to the object's namespace.
    fn needs_resealing(&self, _object: &Object) -> bool {
        false
    }

    /// The recipients for values that this server must be able to decrypt: `age1…`.
    fn recipients(&self) -> Vec<String> {
        Vec::new()
    }
}
