//! Decrypts values that were encrypted for the Sealed Secrets controller, with one of its keys.
//!
//! A value consists of a session key, encrypted with RSA-OAEP (SHA-256) and bound to the Secret's
//! scope, and the plaintext, encrypted with AES-256-GCM. OpenSSL decrypts the session key, since
//! its timing reveals nothing about the key; the binary links OpenSSL anyway, for libgit2.

use aes_gcm::{Aes256Gcm, KeyInit, Nonce, aead::Aead};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use model::{Key, SealScope};
use openssl::{
    encrypt::Decrypter,
    error::ErrorStack,
    hash::MessageDigest,
    pkey::{PKey, Private},
    rsa::Padding,
};

use super::cipher::{DataKey, KEY_BYTES};

/// Maximum number of keys that are read: a controller creates one a month.
const KEYS_MAX: usize = 240;

/// A private key of a controller.
pub(super) type ControllerKey = PKey<Private>;

/// Reads private keys: from PEM text, or from the Secrets in which a controller stores them.
pub(super) fn keys_of(text: &str) -> Result<Vec<ControllerKey>, String> {
    let mut keys = Vec::new();
    let read =
        |pem: &[u8]| PKey::private_key_from_pem(pem).map_err(|_| "contains an invalid private key");
    if text.contains("-----BEGIN ") {
        let is_private =
            |block: &&str| block.lines().next().is_some_and(|l| l.contains("PRIVATE KEY"));
        for block in text.split("-----BEGIN ").skip(1).filter(is_private) {
            keys.push(read(format!("-----BEGIN {block}").as_bytes())?);
        }
    } else {
        let documents = render::documents(text.as_bytes());
        let documents = documents.map_err(|at| format!("line {}: {}", at.line, at.message))?;
        let secrets = documents.iter().flat_map(|document| match document["items"].as_array() {
            Some(items) => items.as_slice(),
            None => std::slice::from_ref(document),
        });
        for encoded in secrets.filter_map(|secret| secret["data"]["tls.key"].as_str()) {
            keys.push(read(&STANDARD.decode(encoded).unwrap_or_default())?);
        }
    }
    match keys.len() {
        0 => Err("no private key found; use the output of `kubectl get secret -n kube-system -l \
                 sealedsecrets.bitnami.com/sealed-secrets-key -o yaml`"
            .to_owned()),
        1..=KEYS_MAX => Ok(keys),
        _ => Err(format!("contains more than {KEYS_MAX} keys")),
    }
}

/// The label to which a value is bound.
pub(super) fn label(scope: SealScope, key: &Key) -> String {
    match scope {
        SealScope::Strict => format!("{}/{}", key.namespace, key.name),
        SealScope::Namespace => key.namespace.to_string(),
        SealScope::Cluster => String::new(),
    }
}

/// Splits a value into the encrypted session key and the encrypted text.
pub(super) fn parts(value: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = value.split_first_chunk::<2>()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}

/// Decrypts the session key of a value.
pub(super) fn session_key(keys: &[ControllerKey], label: &str, wrapped: &[u8]) -> Option<DataKey> {
    let open = |key: &ControllerKey| -> Result<Vec<u8>, ErrorStack> {
        let mut decrypter = Decrypter::new(key)?;
        decrypter.set_rsa_padding(Padding::PKCS1_OAEP)?;
        decrypter.set_rsa_oaep_md(MessageDigest::sha256())?;
        decrypter.set_rsa_mgf1_md(MessageDigest::sha256())?;
        if !label.is_empty() {
            decrypter.set_rsa_oaep_label(label.as_bytes())?;
        }
        let mut plain = vec![0; decrypter.decrypt_len(wrapped)?];
        let length = decrypter.decrypt(wrapped, &mut plain)?;
        plain.truncate(length);
        Ok(plain)
    };
    let found = keys.iter().find_map(|key| open(key).ok())?;
    <[u8; KEY_BYTES]>::try_from(found).ok().map(DataKey)
}

/// Decrypts a value with its session key. Each session key encrypts only one value, so the nonce is
/// constant.
pub(super) fn open(key: &DataKey, sealed: &[u8]) -> Option<Vec<u8>> {
    Aes256Gcm::new((&key.0).into()).decrypt(&Nonce::default(), sealed).ok()
}
