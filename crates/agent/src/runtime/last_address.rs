//! The pod address that was allocated last, in a file, so that a restarted agent does not reuse an
//! address at once.

use std::{net::Ipv4Addr, path::PathBuf};

use crate::storage::disk::replace;

/// The file.
#[derive(Clone, Debug)]
pub(crate) struct LastAddress(pub(super) PathBuf);

impl LastAddress {
    /// `None` if the file is missing or damaged; the newest sandbox then takes its place.
    pub(crate) fn load(&self) -> Option<Ipv4Addr> {
        std::fs::read_to_string(&self.0).ok()?.parse().ok()
    }

    /// A full disk must not keep pods from starting, so an error is only logged.
    pub(crate) fn store(&self, address: Ipv4Addr) {
        if let Err(error) = replace(&self.0, address.to_string().as_bytes(), 0o600) {
            tracing::debug!(event = "last pod address not stored", %error);
        }
    }
}
