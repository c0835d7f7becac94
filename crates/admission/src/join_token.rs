//! Storage of join tokens. The Secret stores only a hash, so reading it is not enough to join.

use k8s_openapi::api::core::v1::Secret;
use sha2::{Digest, Sha256};

/// The Secret type, the same as kubeadm's.
pub const TYPE: &str = "bootstrap.kubernetes.io/token";

/// The field with the hash of the whole token.
pub const HASH: &str = "mainstay-token-hash";

/// The field in which kubeadm, and earlier releases, store the secret itself.
pub const PLAIN: &str = "token-secret";

/// The hash of a token (`abcdef.0123456789abcdef`). Tokens are random and have 80 bits, so that no
/// salt and no slow hash is needed.
pub fn hash(token: &str) -> String {
    let digest = Sha256::digest(token.as_bytes());
    let hex = digest.iter().map(|byte| format!("{byte:02x}"));
    format!("sha256:{}", hex.collect::<String>())
}

/// Whether a Secret stores this token.
pub fn is_stored(stored: &Secret, token: &str) -> bool {
    let field = |name: &str| stored.data.as_ref()?.get(name).map(|bytes| bytes.0.as_slice());
    let Some((_, secret)) = token.split_once('.').filter(|(_, secret)| !secret.is_empty()) else {
        return false;
    };
    match field(HASH) {
        Some(stored) => is_same(stored, hash(token).as_bytes()),
        None => field(PLAIN).is_some_and(|stored| is_same(stored, secret.as_bytes())),
    }
}

/// Compares two secrets in constant time (depending only on their length).
pub fn is_same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |differ, (x, y)| differ | (x ^ y)) == 0
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;

    use super::*;

    #[test]
    fn token_matches_only_its_stored_hash_or_legacy_plaintext() {
        let token = "abcdef.0123456789abcdef";
        let secret = |fields: &[(&str, &str)]| Secret {
            data: Some(
                fields.iter().map(|(k, v)| ((*k).into(), ByteString((*v).into()))).collect(),
            ),
            ..Secret::default()
        };
        let (hash, plain) = (hash(token), "0123456789abcdef");
        assert!(is_stored(&secret(&[(HASH, &hash)]), token));
        assert!(is_stored(&secret(&[(PLAIN, plain)]), token), "an earlier release made it");
        for wrong in [
            secret(&[]),
            secret(&[(HASH, "")]),
            secret(&[(HASH, plain)]),
            secret(&[(PLAIN, &hash)]),
            // Adding a field to a token's Secret must not be enough to join.
            secret(&[(HASH, "sha256:00"), (PLAIN, plain)]),
        ] {
            assert!(!is_stored(&wrong, token), "{wrong:?}");
        }
        assert!(!is_stored(&secret(&[(PLAIN, "")]), "abcdef"));
        assert!(!is_stored(&secret(&[(HASH, &hash)]), "abcdeg.0123456789abcdef"));
    }
}
