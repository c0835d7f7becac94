//! Signs TLS handshakes with ECDSA P-521 keys, which ring does not have, by OpenSSL.

use openssl::{
    hash::MessageDigest,
    nid::Nid,
    pkey::{PKey, Private},
};
use rustls::{
    SignatureAlgorithm, SignatureScheme,
    pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer},
    sign::{Signer, SigningKey},
};

const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// A private key on the curve P-521. `Debug` does not show the key.
#[derive(Clone, Debug)]
pub(crate) struct P521Key {
    private: PKey<Private>,
    /// The SubjectPublicKeyInfo.
    public: Vec<u8>,
}

impl P521Key {
    /// Reads a key; `None` for any other kind.
    pub(crate) fn read(der: &PrivateKeyDer<'_>) -> Option<Self> {
        let private = PKey::private_key_from_der(der.secret_der()).ok()?;
        let curve = private.ec_key().ok()?.group().curve_name()?;
        let public = private.public_key_to_der().ok()?;
        (curve == Nid::SECP521R1).then_some(Self { private, public })
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.as_slice().into())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        openssl::sign::Signer::new(MessageDigest::sha512(), &self.private)
            .and_then(|mut signer| signer.sign_oneshot_to_vec(message))
            .map_err(|error| rustls::Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}
