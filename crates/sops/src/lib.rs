#![expect(clippy::disallowed_methods, reason = "I/O: generates keys and nonces")]
//! Encrypts and decrypts sealed values, in the SOPS file format with age keys.
//!
//! In: private keys ([`Keyring`]) and sealed data. Functions: verify the checksum of a sealed file
//! ([`Keyring::prove`]); decrypt the values of an object of State that has a [`Seal`](model::Seal)
//! ([`Keyring::open`]); seal a manifest ([`seal`]); decrypt a manifest to change it and seal it
//! again ([`Keyring::open_text`]); decrypt everything but the values in a fully encrypted file
//! ([`Keyring::open_whole`]); encrypt a file of any content ([`encrypt`], [`Keyring::decrypt`]),
//! which is for backups. Called by `server`, which reads and writes commits and sends sealed values
//! to the components that may read them, and by `mainstay seal`. `render::sealed` decides which
//! values are encrypted, and how an object stores them. Plaintext values and keys never appear in
//! an error or a log.

mod archive;
mod binding;
mod cipher;
mod controller;
mod keyring;
mod make;
mod open;
mod record;
#[cfg(test)]
mod tests;
mod values;
mod whole;

pub use archive::{encrypt, encrypt_stream, is_encrypted};
pub use keyring::{Keyring, UnsealError, generate};
pub use make::{Fault, Order, seal};
pub use open::Plain;
pub use record::ObjectKey;
pub use values::NAMESPACE_VALUE;
pub use whole::Whole;
