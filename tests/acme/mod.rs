//! Certificates by ACME: a server orders a certificate, the proxy of a node answers the challenge,
//! and a client trusts the result. The ACME server is part of the test ([`authority`]); everything
//! is on loopback.

mod authority;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use authority::Authority;
use k8s_openapi::api::core::v1::{Event, Secret};
use mainstay::{
    config::{AcmeConfig, NetworkConfig, ServerConfig, SourceConfig},
    controllers::cluster::assign::objects_for,
    git,
    ingress::{Addresses, Ingress, PortState},
    ingress_core::Routes,
    kinds,
    model::{Key, NodeName, Object, Timestamp},
    pki::{Ca, KeyFiles},
    server::{Server, Setup, server_leaf},
    state::{Command, Expect, Op, Part},
};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use serde_json::json;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Longer than any step takes on a busy machine.
const DEADLINE: Duration = Duration::from_secs(120);

const HOST: &str = "shop.example";

/// The proxy of a node.
struct Proxy {
    ingress: Arc<Ingress>,
    http: SocketAddr,
    https: SocketAddr,
    _stop: DropGuard,
}

impl Proxy {
    async fn start() -> Self {
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let stop = CancellationToken::new();
        let ingress = Ingress::start(
            Addresses { http: any, https: any },
            mainstay::ingress::Options::default(),
            stop.clone(),
        )
        .unwrap();
        let mut report = ingress.report();
        let report = report.wait_for(|report| report.is_tried()).await.unwrap().clone();
        let at = |state: &PortState| match state {
            PortState::Open(at) => *at,
            other => panic!("not open: {other:?}"),
        };
        let (http, https) = (at(&report.http), at(&report.https));
        Self { ingress: Arc::new(ingress), http, https, _stop: stop.drop_guard() }
    }

    /// Keeps the proxy's routes equal to those of a node.
    fn follow(&self, server: &Server, node: &NodeName) {
        let (mut views, ingress, node) =
            (server.store().views(), self.ingress.clone(), node.clone());
        tokio::spawn(async move {
            loop {
                let view = views.borrow_and_update().clone();
                ingress.set_routes(Routes::of(&objects_for(&view, &node).into_values().collect()));
                if views.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    /// Whether a client that trusts the CA accepts the proxy's certificate for the host.
    async fn is_trusted(&self, ca: &Ca) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.certificate().as_bytes()).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let stream = TcpStream::connect(self.https).await.unwrap();
        let name = ServerName::try_from(HOST).unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.is_ok()
    }
}

/// A server that orders certificates from `authority`, with an Ingress that asks for one.
async fn server(dir: &std::path::Path, authority: &Authority, node: &NodeName) -> Server {
    let now =
        Timestamp(i64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap());
    let repository = dir.join("repo.git");
    git::embedded::init(&repository).unwrap();
    let keys = KeyFiles::new(dir.join("pki"));
    let ca = Ca::generate("cluster", now).unwrap();
    keys.write_ca(&ca).unwrap();
    keys.token_key().unwrap();
    let names = ["localhost".to_owned(), "127.0.0.1".to_owned()];
    keys.write_issued("server", &ca.issue(&server_leaf(&names, None), now).unwrap()).unwrap();
    let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
    let config = ServerConfig {
        listen: any,
        metrics: any,
        source: SourceConfig {
            url: format!("file://{}", repository.display()),
            ..SourceConfig::default()
        },
        acme: AcmeConfig {
            directory: Some(authority.directory()),
            email: Some("ops@example.org".to_owned()),
            agree_to_terms: true,
            ..AcmeConfig::default()
        },
        ..ServerConfig::default()
    };
    let cluster = NetworkConfig::default().cluster("test").unwrap();
    let setup = Setup { commands: vec![Command::Configure(cluster)] };
    let server = Server::start(dir, &config, Some(setup)).await.unwrap();
    let condition =
        json!({ "type": "IngressReady", "status": "True", "lastTransitionTime": now.to_time() });
    let status = json!({ "conditions": [condition] });
    let (labels, pod_range) = (Default::default(), String::new());
    let observed =
        Command::ObserveNode { node: node.clone(), labels, status, pod_range, merged: None };
    let ingress = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {
            "name": "shop", "namespace": "default",
            "annotations": { "cert-manager.io/cluster-issuer": "letsencrypt" },
        },
        "spec": {
            "tls": [{ "hosts": [HOST], "secretName": "shop-tls" }],
            "defaultBackend": { "service": { "name": "shop", "port": { "number": 80 } } },
        },
    });
    let admitted = kinds::admit(ingress, kinds::Strictness::Strict).unwrap().object;
    let object = kinds::create(&admitted);
    let put = Op::Put { object, expect: Expect::Absent, part: Part::Main };
    let outcomes = server.store().propose(vec![observed, Command::Write(vec![put])]).await;
    let is_refused =
        |o: &mainstay::state::Outcome| matches!(o, mainstay::state::Outcome::Refused(_));
    assert!(!outcomes.unwrap().iter().any(is_refused));
    server
}

fn secret() -> Key {
    Key::of::<Secret>("default", "shop-tls")
}

#[tokio::test(flavor = "multi_thread")]
async fn annotated_ingress_gets_an_acme_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let (proxy, node) = (Proxy::start().await, NodeName::new("edge"));
    let authority = Authority::start(Some(proxy.http)).await;
    let server = server(dir.path(), &authority, &node).await;
    proxy.follow(&server, &node);
    assert!(!proxy.is_trusted(&authority.ca).await);
    let mut views = server.store().views();
    let stored = views.wait_for(|view| view.object(&secret()).is_some());
    timeout(DEADLINE, stored).await.expect("no certificate").unwrap();
    let trusted = async { while !proxy.is_trusted(&authority.ca).await {} };
    timeout(DEADLINE, trusted).await.expect("no node shows the certificate");
    let view = server.store().view();
    assert!(view.object(&kinds::acme_responses()).is_none(), "the answers are left over");
    server.stop().await;
    let book = authority.book.lock().unwrap();
    assert_eq!(book.orders, [[HOST]]);
    assert_eq!(book.accounts.len(), 1);
    assert_eq!(book.accounts[0]["contact"], json!(["mailto:ops@example.org"]));
    assert_eq!(book.accounts[0]["termsOfServiceAgreed"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_that_the_server_has_lost_is_registered_again() {
    let dir = tempfile::tempdir().unwrap();
    let (proxy, node) = (Proxy::start().await, NodeName::new("edge"));
    let authority = Authority::start(Some(proxy.http)).await;
    authority.book.lock().unwrap().forgets_account = true;
    let server = server(dir.path(), &authority, &node).await;
    proxy.follow(&server, &node);
    let mut views = server.store().views();
    let stored = views.wait_for(|view| view.object(&secret()).is_some());
    timeout(DEADLINE, stored).await.expect("no certificate").unwrap();
    server.stop().await;
    assert_eq!(authority.book.lock().unwrap().accounts.len(), 2);
}

/// Orders for an unreachable host must back off.
#[tokio::test(flavor = "multi_thread")]
async fn unreachable_host_emits_an_event_and_backs_off_acme_orders() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::start(None).await;
    let server = server(dir.path(), &authority, &NodeName::new("edge")).await;
    let message = |object: &Object| {
        let event = object.view::<Event>()?;
        let is_it = event.reason.as_deref() == Some("CertificateNotIssued");
        event.message.clone().filter(|_| is_it)
    };
    let mut views = server.store().views();
    let failed = views.wait_for(|view| view.objects().any(|object| message(object).is_some()));
    let view = timeout(DEADLINE, failed).await.expect("nobody says why").unwrap().clone();
    let text = view.objects().find_map(message).unwrap();
    let expected = "cannot obtain a certificate for shop.example: shop.example: no answer. Port 80 \
                    of shop.example must be routed to a node of this cluster; retrying at ";
    assert!(text.starts_with(expected), "{text}");
    // The next attempt is due in a quarter of an hour, but each change of the cluster causes a
    // check.
    let (due, wake) =
        mainstay::controllers::acme::due(&view, &authority.directory(), view.applied_at());
    assert!(due.is_empty() && wake.is_some());
    assert_eq!(authority.book.lock().unwrap().orders.len(), 1);
    server.stop().await;
}
