//! The keys and certificates of a server: renewal, rotation and signing.

pub(crate) mod keys;
pub(crate) mod renew;
pub(crate) mod rotation;
pub(crate) mod signer;
