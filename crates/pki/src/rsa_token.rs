//! Signs JSON Web Tokens with RS256, as a GitHub App does to prove its identity.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use ring::{
    rand::SystemRandom,
    signature::{RSA_PKCS1_SHA256, RsaKeyPair},
};
use rustls::pki_types::{PrivateKeyDer, pem::PemObject};
use serde_json::Value;

/// A private RSA key.
pub struct RsaTokenKey(RsaKeyPair);

/// The key cannot sign.
#[derive(Debug, thiserror::Error)]
#[error("expected an unencrypted RSA private key of 2048 to 4096 bits in PEM format")]
pub struct RsaKeyError;

impl RsaTokenKey {
    /// Reads a key in PKCS #1 or PKCS #8.
    pub fn from_pem(pem: &[u8]) -> Result<Self, RsaKeyError> {
        let pair = match PrivateKeyDer::from_pem_slice(pem) {
            Ok(PrivateKeyDer::Pkcs1(key)) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
            Ok(PrivateKeyDer::Pkcs8(key)) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()),
            _ => return Err(RsaKeyError),
        };
        pair.map(Self).map_err(|_| RsaKeyError)
    }

    /// A token with these claims.
    pub fn sign(&self, claims: &Value) -> Result<String, RsaKeyError> {
        let header = BASE64.encode(r#"{"alg":"RS256","typ":"JWT"}"#);
        let content = format!("{header}.{}", BASE64.encode(claims.to_string()));
        let mut signature = vec![0; self.0.public().modulus_len()];
        self.0
            .sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), content.as_bytes(), &mut signature)
            .map_err(|_| RsaKeyError)?;
        Ok(format!("{content}.{}", BASE64.encode(signature)))
    }
}
