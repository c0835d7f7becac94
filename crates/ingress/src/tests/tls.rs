//! The choice of the certificate for each client.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::{StatusCode, client::conn::http1};
use hyper_util::rt::TokioIo;
use model::Timestamp;
use serde_json::{Value, json};

use super::{
    backend::Backend,
    world::{World, all, get, read},
};

/// A Secret with a certificate for `name`.
pub(super) fn secret(name: &str) -> Value {
    let now = Timestamp(1_800_000_000_000);
    let names = vec![name.to_owned()];
    let leaf = pki::Leaf { names, days: 9, common_name: name.to_owned(), ..Default::default() };
    let issued = pki::Ca::generate("test", now).unwrap().issue(&leaf, now).unwrap();
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": { "name": name, "namespace": "shop" },
        "data": {
            "tls.crt": STANDARD.encode(issued.certificate),
            "tls.key": STANDARD.encode(issued.key),
        },
    })
}

/// The name in the certificate that a client gets.
async fn shown(world: &World, host: &str) -> String {
    let stream = world.tls(host, &[]).await;
    let chain = stream.get_ref().1.peer_certificates().unwrap();
    pki::identity(&chain[0]).unwrap().user
}

#[tokio::test]
async fn sni_selects_the_certificate_and_a_broken_one_affects_no_other_host() {
    let backend = Backend::saying("ok").await;
    let mut objects = all(&[backend.at], &[]);
    objects[2]["spec"]["tls"] = json!([
        { "hosts": ["web.example"], "secretName": "web" },
        { "hosts": ["*.wild.example"], "secretName": "wild" },
        { "hosts": ["broken.example"], "secretName": "broken" },
        { "hosts": ["mixed.example"], "secretName": "mixed" },
    ]);
    let mut broken = secret("broken");
    broken["data"]["tls.key"] = "".into();
    // The certificate and the key do not belong together.
    let mut mixed = secret("mixed");
    mixed["data"]["tls.key"] = secret("mixed")["data"]["tls.key"].clone();
    objects.extend([secret("web"), secret("wild"), broken, mixed]);
    let world = World::new(objects.clone()).await;
    let default = "mainstay default certificate";
    for (host, name) in [
        ("web.example", "web"),
        ("a.wild.example", "wild"),
        ("b.a.wild.example", default),
        ("broken.example", default),
        ("mixed.example", default),
        ("other.example", default),
    ] {
        assert_eq!(shown(&world, host).await, name, "{host}");
    }

    // Requests without TLS are redirected to the proxy's HTTPS port.
    let response = world.ask(get("web.example", "/x?y")).await;
    assert_eq!(response.status(), StatusCode::PERMANENT_REDIRECT);
    let location = format!("https://web.example:{}/x?y", world.https.port());
    assert_eq!(response.headers()["location"], location.as_str());
    let io = TokioIo::new(world.tls("web.example", &[b"http/1.1"]).await);
    let (mut sender, connection) = http1::handshake(io).await.unwrap();
    tokio::spawn(connection);
    let answer = sender.send_request(get("web.example", "/")).await.unwrap();
    assert_eq!(read(answer).await, (StatusCode::OK, "ok".to_owned()));

    // A renewed certificate is used immediately.
    let mut renewed = secret("renewed");
    renewed["metadata"]["name"] = "web".into();
    objects[3] = renewed;
    world.desire(objects);
    assert_eq!(shown(&world, "web.example").await, "renewed");
}

/// A certificate for `name` and its key, as `openssl req` makes them with these options.
#[allow(clippy::disallowed_methods, reason = "a test that starts openssl")]
pub(super) fn made_by_openssl(name: &str, options: &str) -> (String, String) {
    let mut openssl = std::process::Command::new("openssl");
    openssl.args(["req", "-x509", "-nodes", "-keyout", "-", "-subj", &format!("/CN={name}")]);
    let output = openssl.arg("-newkey").args(options.split(' ')).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let (key, certificate) = text.split_at(text.find("-----BEGIN CERTIFICATE").unwrap());
    (STANDARD.encode(certificate), STANDARD.encode(key))
}

/// The check that servers make without cryptography agrees with the keys that the proxy loads: a
/// host is redirected to HTTPS exactly when its own certificate is shown there.
#[tokio::test]
async fn https_redirect_applies_only_when_the_key_type_is_supported() {
    let cases = [
        ("rsa", "rsa:2048", true),
        ("exponent", "rsa:2048 -pkeyopt rsa_keygen_pubexp:3", true),
        ("p256", "ec -pkeyopt ec_paramgen_curve:P-256", true),
        ("p384", "ec -pkeyopt ec_paramgen_curve:P-384", true),
        ("ed25519", "ed25519", true),
        ("short", "rsa:1024", false),
        ("p521", "ec -pkeyopt ec_paramgen_curve:P-521", true),
        ("k256", "ec -pkeyopt ec_paramgen_curve:secp256k1", false),
        ("mixed", "rsa:2048", false),
    ];
    let backend = Backend::saying("ok").await;
    let mut objects = all(&[backend.at], &[]);
    let host = |name: &str| format!("{name}.example");
    let tls = cases.map(|(name, ..)| json!({ "hosts": [host(name)], "secretName": name }));
    let http = &objects[2]["spec"]["rules"][0]["http"];
    let rules = cases.map(|(name, ..)| json!({ "host": host(name), "http": http }));
    objects[2]["spec"] = json!({ "tls": tls, "rules": rules });
    for (name, options, _) in cases {
        let (certificate, key) = made_by_openssl(name, options);
        let key = if name == "mixed" { made_by_openssl(name, options).1 } else { key };
        let mut secret = secret(name);
        secret["data"] = json!({ "tls.crt": certificate, "tls.key": key });
        objects.push(secret);
    }
    let world = World::new(objects).await;
    for (name, _, is_usable) in cases {
        assert_eq!(shown(&world, &host(name)).await == name, is_usable, "{name}");
        let status = world.ask(get(&host(name), "/")).await.status();
        assert_eq!(status == StatusCode::PERMANENT_REDIRECT, is_usable, "{name}");
    }
}
