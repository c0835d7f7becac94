//! Verifies client certificates.
//!
//! The handshake proves only that a client has the key of its certificate. Whether a CA trusts it
//! is checked for each request, because one connection may carry requests for Ingresses with
//! different CAs.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::{HeaderMap, header::HeaderValue};
use ingress_core::{CertificateState, ClientAuthMode, ClientRule};
use openssl::asn1::Asn1Object;
use rustls::{
    DigitallySignedStruct, DistinguishedName, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{
        WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
        verify_tls13_signature_with_raw_key,
    },
    pki_types::{CertificateDer, UnixTime, pem::PemObject},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use x509_parser::prelude::{AttributeTypeAndValue, X509Name};

use crate::{client_chain, version_1};

/// Maximum bytes of the names of CAs in a handshake; if there are more, none is sent.
const HINT_BYTES_MAX: usize = 16 << 10;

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
        let issuers = &issuers[..issuers.len().min(rule.settings.depth)];
        let check = || {
            (
                rule.clone(),
                client_chain::is_valid(own, issuers, &rule.authorities, &rule.revocations),
            )
        };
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

/// A name in the form of RFC 2253, as OpenSSL prints it for nginx: `CN=ann,O=shop`.
fn distinguished_name(name: &X509Name<'_>) -> String {
    let attribute = |attribute: &AttributeTypeAndValue<'_>| {
        let id = attribute.attr_type().to_id_string();
        let known = Asn1Object::from_str(&id).map(|object| object.nid()).ok();
        let known = known.filter(|nid| nid.as_raw() != 0).and_then(|nid| nid.short_name().ok());
        let value = attribute.attr_value().data;
        let escaped = value.iter().enumerate().map(|(index, byte)| match byte {
            b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => format!("\\{}", char::from(*byte)),
            b'#' if index == 0 => "\\#".to_owned(),
            b' ' if index == 0 || index + 1 == value.len() => "\\ ".to_owned(),
            b' '..=b'~' => char::from(*byte).to_string(),
            _ => format!("\\{byte:02X}"),
        });
        format!("{}={}", known.unwrap_or(&id), escaped.collect::<String>())
    };
    let reversed = |mut parts: Vec<String>, separator: &str| {
        parts.reverse();
        parts.join(separator)
    };
    let parts = name.iter().map(|part| reversed(part.iter().map(attribute).collect(), "+"));
    reversed(parts.collect(), ",")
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
pub(crate) struct AnyClient {
    algorithms: WebPkiSupportedAlgorithms,
    /// The names of the CAs, by which clients select a certificate.
    hints: Vec<DistinguishedName>,
}

impl AnyClient {
    /// Names the CAs of these rules, unless one of them also admits certificates of other CAs.
    pub(crate) fn new(algorithms: WebPkiSupportedAlgorithms, rules: &[&ClientRule]) -> Self {
        let all = rules.iter().flat_map(|rule| CertificateDer::pem_slice_iter(&rule.authorities));
        let subject = |authority: CertificateDer<'_>| {
            let (_, parsed) = x509_parser::parse_x509_certificate(&authority).ok()?;
            Some(parsed.subject().as_raw().to_vec())
        };
        let mut names: BTreeSet<Vec<u8>> = all.flatten().filter_map(subject).collect();
        let needs_ca = |rule: &&ClientRule| {
            matches!(rule.settings.mode, ClientAuthMode::Required | ClientAuthMode::Optional)
        };
        if !rules.iter().all(needs_ca) || names.iter().map(Vec::len).sum::<usize>() > HINT_BYTES_MAX
        {
            names.clear();
        }
        Self { algorithms, hints: names.into_iter().map(DistinguishedName::from).collect() }
    }
}

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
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
            Some(key) => {
                version_1::verify_tls12_signature(message, &key, signature, &self.algorithms)
            }
            None => verify_tls12_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match version_1::public_key(certificate) {
            Some(key) => verify_tls13_signature_with_raw_key(
                message,
                &key.raw.into(),
                signature,
                &self.algorithms,
            ),
            None => verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
