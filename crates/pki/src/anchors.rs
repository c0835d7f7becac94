//! The certificates by which hosts outside the cluster are trusted.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};

/// The files with the machine's root certificates, on Debian, on Fedora and elsewhere.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// Where the trusted certificates come from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TrustAnchors {
    /// The machine's bundle, and the file that `SSL_CERT_FILE` names.
    #[default]
    System,
    /// A PEM file.
    File(PathBuf),
    /// PEM text.
    Pem(Vec<u8>),
}

/// The reason why trust anchors cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AnchorError {
    /// The machine has no bundle.
    #[error("no root CA certificates found on this host; install ca-certificates, or set caFile")]
    NoSystemBundle,
    /// A file cannot be read, or has no usable certificate.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The text has no usable certificate.
    #[error("{0}")]
    Content(String),
}

impl TrustAnchors {
    /// The certificates of a file, or else those of the machine.
    pub fn file_or_system(path: Option<&Path>) -> Self {
        path.map_or(Self::System, |path| Self::File(path.to_owned()))
    }

    /// Reads the certificates, and returns a TLS client that trusts them.
    pub fn client(&self) -> Result<Arc<ClientConfig>, AnchorError> {
        let certificates = match self {
            Self::System => system_certificates()?,
            Self::File(path) => read(path)?,
            Self::Pem(pem) => parse(pem)?,
        };
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = RootCertStore::empty();
        // A bundle may contain certificates that are too old for rustls.
        let (_, ignored) = roots.add_parsable_certificates(certificates.iter().cloned());
        if roots.is_empty() {
            return Err(AnchorError::Content(format!(
                "none of its {ignored} certificates is valid"
            )));
        }
        let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone());
        let chains = chains.build().map_err(|e| AnchorError::Content(e.to_string()))?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|e| AnchorError::Content(e.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(BundleVerifier { certificates, chains }))
            .with_no_client_auth();
        Ok(Arc::new(client))
    }
}

/// The files with the certificates that [`TrustAnchors::System`] trusts.
pub fn system_bundles() -> Vec<PathBuf> {
    let bundle = SYSTEM_BUNDLES.iter().map(PathBuf::from).find(|path| path.exists());
    let extra = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let extra = extra.filter(|path| path.exists() && Some(path) != bundle.as_ref());
    bundle.into_iter().chain(extra).collect()
}

fn system_certificates() -> Result<Vec<CertificateDer<'static>>, AnchorError> {
    let files: Vec<_> = system_bundles().iter().map(|path| read(path)).collect::<Result<_, _>>()?;
    if files.is_empty() {
        return Err(AnchorError::NoSystemBundle);
    }
    Ok(files.concat())
}

fn read(path: &Path) -> Result<Vec<CertificateDer<'static>>, AnchorError> {
    let in_file = |reason: String| AnchorError::File { path: path.to_owned(), reason };
    let pem = std::fs::read(path).map_err(|error| in_file(error.to_string()))?;
    let pem = model::text::decode_lines(&pem).map_or(pem, String::into_bytes);
    parse(&pem).map_err(|error| in_file(error.to_string()))
}

fn parse(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, AnchorError> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let certificates = certificates.map_err(|e| AnchorError::Content(e.to_string()))?;
    if certificates.is_empty() {
        return Err(AnchorError::Content("no certificates found".to_owned()));
    }
    Ok(certificates)
}

/// Accepts a chain to the bundle, and, as Go does, a certificate that is itself in the bundle.
/// `openssl req -x509` marks its certificates as CAs, which webpki rejects for a server.
#[derive(Debug)]
struct BundleVerifier {
    certificates: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

/// Checks the name, the validity period and the purpose of a certificate that needs no chain.
fn verify_listed(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), rustls::Error> {
    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
    let parsed = x509_parser::parse_x509_certificate(certificate);
    let (_, parsed) = parsed.map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > parsed.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    let usage = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if usage.is_some_and(|usage| !usage.value.any && !usage.value.server_auth) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    Ok(())
}

impl ServerCertVerifier for BundleVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.certificates.iter().any(|listed| listed.as_ref() == end_entity.as_ref()) {
            return verify_listed(end_entity, name, now).map(|()| ServerCertVerified::assertion());
        }
        self.chains.verify_server_cert(end_entity, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
