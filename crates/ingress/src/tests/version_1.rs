//! Certificates of X.509 version 1, and keys that ring rejects. The peer is OpenSSL, which checks
//! the signature of each handshake.

use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use openssl::{
    asn1::Asn1Time,
    bn::BigNum,
    ec::{EcGroup, EcKey},
    hash::MessageDigest,
    nid::Nid,
    pkey::{PKey, Private},
    rsa::Rsa,
    ssl::{SslAcceptor, SslConnector, SslMethod, SslVerifyMode, SslVersion},
    x509::{X509, X509Name},
};
use rustls::{
    ClientConnection, StreamOwned, SupportedProtocolVersion,
    crypto::ring::{default_provider, sign::any_supported_type},
    pki_types::PrivateKeyDer,
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::{
    backend::Backend,
    world::{World, all},
};
use crate::pod_connector;

const P256: Nid = Nid::X9_62_PRIME256V1;

fn ecdsa(curve: Nid) -> PKey<Private> {
    let key = EcKey::generate(&EcGroup::from_curve_name(curve).unwrap()).unwrap();
    PKey::from_ec_key(key).unwrap()
}

/// A certificate of version 1, and its key.
#[derive(Clone)]
struct Identity {
    certificate: X509,
    key: PKey<Private>,
}

impl Identity {
    /// Valid from yesterday until `days` from now; self-signed without an issuer.
    fn new(name: &str, key: PKey<Private>, issuer: Option<&Self>, days: i64) -> Self {
        let now = k8s_openapi::jiff::Timestamp::now().as_second();
        let time = |seconds: i64| Asn1Time::from_unix(now + seconds).unwrap();
        let mut subject = X509Name::builder().unwrap();
        subject.append_entry_by_text("CN", name).unwrap();
        let (subject, mut builder) = (subject.build(), X509::builder().unwrap());
        builder.set_subject_name(&subject).unwrap();
        builder
            .set_issuer_name(issuer.map_or(&*subject, |ca| ca.certificate.subject_name()))
            .unwrap();
        builder.set_not_before(&time(-86_400)).unwrap();
        builder.set_not_after(&time(days * 86_400 - 60)).unwrap();
        builder.set_pubkey(&key).unwrap();
        builder.sign(issuer.map_or(&key, |ca| &ca.key), MessageDigest::sha256()).unwrap();
        let certificate = builder.build();
        assert_eq!(certificate.version(), 0);
        Self { certificate, key }
    }

    fn secret(&self, name: &str) -> Value {
        let certificate = STANDARD.encode(self.certificate.to_pem().unwrap());
        let key = STANDARD.encode(self.key.private_key_to_pem_pkcs8().unwrap());
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name, "namespace": "shop" },
            "data": { "tls.crt": certificate, "tls.key": key, "ca.crt": certificate },
        })
    }
}

#[tokio::test]
async fn tls_secret_may_have_an_x509_v1_certificate_and_a_key_unsupported_by_ring() {
    let rsa = Rsa::generate_with_e(2048, &BigNum::from_u32(3).unwrap()).unwrap();
    for key in [ecdsa(P256), ecdsa(Nid::SECP521R1), PKey::from_rsa(rsa).unwrap()] {
        let identity = Identity::new("web.example", key, None, 9);
        let mut objects = all(&[], &[]);
        objects[2]["spec"]["tls"] = json!([{ "hosts": ["web.example"], "secretName": "web" }]);
        objects.push(identity.secret("web"));
        let world = World::new(objects).await;
        for version in [SslVersion::TLS1_2, SslVersion::TLS1_3] {
            let at = world.https;
            let shown = spawn_blocking(move || {
                let mut client = SslConnector::builder(SslMethod::tls()).unwrap();
                client.set_verify(SslVerifyMode::NONE);
                client.set_max_proto_version(Some(version)).unwrap();
                let stream = TcpStream::connect(at).unwrap();
                client.build().connect("web.example", stream).unwrap().ssl().peer_certificate()
            });
            assert_eq!(shown.await.unwrap().unwrap(), identity.certificate, "{version:?}");
        }
    }
}

/// In TLS 1.2, OpenSSL shows a P-521 key only to clients that exchange keys on that curve.
#[tokio::test]
async fn backend_may_have_an_x509_v1_certificate_and_a_p521_key() {
    for (curve, version) in [
        (P256, SslVersion::TLS1_2),
        (P256, SslVersion::TLS1_3),
        (Nid::SECP521R1, SslVersion::TLS1_3),
    ] {
        let Identity { certificate, key } = Identity::new("pod", ecdsa(curve), None, 9);
        let mut pod = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls()).unwrap();
        pod.set_certificate(&certificate).unwrap();
        pod.set_private_key(&key).unwrap();
        pod.set_max_proto_version(Some(version)).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let is_accepted =
            spawn_blocking(move || pod.build().accept(listener.accept().unwrap().0).is_ok());
        let connection = pod_connector().unwrap().connect("pod".try_into().unwrap(), stream).await;
        assert!(connection.is_ok(), "{curve:?} {version:?}: {connection:?}");
        assert!(is_accepted.await.unwrap());
    }
}

/// Whether a client is served that shows a chain and signs with a key, which need not match.
async fn is_served(
    world: &World,
    version: &'static SupportedProtocolVersion,
    chain: &[&Identity],
    key: &PKey<Private>,
) -> bool {
    let chain = chain.iter().map(|one| one.certificate.to_der().unwrap().into()).collect();
    let key = PrivateKeyDer::Pkcs8(key.private_key_to_pkcs8().unwrap().into());
    let identity = CertifiedKey::new(chain, any_supported_type(&key).unwrap());
    let provider = Arc::new(default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(pki::AnyCertificate::default()))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    let session = ClientConnection::new(Arc::new(config), "web.example".try_into().unwrap());
    let mut stream = StreamOwned::new(session.unwrap(), TcpStream::connect(world.https).unwrap());
    let exchange = move || {
        let mut status = [0; 12];
        stream.write_all(b"GET / HTTP/1.1\r\nhost: web.example\r\n\r\n")?;
        stream.read_exact(&mut status).map(|()| status)
    };
    spawn_blocking(exchange).await.unwrap().is_ok_and(|status| &status == b"HTTP/1.1 200")
}

#[tokio::test]
async fn x509_v1_client_certificate_is_accepted_if_signed_by_the_ca() {
    let new = |name, issuer, days| Identity::new(name, ecdsa(P256), issuer, days);
    let (ca, namesake) = (new("ca", None, 9), new("ca", None, 9));
    let (member, expired) = (new("ann", Some(&ca), 9), new("ann", Some(&ca), 0));
    let (stranger, child) = (new("ann", Some(&namesake), 9), new("root", Some(&member), 9));
    let backend = Backend::saying("ok").await;
    let objects =
        |secret| [all(&[backend.at], &[("auth-tls-secret", "shop/ca")]), vec![secret]].concat();
    let world = World::new(objects(ca.secret("ca"))).await;
    for version in [&TLS12, &TLS13] {
        assert!(is_served(&world, version, &[&member], &member.key).await);
        assert!(!is_served(&world, version, &[&member], &stranger.key).await);
        assert!(!is_served(&world, version, &[&expired], &expired.key).await);
        assert!(!is_served(&world, version, &[&stranger, &namesake], &stranger.key).await);
        assert!(!is_served(&world, version, &[&child, &member], &child.key).await);
    }
    let mut with_revocations = ca.secret("ca");
    with_revocations["data"]["ca.crl"] = STANDARD.encode("a list").into();
    let world = World::new(objects(with_revocations)).await;
    assert!(!is_served(&world, &TLS13, &[&member], &member.key).await);
}
