//! Whether a private key belongs to a certificate, and whether the proxy can sign with it.
//!
//! A private RSA key contains its modulus (RFC 8017, A.1.2), and the proxy only loads an ECDSA key
//! that contains its public point (RFC 5915, 3). So a comparison of bytes is enough, in every
//! container format. An Ed25519 key need not contain its public key: only its type is compared.

use std::ops::RangeInclusive;

use x509_parser::{
    oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521, OID_SIG_ED25519},
    public_key::PublicKey,
    x509::SubjectPublicKeyInfo,
};

/// The sizes of an RSA modulus with which the proxy signs, in bytes.
const RSA_BYTES: RangeInclusive<usize> = 256..=512;

/// The result of comparing a private key with a certificate.
pub(crate) enum KeyMatch {
    Same,
    Different,
    Unsupported,
}

/// Compares the public key of a certificate with a private key in DER.
pub(crate) fn compare(public: &SubjectPublicKeyInfo<'_>, private: &[u8]) -> KeyMatch {
    match fingerprint(public) {
        Some(part) if private.windows(part.len()).any(|bytes| bytes == part) => KeyMatch::Same,
        Some(_) => KeyMatch::Different,
        None => KeyMatch::Unsupported,
    }
}

/// The bytes that the matching private key contains, never empty; `None` for a key that the proxy
/// cannot use.
fn fingerprint(public: &SubjectPublicKeyInfo<'_>) -> Option<Vec<u8>> {
    if public.algorithm.algorithm == OID_SIG_ED25519 {
        return Some(OID_SIG_ED25519.as_bytes().to_vec());
    }
    match public.parsed().ok()? {
        PublicKey::RSA(key) => {
            let modulus = key.modulus.strip_prefix(&[0]).unwrap_or(key.modulus);
            RSA_BYTES.contains(&modulus.len()).then(|| modulus.to_vec())
        }
        PublicKey::EC(point) => {
            let curve = public.algorithm.parameters.as_ref()?.as_oid().ok()?;
            let is_supported = [OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521].contains(&curve);
            (is_supported && !point.data().is_empty()).then(|| point.data().to_vec())
        }
        _ => None,
    }
}
