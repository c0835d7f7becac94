//! The certificates that Ingresses and Gateways name.

use std::{collections::BTreeMap, fmt};

use k8s_openapi::api::{core::v1::Secret, networking::v1::Ingress};
use model::{Key, Object, Seal, Timestamp};
use x509_parser::{pem::Pem, time::ASN1Time};

use crate::networking::ingress::{private_key, private_key::KeyMatch};

/// A certificate with its key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TlsSecret {
    /// The certificate and its intermediate certificates, as PEM.
    pub chain: Vec<u8>,
    /// The private key, as PEM.
    pub key: Vec<u8>,
}

/// Does not print the key.
impl fmt::Debug for TlsSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSecret").finish_non_exhaustive()
    }
}

/// The reason why a Secret gives no certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsFault {
    /// The Secret does not exist.
    Missing,
    /// The certificate is missing or unreadable.
    NoCertificate,
    /// The key is missing or unreadable.
    NoKey,
    /// The key belongs to another certificate.
    WrongKey,
    /// The proxy cannot sign with a key of this type or size.
    UnsupportedKey,
    /// The certificate has expired. The proxy still presents it, so [`tls_secret`] accepts it.
    Expired,
}

impl TlsFault {
    const ALL: [Self; 6] = [
        Self::Missing,
        Self::NoCertificate,
        Self::NoKey,
        Self::WrongKey,
        Self::UnsupportedKey,
        Self::Expired,
    ];

    /// The fault in one word, as in the reason of an event.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Missing => "SecretMissing",
            Self::NoCertificate => "CertificateBroken",
            Self::NoKey => "KeyBroken",
            Self::WrongKey => "KeyMismatch",
            Self::UnsupportedKey => "KeyUnsupported",
            Self::Expired => "CertificateExpired",
        }
    }

    /// The fault with this reason.
    pub fn named(reason: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.reason() == reason)
    }

    /// The fault and its effect on clients, in one sentence.
    pub fn sentence(self, secret: &str) -> String {
        let fault = match self {
            Self::Missing => "not found",
            Self::NoCertificate => "has no readable certificate in tls.crt",
            Self::NoKey => "has no readable private key in tls.key",
            Self::WrongKey => "has a key in tls.key that does not match the certificate in tls.crt",
            Self::UnsupportedKey => {
                "has an unsupported key (must be RSA with 2048 to 4096 bits, ECDSA P-256, P-384 or \
                 P-521, or Ed25519)"
            }
            Self::Expired => "has an expired certificate in tls.crt",
        };
        format!("Secret {secret} {fault}: its hosts have no trusted certificate")
    }
}

/// The certificate of a Secret of type `kubernetes.io/tls`. The values of a sealed Secret are
/// returned unchecked, since only its recipients can read them.
pub fn tls_secret(object: Option<&Object>) -> Result<TlsSecret, TlsFault> {
    let secret = object.and_then(Object::view::<Secret>).ok_or(TlsFault::Missing)?;
    let data = |name: &str| secret.data.as_ref()?.get(name).map(|bytes| bytes.0.clone());
    let chain = data("tls.crt").ok_or(TlsFault::NoCertificate)?;
    let key = data("tls.key").ok_or(TlsFault::NoKey)?;
    if object.is_some_and(|object| object.annotation(Seal::NAME).is_some()) {
        return Ok(TlsSecret { chain, key });
    }
    let blocks = |bytes: &[u8]| Pem::iter_from_buffer(bytes).collect::<Result<Vec<Pem>, _>>();
    let certificates = blocks(&chain).unwrap_or_default();
    let certificates: Result<Vec<_>, _> = certificates.iter().map(Pem::parse_x509).collect();
    let certificates = certificates.unwrap_or_default();
    let leaf = certificates.first().ok_or(TlsFault::NoCertificate)?;
    let keys = blocks(&key).unwrap_or_default();
    let labels = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];
    let private = keys.iter().find(|pem| labels.contains(&pem.label.as_str()));
    match private_key::compare(leaf.public_key(), &private.ok_or(TlsFault::NoKey)?.contents) {
        KeyMatch::Same => Ok(TlsSecret { chain, key }),
        KeyMatch::Different => Err(TlsFault::WrongKey),
        KeyMatch::Unsupported => Err(TlsFault::UnsupportedKey),
    }
}

/// The time for which the first certificate of a chain is valid.
pub fn validity(chain: &[u8]) -> Option<(Timestamp, Timestamp)> {
    let first = Pem::iter_from_buffer(chain).next()?.ok()?;
    let validity = first.parse_x509().ok()?.validity().clone();
    let milliseconds = |time: ASN1Time| Timestamp(time.timestamp() * 1000);
    Some((milliseconds(validity.not_before), milliseconds(validity.not_after)))
}

/// The Secret with the nodes' ACME challenge responses, by token (RFC 8555, 8.3).
pub fn acme_responses() -> Key {
    Key::of::<Secret>("kube-system", "mainstay-acme-answers")
}

/// The hosts of an Ingress that have TLS, each with its Secret; `None` stands for the certificate
/// of the proxy itself. An entry without hosts applies to the hosts of the rules.
pub fn tls_hosts(ingress: &Ingress) -> BTreeMap<String, Option<Key>> {
    let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
    let Some(spec) = &ingress.spec else { return BTreeMap::new() };
    let rules = || spec.rules.iter().flatten().filter_map(|rule| rule.host.as_deref());
    let mut hosts = BTreeMap::new();
    for tls in spec.tls.iter().flatten() {
        let name = tls.secret_name.as_deref().filter(|name| !name.is_empty());
        let secret = name.map(|name| Key::of::<Secret>(namespace, name));
        let own: Vec<&str> = tls.hosts.iter().flatten().map(String::as_str).collect();
        let own = if own.is_empty() { rules().collect() } else { own };
        for host in own {
            hosts.entry(host.to_ascii_lowercase()).or_insert_with(|| secret.clone());
        }
    }
    hosts
}
