//! Binds a data key to the namespaces of its file (docs/adr/0027-sealed-values.md).
//!
//! The SOPS checksum covers the values of a file without keys or separators, so it does not
//! authenticate the namespace, and an extra field could be removed. The data key is the only part
//! without which nothing can be decrypted. So it has three parts: a secret, a mark that is derived
//! from the secret, and a tag that is derived from the secret and the namespaces. To SOPS it is an
//! ordinary key.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::cipher::{DataKey, KEY_BYTES};

/// The random bytes of a key: as many as in the file key of age, which protects it.
pub(super) const SECRET_BYTES: usize = 16;

/// The end of the mark. A key of SOPS has the mark by chance once in 2^48 files.
const MARK_END: usize = SECRET_BYTES + 6;

/// How a data key relates to the namespaces that a file names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Binding {
    /// The key was generated for these namespaces.
    Same,
    /// The key was generated for other namespaces.
    Other,
    /// The key is not bound to any file, like those that SOPS generates.
    Absent,
}

/// The data key for a file with these namespaces; the empty name stands for a missing one.
pub(super) fn key_for(secret: &[u8; SECRET_BYTES], namespaces: &BTreeSet<&str>) -> DataKey {
    let keyed = |purpose: &str| Sha256::new().chain_update(secret).chain_update(purpose);
    let mark = keyed("mainstay.io/sealed mark").finalize();
    let mut tag = keyed("mainstay.io/sealed namespaces");
    for namespace in namespaces {
        tag.update(Sha256::digest(namespace));
    }
    let mut key = [0; KEY_BYTES];
    key[..SECRET_BYTES].copy_from_slice(secret);
    key[SECRET_BYTES..MARK_END].copy_from_slice(&mark[..MARK_END - SECRET_BYTES]);
    key[MARK_END..].copy_from_slice(&tag.finalize()[..KEY_BYTES - MARK_END]);
    DataKey(key)
}

/// Compares a key with the one that a file with these namespaces would have.
pub(super) fn of(key: &DataKey, namespaces: &BTreeSet<&str>) -> Binding {
    let expected = key_for(&std::array::from_fn(|at| key.0[at]), namespaces);
    if expected.0 == key.0 {
        Binding::Same
    } else if expected.0[..MARK_END] == key.0[..MARK_END] {
        Binding::Other
    } else {
        Binding::Absent
    }
}
