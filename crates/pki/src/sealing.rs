//! Encrypts data so that only the holders of the CA's key, the servers, can read it.

use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac::{HMAC_SHA256, Key, sign},
    rand::{SecureRandom, SystemRandom},
};

use super::ca::{Ca, Error};

/// The key derivation label, so that each use of the CA's key gets a separate key.
const USE: &[u8] = b"mainstay: sealed for servers";

impl Ca {
    /// Encrypts data for all holders of the CA's key.
    pub fn seal(&self, text: &[u8]) -> Result<Vec<u8>, Error> {
        let failed = |_| Error::Signing("cannot generate random bytes".to_owned());
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(failed)?;
        let mut sealed = text.to_vec();
        let once = Nonce::assume_unique_for_key(nonce);
        let key = self.sealing_key().ok_or_else(|| failed(ring::error::Unspecified))?;
        key.seal_in_place_append_tag(once, Aad::empty(), &mut sealed).map_err(failed)?;
        Ok([&nonce[..], &sealed].concat())
    }

    /// Decrypts the output of [`seal`](Self::seal) with the same CA; `None` for anything else.
    pub fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, text) = sealed.split_first_chunk::<NONCE_LEN>()?;
        let mut text = text.to_vec();
        let once = Nonce::assume_unique_for_key(*nonce);
        let opened = self.sealing_key()?.open_in_place(once, Aad::empty(), &mut text).ok()?;
        Some(opened.to_vec())
    }

    fn sealing_key(&self) -> Option<LessSafeKey> {
        let secret = sign(&Key::new(HMAC_SHA256, self.key().as_bytes()), USE);
        UnboundKey::new(&AES_256_GCM, secret.as_ref()).ok().map(LessSafeKey::new)
    }
}
