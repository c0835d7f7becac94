//! Writes that operators and tenants make, which get the same answer as from Kubernetes.

use serde_json::{Value, json};

use super::world::{World, kubectls};

fn world() -> Option<World> {
    (!kubectls(&testutil::test_name()).is_empty()).then(|| World::up_with(1, "writes: direct\n"))
}

impl World {
    fn creates(
        &self,
        api_version: &str,
        kind: &str,
        metadata: Value,
        spec: Value,
    ) -> Result<String, String> {
        let object =
            json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec });
        self.feed(0, "kubectl", &["create", "-f", "-"], &object.to_string())
    }

    fn creates_core(&self, kind: &str, name: &str, spec: Value) -> Result<String, String> {
        self.creates("v1", kind, json!({ "name": name }), spec)
    }

    fn patches(&self, object: &str, patch: &Value, more: &[&str]) -> Result<String, String> {
        self.kubectl(0, "kubectl", &[&["patch", object, "-p", &patch.to_string()], more].concat())
    }
}

fn assert_exceeds(result: Result<String, String>, what: &str) {
    let error = result.unwrap_err();
    assert!(error.contains("exceeded quota") && error.contains(what), "{error}");
}

#[test]
fn finalizer_without_a_slash_is_valid_except_on_kinds_of_the_main_api_server() {
    let Some(world) = world() else { return };
    let named = |name: &str| json!({ "name": name, "finalizers": ["finalizers.fluxcd.io"] });
    let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let definition = json!({
        "group": "fruit.example", "scope": "Namespaced", "names": { "kind": "Plum", "plural": "plums" },
        "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
    });
    world
        .creates(
            "apiextensions.k8s.io/v1",
            "CustomResourceDefinition",
            named("plums.fruit.example"),
            definition,
        )
        .unwrap();
    world.until("the kind is served", || {
        world.creates("fruit.example/v1", "Plum", named("a"), json!({})).is_ok()
    });
    let error = world
        .creates("v1", "Service", named("a"), json!({ "ports": [{ "port": 80 }] }))
        .unwrap_err();
    assert!(error.contains("neither a standard finalizer name"), "{error}");
}

#[test]
fn quota_applies_to_updates_storage_classes_and_cross_namespace_affinity() {
    let Some(world) = world() else { return };
    let hard = json!({ "requests.cpu": "1", "services.nodeports": "0", "gold.storageclass.storage.k8s.io/requests.storage": "1Gi" });
    world.creates_core("ResourceQuota", "all", json!({ "hard": hard })).unwrap();
    let crossing = json!({ "hard": { "pods": "0" }, "scopes": ["CrossNamespacePodAffinity"] });
    world.creates_core("ResourceQuota", "crossing", crossing).unwrap();

    let spec = |cpu: &str| json!({ "containers": [{ "name": "c", "image": "c:1", "resources": { "requests": { "cpu": cpu } } }] });
    world.until("the pod is created", || world.creates_core("Pod", "web", spec("500m")).is_ok());
    let resize =
        |cpu| world.patches("pod/web", &json!({ "spec": spec(cpu) }), &["--subresource=resize"]);
    assert_exceeds(resize("2"), "requested: requests.cpu=1500m");
    resize("1").unwrap();
    resize("200m").unwrap();

    let mut near = spec("100m");
    let term = json!({ "topologyKey": "kubernetes.io/hostname", "namespaces": ["bank"] });
    near["affinity"] =
        json!({ "podAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [term] } });
    assert_exceeds(world.creates_core("Pod", "near", near), "crossing");

    world.creates_core("Service", "web", json!({ "ports": [{ "port": 80 }] })).unwrap();
    assert_exceeds(
        world.patches("service/web", &json!({ "spec": { "type": "NodePort" } }), &[]),
        "nodeports",
    );

    let claim = |class: &str| json!({ "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "2Gi" } } });
    assert_exceeds(
        world.creates_core("PersistentVolumeClaim", "a", claim("gold")),
        "gold.storageclass",
    );
    world.creates_core("PersistentVolumeClaim", "a", claim("local")).unwrap();
}

#[test]
fn deleting_a_replication_controller_without_a_policy_orphans_its_pods() {
    let Some(world) = world() else { return };
    let pod = json!({ "containers": [{ "name": "c", "image": "c:1" }], "dnsConfig": { "searches": ["."] } });
    let template = json!({ "metadata": { "labels": { "app": "web" } }, "spec": pod });
    world.creates_core("ReplicationController", "web", json!({ "template": template })).unwrap();
    let pods = |path: &str| world.field(0, "pods", &format!(".items[*].metadata.{path}"));
    world.until("it has a pod", || !pods("name").is_empty());
    let path = "/api/v1/namespaces/default/replicationcontrollers/web";
    world.kubectl(0, "kubectl", &["delete", "--raw", path]).unwrap();
    world.until("the pod has no owner", || pods("ownerReferences").is_empty());
    assert!(!pods("name").is_empty());
}
