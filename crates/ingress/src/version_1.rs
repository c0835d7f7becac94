//! Verifies handshakes with X.509 version 1 client certificates, which rustls cannot parse.
//! `openssl x509 -req` of OpenSSL 3.0 creates them when it has no extension file.

use rustls::{
    CertificateError, DigitallySignedStruct, client::danger::HandshakeSignatureValid,
    crypto::WebPkiSupportedAlgorithms,
};
use x509_parser::x509::{SubjectPublicKeyInfo, X509Version};

/// The public key of a certificate of version 1; `None` for any other.
pub(crate) fn public_key(certificate: &[u8]) -> Option<SubjectPublicKeyInfo<'_>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    (parsed.version() == X509Version::V1).then_some(parsed.tbs_certificate.subject_pki)
}

/// Checks the signature of a TLS 1.2 handshake, in which a scheme does not name the curve.
pub(crate) fn verify_tls12_signature(
    message: &[u8],
    key: &SubjectPublicKeyInfo<'_>,
    signature: &DigitallySignedStruct,
    supported: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let schemes = supported.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
    let (key, signature) = (&key.subject_public_key.data, signature.signature());
    schemes
        .flat_map(|(_, algorithms)| *algorithms)
        .any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
        .then(HandshakeSignatureValid::assertion)
        .ok_or(CertificateError::BadSignature.into())
}
