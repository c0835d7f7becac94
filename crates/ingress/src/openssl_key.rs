//! Signs TLS handshakes by OpenSSL, with keys that ring rejects: ECDSA P-521, and RSA with a small
//! exponent or an unusual size.

use std::ops::RangeInclusive;

use openssl::{
    error::ErrorStack,
    hash::MessageDigest,
    nid::Nid,
    pkey::{Id, PKey, Private},
    rsa::Padding,
    sign::RsaPssSaltlen,
};
use rustls::{
    SignatureAlgorithm,
    SignatureScheme::{self, ECDSA_NISTP521_SHA512, RSA_PKCS1_SHA256, RSA_PSS_SHA256},
    pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer},
    sign::{Signer, SigningKey},
};

/// The sizes of an RSA modulus in bytes. Smaller keys are weak, and larger ones let a single host
/// use up the proxy's CPU time.
const RSA_BYTES: RangeInclusive<usize> = 256..=512;

/// A private key. `Debug` does not show it.
#[derive(Debug)]
pub(crate) struct OpensslKey {
    private: PKey<Private>,
    /// The SubjectPublicKeyInfo.
    public: Vec<u8>,
    /// The preferred scheme first.
    schemes: &'static [SignatureScheme],
}

impl OpensslKey {
    /// Reads a key; `None` for any other kind.
    pub(crate) fn read(der: &PrivateKeyDer<'_>) -> Option<Self> {
        let private = PKey::private_key_from_der(der.secret_der()).ok()?;
        let curve = || private.ec_key().ok()?.group().curve_name();
        let schemes: &[_] = match private.id() {
            Id::RSA if RSA_BYTES.contains(&private.size()) => &[RSA_PSS_SHA256, RSA_PKCS1_SHA256],
            Id::EC if curve() == Some(Nid::SECP521R1) => &[ECDSA_NISTP521_SHA512],
            _ => return None,
        };
        Some(Self { public: private.public_key_to_der().ok()?, private, schemes })
    }
}

impl SigningKey for OpensslKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let scheme = *self.schemes.iter().find(|scheme| offered.contains(scheme))?;
        Some(Box::new(OpensslSigner { private: self.private.clone(), scheme }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.as_slice().into())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        if self.private.id() == Id::RSA {
            SignatureAlgorithm::RSA
        } else {
            SignatureAlgorithm::ECDSA
        }
    }
}

#[derive(Debug)]
struct OpensslSigner {
    private: PKey<Private>,
    scheme: SignatureScheme,
}

impl OpensslSigner {
    fn signature(&self, message: &[u8]) -> Result<Vec<u8>, ErrorStack> {
        let digest = match self.scheme {
            ECDSA_NISTP521_SHA512 => MessageDigest::sha512(),
            _ => MessageDigest::sha256(),
        };
        let mut signer = openssl::sign::Signer::new(digest, &self.private)?;
        if self.scheme == RSA_PSS_SHA256 {
            signer.set_rsa_padding(Padding::PKCS1_PSS)?;
            signer.set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)?;
        }
        signer.sign_oneshot_to_vec(message)
    }
}

impl Signer for OpensslSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        self.signature(message).map_err(|error| rustls::Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
