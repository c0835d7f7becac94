//! HTTP proxies and private CAs.

use std::sync::{Arc, Mutex};

use pki::{ProxySettings, TrustAnchors};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::{ServerConfig, pki_types::PrivateKeyDer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
    runtime::Runtime,
};
use tokio_rustls::TlsAcceptor;

use super::{
    super::{Auth, Delivery, Error, Mirror, Remote, STATUS_BRANCH, StatusCommit},
    WITHIN, World, git,
    local_commits::write,
    main_branch, message, person,
    server::HttpServer,
};

/// A Git host with a private CA, and a proxy that connects to it whichever host a client requests.
struct Network {
    ca: TrustAnchors,
    https_port: u16,
    proxy_port: u16,
    /// The head of the first request of each connection to the proxy.
    heads: Arc<Mutex<Vec<String>>>,
    _runtime: Runtime,
    _server: HttpServer,
}

fn private_ca() -> (TrustAnchors, TlsAcceptor) {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "private CA");
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let leaf = CertificateParams::new(["git.test".to_owned(), "127.0.0.1".to_owned()]).unwrap();
    let chain = vec![leaf.signed_by(&key, &ca).unwrap().der().clone()];
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::Pkcs8(key.serialize_der().into()))
        .unwrap();
    (TrustAnchors::Pem(ca.pem().into_bytes()), Arc::new(server).into())
}

/// Serves each connection to a new loopback port in a task; clients may close at any time.
fn listen<F>(runtime: &Runtime, serve: impl Fn(TcpStream) -> F + Send + 'static) -> u16
where
    F: Future<Output = std::io::Result<(u64, u64)>> + Send + 'static,
{
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let port = listener.local_addr().unwrap().port();
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    port
}

impl Network {
    fn start(world: &World) -> Self {
        let server = HttpServer::start(&world.root(), Some("ann:right"));
        let (runtime, http_port) = (Runtime::new().unwrap(), server.port);
        let (ca, acceptor) = private_ca();
        let https_port = listen(&runtime, move |client| {
            let accepting = acceptor.accept(client);
            async move {
                let mut server = TcpStream::connect(("127.0.0.1", http_port)).await?;
                copy_bidirectional(&mut accepting.await?, &mut server).await
            }
        });
        let heads = Arc::<Mutex<Vec<String>>>::default();
        let log = heads.clone();
        let proxy_port = listen(&runtime, move |mut client| {
            let log = log.clone();
            async move {
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(client.read_u8().await?.into());
                }
                log.lock().unwrap().push(head.clone());
                let is_tunnel = head.starts_with("CONNECT ");
                let port = if is_tunnel { https_port } else { http_port };
                let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
                if is_tunnel {
                    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                } else {
                    server.write_all(head.as_bytes()).await?;
                }
                copy_bidirectional(&mut client, &mut server).await
            }
        });
        Self { ca, https_port, proxy_port, heads, _runtime: runtime, _server: server }
    }

    fn mirror(&self, world: &World, origin: &str, anchors: &TrustAnchors) -> Mirror {
        let auth = Auth::Password { user: "ann".into(), password: "right".into() };
        let mut remote = Remote::new(format!("{origin}/origin.git"), main_branch(), auth).unwrap();
        let proxy = format!("http://a:b@127.0.0.1:{}", self.proxy_port);
        let proxies =
            ProxySettings::from_variables(|name| name.starts_with("HTTP").then(|| proxy.clone()));
        remote.proxies = Arc::new(proxies);
        remote.anchors = anchors.clone();
        Mirror::open(tempfile::tempdir_in(world.dir.path()).unwrap().keep(), remote).unwrap()
    }

    fn take_heads(&self) -> Vec<String> {
        std::mem::take(&mut self.heads.lock().unwrap())
    }
}

fn status(content: &str) -> StatusCommit {
    let changes = [("a".to_owned(), Some(content.as_bytes().to_vec()))].into();
    StatusCommit { changes, message: message("status"), ..StatusCommit::default() }
}

#[test]
fn fetches_and_pushes_use_the_proxy_except_to_loopback() {
    let world = World::new();
    // Text that does not compress to one TLS record.
    let large: String =
        (0..40_000_u64).map(|n| format!("{:x}", n.wrapping_mul(0x9E37_79B9_7F4A_7C15))).collect();
    let tip = world.commit(&[("a.txt", &large)], "first");
    let network = Network::start(&world);
    let loopback = format!("https://127.0.0.1:{}", network.https_port);
    for (origin, request) in [
        ("https://git.test", Some(" git.test:443 HTTP/1.1\r\n")),
        ("http://git.test", Some(" http://git.test/origin.git/")),
        (&loopback, None),
    ] {
        let mirror = network.mirror(&world, origin, &network.ca);
        assert_eq!(mirror.fetch(WITHIN).unwrap().tip, tip, "{origin}");
        let status = status(&format!("{origin}{large}"));
        let pushed = mirror.write_status(STATUS_BRANCH, &status, &person(), WITHIN).unwrap();
        assert_eq!(git(&world.origin(), &["rev-parse", STATUS_BRANCH]), pushed.commit.as_str());
        let heads = network.take_heads();
        assert_eq!(heads.is_empty(), request.is_none(), "{origin}: {heads:?}");
        for head in heads {
            assert!(head.contains(request.unwrap()), "{head}");
            assert!(head.contains("\r\nProxy-Authorization: Basic YTpi\r\n"), "{head}");
        }
    }
}

#[test]
fn an_untrusted_certificate_is_refused_with_advice_on_the_ca() {
    let world = World::new();
    let network = Network::start(&world);
    let loopback = format!("https://127.0.0.1:{}", network.https_port);
    for (origin, anchors) in [
        (loopback.as_str(), TrustAnchors::System),
        (&loopback, private_ca().0),
        ("https://git.test", private_ca().0),
        ("https://other.test", network.ca.clone()),
    ] {
        let error = network.mirror(&world, origin, &anchors).fetch(WITHIN).unwrap_err();
        assert!(matches!(error, Error::Certificate { .. }), "{origin}: {error:?}");
        assert!(error.to_string().contains("source.caFile"), "{error}");
    }
}

/// The proxy counts the connections.
#[test]
fn a_status_push_takes_one_connection_unless_the_branch_has_moved() {
    let world = World::new();
    let network = Network::start(&world);
    let [mirror, other] = [(); 2].map(|()| network.mirror(&world, "https://git.test", &network.ca));
    let write = |mirror: &Mirror, content: &str| {
        mirror.write_status(STATUS_BRANCH, &status(content), &person(), WITHIN).unwrap();
        network.take_heads().len()
    };
    assert_eq!(["1", "2", "3"].map(|content| write(&mirror, content)), [3, 1, 1]);
    write(&other, "4");
    assert_eq!(["5", "6"].map(|content| write(&mirror, content)), [4, 1]);
    assert_eq!(git(&world.origin(), &["rev-list", "--count", STATUS_BRANCH]), "6");
}

#[test]
fn push_uses_one_connection_and_never_overwrites_a_user_commit() {
    let world = World::new();
    let base = world.commit(&[("a.yaml", "a: 1\n")], "first");
    let network = Network::start(&world);
    let mirror = network.mirror(&world, "https://git.test", &network.ca);
    mirror.fetch(WITHIN).unwrap();
    network.take_heads();
    let first = write(&mirror, &base, "a.yaml", "a: 2\n");
    assert!(matches!(mirror.deliver(&base, &first, WITHIN), Ok(Delivery::Done)));
    assert_eq!(network.take_heads().len(), 1);
    assert_eq!(git(&world.origin(), &["rev-parse", "main"]), first.as_str());
    assert!(matches!(mirror.deliver(&base, &first, WITHIN), Ok(Delivery::Done)), "a repetition");

    let second = write(&mirror, &first, "a.yaml", "a: 3\n");
    git(&world.origin(), &["update-ref", "refs/heads/main", base.as_str()]);
    assert!(matches!(mirror.deliver(&first, &second, WITHIN), Ok(Delivery::Moved)));
    let theirs = world.commit(&[("b.yaml", "b: 1\n")], "theirs");
    assert!(matches!(mirror.deliver(&first, &second, WITHIN), Ok(Delivery::Moved)));
    assert_eq!(git(&world.origin(), &["rev-parse", "main"]), theirs.as_str());
}

/// While the host is down, a write must not be treated as possibly pushed, which would apply it.
#[test]
fn a_write_to_a_host_that_is_down_is_an_error() {
    let world = World::new();
    let base = world.commit(&[("a.yaml", "a: 1\n")], "first");
    world.mirror("mirror").fetch(WITHIN).unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/origin.git", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let mirror = world.mirror_of("mirror", &url);
    let commit = write(&mirror, &base, "a.yaml", "a: 2\n");
    let delivery = mirror.deliver(&base, &commit, WITHIN);
    assert!(matches!(delivery, Err(Error::Unreachable { .. })), "{delivery:?}");
}
