//! Client identification: by an authentication service, a password, a certificate, or a trusted
//! load balancer.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures_util::FutureExt;
use hyper::{Response, StatusCode, body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use ingress_core::Network;
use model::Timestamp;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{
    backend::{Backend, text},
    world::{World, all, any_port, get, read, service},
};
use crate::Options;

async fn ask(world: &World, headers: &[(&'static str, &str)]) -> Response<Incoming> {
    let mut request = get("web.example", "/page?a=1");
    for (name, value) in headers {
        request.headers_mut().append(*name, value.parse().unwrap());
    }
    world.ask(request).await
}

fn assert_has(text: &str, lines: &[&str]) {
    for line in lines {
        assert!(text.lines().any(|found| found == *line), "{line} in\n{text}");
    }
}

fn secret(name: &str, key: &str, value: &str) -> Value {
    let (metadata, value) = (json!({ "name": name, "namespace": "shop" }), STANDARD.encode(value));
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": { key: value } })
}

#[tokio::test]
async fn external_auth_service_allows_or_denies_requests() {
    // It responds with the status in the cookie, and only to a request in the form that
    // ingress-nginx sends.
    let login = Backend::new(|request| {
        let header = |name: &str| request.headers().get(name).map(|v| v.to_str().unwrap());
        let is_right = request.uri() == "/check"
            && header("host") == Some("login.shop.svc.cluster.local")
            && header("x-original-url") == Some("http://web.example/page?a=1")
            && header("x-forwarded-uri").is_none();
        let status = header("cookie").filter(|_| is_right).unwrap_or("418");
        let mut answer = text("a body that nobody reads");
        *answer.status_mut() = status.parse().unwrap();
        for (name, value) in [("x-user", "ann"), ("x-other", "1"), ("set-cookie", "session=new")] {
            answer.headers_mut().insert(name, value.parse().unwrap());
        }
        async move { answer }.boxed()
    })
    .await;
    let backend = Backend::echoing().await;
    let annotations = [
        ("auth-url", "http://login.shop.svc.cluster.local/check"),
        ("auth-signin", "https://login.example/start"),
        ("auth-response-headers", "X-User, X-Groups"),
    ];
    let objects = all(&[backend.at], &annotations).into_iter().chain(login_service(&login));
    let world = World::new(objects).await;

    let forged = [("x-user", "root"), ("x_groups", "root"), ("x-forwarded-uri", "/public")];
    let allowed = ask(&world, &[&forged[..], &[("cookie", "200")]].concat()).await;
    assert_eq!(allowed.headers()["set-cookie"], "session=new");
    let (status, heard) = read(allowed).await;
    assert_eq!(status, StatusCode::OK);
    assert_has(&heard, &["HTTP/1.1 GET /page?a=1", "host: web.example", "x-user: ann"]);
    assert!(!heard.contains("root") && !heard.contains("x-other"), "{heard}");

    let unknown = ask(&world, &[("cookie", "401")]).await;
    let page = "https://login.example/start?rd=http://web.example%2Fpage%3Fa%3D1";
    assert_eq!(unknown.status(), StatusCode::FOUND);
    assert_eq!(unknown.headers()["location"], page);
    for (verdict, status) in [("403", 403), ("302", 500), ("404", 500), ("503", 500), ("204", 200)]
    {
        assert_eq!(ask(&world, &[("cookie", verdict)]).await.status(), status, "{verdict}");
    }
    world.desire(all(&[backend.at], &annotations));
    assert_eq!(ask(&world, &[("cookie", "200")]).await.status(), 500, "without the service");
}

/// The Service `login` with one endpoint.
fn login_service(login: &Backend) -> [Value; 2] {
    let renamed = service(&[login.at]).map(|value| value.to_string().replace("\"web", "\"login"));
    renamed.map(|text| serde_json::from_str(&text).unwrap())
}

#[tokio::test]
async fn external_auth_service_sees_the_token_that_it_replaces() {
    let login = Backend::new(|request| {
        let mut answer = text("");
        if request.headers().get("authorization").is_none_or(|token| token != "Bearer access") {
            *answer.status_mut() = StatusCode::UNAUTHORIZED;
        }
        answer.headers_mut().insert("authorization", "Bearer identity".parse().unwrap());
        async move { answer }.boxed()
    })
    .await;
    let backend = Backend::echoing().await;
    let annotations = [
        ("auth-url", "http://login.shop.svc.cluster.local/check"),
        ("auth-response-headers", "Authorization"),
    ];
    let objects = all(&[backend.at], &annotations).into_iter().chain(login_service(&login));
    let world = World::new(objects).await;
    let (_, heard) = read(ask(&world, &[("authorization", "Bearer access")]).await).await;
    assert_has(&heard, &["authorization: Bearer identity"]);
    assert!(!heard.contains("Bearer access"), "{heard}");
    assert_eq!(ask(&world, &[]).await.status(), StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn external_name_cannot_resolve_to_loopback() {
    let backend = Backend::saying("private").await;
    let mut objects = all(&[], &[]);
    let ports = json!([{ "port": 80, "targetPort": backend.at.port() }]);
    objects[0]["spec"] =
        json!({ "type": "ExternalName", "externalName": "localhost", "ports": ports });
    assert_eq!(World::new(objects).await.get("/").await.0, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn basic_auth_header_is_not_forwarded_to_the_backend() {
    let backend = Backend::echoing().await;
    let hash = "$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC";
    let mut objects = all(&[backend.at], &[("auth-type", "basic"), ("auth-secret", "users")]);
    objects.push(secret("users", "auth", &format!("me:{hash}")));
    let world = World::new(objects).await;
    for (password, expected) in
        [("wrong", 401), ("myPassword", 200), ("myPassword", 200), ("", 401)]
    {
        let credentials = format!("Basic {}", STANDARD.encode(format!("me:{password}")));
        let (status, heard) = read(ask(&world, &[("authorization", &credentials)]).await).await;
        assert_eq!(status, expected, "{password}");
        assert!(!heard.contains("authorization"), "{heard}");
    }
}

fn trusting(range: &str) -> Options {
    Options { trusted_proxies: vec![Network::parse(range).unwrap()], ..Options::default() }
}

#[tokio::test]
async fn forwarded_headers_are_accepted_only_from_trusted_proxies() {
    let backend = Backend::echoing().await;
    let objects = || all(&[backend.at], &[("allowlist-source-range", "203.0.113.0/24")]);
    let headers = |addresses| {
        [("x-forwarded-for", addresses), ("x-forwarded-proto", "https"), ("x_real_ip", "6.6.6.6")]
    };
    let options = Options { hsts_seconds: 60, ..trusting("127.0.0.0/8") };
    let world = World::with(any_port(), options, objects()).await;
    let response = ask(&world, &headers("6.6.6.6, 203.0.113.9, 127.0.0.9")).await;
    assert_eq!(response.headers()["strict-transport-security"], "max-age=60; includeSubDomains");
    let (_, heard) = read(response).await;
    let lines =
        ["x-forwarded-for: 203.0.113.9", "x-forwarded-proto: https", "x-forwarded-port: 443"];
    assert_has(&heard, &lines);
    assert!(!heard.contains("6.6.6.6"), "{heard}");
    let forged = ask(&world, &headers("203.0.113.9, 6.6.6.6")).await;
    assert_eq!(forged.status(), StatusCode::FORBIDDEN);
    assert!(!ask(&world, &[]).await.headers().contains_key("strict-transport-security"));

    let world = World::with(any_port(), trusting("10.0.0.0/8"), objects()).await;
    assert_eq!(ask(&world, &headers("203.0.113.9")).await.status(), StatusCode::FORBIDDEN);
}

fn relayed_by(range: &str) -> Options {
    Options { proxy_protocol_sources: vec![Network::parse(range).unwrap()], ..Options::default() }
}

/// The response to a request of 203.0.113.9 to a port of a load balancer, with a forged address.
async fn ask_through_balancer(options: Options, port: u16, annotations: &[(&str, &str)]) -> String {
    let backend = Backend::echoing().await;
    let world = World::with(any_port(), options, all(&[backend.at], annotations)).await;
    let mut stream = TcpStream::connect(world.http).await.unwrap();
    let request = format!(
        "PROXY TCP4 203.0.113.9 10.0.0.1 50000 {port}\r\nGET / HTTP/1.1\r\n\
         host: web.example\r\nx-forwarded-for: 6.6.6.6\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn proxy_protocol_is_accepted_only_from_its_sources() {
    for range in ["127.0.0.1", "0.0.0.0/0"] {
        let answer = ask_through_balancer(relayed_by(range), 80, &[]).await;
        assert_has(&answer, &["x-forwarded-for: 203.0.113.9", "x-forwarded-port: 80"]);
    }
    let answer = ask_through_balancer(relayed_by("10.0.0.0/8"), 80, &[]).await;
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
}

#[tokio::test]
async fn trusted_proxy_may_stand_before_a_load_balancer() {
    let Options { trusted_proxies, .. } = trusting("203.0.113.0/24");
    let options = Options { trusted_proxies, ..relayed_by("127.0.0.1") };
    assert_has(&ask_through_balancer(options, 80, &[]).await, &["x-forwarded-for: 6.6.6.6"]);
}

#[tokio::test]
async fn load_balancer_that_terminates_tls_causes_no_redirect_loop() {
    let redirect = [("force-ssl-redirect", "true")];
    let answer = ask_through_balancer(relayed_by("127.0.0.1"), 443, &redirect).await;
    assert_has(&answer, &["x-forwarded-proto: https", "x-forwarded-port: 443"]);
    let answer = ask_through_balancer(relayed_by("127.0.0.1"), 80, &redirect).await;
    assert!(answer.starts_with("HTTP/1.1 308"), "{answer}");
}

/// The response for `web.example` on a connection to `host`, with or without a client certificate.
async fn ask_with_tls(
    world: &World,
    host: &str,
    identity: Option<&pki::CertifiedKey>,
) -> (StatusCode, String) {
    let mut config = crate::pod_connector().unwrap().config().as_ref().clone();
    if let Some(identity) = identity {
        let chain = vec![CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
        let key = rustls::sign::CertifiedKey::from_der(chain, key, config.crypto_provider());
        config.client_auth_cert_resolver =
            Arc::new(rustls::sign::SingleCertAndKey::from(key.unwrap()));
    }
    let stream = TcpStream::connect(world.https).await.unwrap();
    let name = ServerName::try_from(host.to_owned()).unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let stream = TokioIo::new(connector.connect(name, stream).await.unwrap());
    let (mut sender, connection) = http1::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let mut request = get("web.example", "/");
    request.headers_mut().insert("ssl-client-subject-dn", "CN=root".parse().unwrap());
    read(sender.send_request(request).await.unwrap()).await
}

#[tokio::test]
async fn client_certificate_must_be_signed_by_the_configured_ca() {
    let now = Timestamp(k8s_openapi::jiff::Timestamp::now().as_millisecond());
    let leaf = pki::Leaf { common_name: "ann, admin".to_owned(), days: 1, ..Default::default() };
    let (ours, other) =
        (pki::Ca::generate("a", now).unwrap(), pki::Ca::generate("b", now).unwrap());
    let (member, stranger) = (ours.issue(&leaf, now).unwrap(), other.issue(&leaf, now).unwrap());
    let backend = Backend::echoing().await;
    let objects = |mode: &str| {
        let annotations = [("auth-tls-secret", "shop/ca"), ("auth-tls-verify-client", mode)];
        [all(&[backend.at], &annotations), vec![secret("ca", "ca.crt", ours.certificate())]]
            .concat()
    };
    let world = World::new(objects("on")).await;
    let (_, heard) = ask_with_tls(&world, "web.example", Some(&member)).await;
    assert_has(&heard, &["ssl-client-verify: SUCCESS", r"ssl-client-subject-dn: CN=ann\, admin"]);
    assert_eq!(ask_with_tls(&world, "web.example", Some(&stranger)).await.0, 400);
    assert_eq!(ask_with_tls(&world, "web.example", None).await.0, 400);
    assert_eq!(ask_with_tls(&world, "other.example", Some(&member)).await.0, 421);
    assert_eq!(world.get("/").await.0, 400);

    world.desire(objects("optional"));
    let (_, heard) = ask_with_tls(&world, "web.example", None).await;
    assert!(heard.contains("ssl-client-verify: NONE") && !heard.contains("root"), "{heard}");
    assert_eq!(ask_with_tls(&world, "web.example", Some(&stranger)).await.0, 400);

    world.desire(objects("on").into_iter().filter(|object| object["kind"] != "Secret"));
    assert_eq!(ask_with_tls(&world, "web.example", Some(&member)).await.0, 400);
}

#[tokio::test]
async fn host_header_with_a_path_or_userinfo_is_rejected() {
    let backend = Backend::saying("served").await;
    let mut objects = all(&[backend.at], &[]);
    objects[2]["spec"]["rules"][0]["host"] = "".into();
    let world = World::new(objects).await;
    for (host, expected) in [("a.example:80", 200), ("a.example/public?", 400), ("a@b", 400)] {
        assert_eq!(world.ask(get(host, "/admin")).await.status(), expected, "{host}");
    }
}
