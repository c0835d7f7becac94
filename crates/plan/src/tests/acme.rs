//! Tests which certificates are ordered, when, and how often.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Event, Secret};
use model::{Key, Object, Timestamp};
use serde_json::{Value, json};

use super::world::World;
use crate::acme::{self, CertificateOrder};

fn ingress(annotations: Value) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": { "name": "web", "namespace": "default", "annotations": annotations },
        "spec": {
            "defaultBackend": { "service": { "name": "web", "port": { "number": 80 } } },
            "tls": [{ "hosts": ["a.example", "b.example"], "secretName": "cert" }],
        },
    })
}

fn by_issuer() -> Value {
    ingress(json!({ "cert-manager.io/cluster-issuer": "letsencrypt" }))
}

fn due(world: &World) -> (Vec<CertificateOrder>, Option<Timestamp>) {
    acme::due(world.view(), world.now)
}

fn hosts(world: &World) -> Vec<String> {
    let (orders, _) = due(world);
    orders.iter().map(|order| order.hosts.iter().cloned().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn only_who_asks_gets_a_certificate() {
    for (annotations, expected) in [
        (json!({ "cert-manager.io/cluster-issuer": "letsencrypt" }), 1),
        (json!({ "cert-manager.io/issuer": "own" }), 1),
        (json!({ "kubernetes.io/tls-acme": "true" }), 1),
        (json!({ "kubernetes.io/tls-acme": "false" }), 0),
        (json!({}), 0),
    ] {
        let mut world = World::new();
        world.put(ingress(annotations.clone()));
        assert_eq!(hosts(&world).len(), expected, "{annotations}");
    }
}

/// Must not happen: the Secret of a user is overwritten.
#[test]
fn the_secrets_of_others_are_left_alone() {
    let mut world = World::new();
    world.put(by_issuer());
    assert_eq!(hosts(&world), ["a.example b.example"]);
    let metadata = json!({ "name": "cert", "namespace": "default" });
    world.put(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata }));
    assert_eq!(hosts(&world), [""; 0]);
}

/// Must not happen: a flood of orders, even if leaders crash between attempts.
#[test]
fn a_try_counts_before_it_begins_and_pauses_grow() {
    let mut world = World::new();
    world.put(by_issuer());
    let mut pauses = Vec::new();
    for _ in 0..9 {
        let (orders, _) = due(&world);
        let commands = acme::begin(world.view(), &orders[0], world.now);
        world.done(commands);
        let (orders, wake) = due(&world);
        assert!(orders.is_empty());
        let pause = (wake.unwrap().0 - world.now.0) / 60_000;
        pauses.push(pause);
        world.wait(pause * 60);
    }
    assert_eq!(pauses, [15, 30, 60, 120, 240, 480, 960, 1440, 1440]);
}

#[test]
fn a_failure_is_told_and_its_answers_are_taken_back() {
    let mut world = World::new();
    world.put(by_issuer());
    let order = due(&world).0.remove(0);
    world.done(acme::begin(world.view(), &order, world.now));
    let answers = BTreeMap::from([("token".to_owned(), "token.key".to_owned())]);
    world.done(acme::answer(world.view(), &answers));
    let key = kinds::acme_answers();
    let stored = world.view().object(&key).and_then(Object::view::<Secret>).unwrap();
    assert_eq!(stored.data.as_ref().unwrap()["token"].0, b"token.key");
    world.done(acme::fail(world.view(), &order, "port 80 of a.example is closed"));
    assert!(world.view().object(&key).is_none());
    let events = world.all::<Event>();
    let messages: Vec<&str> = events.iter().filter_map(|(_, e)| e.message.as_deref()).collect();
    let start =
        "no certificate for a.example,b.example: port 80 of a.example is closed; tried again";
    assert!(messages.iter().any(|text| text.starts_with(start)), "{messages:?}");
}

/// A certificate from 2026-01-01 to 2026-04-01, made for this test.
const CHAIN: &str = include_str!("certificate.pem");

#[test]
fn a_certificate_is_renewed_after_two_thirds_of_its_time() {
    let mut world = World::new();
    world.put(by_issuer());
    let order = due(&world).0.remove(0);
    world.done(acme::begin(world.view(), &order, world.now));
    // Nothing signs here: a key matches when it contains the public key, as the certificate does.
    let key = CHAIN.replace("CERTIFICATE", "PRIVATE KEY");
    world.done(acme::finish(world.view(), &order, CHAIN, &key));
    let at = |text: &str| {
        let time: k8s_openapi::jiff::Timestamp = text.parse().unwrap();
        Timestamp(time.as_millisecond())
    };
    let (orders, wake) = acme::due(world.view(), at("2026-01-02T00:00:00Z"));
    assert!(orders.is_empty());
    assert_eq!(wake, Some(at("2026-03-02T00:00:00Z")));
    assert_eq!(acme::due(world.view(), at("2026-03-02T00:00:00Z")).0.len(), 1);
    // A change of the hosts needs a new certificate.
    let mut more = by_issuer();
    more["spec"]["tls"][0]["hosts"] = json!(["a.example"]);
    world.put(more);
    assert_eq!(acme::due(world.view(), at("2026-01-02T00:00:00Z")).0.len(), 1);
    assert!(world.view().object(&Key::of::<Secret>("default", "cert")).is_some());
}
