//! Events about TLS Secrets, which reach the agent decrypted.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use model::{Object, Objects, Timestamp};
use serde_json::{Value, json};

use super::tls::{made_by_openssl, secret};
use crate::TlsWarnings;

/// The time at which the certificates of [`secret`] are issued.
const NOW: Timestamp = Timestamp(1_800_000_000_000);

const DAY_MS: i64 = 86_400_000;

fn ingress(name: &str, secrets: &[&str]) -> Value {
    let tls = |name: &&str| json!({ "hosts": [format!("{name}.example")], "secretName": name });
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": { "name": name, "namespace": "shop", "uid": name },
        "spec": { "tls": secrets.iter().map(tls).collect::<Vec<_>>() },
    })
}

fn gateway(namespace: &str, secret: &str) -> Value {
    let tls = json!({ "certificateRefs": [{ "name": secret, "namespace": "shop" }] });
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway",
        "metadata": { "name": "edge", "namespace": namespace, "uid": namespace },
        "spec": { "gatewayClassName": "mainstay",
            "listeners": [{ "name": "https", "port": 443, "protocol": "HTTPS", "tls": tls }] },
    })
}

/// A Secret with a text that is not PEM in one field.
fn broken(name: &str, field: &str) -> Value {
    let mut secret = secret(name);
    secret["data"][field] = STANDARD.encode("-----BEGIN canary").into();
    secret
}

fn objects(values: &[Value]) -> Objects {
    values.iter().map(|value| Object::from_value(value).unwrap()).collect()
}

/// The new events after an update, as `Ingress shop/web KeyBroken cert`.
fn reported(warnings: &mut TlsWarnings, values: &[Value], now: Timestamp) -> Vec<String> {
    warnings.update(&objects(values));
    let mut lines = vec![];
    warnings.report(now, |events| {
        for event in events {
            assert!(event.warning && !event.message.contains("canary"), "{event:?}");
            let (key, secret) = (&event.regarding, event.message.split(' ').nth(1).unwrap());
            let (kind, reason) = (&key.kind.kind, &event.reason);
            lines.push(format!("{kind} {}/{} {reason} {secret}", key.namespace, key.name));
        }
        true
    });
    lines
}

#[test]
fn each_fault_is_reported_once_and_without_data() {
    let mut mixed = secret("mixed");
    mixed["data"]["tls.key"] = secret("mixed")["data"]["tls.key"].clone();
    // Only the proxy can compare an Ed25519 key with its certificate.
    let mut ed25519 = secret("ed25519");
    let [(certificate, _), (_, key)] = ["a", "b"].map(|name| made_by_openssl(name, "ed25519"));
    ed25519["data"] = json!({ "tls.crt": certificate, "tls.key": key });
    let values = [
        ingress("web", &["absent", "crt", "ed25519", "good", "key", "mixed"]),
        gateway("shop", "mixed"),
        broken("crt", "tls.crt"),
        broken("key", "tls.key"),
        broken("unused", "tls.key"),
        secret("good"),
        ed25519,
        mixed,
    ];
    let mut warnings = TlsWarnings::default();
    let expected = [
        "Ingress shop/web CertificateBroken crt",
        "Ingress shop/web KeyMismatch ed25519",
        "Ingress shop/web KeyBroken key",
        "Gateway shop/edge KeyMismatch mixed",
        "Ingress shop/web KeyMismatch mixed",
    ];
    assert_eq!(reported(&mut warnings, &values, NOW), expected);
    assert_eq!(reported(&mut warnings, &values, NOW), [""; 0]);
    let later = Timestamp(NOW.0 + 10 * DAY_MS);
    let expired = ["Ingress shop/web CertificateExpired good"];
    assert_eq!(reported(&mut warnings, &values, later), expired);
    assert_eq!(reported(&mut warnings, &values, later), [""; 0]);
}

#[test]
fn an_unsent_event_and_a_changed_secret_are_reported_again() {
    let with = |secret: Value| [ingress("web", &["cert"]), secret];
    let (mut warnings, first) = (TlsWarnings::default(), with(broken("cert", "tls.key")));
    let expected = ["Ingress shop/web KeyBroken cert"];
    warnings.update(&objects(&first));
    warnings.report(NOW, |_| false);
    assert_eq!(reported(&mut warnings, &first, NOW), expected);
    assert_eq!(reported(&mut warnings, &with(broken("cert", "tls.key")), NOW), expected);
    assert_eq!(reported(&mut warnings, &with(secret("cert")), NOW), [""; 0]);
}

#[test]
fn many_events_are_split_over_several_reports() {
    let ingresses = (0..150).map(|number| ingress(&format!("web-{number}"), &["cert"]));
    let values: Vec<Value> = ingresses.chain([broken("cert", "tls.key")]).collect();
    let mut warnings = TlsWarnings::default();
    assert_eq!([(); 3].map(|()| reported(&mut warnings, &values, NOW).len()), [100, 50, 0]);
}

/// Must not happen: a Gateway's events describe a Secret of another namespace.
#[test]
fn warning_for_a_cross_namespace_secret_is_recorded_on_the_secret() {
    let mut values = [gateway("other", "cert"), broken("cert", "tls.key")];
    let mut warnings = TlsWarnings::default();
    assert_eq!(reported(&mut warnings, &values, NOW), ["Secret shop/cert KeyBroken cert"]);
    values[1]["type"] = "Opaque".into();
    assert_eq!(reported(&mut warnings, &values, NOW), [""; 0]);
}
