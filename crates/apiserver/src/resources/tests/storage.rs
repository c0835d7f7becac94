//! Writes to PVCs and volumes: bindings never reach Git.

use k8s_openapi::api::core::v1::PersistentVolume;

use super::*;

const CLAIMS: &str = "/api/v1/namespaces/demo/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";

fn volume(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": name },
        "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "1Gi" },
            "hostPath": { "path": "/srv" },
        },
    })
}

async fn patch(backend: &Arc<Fake>, target: &str, patch: Value) {
    let media = "application/merge-patch+json";
    let response = ask(backend, "PATCH", target, media, "*/*", patch.to_string()).await;
    let code = response.status();
    assert_eq!(code, StatusCode::OK, "{}", body(response).await);
}

fn commits(backend: &Fake) -> Vec<String> {
    backend.requests().into_iter().filter(|request| request.contains(" => ")).collect()
}

#[tokio::test]
async fn writes_to_pvcs_and_pvs_outside_git_make_no_commit() {
    let mut cluster = Cluster::empty();
    cluster
        .put(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "demo" } }));
    cluster.put(&volume("pvc-1"));
    cluster.put(&json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": { "name": "data-db-0", "namespace": "demo" },
        "spec": {
            "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } },
            "volumeName": "pvc-1",
        },
        "status": { "phase": "Bound" },
    }));
    let backend = Fake::committing(&cluster);
    let larger = json!({ "spec": { "resources": { "requests": { "storage": "2Gi" } } } });
    patch(&backend, &format!("{CLAIMS}/data-db-0"), larger).await;
    patch(&backend, &format!("{VOLUMES}/pvc-1"), json!({ "metadata": { "labels": { "a": "b" } } }))
        .await;
    assert_eq!(commits(&backend), Vec::<String>::new());
    let (_, claim) = reply(&backend, "GET", &format!("{CLAIMS}/data-db-0"), Value::Null).await;
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "2Gi");
}

#[tokio::test]
async fn git_managed_pv_is_released_by_patch_and_claim_uid_is_never_committed() {
    let backend = Fake::committing(&Cluster::empty());
    let claim_of = || {
        let view = backend.views.borrow().clone();
        view.get::<PersistentVolume>("", "media").unwrap().spec.clone().unwrap().claim_ref
    };
    let reference = json!({ "namespace": "demo", "name": "media", "uid": "of-the-claim" });
    let mut exported = volume("media");
    exported["spec"]["claimRef"] = reference.clone();
    assert_eq!(line(&backend, "POST", VOLUMES, exported).await, "201 PersistentVolume media");
    let (target, release) = (format!("{VOLUMES}/media"), json!({ "spec": { "claimRef": null } }));
    patch(&backend, &target, release.clone()).await;
    assert_eq!((claim_of(), commits(&backend).len()), (None, 2), "the file had the reservation");
    assert!(!commits(&backend).concat().contains("of-the-claim"));

    // The cluster binds the volume.
    let mut bound = backend
        .views
        .borrow()
        .clone()
        .object(&model::Key::of::<PersistentVolume>("", "media"))
        .unwrap()
        .value();
    bound["spec"]["claimRef"] = reference;
    bound["metadata"]["annotations"][kinds::BOUND_BY_CONTROLLER] = "yes".into();
    let (object, expect) = (Object::from_value(&bound).unwrap(), Assume::Any);
    backend.apply(vec![Command::Write(vec![Op::Put { object, expect, part: Part::Main }])]);
    assert!(claim_of().is_some());
    patch(&backend, &target, release).await;
    assert_eq!((claim_of(), commits(&backend).len()), (None, 2));
}
