//! Verifies client certificates.
//!
//! The handshake proves only that a client has the key of its certificate. Whether a CA trusts it
//! is checked for each request, because one connection may carry requests for Ingresses with
//! different CAs.

use std::sync::{Arc, Mutex, PoisonError};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::{HeaderMap, header::HeaderValue};
use ingress_core::{CertificateState, ClientRule};
use rustls::{
    DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{
        WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature,
        verify_tls13_signature_with_raw_key,
    },
    pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime, pem::PemObject},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use x509_parser::{
    objects::{oid_registry, oid2abbrev},
    prelude::{AttributeTypeAndValue, X509Name},
};

use crate::version_1;

/// The headers that describe the client certificate to pods, as in ingress-nginx.
pub(crate) const HEADERS: [&str; 4] =
    ["ssl-client-verify", "ssl-client-subject-dn", "ssl-client-issuer-dn", "ssl-client-cert"];

/// The certificate of one connection.
#[derive(Debug)]
pub(crate) struct ClientCertificate {
    /// The client's own certificate first; `None` if the handshake asked for none.
    chain: Option<Vec<CertificateDer<'static>>>,
    /// The rule that it was last checked against, with the result.
    last: Mutex<Option<(ClientRule, bool)>>,
}

impl ClientCertificate {
    pub(crate) fn new(chain: Option<Vec<CertificateDer<'static>>>) -> Self {
        Self { chain, last: Mutex::default() }
    }

    pub(crate) fn state(&self, rule: &ClientRule) -> CertificateState {
        let Some(chain) = &self.chain else { return CertificateState::NotRequested };
        let Some((own, issuers)) = chain.split_first() else { return CertificateState::Absent };
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|(known, _)| known != rule);
        let check = || (rule.clone(), verify(own, issuers, rule).is_some());
        let (_, is_valid) = last.get_or_insert_with(check);
        if *is_valid { CertificateState::Valid } else { CertificateState::Invalid }
    }

    /// Sets the [`HEADERS`] of a request to a pod.
    pub(crate) fn describe(&self, rule: &ClientRule, headers: &mut HeaderMap) {
        let result = match self.state(rule) {
            CertificateState::Valid => "SUCCESS",
            CertificateState::Invalid => "FAILED:unable to verify the certificate",
            CertificateState::NotRequested | CertificateState::Absent => "NONE",
        };
        let own = self.chain.as_ref().and_then(|chain| chain.first());
        let parsed = own.and_then(|own| Some(x509_parser::parse_x509_certificate(own).ok()?.1));
        let values = [
            Some(result.to_owned()),
            parsed.as_ref().map(|parsed| distinguished_name(parsed.subject())),
            parsed.as_ref().map(|parsed| distinguished_name(parsed.issuer())),
            own.filter(|_| rule.settings.passes_certificate).map(|own| escaped_pem(own)),
        ];
        for (name, value) in HEADERS.into_iter().zip(values) {
            if let Some(value) = value.and_then(|value| HeaderValue::from_str(&value).ok()) {
                headers.insert(name, value);
            }
        }
    }
}

/// `None` unless the certificate is valid, also when the authorities cannot be read.
fn verify(
    own: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    rule: &ClientRule,
) -> Option<()> {
    let issuers = &issuers[..issuers.len().min(rule.settings.depth)];
    if version_1::public_key(own).is_some() {
        // Revocation lists are not applied to such a certificate, so it is denied if there are any.
        let is_valid = version_1::is_valid(own, issuers, &rule.authorities).ok()?;
        return (is_valid && rule.revocations.is_empty()).then_some(());
    }
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(&rule.authorities) {
        roots.add(authority.ok()?).ok()?;
    }
    let revocations = CertificateRevocationListDer::pem_slice_iter(&rule.revocations);
    let revocations = revocations.collect::<Result<Vec<_>, _>>().ok()?;
    if revocations.is_empty() && !rule.revocations.is_empty() {
        return None;
    }
    let provider = Arc::new(ring::default_provider());
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let verifier = builder.with_crls(revocations).build().ok()?;
    verifier.verify_client_cert(own, issuers, UnixTime::now()).ok().map(drop)
}

/// A name in the form of RFC 2253: `CN=ann,O=shop`.
fn distinguished_name(name: &X509Name<'_>) -> String {
    let attribute = |attribute: &AttributeTypeAndValue<'_>| {
        let kind = attribute.attr_type();
        let kind =
            oid2abbrev(kind, oid_registry()).map_or_else(|_| kind.to_string(), str::to_owned);
        let escaped = attribute.attr_value().data.iter().map(|byte| match byte {
            b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => format!("\\{}", char::from(*byte)),
            b' '..=b'~' => char::from(*byte).to_string(),
            _ => format!("\\{byte:02X}"),
        });
        format!("{kind}={}", escaped.collect::<String>())
    };
    let parts = name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

/// A certificate in PEM, encoded as a value of a query.
fn escaped_pem(certificate: &[u8]) -> String {
    // 48 bytes are one line of 64 characters.
    let lines: String = certificate.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
    let pem = format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n");
    let escape = |c: char| match c {
        '-' | '0'..='9' | 'A'..='Z' | 'a'..='z' => c.to_string(),
        _ => format!("%{:02X}", u32::from(c)),
    };
    pem.chars().map(escape).collect()
}

/// Asks clients for a certificate, and accepts any whose key they have.
#[derive(Debug)]
pub(crate) struct AnyClient(pub(crate) WebPkiSupportedAlgorithms);

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match version_1::public_key(certificate) {
            Some(key) => version_1::verify_tls12_signature(message, &key, signature, &self.0),
            None => verify_tls12_signature(message, certificate, signature, &self.0),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match version_1::public_key(certificate) {
            Some(key) => {
                verify_tls13_signature_with_raw_key(message, &key.raw.into(), signature, &self.0)
            }
            None => verify_tls13_signature(message, certificate, signature, &self.0),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
