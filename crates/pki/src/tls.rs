//! TLS configurations; both sides present certificates.

use std::sync::Arc;

use model::Timestamp;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::WebPkiClientVerifier,
    version::TLS13,
};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{
    ca::{BACKDATE, CertifiedKey, Error, ca_hash, certificate_of},
    roots::{is_signed_by, roots_of},
};

/// The protocol between agents and servers.
pub const ALPN_AGENT: &[u8] = b"mainstay-agent/1";
/// The protocol between servers.
pub const ALPN_RAFT: &[u8] = b"mainstay-raft/1";
/// The protocol of other clients.
pub const ALPN_HTTP: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The identity in a peer's verified certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The CN of the certificate.
    pub user: String,
    /// All O of the certificate.
    pub groups: Vec<String>,
    /// The name of the CA that signed the certificate ([`Ca::name`](super::Ca::name)).
    pub issuer: String,
    /// The time at which the certificate was issued, in whole seconds.
    pub issued_at: Timestamp,
}

/// Reads user and groups from a certificate that TLS has verified; `None` when it has no user.
pub fn identity(certificate: &CertificateDer<'_>) -> Option<Identity> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let subject = parsed.subject();
    let user = subject.iter_common_name().next()?.as_str().ok()?.to_owned();
    let groups = subject.iter_organization().filter_map(|o| Some(o.as_str().ok()?.into()));
    let issued_at = Timestamp(parsed.validity().not_before.timestamp().saturating_mul(1000));
    let issued_at = issued_at.plus_seconds(BACKDATE.as_secs().cast_signed());
    let issuer = parsed.issuer().iter_common_name().next().and_then(|name| name.as_str().ok());
    let issuer = issuer.unwrap_or_default().to_owned();
    Some(Identity { user, groups: groups.collect(), issuer, issued_at })
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn roots(ca: &str) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    for root in roots_of(ca, "the CA file")? {
        roots.add(root)?;
    }
    Ok(Arc::new(roots))
}

/// The certificate chain, and the key. After its own certificate a host presents the CAs that it
/// accepts, starting with the one that signed the certificate
/// ([`shown_roots`](super::shown_roots)).
fn own(
    ca: &str,
    issued: &CertifiedKey,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Error> {
    let own = certificate_of(&issued.certificate, "the certificate")?;
    let (issuers, others): (Vec<_>, Vec<_>) =
        roots_of(ca, "the CA")?.into_iter().partition(|root| is_signed_by(&own, root));
    let chain = std::iter::once(own).chain(issuers).chain(others).collect();
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).map_err(|cause| Error::Pem {
        what: "the key file".to_owned(),
        kind: "private key",
        cause: cause.to_string(),
    })?;
    Ok((chain, key))
}

/// The configuration of a server. A peer may connect without a certificate (to join, or to check
/// the health); a peer's certificate must be signed by this CA.
pub fn server(ca: &str, issued: &CertifiedKey, alpn: &[&[u8]]) -> Result<Arc<ServerConfig>, Error> {
    let clients = WebPkiClientVerifier::builder_with_provider(roots(ca)?, provider())
        .allow_unauthenticated()
        .build()
        .map_err(|e| rustls::Error::General(e.to_string()))?;
    let (chain, key) = own(ca, issued)?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, key)?;
    config.alpn_protocols = alpn.iter().map(|p| p.to_vec()).collect();
    Ok(Arc::new(config))
}

/// The configuration of a client with the certificate `issued`.
pub fn client(ca: &str, issued: &CertifiedKey, alpn: &[u8]) -> Result<Arc<ClientConfig>, Error> {
    client_of(ca, Some(issued), alpn)
}

/// The configuration of a client, which may authenticate with a token instead of a certificate.
pub fn client_of(
    ca: &str,
    issued: Option<&CertifiedKey>,
    alpn: &[u8],
) -> Result<Arc<ClientConfig>, Error> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots(ca)?);
    let mut config = match issued {
        Some(issued) => {
            let (chain, key) = own(ca, issued)?;
            config.with_client_auth_cert(chain, key)?
        }
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![alpn.to_vec()];
    Ok(Arc::new(config))
}

/// The configuration of a joining machine that knows only the hash of the CA's key. The handshake
/// fails before any request is sent, unless the server's chain ends in a CA with that hash.
pub fn client_pinned(ca_hash: &str, alpn: &[u8]) -> Result<Arc<ClientConfig>, Error> {
    let verifier = PinnedVerifier { ca_hash: ca_hash.to_owned(), provider: provider() };
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![alpn.to_vec()];
    Ok(Arc::new(config))
}

/// Accepts a server whose chain includes the CA with the expected hash, and whose certificate is
/// signed by that CA.
#[derive(Debug)]
struct PinnedVerifier {
    ca_hash: String,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let matches = |c: &&CertificateDer<'_>| ca_hash(c).as_deref() == Some(&self.ca_hash);
        let ca = intermediates.iter().find(matches).ok_or_else(|| {
            let found: Vec<_> = intermediates.iter().filter_map(ca_hash).collect();
            rustls::Error::General(format!(
                "the server's CA does not match hash {}: the server presented {}; no request was sent. Get the \
                 hash from the host that ran `mainstay init`",
                self.ca_hash,
                if found.is_empty() { "no CA".to_owned() } else { found.join(", ") },
            ))
        })?;
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone().into_owned())?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), self.provider.clone())
            .build()
            .map_err(|e| rustls::Error::General(e.to_string()))?
            .verify_server_cert(end_entity, intermediates, server_name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("only TLS 1.3 is supported".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        None
    }
}
