#![expect(clippy::disallowed_methods, reason = "I/O: draws keys and nonces")]
//! Opens and makes sealed values, in the file format of SOPS with age keys.
//!
//! In: private keys ([`Keyring`]) and sealed data. Functions: verify the checksum of a sealed file
//! ([`Keyring::prove`]); decrypt the values of an object of State that has a [`Seal`](model::Seal)
//! ([`Keyring::open`]); seal a manifest ([`seal`]); open a manifest to change it and seal it again
//! ([`Keyring::open_text`]); open everything but the values in a file that is completely encrypted
//! ([`Keyring::open_whole`]); encrypt a file of any content ([`encrypt`], [`Keyring::decrypt`]),
//! which is for backups. Called by `server`, which reads and writes commits and sends sealed
//! values to the parts that may read them, and by `mainstay seal`. `render::sealed` decides which
//! values are encrypted, and how an object stores them. Never here: a plain value or a key in an
//! error or a log.

mod archive;
mod binding;
mod cipher;
mod controller;
mod keyring;
mod make;
mod open;
#[cfg(test)]
mod tests;
mod whole;

pub use archive::{encrypt, encrypt_stream, is_encrypted};
pub use keyring::{Keyring, UnsealError, generate};
pub use make::{Fault, Order, seal};
pub use open::Plain;
pub use whole::Whole;
