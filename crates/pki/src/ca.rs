//! The certificate authority of a cluster.

use std::time::Duration;

use model::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SubjectPublicKeyInfo,
};
use ring::hmac::{HMAC_SHA256, Key, sign};
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer, pem::PemObject};
use sha2::{Digest, Sha256};
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer, X509Certificate, X509CertificationRequest};

use super::{
    name,
    renewal::Validity,
    roots::{root_hashes, split_roots},
};

/// Days for which the CA is valid: ten years, as with kubeadm. People decide when to renew it.
const CA_DAYS: i64 = 3650;

/// The start of a certificate's validity lies this far in the past, so that a peer whose clock is
/// slow accepts the certificate.
pub(super) const BACKDATE: Duration = Duration::from_secs(300);

/// One day in seconds.
const DAY_SECONDS: i64 = 86_400;

/// The reason why a certificate cannot be created or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A key or certificate cannot be created, or a request is malformed.
    #[error("certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// A certificate request cannot be read, or is not signed with its own key.
    #[error("certificate signing request: {0}")]
    Request(String),
    /// The token key is not a P-256 key, or no random bytes are available for a signature.
    #[error("signing tokens: {0}")]
    Signing(String),
    /// A CA's key matches none of the accompanying certificates.
    #[error(
        "the CA key does not match the CA certificate; copy ca.crt and ca.key from the same server"
    )]
    OtherKey,
    /// TLS cannot be set up from the given keys.
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// PEM text has no block of the wanted type.
    #[error("{what} contains no {kind}: {cause}")]
    Pem {
        /// The name of the file or message.
        what: String,
        /// The type of the missing block.
        kind: &'static str,
        /// The parser's message.
        cause: String,
    },
    /// A file cannot be read or written.
    #[error("{path}: {cause}")]
    File {
        /// The path of the file.
        path: String,
        /// The error of the operating system.
        #[source]
        cause: std::io::Error,
    },
}

/// The content of a certificate.
#[derive(Clone, Debug, Default)]
pub struct Leaf {
    /// The user (`system:node:n1`).
    pub common_name: String,
    /// The groups (`system:nodes`).
    pub organizations: Vec<String>,
    /// DNS names and addresses of the server; empty for clients.
    pub names: Vec<String>,
    /// Days for which the certificate is valid.
    pub days: i64,
}

/// The permitted uses of a certificate, with Kubernetes' names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// `digital signature`
    DigitalSignature,
    /// `key encipherment`
    KeyEncipherment,
    /// `client auth`
    ClientAuth,
    /// `server auth`
    ServerAuth,
}

impl Usage {
    /// The usage with this name; `None` for usages that the cluster does not certify.
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "digital signature" => Self::DigitalSignature,
            "key encipherment" => Self::KeyEncipherment,
            "client auth" => Self::ClientAuth,
            "server auth" => Self::ServerAuth,
            _ => return None,
        })
    }
}

/// The fields of a certificate.
#[derive(Clone, Debug, Default)]
pub struct Terms {
    /// The user.
    pub common_name: String,
    /// The groups.
    pub organizations: Vec<String>,
    /// DNS names and addresses.
    pub names: Vec<String>,
    /// The permitted uses.
    pub usages: Vec<Usage>,
    /// Seconds for which the certificate is valid; at most as long as the CA.
    pub seconds: i64,
}

impl From<&Leaf> for Terms {
    fn from(leaf: &Leaf) -> Self {
        let mut usages = vec![Usage::DigitalSignature, Usage::ClientAuth];
        if !leaf.names.is_empty() {
            usages.push(Usage::ServerAuth);
        }
        Self {
            common_name: leaf.common_name.clone(),
            organizations: leaf.organizations.clone(),
            names: leaf.names.clone(),
            usages,
            seconds: leaf.days * DAY_SECONDS,
        }
    }
}

/// A certificate with its key, both as PEM.
#[derive(Clone)]
pub struct CertifiedKey {
    /// The certificate.
    pub certificate: String,
    /// The private key (PKCS #8).
    pub key: String,
}

/// A key that never leaves its machine, and a request for its certificate.
pub struct Request {
    /// The private key as PEM.
    pub key: String,
    /// The certificate signing request as PEM.
    pub csr: String,
}

impl Request {
    /// Generates a key and creates the request; the CA decides on the content of the certificate.
    pub fn new() -> Result<Self, Error> {
        let key = KeyPair::generate()?;
        let csr = CertificateParams::default().serialize_request(&key)?.pem()?;
        Ok(Self { key: key.serialize_pem(), csr })
    }
}

/// A certificate authority: its certificate and its key.
#[derive(Clone)]
pub struct Ca {
    certificate: String,
    key: String,
}

impl Ca {
    /// Creates a new CA for a cluster.
    pub fn generate(cluster: &str, now: Timestamp) -> Result<Self, Error> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = name(&format!("mainstay-ca-{cluster}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        validity(&mut params, now, CA_DAYS * DAY_SECONDS);
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self { certificate, key: key.serialize_pem() })
    }

    /// Reads a CA from its PEM texts. There may be certificates of several CAs, as during a CA
    /// rotation: the one that matches `key` is used.
    pub fn from_pem(certificates: &str, key: &str) -> Result<Self, Error> {
        let pair = KeyPair::from_pem(key)?;
        let own = hash(&pair.subject_public_key_info());
        let is_own = |root: &String| root_hashes(root).first() == Some(&own);
        let certificate = split_roots(certificates).into_iter().find(is_own);
        let certificate = certificate.ok_or(Error::OtherKey)?;
        Issuer::from_ca_cert_pem(&certificate, pair)?;
        Ok(Self { certificate, key: key.to_owned() })
    }

    /// The CA's certificate as PEM; public.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The CA's key as PEM. Secret: its owner can act as any part of the cluster.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Creates a key and a certificate for it.
    pub fn issue(&self, leaf: &Leaf, now: Timestamp) -> Result<CertifiedKey, Error> {
        let key = KeyPair::generate()?;
        let certificate = self.made(&key, &Terms::from(leaf), now)?;
        Ok(CertifiedKey { certificate, key: key.serialize_pem() })
    }

    /// Certifies the key of a request. The subject in the request is ignored: `leaf` has the
    /// identity.
    pub fn sign(&self, csr: &str, leaf: &Leaf, now: Timestamp) -> Result<String, Error> {
        self.certify(csr, &Terms::from(leaf), now)
    }

    /// Certifies the key of a request with the given terms; the other content of the request is
    /// ignored.
    pub fn certify(&self, csr: &str, terms: &Terms, now: Timestamp) -> Result<String, Error> {
        self.made(&key_of(csr)?, terms, now)
    }

    fn made(
        &self,
        of: &impl PublicKeyData,
        terms: &Terms,
        now: Timestamp,
    ) -> Result<String, Error> {
        let mut params = params(terms, now)?;
        let end = Validity::of(&self.certificate)?.until;
        params.not_after = params.not_after.min(moment(end));
        let key = KeyPair::from_pem(&self.key)?;
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, &key)?;
        let plain = params.signed_by(of, &issuer)?;
        let whole = name::renamed(plain.der(), &terms.common_name, &terms.organizations, &key)?;
        Ok(name::pem("CERTIFICATE", &whole))
    }

    /// A digest of a text that only the owner of the CA's key can compute, and that cannot be
    /// reversed.
    pub fn mark(&self, text: &str) -> String {
        let key = Key::new(HMAC_SHA256, self.key.as_bytes());
        hex(sign(&key, text.as_bytes()).as_ref())
    }

    /// `sha256:…` over the CA's public key, in the format that kubeadm prints for a join.
    pub fn hash(&self) -> Result<String, Error> {
        let key = KeyPair::from_pem(&self.key)?;
        Ok(hash(&key.subject_public_key_info()))
    }
}

/// `sha256:…` over the public key of a certificate; `None` when the bytes are not a certificate.
pub fn ca_hash(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(hash(parsed.public_key().raw))
}

fn hash(public_key_info: &[u8]) -> String {
    format!("sha256:{}", hex(&Sha256::digest(public_key_info)))
}

/// The bytes in hexadecimal, in lower case.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The public key of a request, after a check that the sender has the private key.
fn key_of(csr: &str) -> Result<SubjectPublicKeyInfo, Error> {
    let wrong = |cause: String| Error::Request(cause);
    let der = CertificateSigningRequestDer::from_pem_slice(csr.as_bytes());
    let der = der.map_err(|cause| wrong(cause.to_string()))?;
    let (_, request) =
        X509CertificationRequest::from_der(&der).map_err(|cause| wrong(cause.to_string()))?;
    request
        .verify_signature()
        .map_err(|_| wrong("the signature does not match its public key".into()))?;
    let key = request.certification_request_info.subject_pki.raw;
    Ok(SubjectPublicKeyInfo::from_der(key)?)
}

/// All parameters except the groups, which [`name::renamed`] adds.
fn params(terms: &Terms, now: Timestamp) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(terms.names.clone())?;
    params.distinguished_name = name(&terms.common_name);
    for usage in &terms.usages {
        match usage {
            Usage::DigitalSignature => params.key_usages.push(KeyUsagePurpose::DigitalSignature),
            Usage::KeyEncipherment => params.key_usages.push(KeyUsagePurpose::KeyEncipherment),
            Usage::ClientAuth => {
                params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
            }
            Usage::ServerAuth => {
                params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            }
        }
    }
    params.use_authority_key_identifier_extension = true;
    validity(&mut params, now, terms.seconds);
    Ok(params)
}

fn validity(params: &mut CertificateParams, now: Timestamp, seconds: i64) {
    let now = moment(now);
    params.not_before = now - BACKDATE;
    params.not_after = now + time::Duration::seconds(seconds);
}

pub(super) fn moment(at: Timestamp) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(at.0.div_euclid(1000)).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

pub(super) fn name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// Reads one certificate from PEM text; `what` names the text in the error.
pub(super) fn certificate_of(pem: &str, what: &str) -> Result<CertificateDer<'static>, Error> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|cause| Error::Pem {
        what: what.to_owned(),
        kind: "certificate",
        cause: cause.to_string(),
    })
}
