//! The node's private keys, in a file that only root can read.
//!
//! The keys survive agent restarts: other nodes know the public keys, and a restart must not depend
//! on servers to distribute new ones.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use agent_core::network::encryption::{PublicKey, Slot};
use gotatun::x25519;
use model::Timestamp;
use serde::{Deserialize, Serialize};

use super::Error;

/// A private key and its age.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Key {
    secret: [u8; 32],
    made: Timestamp,
}

impl Key {
    fn new(made: Timestamp) -> Self {
        Self { secret: rand::random(), made }
    }

    pub(super) fn secret(&self) -> x25519::StaticSecret {
        self.secret.into()
    }

    pub(super) fn public(&self) -> PublicKey {
        PublicKey(x25519::PublicKey::from(&self.secret()).to_bytes())
    }
}

/// The key of each slot.
pub(super) type Keys = [Key; 2];

/// Reads the keys. Generates missing ones, and replaces the key that is too old.
pub(super) fn open(path: &Path, now: Timestamp) -> Result<Keys, Error> {
    let failed = |cause| Error::File { path: PathBuf::from(path), cause };
    let stored: Option<Keys> = match std::fs::read(path) {
        Ok(bytes) => Some(serde_json::from_slice(&bytes).map_err(|e| failed(e.into()))?),
        Err(cause) if cause.kind() == ErrorKind::NotFound => None,
        Err(cause) => return Err(failed(cause)),
    };
    let mut keys = stored.unwrap_or_else(|| [Key::new(now), Key::new(now)]);
    for (slot, key) in Slot::ALL.into_iter().zip(&mut keys) {
        if slot.needs_key(key.made, now) {
            *key = Key::new(now);
        }
    }
    if stored != Some(keys) {
        let text = serde_json::to_vec(&keys).map_err(|e| failed(e.into()))?;
        pki::write_private(path, &text).map_err(failed)?;
    }
    Ok(keys)
}
