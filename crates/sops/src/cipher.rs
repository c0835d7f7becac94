//! Encrypts and decrypts one value: AES-256-GCM in the format of SOPS.

use aes_gcm::{
    AesGcm, KeyInit,
    aead::{
        Aead, Payload,
        consts::{U12, U16, U32},
        generic_array::GenericArray,
    },
    aes::Aes256,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};

/// Bytes of a data key, and of the nonces that SOPS uses.
pub(super) const KEY_BYTES: usize = 32;
/// Bytes of the tag that authenticates a value.
const TAG_BYTES: usize = 16;

/// The key that encrypts the values of a file. Never shown.
#[derive(Clone, Copy)]
pub(super) struct DataKey(pub(super) [u8; KEY_BYTES]);

impl DataKey {
    /// Decrypts a value that is bound to `binding`; `None` when the key or the binding does not
    /// match, or the value was changed.
    pub(super) fn open(&self, value: &str, binding: &str) -> Option<Vec<u8>> {
        if value.is_empty() {
            return Some(Vec::new());
        }
        let inner = value.strip_prefix("ENC[AES256_GCM,")?.strip_suffix(']')?;
        let part = |name: &str| {
            let found = inner.split(',').find_map(|part| part.strip_prefix(name));
            STANDARD.decode(found?).ok()
        };
        let (mut data, nonce, tag) = (part("data:")?, part("iv:")?, part("tag:")?);
        data.extend(tag);
        let payload = Payload { msg: &data, aad: binding.as_bytes() };
        let key = GenericArray::from_slice(&self.0);
        match nonce.len() {
            32 => {
                AesGcm::<Aes256, U32>::new(key).decrypt(GenericArray::from_slice(&nonce), payload)
            }
            16 => {
                AesGcm::<Aes256, U16>::new(key).decrypt(GenericArray::from_slice(&nonce), payload)
            }
            12 => {
                AesGcm::<Aes256, U12>::new(key).decrypt(GenericArray::from_slice(&nonce), payload)
            }
            _ => return None,
        }
        .ok()
    }

    /// Encrypts a text, bound to `binding`; an empty text stays empty, as in SOPS.
    pub(super) fn close(&self, text: &str, kind: &str, binding: &str) -> Option<String> {
        self.close_with(rand::random(), text, kind, binding)
    }

    /// As [`close`](Self::close). The nonce must never be used for another text or binding.
    pub(super) fn close_with(
        &self,
        nonce: [u8; 32],
        text: &str,
        kind: &str,
        binding: &str,
    ) -> Option<String> {
        if text.is_empty() {
            return Some(String::new());
        }
        let payload = Payload { msg: text.as_bytes(), aad: binding.as_bytes() };
        let cipher = AesGcm::<Aes256, U32>::new(GenericArray::from_slice(&self.0));
        let sealed = cipher.encrypt(GenericArray::from_slice(&nonce), payload).ok()?;
        let (data, tag) = sealed.split_at(sealed.len().checked_sub(TAG_BYTES)?);
        let [data, nonce, tag] = [data, &nonce, tag].map(|bytes| STANDARD.encode(bytes));
        Some(format!("ENC[AES256_GCM,data:{data},iv:{nonce},tag:{tag},type:{kind}]"))
    }
}
