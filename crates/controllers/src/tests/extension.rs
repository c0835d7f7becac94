//! APIServices with a Service, and the objects by which their servers authenticate requests.

use k8s_openapi::{
    api::{core::v1::ConfigMap, rbac::v1::Role},
    kube_aggregator::pkg::apis::apiregistration::v1::APIService,
};
use kinds::ExtensionServer;
use serde_json::{Value, json};

use super::world::World;
use crate::cluster::{
    extension_auth::{self, ClientTrust},
    extension_status::{self, Outage},
};

const AUTHENTICATION: &str = "extension-apiserver-authentication";

/// An APIService for the Service `default/adapter`.
pub(super) fn registration(group: &str, version: &str) -> Value {
    json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": { "name": format!("{version}.{group}") },
        "spec": {
            "group": group, "version": version, "groupPriorityMinimum": 100, "versionPriority": 100,
            "service": { "namespace": "default", "name": "adapter" },
        },
    })
}

fn server(world: &World, name: &str) -> Option<ExtensionServer> {
    ExtensionServer::of(world.view().get("", name).unwrap())
}

#[test]
fn unavailable_api_service_reason_names_the_missing_backend() {
    let mut world = World::new();
    world.put(registration("acme.example", "v1"));
    let server = server(&world, "v1.acme.example").unwrap();
    let service = |port: u16| {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": "adapter", "namespace": "default" },
            "spec": { "ports": [{ "name": "https", "port": port }] },
        })
    };
    let slice = |is_ready: bool| {
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": { "name": "adapter-1", "namespace": "default",
                "labels": { "kubernetes.io/service-name": "adapter" } },
            "endpoints": [{ "addresses": ["10.244.0.5"], "conditions": { "ready": is_ready } }],
            "ports": [{ "name": "https", "port": 8443 }],
        })
    };
    let reason =
        |world: &World| extension_status::obstacle(world.view(), &server).map(|o| o.reason);
    assert_eq!(reason(&world), Some("ServiceNotFound"));
    for (object, expected) in [
        (service(80), Some("ServicePortError")),
        (service(443), Some("EndpointsNotFound")),
        (slice(false), Some("MissingEndpoints")),
        (slice(true), None),
    ] {
        world.put(object);
        assert_eq!(reason(&world), expected);
    }
    let stored = ExtensionServer { group: "apps".to_owned(), ..server };
    let conflict = extension_status::obstacle(world.view(), &stored).unwrap();
    assert_eq!(conflict.reason, "DefinitionConflict");
}

#[test]
fn availability_check_is_recorded_once_and_stale_results_are_ignored() {
    let mut world = World::new();
    world.put(registration("acme.example", "v1"));
    let server = server(&world, "v1.acme.example").unwrap();
    let outage = Outage::of_discovery(&server, "bad status 500");
    for outage in [Some(&outage), None] {
        world.done(extension_status::commands(world.view(), &server, outage, world.now));
        world.settle();
        let later = world.now.plus_seconds(30);
        assert_eq!(extension_status::commands(world.view(), &server, outage, later), []);
        let stored: &APIService = world.view().get("", "v1.acme.example").unwrap();
        assert_eq!(kinds::is_extension_available(stored), outage.is_none());
        let object = model::Object::of(stored).unwrap();
        assert_eq!(health::of_status(&object).is_faulty, outage.is_some());
    }
    let former = ExtensionServer { port: 1, ..server };
    assert_eq!(extension_status::commands(world.view(), &former, Some(&outage), world.now), []);
}

#[test]
fn custom_metrics_server_api_service_is_kept_until_deleted() {
    let mut world = World::new();
    world.put(registration("metrics.k8s.io", "v1beta1"));
    world.settle();
    assert!(server(&world, kinds::METRICS_API_SERVICE).is_some());
    let stored = world.view().get("", kinds::METRICS_API_SERVICE).unwrap();
    assert!(!kinds::is_extension_available(stored), "nobody has checked it");
    world.delete::<APIService>("", kinds::METRICS_API_SERVICE);
    world.settle();
    assert_eq!(server(&world, kinds::METRICS_API_SERVICE), None);
}

#[test]
fn extension_apiserver_authentication_config_map_stays_current() {
    let mut world = World::new();
    let publish = |world: &mut World, front_proxy_cas| {
        let trust = ClientTrust { user_cas: "users", front_proxy_cas, front_proxy_user: "proxy" };
        world.done(extension_auth::commands(world.view(), trust));
        assert_eq!(extension_auth::commands(world.view(), trust), []);
        let stored: &ConfigMap = world.view().get("kube-system", AUTHENTICATION).unwrap();
        let data = stored.data.as_ref().unwrap();
        assert_eq!(data["client-ca-file"], "users");
        assert_eq!(data["requestheader-client-ca-file"], front_proxy_cas);
        assert_eq!(data["requestheader-allowed-names"], r#"["proxy"]"#);
        let reader = format!("{AUTHENTICATION}-reader");
        let role: &Role = world.view().get("kube-system", &reader).unwrap();
        let names = role.rules.as_ref().unwrap()[0].resource_names.as_ref();
        assert_eq!(names.unwrap(), &[AUTHENTICATION]);
    };
    publish(&mut world, "old");
    publish(&mut world, "old and new");
    world.delete::<ConfigMap>("kube-system", AUTHENTICATION);
    world.delete::<Role>("kube-system", &format!("{AUTHENTICATION}-reader"));
    publish(&mut world, "new");
}
