//! Verifies X.509 version 1 client certificates, which rustls cannot parse. `openssl x509 -req` of
//! OpenSSL 3.0 creates them when it has no extension file.

use openssl::{
    error::ErrorStack,
    stack::Stack,
    x509::{
        X509, X509PurposeId, X509StoreContext,
        store::X509StoreBuilder,
        verify::{X509VerifyFlags, X509VerifyParam},
    },
};
use rustls::{
    CertificateError, DigitallySignedStruct, client::danger::HandshakeSignatureValid,
    crypto::WebPkiSupportedAlgorithms, pki_types::CertificateDer,
};
use x509_parser::x509::{SubjectPublicKeyInfo, X509Version};

/// OpenSSL's level that rejects SHA-1 and RSA below 2048 bits, as rustls does.
const SECURITY_LEVEL: i32 = 2;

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

/// Whether a client's certificate is valid now, and chains to one of the CAs (PEM).
pub(crate) fn is_valid(
    own: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    authorities: &[u8],
) -> Result<bool, ErrorStack> {
    let mut parameters = X509VerifyParam::new()?;
    parameters.set_auth_level(SECURITY_LEVEL);
    parameters.set_purpose(X509PurposeId::SSL_CLIENT)?;
    // An authority need not be a root.
    parameters.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    let mut store = X509StoreBuilder::new()?;
    store.set_param(&parameters)?;
    for authority in X509::stack_from_pem(authorities)? {
        store.add_cert(authority)?;
    }
    let mut chain = Stack::new()?;
    for issuer in issuers {
        chain.push(X509::from_der(issuer)?)?;
    }
    let (store, own) = (store.build(), X509::from_der(own)?);
    X509StoreContext::new()?.init(&store, &own, &chain, |context| context.verify_cert())
}
