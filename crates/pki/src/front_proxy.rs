//! The identity with which servers proxy requests to extension API servers.
//!
//! An extension server trusts the `X-Remote-*` headers of any client that presents a certificate of
//! the front-proxy CA. That CA is therefore not the cluster's, and signs nothing else. Its key is
//! derived from the key of the cluster's CA, so every server has it without storing it
//! (docs/adr/0077-api-aggregation.md).

use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519,
};
use ring::hmac::{HMAC_SHA256, Key, sign};
use rustls::{
    ClientConfig,
    pki_types::PrivatePkcs8KeyDer,
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::{
    ca::{Ca, Error, moment, name},
    renewal::Validity,
};

/// The common name of the front proxy's certificate, as with kubeadm.
pub const FRONT_PROXY_USER: &str = "front-proxy-client";

/// The key derivation label, so that each use of the CA's key gets a separate key.
const PURPOSE: &[u8] = b"mainstay: front-proxy CA";

/// The bytes of a PKCS #8 document before the seed of an Ed25519 key (RFC 8410, section 7).
const PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// The front-proxy CA that belongs to a cluster's CA.
pub struct FrontProxyCa {
    key: KeyPair,
    params: CertificateParams,
}

impl FrontProxyCa {
    /// Derives the CA. Ed25519 signs deterministically, so all servers get the same certificate.
    pub fn of(cluster: &Ca) -> Result<Self, Error> {
        let seed = sign(&Key::new(HMAC_SHA256, cluster.key().as_bytes()), PURPOSE);
        let document = PrivatePkcs8KeyDer::from([&PKCS8_PREFIX[..], seed.as_ref()].concat());
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&document, &PKCS_ED25519)?;
        let validity = Validity::of(cluster.certificate())?;
        let mut params = CertificateParams::default();
        params.distinguished_name = name(&format!("front-proxy-{}", cluster.name()?));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        (params.not_before, params.not_after) = (moment(validity.from), moment(validity.until));
        Ok(Self { key, params })
    }

    /// The CA's certificate as PEM; public.
    pub fn certificate(&self) -> Result<String, Error> {
        Ok(self.params.self_signed(&self.key)?.pem())
    }

    /// A TLS client that verifies servers as `verifying` does, and presents a front-proxy
    /// certificate. Its key exists only in the returned value.
    pub fn client(&self, verifying: &ClientConfig) -> Result<Arc<ClientConfig>, Error> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = name(FRONT_PROXY_USER);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        (params.not_before, params.not_after) = (self.params.not_before, self.params.not_after);
        let certificate = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key))?;
        let private = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        let chain = vec![certificate.der().clone()];
        let identity = CertifiedKey::from_der(chain, private, verifying.crypto_provider())?;
        let mut config = verifying.clone();
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
        Ok(Arc::new(config))
    }
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, time::SystemTime};

    use http_body_util::{BodyExt, Empty, Full};
    use hyper::{Request, Response, body::Bytes, server::conn::http1, service::service_fn};
    use hyper_util::rt::TokioIo;
    use model::Timestamp;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::{
        HttpRequestError, Leaf, TrustAnchors, client_unverified, identity, send_over, server,
    };

    const HOST: &str = "adapter.metrics.svc";

    fn now() -> Timestamp {
        let elapsed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        Timestamp(elapsed.as_millis().try_into().unwrap())
    }

    fn verifying(ca: &Ca) -> Arc<ClientConfig> {
        TrustAnchors::Pem(ca.certificate().into()).client().unwrap()
    }

    /// The user that an extension server sees, whose certificate is from `serving` and that
    /// accepts clients of `accepted`.
    async fn user(
        serving: &Ca,
        accepted: &str,
        client: Arc<ClientConfig>,
    ) -> Result<String, HttpRequestError> {
        let names = vec![HOST.to_owned()];
        let leaf = Leaf { common_name: HOST.to_owned(), names, days: 1, ..Leaf::default() };
        let config = server(accepted, &serving.issue(&leaf, now()).unwrap(), &[]).unwrap();
        let (near, far) = tokio::io::duplex(64 << 10);
        tokio::spawn(async move {
            let stream = TlsAcceptor::from(config).accept(far).await.ok()?;
            let user = identity(stream.get_ref().1.peer_certificates()?.first()?)?.user;
            let answer = service_fn(|_| {
                let body = Full::new(Bytes::from(user.clone()));
                std::future::ready(Ok::<_, Infallible>(Response::new(body)))
            });
            http1::Builder::new().serve_connection(TokioIo::new(stream), answer).await.ok()
        });
        let answer = send_over(client, HOST, near, Request::new(Empty::<Bytes>::new())).await?;
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        Ok(String::from_utf8(body.to_vec()).unwrap())
    }

    #[test]
    fn all_servers_of_a_cluster_derive_the_same_ca_and_other_clusters_do_not() {
        let certificate = |ca: &Ca| FrontProxyCa::of(ca).unwrap().certificate().unwrap();
        let ca = Ca::generate("a", now()).unwrap();
        let copy = Ca::from_pem(ca.certificate(), ca.key()).unwrap();
        assert_eq!(certificate(&ca), certificate(&copy));
        let other = certificate(&Ca::generate("a", now()).unwrap());
        assert_ne!(crate::root_hashes(&certificate(&ca)), crate::root_hashes(&other));
    }

    #[tokio::test]
    async fn cluster_certificate_cannot_impersonate_the_front_proxy() {
        let [cluster, serving] = ["a", "b"].map(|id| Ca::generate(id, now()).unwrap());
        let front = FrontProxyCa::of(&cluster).unwrap();
        let (accepted, proxy) = (front.certificate().unwrap(), front.client(&verifying(&serving)));
        let proxy = proxy.unwrap();
        assert_eq!(user(&serving, &accepted, proxy.clone()).await.unwrap(), FRONT_PROXY_USER);
        let leaf = Leaf { common_name: FRONT_PROXY_USER.to_owned(), days: 1, ..Leaf::default() };
        let namesake = cluster.issue(&leaf, now()).unwrap();
        let namesake = crate::client(serving.certificate(), &namesake, b"http/1.1").unwrap();
        assert!(user(&serving, cluster.certificate(), namesake.clone()).await.is_ok());
        assert!(user(&serving, &accepted, namesake).await.is_err());
        assert!(user(&serving, cluster.certificate(), proxy).await.is_err(), "not a user");
    }

    #[tokio::test]
    async fn an_unknown_server_is_accepted_only_without_verification() {
        let [cluster, serving] = ["a", "b"].map(|id| Ca::generate(id, now()).unwrap());
        let front = FrontProxyCa::of(&cluster).unwrap();
        let accepted = front.certificate().unwrap();
        let strict = front.client(&verifying(&cluster)).unwrap();
        let refusal = user(&serving, &accepted, strict).await.unwrap_err().to_string();
        assert!(refusal.contains("UnknownIssuer"), "{refusal}");
        let lax = front.client(&client_unverified().unwrap()).unwrap();
        assert_eq!(user(&serving, &accepted, lax).await.unwrap(), FRONT_PROXY_USER);
    }
}
