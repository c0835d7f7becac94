//! `mainstay adopt`: commits a live object, or its uncommitted changes, to Git on behalf of the
//! requesting user.
//!
//! An object that is not in Git gets its own file; changes to an object in Git are written to its
//! existing file. Both become a commit like any other write, and the server verifies that the
//! commit produces exactly the live object.

use axum::{
    Json, Router,
    extract::{Extension, Query, State},
    routing::post,
};
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, Pod, Secret, Service};
use model::{Key, LOCAL_DRIVER, Object, Seal};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use state::View;

use super::{
    Api, CommitFailure, Failure, Peer, WriteRequest,
    cli_routes::{default_namespace, find},
};

/// Fields of a Service's spec that the cluster fills when no user sets them.
const ADDRESSES: [&str; 3] = ["clusterIP", "clusterIPs", "healthCheckNodePort"];

/// The result of an adoption.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AdoptReport {
    /// `Deployment shop/web`
    pub object: String,
    /// The file that contains the object.
    pub file: String,
    /// The full commit ID. Omitted for a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The changes a dry run would make, in `git diff` format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patch: Option<String>,
}

pub(super) fn routes() -> Router<Api> {
    Router::new().route("/mainstay/v1/adopt", post(adopt))
}

/// The object to adopt, as users write it: `deployment/web`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ParsedRequest {
    object: String,
    #[serde(default = "default_namespace")]
    namespace: String,
    #[serde(default)]
    dry_run: bool,
}

async fn adopt(
    State(api): State<Api>,
    Extension(peer): Extension<Peer>,
    Query(ask): Query<ParsedRequest>,
) -> Result<Json<AdoptReport>, Failure> {
    let view = api.view();
    let object = find(&view, &ask.object, &ask.namespace)?;
    if let Some(why) = obstacle(&view, object) {
        return Err(Failure::forbidden(format!("{} cannot be adopted: {why}", object.key())));
    }
    let key = object.key().clone();
    let wanted = adoptable(object);
    let request = WriteRequest {
        key: key.clone(),
        before: Some(wanted.clone()),
        after: Some(wanted),
        author: peer.user.clone(),
        via: "adopt".to_owned(),
        adopt: true,
    };
    let object = key.to_string();
    if ask.dry_run {
        let draft = api.backend.draft(request).await.map_err(|why| failure(&view, &key, why))?;
        let (file, patch) = (draft.file, Some(draft.patch));
        return Ok(Json(AdoptReport { object, file, commit: None, patch }));
    }
    let commit = api.backend.commit(request).await.map_err(|why| failure(&view, &key, why))?;
    let file = api.view().origin(&key).map(|origin| origin.file.clone()).unwrap_or_default();
    Ok(Json(AdoptReport { object, file, commit: Some(commit.to_string()), patch: None }))
}

/// Why an object cannot be adopted, and what to do instead.
fn obstacle(view: &View, object: &Object) -> Option<String> {
    let key = object.key();
    let origin = view.origin(key);
    if object.is_terminating() {
        return Some("it is being deleted".to_owned());
    }
    if object.annotation(Seal::NAME).is_some() {
        return Some(
            "it is sealed in Git; only someone who can decrypt its file can change it".to_owned(),
        );
    }
    if key.is::<Secret>() {
        return Some(format!(
            "anyone with read access to the repository could read it; export it with `kubectl get secret {} -n {} \
             -o yaml`, encrypt it with `mainstay seal`, and commit it",
            key.name, key.namespace
        ));
    }
    if let Some(owner) = object.owners().iter().next() {
        return Some(format!(
            "it is managed by {} {}: adopt that object instead",
            owner.kind, owner.name
        ));
    }
    let info = view.kinds().lookup(&key.kind)?;
    if info.runtime || info.group == kinds::GROUP {
        return Some("only the cluster writes objects of this kind".to_owned());
    }
    if info.inert {
        return Some(format!(
            "kind {} is not supported in Git yet: it has no effect in the cluster",
            info.kind
        ));
    }
    if origin.is_some() {
        return None;
    }
    let csi = object.view::<PersistentVolume>().and_then(|one| one.spec.as_ref()?.csi.as_ref());
    if csi.is_some_and(|csi| csi.driver == LOCAL_DRIVER) {
        let text = "it was provisioned for a PVC, and a new cluster finds its data by the PVC name; adopt the PVC \
             instead, and set a reclaim policy in a StorageClass";
        return Some(text.to_owned());
    }
    let was_in_git = object.annotation("mainstay.io/commit").is_some();
    if object.meta().managed_fields.as_ref().is_none_or(Vec::is_empty) && !was_in_git {
        return Some("it was created automatically and is managed by the cluster".to_owned());
    }
    None
}

/// The manifest of an object: without the fields that the cluster fills in.
pub fn adoptable(object: &Object) -> Value {
    let mut value = kinds::as_manifest(object.value());
    kinds::drop_binding(&mut value, object);
    if object.key().is::<Namespace>() {
        // The finalizer belongs to the cluster.
        if let Some(map) = value.as_object_mut() {
            map.remove("spec");
        }
    }
    if object.key().is::<Service>() {
        strip_addresses(&mut value, &object.value());
    }
    if object.key().is::<Pod>() {
        // The pod's node and its API access volume.
        kinds::unplace(&mut value);
    }
    if let Some(meta) = value["metadata"].as_object_mut() {
        meta.retain(|_, field| !field.as_array().is_some_and(Vec::is_empty) && !field.is_null());
    }
    value
}

/// Removes the addresses and ports that the cluster allocated and that no user set.
fn strip_addresses(value: &mut Value, live: &Value) {
    let named = |field: &str| {
        let books = live["metadata"]["managedFields"].as_array();
        let name = format!("\"f:{field}\":");
        books.into_iter().flatten().any(|entry| entry["fieldsV1"].to_string().contains(&name))
    };
    let Some(spec) = value["spec"].as_object_mut() else { return };
    let headless = spec.get("clusterIP").and_then(Value::as_str) == Some("None");
    let has_address = !headless && !named("clusterIP");
    spec.retain(|field, _| !(has_address && ADDRESSES.contains(&field.as_str())));
    if named("nodePort") {
        return;
    }
    let ports = spec.get_mut("ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten().filter_map(Value::as_object_mut) {
        port.remove("nodePort");
    }
}

fn failure(view: &View, key: &Key, why: CommitFailure) -> Failure {
    match why {
        CommitFailure::Exists => {
            let location = view.origin(key).map(|origin| format!(", at {}", origin.location()));
            let location = location.unwrap_or_default();
            let text = format!("nothing to adopt: {key} already matches Git{location}");
            Failure::invalid(text, Vec::new())
        }
        CommitFailure::Conflict { other, .. } => {
            Failure::conflict(format!("{other} modified {key} concurrently; try again"))
        }
        CommitFailure::Gone => Failure::not_found(format!("{key} no longer exists")),
        CommitFailure::Refused(problems) => {
            Failure::invalid(format!("{key} cannot be adopted in its current state"), problems)
        }
        CommitFailure::Forbidden(text) | CommitFailure::OverQuota(text) => {
            Failure::forbidden(format!("{key} cannot be adopted: {text}"))
        }
        CommitFailure::Unavailable(text) => {
            Failure::unavailable(format!("cannot create the commit for {key}: {text}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::json;
    use testutil::{Cluster, key};

    use super::*;

    fn check(value: &Value, expected: Expect) {
        let object = Object::from_value(value).unwrap();
        expected.assert_eq(&serde_json::to_string(&adoptable(&object)).unwrap());
    }

    /// A manifest must not pin a value that the cluster allocated and may allocate differently
    /// later.
    #[test]
    fn adopted_manifest_omits_defaulted_and_allocated_fields() {
        let service = |fields: Value| {
            json!({
                "apiVersion": "v1", "kind": "Service",
                "metadata": {
                    "name": "web", "namespace": "shop", "uid": "u", "resourceVersion": "7",
                    "creationTimestamp": "2026-01-01T00:00:00Z", "generation": 2,
                    "annotations": { "kubectl.kubernetes.io/last-applied-configuration": "{}" },
                    "finalizers": ["foregroundDeletion"],
                    "managedFields": [{ "manager": "kubectl", "fieldsV1": { "f:spec": fields } }],
                },
                "spec": {
                    "clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"],
                    "ports": [{ "port": 80, "nodePort": 30_007 }],
                },
                "status": { "loadBalancer": {} },
            })
        };
        check(
            &service(json!({ "f:type": {} })),
            expect![[
                r#"{"apiVersion":"v1","kind":"Service","metadata":{"name":"web","namespace":"shop"},"spec":{"ports":[{"port":80}]}}"#
            ]],
        );
        check(
            &service(json!({ "f:clusterIP": {}, "f:ports": { "k:{}": { "f:nodePort": {} } } })),
            expect![[
                r#"{"apiVersion":"v1","kind":"Service","metadata":{"name":"web","namespace":"shop"},"spec":{"clusterIP":"10.96.0.7","clusterIPs":["10.96.0.7"],"ports":[{"nodePort":30007,"port":80}]}}"#
            ]],
        );
        let namespace = json!({
            "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "shop" },
            "spec": { "finalizers": ["kubernetes"] }, "status": { "phase": "Active" },
        });
        check(
            &namespace,
            expect![[r#"{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"shop"}}"#]],
        );
    }

    #[test]
    fn owned_objects_secrets_and_nodes_cannot_be_adopted() {
        let cluster = Cluster::web();
        let view = cluster.state.view();
        let obstacle_of = |name: &str| obstacle(view, view.object(&key(name)).unwrap());
        assert_eq!(obstacle_of("Deployment.apps/shop/web"), None, "Git knows it");
        let pod = view.objects().find(|object| object.key().is::<Pod>()).unwrap();
        let why = obstacle(view, pod).unwrap();
        assert!(why.contains("managed by"), "{why}");
        let secret = obstacle_of("Secret/shop/key").unwrap();
        assert!(secret.contains("`mainstay seal`"), "{secret}");
        let node = view.objects().find(|o| o.key().kind.kind == "Node").unwrap();
        assert!(obstacle(view, node).unwrap().contains("only the cluster"));
    }
}
