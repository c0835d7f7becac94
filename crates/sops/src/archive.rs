//! Whole-file encryption of arbitrary content, compatible with the `age` tool.

use std::io::{self, BufRead, Read, Write};

use age_format::{DecryptError, Decryptor, Encryptor, Identity, Recipient, x25519};

use super::{Fault, keyring::Keyring};

/// The beginning of each file in age's format.
const BEGINNING: &[u8] = b"age-encryption.org/";

/// Whether a file is encrypted with age.
pub fn is_encrypted(bytes: &[u8]) -> bool {
    bytes.starts_with(BEGINNING)
}

/// Encrypts a file for its recipients (`age1…`).
pub fn encrypt(bytes: &[u8], recipients: &[String]) -> Result<Vec<u8>, Fault> {
    let mut sealed = Vec::with_capacity(bytes.len() + bytes.len() / 1024 + 1024);
    encrypt_stream(bytes, &mut sealed, recipients)?;
    Ok(sealed)
}

/// Encrypts a file of any size for its recipients, piece by piece.
pub fn encrypt_stream(
    mut from: impl Read,
    to: impl Write,
    recipients: &[String],
) -> Result<(), Fault> {
    let parse = |text: &String| {
        let bad = |_| Fault::Recipient(format!("{text:?} is not an age recipient (age1…)"));
        text.parse::<x25519::Recipient>().map_err(bad)
    };
    let parsed: Vec<x25519::Recipient> = recipients.iter().map(parse).collect::<Result<_, _>>()?;
    let all = parsed.iter().map(|recipient| recipient as &dyn Recipient);
    let encryptor = Encryptor::with_recipients(all).map_err(|e| Fault::Recipient(e.to_string()))?;
    let written = encryptor.wrap_output(to).and_then(|mut writer| {
        io::copy(&mut from, &mut writer)?;
        writer.finish().map(drop)
    });
    written.map_err(|e| Fault::File(e.to_string()))
}

impl Keyring {
    /// Decrypts a file that was encrypted for one of these keys.
    pub fn decrypt(&self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let mut reader = self.decrypt_stream(bytes).map_err(|e| e.to_string())?;
        let mut plain = Vec::with_capacity(bytes.len());
        reader.read_to_end(&mut plain).map_err(|e| damaged(e).to_string())?;
        Ok(plain)
    }

    /// Decrypts a file of any size while it is read; a read fails where the file is damaged.
    pub fn decrypt_stream<R: BufRead>(&self, from: R) -> io::Result<impl Read + use<R>> {
        let decryptor = Decryptor::new_buffered(from).map_err(damaged)?;
        let identities = self.identities().iter().map(|identity| identity as &dyn Identity);
        decryptor.decrypt(identities).map_err(|error| match error {
            DecryptError::NoMatchingKeys => {
                let own = self.recipients().join(", ");
                io::Error::other(format!("the file is not encrypted for {own}"))
            }
            error => damaged(error),
        })
    }
}

fn damaged(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the file is corrupt: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate;

    #[test]
    fn only_the_recipients_can_decrypt_an_archive() {
        let keys: Vec<(Keyring, String)> = (0..3)
            .map(|_| generate("2026-01-31T09:30:00Z"))
            .map(|(text, recipient)| (Keyring::parse(&text).unwrap(), recipient))
            .collect();
        let recipients = [keys[0].1.clone(), keys[1].1.clone()];
        let sealed = encrypt(b"all keys", &recipients).unwrap();
        assert!(is_encrypted(&sealed) && !is_encrypted(b"all keys"));
        assert_eq!(keys[0].0.decrypt(&sealed).unwrap(), b"all keys");
        assert_eq!(keys[1].0.decrypt(&sealed).unwrap(), b"all keys");
        let why = keys[2].0.decrypt(&sealed).unwrap_err();
        assert!(why.contains("is not encrypted for") && why.contains(&keys[2].1), "{why}");
        let mut damaged = sealed;
        *damaged.last_mut().unwrap() ^= 1;
        let why = keys[0].0.decrypt(&damaged).unwrap_err();
        assert!(why.contains("corrupt"), "{why}");
    }

    #[test]
    fn encryption_requires_a_valid_recipient() {
        for recipients in [vec![], vec!["age1nobody".to_owned()]] {
            let fault = encrypt(b"x", &recipients).unwrap_err();
            assert!(matches!(fault, Fault::Recipient(_)), "{fault}");
        }
    }
}
