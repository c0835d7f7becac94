use expect_test::expect;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, PodCertificateRequest};
use model::{Key, Object};
use serde_json::json;
use state::{Command, Expect, Op, Part};

use super::world::World;
use crate::cluster::signing::{self, due};

/// A request of the user jane in the groups dev, ops and on-call.
const JANE: &str = "MIH0MIGbAgEAMDkxKDAKBgNVBAoMA2RldjAKBgNVBAoMA29wczAOBgNVBAoMB29u\
    LWNhbGwxDTALBgNVBAMMBGphbmUwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQvqMf05NRMh4B+U9zDUfjfOlplRsfW\
    tH0n86KzqOqPOTqDVt5oJkv34AXgpNlmxLzbdMQ1xcMR7KIEuwOI2nlsoAAwCgYIKoZIzj0EAwIDSAAwRQIhAKSNs/+L\
    HrJ3QCgEx/sjRQthoDHEsNKZgMkaqwQzEfUbAiBad5XjhI4NJg2MrvdYuXPKi6d3/ywzVXd+zcGNXnYs6g==";
/// A request of the node n1 with a DNS name and an IP address.
const NODE: &str = "MIIBEDCBuAIBADAwMRUwEwYDVQQKDAxzeXN0ZW06bm9kZXMxFzAVBgNVBAMMDnN5\
    c3RlbTpub2RlOm4xMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEL6jH9OTUTIeAflPcw1H43zpaZUbH1rR9J/Ois6jq\
    jzk6g1beaCZL9+AF4KTZZsS823TENcXDEeyiBLsDiNp5bKAmMCQGCSqGSIb3DQEJDjEXMBUwEwYDVR0RBAwwCoICbjGH\
    BAoAAAEwCgYIKoZIzj0EAwIDRwAwRAIgUCgWI/XNYSejrw0sRBpL/oVUMzvTpT3dMY5C3M0/4RMCIHbTNZHMQ5b05Um1\
    b+rckCBOZR7ly2RWrqcV2EDBp7g6";
/// A request of the node n1 that also has a URI and an e-mail address.
const ODD: &str = "MIIBHTCBxAIBADAwMRUwEwYDVQQKDAxzeXN0ZW06bm9kZXMxFzAVBgNVBAMMDnN5\
    c3RlbTpub2RlOm4xMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEL6jH9OTUTIeAflPcw1H43zpaZUbH1rR9J/Ois6jq\
    jzk6g1beaCZL9+AF4KTZZsS823TENcXDEeyiBLsDiNp5bKAyMDAGCSqGSIb3DQEJDjEjMCEwHwYDVR0RBBgwFoICbjGG\
    CWh0dHBzOi8veIEFYUBiLmMwCgYIKoZIzj0EAwIDSAAwRQIgTepNtTsypPrUIVXf44hZQrPM03Qu0bHBTK0u3wIw8ZEC\
    IQDKR+isP2t6BoDyZQOKCJgtkoW5RHNhz9j66qJ0O3kQoQ==";

const CLIENT: &str = "kubernetes.io/kube-apiserver-client";
const NODE_CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
const SERVING: &str = "kubernetes.io/kubelet-serving";

/// Creates a request with this decision: an approval or a denial, or `Pending` without one.
fn ask(world: &mut World, name: &str, signer: &str, body: &str, usages: &[&str], decided: &str) {
    let pem =
        format!("-----BEGIN CERTIFICATE REQUEST-----\n{body}\n-----END CERTIFICATE REQUEST-----\n");
    world.put(json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": { "name": name },
        "spec": {
            "request": base64::Engine::encode(&base64::prelude::BASE64_STANDARD, pem),
            "signerName": signer, "usages": usages, "expirationSeconds": 3600,
        },
    }));
    if decided != "Pending" {
        status(world, name, decided);
    }
}

fn status(world: &mut World, name: &str, decided: &str) {
    let key = Key::of::<CertificateSigningRequest>("", name);
    let mut value = world.view().object(&key).unwrap().value();
    value["status"]["conditions"] = json!([{
        "type": decided, "status": "True", "lastUpdateTime": world.now.to_time(),
        "lastTransitionTime": world.now.to_time(),
    }]);
    let object = Object::from_value(&value).unwrap();
    let put = Op::Put { object, expect: Expect::Any, part: Part::Status };
    world.apply(vec![Command::Write(vec![put])]);
}

/// The outcome of a request: the certificate's terms, the reason for the rejection, or nothing.
fn outcome(signer: &str, body: &str, usages: &[&str], decided: &str) -> String {
    let mut world = World::new();
    ask(&mut world, "r", signer, body, usages, decided);
    let orders = due(world.view());
    match orders.first().map(|order| &order.answer) {
        None => "nothing".to_owned(),
        Some(Err(why)) => format!("refused: {why}"),
        Some(Ok(grant)) => format!(
            "{} of {:?}, {:?}, {:?}, {} s",
            grant.common_name, grant.organizations, grant.names, grant.usages, grant.seconds
        ),
    }
}

#[test]
fn each_signer_signs_only_approved_csrs_that_meet_its_rules() {
    let client = ["client auth"];
    let serving = ["digital signature", "server auth"];
    let lines = [
        outcome(CLIENT, JANE, &client, "Approved"),
        outcome(CLIENT, JANE, &client, "Pending"),
        outcome(CLIENT, JANE, &client, "Denied"),
        outcome(CLIENT, JANE, &serving, "Approved"),
        outcome(NODE_CLIENT, JANE, &client, "Approved"),
        outcome(NODE_CLIENT, NODE, &client, "Approved"),
        outcome(SERVING, NODE, &serving, "Approved"),
        outcome(SERVING, NODE, &["digital signature"], "Approved"),
        outcome(SERVING, ODD, &serving, "Approved"),
        outcome("example.com/own", JANE, &client, "Approved"),
    ];
    expect![[r#"
        jane of ["dev", "ops", "on-call"], [], ["client auth"], 3600 s
        nothing
        nothing
        refused: usages must include "client auth", and may otherwise include only "digital signature" and "key encipherment"
        refused: subject organization is not system:nodes
        refused: a node client certificate must not have subject alternative names
        system:node:n1 of ["system:nodes"], ["n1", "10.0.0.1"], ["digital signature", "server auth"], 3600 s
        refused: usages must include "server auth", and may otherwise include only "digital signature" and "key encipherment"
        refused: only DNS names and IP addresses are allowed as subject alternative names
        nothing
    "#]]
    .assert_eq(&lines.map(|line| line + "\n").concat());
}

#[test]
fn csr_is_processed_once_and_garbage_collected_later() {
    let mut world = World::new();
    ask(&mut world, "signed", CLIENT, JANE, &["client auth"], "Approved");
    ask(&mut world, "failed", NODE_CLIENT, JANE, &["client auth"], "Approved");
    ask(&mut world, "pending", CLIENT, JANE, &["client auth"], "Pending");
    let answers: Vec<Command> = due(world.view())
        .iter()
        .flat_map(|order| match &order.answer {
            Ok(_) => signing::signed(order, "the certificate"),
            Err(why) => signing::failed(order, why, world.now),
        })
        .collect();
    assert_eq!(answers.len(), 2);
    world.apply(answers);
    assert!(due(world.view()).is_empty());
    let request = |world: &World, name: &str| {
        world.view().get::<CertificateSigningRequest>("", name).cloned()
    };
    let signed = request(&world, "signed").unwrap().status.unwrap();
    assert_eq!(signed.certificate.unwrap().0, b"the certificate");
    assert_eq!(signed.conditions.unwrap()[0].type_, "Approved", "what was decided stays");
    let failed = request(&world, "failed").unwrap().status.unwrap();
    assert_eq!(failed.conditions.unwrap()[1].reason.as_deref(), Some("SignerValidationFailure"));
    let left =
        |world: &World| ["signed", "failed", "pending"].map(|name| request(world, name).is_some());
    world.wait(3599);
    world.settle();
    assert_eq!(left(&world), [true, true, true]);
    world.wait(1);
    world.settle();
    assert_eq!(left(&world), [false, false, true]);
    world.wait(86_400 - 3600);
    world.settle();
    assert_eq!(left(&world), [false, false, false]);
}

#[test]
fn pod_certificate_requests_are_deleted_after_15_minutes() {
    let mut world = World::new();
    world.put(json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "PodCertificateRequest",
        "metadata": { "name": "req", "namespace": "default" },
        "spec": { "signerName": "a.b/c", "podName": "p", "podUID": "1",
            "serviceAccountName": "default", "serviceAccountUID": "2", "nodeName": "a",
            "nodeUID": "3", "stubPKCS10Request": "cGtjczEw" },
    }));
    let count = |world: &World| world.all::<PodCertificateRequest>().len();
    world.wait(899);
    world.settle();
    assert_eq!(count(&world), 1);
    world.wait(1);
    world.settle();
    assert_eq!(count(&world), 0);
}
