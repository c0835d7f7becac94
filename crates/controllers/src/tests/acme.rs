//! Tests which certificates are ordered, when, and how often.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Event, Secret};
use model::{Key, Object, Timestamp};
use serde_json::{Value, json};

use super::world::World;
use crate::acme::{self, CertificateOrder};

const DIRECTORY: &str = "https://ca.test/directory";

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
    acme::due(world.view(), DIRECTORY, world.now)
}

fn hosts(world: &World) -> Vec<String> {
    let (orders, _) = due(world);
    orders.iter().map(|order| order.hosts.iter().cloned().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn certificate_is_ordered_only_for_annotated_ingresses() {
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

/// A user's Secret must not be overwritten.
#[test]
fn user_managed_tls_secret_is_not_overwritten() {
    let mut world = World::new();
    world.put(by_issuer());
    assert_eq!(hosts(&world), ["a.example b.example"]);
    let metadata = json!({ "name": "cert", "namespace": "default" });
    world.put(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata }));
    assert_eq!(hosts(&world), [""; 0]);
}

/// Orders must not flood the ACME server, even if leaders crash between attempts.
#[test]
fn attempt_is_recorded_before_ordering_and_backs_off_exponentially() {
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
fn failed_order_emits_an_event_and_removes_challenge_responses() {
    let mut world = World::new();
    world.put(by_issuer());
    let order = due(&world).0.remove(0);
    world.done(acme::begin(world.view(), &order, world.now));
    let answers = BTreeMap::from([("token".to_owned(), "token.key".to_owned())]);
    world.done(acme::answer(world.view(), &answers));
    let key = kinds::acme_responses();
    let stored = world.view().object(&key).and_then(Object::view::<Secret>).unwrap();
    assert_eq!(stored.data.as_ref().unwrap()["token"].0, b"token.key");
    world.done(acme::fail(world.view(), &order, "port 80 of a.example is closed", None));
    assert!(world.view().object(&key).is_none());
    let events = world.all::<Event>();
    let messages: Vec<&str> = events.iter().filter_map(|(_, e)| e.message.as_deref()).collect();
    let start = "cannot obtain a certificate for a.example,b.example: port 80 of a.example is closed; retrying";
    assert!(messages.iter().any(|text| text.starts_with(start)), "{messages:?}");
}

/// A certificate from 2026-01-01 to 2026-04-01, made for this test.
const CHAIN: &str = include_str!("certificate.pem");

#[test]
fn certificate_is_renewed_after_two_thirds_of_its_lifetime() {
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
    let (orders, wake) = acme::due(world.view(), DIRECTORY, at("2026-01-02T00:00:00Z"));
    assert!(orders.is_empty());
    assert_eq!(wake, Some(at("2026-03-02T00:00:00Z")));
    assert_eq!(acme::due(world.view(), DIRECTORY, at("2026-03-02T00:00:00Z")).0.len(), 1);
    // A change of the hosts needs a new certificate.
    let mut more = by_issuer();
    more["spec"]["tls"][0]["hosts"] = json!(["a.example"]);
    world.put(more);
    assert_eq!(acme::due(world.view(), DIRECTORY, at("2026-01-02T00:00:00Z")).0.len(), 1);
    assert!(world.view().object(&Key::of::<Secret>("default", "cert")).is_some());
}

/// Begins the order that is due; returns the minutes until the next attempt after it has failed.
fn fail_once(world: &mut World, retry_after: Option<Timestamp>) -> i64 {
    let order = due(world).0.remove(0);
    world.done(acme::begin(world.view(), &order, world.now));
    world.done(acme::fail(world.view(), &order, "refused", retry_after));
    (due(world).1.unwrap().0 - world.now.0) / 60_000
}

#[test]
fn changed_certificate_request_is_retried_after_a_minute() {
    let mut corrected = by_issuer();
    corrected["spec"]["tls"][0]["hosts"] = json!(["c.example"]);
    for changed in [corrected, ingress(json!({ "cert-manager.io/cluster-issuer": "retry" }))] {
        let mut world = World::new();
        world.put(by_issuer());
        assert_eq!(fail_once(&mut world, None), 15);
        world.put(changed);
        assert!(due(&world).0.is_empty());
        world.wait(60);
        assert_eq!(fail_once(&mut world, None), 15);
    }
}

#[test]
fn retry_after_extends_the_pause_up_to_a_week() {
    for (seconds, minutes) in [(5, 15), (7200, 120), (999_999_999, 7 * 24 * 60)] {
        let mut world = World::new();
        world.put(by_issuer());
        let retry_after = world.now.plus_seconds(seconds);
        assert_eq!(fail_once(&mut world, Some(retry_after)), minutes);
    }
}

/// 2026-01-02, when [`CHAIN`] is new.
const JANUARY: Timestamp = Timestamp(1_767_312_000_000);

fn issue(world: &mut World, order: &CertificateOrder) {
    let key = CHAIN.replace("CERTIFICATE", "PRIVATE KEY");
    world.done(acme::finish(world.view(), order, CHAIN, &key));
}

#[test]
fn certificates_of_another_directory_are_replaced() {
    let mut world = World::new();
    world.put(by_issuer());
    let order = due(&world).0.remove(0);
    issue(&mut world, &order);
    let count = |world: &World, directory| acme::due(world.view(), directory, JANUARY).0.len();
    let other = "https://other.test/directory";
    assert_eq!((count(&world, DIRECTORY), count(&world, other)), (0, 1));

    // A Secret without the annotation belongs to the first account, also once that is replaced.
    let mut secret = world
        .all::<Secret>()
        .into_iter()
        .map(|(_, secret)| secret.clone())
        .find(|secret| secret.metadata.name.as_deref() == Some("cert"))
        .unwrap();
    secret.metadata.annotations.as_mut().unwrap().remove("mainstay.io/acme-directory").unwrap();
    world.put(json!(secret));
    for directory in [DIRECTORY, other, other] {
        let account = json!({ "directory": directory }).to_string();
        world.done(acme::keep_account(world.view(), &account, ""));
        assert_eq!((count(&world, DIRECTORY), count(&world, other)), (0, 1));
    }
}

#[test]
fn the_acme_server_can_advance_a_renewal_but_not_delay_it() {
    let mut world = World::new();
    world.put(by_issuer());
    let order = due(&world).0.remove(0);
    issue(&mut world, &order);
    assert_eq!(acme::issued(world.view(), DIRECTORY, JANUARY)[0].1, CHAIN.as_bytes());
    let late = JANUARY.plus_seconds(80 * 86_400);
    assert!(acme::advance_renewal(world.view(), &order, late).is_empty());
    world.done(acme::advance_renewal(world.view(), &order, JANUARY));
    assert_eq!(acme::due(world.view(), DIRECTORY, JANUARY).0.len(), 1);
    issue(&mut world, &order);
    assert!(acme::due(world.view(), DIRECTORY, JANUARY).0.is_empty());
}
