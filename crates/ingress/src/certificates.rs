//! Chooses the certificate for each client, and whether the client is asked for one.

use std::{collections::BTreeMap, fmt, io, net::IpAddr, sync::Arc};

use ingress_core::{Certificate, ClientRule, Routes, TlsSecret, host_of};
use rustls::{
    CertificateError, InconsistentKeys, ServerConfig,
    crypto::{CryptoProvider, ring::default_provider},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{
        Acceptor, ClientHello, NoClientAuth, ResolvesServerCert, ServerSessionMemoryCache,
        danger::ClientCertVerifier,
    },
    sign::{CertifiedKey, SigningKey},
};
use tokio::{net::TcpStream, sync::watch};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};

use crate::{
    client_certificate::{AnyClient, ClientCertificate},
    openssl_key::OpensslKey,
};

/// Days for which the proxy's own certificate is valid; each start creates a new one.
const DEFAULT_DAYS: i64 = 365;

/// Maximum number of TLS sessions with client certificates that can be resumed.
const SESSIONS_MAX: usize = 256;

/// Routes, and the keys of their hosts.
#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) routes: Routes,
    /// The certificate and key from each Secret; `None` when they cannot be used.
    keys: BTreeMap<Arc<TlsSecret>, Option<Arc<CertifiedKey>>>,
}

impl Table {
    /// Reads the keys that `before` does not have.
    pub(super) fn new(routes: Routes, before: &Self) -> Self {
        let mut keys = BTreeMap::new();
        for (host, certificate) in routes.certificates() {
            let Certificate::Own(secret) = certificate else { continue };
            if keys.contains_key(secret) {
                continue;
            }
            let key = before.keys.get(secret).cloned().unwrap_or_else(|| {
                let read = read(&secret.chain, &secret.key);
                if let Err(error) = &read {
                    tracing::warn!(event = "certificate cannot be used", host, %error);
                }
                read.ok()
            });
            keys.insert(secret.clone(), key);
        }
        Self { routes, keys }
    }

    /// The key for a host, at the dedicated address of a Gateway or else at a shared one.
    fn key(&self, dedicated: Option<IpAddr>, host: &str) -> Option<Arc<CertifiedKey>> {
        let certificate = match dedicated {
            Some(address) => self.routes.dedicated_certificate(address, host),
            None => self.routes.shown_certificate(host),
        };
        match certificate? {
            Certificate::Own(secret) => self.keys.get(secret)?.clone(),
            Certificate::Default => None,
        }
    }
}

/// Reads a certificate chain and its key; an error when they do not match.
pub(super) fn read(chain: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, rustls::Error> {
    let broken = |error: rustls::pki_types::pem::Error| rustls::Error::General(error.to_string());
    let chain = CertificateDer::pem_slice_iter(chain).collect::<Result<Vec<_>, _>>();
    let key = PrivateKeyDer::from_pem_slice(key).map_err(broken)?;
    let key: Arc<dyn SigningKey> =
        match default_provider().key_provider.load_private_key(key.clone_key()) {
            Ok(key) => key,
            Err(error) => Arc::new(OpensslKey::read(&key).ok_or(error)?),
        };
    let certified = CertifiedKey::new(chain.map_err(broken)?, key);
    // The comparison in rustls rejects X.509 version 1.
    let (_, leaf) = x509_parser::parse_x509_certificate(certified.end_entity_cert()?)
        .map_err(|_| CertificateError::BadEncoding)?;
    if certified.key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(Arc::new(certified))
}

/// Serves each client the certificate of the requested host, or else the proxy's own certificate,
/// which no client trusts.
#[derive(Clone)]
pub(super) struct Certificates {
    /// The dedicated address of the Gateway whose certificates are shown.
    dedicated: Option<IpAddr>,
    table: watch::Receiver<Arc<Table>>,
    default: Arc<CertifiedKey>,
}

impl Certificates {
    pub(super) fn new(table: watch::Receiver<Arc<Table>>) -> Result<Self, pki::Error> {
        let now = model::Timestamp(k8s_openapi::jiff::Timestamp::now().as_millisecond());
        let leaf = pki::Leaf {
            common_name: "mainstay default certificate".to_owned(),
            names: vec!["ingress.invalid".to_owned()],
            days: DEFAULT_DAYS,
            ..pki::Leaf::default()
        };
        let issued = pki::Ca::generate("ingress", now)?.issue(&leaf, now)?;
        let default = read(issued.certificate.as_bytes(), issued.key.as_bytes())?;
        Ok(Self { dedicated: None, table, default })
    }
}

/// The TLS configuration of a port.
pub(super) struct Tls {
    certificates: Arc<Certificates>,
    provider: Arc<CryptoProvider>,
    /// For hosts that do not ask the client for a certificate, for which browsers show a dialog.
    plain: Arc<ServerConfig>,
    /// The sessions of the hosts that do; a session without a certificate must not resume there.
    mutual_sessions: Arc<ServerSessionMemoryCache>,
}

/// A configuration that offers HTTP/2 to clients that support it.
fn config(
    provider: &Arc<CryptoProvider>,
    certificates: &Arc<Certificates>,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certificates.clone());
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

impl Tls {
    pub(super) fn new(certificates: Certificates) -> Result<Arc<Self>, rustls::Error> {
        let (certificates, provider) = (Arc::new(certificates), Arc::new(default_provider()));
        let plain = Arc::new(config(&provider, &certificates, Arc::new(NoClientAuth))?);
        let mutual_sessions = ServerSessionMemoryCache::new(SESSIONS_MAX);
        Ok(Arc::new(Self { certificates, provider, plain, mutual_sessions }))
    }

    /// The configuration that asks a client for a certificate under these rules.
    fn mutual(&self, rules: &[&ClientRule]) -> io::Result<Arc<ServerConfig>> {
        let verifier = AnyClient::new(self.provider.signature_verification_algorithms, rules);
        let config = config(&self.provider, &self.certificates, Arc::new(verifier));
        let mut config = config.map_err(io::Error::other)?;
        config.session_storage = self.mutual_sessions.clone();
        Ok(Arc::new(config))
    }

    /// Completes the handshake with a client.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
        destination: IpAddr,
    ) -> io::Result<(TlsStream<TcpStream>, ClientCertificate)> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let host = host_of(start.client_hello().server_name().unwrap_or_default());
        let table = self.certificates.table.borrow().clone();
        let is_dedicated = table.routes.is_dedicated(destination);
        let rules = if is_dedicated { Vec::new() } else { table.routes.client_rules(&host) };
        let is_mutual = !rules.is_empty();
        let mut config = if is_mutual { self.mutual(&rules)? } else { self.plain.clone() };
        drop(table);
        if is_dedicated {
            let shared = Certificates::clone(&self.certificates);
            let own = Certificates { dedicated: Some(destination), ..shared };
            Arc::make_mut(&mut config).cert_resolver = Arc::new(own);
        }
        let stream = start.into_stream(config).await?;
        let chain = || stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let certificate = ClientCertificate::new(is_mutual.then(chain));
        Ok((stream, certificate))
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, client: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let host = host_of(client.server_name().unwrap_or_default());
        let own = self.table.borrow().key(self.dedicated, &host);
        Some(own.unwrap_or_else(|| self.default.clone()))
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").finish_non_exhaustive()
    }
}
