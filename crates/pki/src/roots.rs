//! The certificates of the CAs that a machine accepts: one, or two while the CA is replaced.
//!
//! They are one PEM text. The CA that signs new certificates comes first, because releases that
//! know one CA read the first.

use rustls::pki_types::{CertificateDer, pem::PemObject};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::ca::{Error, ca_hash, certificate_of};

/// The last line of a certificate in PEM.
const END: &str = "-----END CERTIFICATE-----";

/// The certificates of a PEM text, each as a text of its own.
pub fn split_roots(roots: &str) -> Vec<String> {
    let parts = roots.split_inclusive(END).filter(|part| part.ends_with(END));
    parts.map(|part| format!("{}\n", part.trim())).collect()
}

/// The hash of the key of each CA, in the format that kubeadm prints for a join.
pub fn root_hashes(roots: &str) -> Vec<String> {
    let all = CertificateDer::pem_slice_iter(roots.as_bytes()).filter_map(Result::ok);
    all.filter_map(|root| ca_hash(&root)).collect()
}

/// The CAs that a peer accepts, as [`root_hashes`]; the one that signed the peer's own certificate
/// comes first. `chain` has the certificates that the peer presented.
///
/// Each host presents them with its certificate, so that a joining host can check the hash, and so
/// that servers see which peers accept a new CA.
pub fn shown_roots(chain: &[CertificateDer<'_>]) -> Vec<String> {
    chain.iter().skip(1).filter_map(ca_hash).collect()
}

/// Whether the key of a CA has signed a certificate; both are PEM.
pub fn has_signed(root: &str, certificate: &str) -> Result<bool, Error> {
    let certificate = certificate_of(certificate, "the certificate file")?;
    Ok(is_signed_by(&certificate, &certificate_of(root, "the CA")?))
}

/// Reads the certificates of a PEM text; `what` names the text in the error.
pub(super) fn roots_of(pem: &str, what: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let wrong = |cause: String| Error::Pem { what: what.to_owned(), kind: "certificate", cause };
    let all = CertificateDer::pem_slice_iter(pem.as_bytes());
    let all: Vec<_> = all.collect::<Result<_, _>>().map_err(|e| wrong(e.to_string()))?;
    if all.is_empty() { Err(wrong("it is empty".to_owned())) } else { Ok(all) }
}

/// Whether the key of a CA has signed a certificate.
pub(super) fn is_signed_by(certificate: &CertificateDer<'_>, root: &CertificateDer<'_>) -> bool {
    let (Ok((_, certificate)), Ok((_, root))) =
        (X509Certificate::from_der(certificate), X509Certificate::from_der(root))
    else {
        return false;
    };
    certificate.verify_signature(Some(root.public_key())).is_ok()
}
